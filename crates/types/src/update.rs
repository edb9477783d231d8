//! The instructions with which the subtasks of a job move from one version of its query to the next.
//!
//! While state is rebuilt, a job runs a combined graph: the old graph, followed by shadow operators that write to no sink.
//! The uid of a shadow operator is that of its original with a prefix.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::connector::{TableIdentity, TableRelation};
use crate::graph::{JobGraph, UndoLogging, WindowSpec};
use crate::ids::{Attempt, BarrierId, OperatorId, OperatorUid, SnapshotId};
use crate::input::ReplicationSlotId;
use crate::snapshot::{OperatorSnapshot, SourcePositions, SplitPosition};
use crate::time::Millis;
use crate::version::VersionCause;

/// The end of the name of every shadow.
pub const SHADOW_SUFFIX: &str = " (update)";

/// The uid of an empty part of a checkpoint, which marks the state of all shadows as incomplete. A subtask adds it while it
/// [seeds in the background](UpdateRecipe::seeds_in_background). It has the form of a shadow's uid, so no version inherits it.
pub const SEEDING_UID: &str = "next-$seeding";

/// Returns whether the shadows in a checkpoint lack rows that they should have received along seeded edges.
pub fn is_seeding(parts: &[OperatorSnapshot]) -> bool {
    parts.iter().any(|part| part.uid == SEEDING_UID)
}

/// The role of an operator in a combined graph that is not part of the old version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ShadowRole {
    /// An operator of the new version. A source starts at the old version's current positions.
    Next,
    /// A source of the new version that starts where the job started.
    Replay,
    /// An operator that computes the old version's results again, because its state does not contain them.
    Past,
    /// A source of a rollback that reads the records which a sink has missed since its statement was removed.
    Missed,
}

impl ShadowRole {
    fn prefix(self) -> &'static str {
        match self {
            Self::Next => "next-",
            Self::Replay => "replay-",
            Self::Past => "past-",
            Self::Missed => "missed-",
        }
    }

    /// Returns the uid of the shadow of an operator.
    pub fn uid(self, original: &str) -> OperatorUid {
        format!("{}{original}", self.prefix())
    }

    /// Splits the uid of a shadow operator into its role and the uid of its original.
    pub fn parse(uid: &str) -> Option<(Self, &str)> {
        [Self::Next, Self::Replay, Self::Past, Self::Missed]
            .into_iter()
            .find_map(|role| Some((role, uid.strip_prefix(role.prefix())?)))
    }
}

/// The graph to which the operators of a [`ResultPath`] belong. It is stored as the answer to "is it the previous one?".
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Option<bool>", into = "Option<bool>")]
pub enum PathGraph {
    /// The graph that the attempt runs.
    Current,
    /// [`Handover::previous`].
    Previous,
    /// [`Handover::abandoned`].
    Abandoned,
}

impl PathGraph {
    /// Returns the uid under which a deployment lists the state of one of the graph's operators.
    pub fn state_uid(self, uid: &str) -> OperatorUid {
        match self {
            Self::Current => uid.to_owned(),
            Self::Previous => format!("$previous-{uid}"),
            Self::Abandoned => format!("$abandoned-{uid}"),
        }
    }
}

impl From<Option<bool>> for PathGraph {
    fn from(is_previous: Option<bool>) -> Self {
        match is_previous {
            Some(false) => Self::Current,
            Some(true) => Self::Previous,
            None => Self::Abandoned,
        }
    }
}

impl From<PathGraph> for Option<bool> {
    fn from(graph: PathGraph) -> Self {
        match graph {
            PathGraph::Current => Some(false),
            PathGraph::Previous => Some(true),
            PathGraph::Abandoned => None,
        }
    }
}

/// The rows that an attempt emits before it processes input, because its snapshot was taken with another graph.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Handover {
    /// The graph with which the snapshot was taken.
    pub previous: JobGraph,
    /// The indexes of the edges along which an operator sends its current results.
    pub seeded_edges: Vec<u32>,
    /// See [`UpdateRecipe::seeds_in_background`].
    pub seeds_in_background: bool,
    /// The sinks that receive the difference between the old and the new results.
    pub corrections: Vec<SinkCorrection>,
    /// The new version of an update that was abandoned after its switch, if the corrections are its [`Undo`].
    pub abandoned: Option<JobGraph>,
    /// See [`UpdateRecipe::holds_sources`].
    pub holds_sources: bool,
    /// When the snapshot completed. All scans ignore the state that had expired by then, so that they agree with each other.
    pub taken_at: Millis,
}

