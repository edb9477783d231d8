//! The types of the stream store's API: stream options, partitions, pins, transactions and producer stamps.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::access::Secret;
use crate::error::{Error, Result};
use crate::ids::{Epoch, PartitionId, PinHolder, ProducerId, StoreId, TransactionId, TransactionNumber};
use crate::log_epochs::LogEpochs;
use crate::stream::{Offset, StreamCut, StreamName};

/// The connection details of the store that holds a job's streams.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreAddress {
    /// `host:port`, or a URI.
    pub address: String,
    /// The expected store id, so that a different store at the same address is not used. `None` accepts any store.
    pub id: Option<StoreId>,
    /// The token with which the job authenticates, or `None` if security is disabled.
    #[serde(skip)]
    pub token: Option<Secret>,
}

/// How the records of a stream are stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecordFormat {
    /// Bytes with an optional key and event time.
    #[default]
    Bytes,
    /// Arrow record batches of the stream's schema; a record is a row.
    Arrow,
}

impl fmt::Display for RecordFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RecordFormat::Bytes => "bytes",
            RecordFormat::Arrow => "arrow",
        })
    }
}

impl FromStr for RecordFormat {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self> {
        match name {
            "bytes" => Ok(RecordFormat::Bytes),
            "arrow" => Ok(RecordFormat::Arrow),
            _ => Err(Error::invalid(format!("{name:?} is not a record format")).with_hint("Use 'bytes' or 'arrow'.")),
        }
    }
}

/// The durability guarantee of an acknowledged append.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Durability {
    /// The record is fsynced and survives a power failure.
    #[default]
    Fsync,
    /// The record survives a crash of the store's process, but not of the machine. It is in the page cache and is
    /// synced in the background.
    Os,
}

impl fmt::Display for Durability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Durability::Fsync => "fsync",
            Durability::Os => "os",
        })
    }
}

impl FromStr for Durability {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self> {
        match name {
            "fsync" => Ok(Durability::Fsync),
            "os" => Ok(Durability::Os),
            _ => Err(Error::invalid(format!("{name:?} is not a durability level")).with_hint("Use 'fsync' or 'os'.")),
        }
    }
}

/// The retention limits of a partition. Whole segments are deleted, oldest first, and never beyond a pin. `None` means
/// no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Retention {
    /// The maximum size of a partition in bytes.
    pub max_bytes: Option<u64>,
    /// The maximum time since a segment's last append, in milliseconds.
    pub max_age_ms: Option<u64>,
    /// Whether the newest record of each key is kept beyond the limits. Without limits, only those records are kept.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub compact: bool,
}

impl Retention {
    /// Returns whether there is a limit on the size or the age.
    pub fn is_limited(self) -> bool {
        self.max_bytes.is_some() || self.max_age_ms.is_some()
    }
}

/// The options of a stream. Only its retention can be changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamOptions {
    /// Number of partitions, at least one.
    pub partitions: u32,
    /// The record format.
    #[serde(default)]
    pub format: RecordFormat,
    /// The durability of acknowledged appends.
    #[serde(default)]
    pub durability: Durability,
    /// The retention limits.
    #[serde(default)]
    pub retention: Retention,
    /// With [`RecordFormat::Arrow`]: the schema as an encapsulated Arrow IPC schema message.
    #[serde(default)]
    pub arrow_schema: Option<Vec<u8>>,
}

impl StreamOptions {
    /// Returns the default options for `partitions` partitions: the bytes format, fsync durability and unlimited
    /// retention.
    pub fn new(partitions: u32) -> Self {
        Self {
            partitions,
            format: RecordFormat::Bytes,
            durability: Durability::Fsync,
            retention: Retention::default(),
            arrow_schema: None,
        }
    }
}

/// The current state of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionInfo {
    /// The partition's number.
    pub partition: PartitionId,
    /// The oldest offset that can be read.
    pub head: Offset,
    /// The offset that the next record will get; everything below it is durable as the stream's options promise.
    pub end: Offset,
    /// The limit for readers with committed isolation (Kafka's last stable offset): the first record of an undecided
    /// transaction, or else the end.
    pub stable_end: Offset,
    /// The offset before which compaction may have removed records.
    #[serde(default)]
    pub compacted_before: Offset,
    /// Bytes on disk.
    pub bytes: u64,
    /// The number of segment files.
    pub segments: u32,
    /// The greatest event time of any record kept, in milliseconds since the epoch.
    pub max_event_time_ms: Option<i64>,
    /// The reason why the partition rejects appends, if it does: corruption or a failed fsync.
    pub fault: Option<String>,
    /// The epochs of the positions from `head` to `end`.
    #[serde(skip)]
    pub epochs: LogEpochs,
}

/// The current state of a stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamInfo {
    /// The stream's full name.
    pub name: StreamName,
    /// The current options.
    pub options: StreamOptions,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created_at_ms: u64,
    /// Its partitions, in order.
    pub partitions: Vec<PartitionInfo>,
}

impl StreamInfo {
    /// Returns the oldest readable offset of every partition.
    pub fn heads(&self) -> StreamCut {
        StreamCut(self.partitions.iter().map(|p| (p.partition, p.head)).collect())
    }

    /// Returns the end of every partition, for a bounded read of the current contents.
    pub fn ends(&self) -> StreamCut {
        StreamCut(self.partitions.iter().map(|p| (p.partition, p.end)).collect())
    }

    /// Returns the offsets up to which a reader with `isolation` can currently read without waiting.
    pub fn readable_ends(&self, isolation: Isolation) -> StreamCut {
        match isolation {
            Isolation::Committed => StreamCut(self.partitions.iter().map(|p| (p.partition, p.stable_end)).collect()),
            Isolation::Uncommitted => self.ends(),
        }
    }
}

