//! Compares the operators that store whole rows with naive computations over the current rows, for arbitrary changes,
//! batch boundaries, checkpoints and restores.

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
