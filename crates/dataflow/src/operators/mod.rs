//! The operators that a job graph can contain, and their building blocks: `aggregate` for accumulators per key, and
//! `sorted` for the ordered rows of a key.

pub(crate) mod aggregate;
pub mod asynchronous;
pub(crate) mod bounded_keys;
pub mod calc;
pub(crate) mod call;
mod encoding;
pub mod group;
pub mod join;
pub mod local_aggregate;
pub mod lookup;
pub mod over;
pub mod pattern;
pub mod portion;
pub mod rank;
mod sorted;
pub(crate) mod temporal_filter;
pub mod ttl;
pub(crate) mod unnest;
pub(crate) mod user_function;
pub mod watermark;
#[cfg(test)]
mod wide_tests;
pub mod window;
