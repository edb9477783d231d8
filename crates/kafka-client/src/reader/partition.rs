//! The state of one partition in a reader: which request it needs next, and what follows from each outcome. There is no I/O here.
//!
//! Records are fetched only at a position that is known to be in the leader's log. For example, a reader is at offset 200 and the
//! last batch had epoch 0. The leader dies, and a replica that only has 100 records is elected in epoch 1. The reader asks it where
//! epoch 0 ends, gets 100, and reports the truncation instead of skipping the new records at offsets 100 to 199 (KIP-320).

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;
use tracing::{debug, info};
use weir_types::{Code, Error};

use super::chunk::Chunk;
use super::fetch::{Outcome, Step, Wanted};
use super::{Ends, LossKind, Position};
use crate::config::Config;
use crate::leaders::Leader;
use crate::topic::TopicPartition;

/// Brokers learn of a new topic at different times, so a topic counts as deleted only after it was unknown for this long.
const DELETED_AFTER: Duration = Duration::from_secs(15);
/// For the same reason, a topic counts as re-created only after it had another id for this long.
const RECREATED_AFTER: Duration = Duration::from_secs(2);
/// A partition is stalled if its requests have failed for this long. An ordinary election is shorter.
const FAILING_MAX: Duration = Duration::from_secs(5);
/// A partition is also stalled if a request has had no response for this long, in addition to `fetch.max.wait.ms`.
const UNANSWERED_MAX: Duration = Duration::from_secs(15);

/// A partition that a reader reads.
#[derive(Debug)]
pub(super) struct PartitionState {
    partition: TopicPartition,
    /// Changes whenever requests in flight become obsolete.
    generation: u64,
    /// The position after the records that were returned.
    pub(super) returned: Position,
    /// The position after the records that were fetched.
    fetched: Position,
    /// The epoch of the leader that has confirmed `fetched`.
    validated_in: Option<i32>,
    pub(super) chunks: VecDeque<Chunk>,
    /// The minimum size of a fetch. It grows to fit a larger batch.
    fetch_bytes: i32,
    pub(super) is_requested: bool,
    pub(super) is_paused: bool,
    /// Whether the partition is in the reader's ready queue.
    pub(super) is_ready: bool,
    /// The offset and ends that the caller received last.
    pub(super) told: Option<(i64, Ends)>,
    /// Whether reading has stopped because of an error.
    pub(super) is_stopped: bool,
    /// The error that stopped reading, kept until the caller receives it.
    pub(super) failure: Option<(Option<LossKind>, Error)>,
    pub(super) not_before: Option<Instant>,
    /// The start of the previous request, if it fetched all readable records.
    pub(super) caught_up_at: Option<Instant>,
    outage: Option<Outage>,
    /// A loss that may still turn out to be stale metadata, and when it was first seen.
    suspected: Option<(LossKind, Instant)>,
    was_deleted: bool,
}

/// The requests since the last successful fetch.
#[derive(Debug)]
struct Outage {
    since: Instant,
    failures: u32,
    last_error: Option<Error>,
}

impl PartitionState {
    pub(super) fn new(partition: TopicPartition, generation: u64, from: Position, config: &Config) -> Self {
        Self {
            partition,
            generation,
            returned: from,
            fetched: from,
            validated_in: None,
            chunks: VecDeque::new(),
            fetch_bytes: config.fetch.partition_bytes,
            is_requested: false,
            is_paused: false,
            is_ready: false,
            told: None,
            is_stopped: false,
            failure: None,
            not_before: None,
            caught_up_at: None,
            outage: None,
            suspected: None,
            was_deleted: false,
        }
    }

    pub(super) fn buffered_bytes(&self) -> usize {
        self.chunks.iter().map(Chunk::len).sum()
    }

    /// Drops the records that were fetched ahead, and any request in flight, which would leave a gap.
    pub(super) fn rewind(&mut self, generation: u64) {
        self.chunks.clear();
        self.fetched = self.returned;
        self.validated_in = None;
        self.generation = generation;
        self.is_requested = false;
        self.caught_up_at = None;
        self.outage = None;
    }

