//! Tests of the head of a source chain: positions, event time per split, idleness, coalescing.

use std::cell::Cell;
use std::rc::Rc;

use async_trait::async_trait;
use weir_operators::late::Borders;
use weir_operators::warnings::SourceWarnings;
use weir_operators::watermark::WatermarkGenerator;
use weir_types::ids::{Attempt, ChainId, JobId, SubtaskId, SubtaskIndex};
use weir_types::snapshot::OffsetContext;

use weir_types::debloat::DebloatTarget;

use weir_types::event_time::{Alignment, PeerTime};

use super::peers::PeerLink;
use super::*;
use crate::batch_size::BatchSizer;
use crate::fixtures::{at_start, rows, values};
use crate::runtime::exchange::BatchLimits;

/// A source that never produces events, and always confirms that its splits are empty.
struct Silent {
    awaits_splits: bool,
}

#[async_trait(?Send)]
impl Source for Silent {
    async fn next(&mut self) -> Result<SourceEvent> {
        std::future::pending().await
    }

    fn confirm_empty(&mut self, _split: usize) -> Option<Instant> {
        // The tests' clock is ahead of the real one.
        Some(Instant::now() + Duration::from_secs(3600))
    }

    fn awaits_splits(&self) -> bool {
        self.awaits_splits
    }

    fn add_splits(&mut self, _splits: Vec<SplitPosition>) -> Result<()> {
        Ok(())
    }

    fn take_dead_letters(&mut self) -> Vec<weir_operators::dead_letters::DeadLetter> {
        Vec::new()
    }
}

/// A source whose only split was deleted at offset 9, and which cannot reach its input.
struct Deleted(SourceWarnings);

#[async_trait(?Send)]
impl Source for Deleted {
    async fn next(&mut self) -> Result<SourceEvent> {
        std::future::pending().await
    }

    fn lag(&self, _split: usize) -> Option<u64> {
        Some(0)
    }

    fn resume_point(&self, _split: usize) -> Option<(u64, OffsetContext)> {
        Some((9, OffsetContext { epoch: Some(2), ..OffsetContext::default() }))
    }

    fn is_absent(&self, _split: usize) -> bool {
        true
    }

    fn warnings(&self) -> Option<&SourceWarnings> {
        Some(&self.0)
    }

    fn take_dead_letters(&mut self) -> Vec<weir_operators::dead_letters::DeadLetter> {
        Vec::new()
    }

    fn awaits_splits(&self) -> bool {
        false
    }
}

#[test]
fn a_source_reports_its_resume_point_and_an_absent_split_is_idle_at_once() {
    let mut scenario =
        Scenario::of(Deleted(SourceWarnings::default()), vec![SplitPosition::new("a".to_owned(), 0, None)], None);
    let positions = scenario.reader.positions();
    assert_eq!((positions[0].offset, positions[0].context.epoch), (9, Some(2)));
    let empty = ReaderEvent::Event(SourceEvent::Backlog { split: 0, is_empty: true });
    scenario.reader.on_found(empty, scenario.start, &mut scenario.work).unwrap();
    assert!(matches!(scenario.work.pop_back(), Some(Work::Idle)));
}

#[test]
fn the_lag_is_unknown_while_a_source_cannot_reach_its_input() {
    let warnings = SourceWarnings::default();
    let mut scenario = Scenario::of(Deleted(warnings.clone()), vec![SplitPosition::new("a".to_owned(), 0, None)], None);
    let metrics = SubtaskMetrics::default();
    scenario.reader.report(&metrics);
    let progress = || {
        let job = JobId::new("job").unwrap();
        let progress =
            metrics.progress(SubtaskId { job, chain: ChainId(0), index: SubtaskIndex(0), attempt: Attempt(1) });
        (progress.lag, progress.warnings)
    };
    warnings.raise("fetch", Error::unavailable("no broker"));
    assert_eq!(progress(), (None, vec![Error::unavailable("no broker")]));
    warnings.clear("fetch");
    assert_eq!(progress(), (Some(0), Vec::new()));
}

struct Scenario {
    reader: SourceReader,
    start: Instant,
    offsets: Vec<u64>,
    work: VecDeque<Work>,
}

