//! Cancellation of long reads and writes. A cancelled operation fails between two blocks, with an error that gives the
//! reason.
//!
//! Invariant: the initiator of the I/O holds the [`Stopper`], and dropping it also cancels the I/O. No I/O therefore
//! continues after the leader has stepped down.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use weir_state::store::{Created, NewFile, SnapshotStore, StoredFile};
use weir_types::{Error, Result};

/// A handle that cancels the I/O that uses its [`Stop`] tokens.
#[derive(Debug, Default)]
pub(crate) struct Stopper(Arc<OnceLock<Error>>);

/// A cancellation token.
#[derive(Clone, Debug)]
pub(crate) struct Stop(Arc<OnceLock<Error>>);

impl Stopper {
    /// Cancels the I/O with `reason`, unless it is already cancelled.
    pub(crate) fn stop(&self, reason: Error) {
        let _had_one = self.0.set(reason);
    }

    /// Returns whether the I/O was cancelled.
    pub(crate) fn is_stopped(&self) -> bool {
        self.0.get().is_some()
    }

    /// Returns a token that this handle cancels.
    pub(crate) fn token(&self) -> Stop {
        Stop(self.0.clone())
    }
}

impl Drop for Stopper {
    fn drop(&mut self) {
        self.stop(Error::unavailable("the JobManager aborted the operation"));
    }
}

impl Stop {
    /// Checks for cancellation.
    ///
    /// # Errors
    /// The reason for the cancellation, if there was one.
    pub(crate) fn check(&self) -> Result<()> {
        self.0.get().map_or(Ok(()), |reason| Err(reason.clone()))
    }
}

/// A snapshot store that checks for cancellation before it lists, creates, opens or reads files.
pub(crate) struct Stoppable {
    pub(crate) store: Box<dyn SnapshotStore>,
    pub(crate) stop: Stop,
}

struct StoppableFile {
    file: Box<dyn StoredFile>,
    stop: Stop,
}

impl SnapshotStore for Stoppable {
    fn describe(&self, file: &str) -> String {
        self.store.describe(file)
    }

    fn prepare(&self) -> Result<()> {
        self.stop.check()?;
        self.store.prepare()
    }

    fn create(&self, file: &str) -> Result<Box<dyn NewFile>> {
        self.stop.check()?;
        self.store.create(file)
    }

    fn publish(&self, file: &str, bytes: &[u8]) -> Result<Created> {
        self.stop.check()?;
        self.store.publish(file, bytes)
    }

    fn flush(&self) -> Result<()> {
        self.store.flush()
    }

    fn prefetch(&self, file: &str, range: Range<u64>) {
        self.store.prefetch(file, range);
    }

    fn open(&self, file: &str) -> Result<Box<dyn StoredFile>> {
        self.stop.check()?;
        Ok(Box::new(StoppableFile { file: self.store.open(file)?, stop: self.stop.clone() }))
    }

    fn list(&self) -> Result<Vec<String>> {
        self.stop.check()?;
        self.store.list()
    }

    fn delete(&self, file: &str) -> Result<()> {
        self.store.delete(file)
    }

    fn delete_directory(&self) -> Result<bool> {
        self.store.delete_directory()
    }
}

impl StoredFile for StoppableFile {
    fn len(&self) -> Result<u64> {
        self.file.len()
    }

    fn read(&self, offset: u64, bytes: usize) -> Result<Vec<u8>> {
        self.stop.check()?;
        self.file.read(offset, bytes)
    }

    fn prefetch(&self, range: Range<u64>) {
        self.file.prefetch(range);
    }
}

#[cfg(test)]
mod tests {
    use weir_state::open_store;
    use weir_types::Code;

    use super::*;

    #[test]
    fn operations_end_with_the_first_stop_reason_or_when_the_stopper_is_dropped() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("a"), "abc").unwrap();
        let first = Stopper::default();
        let second = Stopper::default();
        let open = |stopper: &Stopper| Stoppable {
            store: open_store(directory.path().to_str().unwrap()).unwrap(),
            stop: stopper.token(),
        };
        let store = open(&first);
        let other = open(&second);
        let file = store.open("a").unwrap();
        assert_eq!(file.read(0, 3).unwrap(), b"abc");
        first.stop(Error::new(Code::Timeout, "late"));
        first.stop(Error::new(Code::Cancelled, "later"));
        assert_eq!(file.read(0, 3).unwrap_err().code, Code::Timeout);
        assert_eq!(store.open("a").err().map(|error| error.code), Some(Code::Timeout));
        assert_eq!(store.create("b").err().map(|error| error.code), Some(Code::Timeout));
        assert!(other.open("a").is_ok());
        drop(second);
        assert_eq!(other.open("a").err().map(|error| error.code), Some(Code::Unavailable));
    }
}
