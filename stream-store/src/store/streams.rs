//! Loads, creates and deletes the streams of the embedded store.
//!
//! A stream exists exactly while its directory has its final name. A partly created or partly deleted stream that a
//! crash leaves is always in the trash directory. Unreadable streams are left untouched.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tracing::{error, info, warn};
use weir_types::store::{StreamInfo, StreamOptions};
use weir_types::stream::StreamName;
use weir_types::{Code, Error, Result};

use super::Inner;
use crate::config::StoreConfig;
use crate::disk::{Disk, create_dir, io_error, remove, sync_dir};
use crate::quota::levels_of;
use crate::stream::{Pins, StreamState, check_options};

/// The character that marks the names of deleted streams in the trash. It cannot occur in a scope.
const OF_DELETED: char = '@';

/// The streams by name. A stream that could not be opened maps to its directory and error.
pub(crate) type Streams = BTreeMap<StreamName, Result<Arc<StreamState>, Damaged>>;

/// A stream whose files cannot be read. It is left untouched until the files are restored or the stream is deleted.
pub(crate) struct Damaged {
    dir: PathBuf,
    error: Error,
}

impl Inner {
    pub(crate) fn stream(&self, name: &StreamName) -> Result<Arc<StreamState>> {
        self.streams.read().get(name).map_or_else(|| Err(missing(name)), state_of)
    }

    /// Returns all streams, or the streams of one scope.
    pub(crate) fn streams_in(&self, scope: Option<&str>) -> BTreeMap<StreamName, Result<Arc<StreamState>>> {
        let streams = self.streams.read();
        let wanted = streams.iter().filter(|(name, _)| scope.is_none_or(|scope| name.scope() == scope));
        wanted.map(|(name, found)| (name.clone(), state_of(found))).collect()
    }

    /// Returns the streams that were opened successfully.
    pub(crate) fn opened(&self) -> Vec<Arc<StreamState>> {
        self.streams.read().values().flatten().cloned().collect()
    }

    /// Chooses a directory for a new stream. The directory of a deleted stream is not reused, because an append or a
    /// maintenance run may still be writing for that stream.
    fn new_stream_dir(&self, name: &StreamName, deleted: &BTreeSet<PathBuf>) -> PathBuf {
        let scope = self.config.data_dir.join("streams").join(name.scope());
        let mut dir = scope.join(name.stream());
        let mut number = 1;
        while deleted.contains(&dir) {
            number += 1;
            dir = scope.join(format!("{}@{number}", name.stream()));
        }
        dir
    }

    pub(crate) fn create_stream(
        &self,
        owner: Option<String>,
        name: &StreamName,
        options: StreamOptions,
        if_not_exists: bool,
    ) -> Result<StreamInfo> {
        let deleted = self.catalogue.lock();
        check_options(&options)?;
        let existing = match self.stream(name) {
            Err(error) if error.code == Code::NotFound => None,
            // Do not overwrite the files of a damaged stream.
            found => Some(found?),
        };
        if let Some(existing) = existing {
            if if_not_exists && *existing.options() == options {
                return Ok(existing.info());
            }
            let detail = match *existing.options() == options {
                true => "it has the same options",
                false => "it has different options",
            };
            return Err(Error::new(Code::AlreadyExists, format!("stream {name} already exists")).with_detail(detail));
        }
        let levels = levels_of(name, owner);
        self.quotas.check_partitions(&levels, options.partitions)?;
        self.check_open_files(name, options.partitions)?;
        let dir = self.new_stream_dir(name, &deleted);
        let unfinished = self.config.data_dir.join("trash").join(format!("new-{}-{}", name.scope(), name.stream()));
        remove(&unfinished)?;
        create_dir(&unfinished)?;
        StreamState::create(&unfinished, name, &options, self.clock.now(), &self.config, &self.disk)?;
        let scope = dir.parent().unwrap_or(&self.config.data_dir);
        create_dir(scope)?;
        let opened = rename(&unfinished, &dir).and_then(|()| StreamState::open(&dir, &self.config, &self.disk));
        let stream = Arc::new(opened.inspect_err(|_| {
            // Move the directory back to the trash. Otherwise it would block the name of a stream that is not listed.
            let _ = fs::rename(&dir, &unfinished);
        })?);
        stream.open_account(&self.quotas, levels);
        let info = stream.info();
        self.streams.write().insert(name.clone(), Ok(stream));
        info!(stream = %name, partitions = options.partitions, "stream created");
        Ok(info)
    }

