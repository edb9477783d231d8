//! `debezium-json`: records that say how a row has changed. `c` and `r` bring a row, `u` replaces `before` by `after`, `d` takes
//! one away; an empty record or a null, which Kafka's compaction wants behind a delete, says nothing. `ogg-json`, `canal-json` and
//! `maxwell-json` say the same in other words ([`Dialect`]).
//!
//! In a table of upserts a row is known by its key: what it was before is of no interest then.

use arrow_schema::{DataType, Field, Fields, SchemaRef};
use regex::Regex;
use serde_json::Value;
use weir_connector_kinds::DEBEZIUM_SCHEMA;
use weir_dataflow::element::RowOp;
use weir_types::connector::{DELETED_COLUMN, KEY_FIELDS};
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use super::columns::{Values, Written};
use super::json::{self, Objects};
use super::json_text::Cursor;
use super::members::Member;
use super::rows::{Decoder, Read, Rows};
use super::times::SECONDS_A_DAY;
use super::{Column, Columns, Flaw, check_types, ignore_option};

pub(super) const WHOLE_ROWS: &str = "In PostgreSQL, ALTER TABLE … REPLICA IDENTITY FULL makes changes bring the whole row as it was. Or declare \
                          the table with a PRIMARY KEY and 'changelog.mode' = 'upsert', which keeps the newest row of each key.";

/// Who has written the changes.
enum Dialect {
    Debezium,
    /// Oracle GoldenGate: `before`, `after`, `op_type`.
    Ogg,
    /// Lists of rows in `data`, and of what has changed in them in `old`; only those of some databases and tables.
    Canal(Option<Regex>, Option<Regex>),
    /// A row in `data`, and what has changed in it in `old`.
    Maxwell,
}

impl Dialect {
    fn new(spec: &ConnectorSpec) -> Result<Self> {
        let pattern = |option: &str| {
            let Some(pattern) = spec.text(option) else { return Ok(None) };
            let regex = Regex::new(&format!("^(?:{pattern})$"));
            regex.map(Some).map_err(|error| {
                Error::invalid(format!("option '{option}' does not take the value '{pattern}'"))
                    .with_detail(error.to_string())
            })
        };
        Ok(match super::name(spec) {
            "ogg-json" => Self::Ogg,
            "canal-json" => Self::Canal(pattern("canal-json.database.include")?, pattern("canal-json.table.include")?),
            "maxwell-json" => Self::Maxwell,
            _ => Self::Debezium,
        })
    }
}

/// A decoder of changes of rows with this schema.
///
/// # Errors
/// `UNSUPPORTED` for a column that JSON has no values for.
pub(crate) fn decoder(spec: &ConnectorSpec, schema: SchemaRef) -> Result<Decoder> {
    check_types(super::name(spec), &schema, json::has_type)?;
    let keys = spec.text(KEY_FIELDS).unwrap_or_default().split(';').filter(|name| !name.is_empty());
    let events = Events {
        dialect: Dialect::new(spec)?,
        has_schema: spec.boolean(DEBEZIUM_SCHEMA, false)?,
        keys: keys.map(str::to_owned).collect(),
        deleted: schema.index_of(DELETED_COLUMN).ok(),
        numbers: json::numbers(spec),
        known: String::new(),
        objects: Objects::default(),
        envelope: Columns::new(&ENVELOPE.map(|name| Field::new(name, DataType::Utf8, true)).to_vec().into()),
        source: Columns::new(&Fields::empty()),
    };
    let numbers = events.numbers;
    let mut decoder = Decoder::new(spec, Some(&ignore_option(spec)), schema, Box::new(events))?;
    decoder.expect(numbers);
    Ok(decoder)
}

/// Reads change events.
struct Events {
    dialect: Dialect,
    /// Changes lie in the field `payload`, beside a schema.
    has_schema: bool,
    /// The columns that rows are told apart by, if they are declared.
    keys: Vec<String>,
    /// In a table of upserts, the column that marks what is gone.
    deleted: Option<usize>,
    /// What numbers count where no schema says so.
    numbers: Written,
    /// The schema that columns are read by: it comes with every event, and hardly ever changes.
    known: String,
    objects: Objects,
    /// They know how the members of the last event were written, and those of its `source`; nothing is appended to them.
    envelope: Columns,
    source: Columns,
}

