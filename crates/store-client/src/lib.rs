//! The client of Weir's stream store for tokio programs, and the formats that it shares with the store.
//!
//! A [`StoreClient`] is cheap to clone and connects when it is first used, and again whenever the connection was lost;
//! while the store cannot be reached, calls fail with `UNAVAILABLE`, which is worth a retry. [`Producer`] and [`Reader`]
//! do that by themselves and go on without duplicates or gaps: a restart of the store costs them a pause.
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
//! Records travel and lie in [`RecordBlock`]s, which are built with [`RecordBlockBuilder`] or, for streams of Arrow rows,
//! with [`arrow_block`]. The store itself, which can also be embedded, is the crate `weir-stream-store`.

pub mod arrow_block;
pub mod block;
mod client;
pub mod frame;
mod groups;
mod json;
mod producer;
mod reader;
mod resumable;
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
