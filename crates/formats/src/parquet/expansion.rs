//! Computes an upper bound on the memory that decoding a Parquet page needs.
//!
//! The size of a page does not show this: a few bytes can repeat a dictionary value, a prefix or a list element
//! millions of times.

use std::io;

use super::thrift::malformed;
use parquet::basic::{Encoding, Type};
use parquet::column::page::Page;
use parquet::schema::types::{ColumnDescPtr, ColumnDescriptor};

use super::encodings::{LengthSummary, delta_lengths, for_each_run, plain_lengths, take};

/// The bytes per row up to which a rough bound is used, so that the pages of narrow columns need not be scanned.
const ROUGH_ROW_BYTES_MAX: u64 = 512;

/// The memory that one page needs.
#[derive(Clone, Copy, Default)]
pub(super) struct PageCost {
    /// The bytes that the decoder holds while the page is open.
    pub(super) open_bytes: u64,
    /// The maximum number of bytes that the page contributes to one batch.
    pub(super) batch_bytes: u64,
}

/// Estimates the pages of one column chunk, which must be passed in order.
pub(super) struct CostEstimator {
    column: ColumnDescPtr,
    batch_rows: u64,
    dictionary_lengths: Vec<u32>,
    longest_in_dictionary: u64,
}

impl CostEstimator {
    pub(super) fn new(column: ColumnDescPtr, batch_rows: u64) -> Self {
        Self { column, batch_rows, dictionary_lengths: Vec::new(), longest_in_dictionary: 0 }
    }

    /// Returns the cost of a decompressed page.
    pub(super) fn cost(&mut self, page: &Page) -> io::Result<PageCost> {
        let mut open_bytes = page.buffer().len() as u64;
        let count = u64::from(page.num_values());
        if page.is_dictionary_page() {
            self.set_dictionary(page)?;
            return Ok(PageCost { open_bytes, batch_bytes: 0 });
        }
        let (repetitions, data) = self.sections(page)?;
        let mut strings = self.rough_lengths(page, data)?;
        open_bytes += strings.count * size_of::<u32>() as u64;
        let mut row_values = if self.column.max_rep_level() == 0 { 1 } else { count };
        let bound = |row_values: u64, strings: LengthSummary| {
            let values = count.min(row_values.saturating_mul(self.batch_rows));
            (values * slot_bytes(&self.column))
                .saturating_add(values.saturating_mul(strings.longest).min(strings.total))
        };
        let rough_max = ROUGH_ROW_BYTES_MAX * self.batch_rows;
        if let Some(levels) = repetitions
            && row_values > 1
            && bound(row_values, strings) > rough_max
        {
            row_values = longest_row(levels, level_bits(self.column.max_rep_level()), count)?;
        }
        if strings.total > 0 && bound(row_values, strings) > rough_max {
            strings = self.scanned_lengths(page, data)?.unwrap_or(strings);
        }
        Ok(PageCost { open_bytes, batch_bytes: bound(row_values, strings) })
    }

    fn set_dictionary(&mut self, page: &Page) -> io::Result<()> {
        // The decoder allocates the declared number of values before it reads them.
        if u64::from(page.num_values()) > (page.buffer().len() as u64 / value_bytes(&self.column)).max(2) {
            return Err(io::Error::other("a dictionary declares more values than it contains"));
        }
        if self.column.physical_type() == Type::BYTE_ARRAY {
            self.dictionary_lengths = plain_lengths(page.buffer()).collect();
            self.longest_in_dictionary = self.dictionary_lengths.iter().copied().max().unwrap_or(0).into();
        }
        Ok(())
    }

