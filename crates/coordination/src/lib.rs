//! The JobManager's decision logic as pure state machines: snapshot coordination, subtask scheduling, liveness tracking
//! and replicated metadata.
//!
//! This crate never awaits, reads a clock or generates a random number. The time and new ids are passed as arguments,
//! and side effects are returned as actions for the caller's I/O layer to execute.

pub mod autoscaler;
pub mod checkpoint;
mod deadlines;
pub mod diagnosis;
pub mod leader;
pub mod liveness;
pub mod metadata;
pub mod restore;
pub mod scheduler;
pub mod slots;
pub mod update;
mod watched;
