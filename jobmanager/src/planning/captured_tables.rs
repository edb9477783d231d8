//! Checks and prepares the edits that an update makes to the tables that read a database's log.
//!
//! Invariant: an update leaves the job's replication slots as they are, because a slot belongs to a job from its
//! submission on, and the old version needs its slots until the update has completed.

use std::collections::BTreeSet;

use weir_connector_control::{Names, NewSource, of};
use weir_coordination::metadata::{JobRecord, SourceRecord};
use weir_store_client::StoreClient;
use weir_types::connector::OptionEffect::{Key, Location, Range, Rows};
use weir_types::graph::{JobGraph, Operator, OperatorSpec, SourceSpec};
use weir_types::{Code, Error, Result};

const RESTORE_HINT: &str = "Use `weir stop` and `weir run -s SAVEPOINT`.";

/// Rejects other data for a table that continues, and any change to the set of replication slots.
pub(super) fn check_edits(store: &StoreClient, old: &JobGraph, new: &JobGraph) -> Result<()> {
    for (operator, after) in captured(new) {
        let Some((_, before)) = captured(old).find(|(other, _)| other.uid == operator.uid) else { continue };
        let changed =
            [Location, Range, Key, Rows].map(|effect| before.connector.changed_option(&after.connector, effect));
        if let Some(key) = changed.into_iter().flatten().next() {
            let message = format!("an update cannot change option '{key}' of the CDC table {}", after.table);
            return Err(Error::new(Code::FailedPrecondition, message).with_hint(RESTORE_HINT));
        }
    }
    let slot = |(_, spec): (_, &SourceSpec)| of(store, spec.connector.kind).slots?.slot(&spec.connector);
    let [before, after] = [old, new].map(|graph| captured(graph).filter_map(slot).collect::<BTreeSet<_>>());
    if let Some(slot) = after.difference(&before).next() {
        return Err(Error::new(Code::FailedPrecondition, format!("an update cannot start to read {slot}")).with_hint(
            "Give the new table the 'hostname', 'port', 'database-name' and 'slot.name' of a table that the job reads, \
             or use `weir stop` and `weir run -s SAVEPOINT`.",
        ));
    }
    if let Some(slot) = before.difference(&after).next() {
        let message = format!("an update cannot remove the last table of {slot}");
        return Err(Error::new(Code::FailedPrecondition, message).with_hint(RESTORE_HINT));
    }
    Ok(())
}

/// Rejects an added table that starts in the log, because the old version can release that part of the log meanwhile.
pub(super) fn check_added(old: &JobGraph, new: &JobGraph, sources: &[SourceRecord]) -> Result<()> {
    for (operator, spec) in added(old, new) {
        let source = sources.iter().find(|source| operator.uid.as_ref() == Some(&source.uid));
        if source.is_some_and(|source| source.splits.iter().any(|split| spec.connector.kind.is_copied(split))) {
            let message = format!("an update cannot add the CDC table {} without an initial snapshot", spec.table);
            return Err(Error::new(Code::FailedPrecondition, message).with_hint(RESTORE_HINT));
        }
    }
    Ok(())
}

/// Lets the database send the changes of the added tables, as a restore would.
pub(super) async fn prepare_added(store: &StoreClient, job: &JobRecord, new: &JobGraph) -> Result<()> {
    let own = BTreeSet::from([job.id.clone()]);
    let tables: Vec<_> = added(&job.graph, new).collect();
    for (operator, spec) in tables {
        let Some(connector) = of(store, spec.connector.kind).splits else { continue };
        let names = Names::TakeOver(&own);
        let source = NewSource { job: &job.id, operator, spec, names, is_restored: true, restored_splits: None };
        connector.splits(&source).await?;
    }
    Ok(())
}

fn captured(graph: &JobGraph) -> impl Iterator<Item = (&Operator, &SourceSpec)> {
    graph.operators.iter().filter_map(|operator| match &operator.spec {
        OperatorSpec::Source(spec) if spec.connector.kind.descriptor().captures_changes => Some((operator, spec)),
        _ => None,
    })
}

fn added<'a>(old: &'a JobGraph, new: &'a JobGraph) -> impl Iterator<Item = (&'a Operator, &'a SourceSpec)> {
    captured(new).filter(move |(operator, _)| captured(old).all(|(other, _)| other.uid != operator.uid))
}
