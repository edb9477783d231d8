//! Compares the plan of a script with those of existing jobs, so that a deployment need not rely on the script's text.
//!
//! Invariant: a difference that is not known to be irrelevant counts, which at worst causes a needless update.

use std::sync::Arc;

use weir_access::Caller;
use weir_coordination::metadata::{JobRecord, State, UpdatePlan};
use weir_types::connector::RECORDED_IDENTITY;
use weir_types::graph::{JobGraph, JobOptions, Operator, OperatorSpec};
use weir_types::ids::JobId;
use weir_types::migration::{StateVerdict, Tolerance};

use super::Planner;

/// Returns the current and previous versions of jobs whose plan is `graph`. A plan includes secrets, so only the jobs that
/// the caller could update are compared.
pub(crate) fn with_plan(state: &State, caller: &Caller, namespace: &str, graph: &JobGraph) -> Vec<(JobId, u32)> {
    let is_comparable = |job: &&JobRecord| {
        job.namespace == namespace
            && (caller.rights.is_admin() || caller.is_owner(&job.owner))
            // The numbers of its versions are not final.
            && job.update.as_ref().is_none_or(|update| update.plan.is_none())
    };
    let mut found = Vec::new();
    for job in state.jobs.values().filter(is_comparable) {
        let current = (job.versions.history.current.number, &job.graph);
        let previous = job.previous_version().ok().map(|(version, plan)| (version.info.number, &plan.graph));
        let same = previous.into_iter().chain([current]).filter(|(_, stored)| is_same_plan(stored, graph));
        found.extend(same.map(|(number, _)| (job.id.clone(), number)));
    }
    found
}

fn is_same_plan(stored: &JobGraph, new: &JobGraph) -> bool {
    // A job records these facts about itself, and keeps its parallelism.
    let declared = |graph: &JobGraph| {
        let mut options =
            JobOptions { parallelism: new.options.parallelism, holds_input: false, ..graph.options.clone() };
        options.overrides.clear();
        options.state_migrations.clear();
        options.other.retain(|key, _| !key.starts_with(RECORDED_IDENTITY));
        options
    };
    stored.operators == new.operators && stored.edges == new.edges && declared(stored) == declared(new)
}

impl Planner {
    /// Returns whether every statement of an update's script continues with its state and its results.
    pub(crate) async fn keeps_results(&self, owner: &str, plan: &Arc<UpdatePlan>) -> bool {
        let plan = Arc::clone(plan);
        let compare = move || {
            let old = weir_migration::without_secrets(&plan.old.graph);
            let comparison = weir_migration::compare(&old, &plan.new.graph, Tolerance::Exact)?;
            let is_kept = |operator: &Operator| {
                operator.uid.as_ref().and_then(|uid| comparison.operator(uid)).is_none_or(|compared| {
                    matches!(compared.state, StateVerdict::Kept | StateVerdict::Migrated { .. })
                        && (compared.changed_results.is_none() || !matches!(operator.spec, OperatorSpec::Sink(_)))
                })
            };
            Ok(plan.new.graph.operators.iter().all(is_kept))
        };
        self.run(owner, compare).await.unwrap_or(false)
    }
}
