//! Loads the footer of a Parquet file, checks its row counts, and decides the Arrow types in which its columns are read.

use std::slice::Iter;
use std::sync::Arc;

use arrow_schema::{DataType, Field, FieldRef, Fields, Schema, TimeUnit};
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use parquet::arrow::parquet_to_arrow_schema;
use parquet::basic::{ConvertedType, LogicalType, Type};
use parquet::errors::ParquetError;
use parquet::file::metadata::{FileMetaData, ParquetMetaData, ParquetMetaDataReader, RowGroupMetaData};
use parquet::file::reader::ChunkReader;
use parquet::schema::types::ColumnDescPtr;
use weir_storage::FileReader;
use weir_types::Result;

use super::fields::{collection_parts, place};
use super::{footer_limits, guarded};

/// The key of field metadata that marks a column of the logical type UUID, which Arrow reads as 16 plain bytes.
pub const UUID_KEY: &str = "weir.uuid";
/// The key of field metadata that marks a column of the logical type ENUM, whose strings Arrow reads as bytes.
pub const ENUM_KEY: &str = "weir.enum";

/// The number of leading bytes of the footer within which the schema must end for [`load_schema`].
const SCHEMA_BYTES_MAX: u64 = 1 << 20;

/// Returns the columns that [`load`] would give a file. It reads only the beginning of the footer, so its memory does
/// not grow with the number of row groups.
///
/// # Errors
/// See [`guarded`].
pub fn load_schema(file: &FileReader) -> Result<Fields> {
    let end = file.info().bytes.saturating_sub(footer_limits::TRAILER_BYTES);
    let trailer = file.read_range(end..u64::MAX)?;
    let start = footer_limits::footer_start(&trailer, end);
    let start = guarded(|| start.ok_or_else(|| ParquetError::General("it does not end with a footer".to_owned())))?;
    decode_schema(&file.read_range(start..end.min(start + SCHEMA_BYTES_MAX))?)
}

/// Returns the columns in the beginning of a footer.
///
/// # Errors
/// See [`guarded`].
pub fn decode_schema(footer: &[u8]) -> Result<Fields> {
    guarded(|| {
        footer_limits::check_to_schema(footer)?;
        let stored = ParquetMetaDataReader::decode_schema(footer)?;
        let plain = parquet_to_arrow_schema(&stored, None)?;
        Ok(refined_fields(plain.fields(), &[], &mut stored.columns().iter()))
    })
}

/// Loads the footer, using Parquet's own types and ignoring the writer's Arrow schema.
pub fn load(file: &impl ChunkReader) -> Result<ArrowReaderMetadata, ParquetError> {
    footer_limits::check(file)?;
    let footer = with_checked_row_count(ParquetMetaDataReader::new().parse_and_finish(file)?)?;
    with_types(Arc::new(footer), &Fields::empty())
}

/// Returns metadata that reads INT96 timestamps as nanoseconds where the table's columns have that precision. The
/// library wraps around for values outside the years 1677 to 2262, so the caller must check the range first.
pub fn with_nanoseconds(loaded: &ArrowReaderMetadata, wanted: &Fields) -> Result<ArrowReaderMetadata, ParquetError> {
    with_types(Arc::clone(loaded.metadata()), wanted)
}

/// Returns metadata that reads all INT96 timestamps as nanoseconds, which wrap around outside the years 1677 to 2262.
pub fn with_only_nanoseconds(loaded: &ArrowReaderMetadata) -> Result<ArrowReaderMetadata, ParquetError> {
    ArrowReaderMetadata::try_new(
        Arc::clone(loaded.metadata()),
        ArrowReaderOptions::new().with_skip_arrow_metadata(true),
    )
}

/// Decides the Arrow types of a footer that has been checked.
pub fn with_types(footer: Arc<ParquetMetaData>, wanted: &Fields) -> Result<ArrowReaderMetadata, ParquetError> {
    let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
    let plain = ArrowReaderMetadata::try_new(Arc::clone(&footer), options.clone())?;
    let mut leaves = plain.parquet_schema().columns().iter();
    let fields = refined_fields(plain.schema().fields(), wanted, &mut leaves);
    if fields == *plain.schema().fields() {
        return Ok(plain);
    }
    ArrowReaderMetadata::try_new(footer, options.with_schema(Arc::new(Schema::new(fields))))
}

