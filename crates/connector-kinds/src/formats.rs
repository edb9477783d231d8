//! The record formats and their options, as the planner sees them. The decoders and encoders are in
//! `crates/connectors/src/format`.
//!
//! A connector lists its supported formats in its `Descriptor`, and thereby accepts their options.

mod avro;
mod changes;
mod registry;

pub use avro::*;
pub use changes::*;
pub use registry::*;
pub mod row_filter;

use weir_types::connector::settings::{Setting, SettingName};
use weir_types::connector::{CHANGELOG_MODE, DEBEZIUM_JSON, Format, OptionEffect, OptionKind, OptionSpec, UPSERT};
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

/// The option that gives the unit of numbers in TIMESTAMP and TIME columns.
pub const TIMESTAMP_UNIT: &str = "json.timestamp-unit";
/// The option that overrides the timestamp unit for numbers in TIME columns.
pub const TIME_UNIT: &str = "json.time-unit";
/// The option that gives the unit of numbers in DATE columns.
pub const DATE_UNIT: &str = "json.date-unit";
/// The option that rejects CSV values which would lose information, and headers that differ from the table.
pub const CSV_STRICT: &str = "csv.strict";
/// The option that lets CSV dates have regional notations, and gives the order of their numbers.
pub const CSV_DATE_ORDER: &str = "csv.date-order";
/// Like [`CSV_DATE_ORDER`], for JSON.
pub const JSON_DATE_ORDER: &str = "json.date-order";
/// The option that lists further strings for NULL in CSV columns that are not strings.
pub const CSV_NULL_MARKERS: &str = "csv.null-markers";
/// The option that lets CSV numbers have separators between thousands, and gives their decimal separator.
pub const CSV_DECIMAL_SEPARATOR: &str = "csv.decimal-separator";
/// The option for the character set of CSV records.
pub const CSV_CHARSET: &str = "csv.charset";
/// The option for the number of lines, such as a title, that precede the header and the records of each CSV file.
pub const CSV_SKIP_LINES: &str = "csv.skip-lines";
/// The option that tolerates records of the format `raw` which are not valid for the column.
pub const RAW_IGNORE_ERRORS: &str = "raw.ignore-parse-errors";
/// The option that rejects JSON values which would lose information, and fields that the table lacks.
pub const JSON_STRICT: &str = "json.strict";
/// The option that rejects Parquet values which their column would round.
pub const PARQUET_STRICT: &str = "parquet.strict";
/// The option that rejects values in Avro files which their column would round.
pub const AVRO_STRICT: &str = "avro.strict";
/// The option for files in which line breaks do not separate the JSON objects.
pub const JSON_MULTI_LINE: &str = "json.multi-line";
/// The internal option in which the planner lists all columns of a strict JSON table or of one with a schema registry,
/// including those that the query does not read. It is a JSON object with a member for each column, whose value lists the fields of a ROW likewise,
/// or is `false` if the column is not stored in the records.
pub const DECLARED_FIELDS: Setting<String> = Setting::text(SettingName::DeclaredFields);

/// Returns whether a table sets [`CSV_STRICT`] or its counterpart for another format.
pub fn is_strict(table: &ConnectorSpec) -> bool {
    [CSV_STRICT, JSON_STRICT, PARQUET_STRICT, AVRO_STRICT].iter().any(|key| table.boolean(key, false) == Ok(true))
}

/// Returns whether changing an option from `old` to `new` only makes a source accept records that were malformed, so that every
/// other record gives the same row. `key` may have a prefix such as `value.`.
pub fn only_accepts_more(key: &str, old: Option<&str>, new: Option<&str>) -> bool {
    let is = |value: Option<&str>, word: &str| value.is_some_and(|value| value.eq_ignore_ascii_case(word));
    match key.trim_start_matches("key.").trim_start_matches("value.") {
        CSV_NULL_MARKERS => {
            let is_kept = |marker| new.is_some_and(|markers| markers.split(';').any(|other| other == marker));
            old.is_none_or(|markers| markers.split(';').all(is_kept))
        }
        CSV_DATE_ORDER | JSON_DATE_ORDER => old.is_none_or(|order| order == "YMD" && new.is_some()),
        // A decimal comma would turn `1.500` into another number.
        CSV_DECIMAL_SEPARATOR => old.is_none() && is(new, "."),
        "csv.allow-trailing-comma" => is(old, "false"),
        "json.fail-on-missing-field" => is(old, "true"),
        other => other.ends_with("ignore-parse-errors") && !is(old, "true") && is(new, "true"),
    }
}

