//! Reads the columns of a table out of a file of Parquet, from any row on.

use std::fs::File;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use arrow::array::{Array, RecordBatch, RecordBatchOptions, StructArray};
use arrow_schema::{DataType, Field, FieldRef, Fields, Schema, SchemaRef, TimeUnit};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder,
};
use parquet::basic::Type;
use parquet::errors::ParquetError;
use parquet::file::metadata::RowGroupMetaData;
use weir_types::{Code, Error, Result};

use super::fit;
use crate::format::Flaw;

/// Bytes of a batch, about.
const BATCH_BYTES: u64 = 4 << 20;

/// See the module's documentation. Its calls block.
pub(crate) struct Reader {
    batches: ParquetRecordBatchReader,
    wanted: SchemaRef,
    /// Rows before the next one.
    position: u64,
}

impl Reader {
    /// Reads these columns of the rows behind the first `skip` ones, at most `rows_max` at a time.
    ///
    /// # Errors
    /// `MALFORMED_RECORD` if the file is none of Parquet.
    pub(crate) fn open(file: File, wanted: SchemaRef, skip: u64, rows_max: usize) -> Result<Self> {
        let batches = guarded(|| {
            let builder = ParquetRecordBatchReaderBuilder::new_with_metadata(file.try_clone()?, metadata(&file)?);
            let places = wanted.fields().iter().filter_map(|field| fit::place(builder.schema().fields(), field.name()));
            let columns = ProjectionMask::roots(builder.parquet_schema(), places);
            let groups = builder.metadata().row_groups();
            let rows = |group: &RowGroupMetaData| group.num_rows().unsigned_abs();
            let (mut first, mut within) = (0, skip);
            while let Some(group) = groups.get(first).filter(|group| rows(group) <= within) {
                (first, within) = (first + 1, within - rows(group));
            }
            let width = |group: &RowGroupMetaData| group.total_byte_size().unsigned_abs() / rows(group).max(1);
            let fitting = BATCH_BYTES / groups.iter().map(width).max().unwrap_or(0).max(1);
            let groups = (first..groups.len()).collect();
            let builder = builder.with_projection(columns).with_row_groups(groups).with_offset(within as usize);
            builder.with_batch_size((fitting as usize).clamp(1, rows_max.max(1))).build()
        })?;
        Ok(Self { batches, wanted, position: skip })
    }

    /// The next rows; none at the end.
    ///
    /// # Errors
    /// `MALFORMED_RECORD` if the file is damaged, or its values are none of the table's types.
    pub(crate) fn next(&mut self) -> Result<Option<RecordBatch>> {
        let Some(read) = guarded(|| Ok(self.batches.next().transpose()?))? else { return Ok(None) };
        let (first, count) = (self.position + 1, read.num_rows());
        self.position += count as u64;
        self.fitted(read).map(Some).map_err(|flaw| {
            Error::new(Code::MalformedRecord, format!("rows {first} to {} do not fit the table", self.position))
                .with_detail(flaw.to_string())
                .with_hint("Correct the table's columns.")
        })
    }

    fn fitted(&self, read: RecordBatch) -> Result<RecordBatch, Flaw> {
        let rows = fit::fields(&StructArray::from(read), self.wanted.fields())?;
        for (field, column) in self.wanted.fields().iter().zip(rows.columns()) {
            weir_functions::calendar::check(column).map_err(|error| fit::flaw(error).within(field.name()))?;
        }
        let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
        RecordBatch::try_new_with_options(Arc::clone(&self.wanted), rows.into_parts().1, &options).map_err(fit::flaw)
    }
}

/// What a file says of itself, in the plain types of Parquet, whichever its writer had in memory.
fn metadata(file: &File) -> Result<ArrowReaderMetadata, ParquetError> {
    let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
    let plain = ArrowReaderMetadata::load(file, options.clone())?;
    let are_old: Vec<bool> =
        plain.parquet_schema().columns().iter().map(|column| column.physical_type() == Type::INT96).collect();
    if !are_old.contains(&true) {
        return Ok(plain);
    }
    let mut are_old = are_old.into_iter();
    let fields: Fields = plain.schema().fields().iter().map(|field| in_microseconds(field, &mut are_old)).collect();
    ArrowReaderMetadata::try_new(Arc::clone(plain.metadata()), options.with_schema(Arc::new(Schema::new(fields))))
}

/// Flink, Spark and Hive write timestamps as INT96. As nanoseconds, those beyond the year 2262 would silently be others.
fn in_microseconds(field: &FieldRef, are_old: &mut impl Iterator<Item = bool>) -> FieldRef {
    let data_type = match field.data_type() {
        DataType::Struct(fields) => {
            DataType::Struct(fields.iter().map(|field| in_microseconds(field, are_old)).collect())
        }
        DataType::List(element) => DataType::List(in_microseconds(element, are_old)),
        DataType::Map(entry, sorted) => DataType::Map(in_microseconds(entry, are_old), *sorted),
        _ if are_old.next() == Some(true) => DataType::Timestamp(TimeUnit::Microsecond, None),
        other => other.clone(),
    };
    Arc::new(Field::clone(field).with_data_type(data_type))
}

/// The library takes some things in a file for granted, and panics where they are not so.
fn guarded<T>(read: impl FnOnce() -> Result<T, ParquetError>) -> Result<T> {
    let why = match catch_unwind(AssertUnwindSafe(read)) {
        Ok(Ok(read)) => return Ok(read),
        Ok(Err(ParquetError::External(error))) => match error.downcast::<std::io::Error>() {
            Ok(error) if error.raw_os_error().is_some() => return Err(Error::io("cannot read on", &error)),
            Ok(error) => error.to_string(),
            Err(error) => error.to_string(),
        },
        Ok(Err(error)) => error.to_string(),
        Err(_) => "its parts contradict each other".to_owned(),
    };
    Err(Error::new(Code::MalformedRecord, "it cannot be read as Parquet")
        .with_detail(why)
        .with_hint("It may be of another format, damaged, or not written to its end; Brotli and LZO are not unpacked."))
}
