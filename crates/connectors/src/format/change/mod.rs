//! Change events: records that describe an insert, an update or a delete in a database table.
//!
//! A format parses its envelope and presents it as a [`ChangeEvent`]. The [`Interpreter`] alone decides which changelog rows an
//! event produces, and rejects the events that would give wrong results. For example, an update in any format is read as follows:
//!
//! 1. The format calls [`Interpreter::apply`] with [`Operation::Update`].
//! 2. The interpreter calls [`ChangeEvent::decode`] for [`Image::Before`], and checks that the row is complete.
//! 3. It calls [`ChangeEvent::decode`] for [`Image::After`], and replaces placeholders through [`ChangeEvent::decode_column`].
//! 4. The format appends the metadata columns of the new rows.

mod added_rows;
mod completeness;
mod connect_schema;
mod default_padding;
mod interpreter;
pub(super) mod json;
mod json_event;
pub(super) mod metadata;
#[cfg(test)]
pub(super) mod tests;
mod values;
mod warnings;

use arrow_schema::{Field, SchemaRef};
use weir_types::Result;
use weir_types::connector::DELETED_COLUMN;
use weir_types::graph::ConnectorSpec;

pub(super) use self::interpreter::Interpreter;
pub(super) use self::values::is_zero_text;
use self::values::{Placeholder, standard_spelling};
use super::rows::{Decoder, Dialect, Read, Rows};
use super::{DecodeError, ignore_option};

/// The effect of an event on its table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Insert,
    Update,
    Delete,
    Truncate,
    /// The event changes no rows: DDL, a heartbeat or a message.
    Notice,
}

impl Operation {
    /// Parses Debezium's `op` field.
    ///
    /// # Errors
    /// Fails if the operation is unknown.
    pub(super) fn of_debezium(op: &str) -> Result<Self, DecodeError> {
        Ok(match op {
            "c" | "r" => Self::Insert,
            "u" => Self::Update,
            "d" => Self::Delete,
            "t" => Self::Truncate,
            "m" => Self::Notice,
            _ => return Err(unknown_operation(op)),
        })
    }
}

/// Returns whether a Debezium record with these fields is a heartbeat, a schema change, a logical message or a
/// transaction boundary.
pub(super) fn is_debezium_notice(fields: &[impl AsRef<str>]) -> bool {
    let has = |name: &str| fields.iter().any(|field| field.as_ref() == name);
    let is_heartbeat = fields.len() == 1 && has("ts_ms");
    let is_schema_change = has("source") && (has("ddl") || has("tableChanges"));
    let is_message = has("op") && has("message");
    let is_transaction = has("status") && has("id") && has("event_count");
    (is_heartbeat || is_schema_change || is_message || is_transaction) && !has("before") && !has("after")
}

fn unknown_operation(name: &str) -> DecodeError {
    DecodeError::of(format!("the operation '{name}' is unknown"))
}

/// One of the two versions of a row that an event can contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Image {
    Before,
    After,
}

/// A parsed envelope whose row images are still encoded.
pub(super) trait ChangeEvent {
    /// Returns whether the event contains this image.
    fn has(&self, image: Image) -> bool;

    /// Appends the image to all columns, without ending the row. Returns false if the image may lack a field for some column.
    fn decode(&mut self, image: Image, rows: &mut Rows) -> Result<bool, DecodeError>;

    /// Appends one value of the image to its column. Returns false, and appends nothing, if the image lacks the field.
    fn decode_column(&mut self, image: Image, column: usize, rows: &mut Rows) -> Result<bool, DecodeError>;

    /// Returns whether `test` holds for every field of the image, including those that the query does not read. Stops
    /// at the first failure.
    fn all_fields(&self, image: Image, test: impl FnMut(ImageField<'_>) -> bool) -> bool;

    /// Returns whether the event names PostgreSQL as its source.
    fn is_from_postgresql(&self) -> bool;

    /// Classifies the value of one field, or returns `None` if the image lacks the field.
    fn content_of(&self, image: Image, name: &str) -> Option<Content> {
        let mut content = None;
        self.all_fields(image, |field| {
            if field.name == name {
                content = Some(field.content);
            }
            content.is_none()
        });
        content
    }
}

/// A field of a row image.
pub(super) struct ImageField<'a> {
    pub(super) name: &'a str,
    pub(super) content: Content,
    /// The value in the encoding of the format.
    pub(super) encoded: &'a [u8],
}

/// A classification of field values, used to detect partial images.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    Null,
    /// Zero, false or an empty string. Debezium sends these for `NOT NULL` columns whose values it did not receive.
    Zero,
    Other,
}

/// The tool that wrote the events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Producer {
    Debezium,
    Canal,
    Maxwell,
    GoldenGate,
}

impl Producer {
    fn of(spec: &ConnectorSpec) -> Self {
        match super::name(spec) {
            "canal-json" => Self::Canal,
            "maxwell-json" => Self::Maxwell,
            "ogg-json" => Self::GoldenGate,
            _ => Self::Debezium,
        }
    }

    /// Returns the instructions for making this producer send complete rows.
    fn complete_rows_setting(self) -> &'static str {
        match self {
            Self::Debezium => {
                "In MySQL, set binlog_row_image to FULL, and in PostgreSQL, run ALTER TABLE … REPLICA IDENTITY FULL"
            }
            Self::Canal | Self::Maxwell => "In MySQL, set binlog_row_image to FULL",
            Self::GoldenGate => "In GoldenGate, log all columns and set NOCOMPRESSUPDATES and NOCOMPRESSDELETES",
        }
    }
}

/// Returns the key of an option common to all change formats, prefixed with the table's format name.
fn option_key(spec: &ConnectorSpec, option: &str) -> String {
    format!("{}.{option}", super::name(spec))
}

/// Returns whether a column's values come from the envelope instead of a row image.
fn is_envelope_column(field: &Field) -> bool {
    field.name() == DELETED_COLUMN || metadata::key_of_column(field.name()).is_some()
}

/// Creates the decoder around the reader of a change format.
///
/// # Errors
/// `INVALID_ARGUMENT` for an invalid option.
pub(super) fn decoder(spec: &ConnectorSpec, schema: SchemaRef, reader: Box<dyn Read>) -> Result<Decoder> {
    let placeholder = Placeholder::of(spec)?.map(|placeholder| placeholder.text);
    let decoder = Decoder::with_envelope(spec, Some(&ignore_option(spec)), schema, reader, is_envelope_column)?;
    Ok(decoder.with_dialect(Dialect { respell: standard_spelling, placeholder }))
}
