//! Derives from the metadata which jobs and snapshots need each replication slot, and decides its next step.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::graph::{ConnectorSpec, JobGraph};
use weir_types::ids::{JobId, OperatorUid, SnapshotId};
use weir_types::input::{ReplicationSlotId, SlotOwnership, SlotState, SlotStatus};
use weir_types::quota::QuotaDimension;
use weir_types::snapshot::{SnapshotKind, SnapshotState, SourcePositions, SplitPosition};

use crate::metadata::{JobRecord, SnapshotEntry, SourceRecord, State};

/// Returns the replication slot that a table reads, if it uses one.
pub type SlotOfTable = fn(&ConnectorSpec) -> Option<ReplicationSlotId>;

/// A user of a slot.
#[derive(Clone, Debug, PartialEq)]
pub enum SlotUser {
    /// A source of a job that has not ended, at the position from which it would restart.
    Source(JobId, OperatorUid),
    /// A checkpoint that its job will soon replace.
    Checkpoint,
    /// Any other snapshot.
    Snapshot(SnapshotId),
}

impl SlotUser {
    fn of(job: &JobRecord, entry: &SnapshotEntry) -> Self {
        if is_transient(job, entry) { Self::Checkpoint } else { Self::Snapshot(entry.id.clone()) }
    }

    /// Returns the id of the job or snapshot, or `None` for a transient checkpoint.
    pub fn lasting_id(&self) -> Option<String> {
        match self {
            Self::Source(job, _) => Some(job.to_string()),
            Self::Checkpoint => None,
            Self::Snapshot(snapshot) => Some(snapshot.to_string()),
        }
    }
}

/// The position from which a user would read a slot.
#[derive(Clone, Debug)]
pub struct SlotPosition {
    /// The job or snapshot.
    pub user: SlotUser,
    /// The user's namespace.
    pub namespace: String,
    /// The offset in the server's log.
    pub offset: u64,
    pub(crate) log_id: Option<String>,
}

impl SlotPosition {
    pub(crate) fn is_in(&self, log_id: &str) -> bool {
        self.log_id.as_deref().is_none_or(|own| own == log_id)
    }

    /// Returns whether the position holds the slot back. A snapshot that the slot cannot serve does not.
    pub fn holds(&self, status: &SlotStatus) -> bool {
        let is_readable = matches!(status.state, SlotState::Active | SlotState::Inactive);
        matches!(self.user, SlotUser::Source(..))
            || (is_readable && self.is_in(&status.log_id) && self.offset >= status.confirmed)
    }
}

/// The metadata of one slot.
#[derive(Debug)]
pub struct SlotUsage {
    /// The table of a job that has not ended, or else of the newest job. Its credentials are the most likely to be valid.
    pub(crate) table: ConnectorSpec,
    /// The objects that Weir has created.
    pub ownership: Option<SlotOwnership>,
    /// The positions of the slot's users.
    pub positions: Vec<SlotPosition>,
}

/// The next step for a slot.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum SlotAction {
    Keep,
    /// Tell the running sources to confirm this offset.
    Release(u64),
    /// Move the slot, which no job reads, to this offset.
    Advance(u64),
    /// Drop the objects that Weir created.
    Drop,
    /// Record that the slot is gone, so that a later slot of the same name is not taken for Weir's.
    DisownSlot,
    /// Give up the slot and its publications, because another client has consumed or re-created it.
    DisownAll,
}

impl SlotUsage {
    fn add(&mut self, user: SlotUser, namespace: &str, splits: Vec<SplitPosition>) {
        self.positions.extend(splits.into_iter().map(|split| SlotPosition {
            user: user.clone(),
            namespace: namespace.to_owned(),
            offset: split.offset,
            log_id: split.context.log_id,
        }));
    }

    fn add_snapshots(&mut self, state: &State, job: &JobRecord, source: &str) {
        for entry in state.snapshots_of(&job.id).into_iter().filter(|entry| holds_input(entry)) {
            self.add(SlotUser::of(job, entry), &entry.namespace, unfinished_splits(&entry.sources, source));
        }
    }

