//! Code that the harnesses share: startup and cleanup, process statistics from the kernel, and result files.

pub mod harness;
pub mod measure;
pub mod peer;
pub mod subtasks;
