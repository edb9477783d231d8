//! What a chaos test has done and what came of it, as a page of the documentation: `docs/internals/soak.md` is one.

use std::fmt::Write;
use std::time::Duration;

use crate::checks::Verdict;
use crate::clients::Decisions;
use crate::injector::FaultInjector;

/// What chaos tests have found so far; whoever mends something adds it.
const FOUND: &str = include_str!("found.md");

/// How a chaos test went.
pub(crate) struct Outcome {
    pub(crate) seed: u64,
    /// From the start of the hosts to the last fault.
    pub(crate) lasted: Duration,
    pub(crate) injector: FaultInjector,
    pub(crate) verdict: Verdict,
    pub(crate) decisions: Decisions,
}

/// The page. Whatever is lost, doubled or left over has failed the test before this is written.
pub(crate) fn page(outcome: &Outcome) -> String {
    let Outcome { seed, lasted, injector, verdict, decisions } = outcome;
    let faults: u64 = injector.injected().values().sum();
    let all = injector.recoveries(None);
    let (median, worst) = median_and_worst(&all);
    let (kinds, rounds, minutes) = (injector.injected().len(), all.len(), lasted.as_secs_f64() / 60.0);
    let processors = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let mut page = format!(
        "# Chaos test\n\n\
         `cargo xtask soak` starts three JobManagers, three TaskManagers and the store, each in a container of its own, injects \
         faults, and writes\nthis page when all was survived. [What the faults are](containers.md#faults).\n\n\
         {minutes:.0} minutes on {processors} processors, seed {seed}: **{faults} faults** of {kinds} kinds in {rounds} rounds, up \
         to three at a time. **Lost, doubled or left\nover: nothing.** After each round every job had gone on, with a checkpoint \
         of all input, within **{median}** (median), {worst} at worst.\n\n\
         | fault | injected and survived | all jobs go on after, median | worst |\n| --- | ---: | ---: | ---: |\n"
    );
    for (kind, injected) in injector.injected() {
        let (median, worst) = median_and_worst(&injector.recoveries(Some(*kind)));
        writeln!(page, "| `{}` | {injected} | {median} | {worst} |", kind.name()).expect("a string");
    }
    page.push_str("\n## What was compared\n\n| | |\n| --- | ---: |\n");
    let mut line = |what: &str, count: u64| writeln!(page, "| {what} | {count} |").expect("a string");
    line("rows of input, each of which every job has read", verdict.rows);
    for (job, records) in &verdict.records {
        line(&format!("committed records of job `{job}`, compared with what they must be"), *records as u64);
    }
    line("of them written more than once, by the one sink that may", verdict.reprocessed);
    line("snapshots of which every byte was read", verdict.snapshots);
    line("answers to clients that fit one order", decisions.operations as u64);
    line("quotas, requests and savepoints that these were about", decisions.keys as u64);
    write!(page, "\n{FOUND}").expect("a string");
    page
}

/// In seconds; the shortest comes first.
fn median_and_worst(took: &[Duration]) -> (String, String) {
    let text = |took: Option<&Duration>| took.map_or("-".to_owned(), |took| format!("{:.1} s", took.as_secs_f64()));
    (text(took.get(took.len() / 2)), text(took.last()))
}
