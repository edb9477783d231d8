//! Attempts of jobs on this TaskManager: which of them run, and on which threads.

pub(crate) mod attempt;
pub(crate) mod loads;
pub(crate) mod slots;
pub(crate) mod tasks;
pub(crate) mod writers;