/// A named hold that protects the records at or after its cut from truncation, unless the truncation is forced. Pins
/// outlive reader groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pin {
    /// The holder, which has at most one pin per stream.
    pub holder: PinHolder,
    /// The offsets from which the stream must stay readable.
    pub cut: StreamCut,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created_at_ms: u64,
    /// The time at which a forced truncation broke the pin, in milliseconds since the Unix epoch, or `None` if the pin
    /// is intact. A broken pin retains no records and is kept only to inform its holder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broken_at_ms: Option<u64>,
    /// For the pin of a snapshot, its job and its owner, which errors name.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub origin: String,
}

impl Pin {
    /// Returns the holder with its origin, if that is known.
    pub fn describe_holder(&self) -> String {
        if self.origin.is_empty() { self.holder.to_string() } else { format!("{} ({})", self.holder, self.origin) }
    }

    /// Returns whether the pin is intact.
    pub fn holds(&self) -> bool {
        self.broken_at_ms.is_none()
    }
}

/// The amount of data that a pin retains, from its cut to the end of the stream. Zero for a broken pin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinHold {
    /// The number of retained records.
    pub records: u64,
    /// The size on disk of the segments that contain these records. Segments are only deleted whole.
    pub bytes: u64,
}

/// The result of a truncation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TruncateReport {
    /// The oldest readable offset of every partition after the truncation.
    pub heads: StreamCut,
    /// The pins that a forced truncation has broken. They remain as broken pins until their holders remove them.
    pub overrun: Vec<Pin>,
}

/// A reader's isolation level. Records outside of transactions count as committed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Isolation {
    /// Only committed records, in order. The reader waits at the first record of an undecided transaction.
    #[default]
    Committed,
    /// All records in the log, including aborted ones.
    Uncommitted,
}

impl fmt::Display for Isolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Isolation::Committed => "committed",
            Isolation::Uncommitted => "uncommitted",
        })
    }
}

impl FromStr for Isolation {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self> {
        match name {
            "committed" => Ok(Isolation::Committed),
            "uncommitted" => Ok(Isolation::Uncommitted),
            _ => Err(Error::invalid(format!("{name:?} is not an isolation level"))
                .with_hint("Use 'committed' or 'uncommitted'.")),
        }
    }
}

/// The state of a transaction. `Committed` and `Aborted` are final.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TransactionState {
    /// The transaction accepts appends until its lease expires.
    Open,
    /// The records are durable, and the transaction waits indefinitely for a commit or an abort.
    Prepared,
    /// The records are visible to all readers.
    Committed,
    /// Readers with committed isolation never see the records.
    Aborted {
        /// The cause of the abort.
        reason: String,
    },
}

impl TransactionState {
    /// Whether it is committed or aborted.
    pub fn is_decided(&self) -> bool {
        matches!(self, TransactionState::Committed | TransactionState::Aborted { .. })
    }
}

impl fmt::Display for TransactionState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            TransactionState::Open => "open",
            TransactionState::Prepared => "prepared",
            TransactionState::Committed => "committed",
            TransactionState::Aborted { .. } => "aborted",
        })
    }
}

/// The parameters for beginning a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionSpec {
    /// The transaction's id, which must be unique among the transactions that the stream retains.
    pub id: TransactionId,
    /// The only producer that may append to it, subject to the stream's fences.
    pub producer: ProducerId,
    /// The producer's epoch.
    pub epoch: Epoch,
    /// The lease in milliseconds. An open transaction is aborted if it is not renewed within this time.
    pub lease_ms: u64,
}

/// An idempotent decision for all transactions of a producer family. It does not list individual transactions.
///
/// The family consists of the producer named `family` and all producers whose names start with `<family>.`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FamilyDecision {
    /// The family's name.
    pub family: ProducerId,
    /// An epoch and a mark. Commits the transactions that producers of this epoch, or of older unfenced epochs, have
    /// prepared with this mark or a lower one.
    pub commit: Option<(Epoch, u64)>,
    /// After the commit, fences the epochs below this one and aborts their open and prepared transactions.
    pub below: Option<Epoch>,
}

/// The result of a [`FamilyDecision`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FamilyDecided {
    /// The number of transactions that were committed.
    pub committed: u64,
    /// The number of transactions that were aborted.
    pub aborted: u64,
}

/// The current state of a transaction, which can span any number of partitions of one stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionInfo {
    /// The parameters with which the transaction began.
    pub spec: TransactionSpec,
    /// The number with which the transaction's appends are tagged.
    pub number: TransactionNumber,
    /// The transaction's state.
    pub state: TransactionState,
    /// The mark with which the transaction was prepared, if the producer gave one.
    pub mark: Option<u64>,
    /// The start time, in milliseconds since the Unix epoch.
    pub began_at_ms: u64,
    /// The transaction's first offset in each partition in which it has records and is still undecided.
    pub begins: StreamCut,
}

/// Identifies an append by an idempotent producer. Sequence numbers count blocks per partition and start at 0 in each
/// epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerStamp {
    /// The producer's id.
    pub producer: ProducerId,
    /// The producer's epoch. A partition rejects epochs below the highest that it has seen.
    pub epoch: Epoch,
    /// The block's sequence number.
    pub sequence: u64,
    /// The transaction that the block belongs to, if any.
    pub transaction: Option<TransactionNumber>,
}

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Appended {
    /// The offset of the block's first record.
    pub base_offset: Offset,
    /// Whether the block had already been appended. `base_offset` then refers to the original append.
    pub duplicate: bool,
}