/// Describes how to compute the old and the new contents of a sink from state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SinkCorrection {
    /// The sink in the new graph.
    pub sink: OperatorId,
    /// For each column of the sink, its index in the old results, or `None` if the column is new.
    pub old_columns: Vec<Option<usize>>,
    /// The index and the name of each column that only the old results have, if their retractions must repeat it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed_columns: Vec<(usize, String)>,
    /// The paths whose union is the old result. Empty for a new sink.
    pub old: Vec<ResultPath>,
    /// The paths whose union is the new result.
    pub new: Vec<ResultPath>,
    /// Whether unchanged rows are written too, because the sink may hold them in another form.
    #[serde(default)]
    pub rewrites_all: bool,
    /// Whether a changelog receives no values of the old rows but their keys, because the destination rejects them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub omits_old_values: bool,
    /// The column in whose order an append-only sink is filled.
    #[serde(default)]
    pub order: Option<usize>,
    /// The rows that were read from the sink's table. They take the place of `old`, which is then empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored: Option<StoredRows>,
}

impl SinkCorrection {
    /// Returns all paths that the correction reads.
    pub fn paths(&self) -> impl Iterator<Item = &ResultPath> {
        self.old.iter().chain(&self.new).chain(self.stored.iter().map(|stored| &stored.path))
    }
}

/// The contents of an upsert table, which may include rows that the job has not written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredRows {
    /// The path to the rows.
    pub path: ResultPath,
    /// The sinks that write to the table.
    pub writers: Vec<OperatorUid>,
    /// Whether all rows count as the job's.
    pub prunes: bool,
    /// Whether the job may have written rows after its snapshot that it has not written again since.
    pub has_unrecorded_writes: bool,
}

/// An operator whose state contains its results, and the stateless operators between it and a sink.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultPath {
    /// The graph that has the operators.
    #[serde(rename = "is_previous")]
    pub graph: PathGraph,
    /// The stateful operator.
    pub origin: OperatorId,
    /// The stateless operators, in the order in which rows pass them.
    pub steps: Vec<OperatorId>,
    /// Whether the origin's last column is the number of times that the rest of the row occurs.
    pub is_counted: bool,
}

/// The decisions of an update, apart from its graphs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateRecipe {
    /// See [`Handover::seeded_edges`]. The edges belong to the combined graph.
    pub seeded_edges: Vec<u32>,
    /// Whether the old version processes input and takes checkpoints while results are sent along the seeded edges. Their
    /// consumers are shadows that do not use event time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub seeds_in_background: bool,
    /// See [`Handover::corrections`].
    pub corrections: Vec<SinkCorrection>,
    /// Pairs of old and shadow operators that must have the same event time at the switch.
    pub event_times: Vec<[Vec<OperatorUid>; 2]>,
    /// The offsets that the sources of new tables must reach before the switch, as source, split and offset.
    pub goals: Vec<(OperatorUid, String, u64)>,
    /// The job's history after the switch.
    #[serde(default)]
    pub output: OutputHistory,
    /// How long the savepoint of the old version is kept, or `None` in the plans of releases that kept it for ever.
    #[serde(default)]
    pub savepoint_lifetime_ms: Option<u64>,
    /// The way back after the switch, or `None` in the plans of releases that had none.
    #[serde(default)]
    pub reversal: Option<Reversal>,
    /// The entry for the job's history of versions, or `None` in the plans of releases that had no history.
    #[serde(default)]
    pub cause: Option<VersionCause>,
    /// The positions at which the new version continues the splits of [`FormerSource`]s.
    #[serde(default)]
    pub resumed: Vec<SourcePositions>,
    /// Whether the plan's old version has newer logins or addresses than the running job, which adopts them at once.
    #[serde(default)]
    pub renews_logins: bool,
    /// The aggregations whose windows change. The plan's graphs have their old windows, which the switch replaces.
    #[serde(default)]
    pub window_changes: Vec<WindowChange>,
    /// Whether the windows are cut although a group ends far in the future. Otherwise such a group fails the update.
    #[serde(default)]
    pub ignores_distant_groups: bool,
    /// The state with which the shadows of a rollback start, if they do not start empty.
    #[serde(default)]
    pub saved_state: Option<SavedState>,
    /// See [`UpdateHistory::slots`]. These sources are removed by this update.
    #[serde(default)]
    pub removed_slots: BTreeMap<OperatorUid, ReplicationSlotId>,
    /// Whether the script is unchanged, and the update only copies captured tables again.
    #[serde(default)]
    pub is_resync: bool,
    /// Whether the new version reads no input before its first checkpoint, because an [`Undo`] could not find the keys
    /// that this input would add to a table.
    #[serde(default)]
    pub holds_sources: bool,
    /// The old sinks whose undo logs the new version reads, if it starts from a snapshot that did not pause the job.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub undo_logs: BTreeMap<OperatorUid, UndoLogging>,
    /// Whether the update must fail rather than leave keys that the old version wrote after such a snapshot.
    #[serde(default)]
    pub rejects_stale_keys: bool,
    /// The tables whose first rows of the new version cannot be removed exactly, so that the switch should be completed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub irreversible_tables: Vec<String>,
    /// The sorts that the new version lacks, each with the window operators whose results it must have passed on at the switch.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub removed_sorts: BTreeMap<OperatorUid, Vec<OperatorUid>>,
}

