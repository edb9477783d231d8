//! Executes job attempts on this TaskManager: tracks which attempts run, and assigns them to threads.

pub(crate) mod attempt;
pub(crate) mod loads;
pub(crate) mod slots;
pub(crate) mod task;
pub(crate) mod tasks;
pub(crate) mod writers;