    fn has_reader(&self) -> bool {
        self.positions.iter().any(|position| matches!(position.user, SlotUser::Source(..)))
    }

    /// Returns whether Weir has created the slot at this address. Two such slots are different ones, even if their servers
    /// are copies with the same log id.
    fn owns_slot(&self) -> bool {
        self.ownership.as_ref().is_some_and(|ownership| ownership.owns_slot)
    }

    /// Decides the next step. The metadata must have been read after `status`.
    pub(crate) fn action(&self, status: &SlotStatus) -> SlotAction {
        let has_reader = self.has_reader();
        // The address may lead to a standby for a while, which says nothing about the slot on the primary.
        let is_unknown = status.is_standby && status.state == SlotState::Missing;
        let ownership = self.ownership.as_ref().filter(|ownership| ownership.log_id == status.log_id);
        if let Some(ownership) = ownership {
            let offsets =
                self.positions.iter().filter(|position| position.is_in(&status.log_id)).map(|position| position.offset);
            if offsets.max().is_some_and(|newest| ownership.created_at_offset < newest && newest < status.confirmed) {
                return SlotAction::DisownAll;
            }
            if has_reader && ownership.owns_slot && status.state == SlotState::Missing && !is_unknown {
                return SlotAction::DisownSlot;
            }
        }
        let lowest =
            self.positions.iter().filter(|position| position.holds(status)).map(|position| position.offset).min();
        match lowest {
            Some(offset) if offset <= status.confirmed => SlotAction::Keep,
            Some(offset) if has_reader => SlotAction::Release(offset),
            Some(offset) if status.state == SlotState::Inactive && offset <= status.log_end => {
                SlotAction::Advance(offset)
            }
            None if ownership.is_some() && status.state != SlotState::Active && !is_unknown => SlotAction::Drop,
            _ => SlotAction::Keep,
        }
    }
}

/// Returns every slot that a job or snapshot refers to, or for which Weir has created objects.
pub fn collect(slot_of: SlotOfTable, state: &State) -> BTreeMap<ReplicationSlotId, SlotUsage> {
    let mut slots = BTreeMap::new();
    for (slot, ownership) in &state.owned_slots {
        let usage =
            SlotUsage { table: ownership.table.clone(), ownership: Some(ownership.clone()), positions: Vec::new() };
        slots.insert(slot.clone(), usage);
    }
    let mut jobs: Vec<_> = state.jobs.values().collect();
    jobs.sort_by_key(|job| std::cmp::Reverse(job.submitted_at));
    for job in jobs {
        // During an update, the job may yet start with either version.
        let plan = job.update.as_ref().and_then(|update| update.plan.as_ref());
        let planned =
            plan.into_iter().flat_map(|plan| [&plan.old, &plan.new]).map(|version| (&version.graph, &version.sources));
        let versions = [(&job.graph, &job.sources)].into_iter().chain(planned);
        let mut seen = BTreeSet::new();
        for (source, table) in versions.flat_map(|(graph, sources)| tables(graph, sources)) {
            let Some(slot) = slot_of(table).filter(|_| seen.insert(&source.uid)) else { continue };
            let unused = || SlotUsage { table: table.clone(), ownership: None, positions: Vec::new() };
            let usage = slots.entry(slot).or_insert_with(unused);
            if !job.state.is_terminal() {
                if !usage.has_reader() {
                    usage.table = table.clone();
                }
                let restart = state.recovery_point(&job.id).map(|entry| unfinished_splits(&entry.sources, &source.uid));
                let splits = restart.filter(|splits| !splits.is_empty()).unwrap_or_else(|| source.splits.clone());
                usage.add(SlotUser::Source(job.id.clone(), source.uid.clone()), &job.namespace, splits);
            }
            usage.add_snapshots(state, job, &source.uid);
        }
        let removed = job.update.iter().flat_map(|update| &update.history.slots);
        for (uid, slot) in removed.filter(|(uid, _)| !seen.contains(uid)) {
            if let Some(usage) = slots.get_mut(slot) {
                usage.add_snapshots(state, job, uid);
            }
        }
    }
    slots.retain(|_, usage| usage.ownership.is_some() || !usage.positions.is_empty());
    slots
}

