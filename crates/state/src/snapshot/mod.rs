//! Writes frozen tables to the files of a snapshot, and restores operator state from those files at any parallelism.

pub(crate) mod budget;
mod compaction;
pub mod copies;
pub(crate) mod expired;
pub(crate) mod gather;
pub(crate) mod horizon;
pub mod merge;
pub mod pack;
pub mod restore;
pub(crate) mod row_writer;
pub mod runs;
pub(crate) mod sort;
pub mod store;
pub mod verify;
