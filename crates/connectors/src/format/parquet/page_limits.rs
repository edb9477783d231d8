//! Checks the sizes of a Parquet file's pages before they are decompressed, so that a wide page fails only its own job.

use std::fs::File;
use std::io::{BufReader, Seek, SeekFrom};
use std::sync::Arc;

use parquet::arrow::ProjectionMask;
use parquet::basic::Type;
use parquet::column::page::{Page, PageReader};
use parquet::errors::ParquetError;
use parquet::file::metadata::{ColumnChunkMetaData, RowGroupMetaData};
use parquet::file::serialized_reader::SerializedPageReader;
use weir_types::{Code, Error};

use super::page_header::PageHeader;

/// The maximum size of one page.
const PAGE_BYTES_MAX: u64 = 128 << 20;
/// The maximum size of the pages that are in memory together: the dictionary and one data page of each column.
const OPEN_PAGES_BYTES_MAX: u64 = 512 << 20;
/// The size that a batch may reach if all of its rows refer to the longest dictionary values.
const EXPANDED_BATCH_BYTES: u64 = 64 << 20;

/// Checks the pages of the selected columns, and returns the maximum number of rows in a batch.
///
/// # Errors
/// [`ParquetError::External`] with an [`Error`] if a limit is exceeded.
pub(super) fn check(
    file: &Arc<File>,
    groups: &[RowGroupMetaData],
    columns: &ProjectionMask,
) -> Result<u64, ParquetError> {
    let mut widest_row = 1;
    for group in groups.iter().filter(|group| group.num_rows() > 0) {
        let mut open_bytes = 0;
        let mut row_bytes = 0;
        for (_, column) in group.columns().iter().enumerate().filter(|(leaf, _)| columns.leaf_included(*leaf)) {
            let (dictionary_bytes, data_bytes) = largest_pages(file, column)?;
            open_bytes += dictionary_bytes + data_bytes;
            if open_bytes > OPEN_PAGES_BYTES_MAX {
                return Err(too_large("the pages of one row group", OPEN_PAGES_BYTES_MAX));
            }
            if dictionary_bytes > 0 {
                let values_per_row = column.num_values().unsigned_abs().div_ceil(group.num_rows().unsigned_abs());
                row_bytes =
                    longest_dictionary_value(file, column)?.saturating_mul(values_per_row).saturating_add(row_bytes);
            }
        }
        widest_row = widest_row.max(row_bytes);
    }
    Ok(EXPANDED_BATCH_BYTES / widest_row)
}

/// Returns the sizes of a column chunk's dictionary page and of its largest data page.
fn largest_pages(file: &File, column: &ColumnChunkMetaData) -> Result<(u64, u64), ParquetError> {
    let (mut position, length) = column.byte_range();
    let end = position + length;
    let mut input = BufReader::with_capacity(512, file);
    let mut dictionary_bytes = 0;
    let mut data_bytes = 0;
    while position < end {
        input.seek(SeekFrom::Start(position))?;
        let header = PageHeader::read(&mut input)?;
        let bytes = header.uncompressed_bytes.max(header.compressed_bytes);
        if bytes > PAGE_BYTES_MAX {
            return Err(too_large(&format!("a page of column {}", column.column_path()), PAGE_BYTES_MAX));
        }
        let largest = if header.is_dictionary { &mut dictionary_bytes } else { &mut data_bytes };
        *largest = bytes.max(*largest);
        position = input.stream_position()? + header.compressed_bytes;
    }
    Ok((dictionary_bytes, data_bytes))
}

/// A dictionary stores a value once, but a batch has a copy for every row. The sizes in the footer do not show that.
fn longest_dictionary_value(file: &Arc<File>, column: &ColumnChunkMetaData) -> Result<u64, ParquetError> {
    if column.column_type() != Type::BYTE_ARRAY {
        return Ok(column.column_descr().type_length().try_into().unwrap_or(0));
    }
    let page = SerializedPageReader::new(Arc::clone(file), column, 0, None)?.get_next_page()?;
    let Some(Page::DictionaryPage { buf, .. }) = page else { return Ok(0) };
    let mut rest = &buf[..];
    let mut longest = 0;
    while let Some((length, values)) = rest.split_first_chunk() {
        let length = u32::from_le_bytes(*length);
        let Some(next) = values.get(length as usize..) else { break };
        longest = longest.max(length);
        rest = next;
    }
    Ok(longest.into())
}

fn too_large(what: &str, limit_bytes: u64) -> ParquetError {
    let error =
        Error::new(Code::MalformedRecord, format!("{what} would need more than {} MiB of memory", limit_bytes >> 20))
            .with_hint("Write the Parquet file with smaller pages, or select fewer columns.");
    ParquetError::External(Box::new(error))
}
