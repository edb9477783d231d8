//! Renders the result of a chaos test as the page `docs/internals/soak.md`.

use std::fmt::Write;
use std::time::Duration;

use crate::STATE_MEMORY_BYTES;
use crate::checks::Verdict;
use crate::clients::Decisions;
use crate::injector::FaultInjector;

/// The results of a chaos test.
pub(crate) struct Outcome {
    pub(crate) seed: u64,
    /// From the start of the hosts to the last fault.
    pub(crate) lasted: Duration,
    pub(crate) injector: FaultInjector,
    pub(crate) verdict: Verdict,
    pub(crate) decisions: Decisions,
}

/// Renders the report. Any lost, duplicated or leaked data has already failed the test by this point.
pub(crate) fn page(outcome: &Outcome) -> String {
    let Outcome { seed, lasted, injector, verdict, decisions } = outcome;
    let faults: u64 = injector.injected().values().sum();
    let all = injector.recoveries(None);
    let (median, worst) = median_and_worst(&all);
    let kinds = injector.injected().len();
    let rounds = all.len();
    let minutes = lasted.as_secs_f64() / 60.0;
    let processors = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let state_mib = STATE_MEMORY_BYTES >> 20;
    let largest_mib = verdict.largest_snapshot_bytes >> 20;
    let mut page = format!(
        "# Chaos test\n\n\
         `cargo xtask soak` starts three JobManagers, three TaskManagers and the stream store with TLS, each in its own container.\n\
         It injects [faults](chaos-testing.md#faults) while jobs run and are rescaled, and it writes this page if every \
         check passes.\n\n\
         The run lasted {minutes:.0} minutes on {processors} processors, with seed {seed}. It injected **{faults} faults** of {kinds} \
         kinds in {rounds} rounds, up to three at a time.\n**No row was lost or duplicated in exactly-once output, and no file or \
         transaction was left behind.** After each round, all jobs resumed\nand completed a checkpoint of their input within \
         **{median}** (median), and within {worst} in the worst case.\n\n\
         Each TaskManager has {state_mib} MiB of memory for the state of all jobs, and the largest snapshot had {largest_mib} MiB. The \
         job `archive` is a join that keeps\nevery row. The job `backpressured` generates rows faster than it can process them.\n\n\
         | Fault | Injected | Recovery time, median | Worst |\n| --- | ---: | ---: | ---: |\n"
    );
    for (kind, injected) in injector.injected() {
        let (median, worst) = median_and_worst(&injector.recoveries(Some(*kind)));
        writeln!(page, "| `{}` | {injected} | {median} | {worst} |", kind.name()).expect("a string");
    }
    page.push_str("\n## Verified results\n\n| Item | Count |\n| --- | ---: |\n");
    let mut line = |what: &str, count: u64| writeln!(page, "| {what} | {count} |").expect("a string");
    line("Input rows", verdict.rows);
    for (job, records) in &verdict.records {
        line(&format!("Committed records of the job `{job}`"), *records as u64);
    }
    line("Duplicates in the at-least-once sink", verdict.reprocessed);
    line("Snapshots verified byte by byte", verdict.snapshots);
    line("Client operations checked for linearizability", decisions.operations as u64);
    line("Quotas, requests and savepoints in those operations", decisions.keys as u64);
    page
}

/// Formats the median and the maximum in seconds. `took` must be in ascending order.
fn median_and_worst(took: &[Duration]) -> (String, String) {
    let text = |took: Option<&Duration>| took.map_or("-".to_owned(), |took| format!("{:.1} s", took.as_secs_f64()));
    (text(took.get(took.len() / 2)), text(took.last()))
}