const ON_ERROR: &str =
    "read invalid values as NULL, and count and skip malformed records, instead of failing the job; default false";
const FOR_FLINK: &str =
    "accepted for Flink compatibility: maps have no NULL keys, and decimals are always written in plain notation";

const fn strict(key: &'static str) -> OptionSpec {
    OptionSpec::optional(
        key,
        OptionKind::Boolean,
        "source: reject times and numbers that their column would round; default false",
    )
    .affects(OptionEffect::Operation)
}

const fn date_order(key: &'static str) -> OptionSpec {
    OptionSpec::optional(
        key,
        OptionKind::Choice(&["YMD", "DMY", "MDY"]),
        "source: also read dates such as 31.01.2026 and Jan 31, 2026, with numbers in this order; default ISO 8601 only",
    )
}

/// Expands to a format's own options plus those common to all JSON-based formats.
macro_rules! json_options {
    ($format:literal, [$($own:expr),* $(,)?]) => {
        &[
            $($own,)*
            OptionSpec::optional(concat!($format, ".ignore-parse-errors"), OptionKind::Boolean, ON_ERROR),
            OptionSpec::optional(
                concat!($format, ".timestamp-format.standard"),
                OptionKind::Choice(&["SQL", "ISO-8601"]),
                "sink: `ISO-8601` writes a T between date and time, `SQL` a space; sources read both; default SQL",
            ),
            OptionSpec::optional(
                concat!($format, ".encode.ignore-null-fields"),
                OptionKind::Boolean,
                "sink: omit NULL fields; default false",
            ),
            OptionSpec::optional(concat!($format, ".encode.decimal-as-plain-number"), OptionKind::Boolean, FOR_FLINK),
            OptionSpec::optional(
                concat!($format, ".map-null-key.mode"),
                OptionKind::Choice(&["FAIL", "DROP", "LITERAL"]),
                FOR_FLINK,
            ),
            OptionSpec::optional(concat!($format, ".map-null-key.literal"), OptionKind::Text, FOR_FLINK),
        ]
    };
}

use json_options;

const NUMBERS_COUNT: OptionSpec = OptionSpec::optional(
    TIMESTAMP_UNIT,
    OptionKind::Choice(&["s", "ms", "us", "ns"]),
    "source: the unit of numbers in TIMESTAMP and TIME columns; default the type's unit, if the result is \
     plausible",
);

const TIME_NUMBERS: OptionSpec = OptionSpec::optional(
    TIME_UNIT,
    OptionKind::Choice(&["s", "ms", "us", "ns"]),
    "source: the unit of numbers in TIME columns; default 'json.timestamp-unit', or else the type's unit",
);

const DATE_NUMBERS: OptionSpec = OptionSpec::optional(
    DATE_UNIT,
    OptionKind::Choice(&["d", "s", "ms", "us", "ns"]),
    "source: the unit of numbers in DATE columns; default days",
);

/// One JSON object per row.
pub static JSON: Format = Format::new(
    "json",
    json_options!(
        "json",
        [
            OptionSpec::optional(
                "json.fail-on-missing-field",
                OptionKind::Boolean,
                "source: every column must be in every record; default false",
            ),
            OptionSpec::optional(
                JSON_STRICT,
                OptionKind::Boolean,
                "source: reject unknown fields, and times and numbers that their column would round; default false",
            ),
            date_order(JSON_DATE_ORDER),
            OptionSpec::optional(
                JSON_MULTI_LINE,
                OptionKind::Boolean,
                "file source: objects may span lines or be the elements of one large array; default false",
            ),
            NUMBERS_COUNT,
            TIME_NUMBERS,
            DATE_NUMBERS,
            OptionSpec::optional(
                "json.decode.json-parser.enabled",
                OptionKind::Boolean,
                "accepted for Flink compatibility: there is only one parser",
            ),
        ]
    ),
);