    /// Removes a stream from the catalogue and moves its files to the trash.
    pub(crate) fn delete_stream(&self, name: &StreamName, force: bool) -> Result<()> {
        let mut deleted = self.catalogue.lock();
        let (stream, dir) = match self.streams.read().get(name) {
            Some(Ok(stream)) => (Some(Arc::clone(stream)), stream.dir.clone()),
            // A damaged stream requires `force`, because the damage may be in the files that record its pins.
            Some(Err(damaged)) if force => (None, damaged.dir.clone()),
            Some(Err(damaged)) => return Err(damaged.error.clone()),
            None => return Err(missing(name)),
        };
        // Prevent new pins and reader groups until the stream is deleted.
        let held = stream.as_ref().map(|stream| stream.hold()).transpose()?;
        if let (Some(stream), Some(pins), false) = (&stream, &held, force) {
            check_free(stream, pins)?;
        }
        let groups = self.groups.list(Some(name));
        if let Some(group) = groups.first().filter(|_| !force) {
            let what = format!("stream {name} is read by reader group {}", group.name);
            return Err(Error::new(Code::FailedPrecondition, what)
                .with_hint("Delete its reader groups first, or use --force to delete them as well."));
        }
        for group in &groups {
            self.groups.delete(&group.name, None, true)?;
        }
        // The name is unique in the trash, because stream directories are not reused.
        let own = dir.file_name().unwrap_or_default().to_string_lossy();
        let trash = self.config.data_dir.join("trash").join(format!("{}{OF_DELETED}{own}", name.scope()));
        deleted.insert(dir.clone());
        let moved = rename(&dir, &trash);
        if moved.is_err() && dir.exists() {
            return moved;
        }
        if let Some(stream) = &stream {
            stream.mark_deleted();
        }
        dir.parent().into_iter().for_each(remove_empty);
        drop(held);
        self.streams.write().remove(name);
        info!(stream = %name, "stream deleted");
        moved
    }
}

fn state_of(found: &Result<Arc<StreamState>, Damaged>) -> Result<Arc<StreamState>> {
    found.as_ref().map(Arc::clone).map_err(|damaged| damaged.error.clone())
}

/// Moves a directory, durably.
fn rename(from: &Path, to: &Path) -> Result<()> {
    let rename = || {
        // Open the parents first, so that nothing is moved if the limit on open files is reached.
        let parents = [from.parent(), to.parent()].into_iter().flatten().map(File::open);
        let parents = parents.collect::<io::Result<Vec<_>>>()?;
        fs::rename(from, to)?;
        parents.iter().try_for_each(File::sync_all)
    };
    rename().map_err(|error| io_error(format!("{} could not be moved to {}", from.display(), to.display()), &error))
}

fn entries(dir: &Path) -> Result<Vec<PathBuf>> {
    let listed = fs::read_dir(dir).and_then(|entries| entries.map(|entry| entry.map(|entry| entry.path())).collect());
    listed.map_err(|error| io_error(format!("{} could not be listed", dir.display()), &error))
}

/// Removes the files of deleted streams from the trash, but not those of streams that are being created.
pub(crate) fn empty_trash(root: &Path) -> Result<()> {
    let is_deleted = |path: &&PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().contains(OF_DELETED));
    let trash = entries(&root.join("trash"))?;
    trash.iter().filter(is_deleted).map(|path| remove(path)).fold(Ok(()), Result::and)
}

fn missing(name: &StreamName) -> Error {
    Error::not_found(format!("stream {name} does not exist"))
        .with_hint("`weir stream list` shows all streams; `weir stream create` creates one.")
}

/// Rejects the deletion of a stream that has an active pin or an undecided transaction.
fn check_free(stream: &StreamState, pins: &Pins) -> Result<()> {
    let name = &stream.name;
    let mut holders = pins.holding();
    if let Some(pin) = holders.next() {
        warn!(stream = %name, holder = %pin.holder, "deletion refused: pinned");
        let holder = pin.describe_holder();
        let mut error = Error::new(Code::FailedPrecondition, format!("stream {name} is pinned by {holder}"));
        if holders.next().is_some() {
            error = error.with_detail(format!("it has other pins too; `weir stream pins {name}` lists them all"));
        }
        return Err(error.with_hint("Delete those snapshots or pins first, or use --force."));
    }
    if let Some(transaction) = stream.pending_transaction() {
        let what = format!("stream {name} has a pending transaction, {transaction}");
        return Err(Error::new(Code::FailedPrecondition, what)
            .with_hint("List and abort transactions with `weir stream transactions`, or use --force."));
    }
    Ok(())
}

