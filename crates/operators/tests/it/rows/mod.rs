//! Compares the operators that store whole rows with naive computations over the current rows, for arbitrary changes,
//! batch boundaries, checkpoints and restores.

mod frames;
mod harness;
mod over;
mod patterns;
mod plain;
mod rank;
