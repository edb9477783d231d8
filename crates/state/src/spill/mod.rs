//! State that memory has no room for, on the machine's own disk.
//!
//! An operator that is short of memory gives up all that it holds. That becomes a run: a file of entries sorted by key hash, each
//! with the rows that the keys of one hash have in all tables. A key comes back whole when it is needed, and goes into a later run
//! as whatever it has become. Runs are merged as in a log-structured merge tree (O'Neil et al., 1996).
//!
//! Nothing here outlives the process, or is ever synced: snapshots are what is durable, and they are written from the runs.

mod disk;
mod eviction;
mod filter;
mod frozen;
mod merge;
mod rows;
mod run;
mod tables;
#[cfg(test)]
mod tests;
mod timers;
mod unrestored;

pub use disk::SpillDisk;
pub use eviction::Evicted;
pub(crate) use frozen::Destination;
pub use frozen::{FrozenSpill, write_spilled};
pub use merge::{Merge, Merged};
pub use tables::{Layout, Limits, Loaded, SpilledTables, key_too_large};
pub use timers::Timer;
pub use unrestored::{StoredTables, UnrestoredKeys};
