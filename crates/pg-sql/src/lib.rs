//! Parses, binds, optimises and executes queries in PostgreSQL's dialect.
//!
//! Invariant: the binder alone decides the types and the meaning of a query. Its plan has every cast and overload, and
//! later stages change only how the rows are computed. No part of the syntax tree is silently ignored.
//!
//! The modules below are layered: each imports only from those listed before it.

pub mod bind;
pub mod execute;
pub mod optimize;
pub mod plan;
pub mod scale;
pub mod syntax;
