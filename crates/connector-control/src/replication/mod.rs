//! The JobManager's part in replicating a database: it finds the tables, decides how a job follows their changes, and
//! creates and alters the targets. See [`weir_connector_kinds::replication`].

mod continuity;
mod cutover;
mod discovery;
mod evolution;
mod obstacles;
mod ownership;
mod source;
mod target_database;
mod target_lake;
mod target_system;
mod targets;
mod triggers;
mod types;
mod user_types;

pub use cutover::{CutoverStep, check_plan_is_current, cut_over, incomplete_targets};
pub use discovery::{SourceTables, discover};
pub use evolution::{Constraints, Evolution, evolve, updated_tables};
pub use obstacles::{Obstacles, all_problems};
pub use source::unpublish_unused;
pub use targets::{Preparation, check_not_prefilled, drop_retired, must_prune, prepare_targets, unfit_targets};
pub use triggers::{must_ignore_foreign_keys, must_skip_triggers};
