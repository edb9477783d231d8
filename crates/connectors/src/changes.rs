//! Encodes changelog rows for sinks, as plain inserts, change events or upserts.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, BooleanArray, ListArray, RecordBatch, StringArray, StructArray};
use arrow::buffer::{BooleanBuffer, NullBuffer, OffsetBuffer, ScalarBuffer};
use arrow::compute::filter_record_batch;
use arrow_schema::{ArrowError, DataType, Field, Schema};
use weir_dataflow::element::{Batch, RowOp};
use weir_dataflow::sink::with_removed_columns;
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use crate::format;

/// Returns the change kind of a row as `+I`, `-U`, `+U` or `-D`.
pub(crate) fn short_name(batch: &Batch, row: usize) -> &'static str {
    match batch.ops.as_ref().and_then(|ops| ops.get(row)) {
        Some(op) if *op == RowOp::UpdateBefore as u8 => "-U",
        Some(op) if *op == RowOp::UpdateAfter as u8 => "+U",
        Some(op) if *op == RowOp::Delete as u8 => "-D",
        _ => "+I",
    }
}

/// The way a sink represents the change kind of each row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChangeEncoding {
    /// Plain rows, all of which must be inserts.
    Rows,
    /// A Debezium envelope per change, with `before`, `after` and `op`.
    Debezium,
    /// An Oracle GoldenGate envelope per change, with `before`, `after` and `op_type`.
    Ogg,
    /// A Canal event per change, with a one-row list in `data` and the change kind in `type`.
    Canal,
    /// A Maxwell event per change, with the row in `data` and the change kind in `type`.
    Maxwell,
    /// The latest version of the row for each key. An empty record (tombstone) deletes the row.
    Upserts,
}

impl ChangeEncoding {
    /// Returns the encoding that the table's format and changelog mode require.
    pub(crate) fn of(spec: &ConnectorSpec) -> Self {
        match (spec.has_change_format(), spec.is_upsert()) {
            (true, _) => match format::name(spec) {
                "ogg-json" => Self::Ogg,
                "canal-json" => Self::Canal,
                "maxwell-json" => Self::Maxwell,
                _ => Self::Debezium,
            },
            (false, true) => Self::Upserts,
            (false, false) => Self::Rows,
        }
    }

    /// Returns whether records are change events with an explicit change kind.
    pub(crate) fn says_changes(self) -> bool {
        !matches!(self, Self::Rows | Self::Upserts)
    }

    /// Builds the rows to encode from `columns`, which is a projection of `batch`.
    ///
    /// # Errors
    /// `UNSUPPORTED`, naming the table, if an append-only table receives updates or deletes.
    pub(crate) fn rows(self, table: &str, batch: &Batch, columns: RecordBatch) -> Result<RecordBatch> {
        let columns = with_removed_columns(columns, batch)?;
        match self {
            Self::Rows => require_inserts(table, batch).map(|()| columns),
            Self::Debezium => envelope(columns, batch.ops.as_deref(), "op", ["c", "d"]),
            Self::Ogg => envelope(columns, batch.ops.as_deref(), "op_type", ["I", "D"]),
            Self::Canal => data(columns, batch.ops.as_deref(), true, ["INSERT", "DELETE"]),
            Self::Maxwell => data(columns, batch.ops.as_deref(), false, ["insert", "delete"]),
            Self::Upserts => Ok(columns),
        }
    }
}

/// A changelog batch converted to upserts and tombstones.
pub(crate) struct Upserts {
    /// The rows that are written.
    pub(crate) batch: Batch,
    /// The key of each row.
    pub(crate) keys: Vec<Option<Vec<u8>>>,
    /// The rows that are written as tombstones, or `None` if there are none.
    pub(crate) deletes: Option<BooleanBuffer>,
}

