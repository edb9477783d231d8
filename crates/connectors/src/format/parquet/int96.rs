//! Detects INT96 timestamps whose nanoseconds a table's columns would drop.
//!
//! The library converts them to microseconds before the reader sees them, and it wraps around if it reads nanoseconds. A
//! column is therefore read in both units. Each conversion only discards a positive remainder, so the wrapping sums of the
//! two readings are equal exactly if no value has one.

use std::sync::Arc;

use arrow::array::{Array, ArrayData, AsArray, make_array};
use arrow::datatypes::{TimestampMicrosecondType, TimestampNanosecondType};
use arrow_schema::{DataType, Fields, TimeUnit};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::ArrowReaderMetadata;
use weir_formats::parquet::batches::Batches;
use weir_formats::parquet::input::ParquetInput;
use weir_formats::parquet::{fields, footer, guarded};
use weir_types::{Code, Error, Result};

const BATCH_ROWS: usize = 8192;

/// Fails if reading the `wanted` columns with the types of `metadata` would change an INT96 value.
pub(super) fn check_exact(file: &ParquetInput, metadata: &ArrowReaderMetadata, wanted: &Fields) -> Result<()> {
    let exact = guarded(|| footer::with_only_nanoseconds(metadata))?;
    for field in wanted {
        let Some(place) = fields::place(metadata.schema().fields(), field.name()) else { continue };
        let is_coarse = timestamp_units(metadata.schema().field(place).data_type())
            != timestamp_units(exact.schema().field(place).data_type());
        if is_coarse && nanosecond_sum(file, metadata, place)? != nanosecond_sum(file, &exact, place)? {
            let name = field.name();
            let message = format!("column {name} has timestamps with nanoseconds, which its type would drop");
            return Err(Error::new(Code::MalformedRecord, message).with_hint(format!(
                "If the schema was inferred, set 'fields.{name}.type' to a type with TIMESTAMP(9). To drop the \
                 nanoseconds, set 'parquet.strict' to 'false'."
            )));
        }
    }
    Ok(())
}

fn timestamp_units(data_type: &DataType) -> Vec<TimeUnit> {
    let parts = match data_type {
        DataType::Timestamp(unit, _) => return vec![*unit],
        DataType::Struct(fields) => &fields[..],
        other => fields::collection_parts(other),
    };
    parts.iter().flat_map(|part| timestamp_units(part.data_type())).collect()
}

/// Returns the wrapping sum of the timestamps in the column at `place`.
fn nanosecond_sum(file: &ParquetInput, metadata: &ArrowReaderMetadata, place: usize) -> Result<i64> {
    guarded(|| {
        let columns = ProjectionMask::roots(metadata.parquet_schema(), [place]);
        file.select(metadata.metadata().row_groups(), &columns);
        let mut batches = Batches::new(Arc::new(file.clone()), metadata, columns, 0, BATCH_ROWS)?;
        let mut sum = 0_i64;
        while let Some(rows) = batches.next_batch()? {
            sum = rows.columns().iter().map(|column| sum_of(column.to_data())).fold(sum, i64::wrapping_add);
        }
        Ok(sum)
    })
}

fn sum_of(data: ArrayData) -> i64 {
    let nested = data.child_data().iter().cloned().map(sum_of).fold(0, i64::wrapping_add);
    let values = make_array(data);
    if let Some(micros) = values.as_primitive_opt::<TimestampMicrosecondType>() {
        micros.iter().flatten().fold(0, i64::wrapping_add).wrapping_mul(1000)
    } else if let Some(nanos) = values.as_primitive_opt::<TimestampNanosecondType>() {
        nanos.iter().flatten().fold(0, i64::wrapping_add)
    } else {
        nested
    }
}