/// The members of an event that count, and their places.
const ENVELOPE: [&str; 4] = ["before", "after", "op", "source"];
const BEFORE: usize = 0;
const AFTER: usize = 1;
const OP: usize = 2;
const SOURCE: usize = 3;

/// The parts of an event that count, as they are written.
struct Event<'a> {
    before: Option<&'a str>,
    after: Option<&'a str>,
    op: &'a str,
    source: Option<&'a str>,
}

impl Read for Events {
    fn read(&mut self, record: &[u8], rows: &mut Rows) -> Result<(), Flaw> {
        self.read_text(json::text(record)?, rows)
    }

    fn read_text(&mut self, text: &str, rows: &mut Rows) -> Result<(), Flaw> {
        let text = text.trim_ascii();
        if text.is_empty() || text == "null" {
            return Ok(());
        }
        if matches!(self.dialect, Dialect::Debezium) && self.usual(text, rows) {
            return Ok(());
        }
        match self.dialect {
            Dialect::Debezium => match self.event(text, rows)? {
                Some(event) => self.change(&event, rows),
                None => Ok(()),
            },
            Dialect::Ogg => {
                let [before, after, op] = Cursor::new(text).members(["before", "after", "op_type"])?;
                let op = op.ok_or_else(|| Flaw::of("the record has no 'op_type'"))?;
                let op = [("\"I\"", "c"), ("\"U\"", "u"), ("\"D\"", "d")]
                    .iter()
                    .find(|(theirs, _)| *theirs == op)
                    .map_or(op, |of| of.1);
                self.change(&Event { before, after, op, source: None }, rows)
            }
            Dialect::Canal(..) | Dialect::Maxwell => self.with_data(text, rows),
        }
    }
}

impl Events {
    /// Reads an event in one pass, if it is as nearly all are: its rows come before it says what it does to them, and nothing is wrong with it.
    /// Otherwise nothing is appended.
    fn usual(&mut self, text: &str, rows: &mut Rows) -> bool {
        if self.has_schema || self.deleted.is_some() {
            return false;
        }
        let is_usual = self.in_one_pass(text, rows).is_some();
        if !is_usual {
            rows.start_over();
        }
        is_usual
    }

    fn in_one_pass(&mut self, text: &str, rows: &mut Rows) -> Option<()> {
        let (first, mut cursor, mut unescaped) = (rows.len(), Cursor::new(text), String::new());
        let (mut has_before, mut has_after, mut op) = (None, None, None);
        (cursor.peek() == Some(b'{')).then(|| cursor.pass())?;
        for before in 0.. {
            let has_row = match self.envelope.member(before, &mut cursor, &mut unescaped).ok()? {
                None => break,
                Some(Member::Column(BEFORE)) if has_before.is_none() && has_after.is_none() => &mut has_before,
                Some(Member::Column(AFTER)) if has_after.is_none() => &mut has_after,
                Some(Member::Column(BEFORE | AFTER)) => return None,
                Some(Member::Column(OP)) => {
                    op = Some(cursor.skip().ok()?);
                    continue;
                }
                Some(Member::Column(SOURCE)) if cursor.peek() == Some(b'{') => {
                    self.objects.object(&mut self.source, 0, &mut cursor, &mut rows.misfits).ok()?;
                    continue;
                }
                Some(_) => {
                    cursor.pass_value().ok()?;
                    continue;
                }
            };
            if *has_row.insert(cursor.peek() == Some(b'{')) {
                let at = rows.len();
                self.objects.object(&mut rows.columns, at, &mut cursor, &mut rows.misfits).ok()?;
                rows.end(RowOp::Insert).ok()?;
            } else if cursor.skip().ok()? != "null" {
                return None;
            }
        }
        let ops: &[RowOp] =
            match (op.filter(|_| cursor.peek().is_none())?, has_before == Some(true), has_after == Some(true)) {
                ("\"c\"" | "\"r\"", false, true) => return Some(()),
                ("\"u\"", true, true) => &[RowOp::UpdateBefore, RowOp::UpdateAfter],
                ("\"d\"", true, false) => &[RowOp::Delete],
                _ => return None,
            };
        (!self.may_be_key_alone(rows, first)).then(|| rows.declare(first, ops))
    }

