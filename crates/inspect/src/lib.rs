//! Inspects snapshots. It needs only their files, not a running job or cluster.
//!
//! All reads are streaming. Reading a table keeps one block of each of its files in memory, and a query spills to disk
//! when it exceeds its memory budget. File contents are validated before they are used. Damage ends a command with an
//! error that names the file and the offset.

pub mod diff;
mod engine;
pub mod export;
mod groups;
pub mod names;
pub mod query;
mod restrictions;
pub mod row_hashes;
mod simplify;
pub mod snapshot;
pub mod summary;
mod system;
pub mod table;

pub use snapshot::Snapshot;
pub use table::Table;
pub use weir_state::verify::{Damage, Report};
