//! Tests the diagnosis of a job with two chains, `Source → Calc` and `Window → Sink`, that run in two slots.

use weir_types::Error;
use weir_types::control::SplitProgress;
use weir_types::ids::{JobId, SubtaskId, TaskManagerId};
use weir_types::load::{BadRows, OperatorProgress, SubtaskLoad};

use super::*;

const SECOND_US: u64 = 1_000_000;

#[derive(Default)]
struct TestJob {
    counters: JobCounters,
    tracker: JobTracker,
}

/// Returns the reports of the two source subtasks and the two window subtasks, whose operators have each passed `rows`.
fn reports(seconds: u64, rows: u64) -> [SubtaskProgress; 4] {
    [(0, 0), (0, 1), (2, 0), (2, 1)].map(|(chain, index)| {
        let operator = |id| OperatorProgress { rows_in: rows, rows_out: rows, ..OperatorProgress::new(OperatorId(id)) };
        SubtaskProgress {
            subtask: SubtaskId {
                job: JobId::new("j").unwrap(),
                chain: ChainId(chain),
                index: SubtaskIndex(index),
                attempt: Attempt(1),
            },
            rows_in: rows,
            rows_out: rows,
            late_rows: 0,
            watermark_ms: 40_000,
            state_bytes: 0,
            spill: Default::default(),
            lag: None,
            splits: Vec::new(),
            warnings: Vec::new(),
            load: Some(SubtaskLoad {
                may_have_backlog: false,
                awaits_barrier: false,
                started_in: Attempt(1),
                elapsed_us: seconds * SECOND_US,
                busy_us: 0,
                output_wait_us: 0,
                state_wait_us: 0,
                sink_wait_us: 0,
                frequent_key: None,
                operators: vec![operator(chain), operator(chain + 1)],
            }),
        }
    })
}

fn load(report: &mut SubtaskProgress) -> &mut SubtaskLoad {
    report.load.as_mut().unwrap()
}

fn make_head_busy(report: &mut SubtaskProgress, seconds: u64) {
    load(report).busy_us = seconds * SECOND_US;
    load(report).operators[0].busy_us = seconds * SECOND_US;
}

impl TestJob {
    fn report(&mut self, reports: &[SubtaskProgress]) -> Diagnosis {
        let mut placements = Vec::new();
        for report in reports {
            let SubtaskId { chain, index, .. } = report.subtask;
            self.tracker.record(report);
            self.counters.insert((chain, index), report.clone());
            placements.push(Placement {
                chain,
                index,
                task_manager: TaskManagerId::new("tm").unwrap(),
                slot: index.0,
                data_address: String::new(),
                started_in: None,
            });
        }
        let kinds = [OperatorKind::Source, OperatorKind::Calc, OperatorKind::WindowAggregate, OperatorKind::Sink];
        let nodes = (0_u32..).zip(kinds).map(|(id, kind)| OperatorNode {
            partition_key: if kind == OperatorKind::WindowAggregate { vec!["page".to_owned()] } else { Vec::new() },
            id: OperatorId(id),
            chain: ChainId(id / 2 * 2),
            name: kind.as_str().to_owned(),
            kind,
            parallelism: 2,
            can_scale: true,
            uses_event_time: id == 2,
            clock: weir_types::event_time::EventClock::UTC,
            inputs: id.checked_sub(1).map(OperatorId).into_iter().collect(),
        });
        let status = JobStatus {
            now: Millis(100_000),
            running: reports.first().map(|report| report.subtask.attempt),
            placements: &placements,
            waiting_for: Vec::new(),
            recent_failure: None,
            checkpoint_problem: None,
            schedule_failure: None,
        };
        diagnose(nodes.collect(), &status, Some((&self.counters, &self.tracker)))
    }
}

fn messages(reports: &[SubtaskProgress]) -> Vec<String> {
    TestJob::default().report(reports).findings.into_iter().map(|finding| finding.message).collect()
}

#[test]
fn rates_cover_only_the_recent_past() {
    let mut job = TestJob::default();
    job.report(&reports(5, 1_000));
    let diagnosis = job.report(&reports(10, 1_050));
    let expected = Measurements {
        rows_in_per_second: 20.0,
        rows_out_per_second: 20.0,
        watermark_ms: Some(40_000),
        watermark_delay_ms: Some(60_000),
        skew: Some(1.0),
        ..Measurements::default()
    };
    assert_eq!((diagnosis.measurements, diagnosis.findings), (expected, Vec::new()));
}

#[test]
fn totals_survive_restarts_and_count_retained_subtasks_once() {
    let mut job = TestJob::default();
    job.report(&reports(5, 100));
    let mut next = reports(6, 130);
    next.iter_mut().for_each(|report| report.subtask.attempt = Attempt(2));
    load(&mut next[1]).started_in = Attempt(2);
    assert_eq!(job.report(&next).totals.rows_in, 130 + 100 + 130);
    let ended = job.report(&[]);
    assert_eq!((ended.totals.rows_in, ended.measurements, ended.findings), (360, Measurements::default(), Vec::new()));
}