impl Scenario {
    fn new(splits: Vec<SplitPosition>, idle_timeout_ms: Option<u64>) -> Self {
        Self::of(Silent { awaits_splits: false }, splits, idle_timeout_ms)
    }

    /// Creates a scenario for a table that may get more splits.
    fn open(splits: Vec<SplitPosition>) -> Self {
        Self::of(Silent { awaits_splits: true }, splits, None)
    }

    fn of(source: impl Source + 'static, splits: Vec<SplitPosition>, idle_timeout_ms: Option<u64>) -> Self {
        let rules = ReaderRules {
            response_monitor: None,
            calls: None,
            max_lag: None,
            errors: None,
            is_repeated: None,
            are_null_times_repeated: false,
            restored_ms: i64::MIN,
            required_time_column: None,
            calc: None,
            lateness: Lateness::Partition(Borders::ALL),
            borders: Borders::NONE,
            alignment: Alignment::Off,
            peers: None,
            may_have_idle_peers: false,
            watermark: Some(WatermarkGenerator::with_delay(1, 10)),
            idle_timeout: idle_timeout_ms.map(Duration::from_millis),
            limits: BatchLimits { rows: 8, ..BatchLimits::default() },
            sizer: BatchSizer::new(DebloatTarget::OFF, 8, 1),
        };
        let start = Instant::now();
        let offsets = splits.iter().map(|split| split.offset).collect();
        Self {
            reader: SourceReader::new(Box::new(source), splits, rules, start),
            start,
            offsets,
            work: VecDeque::new(),
        }
    }

    fn seen(&mut self) -> Vec<String> {
        let name = |work| match work {
            Work::Rows { batch, passed, .. } => {
                let times = values(&batch.rows).iter().map(|row| row.1).collect::<Vec<_>>();
                if passed == Watermark::MIN {
                    format!("rows {times:?}")
                } else {
                    format!("late {times:?} by {}", passed.0)
                }
            }
            Work::Concatenate(batches, _) => format!("join {}", batches.len()),
            Work::Watermark(Watermark::MAX) => "watermark max".to_owned(),
            Work::Watermark(Watermark::MIN) => "watermark min".to_owned(),
            Work::Watermark(watermark) => format!("watermark {}", watermark.0),
            Work::Idle => "idle".to_owned(),
            Work::Drained => "drained".to_owned(),
            work => format!("{work:?}"),
        };
        self.work.drain(..).map(name).collect()
    }

    fn start(&mut self) -> Vec<String> {
        self.reader.start(&mut self.work);
        self.seen()
    }

    fn at(&self, ms: u64) -> Instant {
        self.start + Duration::from_millis(ms)
    }

    fn found(&mut self, found: ReaderEvent, at_ms: u64) -> Vec<String> {
        let now = self.at(at_ms);
        self.reader.on_found(found, now, &mut self.work).unwrap();
        self.seen()
    }

    /// Delivers rows with these event times, after which the source pauses.
    fn rows(&mut self, split: usize, times: &[i64], at_ms: u64) -> Vec<String> {
        self.offsets[split] += times.len() as u64;
        let rows = rows(&times.iter().map(|ts| (0, *ts)).collect::<Vec<_>>());
        let next_offset = self.offsets[split];
        let mut seen = self.found(
            ReaderEvent::Event(SourceEvent::Rows { split, rows, ops: None, next_offset, event_time_max_ms: None }),
            at_ms,
        );
        seen.extend(self.found(ReaderEvent::Pause, at_ms));
        seen
    }

    /// Adds a split to the reader.
    fn add(&mut self, split: &str, are_held: bool) -> Vec<String> {
        let now = self.start;
        let position = at_start(split).joining();
        self.offsets.extend((!are_held).then_some(0));
        self.reader.add(vec![position], are_held, now, &mut self.work).unwrap();
        self.seen()
    }

    fn answer(&mut self, answer: PeerTime) -> Vec<String> {
        self.reader.on_peer_time(answer, self.start, &mut self.work);
        self.seen()
    }

    fn timer(&mut self, at_ms: u64) -> Vec<String> {
        let now = self.at(at_ms);
        self.reader.on_timer(now, &mut self.work);
        self.seen()
    }
}

const NOTHING: [&str; 0] = [];

fn backlog(split: usize, is_empty: bool) -> ReaderEvent {
    ReaderEvent::Event(SourceEvent::Backlog { split, is_empty })
}

