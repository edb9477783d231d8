//! The syntax of CSV, JSON and Avro, the schemas of JSON and Protobuf, and the footer of Parquet.
//! Decoders and schema inference share this code, so they
//! cannot disagree about where a record, a field or a value ends, or about the type of a column.

pub mod avro;
pub mod charset;
pub mod csv_fields;
pub mod dates;
mod error;
pub mod json_schema;
pub mod json_text;
pub mod lines;
pub mod numbers;
pub mod parquet;
pub mod protobuf;

pub use self::error::{DecodeError, Findings};

/// The maximum size of a record, so that a missing quote cannot pull a whole file into memory.
pub const RECORD_BYTES_MAX: usize = 16 << 20;

/// A schema of a registry. A list of them ends with the main schema, and has each schema after those that it refers to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SchemaText {
    /// The name by which another schema refers to it. It is empty for the main schema.
    pub name: String,
    /// The schema as the registry stores it.
    pub text: String,
    /// The names of the schemas that it refers to directly.
    pub imports: Vec<String>,
}

impl SchemaText {
    /// Returns a main schema that refers to no others.
    pub fn of(text: impl Into<String>) -> Self {
        Self { text: text.into(), ..Self::default() }
    }
}
