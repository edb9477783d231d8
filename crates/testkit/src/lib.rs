//! Helpers that the tests and benchmarks of several crates share. Production code never depends on this crate.

pub mod configuration;
pub mod database;
pub mod disk;
pub mod duckdb;
pub mod external;
pub mod functions;
pub mod http_service;
pub mod iceberg;
pub mod issuer;
pub mod kafka;
pub mod kill;
pub mod network;
pub mod object_store;
pub mod port;
pub mod programs;
pub mod registry;
pub mod search;
pub mod size;
pub mod skips;
