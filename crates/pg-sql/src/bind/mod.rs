//! Resolves the names and types of a query.
