//! Conversions between wire and domain types, one module per message family.

mod access;
mod catalogue;
mod client;
pub mod control;
pub mod data;
mod declared;
pub mod deployment;
mod diagnosis;
pub mod diagnostics;
pub mod error;
mod event_time;
mod failure;
pub mod grants;
pub mod graph;
pub mod group;
mod input;
mod job_history;
mod refresh;
pub mod store;
pub mod transaction;
mod update;

use weir_types::{Error, Result};

/// Returns the value of a required field.
///
/// # Errors
/// `INVALID_ARGUMENT` if it is missing.
pub fn required<T>(what: &str, value: Option<T>) -> Result<T> {
    value.ok_or_else(|| Error::invalid(format!("the message is missing its {what}")))
}

/// Converts every element.
///
/// # Errors
/// The error of the first element that does not convert.
pub fn all<W, D: TryFrom<W, Error = Error>>(values: Vec<W>) -> Result<Vec<D>> {
    values.into_iter().map(D::try_from).collect()
}
