//! Decides whether rebuilt operators receive stored rows in the background, while the other tables of a group refresh.
//!
//! That needs shadows, and thus a second restart of the job. It is chosen only if the rows would delay a refresh for longer.

use std::collections::BTreeMap;

use weir_types::graph::{JobGraph, Operator, OperatorSpec};
use weir_types::ids::OperatorUid;

use super::extent::{RebuildExtent, is_source};
use crate::checkpoint::Contents;
use crate::update::operators::uid;

/// The number of rows that built-in operators process in a fraction of a second.
const QUICK_ROWS_MAX: u64 = 250_000;
/// The same number for operators that call a user's function or an external system for each row.
const QUICK_CALLS_MAX: u64 = 1_000;

/// The number of rows in the state files of each operator, including replaced ones.
pub type StoredRowCounts = BTreeMap<OperatorUid, u64>;

/// Counts the rows in a snapshot of a job that runs `graph`, if that job is a group.
pub(crate) fn stored_rows(graph: &JobGraph, contents: &Contents) -> StoredRowCounts {
    let mut counts = StoredRowCounts::new();
    if graph.options.table_group.is_some() {
        for part in contents.operators.iter().filter(|part| !part.files.is_empty()) {
            *counts.entry(part.uid.clone()).or_default() += part.files.iter().map(|file| file.rows).sum::<u64>();
        }
    }
    counts
}

/// Returns whether changes may follow the stored rows with a delay. Watermarks are not delayed with them.
pub(super) fn is_possible(extent: &RebuildExtent<'_>) -> bool {
    !extent.operators().any(|operator| operator.spec.uses_event_time())
}

/// Returns whether the rebuilt operators need long for their stored rows.
pub(super) fn is_worthwhile(extent: &RebuildExtent<'_>, counts: &StoredRowCounts) -> bool {
    let feeders = extent.operators().flat_map(|operator| extent.feeders(operator));
    let seeders = feeders.filter(|feeder| !extent.rebuilt.contains(&feeder.id) && !is_source(feeder));
    let stores = seeders.map(|seeder| extent.table_at(seeder).map_or(seeder, |table| table.store));
    let rows: u64 = stores.filter_map(|store| counts.get(uid(store))).sum();
    let makes_calls = |operator: &Operator| {
        matches!(operator.spec, OperatorSpec::LookupJoin(_)) || !operator.spec.user_functions().is_empty()
    };
    rows > if extent.operators().any(makes_calls) { QUICK_CALLS_MAX } else { QUICK_ROWS_MAX }
}
