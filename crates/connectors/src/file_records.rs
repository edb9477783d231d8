//! Reads a local file as a query does, and returns its records as JSON objects, one per line.
//!
//! The objects of a JSON file keep their text. The rows of other formats are decoded with their inferred types.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::{Duration, Instant};

use arrow::array::RecordBatch;
use arrow::compute::cast;
use arrow_schema::{DataType, Field, FieldRef, Schema};
use serde_json::value::RawValue;
use tokio::runtime::Handle;
use weir_connector_control::filesystem::input;
use weir_connector_control::filesystem::listing::TableFiles;
use weir_connector_control::inference::{self, Extent};
use weir_connector_control::object_lines::ObjectLines;
use weir_connector_kinds::filesystem::{self as kind};
use weir_connector_kinds::formats::JSON_MULTI_LINE;
use weir_dataflow::ConnectorFactory;
use weir_dataflow::batch_size::BatchSize;
use weir_dataflow::source::{SourceContext, SourceEvent};
use weir_formats::RECORD_BYTES_MAX;
use weir_formats::lines::{Framing, RecordReader};
use weir_storage::io_error;
use weir_types::dead_letters::ErrorMode;
use weir_types::graph::{ConnectorSpec, SourceSpec};
use weir_types::{Code, Error, Result};

use crate::format::csv::IGNORE_ERRORS;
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
    /// The error of a record that was skipped because of the table's error mode.
    Skipped(Error),
}

/// An open file.
pub struct FileRecords {
    /// Its contents.
    pub items: Items,
    /// The number of [`Item::Skipped`] among them.
    pub skipped: u64,
}

/// The contents of a file. An error ends them.
pub type Items = Box<dyn Iterator<Item = Result<Item>> + Send>;

/// Opens the file of a filesystem table, whose options may omit the format. `parse_type` converts the name of an SQL type.
/// This call and the iterator block.
///
/// # Errors
/// If the file cannot be read, or its format or its schema cannot be inferred.
pub fn open(table: &ConnectorSpec, parse_type: fn(&str) -> Result<DataType>) -> Result<FileRecords> {
    let files = TableFiles::of(table)?;
    let Some(file) = files.root_file()?.filter(|file| file.bytes > 0) else {
        return Ok(FileRecords { items: Box::new(std::iter::empty()), skipped: 0 });
    };
    let deadline = Instant::now() + INFERENCE_TIMEOUT;
    let table = inference::with_layout(table, deadline)?;
    if format::name(&table) == "json" {
        let text = input::open(files.open(&file.name)?)?;
        let is_multi_line = table.boolean(JSON_MULTI_LINE, false)?;
        let items =
            if is_multi_line { objects(ObjectLines::new(text), push_trimmed) } else { objects(text, push_objects) };
        let items = items.map_err(|error| io_error(format!("could not read {}", files.root), &error))?;
        return Ok(FileRecords { items, skipped: 0 });
    }
    let skips = table.error_mode() != ErrorMode::Fail;
    let mut sampled = table.clone();
    if skips {
        // Only inference gets this option, because the decoder would replace values with NULL.
        sampled.options.insert(IGNORE_ERRORS.to_owned(), "true".to_owned());
    }
    let infer = |extent| -> Result<_> {
        let schema = inference::infer_from(&sampled, extent, deadline)?;
        let mut connector = table.clone();
        connector.options.extend(schema.options);
        let fields = schema.columns.iter().map(|(name, sql_type)| Ok(Field::new(name, parse_type(sql_type)?, true)));
        Ok((scan(&file.name, connector, fields.collect::<Result<_>>()?), schema.warnings))
    };
    let (mut spec, mut warnings) = infer(Extent::Sample)?;
    let is_text = format::is_text(&table);
    // The caller must learn of a bad record before it has used any row.
    let mut skipped = if is_text || skips { count_skipped(&spec) } else { Ok(0) };
    if is_text && skipped.as_ref().map_or_else(|error| error.code == Code::MalformedRecord, |count| *count > 0) {
        // A valid record after the sample may need other types.
        (spec, warnings) = infer(Extent::AllRecords)?;
        skipped = count_skipped(&spec);
    }
    let skipped = skipped?;
    let warnings = warnings.into_iter().map(|warning| Ok(Item::Warning(warning)));
    Ok(FileRecords { items: Box::new(warnings.chain(rows(spec)?)), skipped })
}

fn scan(file_name: &str, connector: ConnectorSpec, fields: Vec<Field>) -> SourceSpec {
    SourceSpec {
        table: file_name.to_owned(),
        connector,
        scan_schema: Arc::new(Schema::new(fields)),
        metadata: BTreeMap::new(),
        pushed_filters: Vec::new(),
        split_filter: None,
        calls: Vec::new(),
        calc: None,
        watermark: None,
    }
}

/// Reads the whole file, and returns the number of records that are skipped.
fn count_skipped(spec: &SourceSpec) -> Result<u64> {
    rows(spec.clone())?.map(|item| item.map(|item| u64::from(matches!(item, Item::Skipped(_))))).sum()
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

/// Returns the lines of JSON text, as `push` converts them.
fn objects(text: impl Read + Send + 'static, push: fn(&[u8], &mut Vec<u8>)) -> io::Result<Items> {
    let mut text = BufReader::new(text);
    let mut first = Vec::new();
    text.by_ref().take(RECORD_BYTES_MAX as u64).read_until(b'\n', &mut first)?;
    // A carriage return within a value is white space, and does not show how the lines end.
    let is_one_value = serde_json::from_slice::<&RawValue>(&first).is_ok();
    let text = Cursor::new(first).chain(text);
    let framing = Framing::Lines { has_empty: false };
    let mut reader =
        if is_one_value { RecordReader::continuing(text, framing) } else { RecordReader::new(text, framing, 0) };
    reader.withhold_unterminated(true);
    let mut reader = Some(reader);
    Ok(Box::new(std::iter::from_fn(move || {
        let mut open = reader.take()?;
        let mut lines = Vec::new();
        match open.next_chunk(BATCH_ROWS) {
            Err(error) => return Some(Err(error)),
            Ok(None) => push(open.withheld(), &mut lines),
            Ok(Some(chunk)) => {
                for record in chunk.records() {
                    push(record, &mut lines);
                    lines.push(b'\n');
                }
                reader = Some(open);
            }
        }
        Some(Ok(Item::Lines(lines)))
    })))
}

/// Appends an element of an array without its indentation.
fn push_trimmed(record: &[u8], lines: &mut Vec<u8>) {
    lines.extend_from_slice(record.trim_ascii_start());
}

/// Appends a line unchanged, or else each element of its array on a line of its own.
fn push_objects(record: &[u8], lines: &mut Vec<u8>) {
    let elements = record.trim_ascii().strip_prefix(b"[").and_then(|rest| rest.strip_suffix(b"]"));
    if elements.is_some_and(|elements| matches!(elements.trim_ascii(), [] | [b'{', .., b'}'])) {
        let mut elements = Vec::new();
        let _infallible = ObjectLines::new(record).read_to_end(&mut elements);
        elements.split_inclusive(|byte| *byte == b'\n').for_each(|element| push_trimmed(element, lines));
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
                let skipped = source.take_dead_letters().into_iter().map(|letter| Item::Skipped(letter.error));
                if skipped.chain([Item::Lines(records.bytes)]).any(|item| sender.send(Ok(item)).is_err()) {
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