pub(crate) fn open_streams(config: &Arc<StoreConfig>, disk: &Arc<dyn Disk>) -> Result<Streams> {
    let mut streams = Streams::new();
    let root = config.data_dir.join("streams");
    sync_dir(&root)?;
    for scope in entries(&root)? {
        sync_dir(&scope)?;
        let dirs = entries(&scope)?;
        if dirs.is_empty() {
            remove_empty(&scope);
        }
        for dir in dirs {
            match sync_names(&dir).and_then(|()| StreamState::open(&dir, config, disk)) {
                Ok(stream) => {
                    streams.insert(stream.name.clone(), Ok(Arc::new(stream.with_new_epoch())));
                }
                // Fail the whole open on a transient error. It can be retried, whereas a skipped stream would remain
                // unavailable.
                Err(error) if error.code.is_retryable() => return Err(error),
                Err(error) => {
                    let hint = match error.code {
                        Code::Corrupt => {
                            "Restore the file from a copy and restart the store, or delete the stream: \
                             `weir stream delete --force`."
                        }
                        _ => "The stream may be intact: restart the store once the file can be read.",
                    };
                    let error = error.with_hint(hint);
                    error!(dir = %dir.display(), %error, "stream could not be opened");
                    if let Some(name) = name_of(&dir) {
                        streams.entry(name).or_insert(Err(Damaged { dir, error }));
                    }
                }
            }
        }
    }
    Ok(streams)
}

/// Removes a scope's directory if it contains no streams.
fn remove_empty(scope: &Path) {
    // This fails harmlessly if streams remain. The next stream in the scope recreates the directory.
    let _not_empty = fs::remove_dir(scope);
}

/// Syncs the directories of a stream, in case the process that created their entries was killed before syncing them.
fn sync_names(dir: &Path) -> Result<()> {
    sync_dir(dir)?;
    entries(dir)?.iter().filter(|path| path.is_dir()).try_for_each(|partition| sync_dir(partition))
}

/// Derives a stream's name from its directory path, without reading its files.
fn name_of(dir: &Path) -> Option<StreamName> {
    let scope = dir.parent()?.file_name()?.to_str()?;
    let stream = dir.file_name()?.to_str()?;
    // The directory of a recreated stream has a numeric suffix.
    let stream = stream.split_once('@').map_or(stream, |(stream, _)| stream);
    StreamName::new(scope, stream).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Store;

    #[tokio::test]
    async fn slow_stream_deletion_does_not_block_stream_creation() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(StoreConfig::at(dir.path())).unwrap();
        let name: StreamName = "s/t".parse().unwrap();
        store.create_stream(&name, StreamOptions::new(1), false).await.unwrap();
        let mut tail = store.watch_tail(&name).unwrap();
        let busy = store.inner.emptying.lock().await;
        let deletion = tokio::spawn({
            let store = store.clone();
            let name = name.clone();
            async move { store.delete_stream(&name, false).await }
        });
        tail.changed().await.unwrap();
        let trash = || entries(&dir.path().join("trash")).unwrap().len();
        store.create_stream(&name, StreamOptions::new(2), false).await.unwrap();
        assert_eq!((deletion.is_finished(), trash()), (false, 1));
        drop(busy);
        deletion.await.unwrap().unwrap();
        assert_eq!((store.describe_stream(&name).unwrap().partitions.len(), trash()), (2, 0));
    }

    #[tokio::test]
    async fn scope_is_removed_with_its_last_stream() {
        let dir = tempfile::tempdir().unwrap();
        let scopes = || entries(&dir.path().join("streams")).unwrap().len();
        let store = Store::open(StoreConfig::at(dir.path())).unwrap();
        let names: [StreamName; 2] = ["s/a", "s/b"].map(|name| name.parse().unwrap());
        for name in &names {
            store.create_stream(name, StreamOptions::new(1), false).await.unwrap();
        }
        store.delete_stream(&names[0], false).await.unwrap();
        assert_eq!(scopes(), 1);
        store.delete_stream(&names[1], false).await.unwrap();
        assert_eq!(scopes(), 0);
        store.create_stream(&names[0], StreamOptions::new(1), false).await.unwrap();
        assert_eq!(scopes(), 1);
        drop(store);
        // An empty scope directory left by an earlier release.
        fs::create_dir(dir.path().join("streams/empty")).unwrap();
        let store = Store::open(StoreConfig::at(dir.path())).unwrap();
        assert_eq!((scopes(), store.list_streams(None).len()), (1, 1));
    }
}
