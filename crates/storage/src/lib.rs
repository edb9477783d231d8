//! Files in local directories and in object stores, behind one blocking interface: [`Storage`].
//!
//! Requests to object stores run on a runtime that belongs to this crate, so computation cannot starve them, and any
//! thread may wait for them. They use the outbound connections of `weir-net`, and obey its host policy.

mod clients;
mod config;
mod failure;
mod identity;
mod local;
mod objects;
mod profiles;
mod reader;
mod regions;
mod requests;
mod storage;
#[cfg(test)]
mod tests;
mod threads;
mod transport;
mod upload;
mod writer;

pub use bytes::Bytes;
pub use weir_types::location::Location;

pub use self::config::{StorageConfig, configure};
pub use self::failure::io_error;
pub use self::identity::{AwsKeys, CloudIdentity};
pub use self::reader::{FileReader, ReadObserver};
pub use self::storage::{Created, FileInfo, Listing, Storage};
pub use self::threads::concurrently;
pub use self::upload::UPLOAD_SUFFIX;
pub use self::writer::FileWriter;
