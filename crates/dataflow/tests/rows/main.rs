//! Operators that keep whole rows, against naive computations over the rows that are there: any changes, any cut into
//! batches, any checkpoint, any restore.

#[cfg(test)]
mod frames;
#[cfg(test)]
mod harness;
#[cfg(test)]
mod over;
#[cfg(test)]
mod patterns;
#[cfg(test)]
mod plain;
#[cfg(test)]
mod rank;
#[cfg(test)]
#[path = "../snapshots/mod.rs"]
mod snapshots;
