//! Tests the behaviour and output of `weir` commands, and the servers' signal handling.

mod apply;
mod autoscaling;
mod cancels;
mod command_line;
mod diagnosis;
mod file_queries;
mod identity;
mod local_cluster;
mod prompt;
mod refusals;
mod script_tests;
mod signals;
mod version;
