//! An asynchronous Kafka client for tokio. It supports TLS and SASL, reading from explicit offsets, and writing with or
//! without transactions. A transaction can be committed or aborted by another process.
//!
//! A [`Client`] is cheap to clone. It connects on first use, reconnects when a connection is lost, and tracks partition
//! leaders. While no broker is reachable, its calls fail with the retryable code `UNAVAILABLE`. A [`Reader`] and a
//! [`Producer`] retry automatically and resume without duplicates or gaps.
//!
//! ```no_run
//! # async fn example() -> weir_types::Result<()> {
//! use std::collections::BTreeMap;
//!
//! use weir_kafka_client::{Client, Config, NewRecord, OffsetAt, Producer, Reader, TopicPartition};
//!
//! let properties = BTreeMap::from([("bootstrap.servers".to_owned(), "127.0.0.1:9092".to_owned())]);
//! let client = Client::new(Config::from_properties(&properties)?);
//!
//! let mut producer = Producer::open(&client).await?;
//! producer.begin("example-1").await?;
//! producer.send(&NewRecord { topic: "clicks", key: Some(b"ann"), value: Some(b"{}"), ..NewRecord::default() }).await?;
//! if let Some(prepared) = producer.prepare().await? {
//!     // This may be done by another process, after any crash, and more than once.
//!     client.end(&prepared, true).await?;
//! }
//!
//! let partitions = [TopicPartition::new("clicks", 0)];
//! let mut reader = Reader::new(&client);
//! for (partition, offset) in client.offsets(&partitions, OffsetAt::Earliest).await? {
//!     reader.add(partition, offset);
//! }
//! let batch = reader.next().await?;
//! for record in batch.records() {
//!     println!("{}: {:?}", record.offset, record.value);
//! }
//! # Ok(())
//! # }
//! ```

mod answers;
mod client;
mod cluster;
pub mod config;
mod connection;
mod failure;
mod fenced;
mod group;
mod leaders;
mod producer;
mod reader;
mod records;
#[cfg(test)]
mod tests;
mod topic;
mod transactions;
mod wire;

pub use client::Client;
pub use config::Config;
pub use producer::{NewRecord, Producer, RejectedRecord, partition_of};
pub use reader::{Batch, Ends, Loss, LossKind, Position, Reader};
pub use records::{Headers, Record, TimestampType};
pub use topic::{NewTopic, OffsetAt, Topic, TopicId, TopicPartition};
pub use transactions::{OpenTransaction, Outcome, Prepared, Stage};