/// Sets the file's row count to the sum over its row groups. Some writers leave it at 0, and the library then reads no rows.
///
/// # Errors
/// If a count shows that rows would be lost.
fn with_checked_row_count(footer: ParquetMetaData) -> Result<ParquetMetaData, ParquetError> {
    let sum = footer.row_groups().iter().try_fold(0_i64, |sum, group| sum.checked_add(checked_row_count(group)?));
    let sum = sum.ok_or_else(|| ParquetError::General("the row count of a row group is wrong".to_owned()))?;
    let file = footer.file_metadata();
    if file.num_rows() == sum {
        return Ok(footer);
    }
    if file.num_rows() > sum {
        let reason = format!("the footer counts {} rows, but the row groups have {sum}", file.num_rows());
        return Err(ParquetError::General(reason));
    }
    let file = FileMetaData::new(
        file.version(),
        sum,
        file.created_by().map(str::to_owned),
        file.key_value_metadata().cloned(),
        file.schema_descr_ptr(),
        file.column_orders().cloned(),
    );
    Ok(ParquetMetaData::new(file, footer.into_builder().take_row_groups()))
}

/// Returns the row count of a group, or `None` if it is negative or the columns have values for more rows.
fn checked_row_count(group: &RowGroupMetaData) -> Option<i64> {
    let rows = group.num_rows();
    // A repeated column can have any number of values per row.
    let comparable = group.columns().iter().filter(|column| rows == 0 || column.column_descr().max_rep_level() == 0);
    let values = comparable.map(|column| column.num_values()).min().unwrap_or(0);
    (rows >= values.max(0)).then_some(rows)
}

/// Applies [`refined`] to the columns of a file or the fields of a row.
fn refined_fields(fields: &Fields, wanted: &[FieldRef], leaves: &mut Iter<'_, ColumnDescPtr>) -> Fields {
    let mut wanted_types = vec![None; fields.len()];
    for field in wanted {
        if let Some(index) = place(fields, field.name()) {
            wanted_types[index] = Some(field.data_type());
        }
    }
    fields.iter().zip(wanted_types).map(|(field, wanted)| refined(field, wanted, leaves)).collect()
}

/// Corrects the library's default Arrow type of a field for INT96 timestamps, UUIDs and enums. `wanted` is the field's type in
/// the table, and `leaves` yields the Parquet columns in schema order.
fn refined(field: &FieldRef, wanted: Option<&DataType>, leaves: &mut Iter<'_, ColumnDescPtr>) -> FieldRef {
    let mut field = Field::clone(field);
    let wanted_part = |index: usize| Some(collection_parts(wanted?).get(index)?.data_type());
    let data_type = match field.data_type().clone() {
        DataType::Struct(fields) => {
            let wanted: &[FieldRef] = if let Some(DataType::Struct(wanted)) = wanted { wanted } else { &[] };
            DataType::Struct(refined_fields(&fields, wanted, leaves))
        }
        DataType::List(element) => DataType::List(refined(&element, wanted_part(0), leaves)),
        DataType::Map(entry, sorted) => {
            let parts = collection_parts(field.data_type()).iter().enumerate();
            let parts = parts.map(|(index, part)| refined(part, wanted_part(index), leaves)).collect();
            DataType::Map(Arc::new(Field::clone(&entry).with_data_type(DataType::Struct(parts))), sorted)
        }
        other => match leaves.next() {
            // Flink, Spark and Hive write timestamps as INT96. Read as nanoseconds, they would wrap after the year 2262.
            Some(leaf) if leaf.physical_type() == Type::INT96 => match wanted {
                Some(DataType::Timestamp(TimeUnit::Nanosecond, _)) => other,
                _ => DataType::Timestamp(TimeUnit::Microsecond, None),
            },
            Some(leaf) if leaf.logical_type_ref() == Some(&LogicalType::Uuid) => {
                field.metadata_mut().insert(UUID_KEY.to_owned(), String::new());
                other
            }
            Some(leaf) if leaf.converted_type() == ConvertedType::ENUM => {
                field.metadata_mut().insert(ENUM_KEY.to_owned(), String::new());
                other
            }
            _ => other,
        },
    };
    Arc::new(field.with_data_type(data_type))
}
