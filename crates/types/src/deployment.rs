//! The deployment of a job attempt to a TaskManager: subtask placements, split assignments and the state to restore.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::graph::JobGraph;
use crate::ids::{Attempt, BarrierId, ChainId, JobId, OperatorUid, SubtaskIndex, TaskManagerId, Term};
use crate::migration::StateMigrations;
use crate::snapshot::{OperatorSnapshot, SplitPosition};
use crate::store::StoreAddress;
use crate::update::Handover;

/// The information that a TaskManager needs to run its subtasks of an attempt. Sent once per TaskManager and attempt.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Deployment {
    /// The leader's term. The TaskManager rejects the deployment if it has seen a higher term.
    pub term: Term,
    /// The job.
    pub job: JobId,
    /// The attempt number. A number below one already seen is rejected, and a higher one replaces the running attempt.
    pub attempt: Attempt,
    /// The job graph.
    pub graph: JobGraph,
    /// All subtasks of the attempt, on every TaskManager.
    pub placements: Vec<Placement>,
    /// The splits of each source subtask, with their start positions.
    pub splits: Vec<SplitAssignment>,
    /// The state to restore, or `None` to start with empty state.
    pub restore: Option<Restore>,
    /// The root of the snapshot directories, which are `<root>/<job>/<snapshot>`. A savepoint specifies its own
    /// directory.
    pub checkpoint_root: String,
    /// The stream store.
    pub store_address: StoreAddress,
    /// Whether the attempt has a marker file in each directory that it writes to. If so, a TaskManager that cannot see
    /// the marker must not write there. Older releases create no markers.
    pub markers: bool,
    /// The rows to emit first, if an update has changed the graph since the snapshot.
    pub handover: Option<Box<Handover>>,
    /// The permitted roots of the job's namespace. A snapshot path under one of them must still be under it on every
    /// machine after symbolic links are resolved.
    pub roots: Vec<String>,
    /// The jobs whose output follows the state that the attempt starts from, oldest first. The last one is this job.
    pub undo_origins: Vec<UndoOrigin>,
}

/// A part of a job's output that a restore undoes, if the job's sinks keep undo logs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct UndoOrigin {
    /// The job.
    pub job: JobId,
    /// The barrier after which the part begins, or 0 for all output.
    pub barrier: BarrierId,
}

/// The location at which a subtask runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The chain.
    pub chain: ChainId,
    /// The subtask's index within the chain.
    pub index: SubtaskIndex,
    /// The TaskManager that runs the subtask.
    pub task_manager: TaskManagerId,
    /// The slot on that TaskManager. A slot is shared by one subtask of each chain.
    pub slot: u32,
    /// The TaskManager's `host:port` for exchanges.
    pub data_address: String,
    /// The earlier attempt that started the subtask, if this attempt has taken it over.
    pub started_in: Option<Attempt>,
}

/// A split of a source, given to one of its subtasks for the attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitAssignment {
    /// The source operator.
    pub uid: OperatorUid,
    /// The subtask that reads it.
    pub index: SubtaskIndex,
    /// The split and the position from which to resume.
    pub position: SplitPosition,
}

/// State that an attempt starts from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// Directory of the snapshot; the files' paths are relative to it.
    pub directory: String,
    /// The state that each former subtask wrote for each operator. A subtask loads the blocks that overlap its key
    /// range.
    pub operators: Vec<OperatorSnapshot>,
    /// The conversions of state that another version of the job wrote.
    pub migrations: StateMigrations,
    /// The directories of the operators whose state comes from another snapshot, by uid.
    #[serde(default)]
    pub other_directories: BTreeMap<OperatorUid, String>,
}

impl Restore {
    /// Returns the directory to which the paths of an operator's files are relative.
    pub fn directory_of(&self, uid: &str) -> &str {
        self.other_directories.get(uid).unwrap_or(&self.directory)
    }
}

/// One channel of an exchange between two subtasks of an attempt.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ChannelId {
    /// The job.
    pub job: JobId,
    /// The attempt that both subtasks belong to.
    pub attempt: Attempt,
    /// The index of the edge in the job graph.
    pub edge: u32,
    /// The sending subtask, in the chain that contains the edge's `from` operator.
    pub from: SubtaskIndex,
    /// The receiving subtask, in the chain that contains the edge's `to` operator.
    pub to: SubtaskIndex,
}

impl fmt::Display for ChannelId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { job, attempt, edge, from, to } = self;
        write!(f, "{job}#{attempt} edge {edge} {from}→{to}")
    }
}

/// The lifecycle state of a subtask on its TaskManager. `Finished`, `Failed` and `Cancelled` are terminal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SubtaskState {
    /// Restoring state, connecting exchanges.
    Starting,
    /// Processing.
    Running,
    /// A source subtask has read all its splits to the end and has emitted the maximum watermark. It keeps its channels
    /// open and acknowledges barriers with its final positions, so that snapshots can still complete. Once all source
    /// subtasks of the attempt are drained, the JobManager sends `FinishAttempt`, which ends them and all downstream
    /// subtasks.
    Drained,
    /// All inputs ended and all output is durable.
    Finished,
    /// The subtask has failed, which restarts the job.
    Failed(Error),
    /// Stopped on command.
    Cancelled,
}

impl SubtaskState {
    /// Returns whether the state is final.
    pub fn is_terminal(&self) -> bool {
        matches!(self, Self::Finished | Self::Failed(_) | Self::Cancelled)
    }
}
