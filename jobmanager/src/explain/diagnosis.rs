//! Diagnoses a snapshot from its catalogue entry and timeline. The result is a one-sentence summary, the steps with
//! their durations, and hints.

use std::collections::{BTreeMap, BTreeSet};

use weir_coordination::checkpoint::{SubtaskKey, SubtaskShare};
use weir_coordination::metadata::{Fallback, JobRecord, SnapshotEntry};
use weir_proto::pb::client::v1::SnapshotStep;
use weir_types::event::LogEvent;
use weir_types::ids::{ChainId, SnapshotId, SubtaskIndex};
use weir_types::snapshot::{SnapshotState, SnapshotTimings};
use weir_types::spelling::plural;
use weir_types::time::Millis;

use super::delay::Topology;
use super::timeline::Timeline;
use super::{JOBMANAGER, Subject};
use crate::cluster::metadata::now;

/// The minimum duration of a snapshot phase that produces a hint.
const SLOW_US: u64 = 500_000;
/// The percentage of backpressured time from which a subtask gets a hint. `BUSY` is the threshold for busy time.
const BACKPRESSURED: u64 = 50;
const BUSY: u64 = 90;
/// The maximum number of hints of one kind.
const ALIKE_MAX: usize = 4;

/// The summary, hints and steps for one snapshot.
#[derive(Debug)]
pub(super) struct Diagnosis {
    pub(super) summary: String,
    pub(super) hints: Vec<String>,
    pub(super) steps: Vec<SnapshotStep>,
}

pub(super) fn diagnose(subject: &Subject, timeline: &Timeline) -> Diagnosis {
    let entry = subject.entry.as_ref().map(|(entry, _)| entry);
    let names = Names { record: subject.record.as_ref() };
    let summary = match entry {
        Some(entry) => {
            let fallback = subject.record.as_ref().and_then(|record| record.fallback.as_ref());
            summary(entry, &subject.missing, now()) + &fallback.map(|of| fell_back(of, &entry.id)).unwrap_or_default()
        }
        None => summary_of_removed(subject, timeline),
    };
    let mut hints = Vec::new();
    if let Some(entry) = entry {
        hints.extend(barrier_delays(subject, entry, timeline, &names));
        hints.extend(slowest_part(entry, &names));
        hints.extend(entry.failure.iter().filter_map(|failure| failure.hint.clone()));
    }
    hints.extend(in_flight(timeline));
    hints.extend(unfinished(subject, timeline, &names));
    hints.extend(loads(timeline, &names));
    Diagnosis { summary, hints, steps: steps(timeline) }
}

fn summary(entry: &SnapshotEntry, missing: &[SubtaskKey], now: Millis) -> String {
    let what = format!("{} {}", entry.kind, entry.id);
    let took = |until: Millis| format!("{} ms", until.since(entry.triggered_at));
    let mut text = match entry.state {
        SnapshotState::Queued => format!("{what} has been queued for {}", took(now)),
        SnapshotState::InProgress => {
            let acknowledged = entry.subtasks.saturating_sub(missing.len() as u32);
            let of = entry.subtasks;
            format!(
                "{what} has been in progress for {}; {acknowledged} of {} have acknowledged",
                took(now),
                plural(of, "subtask")
            )
        }
        SnapshotState::Completed => format!("{what} completed in {}", took(entry.ended_at.unwrap_or(now))),
        SnapshotState::Deleting => format!("{what} is being deleted"),
        SnapshotState::Failed => {
            let failure = entry.failure.as_ref().map(ToString::to_string).unwrap_or_default();
            match entry.started_at {
                None => format!("{what} was refused: {failure}"),
                Some(_) => format!("{what} failed after {}: {failure}", took(entry.ended_at.unwrap_or(now))),
            }
        }
    };
    if entry.failures > 1 {
        text += &format!("; {} in a row failed the same way", entry.failures);
    }
    if let Some(reason) = &entry.unrestorable {
        text += &format!("; it can no longer be restored: {reason}");
    }
    if let Some(damage) = entry.verified.as_ref().and_then(|verified| verified.damage.as_ref()) {
        text += &format!("; it is damaged: {damage}");
    }
    text
}

