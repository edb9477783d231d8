//! Finishes Parquet files in a form that older readers accept.

use parquet::arrow::ArrowWriter;
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::ParquetMetaData;

/// The variants of the union `ColumnOrder` in Thrift's compact encoding.
const TYPE_DEFINED_ORDER: [u8; 3] = [0x1c, 0, 0];
const IEEE_754_TOTAL_ORDER: [u8; 3] = [0x2c, 0, 0];
/// The column orders are followed by the end of the metadata, its length, and the magic number.
const TRAILER_BYTES: usize = 9;

/// Finishes a file, and returns the bytes that have not been taken from `writer`.
///
/// The library always declares the total order of IEEE 754 for floating-point columns, and Polars 1 rejects such a
/// file. The statistics also hold for the original order, whose readers ignore NaN and the sign of zero.
///
/// # Errors
/// Fails if the last rows or the metadata cannot be encoded.
pub fn finish(writer: ArrowWriter<Vec<u8>>) -> Result<Vec<u8>> {
    finish_with_footer(writer).map(|(bytes, _)| bytes)
}

/// Like [`finish`], and also returns the file's metadata.
///
/// # Errors
/// As for [`finish`].
pub fn finish_with_footer(mut writer: ArrowWriter<Vec<u8>>) -> Result<(Vec<u8>, ParquetMetaData)> {
    let footer = writer.finish()?;
    let columns = footer.file_metadata().schema_descr().num_columns();
    let mut bytes = std::mem::take(writer.inner_mut());
    let end = bytes.len().saturating_sub(TRAILER_BYTES);
    for order in bytes[..end].rchunks_exact_mut(TYPE_DEFINED_ORDER.len()).take(columns) {
        if order != TYPE_DEFINED_ORDER && order != IEEE_754_TOTAL_ORDER {
            return Err(ParquetError::General("the metadata does not end with the column orders".to_owned()));
        }
        order.copy_from_slice(&TYPE_DEFINED_ORDER);
    }
    Ok((bytes, footer))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow_schema::{DataType, Field, Schema};
    use parquet::basic::{ColumnOrder, SortOrder};
    use parquet::file::metadata::ParquetMetaDataReader;

    use super::*;

    #[test]
    fn every_column_has_the_order_of_its_type() {
        let types = [DataType::Float64, DataType::Int32, DataType::new_list(DataType::Float32, true)];
        let fields: Vec<Field> =
            ["a", "b", "c"].into_iter().zip(types).map(|(name, kind)| Field::new(name, kind, true)).collect();
        let file = finish(ArrowWriter::try_new(Vec::new(), Arc::new(Schema::new(fields)), None).unwrap()).unwrap();
        // A file without rows has only its metadata between the magic number and the length.
        let metadata = ParquetMetaDataReader::decode_metadata(&file[4..file.len() - 8]).unwrap();
        let expected = [ColumnOrder::TYPE_DEFINED_ORDER(SortOrder::SIGNED); 3];
        assert_eq!(metadata.file_metadata().column_orders().unwrap(), &expected);
    }
}
