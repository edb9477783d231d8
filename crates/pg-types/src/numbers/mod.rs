//! Numbers.

use crate::Registry;

pub(crate) fn register(_registry: &mut Registry) {}

/// Placeholder.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Numeric(i64);

impl Numeric {
    /// Returns the memory that the value occupies outside its own size.
    pub fn heap_bytes(&self) -> usize { 0 }
}