/// Describes the snapshot's role in the job's last fallback. Returns an empty string if it was not involved.
fn fell_back(fallback: &Fallback, snapshot: &SnapshotId) -> String {
    let Fallback { at: _, attempt, to, passed_over } = fallback;
    let passed: Vec<&str> = passed_over.iter().map(|passed| passed.snapshot.as_str()).collect();
    if to == snapshot.as_str() {
        format!("; attempt {attempt} of the job fell back to it, because {} cannot be restored", passed.join(", "))
    } else if passed.contains(&snapshot.as_str()) {
        format!("; attempt {attempt} of the job skipped it and fell back to {to}")
    } else {
        String::new()
    }
}

/// Summarises a snapshot that is no longer in the catalogue, which drops deleted snapshots and repeated failures.
fn summary_of_removed(subject: &Subject, timeline: &Timeline) -> String {
    let id = &subject.id;
    let own = || timeline.iter().rev().filter(|(node, _)| node == JOBMANAGER).map(|(_, event)| event);
    let gone = format!("snapshot {id} is no longer in the catalogue");
    if own().any(|event| event.message == "snapshot removed") {
        return format!("{gone}: it was deleted");
    }
    let ended = own().find(|event| matches!(event.field("step"), Some("failed" | "refused")));
    match ended.and_then(|event| event.field("error")) {
        Some(error) => format!("{gone}: it failed: {error}"),
        None => gone,
    }
}

/// Returns the JobManager's steps, each with the time since the previous step.
fn steps(timeline: &Timeline) -> Vec<SnapshotStep> {
    let mut steps: Vec<SnapshotStep> = Vec::new();
    for (_, event) in timeline.iter().filter(|(node, _)| node == JOBMANAGER) {
        let Some(name) = event.field("step") else { continue };
        let took_us = steps.last().map_or(0, |last| event.at_us.saturating_sub(last.at_us));
        steps.push(SnapshotStep { name: name.to_owned(), at_us: event.at_us, took_us });
    }
    steps
}

/// Formats the display names of subtasks.
struct Names<'a> {
    record: Option<&'a JobRecord>,
}

impl Names<'_> {
    /// Returns a name such as `3/0 (window → sink) on tm-2`.
    fn subtask(&self, (chain, index): SubtaskKey) -> String {
        let mut name = format!("{chain}/{index}");
        let Some(record) = self.record else { return name };
        if let Some(found) = record.graph.chains().into_iter().find(|found| found.id == chain) {
            let operators = record.graph.operators.iter().filter(|operator| found.operators.contains(&operator.id));
            let operators: Vec<_> = operators.map(|operator| operator.name.as_str()).collect();
            name += &format!(" ({})", operators.join(" → "));
        }
        if let Some(place) = record.placements.iter().find(|place| place.chain == chain && place.index == index) {
            name += &format!(" on {}", place.task_manager);
        }
        name
    }
}

/// Parses an event's `subtask` field, which has the form `job/chain/index#attempt`.
fn subtask_of(event: &LogEvent) -> Option<SubtaskKey> {
    let (path, _attempt) = event.field("subtask")?.split_once('#')?;
    let mut parts = path.split('/').skip(1).map(|part| part.parse().ok());
    Some((ChainId(parts.next()??), SubtaskIndex(parts.next()??)))
}

/// Returns a hint about the snapshot's longest phase, if that phase was slow.
fn slowest_part(entry: &SnapshotEntry, names: &Names<'_>) -> Option<String> {
    type TimedPhase = (&'static str, fn(&SnapshotTimings) -> u64, &'static str);
    const PARTS: [TimedPhase; 4] = [
        ("start delay", |t| t.start_delay_us, "the barrier waited behind data that was still to be processed"),
        (
            "alignment",
            |t| t.alignment_us,
            "its inputs' barriers arrived far apart: one input is slower than the others",
        ),
        (
            "synchronous part",
            |t| t.sync_us,
            "a large amount of state was frozen at once; processing was paused meanwhile",
        ),
        ("asynchronous part", |t| t.async_us, "writing the files or flushing the sink is slow; processing continued"),
    ];
    let slowest = |(name, time, why): TimedPhase| -> Option<(u64, &SubtaskShare, &str, &str)> {
        let share = entry.shares.iter().max_by_key(|share| time(&share.timings))?;
        Some((time(&share.timings), share, name, why))
    };
    let (us, share, part, why) = PARTS.into_iter().filter_map(slowest).max_by_key(|(us, ..)| *us)?;
    let who = names.subtask((share.chain, share.index));
    (us >= SLOW_US).then(|| format!("the longest part was the {part} of subtask {who}, {} ms: {why}", us / 1_000))
}