#[test]
fn the_watermark_is_the_minimum_over_splits_and_follows_its_rows() {
    let mut reader = Scenario::new(vec![at_start("a"), at_start("b")], None);
    assert_eq!(reader.start(), NOTHING);
    assert_eq!(reader.rows(0, &[100, 91], 0), ["rows [100, 91]"], "the other split has brought nothing yet");
    assert_eq!(reader.rows(1, &[50], 0), ["rows [50]", "watermark 40"]);
    assert_eq!(reader.rows(1, &[20], 0), ["late [20] by 40"], "it never falls");
    assert_eq!(reader.rows(1, &[500], 0), ["rows [500]", "watermark 90"]);
    assert_eq!(
        reader.reader.positions().iter().map(|p| (p.offset, p.watermark_ms)).collect::<Vec<_>>(),
        [(2, 90), (3, 490)]
    );
}

#[test]
fn late_rows_carry_the_watermark_of_their_split() {
    let mut reader = Scenario::new(vec![at_start("a"), at_start("b")], None);
    reader.rows(1, &[50], 0);
    assert_eq!(
        reader.rows(0, &[100, 89, 95, 120, 111, 105], 0),
        ["rows [100]", "watermark 40", "late [89, 95, 120, 111] by 90", "late [105] by 110"]
    );
    assert_eq!(reader.rows(0, &[112], 0), ["rows [112]"]);
    assert_eq!(reader.rows(0, &[100], 0), ["late [100] by 110"], "whatever batch it lies in");
}

#[test]
fn small_batches_are_joined_while_the_source_has_more() {
    let mut reader = Scenario::new(vec![at_start("a")], None);
    let event = |offset: u64| SourceEvent::Rows {
        split: 0,
        rows: rows(&[(0, 100 + offset as i64)]),
        ops: None,
        next_offset: offset,
        event_time_max_ms: None,
    };
    for offset in 1..4 {
        assert_eq!(reader.found(ReaderEvent::Event(event(offset)), 0), NOTHING);
    }
    assert_eq!(reader.found(ReaderEvent::Event(event(4)), 0), ["join 4", "watermark 94"], "half a batch is enough");
    assert_eq!(reader.found(ReaderEvent::Event(event(5)), 0), NOTHING);
    assert_eq!(reader.found(ReaderEvent::Pause, 0), ["rows [105]", "watermark 95"]);
}

#[test]
fn a_restored_split_announces_its_watermark_before_any_row() {
    let restored = |watermark_ms| SplitPosition { offset: 7, watermark_ms, ..at_start("a") };
    assert_eq!(Scenario::new(vec![restored(30), restored(20)], None).start(), ["watermark 20"]);
    assert_eq!(Scenario::new(vec![restored(30), at_start("b")], None).start(), NOTHING);
}

#[test]
fn finished_splits_do_not_hold_event_time_back_and_the_last_one_ends_it() {
    let finished = SplitPosition { finished: true, watermark_ms: 5, ..at_start("a") };
    let mut reader = Scenario::new(vec![finished.clone(), at_start("b"), at_start("c")], None);
    assert_eq!(reader.start(), NOTHING);
    assert_eq!(reader.rows(1, &[60], 0), ["rows [60]"]);
    assert_eq!(reader.found(ReaderEvent::Event(SourceEvent::SplitFinished { split: 2 }), 0), ["watermark 50"]);
    assert_eq!(
        reader.found(ReaderEvent::Event(SourceEvent::SplitFinished { split: 1 }), 0),
        ["watermark max", "drained"]
    );
    assert_eq!(reader.found(ReaderEvent::Event(SourceEvent::End), 0), NOTHING, "it ends once");
    assert!(reader.reader.is_ended());
    assert_eq!(Scenario::new(vec![finished], None).start(), ["watermark max", "drained"]);
    assert_eq!(Scenario::new(vec![], None).start(), ["watermark max", "drained"], "a subtask without splits");
}

