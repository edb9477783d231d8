//! Reads a local file as a query does, and returns its records as JSON objects, one per line.
//!
//! The objects of a JSON file keep their text. The rows of other formats are decoded with their inferred types.

use std::collections::BTreeMap;
use std::io::Read;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::{Duration, Instant};

use arrow::array::RecordBatch;
use arrow::compute::cast;
use arrow_schema::{DataType, Field, FieldRef, Schema};
use tokio::runtime::Handle;
use weir_connector_control::filesystem::input;
use weir_connector_control::filesystem::listing::TableFiles;
use weir_connector_control::inference;
use weir_connector_control::object_lines::ObjectLines;
use weir_connector_kinds::filesystem::{self as kind};
use weir_connector_kinds::formats::JSON_MULTI_LINE;
use weir_dataflow::ConnectorFactory;
use weir_dataflow::batch_size::BatchSize;
use weir_dataflow::source::{SourceContext, SourceEvent};
use weir_formats::lines::{Framing, RecordReader};
use weir_types::graph::{ConnectorSpec, SourceSpec};
use weir_types::{Error, Result};

use crate::format::json_lines::JsonEncoder;
use crate::format::{self, Encode, Records};
use crate::{Connectors, thread};

const BATCH_ROWS: usize = 4096;
const CHUNKS_AHEAD: usize = 2;
/// The caller can be interrupted, so inference needs no real deadline.
const INFERENCE_TIMEOUT: Duration = Duration::from_hours(24);

/// A part of the result.
#[derive(Debug, PartialEq, Eq)]
pub enum Item {
    /// Whole lines. Only the last line of a JSON file can lack its line feed.
    Lines(Vec<u8>),
    /// A remark about input that may have been misread.
    Warning(String),
}

/// The contents of a file. An error ends them.
pub type Items = Box<dyn Iterator<Item = Result<Item>> + Send>;

/// Opens the file of a filesystem table, whose options may omit the format. `parse_type` converts the name of an SQL type.
/// This call and the iterator block.
///
/// # Errors
/// If the file cannot be read, or its format or its schema cannot be inferred.
pub fn open(table: &ConnectorSpec, parse_type: fn(&str) -> Result<DataType>) -> Result<Items> {
    let files = TableFiles::of(table)?;
    let Some(file) = files.root_file()?.filter(|file| file.bytes > 0) else { return Ok(Box::new(std::iter::empty())) };
    let deadline = Instant::now() + INFERENCE_TIMEOUT;
    let mut table = inference::with_layout(table, deadline)?;
    if format::name(&table) == "json" {
        let text = input::open(files.open(&file.name)?)?;
        return Ok(if table.boolean(JSON_MULTI_LINE, false)? {
            objects(ObjectLines::new(text))
        } else {
            objects(text)
        });
    }
    let schema = inference::infer(&table, deadline)?;
    table.options.extend(schema.options);
    let fields = schema.columns.iter().map(|(name, sql_type)| Ok(Field::new(name, parse_type(sql_type)?, true)));
    let spec = SourceSpec {
        table: file.name.clone(),
        connector: table,
        scan_schema: Arc::new(Schema::new(fields.collect::<Result<Vec<_>>>()?)),
        metadata: BTreeMap::new(),
        pushed_filters: Vec::new(),
        split_filter: None,
        calls: Vec::new(),
        calc: None,
        watermark: None,
    };
    if format::is_text(&spec.connector) {
        // A record after the sample may not fit the inferred types. The caller must learn that before it has used any row.
        rows(spec.clone())?.try_for_each(|item| item.map(drop))?;
    }
    Ok(Box::new(schema.warnings.into_iter().map(|warning| Ok(Item::Warning(warning))).chain(rows(spec)?)))
}

fn rows(spec: SourceSpec) -> Result<Items> {
    let (sender, items) = sync_channel(CHUNKS_AHEAD);
    thread::spawn("rows", move || {
        let read = thread::guarded(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.map_err(|error| Error::io("could not start a reader", &error))?.block_on(send_rows(spec, &sender))
        });
        if let Err(error) = read {
            let _dropped = sender.send(Err(error));
        }
    })?;
    Ok(Box::new(items.into_iter()))
}