/// Names the subtasks that held the barrier when the snapshot failed, or hold it now, and the one that delayed it longest.
fn barrier_delays(subject: &Subject, entry: &SnapshotEntry, timeline: &Timeline, names: &Names<'_>) -> Vec<String> {
    let Some(record) = &subject.record else { return Vec::new() };
    if entry.ended_at.unwrap_or_else(now).since(entry.triggered_at) < SLOW_US / 1_000 {
        return Vec::new();
    }
    let topology = Topology::of(&record.graph);
    let passed = barrier_timings(entry, timeline);
    let mut waiting = missing(subject, timeline);
    waiting.retain(|subtask| !passed.contains_key(subtask));
    // Skip subtasks on TaskManagers that did not respond, because they may have forwarded the barrier.
    let has_answered = |&(chain, index): &SubtaskKey| {
        let placement = record.placements.iter().find(|place| place.chain == chain && place.index == index);
        placement.is_some_and(|place| timeline.iter().any(|(node, _)| node == place.task_manager.as_str()))
    };
    let hint = |subtask, action: &str| {
        let (cause, reason) = delay_cause(subtask, &topology, timeline, names);
        format!("subtask {} {action}: {reason}", names.subtask(cause))
    };
    let holders = topology.holders(&waiting).filter(has_answered).take(ALIKE_MAX);
    let mut hints: Vec<String> = holders.map(|subtask| hint(subtask, "held up the barrier")).collect();
    if let Some((subtask, us)) = topology.longest_delay(&passed).filter(|(_, us)| *us >= SLOW_US) {
        hints.push(hint(subtask, &format!("delayed the barrier by {} ms", us / 1_000)));
    }
    hints
}

/// Returns the timings of the subtasks that forwarded the barrier. Also reads them from the timeline, because the
/// catalogue has them only for completed snapshots.
fn barrier_timings(entry: &SnapshotEntry, timeline: &Timeline) -> BTreeMap<SubtaskKey, SnapshotTimings> {
    let logged = timeline.iter().filter_map(|(_, event)| {
        let timings = SnapshotTimings {
            start_delay_us: number(event, "start_delay_us")?,
            alignment_us: number(event, "alignment_us")?,
            sync_us: number(event, "sync_us")?,
            async_us: 0,
        };
        Some((subtask_of(event)?, timings))
    });
    logged.chain(entry.shares.iter().map(|share| ((share.chain, share.index), share.timings))).collect()
}

/// Returns the subtask because of which the barrier waited at `subtask`, and the reason. Back pressure is followed to its
/// origin.
fn delay_cause(
    subtask: SubtaskKey,
    topology: &Topology,
    timeline: &Timeline,
    names: &Names<'_>,
) -> (SubtaskKey, String) {
    const BLOCKED: &str = "waited for its sink or for spilled state";
    let queue = if topology.is_source(subtask.0) { "that the source had read" } else { "queued at its inputs" };
    let reason = format!("the barrier waited behind rows {queue}");
    let at_least = |name: &str, threshold: u64| -> BTreeMap<SubtaskKey, u64> {
        let percents = timeline.iter().filter_map(|(_, event)| Some((subtask_of(event)?, number(event, name)?)));
        percents.filter(|(_, percent)| *percent >= threshold).collect()
    };
    let backpressured = at_least("backpressured_percent", BACKPRESSURED);
    if !backpressured.contains_key(&subtask) {
        return (subtask, reason);
    }
    let mut saturated = at_least("busy_percent", BUSY);
    saturated.extend(&backpressured);
    let is_last = |of: SubtaskKey| topology.downstream(of.0).is_empty();
    match topology.origin(subtask, &saturated) {
        Some(origin) => {
            let activity = match (backpressured.contains_key(&origin), is_last(origin)) {
                (false, _) => "was busy",
                (true, true) => BLOCKED,
                (true, false) => "waited for its outputs or for spilled state",
            };
            (
                origin,
                format!("it {activity}, and its back pressure kept the barrier at subtask {}", names.subtask(subtask)),
            )
        }
        None if is_last(subtask) => (subtask, format!("{reason}, while the subtask {BLOCKED}")),
        None => (subtask, format!("{reason}, under back pressure")),
    }
}

