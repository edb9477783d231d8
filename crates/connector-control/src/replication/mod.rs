//! The JobManager's part in replicating a database: it finds the tables, decides how a job follows their changes, and
//! creates and alters the targets. See [`weir_connector_kinds::replication`].

mod discovery;
mod evolution;
mod source;
mod target_database;
mod targets;
mod types;

pub use discovery::{SourceTables, discover};
pub use evolution::{Evolution, NewTables, evolve, updated_tables};
pub use source::unpublish_keyless;
pub use targets::{drop_retired, prepare_targets};