/// Parses an option that is a single ASCII character, which may be a Java escape such as `\t` or `\u0001`.
///
/// # Errors
/// `INVALID_ARGUMENT` for any other value.
pub fn csv_character(spec: &ConnectorSpec, option: &str) -> Result<Option<u8>> {
    let Some(text) = spec.text(option) else { return Ok(None) };
    let escaped = match text {
        "\\t" => Some(b'\t'),
        "\\\\" => Some(b'\\'),
        "\\'" => Some(b'\''),
        "\\\"" => Some(b'"'),
        _ => text.strip_prefix("\\u").filter(|code| code.len() == 4).and_then(|code| u8::from_str_radix(code, 16).ok()),
    };
    let plain = || if let [byte] = text.as_bytes() { Some(*byte) } else { None };
    match escaped.or_else(plain) {
        Some(byte) if byte.is_ascii() && !matches!(byte, b'\n' | b'\r') => Ok(Some(byte)),
        _ => Err(Error::invalid(format!("option '{option}' cannot be '{text}'")).with_hint(
            "Use one ASCII character other than a line break. Write '\\t' for a tab, or a Unicode escape such \
             as '\\u0001'.",
        )),
    }
}

/// Lines of delimiter-separated fields.
pub static CSV: Format = Format {
    is_positional: true,
    ..Format::new(
        "csv",
        &[
            OptionSpec::optional("csv.field-delimiter", OptionKind::Text, "one character; default ','"),
            OptionSpec::optional(
                CSV_STRICT,
                OptionKind::Boolean,
                "source: reject a header with other names, and times and numbers that their column would round; \
                 default false",
            ),
            OptionSpec::optional(
                "csv.quote-character",
                OptionKind::Text,
                "the character that encloses fields with delimiters or line breaks; default '\"'",
            ),
            OptionSpec::optional(
                "csv.disable-quote-character",
                OptionKind::Boolean,
                "treat quotes as ordinary characters; default false",
            ),
            OptionSpec::optional(
                "csv.escape-character",
                OptionKind::Text,
                "the character that escapes the next character; default none",
            ),
            OptionSpec::optional(
                "csv.array-element-delimiter",
                OptionKind::Text,
                "the character that separates the elements of an ARRAY or a ROW; default ';'",
            ),
            OptionSpec::optional(
                "csv.allow-comments",
                OptionKind::Boolean,
                "skip lines that begin with #; default false",
            ),
            OptionSpec::optional(
                "csv.ignore-first-line",
                OptionKind::Boolean,
                "the first line of a file is a header; default false",
            ),
            OptionSpec::optional(
                CSV_SKIP_LINES,
                OptionKind::Integer,
                "file source: the number of lines, such as a title, before the header and the records of each file; default 0",
            ),
            OptionSpec::optional(
                "csv.null-literal",
                OptionKind::Text,
                "the string that represents NULL; by default an empty field is NULL, except in a STRING column",
            ),
            OptionSpec::optional(
                CSV_NULL_MARKERS,
                OptionKind::Text,
                "source: strings such as NA, separated by ';', that are NULL in columns which cannot hold them; default none",
            ),
            OptionSpec::optional(
                CSV_DECIMAL_SEPARATOR,
                OptionKind::Choice(&[".", ","]),
                "source: '.' also reads numbers such as 1,234.5, and ',' reads 1.234,5; default plain numbers only",
            ),
            OptionSpec::optional(
                "csv.empty-string-as-null",
                OptionKind::Boolean,
                "source: an empty field is NULL in a STRING column too, even in quotes; default false",
            ),
            OptionSpec::optional(
                "csv.trim-spaces",
                OptionKind::Boolean,
                "source: remove spaces and tabs around fields; by default they are kept in strings, with a warning",
            ),
            OptionSpec::optional(
                "csv.ignore-empty-rows",
                OptionKind::Boolean,
                "source: skip records whose fields are all empty; by default they are rows, with a warning",
            ),
            OptionSpec::optional(
                "csv.postgresql-arrays",
                OptionKind::Boolean,
                "source: read {a,b} as an array of two strings; by default the braces are kept, with a warning",
            ),
            OptionSpec::optional(
                "csv.allow-quoted-nulls",
                OptionKind::Boolean,
                "source: the null literal is NULL even if it is quoted or escaped; default true, unless the literal is empty",
            ),
            OptionSpec::optional(
                "csv.allow-trailing-comma",
                OptionKind::Boolean,
                "source: a record may end with a delimiter; by default it may, with a warning",
            ),
            date_order(CSV_DATE_ORDER),
            OptionSpec::optional(
                CSV_CHARSET,
                OptionKind::Choice(&["UTF-8", "ISO-8859-1", "windows-1252", "utf-8", "iso-8859-1", "WINDOWS-1252"]),
                "the encoding of records; default UTF-8",
            ),
            OptionSpec::optional("csv.ignore-parse-errors", OptionKind::Boolean, ON_ERROR),
            OptionSpec::optional(
                "csv.write-bigdecimal-in-scientific-notation",
                OptionKind::Boolean,
                "accepted for Flink compatibility: decimals are always written in plain notation",
            ),
        ],
    )
};

