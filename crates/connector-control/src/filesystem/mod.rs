//! The JobManager side of the filesystem connector, which lists input files and commits output files.
//!
//! Invariant: a directory without pending files counts as fully committed only if it has a marker file of the job
//! ([`marker`]). Without the marker, the pending files may be in a different directory, such as one that is not
//! mounted.

pub mod checksum;
pub mod commit;
pub mod directory;
mod identity;
pub mod input;
mod insert_notice;
mod links;
pub mod listing;
mod looks;
pub mod marker;
pub mod order;
mod overwrite;
mod overwrite_checks;
mod overwrite_lock;
pub mod partition_names;
pub mod parts;
pub mod segments;
mod splits;
pub mod staged;
mod table_formats;
pub mod version;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use weir_connector_kinds::filesystem::{monitor_interval, path, text_split_bytes};
use weir_coordination::metadata::JobRecord;
use weir_types::connector::SECRET;
use weir_types::graph::ConnectorSpec;
use weir_types::ids::{Attempt, SubtaskIndex};
use weir_types::output::{CommittedSink, END_OF_INPUT, Settlement};
use weir_types::snapshot::SplitPosition;
use weir_types::splits::SPLITS_MAX;
use weir_types::transaction::{IGNORE_LOST_OUTPUT, PreparedTransaction};
use weir_types::{Code, Error, Result};

use self::commit::PreparedFiles;
use self::directory::{Directory, output_error};
use self::insert_notice::InsertNotices;
use self::listing::TableFiles;
use self::overwrite::Replacement;
use self::parts::file_family;
use self::segments::Segment;
use self::staged::Completion;
use crate::bounds::Bounds;
use crate::overwrites::Overwrite;
use crate::{
    Capabilities, DiscoveredSplits, Handle, NewSource, OutputCommitter, Reads, Registration, SplitEnumerator,
    TELLING_ROWS, check_lost, on_own_thread,
};

/// The timeout for discovering new files.
const LOOK_WITHIN: Duration = Duration::from_secs(60);

/// The timeout for a restore's search for files of the job that took the snapshot.
const TRACE_WITHIN: Duration = Duration::from_secs(10);

/// The assumed size of a row in a file, for estimating row counts. A wider row counts as several, which reflects its
/// cost.
const ROW_BYTES: u64 = 100;

pub(crate) const REGISTRATION: Registration = Registration {
    capabilities: |_| Capabilities {
        splits: Some(Arc::new(Files)),
        output: Some(Arc::new(Files)),
        identity: Some(Arc::new(identity::PathResolver)),
        ..Capabilities::default()
    },
    discovery_interval: monitor_interval,
    replication_slot: |_| None,
};

struct Files;

#[async_trait]
impl SplitEnumerator for Files {
    async fn splits(&self, source: &NewSource<'_>) -> Result<DiscoveredSplits> {
        let connector = source.spec.connector.clone();
        let table = source.spec.table.clone();
        // A queued range would hold back the watermark, and change which rows of a file are late.
        let split_bytes = if source.spec.watermark.is_some() { None } else { text_split_bytes(&connector) };
        let restored = source.restored_splits.unwrap_or_default().to_vec();
        on_own_thread(move || Ok(splits::initial(&connector, &table, split_bytes, &restored)?.into())).await
    }

    async fn rows(&self, table: &ConnectorSpec) -> Option<u64> {
        // Estimates precede the check that the caller may use a secret, so no secret may be sent anywhere.
        if table.options.values().any(|value| value.starts_with(SECRET)) {
            return None;
        }
        let connector = table.clone();
        let files =
            looks::look(path(table).ok()?.into(), LOOK_WITHIN, move || TableFiles::of(&connector)?.list(SPLITS_MAX));
        let rows = files.await.ok()?.iter().map(|file| file.bytes).fold(0, u64::saturating_add).div_ceil(ROW_BYTES);
        Some(rows).filter(|rows| monitor_interval(table).is_none() || *rows >= TELLING_ROWS)
    }

    /// Only a running job of a release that had no listing split needs this.
    async fn new_splits(&self, source: &Reads<'_>) -> Result<Vec<SplitPosition>> {
        let root = PathBuf::from(path(source.table)?);
        let connector = source.table.clone();
        let table = source.source.table.clone();
        let found = looks::look(root, LOOK_WITHIN, move || splits::of_each_file(&connector, &table)).await?;
        splits::of_new_files(found, &source.source.splits)
    }
}