fn tables<'a>(
    graph: &'a JobGraph,
    sources: &'a [SourceRecord],
) -> impl Iterator<Item = (&'a SourceRecord, &'a ConnectorSpec)> {
    sources.iter().filter_map(|source| {
        let operator = graph.operators.iter().find(|operator| operator.uid.as_ref() == Some(&source.uid))?;
        Some((source, operator.spec.table()?.1))
    })
}

fn unfinished_splits(positions: &[SourcePositions], source: &str) -> Vec<SplitPosition> {
    let splits = positions.iter().filter(|of| of.uid == source).flat_map(|of| &of.splits);
    splits.filter(|split| !split.finished).cloned().collect()
}

/// Returns whether a snapshot's input must be retained. That includes a damaged snapshot, whose files can be repaired.
pub fn holds_input(entry: &SnapshotEntry) -> bool {
    entry.state == SnapshotState::Completed && entry.unrestorable.is_none()
}

/// Returns whether a snapshot is a checkpoint that its job will soon replace.
pub fn is_transient(job: &JobRecord, entry: &SnapshotEntry) -> bool {
    entry.kind == SnapshotKind::Checkpoint && !job.state.is_terminal() && !entry.annotations.pinned
}

/// Returns the positions of the snapshots that may need the same slot through an address that no job reads any more.
pub(crate) fn snapshots_at_former_addresses(
    others: &BTreeMap<ReplicationSlotId, SlotUsage>,
    slot: &ReplicationSlotId,
    usage: &SlotUsage,
    status: &SlotStatus,
) -> Vec<SlotPosition> {
    // A restore through another name of the server leaves the ownership at the old address, as long as that works.
    let may_be_same = |other: &&SlotUsage| !(usage.owns_slot() && other.owns_slot());
    let unread = namesakes(others, slot).filter(may_be_same).filter(|other| !other.has_reader());
    let positions = unread.flat_map(|other| &other.positions);
    positions.filter(|position| position.holds(status)).cloned().collect()
}

/// Returns the slots with the same name at other addresses.
fn namesakes<'a>(
    others: &'a BTreeMap<ReplicationSlotId, SlotUsage>,
    slot: &'a ReplicationSlotId,
) -> impl Iterator<Item = &'a SlotUsage> {
    others.iter().filter(move |(other, _)| other.name == slot.name).map(|(_, usage)| usage)
}

/// Returns whether a job or snapshot may need the same slot through another host name or port.
pub(crate) fn is_used_at_other_address(
    others: &BTreeMap<ReplicationSlotId, SlotUsage>,
    slot: &ReplicationSlotId,
    status: &SlotStatus,
) -> bool {
    namesakes(others, slot)
        .filter(|other| !other.owns_slot())
        .flat_map(|usage| &usage.positions)
        .any(|position| position.is_in(&status.log_id) && position.holds(status))
}

/// Returns the reason why a snapshot must give up its position, if it holds back more log than a quota allows.
pub(crate) fn over_quota<'a>(
    state: &'a State,
    slot: &ReplicationSlotId,
    position: &SlotPosition,
    status: &SlotStatus,
) -> Option<(&'a SnapshotEntry, String)> {
    let SlotUser::Snapshot(snapshot) = &position.user else { return None };
    let entry = state.snapshots.get(snapshot)?;
    let held = status.log_end.saturating_sub(position.offset);
    let (level, limit) =
        state.exceeded_input_limit(entry, QuotaDimension::WalBytes, held).filter(|_| position.holds(status))?;
    Some((
        entry,
        format!("it held back {held} bytes of WAL in {slot}, and the wal_bytes limit of {level} is {limit} bytes"),
    ))
}

#[cfg(test)]
mod tests {
    use SlotState::{Active, Inactive, Lost, Missing};

    use super::*;

