//! The envelope of Debezium's change events in Avro. The meaning of the events is in [`crate::format::change`].

use super::input::Input;
use super::json::{self, Unions};
use super::read::{Plan, is_variable_scale_decimal};
use super::schema::{Id, Kind, Schema};
use crate::format::change::metadata::MetadataReader;
use crate::format::change::{
    ChangeEvent, Content, Image, ImageField, Interpreter, Operation, is_debezium_notice, is_zero_text,
};
use crate::format::rows::Rows;
use crate::format::{Columns, DecodeError};

/// Reads the events of one writer schema.
pub(super) struct EnvelopePlan {
    schema: Schema,
    /// The type and the role of each field of the envelope.
    fields: Vec<(Id, Role)>,
    before: Plan,
    after: Plan,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Before,
    After,
    Op,
    Source,
    Timestamp,
    Other,
}

/// An encoded value and its type.
#[derive(Clone, Copy)]
struct Encoded<'a> {
    id: Id,
    bytes: &'a [u8],
}

/// An event whose images are still encoded.
struct AvroEvent<'a> {
    plan: &'a EnvelopePlan,
    before: Option<Encoded<'a>>,
    after: Option<Encoded<'a>>,
    source: Option<Encoded<'a>>,
    timestamp: Option<Encoded<'a>>,
}

/// Returns whether `schema` describes Debezium messages that change no rows, such as heartbeats and schema changes.
pub(super) fn is_notice(schema: &Schema) -> bool {
    let Kind::Record(fields) = &schema.of(schema.but_null(schema.root)).kind else { return false };
    is_debezium_notice(&fields.iter().map(|field| &field.name).collect::<Vec<_>>())
}

impl EnvelopePlan {
    /// Resolves the images of a writer schema to the columns. `reader` is the table's own schema of the envelope.
    ///
    /// # Errors
    /// If the schema is not an envelope, or its rows do not fit the columns.
    pub(super) fn new(schema: Schema, columns: &Columns, reader: Option<&Schema>) -> Result<Self, DecodeError> {
        let not_an_envelope = || {
            DecodeError::of("the schema is not a change event with 'before', 'after' and 'op'")
                .with_hint("Read plain records with 'format' = 'avro-confluent'.")
        };
        let Kind::Record(fields) = &schema.of(schema.but_null(schema.root)).kind else { return Err(not_an_envelope()) };
        let role = |name: &str| match name {
            "before" => Role::Before,
            "after" => Role::After,
            "op" => Role::Op,
            "source" => Role::Source,
            "ts_ms" => Role::Timestamp,
            _ => Role::Other,
        };
        let fields: Vec<(Id, Role)> = fields.iter().map(|field| (field.of, role(&field.name))).collect();
        let type_of =
            |role: Role| fields.iter().find(|field| field.1 == role).map(|field| field.0).ok_or_else(not_an_envelope);
        type_of(Role::Op)?;
        let reader = reader.map(|reader| reader.part("after"));
        let before = Plan::new(schema.at(type_of(Role::Before)?), columns, reader.as_ref())?;
        let after = Plan::new(schema.at(type_of(Role::After)?), columns, reader.as_ref())?;
        Ok(Self { schema, fields, before, after })
    }

