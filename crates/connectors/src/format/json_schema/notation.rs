//! Finds the values whose meaning depends on the schema: Kafka Connect's logical types, and STRINGs that may hold other JSON.
//!
//! Invariant: a source quotes exactly those strings that a sink with the same schema would take for JSON, so a copy keeps the type
//! of every value.

use arrow_schema::DataType;
use weir_formats::json_schema::{ConnectType, Json, JsonSchema, JsonTypes, Node, NodeId};
use weir_functions::types;

use super::adapt::{decimal_scale, with_branches};
use super::validate::Validator;
use crate::format::columns::{ValueEncoding, Values};
use crate::format::json_text::Cursor;
use crate::format::times::{SECONDS_A_DAY, Units};
use crate::format::{Column, Columns, DecodeError};

/// How a schema writes the values of a SQL type. The parts that need no special treatment are omitted.
pub(super) enum Notation {
    /// A logical type of Kafka Connect.
    Encoded(ValueEncoding),
    /// A STRING whose subschemas admit strings and other types.
    FreeForm(JsonTypes, Vec<NodeId>),
    /// The fields of a ROW, with their indexes and names.
    Row(Vec<(usize, String, Notation)>),
    Map(Box<Notation>),
    List(Box<Notation>),
}

impl Notation {
    /// Returns the notation of a value that one of the subschemas `ids` describes. Without subschemas, it may be any value.
    pub(super) fn new(schema: &JsonSchema, ids: &[NodeId], data_type: &DataType) -> Option<Self> {
        let nodes: Vec<&Node> = with_branches(schema, ids).into_iter().map(|id| &schema.nodes[id]).collect();
        let named = |keyword: &'static str| nodes.iter().flat_map(move |node| node.named(keyword));
        let single = |keyword: &'static str| nodes.iter().filter_map(move |node| node.schema(keyword));
        match data_type {
            DataType::Struct(fields) => {
                let mut found = Vec::new();
                for (index, field) in fields.iter().enumerate() {
                    let declared = named("properties").filter(|(name, _)| name == field.name());
                    let ids: Vec<NodeId> = declared.map(|(_, id)| *id).collect();
                    // If the schema does not mention a field, the type of its column decides.
                    if !ids.is_empty()
                        && let Some(notation) = Self::new(schema, &ids, field.data_type())
                    {
                        found.push((index, field.name().clone(), notation));
                    }
                }
                (!found.is_empty()).then_some(Self::Row(found))
            }
            DataType::Map(entries, _) => {
                let DataType::Struct(parts) = entries.data_type() else { return None };
                let declared = named("properties").chain(named("patternProperties")).map(|(_, id)| *id);
                let ids: Vec<NodeId> = declared.chain(single("additionalProperties")).collect();
                Some(Self::Map(Box::new(Self::new(schema, &ids, parts.last()?.data_type())?)))
            }
            DataType::List(element) => {
                let tuples =
                    nodes.iter().flat_map(|node| node.schemas("items").iter().chain(node.schemas("prefixItems")));
                let ids: Vec<NodeId> = single("items").chain(tuples.copied()).collect();
                Some(Self::List(Box::new(Self::new(schema, &ids, element.data_type())?)))
            }
            DataType::Utf8 | DataType::Utf8View => {
                let types = if ids.is_empty() { JsonTypes::ANY } else { schema.admitted_types(ids) };
                types.has_strings_and_others().then(|| Self::FreeForm(types, ids.to_vec()))
            }
            _ => {
                let has_values =
                    |node: &&&Node| node.connect_type().is_some() || node.types().any(|name| name != "null");
                let mut encodings = nodes.iter().filter(has_values).map(|node| encoding(node, data_type));
                let first = encodings.next()??;
                encodings.all(|other| other == Some(first)).then_some(Self::Encoded(first))
            }
        }
    }

    /// Returns whether any part is [`Notation::FreeForm`].
    pub(super) fn has_free_form(&self) -> bool {
        match self {
            Self::Encoded(_) => false,
            Self::FreeForm(..) => true,
            Self::Row(fields) => fields.iter().any(|(_, _, field)| field.has_free_form()),
            Self::Map(inner) | Self::List(inner) => inner.has_free_form(),
        }
    }

    /// Makes the columns of a row expect the logical types.
    pub(super) fn configure_row(&self, columns: &mut Columns) {
        let Self::Row(fields) = self else { return };
        for (index, _, field) in fields {
            columns.all.get_mut(*index).into_iter().for_each(|column| field.configure(column));
        }
    }

    /// Makes a column expect the logical types.
    pub(super) fn configure(&self, column: &mut Column) {
        match (self, &mut column.values) {
            (Self::Encoded(encoding), _) => column.expect(*encoding),
            (Self::Row(_), Values::Rows(columns)) => self.configure_row(columns),
            (Self::Map(inner), Values::Maps(entries, _)) => inner.configure(&mut entries[1]),
            (Self::List(inner), Values::Lists(elements, _)) => inner.configure(elements),
            _ => {}
        }
    }

