//! Parquet: files of columns, which are found by name. The `parquet` crate reads and writes them; [`fit`] gives what it reads the types of a table.

mod calendar;
mod fit;
mod footer;
pub(crate) mod read;
#[cfg(test)]
mod tests;
pub(crate) mod write;

pub(crate) use self::fit::equals_ignoring_case;
