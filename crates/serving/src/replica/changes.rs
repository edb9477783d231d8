//! Computes the changes between two versions of a table.
//!
//! Only the keys in the runs that one version lacks can differ. If such a run erases hashes, the keys with those hashes in the
//! shared runs can differ too.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use weir_sorted_runs::{Cursor, Direction, Run};

use super::layers::{KeyGroup, Layer, RangeScan, RowFinder, RunKind, contains, read_values};
use super::reader::{Change, Output, Source};
use super::sort_key::all_keys;
use super::version::TableVersion;

#[derive(Debug)]
pub(super) struct Changes {
    comparison: Comparison,
    /// The runs of rows and tombstones that only one version has, and the pass over their keys.
    changed_runs: Vec<Arc<Run>>,
    changed_keys: RangeScan,
    erased_hashes: RangeScan,
    /// The indexes by hash of the shared runs.
    keys_by_hash: Vec<Cursor>,
    group: KeyGroup,
}

#[derive(Debug)]
struct Comparison {
    old: RowFinder,
    new: RowFinder,
}

impl Changes {
    pub(super) fn new(old: &TableVersion, new: &TableVersion) -> Self {
        let mut changed_runs = Vec::new();
        let mut erasures = Vec::new();
        let mut keys_by_hash = Vec::new();
        for (own, other) in [(old, new), (new, old)] {
            for (position, layer) in own.layers.all.iter().enumerate() {
                let Layer { name, run } = layer;
                if other.layers.contains(*name) {
                    keys_by_hash.extend(own.keys_by_hash.get(position).cloned().flatten());
                } else if layer.is(RunKind::ErasedHashes) {
                    erasures.push(Arc::clone(run));
                } else {
                    changed_runs.push(Arc::clone(run));
                }
            }
        }
        // A hash can begin with any byte.
        let all_hashes = Vec::new()..vec![u8::MAX; 9];
        Self {
            comparison: Comparison { old: RowFinder::new(&old.layers), new: RowFinder::new(&new.layers) },
            changed_keys: RangeScan::new(changed_runs.iter().enumerate(), vec![all_keys()], Direction::Forward),
            changed_runs,
            erased_hashes: RangeScan::new(erasures.iter().enumerate(), vec![all_hashes], Direction::Forward),
            keys_by_hash: keys_by_hash.into_iter().map(Cursor::new).collect(),
            group: KeyGroup::default(),
        }
    }

    fn is_changed_key(&self, key: &[u8]) -> io::Result<bool> {
        self.changed_runs.iter().try_fold(false, |is_found, run| Ok(is_found || contains(run, key)?))
    }
}

impl Source for Changes {
    fn step(&mut self, output: &mut Output) -> io::Result<bool> {
        if self.changed_keys.next_group(&mut self.group)? {
            self.comparison.compare(&self.group.key, output)?;
            return Ok(true);
        }
        if !self.erased_hashes.next_group(&mut self.group)? {
            return Ok(false);
        }
        let mut keys = BTreeSet::new();
        for cursor in &mut self.keys_by_hash {
            read_values(cursor, &self.group.key, |key| keys.extend([key.to_vec()]))?;
        }
        for key in keys {
            if !self.is_changed_key(&key)? {
                self.comparison.compare(&key, output)?;
            }
        }
        Ok(true)
    }
}

impl Comparison {
    fn compare(&mut self, key: &[u8], output: &mut Output) -> io::Result<()> {
        match (self.old.find(key)?, self.new.find(key)?) {
            (None, new) => output.insert(new),
            (Some(old), None) => output.add(Change::Delete, old.cells, 0..old.copies),
            (Some(old), Some(new)) if old.cells == new.cells => {
                output.add(Change::Delete, old.cells, new.copies..old.copies);
                output.add(Change::Insert, new.cells, old.copies..new.copies);
            }
            // In a table without a key, all columns are part of the key, so this is a single row.
            (Some(old), Some(new)) => {
                output.add(Change::UpdateBefore, old.cells, 0..old.copies);
                output.add(Change::UpdateAfter, new.cells, 0..new.copies);
            }
        }
        Ok(())
    }
}
