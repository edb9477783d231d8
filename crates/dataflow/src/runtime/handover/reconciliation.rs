//! Corrects an upsert table from the rows that a resync has read from it, and deletes only rows that the job has written.
//!
//! One subtask compares all rows twice, and emits the deletes before any other change. A row whose key the database spells
//! differently, or that takes over a value of a unique key, is therefore written last.

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use hashbrown::HashSet;
use weir_operators::element::{Batch, RowOp};
use weir_operators::warnings::SourceWarnings;
use weir_types::Result;
use weir_types::graph::Operator;
use weir_types::ids::{OperatorUid, Parallelism};
use weir_types::key_range::KeyRange;
use weir_types::update::{ResultPath, SinkCorrection, StoredRows};

use super::correction::Correction;
use super::failed;
use super::results::ResultScan;
use crate::runtime::plan::SubtaskPlan;
use crate::runtime::written_keys::{KeySketch, KeySummary, WrittenKeys};

/// Which of a table's rows that are not among the new results belong to the job, by the hashes of their keys.
#[derive(Debug, PartialEq, Eq)]
enum Ownership {
    Only(HashSet<u64>),
    AllExcept(HashSet<u64>),
    Unknown,
}

impl Ownership {
    /// Compares the keys that the job has `written` with its new `results`, and with the keys that are `stored`.
    fn infer(written: &KeySketch, results: &KeySketch, stored: &KeySketch) -> Self {
        let removed = || written.surplus_over(results).map(Self::Only);
        stored.surplus_over(written).map(Self::AllExcept).or_else(removed).unwrap_or(Self::Unknown)
    }

    fn includes(&self, hash: u64) -> bool {
        match self {
            Self::Only(own) => own.contains(&hash),
            Self::AllExcept(foreign) => !foreign.contains(&hash),
            Self::Unknown => false,
        }
    }
}

/// The reconciliation of one table.
pub(super) struct Reconciliation {
    keys: WrittenKeys,
    ownership: Ownership,
    /// The comparison whose deletes are emitted, until it has ended.
    deletes: Option<Correction>,
    upserts: Correction,
    /// The subtask's summary after the reconciliation, which counts all rows that were kept.
    summary: KeySummary,
    /// The most of those rows that can be the job's.
    doubtful_rows_max: u64,
    /// The hashes of removed keys that no stored row has had so far. The database may spell these keys differently.
    unmatched: HashSet<u64>,
}

impl Reconciliation {
    pub(super) async fn start(
        plan: &SubtaskPlan,
        spec: &SinkCorrection,
        stored: &StoredRows,
        sink: &Operator,
        keys: WrittenKeys,
        warnings: Option<&SourceWarnings>,
    ) -> Result<Self> {
        let mut plan = SubtaskPlan { key_range: KeyRange::FULL, ..plan.clone() };
        plan.chain.parallelism = Parallelism::ONE;
        let spec = SinkCorrection { old: vec![stored.path.clone()], stored: None, ..spec.clone() };
        let written = summary_of(&plan, &stored.writers).sketch;
        let results = sketch_of(&plan, &spec.new, &keys).await?;
        let (ownership, unmatched) = if stored.prunes {
            (Ownership::AllExcept(HashSet::new()), HashSet::new())
        } else {
            let found = sketch_of(&plan, &spec.old, &keys).await?;
            let unmatched = written.surplus_over(&results).or_else(|| written.surplus_over(&found));
            (Ownership::infer(&written, &results, &found), unmatched.unwrap_or_default())
        };
        let before = summary_of(&plan, sink.uid.as_slice());
        let is_certain = ownership != Ownership::Unknown && !before.is_partial && !stored.has_unrecorded_writes;
        let sketch = keys.summary().sketch.plus(&results).minus(&written);
        Ok(Self {
            deletes: Some(Correction::new(&plan, &spec, sink, None)?),
            upserts: Correction::new(&plan, &spec, sink, warnings)?,
            summary: KeySummary { sketch, ..KeySummary::default() },
            doubtful_rows_max: if is_certain { before.doubtful_rows } else { u64::MAX },
            unmatched,
            ownership,
            keys,
        })
    }

    /// Returns the next changes, which may be empty, or `None` at the end. Not cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<Batch>> {
        if let Some(deletes) = &mut self.deletes {
            if let Some(changes) = deletes.next().await? {
                let deletes = select(&changes, |row| is_delete(&changes, row))?;
                let hashes = self.keys.hashes(&deletes.rows);
                let own = select(&deletes, |row| hashes.get(row).is_some_and(|hash| self.ownership.includes(*hash)))?;
                for hash in &hashes {
                    self.unmatched.remove(hash);
                }
                self.summary.doubtful_rows += (deletes.len() - own.len()) as u64;
                return Ok(Some(own));
            }
            self.deletes = None;
        }
        if let Some(changes) = self.upserts.next().await? {
            return select(&changes, |row| !is_delete(&changes, row)).map(Some);
        }
        let doubtful_rows_max = self.doubtful_rows_max.saturating_add(self.unmatched.len() as u64);
        let doubtful_rows = self.summary.doubtful_rows.min(doubtful_rows_max);
        self.keys.replace(KeySummary { doubtful_rows, ..self.summary.clone() });
        Ok(None)
    }
}

fn summary_of(plan: &SubtaskPlan, sinks: &[OperatorUid]) -> KeySummary {
    let parts = plan.restore.iter().flat_map(|restore| &restore.operators);
    KeySummary::of(parts.filter(|part| sinks.contains(&part.uid)))
}

async fn sketch_of(plan: &SubtaskPlan, paths: &[ResultPath], keys: &WrittenKeys) -> Result<KeySketch> {
    let mut sketch = KeySketch::default();
    for path in paths {
        let mut scan = ResultScan::new(plan, path, KeyRange::FULL, None)?;
        while let Some(rows) = scan.next().await? {
            keys.hashes(&rows).into_iter().for_each(|hash| sketch.insert(hash));
        }
    }
    Ok(sketch)
}

fn is_delete(changes: &Batch, row: usize) -> bool {
    changes.ops.as_ref().is_some_and(|ops| ops[row] == RowOp::Delete as u8)
}

fn select(changes: &Batch, is_selected: impl Fn(usize) -> bool) -> Result<Batch> {
    let mask: BooleanArray = (0..changes.len()).map(|row| Some(is_selected(row))).collect();
    let rows: RecordBatch = filter_record_batch(&changes.rows, &mask).map_err(failed)?;
    let ops = changes.ops.as_ref().map(|ops| mask.values().set_indices().map(|row| ops[row]).collect());
    Ok(Batch { rows, ops })
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    fn infer(written: Range<u64>, results: Range<u64>, stored: Range<u64>) -> Ownership {
        let [written, results, stored] = [written, results, stored].map(|hashes| {
            let mut sketch = KeySketch::default();
            hashes.for_each(|hash| sketch.insert(hash));
            sketch
        });
        Ownership::infer(&written, &results, &stored)
    }

    #[test]
    fn ownership_is_known_if_few_rows_are_foreign_or_few_have_changed() {
        assert_eq!(infer(0..1000, 0..0, 5..1002), Ownership::AllExcept([1000, 1001].into_iter().collect()));
        assert_eq!(infer(0..1000, 2..1010, 0..5000), Ownership::Only([0, 1].into_iter().collect()));
        assert_eq!(infer(0..1000, 0..0, 0..5000), Ownership::Unknown);
    }
}