/// Returns the lines of JSON text, with each element of an array on a line of its own.
fn objects(text: impl Read + Send + 'static) -> Items {
    let mut reader = RecordReader::new(text, Framing::Lines { has_empty: false }, 0);
    reader.withhold_unterminated(true);
    let mut reader = Some(reader);
    Box::new(std::iter::from_fn(move || {
        let mut open = reader.take()?;
        let mut lines = Vec::new();
        match open.next_chunk(BATCH_ROWS) {
            Err(error) => return Some(Err(error)),
            Ok(None) => push_objects(open.withheld(), &mut lines),
            Ok(Some(chunk)) => {
                for record in chunk.records() {
                    push_objects(record, &mut lines);
                    lines.push(b'\n');
                }
                reader = Some(open);
            }
        }
        Some(Ok(Item::Lines(lines)))
    }))
}

fn push_objects(record: &[u8], lines: &mut Vec<u8>) {
    let elements = record.trim_ascii().strip_prefix(b"[").and_then(|rest| rest.strip_suffix(b"]"));
    if elements.is_some_and(|elements| matches!(elements.trim_ascii(), [] | [b'{', .., b'}'])) {
        let _infallible = ObjectLines::new(record).read_to_end(lines);
    } else {
        lines.extend_from_slice(record);
    }
}

/// Sends the rows of a scan, whose name is that of its only file, until the receiver is dropped.
async fn send_rows(spec: SourceSpec, sender: &SyncSender<Result<Item>>) -> Result<()> {
    let mut encoder = JsonEncoder::of(&spec.connector, &spec.scan_schema)?;
    let mut source = Connectors.source(SourceContext {
        splits: kind::files([spec.table.clone()]),
        name: spec.table.clone(),
        spec,
        batch_size: BatchSize::fixed(BATCH_ROWS),
        schedule: Default::default(),
        needs: Default::default(),
        io: Handle::current(),
        store_address: Default::default(),
    })?;
    loop {
        match source.next().await? {
            SourceEvent::Rows { rows, .. } => {
                let mut records = Records::default();
                encoder.encode(&with_string_keys(&rows)?, &mut records)?;
                if sender.send(Ok(Item::Lines(records.bytes))).is_err() {
                    return Ok(());
                }
            }
            SourceEvent::End => break,
            _ => {}
        }
    }
    for warning in source.warnings().into_iter().flat_map(|warnings| warnings.current()) {
        let _dropped = sender.send(Ok(Item::Warning(weir_dataflow::dead_letters::describe(&warning))));
    }
    Ok(())
}

/// Converts the keys of maps to strings, as JSON requires.
fn with_string_keys(rows: &RecordBatch) -> Result<RecordBatch> {
    fn convert(field: &FieldRef) -> FieldRef {
        let with_type = |field: &FieldRef, data_type| Arc::new(Field::clone(field).with_data_type(data_type));
        let data_type = match field.data_type() {
            DataType::Struct(fields) => DataType::Struct(fields.iter().map(convert).collect()),
            DataType::List(element) => DataType::List(convert(element)),
            DataType::Map(entry, is_sorted) => match entry.data_type() {
                DataType::Struct(parts) if parts.len() == 2 => {
                    let parts = [with_type(&parts[0], DataType::Utf8), convert(&parts[1])];
                    DataType::Map(with_type(entry, DataType::Struct(parts.into())), *is_sorted)
                }
                _ => return Arc::clone(field),
            },
            _ => return Arc::clone(field),
        };
        with_type(field, data_type)
    }
    let fields: Vec<_> = rows.schema_ref().fields().iter().map(convert).collect();
    let columns = rows.columns().iter().zip(&fields).map(|(column, field)| cast(column, field.data_type()));
    let columns = columns.collect::<Result<Vec<_>, _>>();
    columns
        .and_then(|columns| RecordBatch::try_new(Arc::new(Schema::new(fields)), columns))
        .map_err(|error| Error::invalid("the keys of a map cannot be written as JSON").with_detail(error.to_string()))
}
