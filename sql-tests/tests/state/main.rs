//! Single stateful operators, planned from SQL and driven step by step: spilling, restores, and the memory and disk that they take.
//!
//! These tests have a program of their own because they count allocations.

#![expect(clippy::expect_used, clippy::panic, reason = "helpers of tests fail them by panicking")]

mod accounting;
mod harness;
mod restores;
mod spilled;
mod steady_state;
