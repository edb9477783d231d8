//! Parses, binds, optimises and executes queries in PostgreSQL's dialect.
//!
//! Invariant: the binder alone decides the types and the meaning of a query. Its plan has every cast and overload, and
//! later stages change only how the rows are computed. No part of the syntax tree is silently ignored.
//!
//! The modules below are layered: each imports only from those listed before it.

// The typed plan, which the binder creates and the later layers consume.
pub mod plan;

// The fixed scales of numeric results, for clients and columns that need one.
pub mod scale;

// Parsing.
pub mod syntax;

// Resolves names, types and overloads.
pub mod bind;

// Chooses the order and the algorithms of operators.
pub mod optimize;

// Computes the rows.
pub mod execute;
