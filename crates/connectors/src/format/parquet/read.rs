//! Reads a table's columns from a Parquet file, starting at any row.

use std::sync::Arc;

use arrow::array::{Array, RecordBatch, RecordBatchOptions, StructArray};
use arrow_schema::{FieldRef, Fields, Schema, SchemaRef};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::ArrowReaderMetadata;
use parquet::errors::ParquetError;
use weir_formats::parquet::batches::Batches;
use weir_formats::parquet::input::ParquetInput;
use weir_formats::parquet::{fields, footer, guarded};
use weir_storage::FileReader;
use weir_types::{Code, Error, Result};

use super::fit::{self, Rounding};
use super::pruning::{RowGroupFilter, SkippedRows};
use super::{calendar, int96};
use crate::format::{DecodeError, strict};

/// A blocking reader of one Parquet file.
pub(crate) struct Reader {
    batches: Batches<ParquetInput>,
    skipped: SkippedRows,
    wanted: SchemaRef,
    /// The index of the next row among those that are not skipped.
    position: u64,
    /// The row count declared in the footer, without the skipped rows.
    row_count: u64,
    /// The wanted columns and nested fields that the file lacks.
    missing: Vec<String>,
    has_legacy_calendar: bool,
    rounding: Rounding,
}

impl Reader {
    #[cfg(test)]
    pub(crate) fn open(file: std::fs::File, wanted: SchemaRef, skip: u64, rows_max: usize) -> Result<Self> {
        Self::open_filtered(
            &FileReader::from_file(file, "test".as_ref())?,
            wanted,
            &RowGroupFilter::default(),
            Rounding::Allowed,
            skip,
            rows_max,
        )
    }

    /// Opens a reader of the `wanted` columns that skips the first `skip` rows and returns at most `rows_max` rows per
    /// batch.
    ///
    /// # Errors
    /// `MALFORMED_RECORD` if the file is not valid Parquet.
    pub(crate) fn open_filtered(
        file: &FileReader,
        wanted: SchemaRef,
        filter: &RowGroupFilter,
        rounding: Rounding,
        skip: u64,
        rows_max: usize,
    ) -> Result<Self> {
        let file = ParquetInput::new(file)?;
        let (kept, skipped) = guarded(|| Ok(filter.apply(&footer::load(&file)?)))?;
        let coarse = guarded(|| footer::with_types(kept, &Fields::empty()))?;
        let precise = guarded(|| footer::with_nanoseconds(&coarse, wanted.fields()))?;
        let has_nanoseconds = |field: &&FieldRef| {
            let place = fields::place(coarse.schema().fields(), field.name());
            place.is_some_and(|place| coarse.schema().field(place) != precise.schema().field(place))
        };
        let unchecked: Fields = wanted.fields().iter().filter(has_nanoseconds).cloned().collect();
        if !unchecked.is_empty() {
            // A first pass in microseconds fails on the timestamps that nanoseconds cannot hold.
            let mut first_pass = Self::with_metadata(
                file.clone(),
                coarse,
                skipped.clone(),
                Arc::new(Schema::new(unchecked)),
                skip,
                rows_max,
            )?;
            while first_pass.next()?.is_some() {}
        }
        if rounding == Rounding::Rejected {
            int96::check_exact(&file, &precise, wanted.fields())?;
        }
        Ok(Self { rounding, ..Self::with_metadata(file, precise, skipped, wanted, skip, rows_max)? })
    }

    fn with_metadata(
        file: ParquetInput,
        metadata: ArrowReaderMetadata,
        skipped: SkippedRows,
        wanted: SchemaRef,
        skip: u64,
        rows_max: usize,
    ) -> Result<Self> {
        let missing = fit::missing_fields(metadata.schema().fields(), wanted.fields());
        let groups = metadata.metadata().row_groups();
        let row_count = groups.iter().map(|group| group.num_rows().unsigned_abs()).sum();
        let position = skipped.kept_before(skip);
        let has_legacy_calendar = calendar::is_legacy(metadata.metadata().file_metadata());
        let batches = guarded(|| {
            let places =
                wanted.fields().iter().filter_map(|field| fields::place(metadata.schema().fields(), field.name()));
            let columns = ProjectionMask::roots(metadata.parquet_schema(), places);
            file.select(groups, &columns);
            Batches::new(Arc::new(file), &metadata, columns, position, rows_max)
        })?;
        Ok(Self {
            batches,
            skipped,
            wanted,
            position,
            row_count,
            missing,
            has_legacy_calendar,
            rounding: Rounding::Allowed,
        })
    }

    /// Returns the position in the file at which to resume if the last `unused` rows that were returned are still needed.
    pub(crate) fn position_before(&self, unused: usize) -> u64 {
        self.skipped.position_after(self.position - unused as u64)
    }

    /// Returns the requested columns and nested fields that the file lacks. They are read as NULL.
    pub(crate) fn missing_columns(&self) -> &[String] {
        &self.missing
    }

    /// Returns whether `rows` contains dates that are shifted because the file uses Spark's legacy calendar.
    pub(crate) fn has_shifted_dates(&self, rows: &RecordBatch) -> bool {
        self.has_legacy_calendar && rows.columns().iter().any(|column| calendar::has_julian_dates(column))
    }

    /// Returns the next batch, or `None` at the end of the file.
    ///
    /// # Errors
    /// `MALFORMED_RECORD` if the file is damaged or its values do not fit the table's types.
    pub(crate) fn next(&mut self) -> Result<Option<RecordBatch>> {
        let read = guarded(|| match self.batches.next_batch()? {
            None if self.position < self.row_count => {
                Err(ParquetError::General(format!("it ends after {} of its {} rows", self.position, self.row_count)))
            }
            Some(read) if self.position + read.num_rows() as u64 > self.row_count => Err(ParquetError::General(
                format!("it has more than the {} rows that its footer counts", self.row_count),
            )),
            read => Ok(read),
        })?;
        let Some(read) = read else { return Ok(None) };
        let first = self.skipped.position_after(self.position + 1);
        let count = read.num_rows();
        self.position += count as u64;
        self.fitted(read).map(Some).map_err(|flaw| {
            let hint = match self.rounding {
                Rounding::Allowed => "Correct the table's columns.".to_owned(),
                Rounding::Rejected => strict::typed_hint(flaw.0.column.split('.').next().unwrap_or_default()),
            };
            Error::new(
                Code::MalformedRecord,
                format!("rows {first} to {} do not fit the table", self.position_before(0)),
            )
            .with_detail(flaw.to_string())
            .with_hint(hint)
        })
    }

    fn fitted(&self, read: RecordBatch) -> Result<RecordBatch, DecodeError> {
        let rows = fit::fields(&StructArray::from(read), self.wanted.fields(), self.rounding)?;
        for (field, column) in self.wanted.fields().iter().zip(rows.columns()) {
            weir_functions::calendar::check(column).map_err(|error| fit::flaw(error).within(field.name()))?;
        }
        let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
        RecordBatch::try_new_with_options(Arc::clone(&self.wanted), rows.into_parts().1, &options).map_err(fit::flaw)
    }
}