/// A single column, stored as raw bytes.
pub static RAW: Format = Format {
    is_positional: true,
    ..Format::new(
        "raw",
        &[
            OptionSpec::optional(
                "raw.charset",
                OptionKind::Text,
                "the encoding of strings: UTF-8, US-ASCII, ISO-8859-1, windows-1252, UTF-16, UTF-16BE or \
                 UTF-16LE; default UTF-8",
            ),
            OptionSpec::optional(
                "raw.endianness",
                OptionKind::Choice(&["big-endian", "little-endian"]),
                "the byte order of numbers; default big-endian",
            ),
            OptionSpec::optional(
                "raw.line-delimiter",
                OptionKind::Text,
                "a string that separates the rows in a record, and is written after each row; default none",
            ),
            OptionSpec::optional(
                RAW_IGNORE_ERRORS,
                OptionKind::Boolean,
                "source: replace invalid bytes in a string with U+FFFD, and read other invalid values as NULL; default false",
            ),
        ],
    )
};

/// Columnar Parquet files.
pub static PARQUET: Format = Format::new(
    "parquet",
    &[
        OptionSpec::optional(
            "parquet.compression",
            OptionKind::Choice(&[
                "UNCOMPRESSED",
                "SNAPPY",
                "GZIP",
                "ZSTD",
                "LZ4_RAW",
                "uncompressed",
                "snappy",
                "gzip",
                "zstd",
                "lz4_raw",
            ]),
            "sink: the compression codec of pages; sources read all of these; default SNAPPY",
        ),
        strict(PARQUET_STRICT),
        OptionSpec::optional("parquet.utc-timezone", OptionKind::Boolean, PARQUET_TIMES),
        OptionSpec::optional("parquet.write.int64.timestamp", OptionKind::Boolean, PARQUET_TIMES),
        OptionSpec::optional(
            "parquet.timestamp.time.unit",
            OptionKind::Choice(&["millis", "micros", "nanos"]),
            PARQUET_TIMES,
        ),
    ],
);

const PARQUET_TIMES: &str = "accepted for Flink compatibility: timestamps are written as INT64 in their own unit, without time zone \
     conversion";

