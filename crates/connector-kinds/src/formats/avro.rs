//! The options of the Avro formats, with and without a schema registry.

use weir_types::connector::{Format, OptionKind, OptionSpec};

use super::ON_ERROR;
use super::changes::{ASSUME_COMPLETE_ROWS, DEBEZIUM_METADATA, IGNORE_TRUNCATE, PLACEHOLDER};
use super::registry::registry_options;

const LEGACY_TIMES: OptionSpec = OptionSpec::optional(
    "avro.timestamp_mapping.legacy",
    OptionKind::Boolean,
    "`false`: TIMESTAMP maps to Avro's local-timestamp, and only TIMESTAMP_LTZ to timestamp; default true, as \
     in Flink",
);

const AVRO_FAST_READ: OptionSpec = OptionSpec::optional(
    "avro.open.fastread",
    OptionKind::Boolean,
    "accepted for Flink compatibility: there is only one reader",
);

const AVRO_ON_ERROR: OptionSpec = OptionSpec::optional("avro.ignore-parse-errors", OptionKind::Boolean, ON_ERROR);

/// Individual Avro records without an embedded schema.
pub static AVRO: Format = Format {
    is_positional: true,
    ..Format::new(
        "avro",
        &[
            OptionSpec::optional(
                "avro.encoding",
                OptionKind::Choice(&["binary", "json"]),
                "the encoding of records; default binary",
            ),
            LEGACY_TIMES,
            AVRO_ON_ERROR,
            AVRO_FAST_READ,
        ],
    )
};

/// Avro container files, which embed their schema.
pub static AVRO_FILES: Format = Format::new(
    "avro",
    &[
        OptionSpec::optional(
            "avro.codec",
            OptionKind::Choice(&["null", "deflate", "snappy", "bzip2", "zstandard"]),
            "sink: the compression codec of blocks; sources read all of these; default snappy",
        ),
        super::strict(super::AVRO_STRICT),
        LEGACY_TIMES,
        AVRO_ON_ERROR,
        AVRO_FAST_READ,
    ],
);

/// Expands to the options of an Avro format that uses a schema registry.
macro_rules! avro_registry_options {
    ($format:literal $(, $own:expr)* $(,)?) => {
        registry_options!(
            $format,
            OptionSpec::optional(
                concat!($format, ".timestamp_mapping.legacy"),
                OptionKind::Boolean,
                "sink: the same as 'avro.timestamp_mapping.legacy'",
            )
            $(, $own)*
        )
    };
}

/// Avro records prefixed with their schema registry id.
pub static AVRO_CONFLUENT: Format = Format::new("avro-confluent", avro_registry_options!("avro-confluent"));

/// The same format as [`AVRO_CONFLUENT`], under the name that it has in Confluent's Flink.
pub static AVRO_REGISTRY: Format = Format::new("avro-registry", avro_registry_options!("avro-registry"));

/// Debezium's change events in Avro.
pub static DEBEZIUM_AVRO: Format = Format {
    has_changes: true,
    metadata: DEBEZIUM_METADATA.split_at(1).1,
    ..Format::new(
        "debezium-avro-confluent",
        avro_registry_options!(
            "debezium-avro-confluent",
            OptionSpec::optional(
                "debezium-avro-confluent.assume-complete-rows",
                OptionKind::Boolean,
                ASSUME_COMPLETE_ROWS
            ),
            OptionSpec::optional("debezium-avro-confluent.ignore-truncate", OptionKind::Boolean, IGNORE_TRUNCATE),
            OptionSpec::optional(
                "debezium-avro-confluent.unavailable-value-placeholder",
                OptionKind::Text,
                PLACEHOLDER
            ),
        ),
    )
};