    /// Whether a row has so many NULLs that it has to be looked at more closely.
    fn may_be_key_alone(&self, rows: &Rows, at: usize) -> bool {
        let is_key = |column: &&Column| self.keys.iter().any(|key| key == column.name());
        let others = || rows.columns.all.iter().filter(|column| !is_key(column));
        let may_be_key = usize::from(self.keys.is_empty());
        others().filter(|column| !column.is_null(at)).nth(may_be_key).is_none() && others().count() > may_be_key
    }

    /// Changes whose rows lie in `data`, and what was changed of them in `old`.
    fn with_data(&mut self, text: &str, rows: &mut Rows) -> Result<(), Flaw> {
        let [data, old, kind, database, table] =
            Cursor::new(text).members(["data", "old", "type", "database", "table"])?;
        if let Dialect::Canal(databases, tables) = &self.dialect {
            let is_wanted = |pattern: &Option<Regex>, name: Option<&str>| {
                pattern.as_ref().is_none_or(|pattern| pattern.is_match(name.unwrap_or_default().trim_matches('"')))
            };
            if !is_wanted(databases, database) || !is_wanted(tables, table) {
                return Ok(());
            }
        }
        let kind = kind.ok_or_else(|| Flaw::of("the record has no 'type'"))?.trim_matches('"').to_ascii_lowercase();
        let op = match kind.as_str() {
            "insert" | "bootstrap-insert" => "c",
            "update" => "u",
            "delete" => "d",
            // Neither has rows.
            "create" | "bootstrap-start" | "bootstrap-complete" => return Ok(()),
            other => return Err(Flaw::of(format!("there is no change '{other}'"))),
        };
        let data = elements(data.ok_or_else(|| Flaw::of(format!("a change '{kind}' without 'data'")))?)?;
        let old = old.map(elements).transpose()?.unwrap_or_default();
        for (place, row) in data.into_iter().enumerate() {
            // Of a name that comes twice the last value counts.
            let before = match (op, old.get(place)) {
                ("u", Some(old)) => Some(format!("{},{}", row.trim_end_matches('}'), old.trim_start_matches('{'))),
                ("d", _) => Some(row.to_owned()),
                _ => None,
            };
            let event = Event { before: before.as_deref(), after: Some(row), op, source: None };
            self.change(&event, rows)?;
        }
        Ok(())
    }

    /// Appends what an event does.
    fn change(&mut self, event: &Event<'_>, rows: &mut Rows) -> Result<(), Flaw> {
        let Event { before, after, op, .. } = *event;
        let lacks = |row| Flaw::of(format!("a change '{op}' without the row '{row}'"));
        match op {
            "c" | "r" => self.row(after.ok_or_else(|| lacks("after"))?, RowOp::Insert, rows),
            "u" if self.deleted.is_some() => {
                let after = after.ok_or_else(|| lacks("after"))?;
                if let Some(before) = before.filter(|before| self.key(before) != self.key(after)) {
                    self.row(before, RowOp::Delete, rows)?;
                }
                self.row(after, RowOp::Insert, rows)
            }
            "u" => {
                let after = after.ok_or_else(|| lacks("after"))?;
                let before = before.ok_or_else(|| lacks("before").with_hint(WHOLE_ROWS))?;
                self.old_row(before, event, RowOp::UpdateBefore, rows)?;
                self.row(after, RowOp::UpdateAfter, rows)
            }
            "d" => {
                self.old_row(before.ok_or_else(|| lacks("before").with_hint(WHOLE_ROWS))?, event, RowOp::Delete, rows)
            }
            other => Err(Flaw::of(format!("there is no change '{other}'"))),
        }
    }

