//! Partitions that bring nothing. Event time waits for each that is not idle, and by default none ever is: whoever wonders why windows do not end
//! finds in the log and in a metric for whom they wait.

use std::collections::BTreeMap;
use std::time::Duration;

use metrics::{Gauge, gauge};
use tokio::time::Instant;
use tracing::info;
use weir_kafka_client::TopicPartition;

/// A partition is named that has brought nothing for so long.
const NAMED_AFTER: Duration = Duration::from_secs(60);

/// When each partition has last brought something.
#[derive(Default)]
pub(super) struct Silence {
    since: BTreeMap<TopicPartition, Instant>,
    /// Those that were named, and have brought nothing since.
    named: BTreeMap<TopicPartition, Named>,
}

/// The metric of a partition is 1 for as long as this lives.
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
    /// A partition has brought records, or is read from now on.
    pub(super) fn ends(&mut self, partition: &TopicPartition, now: Instant) {
        match self.since.get_mut(partition) {
            Some(since) => *since = now,
            None => {
                self.named.remove(partition);
                self.since.insert(partition.clone(), now);
            }
        }
    }

    /// A partition is not read any more.
    pub(super) fn forget(&mut self, partition: &TopicPartition) {
        self.since.remove(partition);
        self.named.remove(partition);
    }

    /// When the next partition is to be named.
    pub(super) fn due(&self) -> Option<Instant> {
        self.since.values().min().map(|since| *since + NAMED_AFTER)
    }

    /// Those that are to be named now. They are once, until they have brought something again.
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

    /// Names them.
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
    fn a_silent_partition_is_named_once_until_it_brings_something() {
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
