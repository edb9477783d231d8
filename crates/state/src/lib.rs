//! State tables, snapshot files and manifests, restore.
//!
//! - `tables`: the state of a running operator, in memory;
//! - `format`: the files and manifests of snapshots, as `docs/internals/state-format.md` specifies them;
//! - `snapshot`: how state gets into them, and back;
//! - `spill`: state that memory has no room for.
//!
//! Invariant: a snapshot's synchronous part copies handles, never rows; whatever is named by a manifest is on disk,
//! checksummed, and was written once.

pub mod footprint;
mod format;
mod snapshot;
pub mod spill;
mod tables;

pub use format::file::{self, delete_files, write_tables, write_tables_while};
pub use format::reader::{self, FileReader};
pub use format::{columns, manifest, schema};
pub use snapshot::budget::{Budgeted, Unlimited, WriteBudget};
pub use snapshot::copies::{self, LocalCopies};
pub use snapshot::horizon::Horizon;
pub use snapshot::merge::{self, TableReader};
pub use snapshot::restore::{self, RestoredRows, StateReader, read_state};
pub use snapshot::runs::{self, Increment, Runs, write_increment, write_spilled_increment};
pub use snapshot::store::{self, LocalDirectory, open_directory, open_store};
pub use snapshot::verify;
pub use tables::changes::Since;
pub use tables::frozen::{self, FrozenTable};
pub use tables::{expiry, key_hash, keys, memory, nested, pages, rows, values};
