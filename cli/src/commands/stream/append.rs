//! `weir stream append`: appends input lines to a stream as records. [`LineCheck`] validates the lines, both here and
//! for exactly-once appends ([`super::resume`]).

use std::time::Instant;

use serde_json::{Map, Value, json};
use weir_connector_control::filesystem::input::BYTE_ORDER_MARK;
use weir_formats::DecodeError;
use weir_formats::json_text::Cursor;
use weir_service::report;
use weir_store_client::{MAX_BLOCK_BYTES, Producer, ProducerOptions, StoreClient};
use weir_types::spelling::{nearest, plural};
use weir_types::store::StreamOptions;
use weir_types::stream::StreamName;
use weir_types::{Code, Error, Result};

use super::lines::{Lines, Next};
use crate::args::{AppendArgs, Global};
use crate::connect;
use crate::output::{self, Progress, count};

/// The number of records between progress updates.
const PROGRESS_RECORDS: u64 = 10_000;

/// Appends all input lines and prints the record count.
pub(super) async fn append(global: &Global, store: &StoreClient, args: &AppendArgs) -> Result<()> {
    let stream: StreamName = args.stream.parse()?;
    // Open the input first, so that no stream is created if the file is missing.
    let mut lines = Lines::open(args)?;
    if let Some(partitions) = args.create {
        create_stream(store, &stream, partitions).await?;
    }
    let begun = Instant::now();
    let mut check = LineCheck { malformed: lines.skipped, ..LineCheck::new(args) };
    let records = std::iter::from_fn(|| {
        loop {
            let (line, end) = match lines.next() {
                Ok(Some(Next::Line(line, end))) => (line, end),
                Ok(Some(Next::Anew) | None) => return None,
                Err(error) => return Some(Err(error)),
            };
            if let Some(record) = check.record(line, end.lines).transpose() {
                return Some(record);
            }
        }
    });
    let mut progress = Progress::new();
    let appended = append_records(store, &stream, records, |appended| {
        progress.show(&format!("{} appended to {stream}", plural(count(appended), "record")));
    })
    .await?;
    drop(progress);
    if global.json {
        return output::print_json(&json!({"stream": stream, "records": appended, "malformed": check.malformed}));
    }
    let malformed = check.summary();
    output::print(&format!(
        "{} appended to {stream} in {:.2?}{malformed}\n",
        plural(count(appended), "record"),
        begun.elapsed()
    ))
}

/// Creates a stream of byte records unless it exists, even with different options.
///
/// # Errors
/// Any other error from the store.
pub(crate) async fn create_stream(store: &StoreClient, stream: &StreamName, partitions: u32) -> Result<()> {
    match store.create_stream(stream, &StreamOptions::new(partitions), true).await {
        Err(error) if error.code == Code::AlreadyExists => Ok(()),
        created => created.map(drop),
    }
}

/// Appends records and returns their count once all are durable. Calls `progress` periodically.
///
/// # Errors
/// The first error in `records`, or an error from the store, including a prolonged outage.
pub(crate) async fn append_records(
    store: &StoreClient,
    stream: &StreamName,
    records: impl Iterator<Item = Result<Record>>,
    mut progress: impl FnMut(u64),
) -> Result<u64> {
    let options = ProducerOptions { give_up_after: Some(connect::PATIENCE), ..ProducerOptions::default() };
    let mut producer = Producer::open(store, stream, options).await?;
    let mut appended = 0;
    for record in records {
        let Record { key, line } = record?;
        producer.send(key.as_deref().map(str::as_bytes), &line, None).await.map_err(half_done)?;
        appended += 1;
        if appended % PROGRESS_RECORDS == 0 {
            progress(appended);
        }
    }
    producer.flush().await.map_err(half_done)?;
    Ok(appended)
}

/// Makes an error during an append non-retryable, because rerunning the command could append records twice.
fn half_done(error: Error) -> Error {
    if !error.code.is_retryable() {
        return error;
    }
    let hint = "Some records may have been appended. With --producer NAME, a repeated command appends each line \
         exactly once.";
    Error { code: Code::Io, ..error }.with_hint(hint)
}

