//! End-to-end tests that run Weir as real processes, kill them, and check for exact results.

#![expect(clippy::expect_used, clippy::panic, reason = "helpers of tests fail them by panicking")]

mod access;
mod commands;
mod dbt;
mod failures;
mod iceberg;
mod jdbc;
mod jobmanagers;
mod manual;
mod materialized;
mod python;
mod query_changes;
mod released;
mod results;
mod snapshots;
mod support;
mod tls;
mod tutorial;
mod user_functions;
mod workers;