/// Describes the rows that the barriers of an unaligned checkpoint overtook, if any.
fn in_flight(timeline: &Timeline) -> Option<String> {
    let total = |name| timeline.iter().filter_map(|(_, event)| number(event, name)).reduce(u64::saturating_add);
    let rows = total("in_flight_rows")?;
    let bytes = total("in_flight_bytes")?;
    Some(format!(
        "the checkpoint is unaligned: its barriers overtook {}, stored in {bytes} bytes",
        plural(rows, "in-flight row")
    ))
}

fn number(event: &LogEvent, field: &str) -> Option<u64> {
    event.field(field)?.parse().ok()
}

/// The subtasks that had not acknowledged when the snapshot failed, or have not yet.
fn missing(subject: &Subject, timeline: &Timeline) -> BTreeSet<SubtaskKey> {
    let left = timeline.iter().filter(|(_, event)| event.message == "had not acknowledged");
    left.filter_map(|(_, event)| subtask_of(event)).chain(subject.missing.iter().copied()).collect()
}

/// Describes how far each subtask with a missing acknowledgement had progressed.
fn unfinished(subject: &Subject, timeline: &Timeline, names: &Names<'_>) -> Vec<String> {
    let missing = missing(subject, timeline);
    let mut last: BTreeMap<SubtaskKey, String> = BTreeMap::new();
    for (_, event) in timeline {
        let Some(subtask) = subtask_of(event) else { continue };
        let stage = match event.message.as_str() {
            "barrier triggered" => "its barrier waited behind rows that the source had read".to_owned(),
            "its barrier was still waiting" => {
                format!("its barrier waited for {}", event.field("waits_for").unwrap_or("?"))
            }
            "barrier let in" => "its barrier was injected, but its state was not frozen yet".to_owned(),
            "aligning" | "was still aligning" => {
                let of = |name| event.field(name).unwrap_or("?");
                format!("the barrier had arrived on {} of its {}", of("arrived"), plural(of("inputs"), "input"))
            }
            "frozen" | "was still writing" => "it was writing its state".to_owned(),
            _ => continue,
        };
        last.insert(subtask, stage);
    }
    let count = missing.len();
    let stage = |subtask: &SubtaskKey| last.get(subtask).map_or("no barrier had reached it", String::as_str);
    let describe =
        |subtask: &SubtaskKey| format!("subtask {} had not acknowledged: {}", names.subtask(*subtask), stage(subtask));
    let mut hints: Vec<String> = missing.iter().take(ALIKE_MAX).map(describe).collect();
    if count > ALIKE_MAX {
        hints.push(format!("{} had not acknowledged", plural(count - ALIKE_MAX, "more subtask")));
    }
    hints
}

/// Returns hints about the subtasks that were backpressured or saturated while the barriers were in flight.
fn loads(timeline: &Timeline, names: &Names<'_>) -> Vec<String> {
    let mut hints = Vec::new();
    for (_, event) in timeline {
        let percent = |name| number(event, name).unwrap_or(0);
        let Some(subtask) = subtask_of(event) else { continue };
        let backpressured = percent("backpressured_percent");
        let busy = percent("busy_percent");
        let who = || names.subtask(subtask);
        if backpressured >= BACKPRESSURED {
            hints.push(format!(
                "subtask {} was back pressured {backpressured} % of the time: downstream processing is too slow",
                who()
            ));
        } else if busy >= BUSY {
            hints.push(format!("subtask {} was busy {busy} % of the time: it is a bottleneck", who()));
        }
    }
    hints.sort();
    hints.dedup();
    hints.truncate(ALIKE_MAX);
    hints
}

#[cfg(test)]
mod tests {
    use weir_coordination::metadata::PassedOver;
    use weir_types::ids::Attempt;

    use super::*;

    fn event(at_us: u64, message: &str, fields: &[(&str, &str)]) -> LogEvent {
        let fields = fields.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        LogEvent { at_us, level: "INFO".to_owned(), message: message.to_owned(), fields }
    }

