//! Computes the rows of a query.
