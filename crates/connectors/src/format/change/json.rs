//! The envelopes of `debezium-json`, `ogg-json`, `canal-json` and `maxwell-json`.
//!
//! An empty record or `null` is a tombstone for Kafka's log compaction, and changes nothing.

use arrow_schema::{DataType, SchemaRef};
use regex::Regex;
use weir_connector_kinds::DEBEZIUM_SCHEMA;
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use super::connect_schema::ConnectSchema;
use super::json_event::{JsonEvent, JsonImage, all_members, decode_object, unquoted};
use super::metadata::MetadataReader;
use super::{Interpreter, Operation, Producer, is_debezium_notice, unknown_operation};
use crate::format::absent_columns::RowPlace;
use crate::format::json::{self, Objects};
use crate::format::json_text::Cursor;
use crate::format::members::{Member, MemberPosition};
use crate::format::rows::{Decoder, Read, Rows};
use crate::format::{self, Columns, DecodeError, check_types};

/// The members of Debezium's envelope that the single pass reads, and their indexes.
const ENVELOPE: [&str; 4] = ["before", "after", "op", "source"];
const BEFORE: usize = 0;
const AFTER: usize = 1;
const OP: usize = 2;
const SOURCE: usize = 3;

const PARTITION_REMOVED: &str =
    "a statement has removed a partition without listing its rows, so the results still include these rows";
const CANAL_BYTES: &str = "Canal writes binary values as ISO-8859-1 text, but BYTES columns are read as base64. Declare them as \
    STRING and use ENCODE(value, 'ISO-8859-1')";

/// Creates a decoder of change events for a scan with this schema.
///
/// # Errors
/// `UNSUPPORTED` for a column type that JSON cannot represent; `INVALID_ARGUMENT` for an invalid option.
pub(in crate::format) fn decoder(spec: &ConnectorSpec, schema: SchemaRef) -> Result<Decoder> {
    check_types(format::name(spec), &schema, json::has_type)?;
    let numbers = json::numbers(spec);
    let envelope = ENVELOPE.map(|name| arrow_schema::Field::new(name, DataType::Utf8, true));
    let reader = EnvelopeReader {
        producer: Producer::of(spec),
        connect_schema: spec.boolean(DEBEZIUM_SCHEMA, false)?.then(|| ConnectSchema::new(numbers)),
        databases: name_filter(spec, "canal-json.database.include")?,
        tables: name_filter(spec, "canal-json.table.include")?,
        interpreter: Interpreter::new(spec, &schema)?,
        metadata: MetadataReader::new(spec, &schema)?,
        has_bytes: schema.fields().iter().any(|field| *field.data_type() == DataType::Binary),
        objects: Objects::default(),
        envelope_layout: Columns::new(&envelope.to_vec().into()),
        source_layout: Columns::new(&arrow_schema::Fields::empty()),
    };
    let mut decoder = super::decoder(spec, schema, Box::new(reader))?;
    decoder.expect(numbers);
    decoder.watch_absent_columns(RowPlace::Envelope, |column| !super::is_envelope_column(column));
    Ok(decoder)
}

fn name_filter(spec: &ConnectorSpec, option: &str) -> Result<Option<Regex>> {
    let Some(pattern) = spec.text(option) else { return Ok(None) };
    Regex::new(&format!("^(?:{pattern})$")).map(Some).map_err(|error| {
        Error::invalid(format!("option '{option}' does not take the value '{pattern}'")).with_detail(error.to_string())
    })
}

struct EnvelopeReader {
    producer: Producer,
    /// Present if each Debezium event is wrapped in `payload` and accompanied by its schema.
    connect_schema: Option<ConnectSchema>,
    /// The patterns that the database and table names of a Canal event must match.
    databases: Option<Regex>,
    tables: Option<Regex>,
    interpreter: Interpreter,
    metadata: MetadataReader,
    /// Whether the query reads a BYTES column.
    has_bytes: bool,
    objects: Objects,
    /// Caches of the member names of the previous envelope and `source`, which speed up parsing the next event. They
    /// hold no values.
    envelope_layout: Columns,
    source_layout: Columns,
}

/// A Debezium event whose images are already in the columns.
struct DecodedEnvelope<'a> {
    operation: Operation,
    before: Option<JsonImage<'a>>,
    after: Option<JsonImage<'a>>,
    source: Option<&'a str>,
}

