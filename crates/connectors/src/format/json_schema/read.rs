//! Reads payloads as the format `json` does, except where the writer's schema gives a value another meaning.

use arrow_schema::{DataType, Fields};
use weir_dataflow::element::RowOp;
use weir_formats::json_schema::JsonSchema;

use super::notation::Notation;
use crate::format::DecodeError;
use crate::format::columns::ValueEncoding;
use crate::format::json::{self, Objects};
use crate::format::json_text::Cursor;
use crate::format::registry::frame::Frame;
use crate::format::registry::{PayloadReader, SchemaId, SchemaText};
use crate::format::row_filter::Verdict;
use crate::format::rows::{Read, Rows};

const UNUSABLE_SCHEMA: &str = "the JSON Schema of a record is invalid or refers to a URL, so the record is read without it. Kafka \
    Connect's decimals and times may be read wrongly";

pub(super) struct Payloads {
    objects: Objects,
    columns: Fields,
    /// The encoding of the values that have no logical type.
    default_encoding: ValueEncoding,
    /// The schema whose logical types the columns expect.
    configured: Option<SchemaId>,
}

/// How the records of one schema are read into the columns.
#[derive(Default)]
pub(super) struct Plan {
    /// Whether a record is the value of the only column.
    is_primitive: bool,
    notation: Option<Notation>,
    has_free_form: bool,
}

impl Payloads {
    pub(super) fn new(columns: Fields, default_encoding: ValueEncoding) -> Self {
        Self { objects: Objects::default(), columns, default_encoding, configured: None }
    }

    fn configure(&self, plan: &Plan, rows: &mut Rows) {
        rows.columns.all.iter_mut().for_each(|column| column.expect(self.default_encoding));
        match &plan.notation {
            Some(notation) if plan.is_primitive => {
                rows.columns.all.iter_mut().for_each(|only| notation.configure(only))
            }
            Some(notation) => notation.configure_row(&mut rows.columns),
            None => {}
        }
    }

    fn read_primitive(&mut self, text: &str, rows: &mut Rows) -> Result<(), DecodeError> {
        let mut cursor = Cursor::new(text);
        rows.misfits.verdict = Verdict::Open;
        match rows.columns.all.first_mut() {
            Some(column) => self.objects.value(column, &mut cursor, &mut rows.misfits)?,
            // The query does not read the column.
            None => cursor.pass_value()?,
        }
        if cursor.peek().is_some() {
            return Err(DecodeError::of("not exactly one JSON value"));
        }
        self.objects.raise_warnings(rows);
        rows.end(RowOp::Insert)
    }
}

impl PayloadReader for Payloads {
    type Schema = Plan;

    fn resolve(&mut self, texts: &[SchemaText], rows: &mut Rows) -> Result<Plan, DecodeError> {
        // JSON names its own fields, so most records can be read without their schema.
        let Ok(schema) = JsonSchema::parse(texts) else {
            rows.warn_once(UNUSABLE_SCHEMA);
            return Ok(Plan::default());
        };
        let is_primitive = schema.is_primitive();
        if is_primitive {
            rows.check_single_column()?;
        }
        let data_type = match &self.columns[..] {
            [only] if is_primitive => only.data_type().clone(),
            _ => DataType::Struct(self.columns.clone()),
        };
        let notation = Notation::new(&schema, &[JsonSchema::ROOT], &data_type);
        Ok(Plan { is_primitive, has_free_form: notation.as_ref().is_some_and(Notation::has_free_form), notation })
    }

    fn read(&mut self, plan: &mut Plan, frame: &Frame<'_>, rows: &mut Rows) -> Result<(), DecodeError> {
        if self.configured != Some(frame.id) {
            self.configure(plan, rows);
            self.configured = Some(frame.id);
        }
        let text = json::text(frame.payload)?;
        let quoted = plan.notation.as_ref().filter(|_| plan.has_free_form).and_then(|notation| notation.quote(text));
        let text = quoted.as_deref().unwrap_or(text);
        if plan.is_primitive { self.read_primitive(text, rows) } else { self.objects.read_text(text, rows) }
    }
}
