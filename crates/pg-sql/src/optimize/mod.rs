//! Chooses how a query is computed.

use weir_pg_types::{Context, Datum};

use crate::plan::{ColumnId, Query, Relation};

/// A query with the values of its parameters, ready for one execution.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The rows.
    pub root: Relation,
    /// The columns of the result.
    pub output: Vec<ColumnId>,
}

impl Plan {
    /// Optimises a query. This evaluates its constant expressions, which can take long unless [`is_simple`] holds.
    pub fn new(query: &Query, _parameters: &[Datum], _context: &Context) -> Self {
        Self { root: query.root.clone(), output: query.output.iter().map(|column| column.id).collect() }
    }

    /// Returns whether the plan only looks up a few keys and does little work on their rows.
    pub fn is_trivial(&self) -> bool {
        false
    }

    /// Returns the lines of `EXPLAIN`.
    pub fn explain(&self) -> Vec<String> {
        Vec::new()
    }
}

/// Returns whether a query is small and calls no function that can take long, so that [`Plan::new`] is quick.
pub fn is_simple(_query: &Query) -> bool {
    false
}
