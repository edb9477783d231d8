//! The options of the formats whose schemas are in a registry that has Confluent's API.

use weir_types::connector::{Format, OptionKind, OptionSpec};
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use super::{DATE_NUMBERS, NUMBERS_COUNT, ON_ERROR, TIME_NUMBERS};

/// The language of a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SchemaType {
    /// Avro.
    Avro,
    /// JSON Schema.
    Json,
    /// Protobuf.
    Protobuf,
}

impl SchemaType {
    /// Returns the language of a format's schemas, or `None` if its records have no schema ids.
    pub fn of_format(format: &str) -> Option<Self> {
        match format {
            "avro-confluent" | "avro-registry" | "debezium-avro-confluent" => Some(Self::Avro),
            "json-registry" => Some(Self::Json),
            "proto-registry" => Some(Self::Protobuf),
            _ => None,
        }
    }

    /// Returns its name in the registry's API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Json => "JSON",
            Self::Protobuf => "PROTOBUF",
        }
    }

    /// Returns the format that reads records with such schemas.
    pub fn format(self) -> &'static str {
        match self {
            Self::Avro => AVRO_NAME,
            Self::Json => JSON_REGISTRY.name,
            Self::Protobuf => PROTO_REGISTRY.name,
        }
    }
}

const AVRO_NAME: &str = "avro-registry";

/// The options of a table's registry format.
#[derive(Clone, Copy, Debug)]
pub struct RegistryOptions<'a> {
    table: &'a ConnectorSpec,
    /// The name of the format, which is the prefix of its options.
    pub format: &'a str,
    /// The language of its schemas.
    pub schema_type: SchemaType,
}

impl<'a> RegistryOptions<'a> {
    /// Returns `None` if the table's `format` uses no registry.
    pub fn of(table: &'a ConnectorSpec) -> Option<Self> {
        let format = table.text("format")?;
        Some(Self { table, format, schema_type: SchemaType::of_format(format)? })
    }

    /// Returns an option under its current or its older name.
    pub fn text(self, option: &str) -> Option<&'a str> {
        let format = self.format;
        let older = || self.table.text(&format!("{format}.schema-registry.{option}"));
        self.table.text(&format!("{format}.{option}")).or_else(older)
    }

    /// Returns the subjects that the table names.
    pub fn subjects(self) -> Vec<&'a str> {
        match self.text("subject") {
            Some(subject) => vec![subject],
            None => {
                let names = self.text("subject-names").unwrap_or_default().split(';');
                names.map(str::trim).filter(|name| !name.is_empty()).collect()
            }
        }
    }

    /// Returns the subject of a sink.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` unless the table names exactly one.
    pub fn sink_subject(self) -> Result<&'a str> {
        let format = self.format;
        match self.subjects()[..] {
            [subject] => Ok(subject),
            [] => Err(Error::invalid(format!(
                "a table that is written as '{format}' needs the option '{format}.subject'"
            ))
            .with_hint(
                "It is the name under which the schema is registered, usually the topic name followed by '-value'.",
            )),
            _ => Err(Error::invalid(format!("a table that is written as '{format}' cannot have several subjects"))
                .with_hint(format!("Declare a table for each subject in '{format}.subject-names'."))),
        }
    }

    /// Returns whether a sink may register its schema.
    pub fn registers(self) -> bool {
        self.flag("auto.register.schemas").is_none_or(|value| !value.eq_ignore_ascii_case("false"))
    }

    /// Returns whether a sink writes with the latest schema of its subject, whatever its own schema is.
    pub fn uses_latest_version(self) -> bool {
        self.flag("use.latest.version").is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Returns whether a sink puts schema ids into headers.
    pub fn has_header_ids(self) -> bool {
        self.text("id-encoding") == Some("header")
    }

    /// Checks the options that contradict each other or the connector.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`, naming the option.
    pub fn check(self) -> Result<()> {
        let format = self.format;
        if self.text("subject").is_some() && self.text("subject-names").is_some() {
            let what = format!("the options '{format}.subject' and '{format}.subject-names' are mutually exclusive");
            return Err(Error::invalid(what).with_hint("Remove one of them."));
        }
        let kind = self.table.kind;
        if self.has_header_ids() && !kind.descriptor().metadata_written.contains(&"headers") {
            let what = format!("the records of connector '{kind}' have no headers for schema ids");
            return Err(Error::invalid(what).with_hint(format!("Remove the option '{format}.id-encoding'.")));
        }
        Ok(())
    }

    /// Returns an option that may also be among the `properties` for Confluent's client.
    fn flag(self, option: &str) -> Option<&'a str> {
        self.text(option).or_else(|| self.text(&format!("properties.{option}"))).map(str::trim)
    }
}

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
                "the name under which the table's schema is registered; default `<topic>-value` or `<topic>-key`",
            ),
            OptionSpec::optional(
                concat!($format, ".subject-names"),
                OptionKind::Text,
                "instead of `subject`: the subjects that give the table its columns, separated by ';'; a sink needs exactly one",
            ),
            OptionSpec::optional(
                concat!($format, ".id-encoding"),
                OptionKind::Choice(&["payload", "header"]),
                "sink: `header` puts the schema id into a Kafka header; sources read both; default payload",
            )
            .defaults_to("payload"),
            OptionSpec::optional(
                concat!($format, ".schema"),
                OptionKind::Text,
                "the writer schema, or the reader schema for older records, with defaults and aliases for \
                 renamed fields; default derived from the table",
            ),
            OptionSpec::optional(
                concat!($format, ".auto.register.schemas"),
                OptionKind::Boolean,
                "sink: `false`: look the schema up, or else write with the subject's latest schema; default true",
            ),
            OptionSpec::optional(
                concat!($format, ".use.latest.version"),
                OptionKind::Boolean,
                "sink: write with the subject's latest schema, and register nothing; default false",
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
            OptionSpec::optional(concat!($format, ".ignore-parse-errors"), OptionKind::Boolean, ON_ERROR),
            $($own,)*
        ]
    };
}

pub(super) use registry_options;

/// JSON objects with the id of a JSON Schema.
pub static JSON_REGISTRY: Format = Format::new(
    "json-registry",
    registry_options!(
        "json-registry",
        OptionSpec::optional(
            "json-registry.encode.ignore-null-fields",
            OptionKind::Boolean,
            "sink: omit NULL fields; default false",
        ),
        NUMBERS_COUNT,
        TIME_NUMBERS,
        DATE_NUMBERS,
    ),
);

/// Protobuf messages with the id of their schema.
pub static PROTO_REGISTRY: Format = Format::new(
    "proto-registry",
    registry_options!(
        "proto-registry",
        OptionSpec::optional(
            "proto-registry.schema-file",
            OptionKind::Text,
            "instead of `schema`: a .proto file or a descriptor set; a sink also registers its imports",
        ),
        OptionSpec::optional(
            "proto-registry.message-class-name",
            OptionKind::Text,
            "the message type; by default a source reads all types, and a sink writes the first one of its schema",
        ),
        OptionSpec::optional(
            "proto-registry.read-default-values",
            OptionKind::Boolean,
            "source: read missing fields as their default values instead of NULL; default false",
        ),
        OptionSpec::optional(
            "proto-registry.write-null-string-literal",
            OptionKind::Text,
            "sink: the string written for NULL in arrays and maps of strings; default the empty string",
        ),
    ),
);