impl Read for EnvelopeReader {
    fn read(&mut self, record: &[u8], rows: &mut Rows) -> Result<(), DecodeError> {
        self.read_text(json::text(record)?, rows)
    }

    fn read_text(&mut self, text: &str, rows: &mut Rows) -> Result<(), DecodeError> {
        let text = text.trim_ascii();
        if text.is_empty() || text == "null" {
            return Ok(());
        }
        match self.producer {
            Producer::Debezium if self.connect_schema.is_some() => return self.read_with_schema(text, rows),
            Producer::Debezium => match self.decode_in_one_pass(text, rows) {
                Some(DecodedEnvelope { operation, before, after, source }) => {
                    let mut event = JsonEvent { before, after, source, objects: &mut self.objects };
                    self.interpreter.apply(operation, &mut event, rows)?;
                }
                None => {
                    rows.start_over();
                    self.read_debezium(text, rows).map_err(|flaw| with_decimal_hint(flaw, &rows.columns))?;
                }
            },
            Producer::GoldenGate => self.read_golden_gate(text, rows)?,
            Producer::Canal | Producer::Maxwell => self.read_canal_or_maxwell(text, rows)?,
        }
        self.objects.raise_warnings(rows);
        self.metadata.append(text, None, rows)
    }
}

impl EnvelopeReader {
    /// Decodes the images while scanning the envelope, although `op` comes after them. Returns `None` for any error, and if the
    /// interpreter would not decode exactly these images in this order. The caller then discards the decoded values.
    fn decode_in_one_pass<'a>(&mut self, text: &'a str, rows: &mut Rows) -> Option<DecodedEnvelope<'a>> {
        let mut cursor = Cursor::new(text);
        let mut unescaped = String::new();
        let mut envelope = DecodedEnvelope { operation: Operation::Notice, before: None, after: None, source: None };
        let mut row = rows.len();
        (cursor.peek() == Some(b'{')).then(|| cursor.pass())?;
        let mut position = MemberPosition::default();
        while let Some(member) = self.envelope_layout.member(&mut position, &mut cursor, &mut unescaped).ok()? {
            let is_object = cursor.peek() == Some(b'{');
            let start = cursor;
            let image = match member {
                Member::Column(BEFORE) if envelope.before.is_none() && envelope.after.is_none() => &mut envelope.before,
                Member::Column(AFTER) if envelope.after.is_none() => &mut envelope.after,
                Member::Column(BEFORE | AFTER) => return None,
                Member::Column(OP) => {
                    let op = cursor.skip().ok()?.strip_prefix('"')?.strip_suffix('"')?;
                    envelope.operation = Operation::of_debezium(op).ok()?;
                    continue;
                }
                Member::Column(SOURCE) if is_object => {
                    self.objects.object(&mut self.source_layout, 0, &mut cursor, &mut rows.misfits).ok()?;
                    envelope.source = Some(cursor.since(start));
                    continue;
                }
                _ => {
                    cursor.pass_value().ok()?;
                    continue;
                }
            };
            if !is_object {
                (cursor.skip().ok()? == "null").then_some(())?;
            } else if member == Member::Column(BEFORE) && self.interpreter.is_upsert() {
                return None;
            } else {
                let has_all_columns = decode_object(&mut self.objects, &mut cursor, row, rows).ok()?;
                *image = Some(JsonImage::Decoded { object: cursor.since(start), has_all_columns });
                row += 1;
            }
        }
        let has_expected_images = matches!(
            (envelope.operation, envelope.before, envelope.after),
            (Operation::Insert, None, Some(_)) | (Operation::Update, _, Some(_)) | (Operation::Delete, Some(_), None)
        );
        (has_expected_images && cursor.peek().is_none()).then_some(envelope)
    }

    fn read_debezium(&mut self, text: &str, rows: &mut Rows) -> Result<(), DecodeError> {
        let [before, after, op, source, payload] = members(text, ["before", "after", "op", "source", "payload"])?;
        let operation = match op {
            Some(op) => Operation::of_debezium(&unquoted(op))?,
            None if payload.is_some_and(has_op) => {
                let hint = format!("These events include their schema: set '{DEBEZIUM_SCHEMA}' = 'true'.");
                return Err(DecodeError::of("the record has a 'payload' but no 'op'").of_table().with_hint(hint));
            }
            None if is_debezium_notice(&member_names(text)?) => Operation::Notice,
            None => return Err(DecodeError::of("the record has no 'op'")),
        };
        let before = before.map(JsonImage::Object);
        let after = after.map(JsonImage::Object);
        self.interpreter.apply(operation, &mut JsonEvent { before, after, source, objects: &mut self.objects }, rows)
    }

    fn read_with_schema(&mut self, text: &str, rows: &mut Rows) -> Result<(), DecodeError> {
        let [schema, payload] = members(text, ["schema", "payload"])?;
        let Some(payload) = payload else {
            let is_tombstone = !all_members(text, |name, _| name != "payload")?;
            if is_tombstone {
                return Ok(());
            }
            let hint = format!("If these events do not include their schema, remove '{DEBEZIUM_SCHEMA}'.");
            let flaw = DecodeError::of("the record has no 'payload'").with_hint(hint);
            return Err(if has_op(text) { flaw.of_table() } else { flaw });
        };
        if let Some(connect_schema) = &mut self.connect_schema {
            connect_schema.apply(schema.unwrap_or_default(), &mut rows.columns);
        }
        self.read_debezium(payload, rows)?;
        self.objects.raise_warnings(rows);
        self.metadata.append(payload, schema, rows)
    }

    fn read_golden_gate(&mut self, text: &str, rows: &mut Rows) -> Result<(), DecodeError> {
        let [before, after, op] = members(text, ["before", "after", "op_type"])?;
        let operation = match &*unquoted(op.ok_or_else(|| DecodeError::of("the record has no 'op_type'"))?) {
            "I" => Operation::Insert,
            "U" => Operation::Update,
            "D" => Operation::Delete,
            "T" => Operation::Truncate,
            other => return Err(unknown_operation(other)),
        };
        // GoldenGate writes an empty object if the database has not logged the old row.
        let before = before.filter(|before| all_members(before, |_, _| false) != Ok(true));
        let after = after.map(|after| match before {
            // The new row of a compressed update omits the unchanged columns.
            Some(before) if operation == Operation::Update => JsonImage::Merged { object: before, overrides: after },
            _ => JsonImage::Object(after),
        });
        let before = before.map(JsonImage::Object);
        self.interpreter.apply(
            operation,
            &mut JsonEvent { before, after, source: None, objects: &mut self.objects },
            rows,
        )
    }

    /// Reads a Canal or Maxwell event. Both have the row in `data` and the previous values of changed columns in `old`,
    /// and Canal uses arrays for both.
    fn read_canal_or_maxwell(&mut self, text: &str, rows: &mut Rows) -> Result<(), DecodeError> {
        let [data, old, kind, is_ddl, database, table, sql, mysql_types] =
            members(text, ["data", "old", "type", "isDdl", "database", "table", "sql", "mysqlType"])?;
        let is_included = |filter: &Option<Regex>, name: Option<&str>| {
            filter.as_ref().is_none_or(|filter| filter.is_match(&unquoted(name.unwrap_or_default())))
        };
        if !is_included(&self.databases, database) || !is_included(&self.tables, table) {
            return Ok(());
        }
        let kind = unquoted(kind.ok_or_else(|| DecodeError::of("the record has no 'type'"))?);
        let operation = canal_or_maxwell_operation(&kind, is_ddl == Some("true"))?;
        let mut event = JsonEvent { before: None, after: None, source: None, objects: &mut self.objects };
        if matches!(operation, Operation::Truncate | Operation::Notice) {
            if sql.is_some_and(|sql| removes_partition(&unquoted(sql))) {
                rows.warn_once(PARTITION_REMOVED);
            }
            return self.interpreter.apply(operation, &mut event, rows);
        }
        let data = elements(data.ok_or_else(|| DecodeError::of("the record has no 'data'"))?)?;
        let old = old.map(elements).transpose()?.unwrap_or_default();
        if operation == Operation::Update && !self.interpreter.is_upsert() && !old.is_empty() && old.len() != data.len()
        {
            return Err(DecodeError::of("'old' does not have one element for each row of 'data'")
                .of_table()
                .with_hint(
                    "Declare a PRIMARY KEY and set 'changelog.mode' = 'upsert', which does not need the old rows.",
                ));
        }
        // Only Canal itself writes `mysqlType`. The sinks of Flink and Weir omit it, and encode bytes as base64.
        if self.has_bytes && mysql_types.is_some() {
            rows.warn_once(CANAL_BYTES);
        }
        for (index, object) in data.into_iter().enumerate() {
            let overrides = old.get(index).copied().filter(|old| operation == Operation::Update && *old != "null");
            event.after = Some(JsonImage::Object(object));
            event.before = overrides.map(|overrides| JsonImage::Merged { object, overrides }).or(event.after);
            let kept = rows.len();
            let applied = match (operation, overrides) {
                (Operation::Update, None) => self.interpreter.apply_unchanged(&mut event, rows),
                _ => self.interpreter.apply(operation, &mut event, rows),
            };
            if let Err(flaw) = applied
                && (flaw.0.is_of_table || !rows.lose(kept, 1))
            {
                return Err(flaw);
            }
        }
        Ok(())
    }
}