#[test]
fn subtasks_that_share_a_slot_saturate_it_together() {
    let mut reports = reports(10, 100);
    make_head_busy(&mut reports[2], 6);
    assert_eq!(messages(&reports), [""; 0]);
    make_head_busy(&mut reports[0], 3);
    assert_eq!(
        messages(&reports),
        ["WindowAggregate (operator 2) is the bottleneck: it computes 60% of the time, in a slot that is 90% busy."]
    );
    load(&mut reports[2]).operators[0].rows_in = 900;
    assert_eq!(
        messages(&reports),
        [
            "WindowAggregate is the bottleneck because of skew in the key (page): subtask 0 of 2 receives 90% of its rows."
        ]
    );
}

#[test]
fn backpressure_is_attributed_to_its_cause() {
    let mut reports = reports(10, 100);
    load(&mut reports[0]).output_wait_us = 9 * SECOND_US;
    assert_eq!(
        messages(&reports),
        ["Calc waits for downstream subtasks 90% of the time, although none of them is saturated."]
    );
    load(&mut reports[2]).sink_wait_us = 8 * SECOND_US;
    load(&mut reports[3]).state_wait_us = 7 * SECOND_US;
    load(&mut reports[3]).operators[0].state_bytes = 1;
    assert_eq!(
        messages(&reports),
        [
            "Sink is the bottleneck: it waits for its destination 80% of the time.",
            "WindowAggregate is the bottleneck: it waits for a user-defined function or its restored state 70% of the time."
        ]
    );
    load(&mut reports[3]).operators[0].disk_bytes = 1;
    assert_eq!(
        messages(&reports),
        [
            "Sink is the bottleneck: it waits for its destination 80% of the time.",
            "WindowAggregate is the bottleneck: it waits for state on disk 70% of the time."
        ]
    );
}

#[test]
fn a_source_is_slow_only_if_its_lag_persists() {
    let mut job = TestJob::default();
    for (seconds, lag, expected) in [(5, 900, None), (10, 950, Some(FindingKind::SlowSource)), (15, 800, None)] {
        let mut reports = reports(seconds, seconds);
        reports[0].lag = Some(lag);
        assert_eq!(job.report(&reports).findings.first().map(|finding| finding.kind), expected);
    }
}

#[test]
fn a_silent_partition_is_named_only_if_it_has_the_lowest_watermark() {
    let split = |name: &str, watermark_ms, silent_ms| SplitProgress {
        split: name.to_owned(),
        lag: None,
        watermark_ms,
        silent_ms,
    };
    let mut reports = reports(20, 100);
    reports[1].splits = vec![split("t-1", 9, Some(15_000)), split("t-3", 7, Some(12_000))];
    assert_eq!(
        messages(&reports),
        ["Event time is held back by t-3 of Source, which has delivered no records for 12 s."]
    );
    reports[0].splits = vec![split("t-0", 5, None)];
    assert_eq!(messages(&reports), [""; 0]);
}

#[test]
fn the_operator_at_which_rows_end_is_named() {
    assert_eq!(messages(&reports(1, 0)), [""; 0], "a job that has just started has no findings");
    let mut reports = reports(10, 0);
    assert_eq!(messages(&reports), ["Source has not read any records."]);
    load(&mut reports[0]).operators[0].rows_in = 10;
    load(&mut reports[0]).operators[0].rows_out = 10;
    load(&mut reports[0]).operators[1].rows_in = 10;
    assert_eq!(messages(&reports), ["Calc (operator 1) has received rows, but emits none."]);
    load(&mut reports[0]).operators[1].rows_out = 10;
    load(&mut reports[2]).operators[0].rows_in = 10;
    assert_eq!(
        messages(&reports),
        ["WindowAggregate has no result up to its watermark, which is 60 s behind the clock."]
    );
    load(&mut reports[2]).operators[0].late_rows = 4;
    assert_eq!(messages(&reports), ["40% of the rows reach WindowAggregate after the watermark has passed them."]);
}

#[test]
fn bad_rows_and_warnings_are_findings_from_the_first_report() {
    let mut reports = reports(1, 10);
    load(&mut reports[0]).operators[0].bad_rows = BadRows { skipped: 9, nulled: 1, dead_letters: 2 };
    load(&mut reports[0]).operators[1].bad_rows.skipped = 1;
    reports[0].warnings.push(weir_types::Error::invalid("the log may lack changes").with_detail("a value"));
    assert_eq!(
        messages(&reports),
        [
            "Source has malformed input. It has skipped 9 records. It has read values of 1 record as NULL.",
            "Source (operator 0) has written 2 dead letters.",
            "Calc (operator 1) has skipped 1 row.",
            "The chain of Source warns: the log may lack changes.",
        ]
    );
}

#[test]
fn an_outage_is_reported_without_the_text_of_its_error() {
    let mut reports = reports(10, 0);
    reports[0].warnings.push(Error::unavailable("confidential"));
    assert_eq!(messages(&reports), ["A subtask of Source cannot reach its input (UNAVAILABLE)."]);
}

#[test]
fn the_history_is_bounded_and_ordered() {
    let mut diagnosis = TestJob::default().report(&reports(5, 1));
    diagnosis.operators = vec![diagnosis.operators[0].clone(); 64];
    let mut history = History::default();
    (1..=200).for_each(|at| history.record(Millis(at), &diagnosis));
    assert_eq!((history.of_job(Millis(0)).count(), history.of_operator(63, Millis(0)).count()), (120, 30));
    history.record(Millis(150), &diagnosis);
    assert_eq!(history.of_job(Millis(148)).map(|sample| sample.at.0).collect::<Vec<_>>(), [149, 150]);
}