#[test]
fn rows_that_wait_leave_before_the_end() {
    let mut reader = Scenario::new(vec![at_start("a")], None);
    let event =
        SourceEvent::Rows { split: 0, rows: rows(&[(0, 1)]), ops: None, next_offset: 1, event_time_max_ms: None };
    assert_eq!(reader.found(ReaderEvent::Event(event), 0), NOTHING);
    assert_eq!(reader.found(ReaderEvent::Event(SourceEvent::End), 0), ["rows [1]", "watermark max", "drained"]);
}

#[test]
fn a_split_without_rows_turns_idle_and_back() {
    let mut reader = Scenario::new(vec![at_start("a"), at_start("b")], Some(100));
    assert_eq!(reader.rows(0, &[70], 50), ["rows [70]"]);
    assert_eq!(reader.reader.deadline(), Some(reader.at(100)));
    assert_eq!(reader.timer(100), ["watermark 60"], "the silent split is left out");
    assert_eq!(reader.reader.deadline(), Some(reader.at(150)));
    assert_eq!(reader.timer(150), ["idle"]);
    assert_eq!(reader.reader.deadline(), Some(reader.at(400)), "idleness is confirmed periodically");
    assert_eq!(reader.rows(1, &[20], 160), ["rows [20]", "watermark 60"], "active again, event time stands");
    assert_eq!(reader.rows(1, &[200], 170), ["rows [200]", "watermark 190"]);
}

#[test]
fn a_split_that_becomes_active_before_its_first_row_emits_the_minimum_watermark() {
    let mut reader = Scenario::new(vec![at_start("a")], Some(100));
    assert_eq!(reader.timer(100), ["idle"]);
    assert_eq!(reader.found(backlog(0, false), 110), ["watermark min"], "whoever reads its rows waits for them again");
    assert_eq!(reader.rows(0, &[70], 120), ["rows [70]", "watermark 60"]);
}

#[test]
fn event_time_at_idleness_does_not_depend_on_which_split_was_the_last() {
    let times = [100, 50];
    for order in [[0, 1], [1, 0]] {
        let mut reader = Scenario::new(vec![at_start("a"), at_start("b")], Some(100));
        for (split, at_ms) in order.into_iter().zip([0, 10]) {
            reader.rows(split, &[times[split]], at_ms);
        }
        let seen = [reader.timer(100), reader.timer(110)].concat();
        assert_eq!(seen, ["watermark 90", "idle"], "split {} was the last", order[1]);
    }
}

#[test]
fn a_split_with_a_backlog_never_becomes_idle() {
    let mut reader = Scenario::new(vec![at_start("a"), at_start("b")], Some(100));
    assert_eq!(reader.rows(0, &[1200], 0), ["rows [1200]"]);
    assert_eq!(reader.rows(1, &[1100], 0), ["rows [1100]", "watermark 1090"]);
    assert_eq!(reader.found(backlog(1, false), 0), NOTHING);
    assert_eq!(reader.timer(100), NOTHING, "only the other one is idle");
    assert_eq!(reader.timer(4000), NOTHING);
    assert_eq!(reader.rows(1, &[1150], 5000), ["rows [1150]", "watermark 1140"], "nothing of it is late");
    assert_eq!(reader.found(backlog(1, true), 5020), NOTHING);
    assert_eq!(reader.timer(5119), NOTHING);
    assert_eq!(reader.reader.deadline(), Some(reader.at(5120)), "it has to stay at its end for the timeout");
    assert_eq!(reader.timer(5120), ["watermark 1190", "idle"]);
    assert_eq!(reader.found(backlog(0, false), 6000), ["watermark 1190"], "active again before its rows come");
}

#[test]
fn a_split_turns_idle_however_often_the_connection_to_it_is_lost() {
    let mut reader = Scenario::new(vec![at_start("a")], Some(100));
    assert_eq!(reader.rows(0, &[70], 0), ["rows [70]", "watermark 60"]);
    for lost_at in [40, 80] {
        assert_eq!(reader.found(backlog(0, false), lost_at), NOTHING);
        assert_eq!(reader.found(backlog(0, true), lost_at + 10), NOTHING);
    }
    assert_eq!(reader.reader.deadline(), Some(reader.at(120)), "the time without the connection does not count");
    assert_eq!(reader.timer(120), ["idle"]);
    assert_eq!(reader.found(backlog(0, false), 130), ["watermark 60"]);
    assert_eq!(reader.found(backlog(0, true), 5000), NOTHING);
    assert_eq!(reader.timer(5000), ["idle"], "it was before");
}

