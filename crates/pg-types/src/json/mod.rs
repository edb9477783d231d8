//! JSON.

use crate::Registry;

pub(crate) fn register(_registry: &mut Registry) {}

/// Placeholder.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Json(i64);

impl Json {
    /// Returns the approximate memory of the value.
    pub fn size_bytes(&self) -> usize { 0 }
}
