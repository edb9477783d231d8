//! Runs a sequence of scenarios on several threads, shrinks the failures, and reports the results.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::coverage::{Coverage, Status};
use crate::known_faults::KNOWN_FAULTS;
use crate::model::Scenario;
use crate::model::step::Step;
use crate::system::run::{Outcome, run};
use crate::system::servers::Servers;

pub(crate) struct Campaign {
    pub(crate) threads: usize,
    /// The limit of each wait. Wrong rows are reported only after this time, because the job may just be slow.
    pub(crate) timeout: Duration,
    /// The number of runs that shrinking one failure may take.
    pub(crate) shrink_runs: usize,
}

#[derive(Default)]
pub(crate) struct Report {
    pub(crate) passed: usize,
    /// The number of scenarios that a permitted rejection has ended.
    rejected: usize,
    known_failures: usize,
    pub(crate) snapshots_compared: usize,
    pub(crate) failures: Vec<String>,
    pub(crate) coverage: Coverage,
}

impl Campaign {
    pub(crate) fn run(&self, servers: &Servers, scenarios: impl Iterator<Item = Scenario> + Send) -> Report {
        let scenarios = Mutex::new(scenarios);
        let next = || scenarios.lock().expect("no panic in the generator").next();
        let report = Mutex::new(Report::default());
        let work = || std::iter::from_fn(next).for_each(|scenario| self.run_one(servers, &scenario, &report));
        std::thread::scope(|scope| (0..self.threads).for_each(|_| drop(scope.spawn(work))));
        report.into_inner().expect("no panic in a report")
    }

    fn run_one(&self, servers: &Servers, scenario: &Scenario, report: &Mutex<Report>) {
        let report = || report.lock().expect("no panic in a report");
        let started = Instant::now();
        // An outage affects whole servers.
        let own_servers = scenario.steps.contains(&Step::Outage).then(Servers::new).flatten();
        let servers = own_servers.as_ref().unwrap_or(servers);
        let outcome = run(scenario, servers, self.timeout);
        report().snapshots_compared += outcome.snapshots_compared;
        let heading = format!("seed {} ({:.0?})", scenario.seed, started.elapsed());
        for rejection in &outcome.rejections {
            println!("{heading}: rejection: {}", rejection.error);
            report().coverage.record(&rejection.features, Status::Rejected);
        }
        report().coverage.record(&outcome.covered, Status::Covered);
        let Some(failure) = &outcome.failure else {
            if outcome.covered.is_empty() {
                report().rejected += 1;
            } else {
                println!("{heading}: passed");
                report().passed += 1;
            }
            return;
        };
        let executed = Scenario { steps: scenario.steps[..outcome.steps_started].to_vec(), ..scenario.clone() };
        let known = KNOWN_FAULTS.iter().find(|known| {
            let has_message = known.messages.iter().any(|message| failure.detail.contains(message));
            known.symptoms.contains(&failure.symptom) && has_message && (known.affects)(&executed)
        });
        if let Some(known) = known {
            println!("{heading}: KNOWN FAULT: {} {}", known.description, failure.detail);
            report().known_failures += 1;
            return;
        }
        println!("{heading}: FAILED: {:?}: {}\n  {executed}", failure.symptom, failure.detail);
        let description = self.shrink(servers, executed, outcome);
        report().failures.push(description);
    }

    /// Describes the shortest scenario that has failed with the same symptom.
    fn shrink(&self, servers: &Servers, scenario: Scenario, mut outcome: Outcome) -> String {
        let symptom = |outcome: &Outcome| outcome.failure.as_ref().map(|failure| failure.symptom);
        let shortest = scenario.shrunk(self.shrink_runs, |candidate| {
            let repeated = run(candidate, servers, self.timeout);
            let is_same = symptom(&repeated) == symptom(&outcome);
            if is_same {
                outcome = repeated;
            }
            is_same
        });
        let failure = outcome.failure.expect("a failure");
        format!(
            "{:?}: {}\ncargo xtask scenarios --script '{shortest}'\n{}\n",
            failure.symptom, failure.detail, outcome.sql
        )
    }
}

impl Report {
    /// Prints the totals, and fails the test if a scenario has failed.
    pub(crate) fn conclude(&self) {
        let Self { passed, rejected, known_failures, snapshots_compared, failures, coverage } = self;
        let failed = failures.len();
        println!("scenarios: {passed} passed, {rejected} rejected, {known_failures} met known faults, {failed} failed");
        println!("savepoints at which the output was compared: {snapshots_compared}");
        let [covered, rejected] = [Status::Covered, Status::Rejected].map(|status| coverage.count(status));
        println!("pairs of features: {covered} covered, {rejected} only rejected");
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    }
}