#[test]
fn backpressured_time_does_not_count_towards_the_idle_timeout() {
    let mut reader = Scenario::new(vec![at_start("a")], Some(100));
    reader.reader.resume_after(Duration::from_millis(80));
    assert_eq!(reader.reader.deadline(), Some(reader.at(180)));
    assert_eq!(reader.timer(179), NOTHING);
    assert_eq!(reader.timer(180), ["idle"]);
}

#[test]
fn a_connector_that_knows_event_time_advances_it_without_rows() {
    let mut reader = Scenario::new(vec![at_start("a")], None);
    let none = rows(&[]);
    let event = SourceEvent::Rows { split: 0, rows: none, ops: None, next_offset: 50, event_time_max_ms: Some(1000) };
    assert_eq!(reader.found(ReaderEvent::Event(event), 0), ["watermark 990"]);
    assert_eq!(reader.reader.positions()[0].offset, 50);
}

#[test]
fn an_event_for_an_unassigned_split_is_an_error() {
    let mut reader = Scenario::new(vec![at_start("a")], None);
    let now = reader.at(0);
    let event = ReaderEvent::Event(SourceEvent::SplitFinished { split: 1 });
    assert!(reader.reader.on_found(event, now, &mut reader.work).is_err());
}

#[test]
fn a_table_with_split_discovery_never_ends_and_new_splits_hold_back_the_watermark() {
    let finished = |split| ReaderEvent::Event(SourceEvent::SplitFinished { split });
    let mut reader = Scenario::open(Vec::new());
    assert_eq!(reader.start(), NOTHING);
    assert_eq!(reader.add("a", false), NOTHING);
    assert_eq!(reader.rows(0, &[100], 0), ["rows [100]", "watermark 90"]);
    assert_eq!(reader.found(finished(0), 0), NOTHING, "the table is not idle between its splits");
    assert_eq!(reader.found(ReaderEvent::Event(SourceEvent::End), 0), NOTHING);
    assert!(!reader.reader.is_ended());
    // Held splits hold back the watermark and are part of every snapshot, but are not read.
    assert_eq!(reader.add("b", true), NOTHING);
    assert_eq!(reader.reader.positions().len(), 2);
    assert_eq!(reader.add("b", false), NOTHING);
    assert_eq!(reader.add("b", false), NOTHING, "it is no news");
    reader.offsets.truncate(2);
    assert_eq!(reader.add("c", false), NOTHING);
    assert_eq!(reader.rows(1, &[500], 0), ["rows [500]"], "there may be something in the other one");
    assert_eq!(reader.found(backlog(2, true), 0), NOTHING, "without an idle timeout, an empty split is awaited");
    assert_eq!(reader.found(backlog(2, false), 0), NOTHING);
    assert_eq!(reader.rows(1, &[900], 0), ["rows [900]"]);
    assert_eq!(reader.rows(2, &[700], 0), ["rows [700]", "watermark 690"]);
}

#[test]
fn a_subtask_without_splits_follows_its_table_and_is_idle_only_with_permission() {
    let mut reader = Scenario::open(Vec::new());
    reader.reader.rules.peers = Some(PeerLink::new(Alignment::Off, 2, None, reader.start));
    assert_eq!(reader.start(), NOTHING);
    assert_eq!(reader.answer(PeerTime { table_ms: Some(50), ..PeerTime::default() }), ["watermark 50"]);
    let idle = PeerTime { table_ms: Some(60), may_idle: true, ..PeerTime::default() };
    assert_eq!(reader.answer(idle), ["watermark 60", "idle"]);
    assert_eq!(reader.add("a", false), ["watermark 60"]);
    assert_eq!(reader.found(ReaderEvent::Event(SourceEvent::SplitFinished { split: 0 }), 0), NOTHING);
}

#[test]
fn a_wrong_timestamp_in_the_past_does_not_release_the_backlog_after_it() {
    let mut reader = Scenario::new(vec![at_start("a"), at_start("b")], None);
    reader.reader.rules.lateness = Lateness::Operator;
    reader.found(backlog(0, false), 0);
    reader.rows(1, &[500], 0);
    assert_eq!(reader.rows(0, &[100, 9_000, 110], 0)[1..], ["watermark 100"]);
    assert_eq!(reader.rows(0, &[200], 0), ["rows [200]", "watermark 190"]);
    assert_eq!(reader.found(backlog(0, true), 0), ["watermark 490"]);
}

