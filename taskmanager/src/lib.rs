//! The TaskManager: runs subtasks of jobs in its slots, and moves their data to other TaskManagers.
//!
//! - [`agent`]: the session with the JobManager and the one loop through which everything passes;
//! - [`execution::tasks`]: which attempts run, and what commands count;
//! - [`execution::attempt`] and [`execution::slots`]: how subtasks are started, and on which threads they run;
//! - [`exchange`]: the data plane.
//!
//! Invariant: computing happens on the slots' threads and nowhere else, so that it never delays a heartbeat.

mod agent;
mod config;
mod daemon;
pub mod exchange;
mod execution;
mod fences;
mod results;
mod session;
mod telemetry;

pub use config::{Args, Config, ExchangeConfig, HttpConfig, JobManagerConfig, PROGRAM};
pub use daemon::{Listeners, run, start};
use execution::{attempt, loads, slots, tasks, writers};

#[cfg(test)]
mod tests;
