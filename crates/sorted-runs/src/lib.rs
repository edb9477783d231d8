//! Sorted runs: immutable files of byte keys and values, in the order of the keys.
//!
//! A [`Sorter`] or a [`RunWriter`] writes a [`Run`]. A [`Cursor`] reads one run in either direction, and a [`Merge`] reads
//! several. Keys may repeat, and the caller decides what the entries of one key mean.
//!
//! Invariants:
//!
//! - Every byte is checked before it is used. Damage is an error of the kind `InvalidData`, and never a wrong entry.
//! - One [`Cache`] bounds the pages and the file descriptors of any number of runs. A miss only costs time.
//! - Runs are not synced. They hold copies and temporary data, so a damaged one deletes its file, and its owner writes it
//!   again.

mod cache;
mod cursor;
mod filter;
mod merge;
mod page;
mod run;
mod sort;
#[cfg(test)]
mod tests;
mod writer;

pub use cache::Cache;
pub use cursor::{Cursor, Direction};
pub use filter::KeyHash;
pub use merge::Merge;
pub use page::Entry;
pub use run::Run;
pub use sort::Sorter;
pub use writer::{RunOptions, RunWriter};
