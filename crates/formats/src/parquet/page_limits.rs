//! Checks each Parquet page before it is decompressed and before it is decoded, so that it can fail only its own job.

use std::io::Read;
use std::sync::Arc;

use parking_lot::Mutex;
use parquet::basic::Compression;
use parquet::column::page::{Page, PageMetadata, PageReader};
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::reader::ChunkReader;
use parquet::file::serialized_reader::SerializedPageReader;
use weir_types::{Code, Error};

use super::codecs;
use super::expansion::{CostEstimator, PageCost};
use super::page_header::PageHeader;

/// The maximum size of one page.
const PAGE_BYTES_MAX: u64 = 128 << 20;
/// The maximum size of the pages that are in memory together: the dictionary and one data page of each column.
const OPEN_PAGES_BYTES_MAX: u64 = 512 << 20;
/// The maximum decoded size of a batch of several rows.
pub(super) const BATCH_BYTES_MAX: u64 = 64 << 20;
/// The maximum decoded size of a batch of one row.
const ROW_BYTES_MAX: u64 = 256 << 20;

/// The memory that the columns of one reader use together.
#[derive(Default)]
pub(super) struct MemoryAccount {
    /// The total cost of the open pages.
    open: PageCost,
    /// The bound on the size of the current batch.
    batch_bytes: u64,
    /// Whether the current batch must be read again with fewer rows.
    pub(super) needs_fewer_rows: bool,
    /// The error of a page. The library passes on only its text.
    pub(super) error: Option<ParquetError>,
}

impl MemoryAccount {
    /// Starts a batch, to which the pages that are already open may contribute.
    pub(super) fn start_batch(&mut self) {
        self.batch_bytes = self.open.batch_bytes;
    }

    fn charge(&mut self, cost: PageCost, batch_rows: u64) -> Result<()> {
        if self.open.open_bytes + cost.open_bytes > OPEN_PAGES_BYTES_MAX {
            return Err(too_large("the pages of one row group", OPEN_PAGES_BYTES_MAX));
        }
        self.batch_bytes = self.batch_bytes.saturating_add(cost.batch_bytes);
        self.needs_fewer_rows = batch_rows > 1 && self.batch_bytes > BATCH_BYTES_MAX;
        if self.needs_fewer_rows || self.batch_bytes > ROW_BYTES_MAX {
            return Err(too_large("one row", ROW_BYTES_MAX));
        }
        self.open.open_bytes += cost.open_bytes;
        self.open.batch_bytes += cost.batch_bytes;
        Ok(())
    }

    fn release(&mut self, cost: PageCost) {
        self.open.open_bytes -= cost.open_bytes;
        self.open.batch_bytes -= cost.batch_bytes;
    }
}

/// A reader of the pages of one column chunk, which charges them to a [`MemoryAccount`].
pub(super) struct LimitedPageReader<R: ChunkReader> {
    file: Arc<R>,
    column: ColumnChunkMetaData,
    /// The library's reader, which verifies checksums and returns the pages as they are stored.
    stored: SerializedPageReader<R>,
    /// The offset of the next page header.
    position: u64,
    end: u64,
    batch_rows: u64,
    estimator: CostEstimator,
    dictionary_cost: PageCost,
    data_cost: PageCost,
    account: Arc<Mutex<MemoryAccount>>,
}

impl<R: ChunkReader> LimitedPageReader<R> {
    pub(super) fn new(
        file: Arc<R>,
        column: &ColumnChunkMetaData,
        batch_rows: u64,
        account: Arc<Mutex<MemoryAccount>>,
    ) -> Result<Self> {
        let (position, length) = column.byte_range();
        // The library allocates up to the remaining length of the chunk for a page.
        if length > file.len() {
            return Err(ParquetError::General(format!("column {} is longer than the file", column.column_path())));
        }
        let uncompressed = column.clone().into_builder().set_compression(Compression::UNCOMPRESSED).build()?;
        Ok(Self {
            stored: SerializedPageReader::new(Arc::clone(&file), &uncompressed, 0, None)?,
            file,
            column: column.clone(),
            position,
            end: position + length,
            batch_rows,
            estimator: CostEstimator::new(column.column_descr_ptr(), batch_rows),
            dictionary_cost: PageCost::default(),
            data_cost: PageCost::default(),
            account,
        })
    }

    fn read_page(&mut self) -> Result<Option<Page>> {
        let Some(header) = self.read_header()? else { return Ok(None) };
        let Some(mut page) = self.stored.get_next_page()? else { return Ok(None) };
        codecs::decompress(&mut page, self.column.compression(), header.uncompressed_bytes as usize)?;
        let cost = self.estimator.cost(&page)?;
        let charged = if page.is_dictionary_page() { &mut self.dictionary_cost } else { &mut self.data_cost };
        let mut account = self.account.lock();
        account.release(std::mem::take(charged));
        account.charge(cost, self.batch_rows)?;
        *charged = cost;
        Ok(Some(page))
    }

    /// Reads the header of the page that the library returns next. The library skips index pages.
    fn read_header(&mut self) -> Result<Option<PageHeader>> {
        while self.position < self.end {
            let mut input = self.file.get_read(self.position)?.take(self.end - self.position);
            let header = PageHeader::read(&mut input)?;
            if header.uncompressed_bytes.max(header.compressed_bytes) > PAGE_BYTES_MAX {
                return Err(too_large(&format!("a page of column {}", self.column.column_path()), PAGE_BYTES_MAX));
            }
            self.position = self.end - input.limit() + header.compressed_bytes;
            if !header.is_index {
                return Ok(Some(header));
            }
        }
        Ok(None)
    }

    /// Stores an error in the account, and returns a substitute for the library.
    fn record(&self, error: ParquetError) -> ParquetError {
        let substitute = ParquetError::General(error.to_string());
        self.account.lock().error = Some(error);
        substitute
    }
}

impl<R: ChunkReader> PageReader for LimitedPageReader<R> {
    fn get_next_page(&mut self) -> Result<Option<Page>> {
        self.read_page().map_err(|error| self.record(error))
    }

    fn peek_next_page(&mut self) -> Result<Option<PageMetadata>> {
        self.stored.peek_next_page().map_err(|error| self.record(error))
    }

    fn skip_next_page(&mut self) -> Result<()> {
        self.get_next_page().map(drop)
    }

    fn at_record_boundary(&mut self) -> Result<bool> {
        self.stored.at_record_boundary().map_err(|error| self.record(error))
    }
}

impl<R: ChunkReader> Iterator for LimitedPageReader<R> {
    type Item = Result<Page>;

    fn next(&mut self) -> Option<Self::Item> {
        self.get_next_page().transpose()
    }
}

impl<R: ChunkReader> Drop for LimitedPageReader<R> {
    fn drop(&mut self) {
        let mut account = self.account.lock();
        account.release(self.dictionary_cost);
        account.release(self.data_cost);
    }
}

fn too_large(what: &str, limit_bytes: u64) -> ParquetError {
    let error =
        Error::new(Code::MalformedRecord, format!("{what} would need more than {} MiB of memory", limit_bytes >> 20))
            .with_hint("Write the Parquet file with smaller pages and rows, or select fewer columns.");
    ParquetError::External(Box::new(error))
}
