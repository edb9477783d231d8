//! Deterministic simulations of the parts of Weir that must stay consistent under any failure.
//!
//! They run the production state machines on one thread in virtual time, and derive every random choice from one seed.
//! The crate contains only tests, and no other crate depends on it.
//!
//! - `raft` runs groups of the production member and log on faulty networks and disks.
//! - `cluster` runs JobManagers that gain and lose leadership, with the production metadata, coordinator, scheduler and
//!   reader groups, against fake TaskManagers, a fake store and a fake snapshot directory.
//!
//! `cargo xtask sim 100000` runs that many seeds of each simulation. A failure prints its seed and a trace of events.
//! `WEIR_SIMULATION_SEED=7 cargo test -p weir-simulation` replays that seed exactly.

#[cfg(test)]
mod cluster;
#[cfg(test)]
mod disk;
#[cfg(test)]
mod network;
#[cfg(test)]
mod raft;
#[cfg(test)]
mod random;
#[cfg(test)]
mod seeds;