const FUTURE: i64 = i64::MAX / 2;

#[test]
fn an_implausible_timestamp_advances_the_watermark_only_if_no_plausible_one_follows() {
    for lateness in [Lateness::Operator, Lateness::SingleSplit(Borders::ALL)] {
        let mut reader = Scenario::new(vec![at_start("a")], None);
        reader.reader.rules.lateness = lateness;
        assert_eq!(reader.rows(0, &[100, FUTURE, 110], 0), [&format!("rows [100, {FUTURE}, 110]"), "watermark 100"]);
        assert_eq!(reader.rows(0, &[120, FUTURE], 0)[1..], ["watermark 110"]);
        assert_eq!(reader.rows(0, &[130], 4_000), ["rows [130]", "watermark 120"]);
        assert_eq!((reader.reader.positions()[0].watermark_ms, reader.reader.outliers), (120, 2));
        assert_eq!(reader.rows(0, &[FUTURE], 4_000)[1..], NOTHING);
        assert_eq!(reader.reader.deadline(), Some(reader.at(9_000)));
        reader.found(backlog(0, false), 4_000);
        assert_eq!(reader.timer(9_000), NOTHING, "the waiting records may be correct");
        reader.found(backlog(0, true), 9_000);
        assert_eq!(reader.timer(14_000), [format!("watermark {}", FUTURE - 10)]);
    }
}

#[test]
fn a_restored_implausible_watermark_can_be_disproved_unless_it_was_emitted() {
    for (restored_ms, expected_ms) in [(90, 190), (FUTURE, FUTURE)] {
        let mut scenario = Scenario::new(vec![at_start("a")], None);
        let rules = ReaderRules { restored_ms, lateness: Lateness::Operator, ..scenario.reader.rules };
        let position = SplitPosition { watermark_ms: FUTURE, ..at_start("a") };
        scenario.reader =
            SourceReader::new(Box::new(Silent { awaits_splits: false }), vec![position], rules, scenario.start);
        scenario.start();
        scenario.rows(0, &[200], 0);
        assert_eq!(scenario.reader.watermark, Watermark(expected_ms));
    }
}

#[test]
fn a_table_whose_times_are_all_in_the_future_does_not_wait() {
    let mut reader = Scenario::new(vec![at_start("a")], None);
    reader.reader.rules.lateness = Lateness::Operator;
    let times: Vec<i64> = (FUTURE..=FUTURE + 110).collect();
    assert_eq!(reader.rows(0, &times, 0).last(), Some(&format!("watermark {}", FUTURE + 100)));
}

#[test]
fn a_wrong_timestamp_within_a_finished_split_does_not_affect_later_splits() {
    let mut reader = Scenario::open(vec![at_start("a")]);
    reader.reader.rules.lateness = Lateness::Operator;
    reader.found(backlog(0, false), 0);
    assert_eq!(reader.rows(0, &[100, FUTURE, 110, 120, 130], 0)[1..], ["watermark 120"]);
    assert_eq!(reader.rows(0, &[FUTURE], 0)[1..], NOTHING);
    assert_eq!(reader.found(ReaderEvent::Event(SourceEvent::SplitFinished { split: 0 }), 0), NOTHING);
    assert_eq!(reader.reader.positions()[0].watermark_ms, 120);
}

/// A source whose lag is a low estimate, and which has an initial backlog until the test ends it.
struct Underestimating(Rc<Cell<bool>>);

#[async_trait(?Send)]
impl Source for Underestimating {
    async fn next(&mut self) -> Result<SourceEvent> {
        std::future::pending().await
    }

    fn lag(&self, _split: usize) -> Option<u64> {
        Some(1)
    }

    fn has_initial_backlog(&self, _split: usize) -> bool {
        self.0.get()
    }

    fn take_dead_letters(&mut self) -> Vec<weir_operators::dead_letters::DeadLetter> {
        Vec::new()
    }

    fn awaits_splits(&self) -> bool {
        false
    }
}

