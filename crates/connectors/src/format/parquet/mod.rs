//! The `parquet` format, which matches columns by name. The `parquet` crate reads and writes the files, and [`fit`]
//! converts their columns to the table's types.

mod calendar;
mod fit;
mod footer;
mod page_header;
mod page_limits;
pub(crate) mod read;
#[cfg(test)]
mod tests;
pub(crate) mod write;

pub(crate) use self::fit::equals_ignoring_case;
