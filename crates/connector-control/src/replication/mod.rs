//! The JobManager's part in replicating a database: it finds the tables, decides how a job follows their changes, and
//! creates and alters the targets. See [`weir_connector_kinds::replication`].

mod column_changes;
mod continuity;
mod cutover;
mod discovery;
mod evolution;
mod inherited_rules;
mod obstacles;
mod ownership;
mod parked_targets;
mod source;
mod target_database;
mod target_lake;
mod target_rules;
mod target_system;
mod targets;
mod types;
mod user_types;

pub use cutover::{CutoverOptions, CutoverStep, check_plan_is_current, cut_over, incomplete_targets};
pub use discovery::{SourceTables, discover};
pub use evolution::{Constraints, Evolution, evolve, updated_tables};
pub use inherited_rules::{AddedRules, ReplicaOptions, added_rules, replica_options};
pub use obstacles::{Obstacles, all_problems};
pub use parked_targets::retry_parked_targets;
pub use source::unpublish_unused;
pub use targets::{Preparation, check_not_prefilled, drop_retired, must_prune, prepare_targets, unfit_targets};
