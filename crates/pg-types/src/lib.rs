//! PostgreSQL's types and values, with their input and output formats, casts, operators and functions.
//!
//! Each family of types adds its definitions to one [`Registry`], as PostgreSQL's own do to its system catalogs.
//!
//! Invariant: a definition that has a name of PostgreSQL gives PostgreSQL's result or SQLSTATE, under the collation
//! `pg_c_utf8`. The tests call every definition in the registry and compare it with a real server.

mod context;
mod datum;
mod error;
mod function;
mod registry;
mod types;

pub mod arrays;
pub mod arrow;
pub mod cast;
mod comparisons;
pub mod io;
pub mod json;
pub mod numbers;
mod objects;
pub mod resolve;
pub mod strings;
pub mod time;

pub use comparisons::{greatest, least};
pub use context::{Context, IntervalStyle, ObjectNames};
pub use datum::{Array, Datum, Dimension, VALUE_BYTES_MAX, check_size};
pub use error::{Error, Result, SqlState};
pub use function::{Accumulator, Body, Call, Comparison, Function, Param, Values, Volatility, WindowKind, params};
pub use registry::{CastContext, CastRule, Codec, Registry, registry};
pub use types::{Category, Field, Modifier, Scalar, Type, TypeEntry};