    /// Returns the record with a second pair of quotes around each free-form string that looks like JSON, or `None` if it has no
    /// such string. A malformed record also gives `None`, because the decoder reports it.
    pub(super) fn quote(&self, record: &str) -> Option<String> {
        let mut cursor = Cursor::new(record);
        let mut found = Vec::new();
        let mut buffer = String::new();
        if matches!(self, Self::Row(_)) && cursor.peek() == Some(b'[') {
            self.find_in_elements(&mut cursor, &mut buffer, &mut found).ok()?;
        } else {
            self.find(&mut cursor, &mut buffer, &mut found).ok()?;
        }
        if found.is_empty() {
            return None;
        }
        let mut quoted = String::new();
        let mut copied = Cursor::new(record);
        for (start, end) in found {
            quoted.push_str(start.since(copied));
            quoted.push_str(&Json::String(end.since(start).to_owned()).to_string());
            copied = end;
        }
        quoted.push_str(&record[record.len() - copied.rest().len()..]);
        Some(quoted)
    }

    /// Passes a value, and appends the start and the end of each string in it that needs quotes.
    fn find<'a>(&self, cursor: &mut Cursor<'a>, buffer: &mut String, found: &mut Spans<'a>) -> Result<(), DecodeError> {
        match (self, cursor.peek()) {
            (Self::FreeForm(types, _), Some(b'"')) => {
                let start = *cursor;
                if contained_json(*types, cursor.string(buffer)?).is_some() {
                    found.push((start, *cursor));
                }
            }
            (Self::Row(_) | Self::Map(_), Some(b'{')) => {
                cursor.pass();
                while let Some(name) = cursor.name(buffer)? {
                    match self.of_member(name) {
                        Some(member) => member.find(cursor, buffer, found)?,
                        None => cursor.pass_value()?,
                    }
                }
            }
            (Self::List(inner), Some(b'[')) => inner.find_in_elements(cursor, buffer, found)?,
            _ => cursor.pass_value()?,
        }
        Ok(())
    }

    fn find_in_elements<'a>(
        &self,
        cursor: &mut Cursor<'a>,
        buffer: &mut String,
        found: &mut Spans<'a>,
    ) -> Result<(), DecodeError> {
        cursor.pass();
        while cursor.has_element()? {
            self.find(cursor, buffer, found)?;
        }
        Ok(())
    }

    /// Replaces each free-form string by the JSON that it contains, if the schema accepts that. Returns whether any was replaced.
    pub(super) fn unquote(&self, validator: &Validator, value: &mut Json) -> bool {
        let mut has_changed = false;
        match (self, &mut *value) {
            (Self::FreeForm(types, ids), Json::String(text)) => {
                let is_accepted =
                    |json: &Json| ids.is_empty() || ids.iter().any(|id| validator.check(*id, json).is_ok());
                if let Some(json) = contained_json(*types, text).filter(is_accepted) {
                    *value = json;
                    has_changed = true;
                }
            }
            (_, Json::Object(members)) => {
                for (name, member) in members {
                    has_changed |= self.of_member(name).is_some_and(|notation| notation.unquote(validator, member));
                }
            }
            (Self::List(inner), Json::Array(elements)) => {
                for element in elements {
                    has_changed |= inner.unquote(validator, element);
                }
            }
            _ => {}
        }
        has_changed
    }

    fn of_member(&self, name: &str) -> Option<&Self> {
        match self {
            Self::Row(fields) => fields.iter().find(|(_, known, _)| known == name).map(|(_, _, field)| field),
            Self::Map(inner) => Some(inner),
            _ => None,
        }
    }
}

/// The starts and ends of parts of a record.
type Spans<'a> = Vec<(Cursor<'a>, Cursor<'a>)>;

/// Parses a string that is JSON of one of the types. The word `null` stays a string, because SQL has its own NULL.
fn contained_json(types: JsonTypes, text: &str) -> Option<Json> {
    Json::parse(text).ok().filter(|json| types.admits(json))
}

/// Returns the encoding of a logical type, unless the column takes the value as it is written.
fn encoding(node: &Node, data_type: &DataType) -> Option<ValueEncoding> {
    let per_day = match node.connect_type()? {
        ConnectType::Decimal => {
            return decimal_scale(node).filter(|_| data_type.is_numeric()).map(ValueEncoding::Unscaled);
        }
        ConnectType::Date => Some(1),
        ConnectType::Time | ConnectType::Timestamp => Some(SECONDS_A_DAY * 1000),
    };
    types::is_temporal(data_type).then_some(ValueEncoding::Counting(Units {
        date: per_day,
        time: per_day,
        timestamp: per_day,
    }))
}
