//! Scenarios as plain data, and their generation and shrinking. Nothing in this module performs I/O.

pub(crate) mod choice;
pub(crate) mod data;
pub(crate) mod job;
pub(crate) mod query;
pub(crate) mod setup;
pub(crate) mod step;

use std::fmt;

use serde::{Deserialize, Serialize};
use weir_integration_tests::random::Random;

use choice::{Choice, generator};
use job::{Edit, FromNowEdit, Job};
use query::Clauses;
use setup::Setup;
use step::{Process, Renewal, Step, TargetSchema, UpdateFault, UpdateState, Volume};

/// A job and the events of its life. Its text form is one line of JSON, the scenario's *script*.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Scenario {
    /// The seed of the rows.
    pub(crate) seed: u64,
    pub(crate) setup: Setup,
    pub(crate) clauses: Clauses,
    /// The input that exists before the job is submitted.
    pub(crate) backlog: Volume,
    pub(crate) steps: Vec<Step>,
}

impl Scenario {
    pub(crate) fn generate(seed: u64) -> Self {
        let mut scenario = Self {
            seed,
            setup: Setup::generate(seed),
            clauses: Clauses::generate(&mut generator(seed, "clauses")),
            backlog: Volume::draw(&mut generator(seed, "backlog")),
            steps: Vec::new(),
        };
        let random = &mut generator(seed, "steps");
        let mut job = scenario.job();
        for _ in 0..2 + random.below(3) {
            scenario.steps.push(applicable(Step::feed, &job, random));
            // Without a check, the operation meets a job that has unread input and uncommitted output.
            if random.below(2) == 0 {
                scenario.steps.push(Step::Check);
            }
            let operation = applicable(Step::operation, &job, random);
            scenario.steps.push(operation.clone());
            if let Step::Update(edits, _) = &operation {
                job = job.edited(edits).expect("an applicable edit");
                // Repeating an edit reverses it in many cases, which tests a rollback.
                if let Some(reverted) = job.edited(edits)
                    && random.below(3) == 0
                {
                    job = reverted;
                    scenario.steps.extend([Step::Check, Step::Update(edits.clone(), None)]);
                }
            }
        }
        scenario.add_expiry_and_rollback(&mut generator(seed, "expiry"));
        scenario.add_resync(&mut generator(seed, "resync"));
        scenario.add_cancellation(&mut generator(seed, "cancellation"));
        scenario.add_rotation(&mut generator(seed, "rotation"));
        scenario.add_group(&mut generator(seed, "group"));
        scenario.add_cluster_events(&mut generator(seed, "cluster"));
        scenario.add_suspension(&mut generator(seed, "suspension"));
        scenario.add_replication(&mut generator(seed, "replication"));
        scenario
    }

    fn add_replication(&mut self, random: &mut Random) {
        let kill = (random.below(2) == 0).then(|| Process::draw(random));
        if random.below(4) == 0 && Step::Replicate(TargetSchema::Created, kill).applies_to(&self.job()) {
            let place = random.below(self.steps.len() as u64) as usize;
            self.steps.insert(place, Step::Replicate(TargetSchema::draw(random), kill));
        }
    }

    /// Lets one of the updates meet a suspended job.
    fn add_suspension(&mut self, random: &mut Random) {
        let is_possible = Step::Resume.applies_to(&self.job()) && random.below(4) == 0;
        let mut faults = self.steps.iter_mut().filter_map(|step| match step {
            Step::Update(_, fault @ None) => Some(fault),
            _ => None,
        });
        if let Some(fault) = faults.next_back().filter(|_| is_possible) {
            *fault = Some(UpdateFault::Suspension);
        }
    }

    /// Lets the input expire before one of the steps, and returns from the last update.
    fn add_expiry_and_rollback(&mut self, random: &mut Random) {
        if self.setup.has_expiring_input() && random.below(3) == 0 {
            let edit = (random.below(3) > 0).then(|| Step::UpdateFromNow(FromNowEdit::draw(random)));
            let position = 1 + random.below(self.steps.len() as u64) as usize;
            self.steps.splice(position..position, [Step::Expire].into_iter().chain(edit));
        }
        if let Some(last) =
            self.steps.iter().rposition(|step| matches!(step, Step::Update(..) | Step::UpdateFromNow(_)))
            && random.below(4) == 0
        {
            self.steps.splice(last + 1..last + 1, [Step::feed(random), Step::Check, Step::Rollback]);
        }
    }

    fn add_resync(&mut self, random: &mut Random) {
        if self.setup.source.is_database() && random.below(3) == 0 {
            let kill = (random.below(2) == 0).then(|| (Process::draw(random), UpdateState::draw(random)));
            let position = 1 + random.below(self.steps.len() as u64) as usize;
            self.steps.insert(position, Step::Resync(kill));
        }
    }

    /// Lets one of the updates have a first try that is cancelled.
    fn add_cancellation(&mut self, random: &mut Random) {
        if let Some(position) = self.steps.iter().rposition(|step| matches!(step, Step::Update(..)))
            && let Step::Update(edits, _) = self.steps[position].clone()
            && random.below(4) == 0
        {
            self.steps.splice(position..position, [Step::CancelUpdate(edits, UpdateState::draw(random)), Step::Check]);
        }
    }

