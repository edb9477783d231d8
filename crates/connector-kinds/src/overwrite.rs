//! The mark by which the planner asks a sink to replace the contents of its table.

/// The internal sink option that `INSERT OVERWRITE` sets to `true`. Table definitions cannot set it.
pub const OVERWRITE: &str = "$overwrite";
