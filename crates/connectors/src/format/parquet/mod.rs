//! The `parquet` format, which matches columns by name. The `parquet` crate reads and writes the files, and [`fit`]
//! converts their columns to the table's types.

mod batches;
mod calendar;
mod codecs;
mod encodings;
mod expansion;
pub(crate) mod fit;
mod input;
mod int96;
#[cfg(test)]
mod limit_tests;
mod page_header;
mod page_limits;
pub(crate) mod pruning;
pub(crate) mod read;
#[cfg(test)]
mod tests;
pub(crate) mod write;