impl Upserts {
    /// Converts a changelog batch to upserts. An update-before is dropped if the update-after for the same key follows
    /// it directly. Otherwise, for example if a filter removed the update-after, it becomes a delete.
    ///
    /// # Errors
    /// `INTERNAL` if the batch is inconsistent.
    pub(crate) fn new(batch: &Batch, keys: Vec<Option<Vec<u8>>>) -> Result<Self> {
        let Some(ops) = batch.ops.as_deref() else {
            return Ok(Self { batch: batch.clone(), keys, deletes: None });
        };
        let is = |row: usize, op: RowOp| ops.get(row) == Some(&(op as u8));
        let replaced = |row: usize| {
            is(row, RowOp::UpdateBefore) && is(row + 1, RowOp::UpdateAfter) && keys.get(row) == keys.get(row + 1)
        };
        let kept: Vec<bool> = (0..ops.len()).map(|row| !replaced(row)).collect();
        let rows = filter_record_batch(&batch.rows, &BooleanArray::from(kept.clone())).map_err(|error| {
            Error::internal("could not filter out UPDATE_BEFORE rows").with_detail(error.to_string())
        })?;
        let ops: ScalarBuffer<u8> = ops.iter().zip(&kept).filter(|(_, kept)| **kept).map(|(op, _)| *op).collect();
        let keys = keys.into_iter().zip(&kept).filter(|(_, kept)| **kept).map(|(key, _)| key).collect();
        let is_delete = |op: &u8| *op == RowOp::Delete as u8 || *op == RowOp::UpdateBefore as u8;
        let deletes: BooleanBuffer = ops.iter().map(is_delete).collect();
        let deletes = (deletes.count_set_bits() > 0).then_some(deletes);
        Ok(Self { batch: Batch { rows, ops: Some(ops) }, keys, deletes })
    }
}

/// Returns a mask of the inserts and update-afters.
fn live(rows: &RecordBatch, ops: Option<&[u8]>) -> BooleanBuffer {
    let lives = |op: u8| op == RowOp::Insert as u8 || op == RowOp::UpdateAfter as u8;
    match ops {
        Some(ops) => ops.iter().map(|op| lives(*op)).collect(),
        None => BooleanBuffer::new_set(rows.num_rows()),
    }
}

/// Returns each row's operation name: `comes` for an added row, and `goes` for a retracted one.
fn words(live: &BooleanBuffer, [comes, goes]: [&str; 2]) -> StringArray {
    live.iter().map(|live| Some(if live { comes } else { goes })).collect()
}

fn failed(error: ArrowError) -> Error {
    Error::internal("changes cannot be written").with_detail(error.to_string())
}

/// Returns the schema of the `debezium-avro-confluent` envelope for the given row schema.
pub(crate) fn envelope_schema(rows: &Schema) -> Schema {
    let row = |name| Field::new(name, DataType::Struct(rows.fields().clone()), true);
    Schema::new(vec![row("before"), row("after"), Field::new("op", DataType::Utf8, false)])
}

/// Wraps rows in change events, as Flink's `canal-json` and `maxwell-json` formats do.
fn data(rows: RecordBatch, ops: Option<&[u8]>, in_lists: bool, kinds: [&str; 2]) -> Result<RecordBatch> {
    let kind = words(&live(&rows, ops), kinds);
    let row = StructArray::from(rows);
    let data: ArrayRef = if in_lists {
        let element = Arc::new(Field::new("element", row.data_type().clone(), true));
        let offsets = OffsetBuffer::from_lengths(std::iter::repeat_n(1, row.len()));
        Arc::new(ListArray::try_new(element, offsets, Arc::new(row), None).map_err(failed)?)
    } else {
        Arc::new(row)
    };
    let fields = vec![Field::new("data", data.data_type().clone(), false), Field::new("type", DataType::Utf8, false)];
    RecordBatch::try_new(Arc::new(Schema::new(fields)), vec![data, Arc::new(kind)]).map_err(failed)
}

/// Wraps rows in envelopes, as Flink's `debezium-json` format does. Inserts and update-afters become create events, and
/// deletes and update-befores become delete events.
fn envelope(rows: RecordBatch, ops: Option<&[u8]>, name: &str, kinds: [&str; 2]) -> Result<RecordBatch> {
    let live = live(&rows, ops);
    let op = words(&live, kinds);
    let version = |valid: BooleanBuffer| {
        let fields = rows.schema_ref().fields().clone();
        let columns = rows.columns().to_vec();
        StructArray::try_new(fields, columns, Some(NullBuffer::new(valid))).map_err(failed)
    };
    let before = version(!&live)?;
    let after = version(live)?;
    let row = |name, version: &StructArray| Field::new(name, version.data_type().clone(), true);
    let fields = vec![row("before", &before), row("after", &after), Field::new(name, DataType::Utf8, false)];
    let columns: Vec<ArrayRef> = vec![Arc::new(before), Arc::new(after), Arc::new(op)];
    RecordBatch::try_new(Arc::new(Schema::new(fields)), columns).map_err(failed)
}