/// Adds a hint to an error in a DECIMAL column, because Debezium's default decimal encoding cannot be read without the
/// schema.
fn with_decimal_hint(flaw: DecodeError, columns: &Columns) -> DecodeError {
    let column = columns.all.iter().find(|column| column.name() == flaw.0.column);
    if flaw.0.hint.is_some() || !column.is_some_and(|column| matches!(column.data_type(), DataType::Decimal128(..))) {
        return flaw;
    }
    flaw.with_hint(format!(
        "Debezium writes decimals in base64 by default, and their scale is only in the schema. Set its decimal.handling.mode to \
         'string', or include the schema in the events and set '{DEBEZIUM_SCHEMA}' = 'true'."
    ))
}

/// Returns whether a DDL statement removes the rows of a partition, for which MySQL logs no row events.
fn removes_partition(sql: &str) -> bool {
    let sql = sql.to_ascii_uppercase();
    let words: Vec<&str> = sql.split_ascii_whitespace().collect();
    words.windows(2).any(|pair| matches!(pair, ["TRUNCATE" | "DROP" | "EXCHANGE", "PARTITION"]))
}

fn member_names(object: &str) -> Result<Vec<String>, DecodeError> {
    let mut names = Vec::new();
    all_members(object, |name, _| {
        names.push(name.to_owned());
        true
    })?;
    Ok(names)
}

