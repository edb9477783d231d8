//! The options and metadata columns of the JSON formats for change events: Debezium, Canal, Maxwell and Oracle GoldenGate.

use weir_types::connector::{Format, OptionKind, OptionSpec};

use super::{DATE_NUMBERS, FOR_FLINK, NUMBERS_COUNT, ON_ERROR, TIME_NUMBERS, json_options};

/// The option that declares that each event includes its schema.
pub const DEBEZIUM_SCHEMA: &str = "debezium-json.schema-include";

pub(super) const ASSUME_COMPLETE_ROWS: &str =
    "source: accept old rows that look partial, because the database is known to send complete rows; default false";
pub(super) const IGNORE_TRUNCATE: &str =
    "source: skip TRUNCATE events and keep the removed rows in the results, instead of failing the job; default false";
pub(super) const PLACEHOLDER: &str = "source: Debezium's `unavailable.value.placeholder`; empty turns the check off; default __debezium_unavailable_value";

const INSTANT: &str = "TIMESTAMP_LTZ(3)";

/// The metadata of Debezium's events. Only JSON has the first one.
pub(super) const DEBEZIUM_METADATA: &[(&str, &str)] = &[
    ("schema", "STRING"),
    ("ingestion-timestamp", INSTANT),
    ("source.timestamp", INSTANT),
    ("source.database", "STRING"),
    ("source.schema", "STRING"),
    ("source.table", "STRING"),
    ("source.properties", "MAP<STRING, STRING>"),
];

/// A JSON format of change events, with its own metadata and options.
macro_rules! change_format {
    ($format:literal, $metadata:expr, [$($own:expr),* $(,)?]) => {
        Format {
            has_changes: true,
            writes_removed_columns: true,
            metadata: $metadata,
            ..Format::new(
                $format,
                json_options!($format, [
                    $($own,)*
                    NUMBERS_COUNT,
                    TIME_NUMBERS,
                    DATE_NUMBERS,
                    OptionSpec::optional(concat!($format, ".assume-complete-rows"), OptionKind::Boolean, ASSUME_COMPLETE_ROWS),
                    OptionSpec::optional(concat!($format, ".ignore-truncate"), OptionKind::Boolean, IGNORE_TRUNCATE),
                ]),
            )
        }
    };
}

/// Debezium's events in JSON. The format also accepts some options of `json`.
pub static DEBEZIUM: Format = change_format!(
    "debezium-json",
    DEBEZIUM_METADATA,
    [
        OptionSpec::optional(
            DEBEZIUM_SCHEMA,
            OptionKind::Boolean,
            "source: each event is wrapped in the field payload, next to its schema; default false",
        ),
        OptionSpec::optional("debezium-json.unavailable-value-placeholder", OptionKind::Text, PLACEHOLDER),
        OptionSpec::optional("json.ignore-parse-errors", OptionKind::Boolean, ON_ERROR),
        OptionSpec::optional(
            "json.timestamp-format.standard",
            OptionKind::Choice(&["SQL", "ISO-8601"]),
            "the same as for `debezium-json`",
        ),
    ]
);

/// Canal's events.
pub static CANAL: Format = change_format!(
    "canal-json",
    &[
        ("database", "STRING"),
        ("table", "STRING"),
        ("sql-type", "MAP<STRING, INT>"),
        ("pk-names", "ARRAY<STRING>"),
        ("ingestion-timestamp", INSTANT),
        ("event-timestamp", INSTANT),
    ],
    [
        OptionSpec::optional(
            "canal-json.database.include",
            OptionKind::Text,
            "source: read only changes of databases whose whole name this regular expression matches",
        ),
        OptionSpec::optional("canal-json.table.include", OptionKind::Text, "source: the same for tables"),
    ]
);

/// Maxwell's events.
pub static MAXWELL: Format = change_format!(
    "maxwell-json",
    &[
        ("database", "STRING"),
        ("table", "STRING"),
        ("primary-key-columns", "ARRAY<STRING>"),
        ("ingestion-timestamp", INSTANT)
    ],
    []
);

/// Oracle GoldenGate's events.
pub static OGG: Format = change_format!(
    "ogg-json",
    &[
        ("table", "STRING"),
        ("primary-keys", "ARRAY<STRING>"),
        ("ingestion-timestamp", "TIMESTAMP_LTZ(6)"),
        ("event-timestamp", "TIMESTAMP_LTZ(6)"),
    ],
    []
);
