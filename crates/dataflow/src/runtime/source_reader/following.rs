//! Keeps a shadow source of an update in step with the old version's source, which runs in the same slot.
//!
//! The old source publishes a mark with its positions at every barrier. The shadow reads in rounds, each with a new connector
//! instance that ends at the newest mark.
//!
//! Invariant: a shadow never passes the old source. If it was waiting for a mark, or if the barrier pauses the job, it
//! forwards that barrier only at exactly the old source's positions.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::watch;
use tokio::time::Instant;
use weir_operators::element::Watermark;
use weir_types::connector::Replay;
use weir_types::connector::settings::{REPLAY, REPLAY_ENDS};
use weir_types::graph::{OperatorSpec, SourceSpec};
use weir_types::ids::{BarrierId, OperatorUid, SubtaskIndex};
use weir_types::snapshot::{Barrier, BarrierPurpose, SplitPosition};
use weir_types::update::ShadowRole;
use weir_types::{Error, Result};

use super::files::{Files, FilesMark};
use super::split::Supply;
use super::{ReaderEvent, SourceReader};
use crate::ConnectorFactory;
use crate::runtime::admission::Obstacle;
use crate::runtime::input_gate::AlignedBarrier;
use crate::runtime::plan::SubtaskPlan;
use crate::runtime::plausibility::plausible_until_ms;
use crate::runtime::subtask::Work;
use crate::source::{SourceContext, SourceEvent};

/// The progress of a source subtask at a barrier.
#[derive(Clone, Debug)]
struct Mark {
    barrier: BarrierId,
    positions: BTreeMap<String, SplitPosition>,
    watermark: Watermark,
    is_idle: bool,
    files: Option<FilesMark>,
}

type MarkSender = watch::Sender<Option<Mark>>;

/// The channels through which the sources of one deployment publish their marks.
#[derive(Clone, Debug, Default)]
pub struct SourceMarks(Arc<Mutex<BTreeMap<(OperatorUid, SubtaskIndex), MarkSender>>>);

/// The channels are not part of a plan's value.
impl PartialEq for SourceMarks {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

impl SourceMarks {
    fn of(&self, source: &str, index: SubtaskIndex) -> MarkSender {
        let mut senders = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        senders.entry((source.to_owned(), index)).or_insert_with(|| watch::channel(None).0).clone()
    }
}

/// The part that a source subtask plays in a rebuild.
#[derive(Default)]
pub(crate) struct Pairing {
    /// Set if shadows follow this source.
    publisher: Option<MarkSender>,
    /// Set if this source is a shadow of another.
    follower: Option<Box<Follower>>,
    /// Whether the connector cannot stop within a split, as for files.
    reads_whole_splits: bool,
    /// Whether the source is a shadow, which keeps the job from finishing before the switch.
    pub(super) is_shadow: bool,
    /// Whether the job has a shadow.
    is_rebuilding: bool,
    /// Whether the source has the constant rows of a table in a group, which no snapshot of that table may lack.
    precedes_barriers: bool,
    /// Whether the source belongs to a version that reads only what a barrier needs.
    pub(super) holds_input: bool,
}

struct Follower {
    context: SourceContext,
    connectors: Option<Arc<dyn ConnectorFactory>>,
    marks: watch::Receiver<Option<Mark>>,
    /// The mark at which the current or last round ends.
    target: Option<Mark>,
    /// The indexes of the splits that have not reached the target.
    behind: BTreeSet<usize>,
    has_same_watermarks: bool,
    /// Whether the shadow reads the past input again.
    is_replay: bool,
}

impl Pairing {
    /// Finds the part of the source `uid`. For a follower, it changes `context` so that nothing is read before the first round.
    pub(crate) fn new(plan: &SubtaskPlan, uid: &str, context: &mut SourceContext) -> Self {
        let sources = plan.graph.operators.iter().filter_map(|operator| match &operator.spec {
            OperatorSpec::Source(spec) => Some((operator.uid.as_deref()?, spec)),
            _ => None,
        });
        let is_rebuilding = sources.clone().any(|(uid, _)| ShadowRole::parse(uid).is_some());
        let replay = context.spec.connector.kind.descriptor().replay;
        if replay == Replay::CurrentRows {
            // The connector keeps its readers in step.
            return Self { is_shadow: ShadowRole::parse(uid).is_some(), is_rebuilding, ..Self::default() };
        }
        let sources: BTreeMap<&str, &SourceSpec> = sources.collect();
        let is_followed =
            sources.keys().any(|other| ShadowRole::parse(other).is_some_and(|(_, original)| original == uid));
        let original = ShadowRole::parse(uid).map(|(_, original)| original);
        let follower = original.and_then(|original| sources.get_key_value(original)).map(|(original, spec)| {
            let mut marks = plan.source_marks.of(original, plan.id.index).subscribe();
            marks.mark_changed();
            context.spec.connector.set(&REPLAY, &());
            context.splits.iter_mut().for_each(|split| split.finished = true);
            let clock = |spec: &SourceSpec| spec.watermark.as_ref().map(|watermark| watermark.expr.text.clone());
            let has_same_watermarks = clock(spec) == clock(&context.spec);
            Box::new(Follower {
                context: context.clone(),
                connectors: None,
                marks,
                target: None,
                behind: BTreeSet::new(),
                has_same_watermarks,
                is_replay: ShadowRole::parse(uid).is_some_and(|(role, _)| role != ShadowRole::Next),
            })
        });
        Self {
            publisher: is_followed.then(|| plan.source_marks.of(uid, plan.id.index)),
            follower,
            reads_whole_splits: replay == Replay::WholeSplits,
            is_shadow: original.is_some(),
            is_rebuilding,
            precedes_barriers: plan.graph.options.table_group.is_some()
                && context.spec.connector.kind.descriptor().is_internal,
            holds_input: plan.graph.options.holds_input && original.is_none(),
        }
    }

