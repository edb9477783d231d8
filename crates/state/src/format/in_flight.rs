//! The files that hold the in-flight rows of an unaligned checkpoint.
//!
//! A subtask writes one state file for each input edge. Its rows are in the order of their arrival, not of their keys,
//! so they all have the first hash of the subtask's key range, and every block declares that whole range.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch, RecordBatchOptions, UInt8Array, UInt64Array};
use arrow::buffer::ScalarBuffer;
use arrow::datatypes::{DataType, Field, Int64Type, Schema, SchemaRef, UInt8Type};
use weir_types::Result;
use weir_types::key_range::KeyRange;
use weir_types::snapshot::{SHARED_PREFIX, StateFile};

use crate::format::admit::check_schema;
use crate::format::block::header;
use crate::format::file::{EXTENSION, HASH_COLUMN, MAGIC_BYTES, check_wanted, corrupt};
use crate::format::reader::FileReader;
use crate::format::writer::TableWriter;
use crate::snapshot::store::SnapshotStore;

/// The greatest valid change kind.
const OP_MAX: u8 = 3;

/// The rows of one block.
#[derive(Clone, Debug)]
pub struct InFlightBlock {
    /// The rows, with the schema of their edge.
    pub rows: RecordBatch,
    /// The change kind of each row.
    pub ops: ScalarBuffer<u8>,
    /// For each row, the partition watermark that determines whether it is late.
    pub passed_ms: ScalarBuffer<i64>,
}

/// Returns the table name for the edge with this index in the job graph.
pub fn table_name(edge: u32) -> String {
    format!("edge{edge}")
}

/// Returns whether state files support all column types of `schema`.
pub fn can_store(schema: &Schema) -> bool {
    let has_dictionary =
        schema.flattened_fields().iter().any(|field| matches!(field.data_type(), DataType::Dictionary(..)));
    !has_dictionary && check_schema(&header(schema)[MAGIC_BYTES as usize..]).is_ok()
}

/// Durably writes the in-flight rows of one edge for the subtask that owns `range`. There must be at least one block.
///
/// # Errors
/// `IO`, `RESOURCE_EXHAUSTED`, or `CANCELLED` as soon as `wanted` returns false.
pub fn write(
    store: &dyn SnapshotStore,
    prefix: &str,
    edge: u32,
    schema: &Schema,
    range: KeyRange,
    blocks: impl Iterator<Item = Result<InFlightBlock>>,
    wanted: &dyn Fn() -> bool,
) -> Result<StateFile> {
    check_wanted(wanted)?;
    if !prefix.starts_with(SHARED_PREFIX) {
        store.prepare()?;
    }
    let mut fields = vec![
        Field::new(HASH_COLUMN, DataType::UInt64, false),
        Field::new("op", DataType::UInt8, false),
        Field::new("passed_ms", DataType::Int64, false),
    ];
    for field in schema.fields() {
        fields.push(Field::new(format!("row.{}", field.name()), field.data_type().clone(), true));
    }
    let table = table_name(edge);
    let mut writer = TableWriter::create(store, format!("{prefix}-{table}{EXTENSION}"), &table, fields)?;
    for block in blocks {
        check_wanted(wanted)?;
        let InFlightBlock { rows, ops, passed_ms } = block?;
        let leading: [ArrayRef; 3] = [
            Arc::new(UInt64Array::from_value(range.start(), rows.num_rows())),
            Arc::new(UInt8Array::new(ops, None)),
            Arc::new(Int64Array::new(passed_ms, None)),
        ];
        writer.encoder().begin();
        leading.iter().chain(rows.columns()).try_for_each(|column| writer.encoder().array(column))?;
        writer.write_encoded(rows.num_rows(), (range.start(), range.end()), None)?;
    }
    let file = writer.finish()?;
    store.flush()?;
    Ok(file)
}

/// Reads a file of in-flight rows whose edge has `schema`, and passes each block to `take`.
///
/// # Errors
/// `NOT_FOUND`, `IO`, `CORRUPT`, or the error of `take`.
pub fn read(
    store: &dyn SnapshotStore,
    file: &StateFile,
    schema: &SchemaRef,
    mut take: impl FnMut(InFlightBlock) -> Result<()>,
) -> Result<()> {
    let reader = FileReader::open(store, file)?;
    for (index, block) in file.blocks.iter().enumerate() {
        let mismatch = || corrupt(reader.name(), block.offset).with_detail("its rows do not match their exchange");
        take(decode(&reader.read(index)?, schema).ok_or_else(mismatch)?)?;
    }
    Ok(())
}

fn decode(stored: &RecordBatch, schema: &SchemaRef) -> Option<InFlightBlock> {
    let [_, ops, passed_ms, columns @ ..] = stored.columns() else { return None };
    let ops = ops.as_primitive_opt::<UInt8Type>()?.values().clone();
    let passed_ms = passed_ms.as_primitive_opt::<Int64Type>()?.values().clone();
    let options = RecordBatchOptions::new().with_row_count(Some(stored.num_rows()));
    let rows = RecordBatch::try_new_with_options(Arc::clone(schema), columns.to_vec(), &options).ok()?;
    ops.iter().all(|op| *op <= OP_MAX).then_some(InFlightBlock { rows, ops, passed_ms })
}
