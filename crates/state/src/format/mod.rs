//! The on-disk format of snapshots: state files, their schemas, and the manifest.

mod admit;
pub(crate) mod block;
pub mod columns;
pub mod file;
pub mod in_flight;
pub mod manifest;
mod outline;
pub mod reader;
pub mod schema;
pub(crate) mod writer;
