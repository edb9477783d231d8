//! Compares joins with a nested-loop join of the current rows, for arbitrary changes on either input, batch boundaries,
//! checkpoints, and restores at any parallelism.

mod bounded;
mod changing;
mod existence;
mod netting;
mod ranges;
mod subtasks;
