//! The use of an index by a plan.

use std::fmt;
use std::sync::Arc;

use weir_pg_catalog::Index;
use weir_pg_types::Comparison;

use super::Expr;

/// An index in a plan. References are equal if they share the index.
#[derive(Clone)]
pub struct IndexRef(pub Arc<dyn Index>);

impl PartialEq for IndexRef {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl fmt::Debug for IndexRef {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.layout().fmt(formatter)
    }
}

/// The part of an index that is read.
#[derive(Clone, Debug, PartialEq)]
pub struct IndexAccess {
    /// The index.
    pub index: IndexRef,
    /// The rows that are read satisfy one of these conditions.
    pub conditions: Vec<KeyCondition>,
    /// The direction, if later operators rely on the order.
    pub direction: Option<ScanDirection>,
    /// The approximate number of rows that satisfy the conditions.
    pub rows: f64,
}

/// The direction in which an index is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanDirection {
    /// In the order of the index.
    Forward,
    /// In the reverse order.
    Backward,
}

/// A condition on the first columns of an index. Its expressions do not depend on the table's rows.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct KeyCondition {
    /// For each of the first columns, an array of the values that it may have, or `None` if it must be NULL.
    pub prefix: Vec<Option<Expr>>,
    /// The inequalities of the next column with values.
    pub bounds: Vec<(Comparison, Expr)>,
    /// Whether the next column must not be NULL, which any bound also implies.
    pub excludes_null: bool,
}

impl IndexAccess {
    /// Returns whether only whole keys of a unique index are read.
    pub fn is_key_lookup(&self) -> bool {
        let layout = self.index.0.layout();
        layout.is_unique && self.conditions.iter().all(|condition| condition.prefix.len() == layout.columns.len())
    }
}
