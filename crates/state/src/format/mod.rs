//! What lies on disk, byte by byte: state files, their schemas, and the manifest that makes a snapshot of them.

mod admit;
pub(crate) mod block;
pub mod columns;
pub mod file;
pub mod manifest;
mod outline;
pub mod reader;
pub mod schema;
pub(crate) mod writer;
