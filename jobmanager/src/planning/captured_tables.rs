//! Checks and prepares the edits that an update makes to the tables that read a database's log.
//!
//! Invariant: a table that continues keeps its replication slot. A new slot is locked until the update is in the log, whose
//! plan then holds the slots of both versions. Both versions reach a slot through the same address.

use std::collections::{BTreeMap, BTreeSet};

use weir_connector_control::{Names, NewSource, Reads, of, replication_slot};
use weir_connector_kinds::cdc::without_changelog_mode;
use weir_coordination::leader::SlotProtector;
use weir_coordination::metadata::{JobRecord, SourceRecord, State};
use weir_coordination::update::UpdateDesign;
use weir_store_client::StoreClient;
use weir_types::connector::OptionEffect::{Key, Location, Range, Rows};
use weir_types::graph::{ConnectorSpec, JobGraph, Operator, OperatorSpec, SourceSpec};
use weir_types::ids::{ChainId, OperatorUid, Parallelism};
use weir_types::input::ReplicationSlotId;
use weir_types::snapshot::{OperatorSnapshot, SourcePositions};
use weir_types::update::{ShadowRole, UpdateRecipe};
use weir_types::{Code, Error, Result};

use super::Planner;

const RESTORE_HINT: &str = "Use `weir stop` and `weir run -s SAVEPOINT`.";
const ADDRESS_HINT: &str = "The new address must lead to a server that can continue the job's position in the log, and all \
    tables of a replication slot must move together. Otherwise, run the script as a new job.";

/// A captured table of the old version, and the table of the new version that reaches its log through another address.
pub(super) struct AddressChange {
    old: ConnectorSpec,
    new: ConnectorSpec,
}

/// Rejects other data or another replication slot for a table that continues.
pub(super) fn check_edits(old: &JobGraph, new: &JobGraph) -> Result<()> {
    for (operator, after) in captured(new) {
        let Some((_, before)) = captured(old).find(|(other, _)| other.uid == operator.uid) else { continue };
        let [old_options, new_options] = [before, after].map(|scan| without_changelog_mode(&scan.connector));
        let changed = [Location, Range, Key, Rows].map(|effect| old_options.changed_option(&new_options, effect));
        if let Some(key) = changed.into_iter().flatten().next() {
            let message = format!("an update cannot change option '{key}' of the CDC table {}", after.table);
            let hint =
                if address(&before.connector) == address(&after.connector) { RESTORE_HINT } else { ADDRESS_HINT };
            return Err(Error::new(Code::FailedPrecondition, message).with_hint(hint));
        }
        if replication_slot(&before.connector) != replication_slot(&after.connector) {
            let message = format!("an update cannot move the CDC table {} to another replication slot", after.table);
            return Err(Error::new(Code::FailedPrecondition, message).with_hint(RESTORE_HINT));
        }
    }
    Ok(())
}

/// Starts each added table at its `interrupted` position, if its log still has it. Rejects any other table that starts in
/// the log, because the old version can release that part of the log meanwhile.
pub(super) async fn position_added(
    store: &StoreClient,
    [old, new]: [&JobGraph; 2],
    interrupted: &[SourcePositions],
    sources: &mut [SourceRecord],
) -> Result<()> {
    for (operator, spec) in added(old, new).collect::<Vec<_>>() {
        let Some(source) = sources.iter_mut().find(|source| operator.uid.as_ref() == Some(&source.uid)) else {
            continue;
        };
        let left = interrupted.iter().find(|left| left.uid == source.uid);
        if let Some(left) = left
            && has_position(store, source, &spec.connector, left).await?
        {
            source.splits.clone_from(&left.splits);
        } else if new.options.table_group.is_some()
            && replication_slot(&spec.connector).is_none_or(|slot| !slots(old).contains(&slot))
        {
            // A new table of a group has no past, and the old version does not release its log.
        } else if source.splits.iter().any(|split| spec.connector.kind.is_copied(split)) {
            let message = format!("an update cannot add the CDC table {} without an initial snapshot", spec.table);
            return Err(Error::new(Code::FailedPrecondition, message).with_hint(RESTORE_HINT));
        }
    }
    Ok(())
}

/// Returns whether the server of `table` has the log to which a position belongs, and can continue there.
async fn has_position(
    store: &StoreClient,
    source: &SourceRecord,
    table: &ConnectorSpec,
    position: &SourcePositions,
) -> Result<bool> {
    let Some(retention) = of(store, table.kind).retention else { return Ok(false) };
    if !position.splits.iter().all(|split| split.context.log_id.is_some() && !split.finished) {
        return Ok(false);
    }
    let lost = retention.lost(&[Reads { source, table }], std::slice::from_ref(position)).await?;
    Ok(lost.is_none())
}

