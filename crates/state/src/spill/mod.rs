//! Stores the state that does not fit into memory on the machine's local disk.
//!
//! When memory is low, an operator evicts all of its state. That state becomes a run, which is a file of entries sorted
//! by key hash. Each entry holds the rows of all tables for the keys with one hash. A key is loaded in full when it is
//! needed, and its updated state is written to a later run. Runs are merged as in a log-structured merge tree (O'Neil
//! et al., 1996). There are two exceptions for large keys. An [`ItemStore`] keeps their rows individually, and an
//! [`EntryStore`] keeps the views of accumulators entry by entry. A key that does not fit in memory can be scanned part by part.
//!
//! Runs are never synced and do not outlive the process. Durability comes from snapshots, which are written from the
//! runs.

mod batches;
mod cache;
mod disk;
mod entries;
mod eviction;
mod frozen;
mod items;
mod key_run;
mod map;
mod merge;
mod rows;
mod run;
mod tables;
#[cfg(test)]
mod tests;
mod timers;
mod unrestored;

pub use batches::{BatchFile, StoredBatch};
pub use cache::RestoreStores;
pub use disk::SpillDisk;
pub use entries::{EntryStore, EntryStores, Owner};
pub use eviction::Evicted;
pub(crate) use frozen::Destination;
pub use frozen::{FrozenSpill, write_spilled};
pub use items::{
    Bounds, EagerRows, ITEMIZED_ROWS_MIN, IndexEntries, IndexEntry, Item, ItemMerge, ItemStore, ItemTable, LoadCounts,
    MergedItems, OUTLINED_KEYS, Outline, RowLoader, RowOrder, Visit, WritePosition,
};
pub use map::{MapEntries, SpilledMap};
pub use merge::{Merge, Merged};
pub use tables::{Layout, Limits, Loaded, ScannedPart, SpilledTables, key_too_large};
pub use timers::Timer;
pub use unrestored::{StoredTables, UnrestoredKeys};
pub use weir_sorted_runs::Direction;
