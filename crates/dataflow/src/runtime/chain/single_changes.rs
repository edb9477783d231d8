//! Keeps a deduplication from merging the changes of a row, if a sink must publish each of them.
//!
//! An operator emits the net change of each key in a batch. The batch is therefore divided wherever a key repeats.

use std::collections::HashSet;
use std::sync::Arc;

use arrow::row::{RowConverter, SortField};
use weir_operators::portion::Portion;
use weir_types::connector::settings::EVERY_CHANGE;
use weir_types::graph::{JobGraph, Operator, OperatorSpec};
use weir_types::{Error, Result};

use super::Node;
use crate::element::{Batch, RowOp};

impl Node {
    /// Makes the node's operator receive one change of a key at a time, if `graph` needs that.
    pub fn separate_changes(&mut self, graph: &JobGraph, operator: &Operator) {
        let needs_all =
            |next: &Operator| matches!(&next.spec, OperatorSpec::Sink(sink) if sink.connector.has(&EVERY_CHANGE));
        self.separated_key = match &operator.spec {
            OperatorSpec::Rank(spec) if !spec.keys.is_empty() => {
                graph.downstream(operator.id).into_iter().any(needs_all).then(|| spec.keys.clone())
            }
            _ => None,
        };
    }
}

/// Returns the parts in which an operator receives a batch, or `None` if it takes the whole batch.
pub(super) fn cut(
    operator: &dyn weir_operators::operator::Operator,
    separated_key: Option<&[usize]>,
    batch: &Batch,
) -> Result<Option<Vec<Batch>>> {
    match separated_key.map(|key| portion(key, batch)).transpose()? {
        None | Some(Portion::All) => operator.portion(batch)?.cut(batch),
        Some(separated) => {
            // The first part is processed at once, so the operator must be asked about it here.
            let mut parts = separated.cut(batch)?.unwrap_or_else(|| vec![batch.clone()]);
            if let Some(smaller) = operator.portion(&parts[0])?.cut(&parts[0])? {
                parts.splice(..1, smaller);
            }
            Ok(Some(parts))
        }
    }
}

/// Divides a batch into consecutive parts in which each key has one change. The two rows of an update are one change.
fn portion(key: &[usize], batch: &Batch) -> Result<Portion> {
    let columns: Vec<_> = key.iter().map(|column| Arc::clone(batch.rows.column(*column))).collect();
    let fields = columns.iter().map(|column| SortField::new(column.data_type().clone())).collect();
    let keys = RowConverter::new(fields)
        .and_then(|converter| converter.convert_columns(&columns))
        .map_err(|error| Error::internal("could not compare keys").with_detail(error.to_string()))?;
    let is = |row: usize, op: RowOp| batch.ops.as_ref().is_some_and(|ops| ops[row] == op as u8);
    let mut seen = HashSet::new();
    let mut part = 0;
    let part_of = |(row, key)| {
        let ends_update =
            row > 0 && is(row - 1, RowOp::UpdateBefore) && is(row, RowOp::UpdateAfter) && keys.row(row - 1) == key;
        if !seen.insert(key) && !ends_update {
            part += 1;
            seen = HashSet::from([key]);
        }
        part
    };
    let parts: Vec<u32> = keys.iter().enumerate().map(part_of).collect();
    Ok(if part == 0 { Portion::All } else { Portion::Parts(parts) })
}
