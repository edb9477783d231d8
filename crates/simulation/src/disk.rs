//! An in-memory directory that loses unsynced data in a crash: the bytes at the end of a file, which may be torn, and
//! the latest changes to file names.
//!
//! After a failed sync it behaves like Linux. The affected data stays readable until the machine crashes and is marked
//! as written, so no later sync writes it.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::random::Random;
use weir_raft_log::stepwise::{Files, OpenFile};

const SECTOR_BYTES: usize = 512;

/// A member's directory; clones share it, and it outlives the member.
#[derive(Clone, Default)]
pub(crate) struct Disk(Arc<Mutex<Content>>);

#[derive(Default)]
struct Content {
    names: BTreeMap<String, u64>,
    names_durable: BTreeMap<String, u64>,
    /// Directory entry changes since the last directory sync.
    renamings: Vec<Renaming>,
    files: BTreeMap<u64, Bytes>,
    created: u64,
    /// The number of further changes that succeed.
    changes_left: Option<u64>,
    /// Whether the next sync fails and permanently loses its data.
    loses_sync: bool,
    /// The planted bug: syncing does nothing.
    ignores_sync: bool,
}

#[derive(Default)]
struct Bytes {
    now: Vec<u8>,
    durable: Vec<u8>,
    /// The length of the prefix that is marked clean, whether its sync succeeded or failed.
    clean: usize,
}

impl Bytes {
    /// Persists `tail` after the clean prefix. Lost bytes of that prefix become zeros.
    fn write_out(&mut self, tail: &[u8]) {
        if !tail.is_empty() {
            self.durable.resize(self.clean, 0);
            self.durable.extend_from_slice(tail);
        }
    }
}

enum Renaming {
    Is(String, u64),
    Gone(String),
    Moved(String, String),
}

impl Disk {
    /// Creates a disk whose syncs succeed without persisting anything.
    pub(crate) fn ignoring_sync() -> Self {
        Self(Arc::new(Mutex::new(Content { ignores_sync: true, ..Content::default() })))
    }

    /// Lets `changes` more changes succeed and none after them, until the crash.
    pub(crate) fn fail_after(&self, changes: u64) {
        self.0.lock().changes_left = Some(changes);
    }

    /// Makes the next sync fail, so that the next crash loses its data. Other operations still succeed.
    pub(crate) fn lose_sync(&self) {
        self.0.lock().loses_sync = true;
    }

    /// Returns whether all changes fail until the next crash.
    pub(crate) fn is_failing(&self) -> bool {
        self.0.lock().changes_left == Some(0)
    }

    /// Discards unsynced data as a machine crash would.
    pub(crate) fn crash(&self, random: &mut Random) {
        let content = &mut *self.0.lock();
        (content.changes_left, content.loses_sync) = (None, false);
        let kept = random.below(content.renamings.len() as u64 + 1) as usize;
        for renaming in content.renamings.drain(..).take(kept) {
            renaming.apply(&mut content.names_durable);
        }
        content.names = content.names_durable.clone();
        content.files.retain(|file, _| content.names.values().any(|named| named == file));
        for bytes in content.files.values_mut() {
            if bytes.now.len() > bytes.clean {
                let tail = torn(&bytes.now[bytes.clean..], bytes.clean, random);
                bytes.write_out(&tail);
            }
            bytes.now = bytes.durable.clone();
            bytes.clean = bytes.now.len();
        }
    }
}

/// Returns a random torn remainder of unsynced bytes written at `offset`.
fn torn(tail: &[u8], offset: usize, random: &mut Random) -> Vec<u8> {
    match random.below(3) {
        0 => Vec::new(),
        1 => tail[..random.below(tail.len() as u64 + 1) as usize].to_vec(),
        _ => {
            // The file has its new length, but a sector was never written.
            let mut tail = tail.to_vec();
            let sectors = (offset + tail.len()).div_ceil(SECTOR_BYTES) - offset / SECTOR_BYTES;
            let lost = offset / SECTOR_BYTES + random.below(sectors as u64) as usize;
            for (place, byte) in tail.iter_mut().enumerate() {
                if (offset + place) / SECTOR_BYTES == lost {
                    *byte = 0;
                }
            }
            tail
        }
    }
}

impl Renaming {
    fn apply(self, names: &mut BTreeMap<String, u64>) {
        match self {
            Self::Is(name, file) => drop(names.insert(name, file)),
            Self::Gone(name) => drop(names.remove(&name)),
            Self::Moved(from, to) => {
                if let Some(file) = names.remove(&from) {
                    names.insert(to, file);
                }
            }
        }
    }
}

impl Content {
    fn change(&mut self) -> io::Result<()> {
        match &mut self.changes_left {
            Some(0) => Err(io::Error::other("the machine is about to crash")),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Consumes a pending sync failure, and returns whether there was one.
    fn takes_loss(&mut self) -> bool {
        std::mem::take(&mut self.loses_sync)
    }

    fn file(&self, name: &str) -> io::Result<u64> {
        self.names.get(name).copied().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn rename(&mut self, renaming: Renaming, again: Renaming) -> io::Result<()> {
        self.change()?;
        renaming.apply(&mut self.names);
        self.renamings.push(again);
        Ok(())
    }
}

impl Files for Disk {
    fn path(&self) -> &Path {
        Path::new("simulated")
    }

    fn names(&self) -> io::Result<Vec<String>> {
        Ok(self.0.lock().names.keys().cloned().collect())
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        let content = self.0.lock();
        Ok(content.files[&content.file(name)?].now.clone())
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn OpenFile>> {
        let mut content = self.0.lock();
        content.created += 1;
        let file = content.created;
        content.rename(Renaming::Is(name.to_owned(), file), Renaming::Is(name.to_owned(), file))?;
        content.files.insert(file, Bytes::default());
        Ok(Box::new(Handle { disk: self.clone(), file }))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn OpenFile>> {
        let file = self.0.lock().file(name)?;
        Ok(Box::new(Handle { disk: self.clone(), file }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let moved = || Renaming::Moved(from.to_owned(), to.to_owned());
        self.0.lock().rename(moved(), moved())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let gone = || Renaming::Gone(name.to_owned());
        self.0.lock().rename(gone(), gone())
    }

    fn sync(&self) -> io::Result<()> {
        let content = &mut *self.0.lock();
        content.change()?;
        if content.takes_loss() {
            content.renamings.clear();
            return Err(lost());
        }
        if !content.ignores_sync {
            for renaming in content.renamings.drain(..) {
                renaming.apply(&mut content.names_durable);
            }
        }
        Ok(())
    }
}

struct Handle {
    disk: Disk,
    file: u64,
}

impl Handle {
    fn change(&self, change: impl FnOnce(&mut Bytes)) -> io::Result<()> {
        let content = &mut *self.disk.0.lock();
        content.change()?;
        change(content.files.entry(self.file).or_default());
        Ok(())
    }
}

impl OpenFile for Handle {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.change(|file| file.now.extend_from_slice(bytes))
    }

    fn sync(&mut self) -> io::Result<()> {
        let content = &mut *self.disk.0.lock();
        content.change()?;
        let is_lost = content.takes_loss();
        let is_ignored = content.ignores_sync;
        let file = content.files.entry(self.file).or_default();
        if !is_lost && !is_ignored {
            let tail = file.now.split_off(file.clean);
            file.write_out(&tail);
            file.now.extend(tail);
        }
        if !is_ignored {
            file.clean = file.now.len();
        }
        if is_lost { Err(lost()) } else { Ok(()) }
    }
}

fn lost() -> io::Error {
    io::Error::other("the disk did not take it")
}