fn canal_or_maxwell_operation(kind: &str, is_ddl: bool) -> Result<Operation, DecodeError> {
    Ok(match kind.to_ascii_lowercase().as_str() {
        "truncate" => Operation::Truncate,
        _ if is_ddl => Operation::Notice,
        "insert" | "init" | "bootstrap-insert" => Operation::Insert,
        "update" => Operation::Update,
        "delete" => Operation::Delete,
        // Canal's statements and markers, and the watermarks that TiCDC writes in Canal's format.
        "create" | "alter" | "erase" | "rename" | "cindex" | "dindex" | "query" => Operation::Notice,
        "gtid" | "xacommit" | "xarollback" | "mheartbeat" | "tidb_watermark" => Operation::Notice,
        // Maxwell's statements and markers.
        "database-create" | "database-alter" | "database-drop" | "table-create" | "table-alter" | "table-drop" => {
            Operation::Notice
        }
        "bootstrap-start" | "bootstrap-complete" | "heartbeat" => Operation::Notice,
        _ => return Err(unknown_operation(kind)),
    })
}

/// Returns whether `text` is a Debezium event. An event that is merely wrapped differently than the table expects must
/// not be skipped.
fn has_op(text: &str) -> bool {
    matches!(members(text, ["op"]), Ok([Some(_)]))
}

/// Returns the raw JSON of the named members of a record, which must be exactly one object. A `null` member counts as
/// missing.
fn members<'a, const N: usize>(record: &'a str, names: [&str; N]) -> Result<[Option<&'a str>; N], DecodeError> {
    let mut cursor = Cursor::new(record);
    let values = cursor.members(names)?;
    if cursor.peek().is_some() { Err(DecodeError::of("not exactly one JSON object")) } else { Ok(values) }
}

/// Returns the elements of an array, or the value itself if it is not an array.
fn elements(text: &str) -> Result<Vec<&str>, DecodeError> {
    let mut cursor = Cursor::new(text);
    if cursor.peek() != Some(b'[') {
        return Ok(vec![text]);
    }
    cursor.pass();
    let mut elements = Vec::new();
    while cursor.has_element()? {
        elements.push(cursor.skip()?);
    }
    Ok(elements)
}