/// Protobuf messages.
pub static PROTOBUF: Format = Format::new(
    "protobuf",
    &[
        OptionSpec::optional(
            "protobuf.message-class-name",
            OptionKind::Text,
            "the message type of the records: its full name, or its Java class name",
        ),
        OptionSpec::optional(
            "protobuf.schema-file",
            OptionKind::Text,
            "where the message is defined: a .proto file, or a descriptor set",
        ),
        OptionSpec::optional("protobuf.schema", OptionKind::Text, "the text of a .proto file, instead of a file"),
        OptionSpec::optional(
            "protobuf.confluent.schema-ids",
            OptionKind::Text,
            "source: the schema ids in Confluent's headers that mean this message, with its indexes if they differ: '7;9:1;12:0.1'",
        ),
        OptionSpec::optional(
            "protobuf.confluent.url",
            OptionKind::Text,
            "source: the schema registry against which Confluent's headers are verified; separate several URLs \
             with commas",
        ),
        OptionSpec::secret("protobuf.confluent.basic-auth.user-info", "`name:password` for the registry"),
        OptionSpec::secret("protobuf.confluent.bearer-auth.token", "a token for the registry"),
        OptionSpec::optional(
            "protobuf.confluent.ssl.truststore.location",
            OptionKind::Text,
            "a PEM file, or PEM text, with the certificates to trust; default those of the system",
        ),
        OptionSpec::optional(
            "protobuf.confluent.ssl.keystore.location",
            OptionKind::Text,
            "a PEM file, or PEM text, with the certificate and key for the registry",
        ),
        OptionSpec::optional("protobuf.ignore-parse-errors", OptionKind::Boolean, ON_ERROR),
        OptionSpec::optional(
            "protobuf.read-default-values",
            OptionKind::Boolean,
            "source: read missing fields as their default values instead of NULL; default false",
        ),
        OptionSpec::optional(
            "protobuf.write-null-string-literal",
            OptionKind::Text,
            "sink: the string written for NULL in arrays and maps of strings; default the empty string",
        ),
    ],
);

/// The option that makes a table an upsert changelog, which must be read in order and is written as the latest version
/// of each row.
pub(crate) const UPSERTS: OptionSpec = OptionSpec::optional(
    CHANGELOG_MODE,
    OptionKind::Choice(&["append", UPSERT]),
    "`upsert`: a record is the latest row for its key, which is the PRIMARY KEY, and an empty record deletes \
     the row; sources ignore the old row of a change; default append",
);

/// All record-based formats.
pub const ALL: &[&Format] = &[
    &JSON,
    &CSV,
    &RAW,
    &AVRO,
    &AVRO_CONFLUENT,
    &AVRO_REGISTRY,
    &JSON_REGISTRY,
    &PROTO_REGISTRY,
    &PROTOBUF,
    &DEBEZIUM,
    &DEBEZIUM_AVRO,
    &CANAL,
    &MAXWELL,
    &OGG,
];

/// The names of the record-based formats and of `parquet`, which is available only for files.
pub(crate) const NAMES: &[&str] = &[
    "json",
    "csv",
    "raw",
    "avro",
    "avro-confluent",
    "avro-registry",
    "json-registry",
    "proto-registry",
    "protobuf",
    DEBEZIUM_JSON,
    "debezium-avro-confluent",
    "canal-json",
    "maxwell-json",
    "ogg-json",
    "parquet",
];

/// Looks up a record-based format by name.
pub fn find(name: &str) -> Option<&'static Format> {
    ALL.iter().copied().find(|format| format.name == name)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    #[test]
    fn every_format_is_known_by_its_name_and_has_its_options_on_the_page() {
        assert_eq!(ALL.iter().chain([&&PARQUET]).map(|format| format.name).collect::<Vec<_>>(), NAMES);
        let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/connectors");
        let pages = ["formats.md", "avro.md", "change-formats.md", "schema-registry.md"];
        let page = pages.map(|page| fs::read_to_string(docs.join(page)).unwrap()).concat();
        for format in ALL.iter().chain([&&AVRO_FILES, &&PARQUET]) {
            assert!(page.contains(&format!("`{}`", format.name)), "{}", format.name);
            for option in format.options {
                let name = option.key.trim_start_matches(format.name).trim_matches(['.', '#']);
                assert!(page.contains(name), "{}", option.key);
            }
        }
    }
}