    /// Returns the repetition levels of a data page, if they have the `RLE` encoding, and its values.
    fn sections<'p>(&self, page: &'p Page) -> io::Result<(Option<&'p [u8]>, &'p [u8])> {
        let mut data = &page.buffer()[..];
        let mut repetitions = None;
        match page {
            Page::DataPage { num_values, rep_level_encoding, def_level_encoding, .. } => {
                repetitions = take_levels(&mut data, self.column.max_rep_level(), *rep_level_encoding, *num_values)?;
                take_levels(&mut data, self.column.max_def_level(), *def_level_encoding, *num_values)?;
            }
            Page::DataPageV2 { rep_levels_byte_len, def_levels_byte_len, .. } => {
                repetitions = Some(take(&mut data, (*rep_levels_byte_len).into()));
                take(&mut data, (*def_levels_byte_len).into());
            }
            Page::DictionaryPage { .. } => {}
        }
        Ok((repetitions, data))
    }

    /// Returns bounds on the lengths of a page's strings. The count is that of the lengths that the decoder stores.
    fn rough_lengths(&self, page: &Page, mut data: &[u8]) -> io::Result<LengthSummary> {
        Ok(match page.encoding() {
            _ if data.is_empty() => LengthSummary::default(),
            Encoding::DELTA_LENGTH_BYTE_ARRAY => delta_lengths(&mut data)?,
            Encoding::DELTA_BYTE_ARRAY => {
                let prefixes = delta_lengths(&mut data)?;
                let suffixes = delta_lengths(&mut data)?;
                LengthSummary {
                    count: prefixes.count + suffixes.count,
                    longest: suffixes.total.min(prefixes.longest + suffixes.longest),
                    total: prefixes.total + suffixes.total,
                }
            }
            _ if self.column.physical_type() != Type::BYTE_ARRAY => LengthSummary::default(),
            Encoding::PLAIN => LengthSummary { count: 0, longest: data.len() as u64, total: data.len() as u64 },
            _ => LengthSummary { count: 0, longest: self.longest_in_dictionary, total: u64::MAX },
        })
    }

    /// Scans a page's strings, or returns `None` if that would not improve on [`Self::rough_lengths`].
    fn scanned_lengths(&self, page: &Page, data: &[u8]) -> io::Result<Option<LengthSummary>> {
        let mut summary = LengthSummary::default();
        match (page.encoding(), data) {
            (Encoding::PLAIN, _) => {
                plain_lengths(data).for_each(|length| summary.add(length, 1));
                // The decoder reserves the average length for each value, even if the page is malformed.
                summary.total = data.len() as u64;
                summary.longest = summary.longest.max(summary.total / u64::from(page.num_values().max(1)));
            }
            (Encoding::RLE_DICTIONARY | Encoding::PLAIN_DICTIONARY, [bits, indexes @ ..]) => {
                for_each_run(indexes, *bits, page.num_values().into(), |index, repeats| {
                    summary.add(self.dictionary_lengths.get(index as usize).copied().unwrap_or(0), repeats);
                })?;
            }
            _ => return Ok(None),
        }
        Ok(Some(summary))
    }
}

/// Returns the memory of one decoded value or NULL, with its levels and list offsets but without the bytes of a string.
pub(super) fn slot_bytes(column: &ColumnDescriptor) -> u64 {
    value_bytes(column) + 4 + 4 * u64::from(column.max_rep_level().unsigned_abs())
}

fn value_bytes(column: &ColumnDescriptor) -> u64 {
    match column.physical_type() {
        Type::BOOLEAN => 1,
        Type::INT32 | Type::FLOAT | Type::BYTE_ARRAY => 4,
        Type::INT64 | Type::DOUBLE => 8,
        Type::INT96 => 12,
        Type::FIXED_LEN_BYTE_ARRAY => column.type_length().unsigned_abs().max(1).into(),
    }
}

/// Removes one kind of levels from the start of a version 1 page, and returns them if they have the `RLE` encoding.
fn take_levels<'p>(
    data: &mut &'p [u8],
    level_max: i16,
    encoding: Encoding,
    count: u32,
) -> io::Result<Option<&'p [u8]>> {
    if level_max == 0 || encoding != Encoding::RLE {
        take(data, (u64::from(count) * u64::from(level_bits(level_max))).div_ceil(8));
        return Ok(None);
    }
    let length = take(data, 4).try_into().map_err(|_| malformed())?;
    Ok(Some(take(data, u32::from_le_bytes(length).into())))
}

fn level_bits(level_max: i16) -> u8 {
    (i16::BITS - level_max.leading_zeros()) as u8
}

/// Returns the largest number of values that one row has in a page. A repetition level of 0 starts a row.
fn longest_row(levels: &[u8], bits: u8, count: u64) -> io::Result<u64> {
    let mut longest = 0;
    let mut current = 0;
    for_each_run(levels, bits, count, |level, repeats| {
        current = if level == 0 { 1 } else { current + repeats };
        longest = current.max(longest);
    })?;
    Ok(longest)
}