    /// The parts of a record; none of one that says nothing.
    fn event<'a>(&mut self, text: &'a str, rows: &mut Rows) -> Result<Option<Event<'a>>, Flaw> {
        let parts = |text: &'a str| {
            let mut cursor = Cursor::new(text);
            let parts = cursor.members(["before", "after", "op", "source", "schema", "payload"])?;
            if cursor.peek().is_some() { Err(Flaw::of("not exactly one JSON object")) } else { Ok(parts) }
        };
        let mut found = parts(text)?;
        if self.has_schema {
            let [.., op, _, schema, payload] = found;
            let Some(payload) = payload else {
                let is_empty = op.is_none() && text.contains("\"payload\"");
                return if is_empty { Ok(None) } else { Err(without_payload()) };
            };
            if let Some(schema) = schema.filter(|schema| *schema != self.known) {
                self.learn(schema, rows);
            }
            found = parts(payload)?;
        }
        let [before, after, op, source, _, payload] = found;
        match op {
            Some(op) => Ok(Some(Event { before, after, op: op.trim_matches('"'), source })),
            None if payload.is_some() => Err(Flaw::of("the record has no 'op', but a 'payload'")
                .with_hint(format!("These changes come with their schema: set '{DEBEZIUM_SCHEMA}' = 'true'."))),
            None => Err(Flaw::of("the record has no 'op'")),
        }
    }

    /// Reads a version of a row.
    fn row(&mut self, version: &str, op: RowOp, rows: &mut Rows) -> Result<(), Flaw> {
        let (at, mut cursor) = (rows.len(), Cursor::new(version));
        if cursor.peek() != Some(b'{') {
            return Err(Flaw::of("a version of a row is no JSON object"));
        }
        self.objects.object(&mut rows.columns, at, &mut cursor, &mut rows.misfits)?;
        let Some(deleted) = self.deleted else { return rows.end(op) };
        if op == RowOp::Delete {
            rows.columns.all[deleted].truncate(at);
            rows.columns.all[deleted].push_boolean(true);
        }
        // What a record does to those before it is found out by their keys.
        rows.end(RowOp::Insert)
    }

    /// Reads what a row was, which must be all of it: nothing else takes the row back.
    fn old_row(&mut self, version: &str, event: &Event<'_>, op: RowOp, rows: &mut Rows) -> Result<(), Flaw> {
        let at = rows.len();
        self.row(version, op, rows)?;
        if self.deleted.is_none() && self.may_be_key_alone(rows, at) && self.is_key_alone(version, event.source)? {
            let what = format!("the row 'before' of a change '{}' has nothing but its key", event.op);
            return Err(Flaw::of(what).with_hint(WHOLE_ROWS));
        }
        Ok(())
    }

    /// Whether a row has only the columns of its key. PostgreSQL's others may be there as nulls.
    fn is_key_alone(&self, version: &str, source: Option<&str>) -> Result<bool, Flaw> {
        let members: std::collections::BTreeMap<String, &serde_json::value::RawValue> =
            serde_json::from_str(version).unwrap_or_default();
        if self.keys.is_empty() {
            return Ok(members.len() == 1);
        }
        let mut others = members.iter().filter(|(name, _)| !self.keys.contains(name)).peekable();
        if others.peek().is_none() {
            return Ok(true);
        }
        let connector = source.map(|source| Cursor::new(source).members(["connector"])).transpose()?;
        Ok(connector == Some([Some("\"postgresql\"")]) && others.all(|(_, value)| value.get() == "null"))
    }

    /// The columns of a row's key, as they are written.
    fn key<'a>(&self, version: &'a str) -> Vec<Option<&'a str>> {
        let part = |name: &String| Cursor::new(version).members([name.as_str()]).ok().and_then(|[value]| value);
        self.keys.iter().map(part).collect()
    }

    /// Reads columns as a schema says that they are written.
    fn learn(&mut self, schema: &str, rows: &mut Rows) {
        schema.clone_into(&mut self.known);
        let schema: Value = serde_json::from_str(schema).unwrap_or_default();
        let version = field(&schema, "after").or(field(&schema, "before"));
        for column in &mut rows.columns.all {
            match version.and_then(|version| field(version, column.name())) {
                Some(schema) => tell(column, schema, self.numbers),
                None => column.expect(self.numbers),
            }
        }
    }
}

/// The objects of an array, or an only one.
fn elements(text: &str) -> Result<Vec<&str>, Flaw> {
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

fn without_payload() -> Flaw {
    Flaw::of("the record has no 'payload'")
        .with_hint(format!("If these changes come without their schema, leave out '{DEBEZIUM_SCHEMA}'."))
}

/// The schema of a field.
fn field<'a>(schema: &'a Value, name: &str) -> Option<&'a Value> {
    schema.get("fields")?.as_array()?.iter().find(|field| field["field"] == name)
}

