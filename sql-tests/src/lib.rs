//! Runs whole scripts in one process for tests, with the real planner, subtasks, channels, connectors and snapshot
//! files, but without a JobManager or a network.
//!
//! The crate also contains the Nexmark suite, with independent computations of its results.
//!
//! ```ignore
//! let written = job::run(script, &[Leg::killed_at(2, 3_000).with_checkpoints(&[1_000, 2_000]), Leg::to_the_end(3)])?;
//! assert_eq!(written.table("out")?.folded()?, expected);
//! ```

pub mod cases;
mod connectors;
pub mod job;
pub mod nexmark;
pub mod rows;
pub mod tpc;
