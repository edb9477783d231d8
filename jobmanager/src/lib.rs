//! The JobManager, which handles client requests, schedules jobs, coordinates snapshots and stores the cluster's
//! metadata.
//!
//! All decisions are made by the pure state machines in `weir-coordination`, and this crate performs their I/O. One
//! loop ([`leader`]) passes events to them, executes the resulting effects, and reports the outcomes as further events.
//! RPC handlers only convert requests into events. Durable state is committed to the replicated log before it becomes
//! visible.

// The proof that the future of an update is `Send` descends through the types of several RPC clients.
#![recursion_limit = "256"]

pub mod config;
pub mod daemon;

mod access;
mod artifacts;
mod changelogs;
mod cluster;
mod dashboard;
mod disconnect;
mod event;
mod explain;
mod handle;
mod http;
mod inputs;
mod leader;
mod planning;
mod planning_queue;
mod query_server;
mod rpc;
mod schedule;
mod snapshots;
mod tables;