#[async_trait]
impl OutputCommitter for Files {
    /// Tries the credentials of a bucket, because a job with the wrong ones would restart forever.
    async fn check_new(&self, sink: &CommittedSink, is_restored: bool) -> Result<()> {
        const PROBE: &str = ".write-check";
        if is_restored {
            overwrite_checks::check_restore(sink)?;
        }
        let directory = Directory::of(&sink.table)?;
        let overwrites = sink.overwrites();
        if directory.location.is_local() && is_restored {
            return Ok(());
        }
        let table = sink.table.clone();
        on_own_thread(move || {
            directory.storage.check_writable(&directory.location)?;
            if overwrites {
                overwrite_checks::check_target(&directory)?;
            }
            if !directory.location.is_local() {
                directory.names(PROBE)?;
                directory.check_not_file()?;
                directory.storage.put(&directory.file(PROBE), &[])?;
                directory.delete_file(PROBE)?;
            }
            if is_restored { Ok(()) } else { table_formats::check_sink(&table, overwrites) }
        })
        .await
    }

    async fn check_inputs(&self, sink: &CommittedSink, inputs: &[ConnectorSpec]) -> Result<()> {
        if !sink.overwrites() {
            return Ok(());
        }
        let directory = Directory::of(&sink.table)?;
        let inputs = inputs.to_vec();
        looks::look(path(&sink.table)?.into(), LOOK_WITHIN, move || overwrite_checks::check_inputs(&directory, &inputs))
            .await
    }

    async fn mark(&self, job: &JobRecord, sink: &CommittedSink) -> Result<()> {
        let (path, family) = directory(job, sink)?;
        let attempt = job.attempt;
        let bounds = Bounds::of(&sink.table);
        on_own_thread(move || {
            bounds.check_location(&marker::path(&path, &family, attempt))?;
            let marked = marker::put(&path, &family, attempt);
            marked.map_err(|error| output_error(format!("could not create the marker file in {path}"), error))
        })
        .await
    }

    fn overwrite(
        &self,
        job: &JobRecord,
        sink: &CommittedSink,
        settlement: &Settlement,
    ) -> Result<Option<Box<dyn Overwrite>>> {
        Ok(Replacement::of(job, sink, settlement)?.map(|replacement| Box::new(replacement) as Box<dyn Overwrite>))
    }

    async fn resolve_output(
        &self,
        job: &JobRecord,
        sink: &CommittedSink,
        settlement: &Settlement,
        transactions: &[PreparedTransaction],
    ) -> Result<()> {
        // Logs of earlier releases do not list the transactions of a commit.
        let lists_transactions = job.output.unconfirmed_since.is_some();
        if lists_transactions && settlement.below.is_none() && commit::are_idle(transactions) {
            return Ok(());
        }
        let (path, family) = directory(job, sink)?;
        let writer = marked_writer(job, settlement);
        let mut replacement = Replacement::of(job, sink, settlement)?;
        let sink = sink.clone();
        let ends_job = settlement.below.as_ref().is_some_and(|writers| writers.attempt > job.attempt);
        let ends_insert =
            !sink.overwrites() && settlement.commit.as_ref().is_some_and(|commit| commit.barrier == END_OF_INPUT);
        let mut settlement = settlement.clone();
        // A TaskManager of an earlier release reports no transactions, so a skipped commit may have left files.
        settlement.commit = settlement.commit.or_else(|| job.output.committed.clone());
        let mut transactions = transactions.to_vec();
        let is_detached = job.is_output_detached();
        on_own_thread(move || {
            let bounds = Bounds::of(&sink.table);
            staged::check_within(&bounds, &path, &family)?;
            check_in_sight(&path, &family, writer)?;
            if replacement.as_ref().map(Replacement::has_begun).transpose()? == Some(false) {
                if !is_detached {
                    return Err(unsettled(&path, Error::unavailable("the overwrite has not begun")));
                }
                // The job has ended without this commit, which could now replace the result of a newer job.
                replacement = None;
                settlement.commit = None;
                transactions.clear();
            }
            let is_final = |Segment { part, .. }: &Segment| {
                let writer = (sink.chain, SubtaskIndex(part.subtask));
                let is_replaced = settlement.below.as_ref().is_some_and(|below| part.attempt < below.started(writer));
                ends_job || (is_replaced && sink.table.has_change_format())
            };
            let publish = |completion| {
                let lost = commit::resolve_output(&path, &family, sink.chain, &settlement, &transactions, completion);
                let mut lost = lost.map_err(|error| unsettled(&path, error))?;
                if ends_job || (settlement.below.is_some() && settlement.commit.is_some()) {
                    let deleted = segments::publish(&path, &family, &bounds, settlement.commit.as_ref(), is_final);
                    lost.extend(deleted.map_err(|error| unsettled(&path, error))?);
                }
                // The directory may have been unmounted meanwhile.
                check_in_sight(&path, &family, writer)?;
                check_lost(&sink, lost)
            };
            if let Some(replacement) = replacement {
                // A consumer that waits for the success file must not find the old files.
                publish(Completion::Deferred)?;
                replacement.delete_old_files().map_err(|error| unsettled(&path, error))?;
            }
            if !ends_insert {
                return publish(Completion::WhenDue);
            }
            let notices = InsertNotices::new(&path, &bounds);
            notices.put(&family).map_err(|error| unsettled(&path, error))?;
            let published = publish(Completion::WhenDue);
            // A loss ends the retries, like a success.
            if published.as_ref().err().is_none_or(|error| error.code == Code::OutputLost) {
                notices.remove(&family).map_err(|error| unsettled(&path, error))?;
            }
            published
        })
        .await
    }