/// Rejects a batch that has updates or deletes, on behalf of an append-only sink.
fn require_inserts(table: &str, batch: &Batch) -> Result<()> {
    let inserts = |ops: &[u8]| ops.iter().all(|op| *op == RowOp::Insert as u8);
    if batch.ops.as_deref().is_none_or(inserts) {
        return Ok(());
    }
    Err(Error::new(Code::Unsupported, format!("table '{table}' accepts only inserts, not updates or deletes"))
        .with_hint(
            "Write to a connector that accepts a changelog, such as 'print', or with 'format' = 'debezium-json'.",
        ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::json_lines::JsonEncoder;
    use crate::format::{Encode, Records};
    use arrow::array::Int64Array;

    fn batch(ops: Option<Vec<u8>>) -> Batch {
        let fields = vec![Field::new("k", DataType::Utf8, false), Field::new("n", DataType::Int64, true)];
        let columns: Vec<ArrayRef> = vec![
            Arc::new(StringArray::from(vec!["a", "a", "a", "b"])),
            Arc::new(Int64Array::from(vec![Some(1), Some(1), Some(2), None])),
        ];
        let rows = RecordBatch::try_new(Arc::new(Schema::new(fields)), columns).unwrap();
        Batch { rows, ops: ops.map(ScalarBuffer::from) }
    }

    fn text(batch: &Batch) -> String {
        text_as(ChangeEncoding::Debezium, batch)
    }

    fn text_as(written: ChangeEncoding, batch: &Batch) -> String {
        let rows = written.rows("t", batch, batch.rows.clone()).unwrap();
        let mut out = Records::default();
        JsonEncoder::new(&rows.schema()).unwrap().encode(&rows, &mut out).unwrap();
        String::from_utf8(out.bytes).unwrap()
    }

    #[test]
    fn changes_are_written_as_flink_writes_them() {
        assert_eq!(
            text(&batch(Some(vec![0, 1, 2, 3]))),
            r#"{"before":null,"after":{"k":"a","n":1},"op":"c"}
{"before":{"k":"a","n":1},"after":null,"op":"d"}
{"before":null,"after":{"k":"a","n":2},"op":"c"}
{"before":{"k":"b","n":null},"after":null,"op":"d"}
"#
        );
        assert_eq!(text(&batch(None)).matches(r#""op":"c""#).count(), 4);
        let last = |written| text_as(written, &batch(Some(vec![0, 1, 2, 3]))).lines().last().unwrap().to_owned();
        assert_eq!(last(ChangeEncoding::Ogg), r#"{"before":{"k":"b","n":null},"after":null,"op_type":"D"}"#);
        assert_eq!(last(ChangeEncoding::Canal), r#"{"data":[{"k":"b","n":null}],"type":"DELETE"}"#);
        assert_eq!(last(ChangeEncoding::Maxwell), r#"{"data":{"k":"b","n":null},"type":"delete"}"#);
    }

    #[test]
    fn upserts_omit_replaced_versions_and_write_tombstones_for_deletes() {
        let keys = |keys: &[&str]| keys.iter().map(|key| Some(key.as_bytes().to_vec())).collect::<Vec<_>>();
        // The retraction of `a` is followed by a new version. That of `b` is not, because a filter dropped the new
        // version.
        let changes = batch(Some(vec![1, 2, 1, 2]));
        let Upserts { batch: written, keys: left, deletes } =
            Upserts::new(&changes, keys(&["a", "a", "b", "c"])).unwrap();
        assert_eq!(written.ops.as_deref(), Some([2, 1, 2].as_slice()));
        assert_eq!((written.rows.num_rows(), left), (3, keys(&["a", "b", "c"])));
        assert_eq!(deletes.unwrap().iter().collect::<Vec<_>>(), [false, true, false]);
        let inserts = Upserts::new(&batch(None), keys(&["a", "a", "a", "b"])).unwrap();
        assert_eq!((inserts.batch.rows.num_rows(), inserts.deletes), (4, None));
    }

    #[test]
    fn an_append_only_table_rejects_updates_and_deletes() {
        let inserts = batch(None);
        let changes = batch(Some(vec![0, 0, 0, 3]));
        assert_eq!(ChangeEncoding::Rows.rows("t", &inserts, inserts.rows.clone()).unwrap(), inserts.rows);
        let error = ChangeEncoding::Rows.rows("t", &changes, changes.rows.clone()).unwrap_err();
        assert_eq!(error.to_string(), "UNSUPPORTED: table 't' accepts only inserts, not updates or deletes");
    }
}
