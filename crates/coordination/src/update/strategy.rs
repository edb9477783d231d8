//! Translates a command into the strategies by which it may be planned, and chooses among their plans.
//!
//! Invariant: this is the only module that knows the command. The rest of the planner sees one [`Strategy`].

use weir_types::Result;
use weir_types::ids::SnapshotId;
use weir_types::migration::{PlanComparison, Tolerance};
use weir_types::snapshot::SourcePositions;

use super::{Resync, UpdateDesign, UpdateFacts, UpdateInput, group, resync, returning_sources};

/// The command that changes a running job.
#[derive(Debug)]
pub enum UpdateCommand {
    /// `weir update`, whose tolerance is [`Tolerance::FromNow`] with `--from-now`.
    Edit(Tolerance),
    /// The same with `--rollback`, and the savepoint of the previous version if it can still be restored.
    Rollback(Tolerance, Option<RollbackSavepoint>),
    /// `weir resync`. The job's graph then has halted sources.
    Resync(Resync),
}

/// The savepoint that an update has taken of the version that it has replaced.
#[derive(Debug)]
pub struct RollbackSavepoint {
    /// Its id.
    pub id: SnapshotId,
    /// Its directory.
    pub directory: String,
    /// The positions of its sources.
    pub sources: Vec<SourcePositions>,
}

/// Where the state of the new version may come from, and what its sinks may lack.
#[derive(Clone, Copy, Debug)]
pub struct Strategy<'a> {
    /// How far the state may be from that of a run from the start.
    pub tolerance: Tolerance,
    /// Whether an added filter also removes the stored rows that fail it.
    pub filters_stored_rows: bool,
    /// The savepoint from which state is rebuilt, instead of the first input.
    pub(super) savepoint: Option<&'a RollbackSavepoint>,
    /// The tables that are copied again, and how their sinks are repaired.
    pub(super) resync: Option<Resync>,
    pub(super) returning_sinks: ReturningSinks,
}

/// The treatment of a table that an earlier update has removed from the job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReturningSinks {
    /// Its rows are unknown.
    Unknown,
    /// It continues where the previous version has left it, if that gives exact results.
    Continued,
    /// An upsert table is also filled again if it may keep keys that have left the results meanwhile.
    Overwritten,
}

const EXACT: Strategy<'static> = Strategy {
    tolerance: Tolerance::Exact,
    filters_stored_rows: true,
    savepoint: None,
    resync: None,
    returning_sinks: ReturningSinks::Unknown,
};
const FROM_NOW: Strategy<'static> = Strategy { tolerance: Tolerance::FromNow, ..EXACT };
/// A changelog cannot be corrected for filtered state unless that state contains all of its results.
const FROM_NOW_UNFILTERED: Strategy<'static> = Strategy { filters_stored_rows: false, ..FROM_NOW };

impl UpdateCommand {
    /// Returns the preferred strategy, and the alternatives in their order.
    fn strategies(&self, changes_windows: bool) -> (Strategy<'_>, Vec<Strategy<'_>>) {
        let with_settings = |exact| Strategy { tolerance: Tolerance::Settings, ..exact };
        match self {
            Self::Edit(Tolerance::FromNow) => (FROM_NOW, vec![FROM_NOW_UNFILTERED]),
            Self::Edit(_) => (EXACT, vec![with_settings(EXACT)]),
            Self::Rollback(Tolerance::FromNow, _) if changes_windows => (FROM_NOW, vec![FROM_NOW_UNFILTERED]),
            // A removed aggregation cannot start empty before its old table, but it can be rebuilt.
            Self::Rollback(Tolerance::FromNow, savepoint) => {
                let rebuilt = Strategy { returning_sinks: ReturningSinks::Overwritten, ..EXACT };
                let saved = savepoint.as_ref().map(|savepoint| Strategy { savepoint: Some(savepoint), ..rebuilt });
                (FROM_NOW, [rebuilt].into_iter().chain(saved).chain([FROM_NOW_UNFILTERED]).collect())
            }
            Self::Rollback(_, savepoint) => {
                let exact = Strategy { returning_sinks: ReturningSinks::Continued, ..EXACT };
                let saved = savepoint.as_ref().map(|savepoint| Strategy { savepoint: Some(savepoint), ..exact });
                (exact, [with_settings(exact)].into_iter().chain(saved).collect())
            }
            Self::Resync(resync) => (Strategy { resync: Some(*resync), ..EXACT }, Vec::new()),
        }
    }
}

/// Plans a command. `compare` compares the graphs of both versions as a strategy requires.
///
/// # Errors
/// `FAILED_PRECONDITION` if no strategy succeeds. The error is that of the preferred one, and names the obstacle, the
/// changes and the choices.
pub fn plan(
    facts: &UpdateFacts<'_>,
    command: &UpdateCommand,
    compare: &dyn Fn(&Strategy<'_>) -> Result<PlanComparison>,
) -> Result<UpdateDesign> {
    let UpdateFacts { job, graph, output, identities, fresh_sources, .. } = facts;
    let rewound = returning_sources::with_former_starts(job, graph, output, identities, fresh_sources);
    let attempt = |strategy: Strategy<'_>| {
        let repeats_history = strategy.tolerance != Tolerance::FromNow && strategy.resync.is_none();
        let sources = if repeats_history { &rewound } else { *fresh_sources };
        let input = UpdateInput { facts, strategy, sources, comparison: &compare(&strategy)? };
        super::plan_with(&input).map_err(|error| match command {
            UpdateCommand::Resync(_) => resync::rejection(error, group::applies(&input)),
            UpdateCommand::Edit(_) | UpdateCommand::Rollback(..) => error,
        })
    };
    let (preferred, alternatives) = command.strategies(!facts.window_changes.is_empty());
    alternatives.into_iter().fold(attempt(preferred), |chosen, strategy| match chosen {
        Err(error) => attempt(strategy).map_err(|_| error),
        // A TTL or a watermark applies only to new rows, unless another edit needs a rebuild that can include it.
        Ok(design) if design.replays_input() && strategy.tolerance == Tolerance::Settings => {
            Ok(attempt(strategy).ok().filter(|other| !other.replays_input()).unwrap_or(design))
        }
        Ok(design) => Ok(design),
    })
}