    /// Ends with new passwords, which a later rollback would undo. The first change leaves the administrator's login valid.
    fn add_rotation(&mut self, random: &mut Random) {
        if (self.setup.source.is_database() || self.setup.uses_postgres()) && random.below(4) == 0 {
            self.steps.extend([Step::ChangeAccess, Step::RotatePasswords(Renewal::draw(random))]);
        }
    }

    fn add_group(&mut self, random: &mut Random) {
        let step = Step::EditGroup((random.below(2) == 0).then(|| Process::draw(random)));
        if random.below(3) == 0 && step.applies_to(&self.job()) {
            self.steps.insert(random.below(self.steps.len() as u64) as usize, step);
        }
    }

    fn add_cluster_events(&mut self, random: &mut Random) {
        for (step, odds) in [(Step::LimitMemory, 4), (Step::ReplaceStore, 6), (Step::OutlastTtl, 2)] {
            if random.below(odds) == 0 && step.applies_to(&self.job()) {
                self.steps.insert(random.below(self.steps.len() as u64) as usize, step);
            }
        }
        if random.below(12) == 0 {
            self.steps.insert(0, Step::RotateSavepoints);
        }
        if self.job().has_predictable_expiry() {
            self.steps.extend([Step::ExpireState, Step::feed(random), Step::Restore(Choice::draw(random))]);
            if random.below(2) == 0 {
                self.steps.extend([Step::Update(vec![(Edit::RemoveTtl, 0)], None), Step::feed(random)]);
            }
        }
    }

    /// Returns the first version of the job.
    pub(crate) fn job(&self) -> Job {
        Job::new(self.setup, self.clauses.clone())
    }

    pub(crate) fn features(&self) -> Vec<String> {
        self.setup.features().into_iter().chain(self.steps.iter().flat_map(Step::features)).collect()
    }

    pub(crate) fn has_edit(&self, wanted: Edit) -> bool {
        self.steps
            .iter()
            .any(|step| matches!(step, Step::Update(edits, _) if edits.iter().any(|(edit, _)| *edit == wanted)))
    }

    /// Simplifies the scenario for as long as it `fails`, with at most `runs_max` calls. Real processes do not repeat a
    /// run exactly, so the result is short but not necessarily minimal.
    pub(crate) fn shrunk(mut self, runs_max: usize, mut fails: impl FnMut(&Self) -> bool) -> Self {
        let mut position = 0;
        let mut unsuccessful = 0;
        for _ in 0..runs_max {
            let mut candidates = self.simplifications();
            if unsuccessful >= candidates.len() {
                break;
            }
            position %= candidates.len();
            let candidate = candidates.swap_remove(position);
            if fails(&candidate) {
                self = candidate;
                unsuccessful = 0;
            } else {
                position += 1;
                unsuccessful += 1;
            }
        }
        self
    }

    fn simplifications(&self) -> Vec<Self> {
        let replaced = |index: usize, step: Option<Step>| {
            let steps = [&self.steps[..index], step.as_slice(), &self.steps[index + 1..]].concat();
            Self { steps, ..self.clone() }
        };
        let mut simpler: Vec<Self> = (0..self.steps.len()).rev().map(|index| replaced(index, None)).collect();
        for (index, step) in self.steps.iter().enumerate() {
            simpler.extend(step.simplifications().into_iter().map(|step| replaced(index, Some(step))));
        }
        simpler.push(Self { backlog: Volume::Small, ..self.clone() });
        simpler.extend(self.setup.simplifications().map(|setup| Self { setup, ..self.clone() }));
        simpler.push(Self { clauses: Clauses { filters: Vec::new(), ..self.clauses.clone() }, ..self.clone() });
        simpler.retain(|scenario| scenario != self);
        simpler
    }
}

fn applicable(draw: fn(&mut Random) -> Step, job: &Job, random: &mut Random) -> Step {
    std::iter::repeat_with(|| draw(random)).find(|step| step.applies_to(job)).expect("an endless sequence")
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}

#[cfg(test)]
mod tests {
    use super::setup::Source;
    use super::*;

    #[test]
    fn a_script_restores_its_scenario() {
        for scenario in (0..100).map(Scenario::generate) {
            assert_eq!(serde_json::from_str::<Scenario>(&scenario.to_string()).unwrap(), scenario);
        }
    }

    #[test]
    fn shrinking_keeps_only_the_cause_of_a_failure() {
        let fails = |it: &Scenario| it.setup.source == Source::Directory && it.steps.contains(&Step::RollingRestart);
        for scenario in (0..).map(Scenario::generate).filter(fails).take(5) {
            let shrunk = scenario.shrunk(200, fails);
            assert_eq!(shrunk.setup, Setup { source: Source::Directory, ..Setup::default() });
            assert_eq!(shrunk.steps, [Step::RollingRestart]);
        }
    }
}
