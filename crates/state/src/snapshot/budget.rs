//! A snapshot directory that charges every byte to a budget before writing it.
//!
//! Invariant: the size of the directory's contents never exceeds the bytes charged. Deleting a file does not refund its
//! bytes, because they were granted and are accounted for when the snapshot ends.

use std::io::{self, Write};
use std::ops::Range;
use std::sync::Arc;

use weir_types::Result;

use crate::snapshot::store::{Created, NewFile, SnapshotStore, StoredFile};

/// A limit on the number of bytes that a snapshot may write.
pub trait WriteBudget: Send + Sync {
    /// Deducts `bytes` from the granted budget, blocking until more is granted if necessary.
    ///
    /// # Errors
    /// Fails if no more is granted. The caller must then stop writing.
    fn draw(&self, bytes: u64) -> Result<()>;
}

/// An unlimited budget, for snapshots whose size is not accounted for.
#[derive(Clone, Copy, Debug, Default)]
pub struct Unlimited;

impl WriteBudget for Unlimited {
    fn draw(&self, _bytes: u64) -> Result<()> {
        Ok(())
    }
}

/// A store that charges its writes to a budget.
pub struct Budgeted {
    store: Box<dyn SnapshotStore>,
    budget: Arc<dyn WriteBudget>,
}

impl Budgeted {
    /// Wraps `store` so that all writes are charged to `budget`.
    pub fn new(store: Box<dyn SnapshotStore>, budget: Arc<dyn WriteBudget>) -> Self {
        Self { store, budget }
    }
}

impl SnapshotStore for Budgeted {
    fn describe(&self, file: &str) -> String {
        self.store.describe(file)
    }

    fn prepare(&self) -> Result<()> {
        self.store.prepare()
    }

    fn create(&self, file: &str) -> Result<Box<dyn NewFile>> {
        let file = self.store.create(file)?;
        Ok(Box::new(BudgetedFile { file, budget: Arc::clone(&self.budget), ahead: 0 }))
    }

    fn publish(&self, file: &str, bytes: &[u8]) -> Result<Created> {
        self.budget.draw(bytes.len() as u64)?;
        self.store.publish(file, bytes)
    }

    fn flush(&self) -> Result<()> {
        self.store.flush()
    }

    fn prefetch(&self, file: &str, range: Range<u64>) {
        self.store.prefetch(file, range);
    }

    fn open(&self, file: &str) -> Result<Box<dyn StoredFile>> {
        self.store.open(file)
    }

    fn list(&self) -> Result<Vec<String>> {
        self.store.list()
    }

    fn delete(&self, file: &str) -> Result<()> {
        self.store.delete(file)
    }

    fn delete_directory(&self) -> Result<bool> {
        self.store.delete_directory()
    }
}

struct BudgetedFile {
    file: Box<dyn NewFile>,
    budget: Arc<dyn WriteBudget>,
    /// Bytes that have been charged but not yet written, after a short write.
    ahead: u64,
}

impl Write for BudgetedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let wanted = bytes.len() as u64;
        if wanted > self.ahead {
            self.budget.draw(wanted - self.ahead).map_err(io::Error::other)?;
            self.ahead = wanted;
        }
        let written = self.file.write(bytes)?;
        self.ahead -= written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl NewFile for BudgetedFile {
    fn finish(self: Box<Self>) -> Result<()> {
        self.file.finish()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use weir_types::{Code, Error};

    use super::*;
    use crate::tables::frozen::{FrozenTable, HashedRow, RowRef};
    use crate::{LocalDirectory, write_tables};

    /// A write budget that rejects writes after a fixed number of bytes.
    struct Purse(Mutex<u64>);

    impl WriteBudget for Purse {
        fn draw(&self, bytes: u64) -> Result<()> {
            let mut left = self.0.lock().unwrap();
            *left = left.checked_sub(bytes).ok_or_else(|| Error::new(Code::QuotaExceeded, "the purse is empty"))?;
            Ok(())
        }
    }

    fn table() -> Vec<FrozenTable> {
        let rows: Vec<_> = (0..100).map(|hash| HashedRow { hash, row: RowRef { segment: 0, slot: 0 } }).collect();
        vec![FrozenTable::of_rows("t", move |show| show(&rows))]
    }

    #[test]
    fn writes_draw_exactly_the_file_sizes_and_a_smaller_budget_fails_without_leftovers() {
        let directory = tempfile::tempdir().unwrap();
        let open = |name: &str, bytes: u64| {
            let purse = Arc::new(Purse(Mutex::new(bytes)));
            let local = Box::new(LocalDirectory::new(directory.path().join(name)));
            (Budgeted::new(local, Arc::clone(&purse) as Arc<dyn WriteBudget>), purse)
        };
        let (store, purse) = open("enough", 1 << 20);
        let files = write_tables(table(), &store, "p").unwrap();
        let bytes = files[0].bytes;
        assert_eq!(*purse.0.lock().unwrap(), (1 << 20) - bytes);
        assert_eq!(std::fs::metadata(directory.path().join("enough").join(&files[0].path)).unwrap().len(), bytes);

        let (store, purse) = open("exact", bytes);
        write_tables(table(), &store, "p").unwrap();
        assert_eq!(*purse.0.lock().unwrap(), 0);

        let (store, _) = open("short", bytes - 1);
        let error = write_tables(table(), &store, "p").unwrap_err();
        assert_eq!((error.code, error.message.as_str()), (Code::QuotaExceeded, "the purse is empty"));
        assert_eq!(store.list().unwrap(), Vec::<String>::new());
    }
}
