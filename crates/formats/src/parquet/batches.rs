//! Decodes a Parquet file into batches of bounded size.
//!
//! The library decodes a fixed number of rows at a time, and the footer shows only their average encoded size. If the
//! pages show that a batch would be too large, decoding restarts at the current row group with fewer rows per batch.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::RecordBatch;
use parking_lot::Mutex;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ParquetRecordBatchReader, RowGroups};
use parquet::arrow::{FieldLevels, ProjectionMask, parquet_to_arrow_field_levels};
use parquet::column::page::{PageIterator, PageReader};
use parquet::errors::Result;
use parquet::file::metadata::{ParquetMetaData, RowGroupMetaData};
use parquet::file::reader::ChunkReader;

use super::expansion::slot_bytes;
use super::page_limits::{BATCH_BYTES_MAX, LimitedPageReader, MemoryAccount};

/// The encoded size of a batch of average rows.
const BATCH_BYTES: u64 = 4 << 20;
/// The factor by which a restart reduces the rows per batch.
const SHRINK_FACTOR: u64 = 4;

/// The batches of one file.
pub struct Batches<R> {
    source: PageSource<R>,
    levels: FieldLevels,
    decoder: Option<ParquetRecordBatchReader>,
    /// The index of the next row to return.
    position: u64,
    /// The number of rows that the decoder produces before it reaches `position`.
    rows_to_discard: u64,
}

impl<R: ChunkReader + 'static> Batches<R> {
    /// Prepares to read `columns` from the row `position` on, with at most `rows_max` rows per batch.
    ///
    /// # Errors
    /// If the columns cannot be decoded.
    pub fn new(
        file: Arc<R>,
        metadata: &ArrowReaderMetadata,
        columns: ProjectionMask,
        position: u64,
        rows_max: usize,
    ) -> Result<Self> {
        let footer = Arc::clone(metadata.metadata());
        let schema = metadata.parquet_schema();
        let width = |group: &RowGroupMetaData| group.total_byte_size().unsigned_abs() / row_count(group).max(1);
        let encoded_width = footer.row_groups().iter().map(width).max().unwrap_or(0);
        // The library reserves this much for each row of a batch, however few rows the pages have.
        let leaves = (0..schema.num_columns()).filter(|leaf| columns.leaf_included(*leaf));
        let fixed_width: u64 = leaves.map(|leaf| slot_bytes(&schema.column(leaf))).sum();
        let fitting = (BATCH_BYTES / encoded_width.max(1)).min(BATCH_BYTES_MAX / fixed_width.max(1));
        let batch_rows = fitting.min(rows_max as u64).min(footer.file_metadata().num_rows().unsigned_abs()).max(1);
        Ok(Self {
            levels: parquet_to_arrow_field_levels(schema, columns, Some(metadata.schema().fields()))?,
            source: PageSource { file, footer, groups: 0..0, batch_rows, account: Arc::default() },
            decoder: None,
            position,
            rows_to_discard: 0,
        })
    }

    /// Returns the next batch, or `None` at the end of the file.
    ///
    /// # Errors
    /// If a page is damaged or too large.
    pub fn next_batch(&mut self) -> Result<Option<RecordBatch>> {
        loop {
            let mut decoder = match self.decoder.take() {
                Some(decoder) => decoder,
                None => self.start_decoder()?,
            };
            self.source.account.lock().start_batch();
            let rows = match decoder.next() {
                None => return Ok(None),
                Some(Ok(rows)) => rows,
                Some(Err(error)) => {
                    let mut account = self.source.account.lock();
                    if !account.needs_fewer_rows {
                        return Err(account.error.take().unwrap_or_else(|| error.into()));
                    }
                    self.source.batch_rows = self.source.batch_rows.div_ceil(SHRINK_FACTOR);
                    continue;
                }
            };
            self.decoder = Some(decoder);
            let discarded = rows.num_rows().min(self.rows_to_discard as usize);
            let kept = rows.num_rows() - discarded;
            self.rows_to_discard -= discarded as u64;
            if kept > 0 {
                self.position += kept as u64;
                return Ok(Some(if discarded == 0 { rows } else { rows.slice(discarded, kept) }));
            }
        }
    }

    /// Creates a decoder that starts at the row group of the next row.
    fn start_decoder(&mut self) -> Result<ParquetRecordBatchReader> {
        let groups = self.source.footer.row_groups();
        let mut first = 0;
        self.rows_to_discard = self.position;
        while let Some(rest) = groups.get(first).and_then(|group| self.rows_to_discard.checked_sub(row_count(group))) {
            self.rows_to_discard = rest;
            first += 1;
        }
        self.source.groups = first..groups.len();
        self.source.account = Arc::default();
        ParquetRecordBatchReader::try_new_with_row_groups(
            &self.levels,
            &self.source,
            self.source.batch_rows as usize,
            None,
        )
    }
}

fn row_count(group: &RowGroupMetaData) -> u64 {
    group.num_rows().unsigned_abs()
}

/// Supplies the library with the pages of some row groups.
struct PageSource<R> {
    file: Arc<R>,
    footer: Arc<ParquetMetaData>,
    groups: Range<usize>,
    batch_rows: u64,
    account: Arc<Mutex<MemoryAccount>>,
}

impl<R: ChunkReader + 'static> RowGroups for PageSource<R> {
    fn num_rows(&self) -> usize {
        self.row_groups().map(row_count).sum::<u64>() as usize
    }

    fn column_chunks(&self, leaf: usize) -> Result<Box<dyn PageIterator>> {
        let file = Arc::clone(&self.file);
        let footer = Arc::clone(&self.footer);
        let account = Arc::clone(&self.account);
        let batch_rows = self.batch_rows;
        let open = move |group: usize| -> Result<Box<dyn PageReader>> {
            let column = footer.row_group(group).column(leaf);
            Ok(Box::new(LimitedPageReader::new(Arc::clone(&file), column, batch_rows, Arc::clone(&account))?))
        };
        Ok(Box::new(ColumnChunks(self.groups.clone().map(open))))
    }

    fn row_groups(&self) -> Box<dyn Iterator<Item = &RowGroupMetaData> + '_> {
        Box::new(self.footer.row_groups()[self.groups.clone()].iter())
    }

    fn metadata(&self) -> &ParquetMetaData {
        &self.footer
    }
}

/// The page readers of one column, one for each row group.
struct ColumnChunks<I>(I);

impl<I: Iterator> Iterator for ColumnChunks<I> {
    type Item = I::Item;

    fn next(&mut self) -> Option<I::Item> {
        self.0.next()
    }
}

impl<I: Iterator<Item = Result<Box<dyn PageReader>>> + Send> PageIterator for ColumnChunks<I> {}