/// An input line to append to a stream.
#[derive(Debug, PartialEq)]
pub(crate) struct Record {
    /// The key that determines the partition.
    pub key: Option<String>,
    pub line: Vec<u8>,
}

impl Record {
    /// Creates a record from a line that holds a JSON object. If `key` names a field, that field's value is the record
    /// key.
    ///
    /// # Errors
    /// `MALFORMED_RECORD`, citing `number` as the line number.
    pub(crate) fn of_object(line: Vec<u8>, key: Option<&str>, number: u64) -> Result<Self> {
        let text = std::str::from_utf8(&line).map_err(|_| malformed(number, "it is not valid UTF-8"))?;
        let found = field_of(text, key).map_err(|error| malformed(number, &error.to_string()))?;
        let value_of = |field: &str| -> Result<String> {
            let value = found.ok_or_else(|| missing_key(text, field, number))?;
            // Use non-string values verbatim, because parsing a number could lose digits or trailing zeros.
            let string = value.starts_with('"').then(|| serde_json::from_str(value).ok()).flatten();
            Ok(string.unwrap_or_else(|| value.to_owned()))
        };
        let key = key.map(value_of).transpose()?;
        Ok(Self { key, line })
    }
}

/// Checks that `text` is a JSON object as a query reads it, and returns the text of the last field with this name.
fn field_of<'t>(text: &'t str, name: Option<&str>) -> Result<Option<&'t str>, DecodeError> {
    let mut cursor = Cursor::new(text);
    if cursor.peek() != Some(b'{') {
        return Err(DecodeError::of("it does not begin with '{'"));
    }
    cursor.pass();
    let mut found = None;
    let mut unescaped = String::new();
    while let Some(field) = cursor.name(&mut unescaped)? {
        let value = cursor.skip()?;
        if name == Some(field) {
            found = Some(value);
        }
    }
    if cursor.peek().is_some() { Err(DecodeError::of("more text follows the object")) } else { Ok(found) }
}

/// A validator that converts input lines to records according to the command's arguments.
pub(super) struct LineCheck<'a> {
    args: &'a AppendArgs,
    /// The number of malformed lines that were skipped.
    pub(super) malformed: u64,
}

impl<'a> LineCheck<'a> {
    pub(super) fn new(args: &'a AppendArgs) -> Self {
        Self { args, malformed: 0 }
    }

    /// Converts line `number` to a record. Returns `None` if the line is blank, or is malformed and `--skip-malformed` is set.
    ///
    /// # Errors
    /// `MALFORMED_RECORD`.
    pub(super) fn record(&mut self, mut line: Vec<u8>, number: u64) -> Result<Option<Record>> {
        if line.len() >= MAX_BLOCK_BYTES {
            return self.leave_out(malformed(number, "it exceeds the maximum record size"));
        }
        if self.args.raw {
            return Ok(Some(Record { key: None, line }));
        }
        if number == 1 && line.starts_with(BYTE_ORDER_MARK) {
            line.drain(..BYTE_ORDER_MARK.len());
        }
        if line.trim_ascii().is_empty() {
            return Ok(None);
        }
        Record::of_object(line, self.args.key.as_deref(), number).map(Some).or_else(|error| self.leave_out(error))
    }

    /// Counts and reports a line that is skipped because it cannot be appended.
    ///
    /// # Errors
    /// `error`, unless `--skip-malformed` is set.
    pub(super) fn leave_out<T>(&mut self, error: Error) -> Result<Option<T>> {
        if !self.args.skip_malformed {
            return Err(error);
        }
        self.malformed += 1;
        report_skipped(&error);
        Ok(None)
    }

    /// Returns the part of the summary that reports skipped lines, or an empty string if there are none.
    pub(super) fn summary(&self) -> String {
        match self.malformed {
            0 => String::new(),
            malformed => format!("; {} skipped", plural(count(malformed), "malformed line")),
        }
    }
}

