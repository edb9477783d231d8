//! A test harness that runs a cluster of real processes on random ports. Tests can kill and restart the processes, and
//! use them through the CLI and the API.
//!
//! Every wait has a deadline. A failing test prints the logs of all processes.

#![expect(
    clippy::expect_used,
    clippy::panic,
    reason = "every function is a part of some test and fails it by panicking"
)]

pub mod api;
pub mod client;
pub mod cluster;
pub mod hosts;
pub mod jobs;
pub mod kafka;
pub mod linearizability;
pub mod oracle;
pub mod polling;
pub mod proxy;
pub mod random;
pub mod snapshot_storage;
pub mod transcript;
pub mod workload;
