//! The payloads of the format `json-registry`.
//!
//! A source does not validate them. A sink validates each record against its schema, unless that schema is derived from the
//! columns and therefore admits every row.

mod adapt;
mod derived;
mod notation;
mod read;
#[cfg(test)]
mod tests;
mod validate;

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow_schema::{DataType, SchemaRef};
use tokio::runtime::Handle;
use weir_formats::json_schema::{Json, JsonSchema};
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use self::notation::Notation;
use self::read::Payloads;
use self::validate::Validator;
use super::absent_columns::RowPlace;
use super::json;
use super::json_lines::JsonEncoder;
use super::registry::{self, FramedEncoder, FramedReader, PayloadEncoder, SchemaText, WriterSchemas};
use super::rows::Decoder;
use super::{DecodeError, Encode, Records, check_types, ignore_option};

/// Creates a decoder for a table's records.
///
/// # Errors
/// `UNSUPPORTED` if JSON cannot represent a column; `INVALID_ARGUMENT` for invalid options.
pub(super) fn decoder(spec: &ConnectorSpec, schema: SchemaRef, io: &Handle) -> Result<Decoder> {
    check_types("json-registry", &schema, json::has_type)?;
    let reader = FramedReader::new(spec, io, Payloads::new(schema.fields().clone(), json::numbers(spec)))?;
    let mut decoder = Decoder::new(spec, Some(&ignore_option(spec)), schema, reader)?;
    decoder.watch_absent_columns(RowPlace::Root, |_| true);
    Ok(decoder)
}

/// Creates an encoder for a table's rows.
///
/// # Errors
/// As [`FramedEncoder::new`].
pub(super) fn encoder(spec: &ConnectorSpec, schema: &SchemaRef, io: &Handle) -> Result<FramedEncoder> {
    check_types("json-registry", schema, json::has_type)?;
    FramedEncoder::new(spec, io, JsonSchemas { spec: spec.clone(), columns: Arc::clone(schema) })
}

struct JsonSchemas {
    spec: ConnectorSpec,
    columns: SchemaRef,
}

impl WriterSchemas for JsonSchemas {
    fn own(&self, _latest: Option<&[SchemaText]>) -> Result<Vec<SchemaText>> {
        let explicit = registry::options(&self.spec)?.text("schema").map(str::to_owned);
        Ok(vec![SchemaText::of(explicit.unwrap_or_else(|| derived::schema(self.columns.fields())))])
    }

    fn encoder(&self, texts: &[SchemaText]) -> Result<PayloadEncoder> {
        let objects = JsonEncoder::of(&self.spec, &self.columns)?.in_iso_8601();
        let is_derived = matches!(texts, [only] if only.text == derived::schema(self.columns.fields()));
        // JSON has no NaN, so it is written as null.
        let may_lose_value =
            self.columns.flattened_fields().iter().any(|field| field.data_type().is_floating() && !field.is_nullable());
        if is_derived && !may_lose_value {
            return Ok(PayloadEncoder { encoder: Box::new(objects), indexes: Vec::new() });
        }
        let validator = JsonSchema::parse(texts).and_then(Validator::new).map_err(|reason| {
            Error::new(Code::Unsupported, "records cannot be validated against the JSON Schema")
                .with_detail(reason)
                .with_hint("Correct the schema. One with references to other subjects must be registered, and used with 'json-registry.use.latest.version'.")
        })?;
        let (data_type, is_primitive) = match &self.columns.fields()[..] {
            [only] if validator.schema.is_primitive() => (only.data_type().clone(), true),
            _ => (DataType::Struct(self.columns.fields().clone()), false),
        };
        let free_form =
            Notation::new(&validator.schema, &[JsonSchema::ROOT], &data_type).filter(Notation::has_free_form);
        let encoder =
            ValidatingEncoder { objects, validator, data_type, is_primitive, free_form, plain: Records::default() };
        Ok(PayloadEncoder { encoder: Box::new(encoder), indexes: Vec::new() })
    }
}

/// Writes only the records that conform to a schema.
struct ValidatingEncoder {
    objects: JsonEncoder,
    validator: Validator,
    /// The type of a record.
    data_type: DataType,
    /// Whether a record is the value of the only column.
    is_primitive: bool,
    /// Present if some STRING may stand for other JSON.
    free_form: Option<Notation>,
    /// A scratch buffer for the records as the format `json` writes them.
    plain: Records,
}

impl ValidatingEncoder {
    /// Returns the conforming form of a row's object, or `None` if that is the object itself.
    fn conforming(&self, object: &[u8]) -> Result<Option<Json>, DecodeError> {
        let mut value = json::text(object).and_then(Json::parse)?;
        if self.is_primitive {
            value = value.members().first().map_or(Json::Null, |(_, only)| only.clone());
        }
        if let Some(notation) = &self.free_form {
            let mut unquoted = value.clone();
            // The enclosing schemas may still require a string, for example in one branch of a union.
            if notation.unquote(&self.validator, &mut unquoted)
                && adapt::adapt(&self.validator, &mut unquoted, &self.data_type).is_ok()
            {
                return Ok(Some(unquoted));
            }
        }
        let has_changed = adapt::adapt(&self.validator, &mut value, &self.data_type)?;
        Ok((has_changed || self.is_primitive).then_some(value))
    }
}

impl Encode for ValidatingEncoder {
    fn encode(&mut self, rows: &RecordBatch, out: &mut Records) -> Result<()> {
        self.plain.bytes.clear();
        self.plain.places.clear();
        self.objects.encode(rows, &mut self.plain)?;
        let rejected = |flaw: DecodeError| {
            Error::invalid("a row does not conform to the table's JSON Schema")
                .with_detail(flaw.to_string())
                .with_hint("Filter or correct such rows in the query, or register a schema that admits them.")
        };
        for record in self.plain.iter() {
            let start = out.bytes.len();
            if let Some(value) = self.conforming(record).map_err(rejected)? {
                out.bytes.extend_from_slice(value.to_string().as_bytes());
            } else {
                out.bytes.extend_from_slice(record);
            }
            out.end(start);
        }
        Ok(())
    }
}