/// Reports a record that `--skip-malformed` skips.
pub(super) fn report_skipped(error: &Error) {
    let detail = error.detail.as_deref().unwrap_or_default();
    report::say(&format!("{}: {detail}; left out\n", error.message));
}

fn missing_key(object: &str, field: &str, number: u64) -> Error {
    let fields: Map<String, Value> = serde_json::from_str(object).unwrap_or_default();
    let similar = nearest(field, fields.keys().map(String::as_str));
    let suggestion = similar.map(|name| format!("Did you mean --key {name}? ")).unwrap_or_default();
    Error::new(Code::MalformedRecord, format!("line {number} lacks the field of --key"))
        .with_detail(format!("it has no field {field:?}"))
        .with_hint(format!(
            "{suggestion}Earlier lines may already have been appended; --skip-malformed skips such lines."
        ))
}

fn malformed(number: u64, why: &str) -> Error {
    Error::new(Code::MalformedRecord, format!("line {number} is not a JSON object that can be appended"))
        .with_detail(why.to_owned())
        .with_hint(
            "Earlier lines may already have been appended; --skip-malformed skips such lines, and --raw appends \
             lines without parsing them, as a log needs. For CSV, add --option format=csv.",
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(line: &str, key: &str, expected: Result<&str, &str>) {
        let found = Record::of_object(line.into(), Some(key), 3);
        let found = found.map(|record| record.key.unwrap()).map_err(|error| error.detail.unwrap());
        assert_eq!(found.as_deref().map_err(|detail| &**detail), expected, "{line}");
    }

    #[test]
    fn a_key_is_the_text_of_its_field_digit_for_digit() {
        check(r#"{"k": "a\nb"}"#, "k", Ok("a\nb"));
        check(r#"{"k": 123456789012345678901234567890}"#, "k", Ok("123456789012345678901234567890"));
        check(r#"{"k": 1.50, "n": 1}"#, "k", Ok("1.50"));
        check(r#"{"k": null}"#, "k", Ok("null"));
        check(r#"{"k\u0031": 1}"#, "k1", Ok("1"));
        check(r#"{"n": 1}"#, "k", Err(r#"it has no field "k""#));
        check(r#"{"k": 1, "n": {"k": 3}, "k": 2}"#, "k", Ok("2"));
        check(r#"{"k": 1} x"#, "k", Err("more text follows the object"));
        check(r#"{"k": NaN}"#, "k", Ok("NaN"));
        assert!(Record::of_object(b"{\"n\": \"\xff\"}".into(), None, 3).is_err(), "it is not in UTF-8");
        check("[1]", "k", Err("it does not begin with '{'"));
    }

    fn args(raw: bool, skip_malformed: bool) -> AppendArgs {
        AppendArgs { raw, skip_malformed, ..AppendArgs::default() }
    }

    #[test]
    fn raw_lines_are_taken_byte_for_byte_and_others_without_a_byte_order_mark() {
        let line = b"\xef\xbb\xbf{}".to_vec();
        let record = |line: &[u8]| Some(Record { key: None, line: line.to_vec() });
        assert_eq!(LineCheck::new(&args(true, false)).record(line.clone(), 1).unwrap(), record(&line));
        assert_eq!(LineCheck::new(&args(true, false)).record(b"\xff".to_vec(), 2).unwrap(), record(b"\xff"));
        assert_eq!(LineCheck::new(&args(false, false)).record(line.clone(), 1).unwrap(), record(b"{}"));
        let error = LineCheck::new(&args(false, false)).record(line, 2).unwrap_err();
        assert_eq!(error.code, Code::MalformedRecord);
    }

    #[test]
    fn malformed_lines_are_left_out_and_counted_only_if_that_is_asked_for() {
        let args = args(false, true);
        let mut check = LineCheck::new(&args);
        for line in ["{", "{}", "7", "\u{1}"] {
            assert_eq!(check.record(line.into(), 2).unwrap().is_some(), line == "{}", "{line}");
        }
        assert_eq!((check.malformed, &*check.summary()), (3, "; 3 malformed lines skipped"));
    }
}
