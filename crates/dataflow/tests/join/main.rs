//! Joins against nested loops over the rows that are there: any changes on either side, any cut into batches, any checkpoint,
//! any restore at any parallelism.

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
