//! The operators that a job graph can contain, and the contract through which the runtime in `weir-dataflow` drives them.
//!
//! An operator is synchronous and works on batches. It knows nothing about channels, barriers, slots or files.
//!
//! - [`operator`], [`element`], [`partial_keys`] and [`scan`] define the contract.
//! - `aggregate` has the accumulators per key, and `sorted` the ordered rows of a key. Several operators share them.
//! - Most other modules implement one kind of operator.

pub mod aggregate;
pub mod asynchronous;
pub mod bounded_keys;
pub mod calc;
pub mod call;
pub mod clock;
pub mod conversion;
pub mod dead_letters;
pub mod element;
mod encoding;
pub mod group;
pub mod join;
pub mod late;
pub mod local_aggregate;
pub mod lookup;
pub mod operator;
pub mod over;
pub mod paged_rows;
pub mod partial_keys;
pub mod pattern;
pub mod portion;
pub mod rank;
mod repetition;
pub mod scan;
pub mod select;
mod sorted;
pub mod temporal_filter;
pub mod testing;
pub mod ttl;
pub mod unnest;
pub mod user_function;
pub mod warnings;
pub mod watermark;
#[cfg(test)]
mod wide_tests;
pub mod window;
