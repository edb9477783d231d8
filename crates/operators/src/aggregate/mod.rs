//! Code that window aggregates and updating aggregates share: planning keys and calls, storing groups by slot, building
//! result columns, and writing snapshots.

pub(crate) mod accumulator;
pub(crate) mod bands;
pub(crate) mod chains;
pub(crate) mod chunks;
pub(crate) mod distinct;
pub(crate) mod exact_sum;
mod grown;
pub(crate) mod items;
pub(crate) mod list;
pub(crate) mod names;
pub(crate) mod partials;
mod places;
pub(crate) mod plan;
pub(crate) mod positions;
pub(crate) mod ranked;
pub(crate) mod remainders;
pub(crate) mod result_columns;
pub(crate) mod rows;
pub(crate) mod state;
pub mod summary;
pub(crate) mod table;
pub mod user;
pub(crate) mod variance;
pub(crate) mod views;
