//! Weir's shared domain types: typed ids, key ranges, stream cuts, errors, job graphs, connector descriptors, snapshots
//! and quotas.
//!
//! This crate performs no I/O, reads no clock and uses no randomness, so every other crate can depend on it.

pub mod access;
pub mod annotations;
pub mod artifact;
pub mod autoscaler;
pub mod backoff;
pub mod changelog;
pub mod connector;
pub mod control;
pub mod copy;
pub mod dead_letters;
pub mod debloat;
pub mod declared;
pub mod deployment;
pub mod error;
pub mod event;
pub mod event_time;
pub mod failed_rows;
pub mod function;
pub mod graph;
pub mod group;
pub mod ids;
pub mod index;
pub mod input;
pub mod job;
pub mod key_range;
pub mod listing;
pub mod load;
pub mod location;
pub mod log_epochs;
pub mod materialized;
pub mod migration;
pub mod options;
pub mod output;
pub mod partition;
pub mod quota;
pub mod refresh;
pub mod release;
pub mod restart;
pub mod restore;
pub mod retention;
pub mod snapshot;
pub mod spelling;
pub mod split_state;
pub mod splits;
pub mod store;
pub mod stream;
pub mod subscription;
pub mod time;
pub mod transaction;
pub mod units;
pub mod update;
pub mod version;
pub mod writable;

pub use error::{Code, Error, Result};
