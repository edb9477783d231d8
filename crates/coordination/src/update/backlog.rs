//! Determines the input that a new materialized table must reflect before it is readable.

use std::collections::BTreeMap;

use weir_types::graph::JobGraph;
use weir_types::ids::OperatorUid;
use weir_types::snapshot::SplitPosition;

use super::operators::find;
use super::sources::scan;
use super::{copies, listings};
use crate::metadata::SourceRecord;
use crate::restore::Extent;

/// Returns the offset at which each split of a source ends now. It is `u64::MAX` for files, which are read to their end.
/// Generators have no backlog, and that of a database table is its copy.
pub fn backlog(
    graph: &JobGraph,
    source: &SourceRecord,
    extents: &BTreeMap<OperatorUid, BTreeMap<String, Extent>>,
) -> BTreeMap<String, u64> {
    let spec = find(graph, &source.uid).and_then(scan);
    if spec.is_none_or(|spec| copies::is_copyable(spec) || spec.connector.kind.generator().is_some()) {
        return BTreeMap::new();
    }
    let end = |split: &SplitPosition| match extents.get(&source.uid) {
        Some(extents) => extents.get(&split.split).map_or(0, |extent| extent.end),
        None => u64::MAX,
    };
    source.splits.iter().map(|split| (split.split.clone(), end(split))).collect()
}

/// Returns whether a split has been read up to the offset `goal`, or to its end.
pub(crate) fn has_reached(position: &SplitPosition, goal: u64) -> bool {
    position.finished || position.offset >= goal || (goal == u64::MAX && listings::has_caught_up(position))
}
