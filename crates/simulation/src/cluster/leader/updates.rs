//! Handles users' requests to update a job to an equal graph, which passes through every state of an update.

use std::sync::Arc;

use weir_coordination::metadata::{Command, JobVersion, NewUpdate, UpdateChange, UpdatePlan};
use weir_types::ids::{JobId, RequestId};
use weir_types::update::{OutputHistory, Reversal, Undo, UpdateRecipe};
use weir_types::version::VersionCause;

use super::{Leader, Then};
use crate::cluster::world::World;

impl Leader {
    pub(in crate::cluster) fn update(&mut self, world: &World, job: &JobId, request: RequestId, rebuilds: bool) {
        let Some(record) = self.state(world, |state| state.jobs.get(job).cloned()) else { return };
        let Ok(number) = record.next_update() else { return };
        let version = JobVersion { graph: record.graph, sources: record.sources };
        let undo = Some(Undo { corrections: Vec::new(), output: OutputHistory::default() });
        let reversal = Reversal { sql: String::new(), explain: String::new(), output: OutputHistory::default(), undo };
        let plan = UpdatePlan {
            sql: String::new(),
            explain: String::new(),
            store: None,
            old: version.clone(),
            combined: rebuilds.then(|| version.clone()),
            new: version,
            recipe: UpdateRecipe {
                reversal: Some(reversal),
                cause: Some(VersionCause::Update),
                ..UpdateRecipe::default()
            },
        };
        let update = NewUpdate { request, job: job.clone(), number, plan: Arc::new(plan), steps: Vec::new() };
        self.commit(Command::BeginUpdate(Box::new(update)), Then::Updating(job.clone()));
    }

    /// Cancels the update of a job, and returns whether one is in progress.
    pub(in crate::cluster) fn cancel_update(&mut self, world: &World, job: &JobId) -> bool {
        let update = self.state(world, |state| state.jobs.get(job)?.update.clone());
        let Some(update) = update.filter(|update| update.plan.is_some()) else { return false };
        let command = Command::ChangeUpdate { job: job.clone(), number: update.number, change: UpdateChange::Cancel };
        self.commit(command, Then::Updating(job.clone()));
        true
    }
}
