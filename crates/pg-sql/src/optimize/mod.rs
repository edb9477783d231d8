//! Chooses how a query is computed.
