//! Types that identify topics, partitions and offsets.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use weir_types::Error;

/// A partition of a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The zero-based partition number.
    pub partition: i32,
}

impl TopicPartition {
    /// Creates a partition identifier from a topic name and a partition number.
    pub fn new(topic: impl Into<Arc<str>>, partition: i32) -> Self {
        Self { topic: topic.into(), partition }
    }
}

/// Formats the partition as Kafka's tools do: `clicks-3`.
impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// The id that distinguishes a topic from an earlier one of the same name (KIP-516).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TopicId([u8; 16]);

impl TopicId {
    /// Returns `None` for zeros, which a broker sends for a topic without an id.
    pub(crate) fn new(bytes: [u8; 16]) -> Option<Self> {
        (bytes != [0; 16]).then_some(Self(bytes))
    }

    pub(crate) fn to_bytes(self) -> [u8; 16] {
        self.0
    }
}

/// Formats the id in base64, as Kafka's tools do.
impl fmt::Display for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&URL_SAFE_NO_PAD.encode(self.0))
    }
}

impl FromStr for TopicId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok().and_then(|bytes| bytes.try_into().ok());
        bytes.and_then(Self::new).ok_or_else(|| Error::invalid(format!("{text:?} is not a Kafka topic id")))
    }
}

/// The description of an existing topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// The topic name.
    pub name: Arc<str>,
    /// The topic id, or `None` before Kafka 2.8.
    pub id: Option<TopicId>,
    /// The number of partitions, which may grow over time.
    pub partitions: i32,
}

impl Topic {
    /// Returns all partitions of the topic.
    pub fn partitions(&self) -> impl Iterator<Item = TopicPartition> + use<'_> {
        (0..self.partitions).map(|partition| TopicPartition { topic: Arc::clone(&self.name), partition })
    }
}

/// A topic to be created.
#[derive(Clone, Debug)]
pub struct NewTopic<'a> {
    /// The topic name.
    pub name: &'a str,
    /// The number of partitions, or `None` for the broker's default.
    pub partitions: Option<i32>,
    /// The replication factor, or `None` for the broker's default.
    pub replicas: Option<i16>,
    /// Topic settings, such as `cleanup.policy`.
    pub settings: &'a [(&'a str, &'a str)],
}

impl<'a> NewTopic<'a> {
    /// Describes a topic with the given partition count and the broker's defaults for everything else.
    pub fn new(name: &'a str, partitions: i32) -> Self {
        Self { name, partitions: Some(partitions), replicas: None, settings: &[] }
    }
}

/// A logical position in a partition that can be resolved to an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetAt {
    /// The oldest retained record.
    Earliest,
    /// After the last record. With `isolation.level=read_committed`, this is the last stable offset.
    Latest,
    /// After the last record, including those of open transactions, at any isolation level.
    HighWatermark,
    /// The first record at or after this timestamp, in milliseconds since the epoch, or the high watermark if there is
    /// none.
    Timestamp(i64),
}
