//! Tracks the latest window of an aggregation that has a group per window, so that an update can choose a cut after it.
//!
//! The chain does this instead of the operator, whose instances are replaced when state is spilled. Late rows count too,
//! because their retractions must not reach a longer window that is still open.

use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::TimestampMillisecondType;
use weir_state::schema::GROUPS;
use weir_types::graph::OperatorSpec;
use weir_types::snapshot::OperatorSnapshot;

/// The source of [`OperatorSnapshot::latest_window_end_ms`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct LatestWindowEnd {
    /// The index of the window end among the keys.
    key: usize,
    /// The input column with the window end.
    column: usize,
    pub(super) end_ms: Option<i64>,
    /// Whether the snapshot has groups but no latest end, as those of earlier releases do. It is then known only when all
    /// groups have been restored.
    pub(crate) needs_restored_rows: bool,
}

impl LatestWindowEnd {
    /// Continues from the `parts` of a snapshot. Returns `None` if the operator does not group rows by window.
    pub(crate) fn of(spec: &OperatorSpec, parts: &[OperatorSnapshot]) -> Option<Self> {
        let OperatorSpec::GroupAggregate(spec) = spec else { return None };
        let key = spec.window_end?;
        Some(Self {
            key,
            column: *spec.keys.get(key)?,
            end_ms: parts.iter().filter_map(|part| part.latest_window_end_ms).max(),
            needs_restored_rows: parts.iter().any(|part| part.latest_window_end_ms.is_none() && !part.files.is_empty()),
        })
    }

    pub(super) fn record_input(&mut self, rows: &RecordBatch) {
        self.record(rows, self.column);
    }

    pub(super) fn record_restored(&mut self, table: &str, rows: &RecordBatch) {
        if self.needs_restored_rows && table == GROUPS {
            // The keys follow their hash.
            self.record(rows, 1 + self.key);
        }
    }

    fn record(&mut self, rows: &RecordBatch, column: usize) {
        let ends = rows.columns().get(column).and_then(|ends| ends.as_primitive_opt::<TimestampMillisecondType>());
        self.end_ms = self.end_ms.max(ends.and_then(arrow::compute::max));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, TimestampMillisecondArray};
    use weir_types::graph::GroupAggregateSpec;
    use weir_types::snapshot::StateFile;

    use super::*;

    #[test]
    fn the_latest_end_comes_from_the_snapshot_or_else_from_its_groups_and_never_decreases() {
        let spec = OperatorSpec::GroupAggregate(GroupAggregateSpec {
            keys: vec![1, 0],
            aggregates: Vec::new(),
            retracting: true,
            update_before: false,
            window_end: Some(1),
            emits_early: false,
            combined: false,
        });
        let rows = |values: [i64; 3]| {
            let column = |value: i64| ("", Arc::new(TimestampMillisecondArray::from(vec![value, 0])) as ArrayRef);
            RecordBatch::try_from_iter(values.map(column)).unwrap()
        };
        let part = |latest_window_end_ms| OperatorSnapshot {
            latest_window_end_ms,
            files: vec![StateFile::default()],
            ..OperatorSnapshot::default()
        };
        for (stored, expected) in [([Some(30), Some(40)], 40), ([Some(10), None], 30)] {
            let mut latest = LatestWindowEnd::of(&spec, &stored.map(part)).unwrap();
            latest.record_restored(GROUPS, &rows([99, 99, 30]));
            latest.record_input(&rows([20, 99, 99]));
            assert_eq!(latest.end_ms, Some(expected));
            latest.record_input(&rows([50, 99, 99]));
            assert_eq!(latest.end_ms, Some(50));
        }
    }
}