    /// Returns the next request, or `None` if the leader's metadata contradicts the position and must be looked up again.
    pub(super) fn next_step(&mut self, leader: Option<Leader>, now: Instant, config: &Config) -> Option<Step> {
        let Some(leader) = leader else { return Some(Step::FindLeaders) };
        let Position { offset, leader_epoch, topic_id, .. } = self.fetched;
        let is_same_topic = topic_id.zip(leader.topic_id).map(|(ours, theirs)| ours == theirs);
        let epochs = leader_epoch.zip(leader.epoch);
        let is_epoch_lower = epochs.is_some_and(|(ours, theirs)| theirs < ours);
        let grace = match is_same_topic {
            Some(false) => RECREATED_AFTER,
            None if self.was_deleted => Duration::ZERO,
            // Without topic ids, a re-created topic differs from stale metadata only in how long the lower epoch
            // persists.
            None if is_epoch_lower => DELETED_AFTER,
            Some(true) if is_epoch_lower => {
                let message = format!("the broker reports an outdated leader of {}", self.partition);
                self.retry(Error::unavailable(message), now, config);
                return None;
            }
            _ => {
                let has_new_leader = epochs.is_some_and(|(ours, theirs)| theirs > ours);
                let must_validate = has_new_leader && self.validated_in != leader.epoch;
                return Some(if must_validate { Step::Validate(leader.broker) } else { Step::Fetch(leader.broker) });
            }
        };
        let message = format!("topic '{}' was deleted and created again", self.partition.topic);
        let detail = format!("Offset {offset} of {} belongs to the deleted topic.", self.partition);
        self.suspect(
            LossKind::Recreated,
            grace,
            Error::new(Code::OffsetTruncated, message).with_detail(detail),
            now,
            config,
        );
        None
    }

    /// Notes that a request starts, and returns the partition's part of it.
    pub(super) fn request(&mut self, leader: Option<Leader>, now: Instant) -> Wanted {
        self.is_requested = true;
        self.outage.get_or_insert(Outage { since: now, failures: 0, last_error: None });
        let partition = self.partition.clone();
        Wanted { partition, generation: self.generation, from: self.fetched, leader, bytes: self.fetch_bytes }
    }

    pub(super) fn awaits(&self, wanted: &Wanted) -> bool {
        self.generation == wanted.generation
    }

    /// Applies the outcome of a request.
    pub(super) fn complete(&mut self, wanted: &Wanted, outcome: Outcome, now: Instant, config: &Config) {
        self.is_requested = false;
        self.not_before = None;
        // A response ends an outage unless requests have failed since the last fetch.
        self.outage.take_if(|outage| outage.last_error.is_none() && !matches!(outcome, Outcome::Failed(_)));
        match outcome {
            Outcome::LeaderFound => {}
            Outcome::Validated => self.validated_in = wanted.leader.and_then(|leader| leader.epoch),
            Outcome::Records(chunk) => {
                self.validated_in = wanted.leader.and_then(|leader| leader.epoch);
                self.outage = None;
                self.suspected = None;
                self.was_deleted = false;
                self.fetch_bytes = self.fetch_bytes.max(chunk.needs().unwrap_or(0));
                self.fetched = chunk.end();
                self.chunks.push_back(chunk);
            }
            Outcome::Lost(kind, error) => self.stop(Some(kind), error),
            Outcome::Failed(error) if error.code == Code::NotFound => {
                self.suspect(LossKind::Deleted, DELETED_AFTER, error, now, config);
            }
            Outcome::Failed(error) if error.code.is_retryable() => {
                self.suspected = None;
                self.retry(error, now, config);
            }
            Outcome::Failed(error) => self.stop(None, error),
        }
    }

    /// Returns why the partition cannot be fetched, if that has lasted long enough to tell the user.
    pub(super) fn stall(&mut self, now: Instant, config: &Config) -> Option<Error> {
        if self.is_paused {
            return None;
        }
        let outage = self.outage.as_ref()?;
        let elapsed = now.saturating_duration_since(outage.since);
        let reason = match &outage.last_error {
            Some(error) if elapsed >= FAILING_MAX => error.clone(),
            None if elapsed >= UNANSWERED_MAX + config.fetch.max_wait => {
                Error::unavailable("the broker does not respond")
            }
            _ => return None,
        };
        // The next successful fetch yields a batch even without records, so that the caller learns of the recovery.
        self.told = None;
        Some(reason)
    }

    fn suspect(&mut self, kind: LossKind, grace: Duration, error: Error, now: Instant, config: &Config) {
        let since = match self.suspected {
            Some((suspected, since)) if suspected == kind => since,
            _ => now,
        };
        self.suspected = Some((kind, since));
        if now < since + grace {
            self.retry(error, now, config);
        } else {
            self.stop(Some(kind), error);
        }
    }