    /// Decides for a slot of log `a` that is confirmed up to 50. If it is owned, it was created after offset 20.
    fn action(state: SlotState, owned_in: Option<&str>, job: Option<u64>, snapshots: &[u64]) -> SlotAction {
        let table = ConnectorSpec { kind: weir_connector_kinds::kafka::KIND, options: BTreeMap::new() };
        let position =
            |user, offset| SlotPosition { user, namespace: String::new(), offset, log_id: Some("a".to_owned()) };
        let job = job.map(|offset| position(SlotUser::Source(JobId::new("j").unwrap(), String::new()), offset));
        let positions = snapshots.iter().map(|offset| position(SlotUser::Checkpoint, *offset)).chain(job).collect();
        let ownership = owned_in.map(|log_id| SlotOwnership {
            namespace: String::new(),
            table: table.clone(),
            log_id: log_id.to_owned(),
            created_at_offset: 20,
            owns_slot: true,
            publications: [].into(),
        });
        let status = SlotStatus { state, log_id: "a".to_owned(), log_end: 100, confirmed: 50, ..SlotStatus::default() };
        SlotUsage { table, ownership, positions }.action(&status)
    }

    #[test]
    fn a_slot_follows_the_oldest_position_that_it_can_serve() {
        assert_eq!(action(Active, None, Some(90), &[10, 60, 90]), SlotAction::Release(60));
        assert_eq!(action(Active, None, Some(90), &[50]), SlotAction::Keep);
        assert_eq!(action(Inactive, None, Some(55), &[60]), SlotAction::Release(55));
        assert_eq!(action(Inactive, None, None, &[70, 60]), SlotAction::Advance(60));
        assert_eq!(action(Active, None, None, &[60]), SlotAction::Keep);
    }

    #[test]
    fn a_snapshot_at_a_former_address_holds_a_slot_unless_weir_has_created_one_at_each_address() {
        let table = ConnectorSpec { kind: weir_connector_kinds::kafka::KIND, options: BTreeMap::new() };
        let log_id = "a".to_owned();
        let usage = |owns_slot: bool| SlotUsage {
            table: table.clone(),
            ownership: owns_slot.then(|| SlotOwnership {
                namespace: String::new(),
                table: table.clone(),
                log_id: log_id.clone(),
                created_at_offset: 20,
                owns_slot,
                publications: [].into(),
            }),
            positions: vec![SlotPosition {
                user: SlotUser::Checkpoint,
                namespace: String::new(),
                offset: 60,
                log_id: Some(log_id.clone()),
            }],
        };
        let slot = |database: &str| ReplicationSlotId { database: database.to_owned(), name: "s".to_owned() };
        let status =
            SlotStatus { state: Active, log_id: log_id.clone(), log_end: 100, confirmed: 50, ..SlotStatus::default() };
        for (owns_former, owns_current, expected) in [(true, false, 1), (false, true, 1), (true, true, 0)] {
            let others = BTreeMap::from([(slot("former"), usage(owns_former))]);
            let held = snapshots_at_former_addresses(&others, &slot("current"), &usage(owns_current), &status);
            assert_eq!(held.len(), expected, "{owns_former} {owns_current}");
        }
    }

    #[test]
    fn only_an_unused_slot_that_weir_created_is_dropped() {
        assert_eq!(action(Inactive, Some("a"), None, &[]), SlotAction::Drop);
        assert_eq!(action(Inactive, Some("a"), None, &[20]), SlotAction::Drop);
        assert_eq!(action(Lost, Some("a"), None, &[60]), SlotAction::Drop);
        assert_eq!(action(Inactive, Some("a"), Some(50), &[]), SlotAction::Keep);
        assert_eq!(action(Active, Some("a"), None, &[]), SlotAction::Keep);
        assert_eq!(action(Inactive, None, None, &[]), SlotAction::Keep);
        assert_eq!(action(Inactive, Some("b"), None, &[]), SlotAction::Keep);
        assert_eq!(action(Inactive, Some("a"), None, &[40]), SlotAction::DisownAll);
        assert_eq!(action(Missing, Some("a"), Some(60), &[]), SlotAction::DisownSlot);
    }
}
