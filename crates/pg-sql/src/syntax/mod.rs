//! Parses queries.
