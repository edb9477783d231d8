//! Estimates when `retention.ms` lets the brokers delete the records that a snapshot has not read.
//!
//! Brokers map times to offsets but not the reverse. The age of the oldest unread record is therefore found by bisecting
//! the retention period, which needs no fetch however many partitions there are. The estimate errs on the early side.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::{Instant, timeout_at};
use weir_kafka_client::{Client, OffsetAt, TopicPartition};
use weir_types::time::Millis;

/// The number of bisection steps, which gives a precision of 1/256 of the retention period.
const STEPS: u32 = 8;
/// The time for all estimates of one check. They are optional, and must not keep a loss from being reported.
const TIMEOUT: Duration = Duration::from_secs(8);

type Offsets = BTreeMap<TopicPartition, i64>;

/// Estimates the expiry of several snapshots, which share the brokers' responses.
pub(super) struct ExpiryEstimator<'a> {
    client: &'a Client,
    now_ms: u64,
    deadline: Instant,
    retentions: BTreeMap<String, Option<u64>>,
    /// The first offsets at or after each time.
    offsets_at: BTreeMap<u64, Offsets>,
}

impl<'a> ExpiryEstimator<'a> {
    pub(super) fn new(client: &'a Client) -> Self {
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        Self {
            client,
            now_ms,
            deadline: Instant::now() + TIMEOUT,
            retentions: BTreeMap::new(),
            offsets_at: BTreeMap::new(),
        }
    }

    /// Returns when the first of the records at `unread` may be deleted, or `None` if never or if that is unknown.
    pub(super) async fn estimate(&mut self, unread: Offsets) -> Option<Millis> {
        timeout_at(self.deadline, Box::pin(self.earliest_expiry(unread))).await.ok()?
    }

    async fn earliest_expiry(&mut self, unread: Offsets) -> Option<Millis> {
        let mut by_retention: BTreeMap<u64, Offsets> = BTreeMap::new();
        for (partition, offset) in unread {
            let retention = match self.retentions.entry(partition.topic.to_string()) {
                Entry::Occupied(known) => *known.get(),
                Entry::Vacant(unknown) => *unknown.insert(self.client.retention_ms(&partition.topic).await.ok()?),
            };
            // A period that reaches back before 1970 is a common way to write "forever".
            if let Some(retention) = retention.filter(|retention| *retention < self.now_ms) {
                by_retention.entry(retention).or_default().insert(partition, offset);
            }
        }
        let mut expiries = Vec::new();
        for (retention, unread) in by_retention {
            let mut written_after = self.now_ms - retention;
            for step in 1..=STEPS {
                let time = written_after + (retention >> step);
                if self.are_written_after(&unread, time).await? {
                    written_after = time;
                }
            }
            expiries.push(Millis(written_after + retention));
        }
        expiries.into_iter().min()
    }

    async fn are_written_after(&mut self, unread: &Offsets, time: u64) -> Option<bool> {
        let known = self.offsets_at.entry(time).or_default();
        let unknown: Vec<_> = unread.keys().filter(|partition| !known.contains_key(*partition)).cloned().collect();
        if !unknown.is_empty() {
            known.extend(self.client.offsets(&unknown, OffsetAt::Timestamp(time as i64)).await.ok()?);
        }
        Some(unread.iter().all(|(partition, offset)| known.get(partition).is_some_and(|first| first <= offset)))
    }
}