#[test]
fn a_source_does_not_catch_up_by_its_estimated_lag_while_it_has_an_initial_backlog() {
    let has_backlog = Rc::new(Cell::new(true));
    let mut reader = Scenario::of(Underestimating(has_backlog.clone()), vec![at_start("a")], None);
    for expected in [false, true] {
        for _ in 0..3 {
            reader.rows(0, &[100, 101], 0);
        }
        assert_eq!(reader.reader.check_caught_up(), expected);
        has_backlog.set(false);
    }
}

/// A source whose splits were last confirmed to be empty at a time that the test sets.
struct Confirming(Rc<Cell<Option<Instant>>>);

#[async_trait(?Send)]
impl Source for Confirming {
    async fn next(&mut self) -> Result<SourceEvent> {
        std::future::pending().await
    }

    fn confirm_empty(&mut self, _split: usize) -> Option<Instant> {
        self.0.get()
    }

    fn take_dead_letters(&mut self) -> Vec<weir_operators::dead_letters::DeadLetter> {
        Vec::new()
    }

    fn awaits_splits(&self) -> bool {
        false
    }
}

#[test]
fn new_rows_pass_an_idle_split_only_after_a_newer_confirmation() {
    let confirmed = Rc::new(Cell::new(None));
    let mut reader = Scenario::of(Confirming(confirmed.clone()), vec![at_start("a"), at_start("b")], Some(1_000));
    reader.rows(0, &[100], 0);
    let check = |reader: &mut Scenario, at_ms| {
        confirmed.set(Some(reader.at(at_ms)));
        reader.timer(at_ms)
    };
    assert_eq!(check(&mut reader, 1_000), NOTHING);
    assert_eq!(check(&mut reader, 1_250), ["watermark 90", "idle"]);
    assert_eq!(reader.rows(0, &[500], 1_400), ["rows [500]", "watermark 99"]);
    assert_eq!(check(&mut reader, 1_500), NOTHING, "the producer may still be writing to the other split");
    assert_eq!(check(&mut reader, 1_750), ["watermark 490"]);
}

#[test]
fn new_rows_pass_an_idle_peer_only_after_a_newer_confirmation() {
    let mut reader = Scenario::new(vec![at_start("a")], Some(60_000));
    reader.reader.rules.peers = Some(PeerLink::new(Alignment::Off, 2, None, reader.start));
    reader.reader.rules.may_have_idle_peers = true;
    let exchange = |reader: &mut Scenario, at_ms, idle_age_ms| {
        let now = reader.at(at_ms);
        assert!(reader.reader.take_report(now).expect("a due report").awaits_confirmation);
        reader.reader.on_peer_time(PeerTime { idle_age_ms, ..PeerTime::default() }, now, &mut reader.work);
        reader.seen()
    };
    assert_eq!(reader.rows(0, &[100], 0), ["rows [100]"]);
    assert_eq!(exchange(&mut reader, 50, None), ["watermark 90"]);
    assert_eq!(reader.rows(0, &[105], 60), ["rows [105]", "watermark 95"], "the delay covers the new row");
    assert_eq!(reader.rows(0, &[500], 100), ["rows [500]", "watermark 99"]);
    assert_eq!(exchange(&mut reader, 1_000, Some(950)), NOTHING);
    assert_eq!(exchange(&mut reader, 1_050, Some(100)), ["watermark 490"]);
    assert_eq!(reader.rows(0, &[900], 1_100), ["rows [900]", "watermark 499"]);
    assert_eq!(reader.timer(7_000), NOTHING, "a peer may be idle while the JobManager does not answer");
    assert_eq!(exchange(&mut reader, 7_100, None), ["watermark 890"]);
}

#[test]
fn a_subtask_holds_back_its_peers_until_its_consumers_know_that_it_is_active() {
    let confirmed = Rc::new(Cell::new(None));
    let mut reader = Scenario::of(Confirming(confirmed.clone()), vec![at_start("a")], Some(1_000));
    reader.reader.rules.peers = Some(PeerLink::new(Alignment::Off, 2, None, reader.start));
    reader.rows(0, &[100], 0);
    confirmed.set(Some(reader.at(1_500)));
    assert!(reader.timer(1_500).ends_with(&["idle".to_owned()]));
    assert!(reader.rows(0, &[500], 1_600).contains(&"Activation(None)".to_owned()));
    let holds_back = [(1_700, false), (60_000, false), (60_300, true)].map(|(at_ms, is_acknowledged)| {
        if is_acknowledged {
            reader.reader.on_activation_acknowledged();
        }
        let report = reader.reader.take_report(reader.at(at_ms)).expect("a due report");
        assert!(report.emitted_ms.is_some());
        report.idle_age_ms.is_some()
    });
    assert_eq!(holds_back, [true, true, false]);
}