    /// See [`Plan::warning`].
    pub(super) fn warning(&self) -> Option<&'static str> {
        self.after.warning()
    }

    /// Appends the rows of an event.
    ///
    /// # Errors
    /// If the event is malformed, or the interpreter rejects it.
    pub(super) fn read(
        &self,
        input: &mut Input<'_>,
        interpreter: &mut Interpreter,
        metadata: &mut MetadataReader,
        rows: &mut Rows,
    ) -> Result<(), DecodeError> {
        if matches!(self.schema.of(input.branch(&self.schema, self.schema.root)?).kind, Kind::Null) {
            return Ok(());
        }
        let mut event = AvroEvent { plan: self, before: None, after: None, source: None, timestamp: None };
        let mut operation = Operation::Notice;
        for &(id, role) in &self.fields {
            let value = Encoded { id, bytes: input.value(&self.schema, id)? };
            match role {
                Role::Before => event.before = self.unless_null(value),
                Role::After => event.after = self.unless_null(value),
                Role::Op => operation = Operation::of_debezium(&Input::new(value.bytes).text(&self.schema, id)?)?,
                Role::Source => event.source = Some(value),
                Role::Timestamp => event.timestamp = Some(value),
                Role::Other => {}
            }
        }
        interpreter.apply(operation, &mut event, rows)?;
        if metadata.is_empty() { Ok(()) } else { metadata.append(&event.metadata_as_json()?, None, rows) }
    }

    fn unless_null<'a>(&self, value: Encoded<'a>) -> Option<Encoded<'a>> {
        let branch = Input::new(value.bytes).branch(&self.schema, value.id).ok()?;
        (!matches!(self.schema.of(branch).kind, Kind::Null)).then_some(value)
    }

    /// Returns whether `test` holds for the name and value of every field of a record. Unions are resolved before
    /// `test` is called.
    fn all_fields<'a>(
        &self,
        record: Encoded<'a>,
        mut test: impl FnMut(&str, Encoded<'a>) -> bool,
    ) -> Result<bool, DecodeError> {
        let mut input = Input::new(record.bytes);
        let Kind::Record(fields) = &self.schema.of(input.branch(&self.schema, record.id)?).kind else {
            return Ok(true);
        };
        for field in fields {
            let id = input.branch(&self.schema, field.of)?;
            if !test(&field.name, Encoded { id, bytes: input.value(&self.schema, id)? }) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn content(&self, value: Encoded<'_>) -> Content {
        let is_zero = |bytes: &[u8]| bytes.iter().all(|byte| *byte == 0);
        let is_zero = match &self.schema.of(value.id).kind {
            Kind::Null => return Content::Null,
            Kind::Record(fields) if is_variable_scale_decimal(&self.schema, fields) => {
                let mut input = Input::new(value.bytes);
                input.long().and_then(|_scale| input.bytes()).is_ok_and(is_zero)
            }
            Kind::String => Input::new(value.bytes).bytes().is_ok_and(is_zero_text),
            Kind::Bytes => Input::new(value.bytes).bytes().is_ok_and(is_zero),
            _ => is_zero(value.bytes),
        };
        if is_zero { Content::Zero } else { Content::Other }
    }
}

impl<'a> AvroEvent<'a> {
    fn image(&self, image: Image) -> Option<(&'a Plan, Encoded<'a>)> {
        match image {
            Image::Before => Some((&self.plan.before, self.before?)),
            Image::After => Some((&self.plan.after, self.after?)),
        }
    }

    /// Returns the fields that metadata columns are read from, in the form that the JSON converter writes.
    fn metadata_as_json(&self) -> Result<String, DecodeError> {
        let mut out = Vec::new();
        for (prefix, value) in [(r#"{"source":"#, self.source), (r#","ts_ms":"#, self.timestamp)] {
            out.extend_from_slice(prefix.as_bytes());
            match value {
                Some(value) => {
                    json::show(&self.plan.schema, value.id, Unions::Plain, &mut Input::new(value.bytes), &mut out)?
                }
                None => out.extend_from_slice(b"null"),
            }
        }
        out.push(b'}');
        String::from_utf8(out).map_err(|_| DecodeError::of("the metadata is not valid UTF-8"))
    }
}

impl ChangeEvent for AvroEvent<'_> {
    fn has(&self, image: Image) -> bool {
        self.image(image).is_some()
    }

    fn decode(&mut self, image: Image, rows: &mut Rows) -> Result<bool, DecodeError> {
        let (plan, value) = self.image(image).ok_or_else(|| DecodeError::of("the event does not contain the row"))?;
        let row = rows.len();
        plan.read(&mut Input::new(value.bytes), &mut rows.columns, row, &mut rows.misfits)?;
        // A record cannot omit a field. If the schema lacks a column, so did the database table.
        Ok(true)
    }

    fn decode_column(&mut self, image: Image, column: usize, rows: &mut Rows) -> Result<bool, DecodeError> {
        let Some((plan, value)) = self.image(image) else { return Ok(false) };
        plan.read_column(&mut Input::new(value.bytes), &mut rows.columns, column, &mut rows.misfits)
    }

    fn all_fields(&self, image: Image, mut test: impl FnMut(ImageField<'_>) -> bool) -> bool {
        let Some((_, record)) = self.image(image) else { return true };
        let all = self.plan.all_fields(record, |name, value| {
            test(ImageField { name, content: self.plan.content(value), encoded: value.bytes })
        });
        all.unwrap_or(false)
    }

    fn is_from_postgresql(&self) -> bool {
        let Some(source) = self.source else { return false };
        let is_other = self.plan.all_fields(source, |name, value| {
            name != "connector"
                || !Input::new(value.bytes).text(&self.plan.schema, value.id).is_ok_and(|text| text == "postgresql")
        });
        is_other == Ok(false)
    }
}
