//! Weir as its users run it: real processes, real kills, exact results.

#![expect(clippy::expect_used, clippy::panic, reason = "helpers of tests fail them by panicking")]

mod access;
mod commands;
mod failures;
mod jobmanagers;
mod manual;
mod released;
mod results;
mod snapshots;
mod support;
mod tls;
