//! The options of the Avro formats, with and without a schema registry.

use weir_types::connector::{Format, OptionKind, OptionSpec};

use super::ON_ERROR;
use super::changes::{ASSUME_COMPLETE_ROWS, DEBEZIUM_METADATA, IGNORE_TRUNCATE, PLACEHOLDER};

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

/// Expands to the options of a format that uses a schema registry.
macro_rules! registry_options {
    ($format:literal $(, $own:expr)* $(,)?) => {
        &[
            OptionSpec::optional(
                concat!($format, ".url"),
                OptionKind::Text,
                "the schema registry, http://… or https://…; separate several URLs with commas",
            ),
            OptionSpec::optional(
                concat!($format, ".subject"),
                OptionKind::Text,
                "sink: the name under which the table's schema is registered",
            ),
            OptionSpec::optional(
                concat!($format, ".schema"),
                OptionKind::Text,
                "the writer schema, or the reader schema for older records, with defaults and aliases for \
                 renamed fields; default derived from the table",
            ),
            OptionSpec::optional(
                concat!($format, ".auto.register.schemas"),
                OptionKind::Boolean,
                "sink: `false`: the schema must be registered already; default true",
            ),
            OptionSpec::optional(concat!($format, ".basic-auth.credentials-source"), OptionKind::Text, "accepted for Flink compatibility: USER_INFO"),
            OptionSpec::secret(concat!($format, ".basic-auth.user-info"), "`name:password` for the registry"),
            OptionSpec::optional(concat!($format, ".bearer-auth.credentials-source"), OptionKind::Text, "accepted for Flink compatibility: STATIC_TOKEN"),
            OptionSpec::secret(concat!($format, ".bearer-auth.token"), "a token for the registry"),
            OptionSpec::optional(
                concat!($format, ".ssl.truststore.location"),
                OptionKind::Text,
                "a PEM file, or PEM text, with the certificates to trust; default those of the system",
            ),
            OptionSpec::secret(concat!($format, ".ssl.truststore.password"), "the password of that store"),
            OptionSpec::optional(
                concat!($format, ".ssl.keystore.location"),
                OptionKind::Text,
                "a PEM file, or PEM text, with the client certificate and key",
            ),
            OptionSpec::secret(concat!($format, ".ssl.keystore.password"), "the password of that store"),
            OptionSpec::secret(concat!($format, ".properties.basic.auth.user.info"), "as `basic-auth.user-info`"),
            OptionSpec::secret(concat!($format, ".properties.bearer.auth.token"), "as `bearer-auth.token`"),
            OptionSpec::secret(
                concat!($format, ".properties.schema.registry.basic.auth.user.info"),
                "as `basic-auth.user-info`",
            ),
            OptionSpec::optional(
                concat!($format, ".properties.#"),
                OptionKind::Text,
                "the same options under their Confluent client names, such as `basic.auth.user.info`",
            ),
            OptionSpec::optional(concat!($format, ".schema-registry.url"), OptionKind::Text, "an older name of `url`"),
            OptionSpec::optional(concat!($format, ".schema-registry.subject"), OptionKind::Text, "an older name of `subject`"),
            OptionSpec::optional(concat!($format, ".schema-registry.schema"), OptionKind::Text, "an older name of `schema`"),
            OptionSpec::optional(
                concat!($format, ".timestamp_mapping.legacy"),
                OptionKind::Boolean,
                "sink: the same as 'avro.timestamp_mapping.legacy'",
            ),
            OptionSpec::optional(concat!($format, ".ignore-parse-errors"), OptionKind::Boolean, ON_ERROR),
            $($own,)*
        ]
    };
}

/// Avro records prefixed with their schema registry id.
pub static AVRO_CONFLUENT: Format = Format::new("avro-confluent", registry_options!("avro-confluent"));

/// Debezium's change events in Avro.
pub static DEBEZIUM_AVRO: Format = Format {
    has_changes: true,
    metadata: DEBEZIUM_METADATA.split_at(1).1,
    ..Format::new(
        "debezium-avro-confluent",
        registry_options!(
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
