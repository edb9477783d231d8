//! The state of a running operator: in-memory tables whose pages are shared with the snapshots that are being written.

mod arena;
pub(crate) mod changes;
pub mod expiry;
pub mod frozen;
pub mod key_hash;
pub mod keys;
pub mod memory;
pub mod nested;
pub mod pages;
pub mod rows;
mod tombstones;
pub mod values;
pub(crate) mod varint;