#[test]
fn a_split_that_has_never_had_a_row_does_not_pause_its_group() {
    let mut reader = Scenario::new(vec![at_start("a"), at_start("b")], None);
    reader.reader.aligner = Aligner::new(Alignment::MaxDrift(50));
    reader.rows(0, &[100], 0);
    assert!(reader.reader.splits[0].is_paused(), "the other split may have a backlog");
    reader.found(backlog(1, true), 0);
    assert!(!reader.reader.splits[0].is_paused());
}

#[test]
fn a_sample_lets_event_time_advance_to_the_start_of_an_unread_split() {
    let mut reader = Scenario::new(vec![at_start("a"), at_start("b")], None);
    reader.found(ReaderEvent::Event(SourceEvent::Sample { split: 1, rows: rows(&[(0, 9_000), (0, 300)]) }), 0);
    assert_eq!(reader.rows(0, &[100], 0), ["rows [100]", "watermark 90"]);
    assert_eq!(reader.rows(0, &[400], 0), ["rows [400]", "watermark 290"]);
    assert_eq!(reader.reader.positions()[1], at_start("b"));
}

#[test]
fn a_paused_split_resumes_for_a_barrier_and_when_the_slowest_split_is_idle() {
    let mut reader = Scenario::new(vec![at_start("a"), at_start("b")], Some(100));
    reader.reader.aligner = Aligner::new(Alignment::MaxDrift(50));
    let paused = |reader: &Scenario| reader.reader.splits.iter().map(Split::is_paused).collect::<Vec<_>>();
    reader.rows(0, &[100], 0);
    reader.rows(1, &[151], 0);
    assert_eq!(paused(&reader), [false, true]);
    assert_eq!(reader.timer(100), ["watermark 141"], "the paused split has not become idle");
    assert_eq!(paused(&reader), [false, false]);
    reader.rows(0, &[300], 100);
    assert_eq!(paused(&reader), [true, false]);
    reader.reader.set_delays_barrier(true);
    assert_eq!(paused(&reader), [false, false]);
}

#[test]
fn a_subtask_waits_for_its_peers_only_while_the_job_manager_answers() {
    let mut reader = Scenario::new(vec![at_start("a")], None);
    let rule = Alignment::MaxDrift(50);
    reader.reader.aligner = Aligner::new(rule);
    reader.reader.rules.peers = Some(PeerLink::new(rule, 2, None, reader.start));
    reader.rows(0, &[100], 0);
    for (slowest_ms, is_paused) in [(40, false), (39, true)] {
        reader.answer(PeerTime { slowest_ms: Some(slowest_ms), ..PeerTime::default() });
        assert_eq!(reader.reader.summary.are_all_paused(), is_paused);
    }
    reader.timer(60_000);
    assert!(!reader.reader.summary.are_all_paused());
}

#[test]
fn a_split_is_reported_as_silent_while_it_stalls_the_watermark() {
    let mut reader = Scenario::new(vec![at_start("a"), at_start("b"), at_start("c")], Some(60_000));
    let metrics = SubtaskMetrics::default();
    let silent = |reader: &mut Scenario, at_ms| {
        reader.reader.report(&metrics);
        let named = metrics.splits.noteworthy(reader.at(at_ms));
        named.iter().map(|split| format!("{} {}", split.split, split.silent_ms.unwrap())).collect::<Vec<_>>()
    };
    assert_eq!(silent(&mut reader, 9_999), NOTHING);
    reader.rows(0, &[100], 15_000);
    reader.found(backlog(2, false), 15_000);
    assert_eq!(silent(&mut reader, 20_000), ["b 20000"]);
    assert_eq!(silent(&mut reader, 30_000), ["b 30000", "a 15000"]);
    reader.timer(60_000);
    assert_eq!(silent(&mut reader, 60_000), ["a 45000"]);
}
