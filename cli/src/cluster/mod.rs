//! Manages a local cluster: a stream store, JobManagers and TaskManagers that run as separate processes and share one
//! directory.
//!
//! Invariant: a process is signalled only if both its id and its start time match the recorded ones, so an unrelated
//! process that reuses the id is never signalled.

pub(crate) mod file;
pub(crate) mod process;
pub(crate) mod security;
pub(crate) mod start;
pub(crate) mod stop;
