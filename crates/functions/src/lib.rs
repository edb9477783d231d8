//! SQL functions with Flink's names, types and results. The planner and the runtime share one registry of them.
//!
//! Invariant: this build can evaluate every function that a job graph refers to, with the semantics that it had when
//! the job was planned. The planner writes only expressions that [`codec`] can decode. All functions operate on whole
//! columns, and their errors name the offending value.

pub mod budget;
pub mod calendar;
pub mod codec;
pub mod definition;
pub mod failure;
pub mod nulls;
pub mod pattern;
pub mod postgres;
pub mod registry;
pub mod scan;
pub mod shape;
pub mod time;
pub mod types;
pub mod user;

mod bound;
mod coalesce;
mod expression;
mod legacy;
mod literal;
mod operators;
mod scalar;
pub mod simplify;

pub use bound::{bounded, value_bytes};
pub use coalesce::CoalesceExpr;
pub use codec::{EXPRESSION_VERSION, decode_expr, encode_expr, evaluate};
pub use operators::negated;
pub use registry::registry;
pub use scalar::cast::to_text;
pub use scalar::decimal::read as read_decimal;
pub use scalar::json::check_path as check_json_path;
pub use scalar::maps::multiset_type;
pub use scalar::nested::fields_of;
pub use scalar::percentile::{PERCENTILE, percentile_ranks};
pub use scalar::regular::check as check_regex;
pub use scalar::time_text::check_pattern as check_time_pattern;
pub use scalar::watermark::{at_watermark, reads_watermark};
pub use scalar::words::like_pattern;
