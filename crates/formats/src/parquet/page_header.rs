//! Reads the sizes in a Parquet page header, which the `parquet` crate does not expose.

use std::io::{self, Read};

use super::thrift::{DEPTH_MAX, I32, STOP, malformed, next_field, non_negative, skip};

const INDEX_PAGE: u64 = 1;

/// The fields of a page header that determine the page's memory.
#[derive(Default)]
pub(super) struct PageHeader {
    pub(super) is_index: bool,
    pub(super) uncompressed_bytes: u64,
    pub(super) compressed_bytes: u64,
}

impl PageHeader {
    /// Reads a whole header, and leaves the input at the page's data.
    pub(super) fn read(input: &mut impl Read) -> io::Result<Self> {
        let mut header = Self::default();
        let mut id = 0;
        loop {
            let kind = next_field(input, &mut id)?;
            match (id, kind) {
                (_, STOP) => return Ok(header),
                (1, I32) => header.is_index = non_negative(input)? == INDEX_PAGE,
                (2, I32) => header.uncompressed_bytes = non_negative(input)?,
                (3, I32) => header.compressed_bytes = non_negative(input)?,
                (1..=3, _) => return Err(malformed()),
                _ => skip(input, kind, DEPTH_MAX)?,
            }
        }
    }
}