    async fn commit_restored(
        &self,
        job: &JobRecord,
        sink: &CommittedSink,
        transactions: &[PreparedTransaction],
    ) -> Result<()> {
        let (path, _) = directory(job, sink)?;
        let Some((family, settlement)) = commit::of_restored(sink.chain, transactions) else { return Ok(()) };
        let sink = sink.clone();
        let transactions = transactions.to_vec();
        on_own_thread(move || {
            staged::check_within(&Bounds::of(&sink.table), &path, &family)?;
            // A job removes its marker files only after all of its output is committed or aborted.
            let is_unsettled = || marker::is_there(&path, &family, Attempt(0)).map_err(|error| unsettled(&path, error));
            if !is_unsettled()? {
                return Ok(());
            }
            let has_segments =
                transactions.iter().filter_map(PreparedFiles::decode).any(|handle| handle.segments.is_some());
            let mut lost =
                commit::resolve_output(&path, &family, sink.chain, &settlement, &transactions, Completion::WhenDue);
            if has_segments && let Ok(lost) = &mut lost {
                let bounds = Bounds::of(&sink.table);
                let deleted = segments::publish_restored(&path, &family, &bounds, settlement.commit.as_ref());
                lost.extend(deleted.map_err(|error| unsettled(&path, error))?);
            }
            if !is_unsettled()? {
                return Ok(());
            }
            check_lost(&sink, lost.map_err(|error| unsettled(&path, error))?)
        })
        .await
    }

    async fn has_traces(&self, job: &JobRecord, sink: &CommittedSink) -> Result<bool> {
        let (path, family) = directory(job, sink)?;
        on_own_thread(move || marker::is_there(&path, &family, Attempt(0))).await
    }

    async fn publish_committed(&self, job: &JobRecord, sink: &CommittedSink) -> Result<()> {
        let (path, family) = directory(job, sink)?;
        let bounds = Bounds::of(&sink.table);
        on_own_thread(move || {
            if segments::committed(&path, &family).map_err(|error| unsettled(&path, error))?.is_empty() {
                return Ok(());
            }
            let published = segments::publish(&path, &family, &bounds, None, |_| true);
            published.map(drop).map_err(|error| unsettled(&path, error))
        })
        .await
    }

    async fn restore_warning(&self, sink: &CommittedSink, transactions: &[PreparedTransaction]) -> Option<String> {
        let handle = transactions
            .iter()
            .filter_map(PreparedFiles::decode)
            .find(|handle| handle.files > 0 || handle.segments.is_some())?;
        let root = PathBuf::from(path(&sink.table).ok()?);
        let table = sink.table.clone();
        let warning = format!(
            "{} has no file of the job that took the snapshot. If it is not mounted, and that job has not committed the snapshot's \
             output, these rows are missing: cancel this job, mount the directory and restore again. If the directory was cleaned \
             up, SET '{IGNORE_LOST_OUTPUT}' = 'true' to suppress this warning",
            root.display()
        );
        let found = looks::look(root, TRACE_WITHIN, move || has_files_of(&table, &handle.family));
        (found.await != Ok(true)).then_some(warning)
    }

