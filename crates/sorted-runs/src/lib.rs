//! Sorted runs: immutable files of byte keys and values, in the order of the keys. They hold spilled state, the query server's
//! copies of tables, and the key indexes of Iceberg tables.
//!
//! A [`Sorter`] or a [`RunWriter`] writes a [`Run`]. A [`Cursor`] reads one run in either direction, a [`Merge`] reads several,
//! and [`Run::find`] looks up many keys at once. Keys may repeat, and the caller decides what the entries of one key mean.
//!
//! Invariants:
//!
//! - Every byte is checked before it is used. Damage is an error, and never a wrong entry.
//! - Memory only saves time. One [`Cache`] bounds the pages and the file descriptors of any number of runs, and [`shrink`] bounds
//!   their indexes and filters.
//! - Runs are not synced. They hold copies and temporary data, which their owner can write again.

mod cache;
mod cursor;
mod file;
mod filter;
mod index;
mod key;
mod lookup;
mod memory;
mod merge;
mod page;
mod reader;
mod run;
mod sort;
#[cfg(test)]
mod tests;
mod writer;

pub use cache::Cache;
pub use cursor::{Cursor, Direction};
pub use file::RunOptions;
pub use filter::{Filter, KeyHash};
pub use key::compare_keys;
pub use memory::shrink;
pub use merge::Merge;
pub use page::Entry;
pub use run::{Run, Storage};
pub use sort::Sorter;
pub use writer::{Geometry, RunWriter};
