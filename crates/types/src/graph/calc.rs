//! Filters and projections.

use serde::{Deserialize, Serialize};

/// A scalar expression over the input's columns, in the form in which it is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScalarExpr {
    /// The encoded expression; columns are referred to by name without a qualifier.
    pub bytes: Vec<u8>,
    /// The same as text, for `EXPLAIN` and messages.
    pub text: String,
}

/// A filter followed by a projection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CalcSpec {
    /// Rows for which this is not true are dropped.
    pub predicate: Option<ScalarExpr>,
    /// One expression per output column, in the order of the operator's schema.
    pub projection: Vec<ScalarExpr>,
}
