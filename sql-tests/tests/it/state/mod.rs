//! Tests of single stateful operators that are planned from SQL and driven step by step. They cover spilling, restores,
//! and the use of memory and disk.

mod accounting;
mod appends;
mod bounded_keys;
mod distinct_frames;
mod expired_keys;
mod expiry;
mod functions;
mod harness;
mod large_keys;
mod pipeline;
mod restores;
mod spilled;
mod steady_state;
mod temporal_filters;