/// Tells a column how its values are written.
fn tell(column: &mut Column, schema: &Value, otherwise: Written) {
    let scale = || schema["parameters"]["scale"].as_str()?.parse().ok();
    let name = schema["name"].as_str().unwrap_or_default();
    let kind = name.strip_prefix("io.debezium.time.").or(name.strip_prefix("org.apache.kafka.connect.data."));
    column.expect(match kind {
        Some("Date") => Written::Counting(1),
        Some("Time" | "Timestamp") => Written::Counting(SECONDS_A_DAY * 1000),
        Some("MicroTime" | "MicroTimestamp") => Written::Counting(SECONDS_A_DAY * 1_000_000),
        Some("NanoTime" | "NanoTimestamp") => Written::Counting(SECONDS_A_DAY * 1_000_000_000),
        Some("Decimal") => scale().map_or(otherwise, Written::Unscaled),
        _ => otherwise,
    });
    match &mut column.values {
        Values::Rows(columns) => {
            for column in &mut columns.all {
                if let Some(schema) = field(schema, column.name()) {
                    tell(column, schema, otherwise);
                }
            }
        }
        Values::Lists(elements, _) => tell(elements, &schema["items"], otherwise),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{Array, AsArray, Int64Array};
    use arrow::datatypes::{Int64Type, TimestampMicrosecondType};
    use arrow_schema::{DataType, Field, Schema, TimeUnit};

    use super::super::rows::Decoded;
    use super::super::tests::{options, read};
    use super::*;

    fn changes(given: &[(&str, &str)]) -> Decoder {
        let fields = vec![Field::new("k", DataType::Utf8, false), Field::new("n", DataType::Int64, true)];
        let given = [&[("format", "debezium-json")], given].concat();
        decoder(&options(&given), Arc::new(Schema::new(fields))).unwrap()
    }

    /// What each row stands for, its columns and its record.
    fn rows(Decoded { rows, ops, records, .. }: &Decoded) -> Vec<(u8, String, Option<i64>, u32)> {
        let (keys, values): (_, &Int64Array) = (rows["k"].as_string::<i32>(), rows["n"].as_primitive::<Int64Type>());
        let row = |row: usize| {
            let op = ops.as_ref().map_or(0, |ops| ops[row]);
            let record = records.as_ref().map_or(row as u32, |records| records[row]);
            (op, keys.value(row).to_owned(), values.is_valid(row).then(|| values.value(row)), record)
        };
        (0..rows.num_rows()).map(row).collect()
    }

    #[test]
    fn an_update_is_two_changes_and_an_empty_record_none() {
        let records = [
            r#"{"before":null,"after":{"k":"a","n":1},"op":"c","source":{"db":"x"},"ts_ms":7}"#,
            r#"{"before":{"k":"a","n":1},"after":{"k":"a","n":2},"op":"u"}"#,
            r#"{"before":{"k":"a","n":2},"op":"d"}"#,
            "",
            r#"{"after":{"k":"b"},"op":"r"}"#,
            " null ",
        ];
        let a = |op: RowOp, n, record| (op as u8, "a".to_owned(), Some(n), record);
        let expected = [
            a(RowOp::Insert, 1, 0),
            a(RowOp::UpdateBefore, 1, 1),
            a(RowOp::UpdateAfter, 2, 1),
            a(RowOp::Delete, 2, 2),
            (RowOp::Insert as u8, "b".to_owned(), None, 4),
        ];
        assert_eq!(rows(&read(&mut changes(&[]), &records).unwrap()), expected);
        let with_schema = records.map(|record| format!(r#"{{"schema":{{}},"payload":{record}}}"#));
        let with_schema = with_schema.each_ref().map(|record| if record.contains(":}") { "" } else { record.as_str() });
        assert_eq!(rows(&read(&mut changes(&[(DEBEZIUM_SCHEMA, "true")]), &with_schema).unwrap()), expected);
    }

    #[test]
    fn others_say_the_same_in_other_words() {
        let update = |record: u32| {
            let row = |op: RowOp, n| (op as u8, "a".to_owned(), n, record);
            [row(RowOp::UpdateBefore, Some(1)), row(RowOp::UpdateAfter, Some(2))]
        };
        for (format, records) in [
            (
                "canal-json",
                [
                    r#"{"data":[{"k":"a","n":"2"}],"old":[{"n":"1"}],"type":"UPDATE","database":"shop","isDdl":false}"#,
                    r#"{"data":[{"k":"a","n":"2"},{"k":"b","n":null}],"old":null,"type":"DELETE","database":"shop"}"#,
                    r#"{"data":null,"type":"CREATE","isDdl":true,"database":"shop"}"#,
                    r#"{"data":[{"k":"x"}],"type":"INSERT","database":"shopping"}"#,
                ],
            ),
            (
                "maxwell-json",
                [
                    r#"{"type":"update","data":{"k":"a","n":2},"old":{"n":1},"ts":7}"#,
                    r#"{"type":"delete","data":{"k":"a","n":2}}"#,
                    r#"{"type":"bootstrap-start","data":{}}"#,
                    "",
                ],
            ),
            (
                "ogg-json",
                [
                    r#"{"op_type":"U","before":{"k":"a","n":1},"after":{"k":"a","n":2}}"#,
                    r#"{"op_type":"D","before":{"k":"a","n":2},"table":"T"}"#,
                    "",
                    "",
                ],
            ),
        ] {
            let given = [("format", format), ("canal-json.database.include", "shop|other")];
            let read = rows(&read(&mut changes(&given), &records).unwrap());
            assert_eq!(read[..2], update(0), "{format}");
            assert_eq!(read[2], (RowOp::Delete as u8, "a".to_owned(), Some(2), 1), "{format}");
            assert_eq!(read.len(), if format == "canal-json" { 4 } else { 3 }, "{format}");
        }
        let error = read(&mut changes(&[("format", "maxwell-json")]), &[r#"{"data":{}}"#]).err().unwrap();
        assert!(error.detail.unwrap().starts_with("the record has no 'type'"));
    }

    #[test]
    fn malformed_changes_are_skipped_under_either_name_of_the_option() {
        let records = ["{", r#"{"after":{"k":"a","n":1},"op":"c"}"#];
        for option in [json::IGNORE_ERRORS, "debezium-json.ignore-parse-errors"] {
            let read = read(&mut changes(&[(option, "true")]), &records).unwrap();
            assert_eq!((read.rows.num_rows(), read.skipped), (1, 1), "{option}");
        }
        assert!(read(&mut changes(&[]), &records).is_err());
    }

    #[test]
    fn changes_that_lack_a_row_or_a_kind_are_malformed() {
        let postgresql = r#""source":{"connector":"postgresql"}"#;
        let nulls = format!(r#"{{"before":{{"k":"a","n":null}},{postgresql},"op":"d"}}"#);
        let with_schema = r#"{"schema":{},"payload":{"after":{"k":"a"},"op":"c"}}"#;
        for (record, reason, hint) in [
            (r#"{"after":{"k":"a"},"op":"u"}"#, "a change 'u' without the row 'before'", "REPLICA IDENTITY FULL"),
            (r#"{"before":{"k":"a"},"op":"u"}"#, "a change 'u' without the row 'after'", "columns"),
            (r#"{"after":{"k":"a"},"op":"d"}"#, "a change 'd' without the row 'before'", "REPLICA IDENTITY FULL"),
            (r#"{"op":"c"}"#, "a change 'c' without the row 'after'", "columns"),
            (r#"{"after":{"k":"a"},"op":"x"}"#, "there is no change 'x'", "columns"),
            (r#"{"after":{"k":"a"}}"#, "the record has no 'op'", "columns"),
            (r#"{"before":{"k":"a"},"op":"d"}"#, "the row 'before' of a change 'd' has nothing but its key", "FULL"),
            (&nulls, "the row 'before' of a change 'd' has nothing but its key", "FULL"),
            (with_schema, "the record has no 'op', but a 'payload'", DEBEZIUM_SCHEMA),
        ] {
            let error = read(&mut changes(&[(KEY_FIELDS, "k")]), &[record]).err().unwrap();
            assert_eq!(error.detail, Some(format!("{reason}; the record is {record}")));
            assert!(error.hint.as_ref().unwrap().contains(hint), "{error:?}");
        }
        // Of others' changes the whole row is known: this one has no number.
        let whole = [r#"{"before":{"k":"a","n":null},"op":"d"}"#, r#"{"before":{"k":"a","m":1},"op":"d"}"#];
        assert_eq!(read(&mut changes(&[(KEY_FIELDS, "k")]), &whole).unwrap().rows.num_rows(), 2);
        // Without a declared key it is what stands alone.
        assert!(read(&mut changes(&[]), &[r#"{"before":{"k":"a"},"op":"d"}"#]).is_err());
    }

    #[test]
    fn upserts_need_no_more_than_the_key_of_what_was() {
        let fields = vec![
            Field::new("k", DataType::Utf8, false),
            Field::new("n", DataType::Int64, true),
            Field::new(DELETED_COLUMN, DataType::Boolean, true),
        ];
        let mut decoder = decoder(&options(&[(KEY_FIELDS, "k")]), Arc::new(Schema::new(fields))).unwrap();
        let records = [
            r#"{"before":null,"after":{"k":"a","n":1},"op":"c"}"#,
            r#"{"before":null,"after":{"k":"a","n":2},"op":"u"}"#,
            r#"{"before":{"k":"a","n":2},"after":{"k":"a","n":3},"op":"u"}"#,
            r#"{"before":{"k":"a"},"after":{"k":"b","n":4},"op":"u"}"#,
            r#"{"before":{"k":"b"},"after":null,"op":"d"}"#,
        ];
        let decoded = read(&mut decoder, &records).unwrap();
        let deleted = decoded.rows[DELETED_COLUMN].as_boolean();
        let found: Vec<_> =
            rows(&decoded).into_iter().zip(deleted).map(|((op, k, n, _), gone)| (op, k, n, gone)).collect();
        let row = |k: &str, n, gone| (0, k.to_owned(), n, gone);
        assert_eq!(
            found,
            [
                row("a", Some(1), None),
                row("a", Some(2), None),
                row("a", Some(3), None),
                row("a", None, Some(true)),
                row("b", Some(4), None),
                row("b", None, Some(true)),
            ]
        );
    }

    #[test]
    fn numbers_count_what_the_schema_of_an_event_says() {
        let schema = |kinds: [&str; 3]| {
            let [timestamp, day, price] = kinds;
            let field =
                |name, kind| format!(r#"{{"field":"{name}","type":"x","name":"{kind}","parameters":{{"scale":"2"}}}}"#);
            let fields = [field("t", timestamp), field("d", day), field("p", price)].join(",");
            format!(r#"{{"type":"struct","fields":[{{"field":"before"}},{{"field":"after","fields":[{fields}]}}]}}"#)
        };
        let event = |kinds, t: i64, d: i64, p: &str| {
            let schema = schema(kinds);
            format!(r#"{{"schema":{schema},"payload":{{"after":{{"t":{t},"d":{d},"p":{p}}},"op":"c"}}}}"#)
        };
        let seconds = 1_769_853_600;
        let connect = [
            "org.apache.kafka.connect.data.Timestamp",
            "io.debezium.time.Date",
            "org.apache.kafka.connect.data.Decimal",
        ];
        let records = [
            event(["io.debezium.time.Timestamp", "io.debezium.time.Date", "x"], seconds * 1000, 20_484, "123.45"),
            event(
                ["io.debezium.time.MicroTimestamp", "io.debezium.time.Date", "x"],
                seconds * 1_000_000,
                20_484,
                "\"123.45\"",
            ),
            event(["io.debezium.time.NanoTimestamp", "x", "x"], seconds * 1_000_000_000, 20_484, "123.45"),
            event(connect, seconds * 1000, 20_484, "\"MDk=\""),
        ];
        let fields = vec![
            Field::new("t", DataType::Timestamp(TimeUnit::Microsecond, None), true),
            Field::new("d", DataType::Date32, true),
            Field::new("p", DataType::Decimal128(10, 2), true),
        ];
        let spec = options(&[(DEBEZIUM_SCHEMA, "true")]);
        let mut decoder = decoder(&spec, Arc::new(Schema::new(fields))).unwrap();
        let decoded = read(&mut decoder, &records.each_ref().map(String::as_str)).unwrap().rows;
        assert_eq!(decoded["t"].as_primitive::<TimestampMicrosecondType>().values(), &[seconds * 1_000_000; 4]);
        assert_eq!(decoded["d"].as_primitive::<arrow::datatypes::Date32Type>().values(), &[20_484; 4]);
        assert_eq!(decoded["p"].as_primitive::<arrow::datatypes::Decimal128Type>().values(), &[12_345; 4]);
    }
}
