//! The tokio client of Weir's stream store, and the formats that it shares with the store.
//!
//! A [`StoreClient`] is cheap to clone. It connects on first use and reconnects after a lost connection. While the
//! store is unreachable, calls fail with the retryable error `UNAVAILABLE`. [`Producer`] and [`Reader`] retry
//! automatically and resume without duplicates or gaps, so a restart of the store only pauses them.
//!
//! ```no_run
//! # async fn example() -> weir_types::Result<()> {
//! use weir_store_client::{Producer, ProducerOptions, Reader, ReaderOptions, StoreClient};
//! use weir_types::store::StreamOptions;
//!
//! let client = StoreClient::connect("127.0.0.1:6124")?;
//! let stream = "shop/clicks".parse()?;
//! client.create_stream(&stream, &StreamOptions::new(4), true).await?;
//!
//! let mut producer = Producer::open(&client, &stream, ProducerOptions::default()).await?;
//! producer.send(Some(b"ann"), br#"{"page":"/"}"#, Some(1_700_000_000_000)).await?;
//! producer.flush().await?;
//!
//! // A bounded read: from the heads to the ends as of now.
//! let info = client.describe_stream(&stream).await?;
//! let options = ReaderOptions { until: Some(info.ends()), ..ReaderOptions::default() };
//! let mut reader = Reader::open(&client, &stream, info.heads(), options);
//! while let Some(block) = reader.next().await? {
//!     for record in block.records()? {
//!         println!("{:?}: {:?}", record.key, record.value);
//!     }
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Records are sent and stored in [`RecordBlock`]s, which are built with [`RecordBlockBuilder`] or, for streams of
//! Arrow rows, with [`arrow_block`]. The store itself is in the crate `weir-stream-store` and can also be embedded.

pub mod arrow_block;
pub mod block;
mod client;
pub mod frame;
mod groups;
mod json;
mod producer;
mod reader;
mod resumable;
pub mod table_records;
mod transactions;
pub mod wire;

pub use block::{MAX_BLOCK_BYTES, Record, RecordBlock, RecordBlockBuilder, Records};
pub use client::StoreClient;
pub use groups::{GroupWatch, MemberWatch};
pub use json::json_member;
pub use producer::{Producer, ProducerOptions, partition_of};
pub use reader::{ReadBlock, Reader, ReaderOptions, Step};
pub use resumable::{ResumableProducer, patiently};
pub use transactions::LiveTransaction;