/// The state that a rollback takes from the savepoint of the version to which it returns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedState {
    /// The savepoint.
    pub savepoint: SnapshotId,
    /// The savepoint's directory.
    pub directory: String,
    /// The operators whose shadows take their state from it.
    pub operators: BTreeSet<OperatorUid>,
}

/// The new windows of the aggregations that share a cut in event time, by uid.
pub type WindowChange = BTreeMap<OperatorUid, WindowSpec>;

/// The time at which the old windows of each changed aggregation end, by uid. One that has seen no rows has none.
pub type WindowCuts = BTreeMap<OperatorUid, i64>;

/// The facts with which a job returns to its old version before the new one has completed a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reversal {
    /// The old script, with its secrets masked.
    pub sql: String,
    /// The old plan as `EXPLAIN` shows it.
    pub explain: String,
    /// The job's history after the return.
    pub output: OutputHistory,
    /// The repair of the upsert tables that the new version writes without transactions, if there are any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo: Option<Undo>,
}

/// The changes with which the old version removes the rows of an abandoned version from its tables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undo {
    /// The corrections of the old version's sinks. Their old results are those of the abandoned version.
    pub corrections: Vec<SinkCorrection>,
    /// The job's history once a snapshot has confirmed the corrections.
    pub output: OutputHistory,
}

/// The facts about a job's updates that outlast them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateHistory {
    /// The effects on the job's output.
    pub output: OutputHistory,
    /// The lifetime in ms of the savepoints that updates took after each barrier, in the order of the barriers.
    pub savepoint_lifetimes: Vec<(BarrierId, u64)>,
    /// The last attempt whose version ended without a paused checkpoint, so that its snapshots must not complete.
    pub abandoned_attempt: Option<Attempt>,
    /// The stream of each source that any version has had. Snapshots pin it even after the source is gone.
    pub streams: BTreeMap<OperatorUid, String>,
    /// The replication slot of each source that an update has removed. Snapshots hold it even after the source is gone.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub slots: BTreeMap<OperatorUid, ReplicationSlotId>,
}

/// The ways in which a job's output differs from that of its current script alone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputHistory {
    /// The tables that hold rows of statements which an update has removed.
    pub former_sinks: Vec<TableIdentity>,
    /// The former sinks of the previous version whose query never deletes a key, so that a rollback can fill them again.
    #[serde(default)]
    pub refillable_sinks: Vec<TableIdentity>,
    /// The input that the job no longer reads, but that its state or its sinks still reflect.
    #[serde(default)]
    pub former_sources: Vec<FormerSource>,
    /// The offsets at which the job began to read the logs that updates have removed from it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_starts: Vec<(TableIdentity, BTreeMap<String, u64>)>,
    /// The tables that only an abandoned version has written, without transactions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub abandoned_sinks: Vec<TableIdentity>,
    /// For each of them, a hash of every query that has written it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub abandoned_queries: Vec<(TableIdentity, u64)>,
    /// The edits that were applied only to new rows.
    pub partial: Vec<PartialResult>,
    /// The facts about the version that the last update has replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<ReplacedVersion>,
}

/// A table that a job writes, as `weir resync --check` sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckedTarget {
    /// The name in the script.
    pub table: String,
    /// The names of the tables that it depends on.
    pub sources: BTreeSet<String>,
    /// The indexes of its key columns.
    pub key: Vec<usize>,
    /// The time that a change of a source normally takes to arrive.
    pub delay_ms: u64,
    /// The reason why the table cannot be checked.
    pub obstacle: Option<String>,
}

