//! What drives operators: a subtask's task loop, the channels and gates between subtasks, and the memory that all of them share.

pub mod chain;
pub mod channel;
pub mod exchange;
pub mod grants;
pub mod input_gate;
pub mod late;
pub mod memory;
pub mod metrics;
pub mod plan;
pub mod source_reader;
pub mod spill;
mod split_metrics;
pub mod subtask;