    /// Schedules the next request with exponential backoff.
    fn retry(&mut self, error: Error, now: Instant, config: &Config) {
        debug!(partition = %self.partition, %error, "retrying a partition");
        let outage = self.outage.get_or_insert(Outage { since: now, failures: 0, last_error: None });
        let first = config.patience.backoff_min;
        let pause = first.saturating_mul(1 << outage.failures.min(16)).min(config.patience.backoff_max.max(first));
        outage.failures = outage.failures.saturating_add(1);
        outage.last_error = Some(error);
        self.not_before = Some(now + pause);
    }

    fn stop(&mut self, loss: Option<LossKind>, error: Error) {
        if !self.was_deleted {
            info!(partition = %self.partition, %error, "stopped reading a partition");
        }
        self.was_deleted = loss == Some(LossKind::Deleted);
        self.is_stopped = true;
        self.outage = None;
        self.told = None;
        self.failure = Some((loss, error));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topic::TopicId;

    fn config() -> Config {
        Config::from_properties(&[("bootstrap.servers".to_owned(), "127.0.0.1:1".to_owned())].into()).unwrap()
    }

    /// Returns a partition whose position has leader epoch 3 and this topic id. An id of 0 means no topic id.
    fn partition(id: u8) -> PartitionState {
        let from = Position { leader_epoch: Some(3), topic_id: TopicId::new([id; 16]), ..Position::at(10) };
        PartitionState::new(TopicPartition::new("t", 0), 0, from, &config())
    }

    fn leader(id: u8, epoch: i32) -> Option<Leader> {
        Some(Leader { broker: 1, epoch: Some(epoch), topic_id: TopicId::new([id; 16]) })
    }

    fn fail(state: &mut PartitionState, error: Error, now: Instant) {
        let wanted = state.request(None, now);
        state.complete(&wanted, Outcome::Failed(error), now, &config());
    }

    fn loss(state: &PartitionState) -> Option<LossKind> {
        state.failure.as_ref()?.0
    }

    #[test]
    fn a_position_is_validated_once_for_each_new_leader() {
        let mut state = partition(1);
        let now = Instant::now();
        assert_eq!(state.next_step(leader(1, 3), now, &config()), Some(Step::Fetch(1)));
        assert_eq!(state.next_step(leader(1, 4), now, &config()), Some(Step::Validate(1)));
        let wanted = state.request(leader(1, 4), now);
        state.complete(&wanted, Outcome::Validated, now, &config());
        assert_eq!(state.next_step(leader(1, 4), now, &config()), Some(Step::Fetch(1)));
        assert_eq!(state.next_step(leader(1, 5), now, &config()), Some(Step::Validate(1)));
    }

    #[test]
    fn contradicting_metadata_is_a_loss_only_if_it_lasts_and_cannot_be_stale() {
        let start = Instant::now();
        for (id, reported, expected) in [
            (1, leader(2, 3), Some(LossKind::Recreated)),
            (0, leader(0, 2), Some(LossKind::Recreated)),
            (1, leader(1, 2), None),
        ] {
            let mut state = partition(id);
            assert_eq!((state.next_step(reported, start, &config()), loss(&state)), (None, None));
            assert_eq!((state.next_step(reported, start + DELETED_AFTER, &config()), loss(&state)), (None, expected));
        }
    }

    #[test]
    fn a_deleted_topic_without_an_id_is_a_new_one_when_it_returns() {
        let mut state = partition(0);
        let start = Instant::now();
        fail(&mut state, Error::not_found("unknown topic"), start);
        assert_eq!(loss(&state), None);
        fail(&mut state, Error::not_found("unknown topic"), start + DELETED_AFTER);
        assert_eq!(loss(&state), Some(LossKind::Deleted));
        assert_eq!(state.next_step(leader(0, 3), start + DELETED_AFTER, &config()), None);
        assert_eq!(loss(&state), Some(LossKind::Recreated));
    }

    #[test]
    fn failures_back_off_and_become_a_stall() {
        let mut state = partition(1);
        let start = Instant::now();
        let pauses = [(); 6].map(|()| {
            fail(&mut state, Error::unavailable("lost"), start);
            (state.not_before.unwrap() - start).as_millis()
        });
        assert_eq!(pauses, [100, 200, 400, 800, 1000, 1000]);
        assert_eq!(state.stall(start + FAILING_MAX / 2, &config()), None);
        assert_eq!(state.stall(start + FAILING_MAX, &config()), Some(Error::unavailable("lost")));
    }
}
