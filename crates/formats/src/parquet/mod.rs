//! Decodes Parquet files within limits on memory. The decoders and schema inference get the same columns and types from a footer.

pub mod batches;
mod codecs;
mod encodings;
mod expansion;
pub mod fields;
pub mod footer;
mod footer_limits;
pub mod input;
#[cfg(test)]
mod limit_tests;
pub mod output;
mod page_header;
mod page_limits;
pub mod thrift;

use std::panic::{AssertUnwindSafe, catch_unwind};

use parquet::errors::ParquetError;
use weir_storage::io_error;
use weir_types::{Code, Error, Result};

/// Calls the Parquet library and converts its errors. Also catches panics, which some malformed files cause.
///
/// # Errors
/// `MALFORMED_RECORD` if the file is not valid Parquet, or the error with which it could not be read.
pub fn guarded<T>(read: impl FnOnce() -> Result<T, ParquetError>) -> Result<T> {
    let why = match catch_unwind(AssertUnwindSafe(read)) {
        Ok(Ok(read)) => return Ok(read),
        Ok(Err(ParquetError::External(error))) => match error.downcast::<std::io::Error>() {
            Ok(error) if error.raw_os_error().is_some() || error.get_ref().is_some_and(|inner| inner.is::<Error>()) => {
                return Err(io_error("could not read the file", &error));
            }
            Ok(error) => error.to_string(),
            Err(error) => match error.downcast::<Error>() {
                Ok(explained) => return Err(*explained),
                Err(error) => error.to_string(),
            },
        },
        Ok(Err(error)) => error.to_string(),
        Err(_) => "its structure is inconsistent".to_owned(),
    };
    Err(Error::new(Code::MalformedRecord, "it cannot be read as Parquet").with_detail(why).with_hint(
        "The file may be in another format, corrupt or incomplete. Brotli and LZO compression are not \
             supported.",
    ))
}
