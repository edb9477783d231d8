//! The runtime that drives operators: the task loop of a subtask, the channels and input gates between subtasks, and
//! their shared memory budget.

mod admission;
pub mod backlogs;
pub mod chain;
pub mod channel;
mod destination;
pub mod exchange;
mod failed_rows;
pub mod grants;
mod handover;
pub mod in_flight;
pub mod input_gate;
pub(crate) mod isolation;
mod key_sampler;
pub(crate) mod load;
mod lookup_space;
pub mod memory;
pub mod metrics;
mod migration;
mod overtaking;
pub mod packs;
pub mod plan;
mod plausibility;
pub mod source_reader;
pub mod spill;
mod split_metrics;
pub mod subtask;
pub(crate) mod undo_log;
mod written_keys;