/// The facts with which a rollback continues the version that an update has replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedVersion {
    /// The number that the job's version has after the update. The facts are void for any other.
    pub successor: u32,
    /// The savepoint that the update took, or `None` before the switch.
    pub savepoint: Option<SnapshotId>,
    /// Whether its state or sinks reflected the records of former sources.
    pub had_former_sources: bool,
    /// Its partial results.
    pub partial: Vec<PartialResult>,
    /// The tables whose statements had no state and were removed, and that a rollback can continue.
    pub interrupted_sinks: Vec<TableIdentity>,
    /// The positions at the switch of the sources that fed those tables. They have no splits before the switch.
    pub positions: Vec<SourcePositions>,
}

impl OutputHistory {
    /// Records that a table no longer has rows of earlier versions.
    pub fn forget_table(&mut self, table: &TableIdentity) {
        let is_other = |old: &TableIdentity| old.relation(table) == TableRelation::Different;
        self.former_sinks.retain(is_other);
        self.refillable_sinks.retain(is_other);
        self.abandoned_sinks.retain(is_other);
        self.abandoned_queries.retain(|(old, _)| is_other(old));
        self.previous.iter_mut().for_each(|previous| previous.interrupted_sinks.retain(is_other));
    }

    /// Records where a switch has left the old version.
    pub fn record_replaced_version(&mut self, savepoint: Option<&SnapshotId>, sources: &[SourcePositions]) {
        let Some(previous) = &mut self.previous else { return };
        previous.savepoint = savepoint.cloned();
        for wanted in &mut previous.positions {
            if let Some(source) = sources.iter().find(|source| source.uid == wanted.uid) {
                wanted.splits.clone_from(&source.splits);
            }
        }
    }

    /// Records the positions at which a switch has left the splits that the new version does not read.
    pub fn record_final_positions(&mut self, sources: &[SourcePositions]) {
        for former in &mut self.former_sources {
            let Some(reader) = former.reader.take() else { continue };
            let Some(source) = sources.iter().find(|source| source.uid == reader) else { continue };
            let positions: BTreeMap<_, _> = source.splits.iter().map(|split| (&split.split, split)).collect();
            for split in &mut former.splits {
                if let Some(position) = positions.get(&split.split) {
                    split.clone_from(position);
                }
            }
        }
    }
}

/// Splits of one table that an update has removed from a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerSource {
    /// The table.
    pub table: TableIdentity,
    /// The positions up to which the splits were read.
    pub splits: Vec<SplitPosition>,
    /// The stateful operators and the sinks that reflect the records before these positions.
    pub consumers: BTreeSet<OperatorUid>,
    /// The source that reads the splits until the switch, after which the positions are final.
    pub reader: Option<OperatorUid>,
}

/// An operator whose state, or a sink whose table, lacks the effect of an edit on earlier rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartialResult {
    /// The operator's current uid.
    pub uid: OperatorUid,
    /// The description of the edit.
    pub detail: String,
    /// The number of the update, or 0 for an edit with which the job was resumed.
    pub update: u32,
    /// The time of the switch, or `None` before it.
    pub since: Option<Millis>,
    /// Whether this is a sink whose table has only keys of the current results, so that rewriting them makes it exact.
    #[serde(default)]
    pub has_known_keys: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_positions_of_a_former_source_are_final_after_its_switch() {
        let at = |split: &str, offset| SplitPosition::new(split.to_owned(), offset, None);
        let former = FormerSource {
            table: TableIdentity::default(),
            splits: vec![at("b-0", 1)],
            consumers: BTreeSet::from(["totals".to_owned()]),
            reader: Some("source".to_owned()),
        };
        let mut history = OutputHistory { former_sources: vec![former], ..OutputHistory::default() };
        for offset in [5, 9] {
            let splits = vec![at("a-0", 2), at("b-0", offset)];
            history.record_final_positions(&[SourcePositions { uid: "source".to_owned(), splits }]);
            assert_eq!(history.former_sources[0].splits, [at("b-0", 5)]);
        }
        let stored = serde_json::to_string(&history).unwrap();
        assert_eq!(serde_json::from_str::<OutputHistory>(&stored).unwrap(), history);
    }

    #[test]
    fn a_recipe_of_an_earlier_release_requests_no_later_feature() {
        let stored = r#"{"seeded_edges": [], "corrections": [], "event_times": [], "goals": []}"#;
        assert_eq!(serde_json::from_str::<UpdateRecipe>(stored).unwrap(), UpdateRecipe::default());
    }
}