    /// Removes the job's marker files. If the job is abandoned, its open partitions are no longer tracked and are never
    /// marked complete.
    async fn close(&self, job: &JobRecord, sink: &CommittedSink, is_abandoned: bool) {
        let Ok((path, family)) = directory(job, sink) else { return };
        let (job, before) = (job.id.clone(), job.attempt.next());
        let bounds = Bounds::of(&sink.table);
        let overwrites = sink.overwrites();
        let closed = on_own_thread(move || {
            let within =
                bounds.check_location(&path.file(staged::STAGED)).and_then(|()| bounds.check_location(&path.location));
            within.inspect_err(|error| tracing::warn!(%job, %error, "could not clean up hidden files"))?;
            if is_abandoned && let Err(error) = staged::forget(&path, &family) {
                tracing::warn!(%job, %path, %error, "could not remove the markers of uncommitted partitions");
            }
            let removed = marker::remove(&path, &family, before);
            if let Err(error) = removed.and_then(|()| path.storage.delete(&marker::published_path(&path, &family))) {
                tracing::warn!(%job, %path, %error, "could not remove the job's marker file");
            }
            // A deposed leader may have repeated the announcement.
            if !overwrites && let Err(error) = InsertNotices::new(&path, &bounds).remove(&family) {
                tracing::warn!(%job, %path, %error, "could not remove the notice of the job's last commit");
            }
            if overwrites && let Err(error) = overwrite::clean_up(&path, &job, &family, &bounds) {
                tracing::warn!(%job, %path, %error, "could not remove the job's overwrite lock");
            }
            Ok(())
        });
        let _logged = closed.await;
    }
}

/// Returns whether a table has a marker file or a committed file of `family`, which shows that the sink wrote there.
fn has_files_of(table: &ConnectorSpec, family: &str) -> Result<bool> {
    let files = TableFiles::of(table)?;
    if marker::is_there(&Directory::of(table)?, family, Attempt(0))? {
        return Ok(true);
    }
    let prefix = format!("part-{family}-");
    let is_committed = |path: &str| path.rsplit('/').next().is_some_and(|name| name.starts_with(&prefix));
    let files = files.list(SPLITS_MAX)?;
    // A truncated listing may miss the files, but it proves that this is not an empty mount point.
    Ok(files.len() as u64 > SPLITS_MAX || files.iter().any(|file| is_committed(&file.name)))
}

/// Returns a sink's output directory and its file family, the common prefix of its file names.
fn directory(job: &JobRecord, sink: &CommittedSink) -> Result<(Directory, String)> {
    Ok((Directory::of(&sink.table)?, file_family(&job.id, &sink.uid)))
}

/// Returns the attempt whose files a settlement commits, if that attempt has left a marker file.
fn marked_writer(job: &JobRecord, settlement: &Settlement) -> Option<Attempt> {
    settlement.commit.as_ref().map(|commit| commit.writers.attempt).filter(|attempt| job.has_marker(*attempt))
}

fn unsettled(path: &Directory, error: Error) -> Error {
    output_error(format!("could not commit or abort files in {path}"), error)
}

/// Checks, by its marker file, that `path` is the directory in which the `writer` attempt prepared its files.
fn check_in_sight(path: &Directory, family: &str, writer: Option<Attempt>) -> Result<()> {
    let Some(attempt) = writer else { return Ok(()) };
    let is_there = marker::is_there(path, family, attempt);
    if is_there.map_err(|error| output_error(format!("could not read directory {path}"), error))? {
        return Ok(());
    }
    let marker = marker::path(path, family, attempt);
    Err(Error::unavailable(format!("the storage with the job's output is not mounted at {path}"))
        .with_detail(format!("{marker} does not exist"))
        .with_hint(
            "Mount it. If the storage is gone permanently, create that file; the job then fails if uncommitted rows are lost.",
        ))
}