    /// Returns whether a follower has finished its round.
    pub(super) fn awaits_mark(&self) -> bool {
        self.follower.as_ref().is_some_and(|follower| follower.behind.is_empty())
    }

    /// Waits for a mark that the follower has not seen. Cancel safe.
    pub(super) async fn next_mark(&mut self) -> ReaderEvent {
        if let Some(follower) = &mut self.follower
            && follower.marks.changed().await.is_ok()
        {
            return ReaderEvent::Mark;
        }
        // The old source has ended, so the attempt is about to be cancelled.
        std::future::pending().await
    }

    /// Returns whether silence may confirm an implausible timestamp. A follower is silent between its rounds, so the old
    /// source decides.
    pub(super) fn may_jump(&self) -> bool {
        let has_jumped = |mark: &Mark| mark.watermark.0 > plausible_until_ms();
        !self.holds_input && self.follower.as_ref().is_none_or(|it| it.target.as_ref().is_some_and(has_jumped))
    }

    /// Returns whether the current connector instance reads a split.
    pub(super) fn is_reading(&self, split: usize) -> bool {
        self.follower.as_ref().is_none_or(|follower| follower.behind.contains(&split))
    }

    /// Adds a temporary split to a follower's round, or removes it.
    pub(super) fn set_reading(&mut self, split: usize, is_reading: bool) {
        match &mut self.follower {
            Some(follower) if is_reading => follower.behind.extend([split]),
            Some(follower) => follower.behind.retain(|index| *index != split),
            None => {}
        }
    }
}

impl SourceReader {
    /// Gives the reader its part in a rebuild.
    pub(crate) fn paired(mut self, pairing: Pairing) -> Self {
        if pairing.follower.is_some() || pairing.holds_input {
            // A split that waits for the next round, or for the switch, is neither idle nor quiet.
            self.rules.idle_timeout = None;
            self.rules.max_lag = None;
            self.idle_guard = None;
        }
        if let Some(files) = &mut self.files {
            files.start(pairing.follower.is_some(), pairing.publisher.is_some());
        }
        self.pairing = pairing;
        // A barrier must know the files that are partly read, even if it precedes the start.
        self.assign_files(Instant::now());
        self.publish_mark(BarrierId(0));
        self
    }

    pub(crate) fn set_connectors(&mut self, connectors: Arc<dyn ConnectorFactory>) {
        if let Some(follower) = &mut self.pairing.follower {
            follower.connectors = Some(connectors);
        }
    }

    fn publish_mark(&self, barrier: BarrierId) {
        if let Some(publisher) = &self.pairing.publisher {
            let positions = self.positions().into_iter().map(|position| (position.split.clone(), position)).collect();
            let files = self.files.as_ref().and_then(Files::mark);
            publisher.send_replace(Some(Mark {
                barrier,
                positions,
                watermark: self.watermark,
                is_idle: self.idle,
                files,
            }));
        }
    }

    /// Returns the input that the reader has yet to read for a barrier, as when an update is rebuilding state.
    pub(crate) fn unread_input(&self, barrier: &Barrier) -> Option<Obstacle> {
        let Some(follower) = &self.pairing.follower else {
            if self.pairing.precedes_barriers && !self.ended {
                return Some(Obstacle::PartialBatch);
            }
            let is_within_split =
                || self.splits.iter().any(|split| !split.position.finished && split.position.offset > 0);
            let is_delayed = self.pairing.publisher.is_some() && self.pairing.reads_whole_splits && is_within_split();
            return is_delayed.then_some(Obstacle::ReplayMark);
        };
        let has_mark = follower.target.as_ref().is_some_and(|target| target.barrier >= barrier.id);
        match (follower.behind.is_empty(), has_mark) {
            _ if self.ended => None,
            (true, true) => None,
            (true, false) | (false, true) => Some(Obstacle::ReplayMark),
            (false, false) => Some(Obstacle::Replay),
        }
    }

