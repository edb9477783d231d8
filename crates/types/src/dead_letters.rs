//! The table options that keep a job running on bad rows, and the columns of a dead letter.
//!
//! The options of a source apply to its records, and to every expression and function that is evaluated on rows derived
//! from them. Those of a sink apply to the rows that it rejects. See [`crate::graph::JobGraph::error_handling_of_each`].

use std::sync::{Arc, LazyLock};

use arrow_schema::{DataType, Field, Fields, Schema, SchemaRef, TimeUnit};

use crate::connector::{OptionEffect, OptionKind, OptionSpec};
use crate::graph::ConnectorSpec;

/// The option that selects the [`ErrorMode`].
pub const ERROR_MODE: &str = "error-handling.mode";
/// The option that names the table that receives dead letters.
pub const ERROR_TARGET: &str = "error-handling.log.target";
/// The option that limits the share of failed rows.
pub const ERROR_PERCENT_MAX: &str = "error-handling.max-percent";

const DEFAULT_TARGET: &str = "error_log";
const DEFAULT_PERCENT_MAX: u64 = 50;

/// The options that every source and sink supports.
pub(crate) static OPTIONS: [OptionSpec; 3] = [
    OptionSpec::optional(
        ERROR_MODE,
        OptionKind::Choice(&["fail", "ignore", "log"]),
        "whether a record or row that cannot be decoded, evaluated or written fails the job, is skipped, or is written \
         to another table; default 'fail'",
    )
    .affects(OptionEffect::Operation),
    OptionSpec::optional(ERROR_TARGET, OptionKind::Table, "the table that receives dead letters; default 'error_log'")
        .affects(OptionEffect::Operation),
    OptionSpec::optional(
        ERROR_PERCENT_MAX,
        OptionKind::Integer,
        "the percentage of failed rows above which the job fails anyway; default 50",
    )
    .affects(OptionEffect::Operation),
];

/// What happens to a row that cannot be decoded, evaluated or written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorMode {
    /// The job fails.
    Fail,
    /// The row is counted and skipped.
    Ignore,
    /// The row is written to another table as a dead letter.
    Log,
}

impl ConnectorSpec {
    /// Returns the table's error mode.
    pub fn error_mode(&self) -> ErrorMode {
        match self.text(ERROR_MODE) {
            Some("ignore") => ErrorMode::Ignore,
            Some("log") => ErrorMode::Log,
            _ => ErrorMode::Fail,
        }
    }

    /// Returns the name of the table that receives this table's dead letters, if it has any.
    pub fn error_target(&self) -> Option<&str> {
        (self.error_mode() == ErrorMode::Log).then(|| self.text(ERROR_TARGET).unwrap_or(DEFAULT_TARGET))
    }

    /// Returns the percentage of failed rows above which the job fails.
    pub fn error_percent_max(&self) -> u64 {
        self.integer(ERROR_PERCENT_MAX, DEFAULT_PERCENT_MAX).unwrap_or(DEFAULT_PERCENT_MAX)
    }
}

/// Returns the schema of [`crate::graph::Output::DeadLetters`]. Stored job graphs refer to its columns by name.
///
/// The columns up to `source_record` are those of Confluent Cloud's error tables. The others suit tables that cannot
/// store nested types.
pub fn schema() -> &'static SchemaRef {
    static SCHEMA: LazyLock<SchemaRef> = LazyLock::new(|| {
        Arc::new(Schema::new(vec![
            Field::new("error_timestamp", instant(), false),
            Field::new("error_code", DataType::Int32, false),
            Field::new("error_reason", DataType::Utf8, false),
            Field::new("error_message", DataType::Utf8, false),
            Field::new("error_details", map_of(DataType::Utf8), false),
            Field::new("processor", DataType::Utf8, false),
            Field::new("statement_name", DataType::Utf8, true),
            Field::new("affected_type", DataType::Utf8, false),
            Field::new("affected_catalog", DataType::Utf8, true),
            Field::new("affected_database", DataType::Utf8, true),
            Field::new("affected_name", DataType::Utf8, true),
            Field::new("source_record", DataType::Struct(source_record_fields()), true),
            Field::new("source_position", DataType::Utf8, true),
            Field::new("source_bytes", DataType::Binary, true),
            Field::new("source_text", DataType::Utf8, true),
            Field::new("row_kind", DataType::Utf8, true),
        ]))
    });
    &SCHEMA
}

/// Returns the fields of the column `source_record`.
pub fn source_record_fields() -> Fields {
    let fields = [
        ("topic", DataType::Utf8),
        ("partition", DataType::Int32),
        ("offset", DataType::Int64),
        ("timestamp", instant()),
        ("timestamp_type", DataType::Utf8),
        ("headers", map_of(DataType::Binary)),
        ("key", DataType::Binary),
        ("value", DataType::Binary),
    ];
    fields.into_iter().map(|(name, data_type)| Field::new(name, data_type, true)).collect()
}

fn instant() -> DataType {
    DataType::Timestamp(TimeUnit::Millisecond, Some("UTC".into()))
}

fn map_of(values: DataType) -> DataType {
    let entry = vec![Field::new("keys", DataType::Utf8, false), Field::new("values", values, true)];
    DataType::Map(Arc::new(Field::new("entries", DataType::Struct(entry.into()), false)), false)
}