    fn subject(missing: Vec<SubtaskKey>) -> Subject {
        Subject {
            id: weir_types::ids::SnapshotId::new("chk-a-1").unwrap(),
            entry: None,
            record: None,
            missing,
            hosts: BTreeMap::new(),
            store_address: String::new(),
        }
    }

    fn timeline(events: Vec<(&str, LogEvent)>) -> Timeline {
        events.into_iter().map(|(node, event)| (node.to_owned(), event)).collect()
    }

    #[test]
    fn steps_are_those_of_the_jobmanager_with_the_time_between_them() {
        let timeline = timeline(vec![
            (JOBMANAGER, event(100, "reserving", &[("step", "reserving")])),
            ("tm", event(120, "barrier triggered", &[("step", "foreign")])),
            (JOBMANAGER, event(130, "chatter", &[])),
            (JOBMANAGER, event(150, "reserved", &[("step", "reserved")])),
        ]);
        let steps: Vec<_> = steps(&timeline).into_iter().map(|step| (step.name, step.at_us, step.took_us)).collect();
        assert_eq!(steps, [("reserving".to_owned(), 100, 0), ("reserved".to_owned(), 150, 50)]);
    }

    #[test]
    fn fallback_is_reported_for_the_snapshots_involved() {
        let of = |name| SnapshotId::new(name).unwrap();
        let passed = |name: &str| PassedOver { snapshot: name.to_owned(), reason: "it is damaged".to_owned() };
        let fallback = Fallback {
            at: Millis(7),
            attempt: Attempt(3),
            to: "chk-a-1".to_owned(),
            passed_over: vec![passed("chk-a-3"), passed("chk-a-2")],
        };
        let told = ["chk-a-1", "chk-a-2", "chk-a-4"].map(|name| fell_back(&fallback, &of(name)));
        assert_eq!(
            told,
            [
                "; attempt 3 of the job fell back to it, because chk-a-3, chk-a-2 cannot be restored",
                "; attempt 3 of the job skipped it and fell back to chk-a-1",
                "",
            ]
        );
    }

    #[test]
    fn each_missing_subtask_is_shown_with_how_far_it_was() {
        let of = |chain: u32| format!("job/{chain}/0#2");
        let said = vec![
            ("tm", event(1, "barrier triggered", &[("subtask", &of(0))])),
            ("tm", event(2, "aligning", &[("subtask", &of(1)), ("arrived", "1"), ("inputs", "3")])),
            ("tm", event(3, "aligning", &[("subtask", &of(2)), ("arrived", "1"), ("inputs", "1")])),
            ("tm", event(4, "frozen", &[("subtask", &of(2))])),
            ("tm", event(5, "had not acknowledged", &[("subtask", &of(2)), ("backpressured_percent", "73")])),
            ("tm", event(6, "snapshot acknowledged", &[("subtask", &of(4)), ("busy_percent", "95")])),
        ];
        let missing = [0, 1, 3].map(|chain| (ChainId(chain), SubtaskIndex(0))).to_vec();
        let found = diagnose(&subject(missing), &timeline(said));
        assert_eq!(
            found.hints,
            [
                "subtask 0/0 had not acknowledged: its barrier waited behind rows that the source had read",
                "subtask 1/0 had not acknowledged: the barrier had arrived on 1 of its 3 inputs",
                "subtask 2/0 had not acknowledged: it was writing its state",
                "subtask 3/0 had not acknowledged: no barrier had reached it",
                "subtask 2/0 was back pressured 73 % of the time: downstream processing is too slow",
                "subtask 4/0 was busy 95 % of the time: it is a bottleneck",
            ]
        );
    }

    #[test]
    fn a_snapshot_that_the_catalogue_has_forgotten_is_explained_from_the_log() {
        let failed = event(1, "snapshot failed", &[("step", "failed"), ("error", "TIMEOUT: late")]);
        let told = |events| diagnose(&subject(Vec::new()), &timeline(events)).summary;
        let gone = "snapshot chk-a-1 is no longer in the catalogue";
        assert_eq!(told(vec![(JOBMANAGER, failed)]), format!("{gone}: it failed: TIMEOUT: late"));
        assert_eq!(told(vec![(JOBMANAGER, event(2, "snapshot removed", &[]))]), format!("{gone}: it was deleted"));
        assert_eq!(told(vec![("tm", event(3, "snapshot removed", &[]))]), gone);
    }
}