    /// Queues a barrier. At one that pauses the job, a follower adopts the event time that idle splits gave the old source.
    pub(crate) fn queue_barrier(&mut self, barrier: Barrier, work: &mut VecDeque<Work>) {
        if self.pairing.is_rebuilding && matches!(barrier.purpose(), BarrierPurpose::Pause | BarrierPurpose::Suspend) {
            // Both versions must have the same event time at the switch.
            self.release_watermark(work);
        }
        self.files.iter_mut().for_each(|files| files.on_barrier(barrier.id));
        self.publish_mark(barrier.id);
        let mut is_idle = false;
        if let Some(Follower { target: Some(target), has_same_watermarks: true, .. }) = self.pairing.follower.as_deref()
            && barrier.purpose().stops_input()
            && !self.ended
            && !self.idle
        {
            self.watermark = self.watermark.max(target.watermark);
            work.push_back(Work::Watermark(self.watermark));
            is_idle = target.is_idle;
        }
        work.extend(is_idle.then_some(Work::Idle));
        work.push_back(Work::Barrier(AlignedBarrier::at_source(barrier)));
        work.extend(is_idle.then_some(Work::Watermark(self.watermark)));
    }

    /// Starts a round that ends at the newest mark.
    pub(super) fn begin_round(&mut self, now: Instant, work: &mut VecDeque<Work>) -> Result<()> {
        let Some(follower) = &mut self.pairing.follower else { return Ok(()) };
        let Some(mark) = follower.marks.borrow_and_update().clone() else { return Ok(()) };
        let mut context = follower.context.clone();
        let with_state = mark.positions.iter().filter(|(_, position)| !position.context.state.is_empty());
        let ends = with_state.map(|(split, position)| (split.clone(), position.context.state.clone()));
        context.spec.connector.set(&REPLAY_ENDS, &ends.collect());
        for (index, (split, round)) in self.splits.iter_mut().zip(&mut context.splits).enumerate() {
            let own = &mut split.position;
            let target = mark
                .positions
                .get(&own.split)
                .ok_or_else(|| Error::internal(format!("the old version does not read split {}", own.split)))?;
            *round = own.clone();
            if self.pairing.reads_whole_splits {
                round.finished |= !target.finished;
            } else if own.offset < target.offset {
                round.end = Some(target.offset);
            } else {
                round.finished = true;
                own.finished = target.finished;
            }
            if !round.finished {
                follower.behind.insert(index);
            }
            // The new connector instance starts without paused splits.
            split.set_paused(false, now);
            split.set_supply(if round.finished { Supply::Empty } else { Supply::Backlog }, now);
        }
        let mut has_files = false;
        if let Some((files, files_mark)) = self.files.as_mut().zip(mark.files.clone()) {
            // The new connector instance has no temporary splits.
            self.splits.truncate(files.first_index());
            let watermark_ms = follower.has_same_watermarks.then_some(mark.watermark.0);
            has_files = files.follow(files_mark, watermark_ms, follower.is_replay)?;
        }
        follower.target = Some(mark);
        if has_files || !follower.behind.is_empty() {
            let connectors =
                follower.connectors.as_ref().ok_or_else(|| Error::internal("a shadow source has no connectors"))?;
            self.source = connectors.source(context)?;
            self.request_samples(0);
        }
        self.advance_event_time(now, work);
        self.end_if_finished(work);
        Ok(())
    }

    /// Handles the events that concern a follower's round instead of its table. Returns `false` for any other event.
    pub(super) fn on_round_event(&mut self, event: &SourceEvent, now: Instant, work: &mut VecDeque<Work>) -> bool {
        let Some(follower) = &mut self.pairing.follower else { return false };
        let reached = match event {
            SourceEvent::Rows { .. } | SourceEvent::Sample { .. } => return false,
            SourceEvent::Backlog { .. } => return true,
            SourceEvent::SplitFinished { split } => follower.behind.take(split).into_iter().collect(),
            SourceEvent::End => std::mem::take(&mut follower.behind),
        };
        for index in reached {
            self.splits[index].set_supply(Supply::Empty, now);
            let own = &mut self.splits[index].position;
            if let Some(target) = follower.target.as_ref().and_then(|target| target.positions.get(&own.split)) {
                *own = SplitPosition { watermark_ms: own.watermark_ms, ..target.clone() };
            }
        }
        self.advance_event_time(now, work);
        self.end_if_finished(work);
        true
    }
}
