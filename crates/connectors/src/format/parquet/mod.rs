//! The `parquet` format, which matches columns by name. The `parquet` crate reads and writes the files, and [`fit`]
//! converts their columns to the table's types.

mod batches;
mod calendar;
mod codecs;
mod encodings;
mod expansion;
mod fit;
mod footer;
mod footer_limits;
mod input;
#[cfg(test)]
mod limit_tests;
mod page_header;
mod page_limits;
pub(crate) mod pruning;
pub(crate) mod read;
#[cfg(test)]
mod tests;
mod thrift;
pub(crate) mod write;

pub(crate) use self::fit::equals_ignoring_case;
