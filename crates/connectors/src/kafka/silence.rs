//! Reports silent partitions in the log and in a metric.
//!
//! The watermark waits for every partition that is not idle, and by default partitions never become idle. The report
//! shows users which partitions keep their windows from firing.

use std::collections::BTreeMap;
use std::time::Duration;

use metrics::{Gauge, gauge};
use tokio::time::Instant;
use tracing::info;
use weir_kafka_client::TopicPartition;

/// A partition is reported after it has delivered no records for this long.
const NAMED_AFTER: Duration = Duration::from_secs(60);

/// Tracks when each partition last delivered records.
#[derive(Default)]
pub(super) struct Silence {
    since: BTreeMap<TopicPartition, Instant>,
    /// The partitions that were reported and are still silent.
    named: BTreeMap<TopicPartition, Named>,
}

/// Holds the `weir_source_silent` gauge of a partition at 1 until it is dropped.
struct Named(Gauge);

impl Named {
    fn new(table: &str, partition: &TopicPartition) -> Self {
        let gauge = gauge!("weir_source_silent", "table" => table.to_owned(), "split" => partition.to_string());
        gauge.set(1.0);
        Self(gauge)
    }
}

impl Drop for Named {
    fn drop(&mut self) {
        self.0.set(0.0);
    }
}

impl Silence {
    /// Restarts the timer of a partition that has delivered records or has just been assigned.
    pub(super) fn ends(&mut self, partition: &TopicPartition, now: Instant) {
        match self.since.get_mut(partition) {
            Some(since) => *since = now,
            None => {
                self.named.remove(partition);
                self.since.insert(partition.clone(), now);
            }
        }
    }

    /// Stops tracking a partition that is no longer read.
    pub(super) fn forget(&mut self, partition: &TopicPartition) {
        self.since.remove(partition);
        self.named.remove(partition);
    }

    /// Returns when the next partition is due to be reported.
    pub(super) fn due(&self) -> Option<Instant> {
        self.since.values().min().map(|since| *since + NAMED_AFTER)
    }

    /// Marks the partitions that are due as reported, and returns their names. A partition is reported once per period
    /// of silence.
    fn due_at(&mut self, table: &str, now: Instant) -> Vec<String> {
        let due: Vec<TopicPartition> = self
            .since
            .iter()
            .filter(|(_, since)| **since + NAMED_AFTER <= now)
            .map(|(partition, _)| partition.clone())
            .collect();
        for partition in &due {
            self.since.remove(partition);
            self.named.insert(partition.clone(), Named::new(table, partition));
        }
        due.iter().map(ToString::to_string).collect()
    }

    /// Reports the partitions that are due.
    pub(super) fn tell(&mut self, table: &str, now: Instant) {
        let partitions = self.due_at(table, now).join(", ");
        info!(
            table,
            %partitions,
            "no records for a minute: these partitions hold back the watermark until \
             'table.exec.source.idle-timeout' marks them idle, which is disabled by default"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_partition_is_reported_once_until_it_delivers_records() {
        let mut silence = Silence::default();
        let begin = Instant::now();
        let after = |seconds| begin + Duration::from_secs(seconds);
        let a = TopicPartition::new("t", 0);
        let b = TopicPartition::new("t", 1);
        assert_eq!(silence.due(), None);
        silence.ends(&a, begin);
        silence.ends(&b, begin);
        silence.ends(&b, after(30));
        assert_eq!(silence.due(), Some(after(60)));
        assert_eq!(silence.due_at("t", after(60)), ["t-0"]);
        assert_eq!(silence.due(), Some(after(90)));
        assert_eq!(Vec::from_iter(silence.named.keys()), [&a]);
        silence.ends(&a, after(70));
        assert!(silence.named.is_empty());
        assert_eq!(silence.due_at("t", after(200)), ["t-0", "t-1"]);
        assert_eq!(silence.due(), None);
    }
}