/// Returns the options that locate the server of a table.
fn address(table: &ConnectorSpec) -> BTreeMap<String, String> {
    let names = table.kind.descriptor().identity;
    let location = table.options_affecting(&[Location]).into_iter().filter(|(key, _)| !names.contains(key));
    location.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

impl Planner {
    /// Gives the captured tables of `job` the addresses that they have in `new`, if these lead to the same logs. Only the
    /// new address is asked, because the old one may no longer exist.
    pub(super) async fn adopt_addresses(
        &self,
        store: &StoreClient,
        job: &mut JobRecord,
        new: &JobGraph,
    ) -> Vec<AddressChange> {
        let newest = self.node.read(|machine| machine.0.recovery_point(&job.id).map(|entry| entry.sources.clone()));
        let mut sources = job.sources.clone();
        for source in &mut sources {
            if let Some(known) = newest.iter().flatten().find(|known| known.uid == source.uid) {
                source.splits.clone_from(&known.splits);
            }
        }
        Box::pin(Self::follow_addresses(store, &mut job.graph, &sources, new)).await
    }

    /// The same for the plan `old` of a snapshot with these `operators`.
    pub(crate) async fn adopt_restored_addresses(
        &self,
        old: &mut JobGraph,
        operators: &[OperatorSnapshot],
        new: &JobGraph,
    ) {
        let source = |(operator, spec): (&Operator, &SourceSpec)| {
            let stored = operators.iter().find(|stored| operator.uid.as_ref() == Some(&stored.uid))?;
            Some(SourceRecord {
                uid: stored.uid.clone(),
                table: spec.table.clone(),
                chain: ChainId(operator.id.0),
                parallelism: Parallelism::ONE,
                group: None,
                splits: stored.splits.clone(),
                backlog: Default::default(),
            })
        };
        let sources: Vec<_> = captured(old).filter_map(source).collect();
        Box::pin(Self::follow_addresses(&self.store, old, &sources, new)).await;
    }

    /// `sources` have the positions from which the tables of `graph` continue.
    async fn follow_addresses(
        store: &StoreClient,
        graph: &mut JobGraph,
        sources: &[SourceRecord],
        new: &JobGraph,
    ) -> Vec<AddressChange> {
        let mut changes = Vec::new();
        for (operator, spec) in captured(graph).collect::<Vec<_>>() {
            let old = &spec.connector;
            let Some(source) = sources.iter().find(|source| operator.uid.as_ref() == Some(&source.uid)) else {
                continue;
            };
            let position = SourcePositions { uid: source.uid.clone(), splits: source.splits.clone() };
            let mut namesakes: Vec<_> = captured(new).map(|(_, spec)| &spec.connector).collect();
            namesakes.retain(|table| table.kind.identity(table) == old.kind.identity(old));
            if namesakes.iter().any(|table| address(table) == address(old)) {
                continue;
            }
            for table in namesakes {
                // The identification of the tables reports a server that cannot be reached.
                if Box::pin(has_position(store, source, table, &position)).await.unwrap_or(false) {
                    changes.push(AddressChange { old: old.clone(), new: table.clone() });
                    break;
                }
            }
        }
        for table in graph.operators.iter_mut().filter_map(|operator| operator.spec.table_mut()) {
            let own_slot = replication_slot(table);
            let is_affected = |change: &&AddressChange| {
                change.old == *table || (own_slot.is_some() && replication_slot(&change.old) == own_slot)
            };
            let Some(change) = changes.iter().find(is_affected) else { continue };
            let before = address(table);
            table.options.retain(|key, _| !before.contains_key(key));
            table.options.extend(address(&change.new));
        }
        changes
    }

    /// Lets Weir advance and drop the slots that it owns through their new addresses, and with the logins of `graph`.
    pub(super) async fn renew_owned_slots(&self, changes: &[AddressChange], graph: &JobGraph) -> Result<()> {
        for AddressChange { old, new } in changes {
            if let (Some(from), Some(to)) = (replication_slot(old), replication_slot(new)) {
                self.slots.move_ownership(&self.node, &from, &to, new).await?;
            }
        }
        let tables = captured(graph).map(|(_, spec)| &spec.connector);
        let by_slot: BTreeMap<_, _> = tables.filter_map(|table| Some((replication_slot(table)?, table))).collect();
        for (slot, table) in by_slot {
            self.slots.renew_login(&self.node, &slot, table).await?;
        }
        Ok(())
    }

    /// Lets the database send the changes of the added tables, and creates the slots that the job does not have yet.
    pub(super) async fn prepare_captured_tables(
        &self,
        store: &StoreClient,
        job: &JobRecord,
        number: u32,
        design: &mut UpdateDesign,
    ) -> Result<()> {
        let graph = design.new.graph.clone();
        let known = slots(&job.graph);
        let is_resumed = |operator: &Operator| {
            design.recipe.resumed.iter().any(|resumed| operator.uid.as_ref() == Some(&resumed.uid))
        };
        let copied: Vec<_> = added(&job.graph, &graph).filter(|(operator, _)| !is_resumed(operator)).collect();
        let has_new_slot =
            |spec: &SourceSpec| replication_slot(&spec.connector).is_some_and(|slot| !known.contains(&slot));
        let mut starting = graph.clone();
        starting.operators = copied
            .iter()
            .filter(|(_, spec)| has_new_slot(spec))
            .map(|(operator, _)| Operator::clone(operator))
            .collect();
        let reservation = self.slots.reserve(&self.node, store, &starting, &job.namespace, None).await?;
        let own = BTreeSet::from([job.id.clone()]);
        for (operator, spec) in copied {
            let Some(connector) = of(store, spec.connector.kind).splits else { continue };
            // The job itself is reading the slots that it has.
            let is_restored = !has_new_slot(spec);
            let names = Names::TakeOver(&own);
            let source = NewSource { job: &job.id, operator, spec, names, is_restored, restored_splits: None };
            let splits = connector.splits(&source).await?.splits;
            // The position that was planned precedes the creation of the slot.
            let versions = design.combined.iter_mut().chain([&mut design.new]);
            for record in versions.flat_map(|version| &mut version.sources).filter(|_| !is_restored) {
                let original = ShadowRole::parse(&record.uid).map_or(record.uid.as_str(), |(_, original)| original);
                if operator.uid.as_deref() == Some(original) {
                    record.splits.clone_from(&splits);
                }
            }
        }
        reservation.hold_until(SlotProtector::Update(job.id.clone(), number));
        Ok(())
    }
}

/// Returns the old uids of the tables whose database has been renamed. A slot belongs to one database, so a table that keeps
/// its slot on the same server is the same table. The restore checks the server, as after any change of its address.
pub(super) fn in_renamed_databases(old: &JobGraph, new: &JobGraph) -> BTreeMap<OperatorUid, OperatorUid> {
    let old_uid = |spec: &SourceSpec| {
        let is_same = |before: &SourceSpec| {
            before.table == spec.table && differs_only_in_database(&before.connector, &spec.connector)
        };
        let mut matches = added(new, old).filter(|(_, before)| is_same(before));
        matches.next().filter(|_| matches.next().is_none())?.0.uid.clone()
    };
    added(old, new).filter_map(|(operator, spec)| Some((operator.uid.clone()?, old_uid(spec)?))).collect()
}

/// Returns whether two tables read slots of the same name, and their other names differ only where they locate the slot.
fn differs_only_in_database(old: &ConnectorSpec, new: &ConnectorSpec) -> bool {
    let (Some(old_slot), Some(new_slot)) = (replication_slot(old), replication_slot(new)) else { return false };
    let locates_slot = |key: &str| {
        let mut edited = old.clone();
        edited.options.insert(key.to_owned(), new.text(key).unwrap_or_default().to_owned());
        replication_slot(&edited).is_some_and(|slot| slot != old_slot)
    };
    let names = old.kind.descriptor().identity.iter();
    let changed: Vec<_> = names.filter(|key| old.non_default(key) != new.non_default(key)).collect();
    old_slot.name == new_slot.name && !changed.is_empty() && changed.into_iter().all(|key| locates_slot(key))
}

/// Returns the sources of `old` whose slots `new` does not read, with these slots.
pub(super) fn removed_slots(old: &JobGraph, new: &JobGraph) -> BTreeMap<OperatorUid, ReplicationSlotId> {
    let kept = slots(new);
    let removed = |(operator, spec): (&Operator, &SourceSpec)| {
        Some((operator.uid.clone()?, replication_slot(&spec.connector).filter(|slot| !kept.contains(slot))?))
    };
    captured(old).filter_map(removed).collect()
}

/// Returns a warning for each slot that loses its reader, and that Weir will not drop.
pub(super) fn unread_slot_warnings(state: &State, recipe: &UpdateRecipe) -> BTreeSet<String> {
    let is_foreign =
        |slot: &&ReplicationSlotId| state.owned_slots.get(*slot).is_none_or(|ownership| !ownership.owns_slot);
    let foreign = recipe.removed_slots.values().filter(is_foreign);
    foreign.map(|slot| format!("the new version does not read {slot}, which retains WAL until you drop it")).collect()
}

fn slots(graph: &JobGraph) -> BTreeSet<ReplicationSlotId> {
    captured(graph).filter_map(|(_, spec)| replication_slot(&spec.connector)).collect()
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
