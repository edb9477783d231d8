//! Compares joins with a nested-loop join of the current rows, for arbitrary changes on either input, batch boundaries,
//! checkpoints, and restores at any parallelism.

#[cfg(test)]
mod bounded;
#[cfg(test)]
mod changing;
#[cfg(test)]
mod netting;
#[cfg(test)]
mod ranges;
#[cfg(test)]
#[path = "../snapshots/mod.rs"]
mod snapshots;
#[cfg(test)]
mod subtasks;
