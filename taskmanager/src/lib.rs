//! The TaskManager, which runs the subtasks of jobs in its slots and exchanges their data with other TaskManagers.
//!
//! - [`agent`] has the session with the JobManager, and the control loop that handles all events.
//! - [`execution::tasks`] tracks the running attempts and decides which commands are valid.
//! - [`execution::attempt`] and [`execution::slots`] start subtasks and provide their threads.
//! - [`exchange`] is the data plane.
//!
//! Invariant: computation runs only on the slots' threads, so it never delays a heartbeat.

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
