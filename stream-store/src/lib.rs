//! Weir's stream store: partitioned, durable streams and their reader groups.
//!
//! [`Store`] embeds the store as a library, and [`server`] exposes it over gRPC. The gRPC [`client`] is in a separate
//! crate, `weir-store-client`, together with the formats that both sides share: [`block`], [`frame`] and
//! [`arrow_block`]. Acknowledged records are not lost, and records are never skipped silently.

pub mod clock;
pub mod config;
pub mod disk;
#[doc(hidden)] // The pure state machine of reader groups, for the simulation; it is no part of the library's promises.
pub mod group;
mod partition;
mod quota;
pub mod server;
mod store;
mod stream;

pub use config::StoreConfig;
pub use store::{Frames, Store};
pub use weir_store_client as client;
pub use weir_store_client::{MAX_BLOCK_BYTES, Record, RecordBlock, RecordBlockBuilder, Records};
pub use weir_store_client::{arrow_block, block, frame};
