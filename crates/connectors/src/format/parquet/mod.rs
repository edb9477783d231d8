//! The `parquet` format, which matches columns by name. The `parquet` crate reads and writes the files, and [`fit`]
//! converts their columns to the table's types.

mod calendar;
pub(crate) mod fit;
mod int96;
pub(crate) mod pruning;
pub(crate) mod read;
#[cfg(test)]
mod tests;
pub(crate) mod write;
