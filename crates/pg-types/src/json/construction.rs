//! Builds JSON from values of other types.
//!
//! Every function writes the text of its `json` form, with PostgreSQL's spacing. The `jsonb` form parses that text.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::invalid_argument;
use super::value::{Json, write_string};
use crate::params::{BOOL, JSON, JSONB, TEXT_ARRAY};
use crate::{Accumulator, Array, Call, Context, Datum, Dimension, Error, Param, Registry, Result, Scalar, SqlState};
use crate::{Body, Function, Type, check_size, io, time};

const DUPLICATE_KEY: SqlState = SqlState("22030");

/// The rules for the elements of an array or the members of an object.
#[derive(Clone, Copy, Debug, Default)]
pub struct Members {
    /// Whether those whose value is NULL are left out.
    pub skips_nulls: bool,
    /// Whether a repeated key is an error, even that of a member which is left out.
    pub has_unique_keys: bool,
}

impl Members {
    /// Returns whether an object omits the member whose value is the argument at `index`. A `jsonb` object does not tell JSON's
    /// `null` from NULL.
    fn omits(self, call: &Call<'_>, index: usize) -> bool {
        let is_json_null = match call.get(index) {
            Datum::Jsonb(json) => matches!(**json, Json::Null),
            Datum::Text(text) => *call.type_of(index) == Type::JSON && text.trim_ascii() == "null",
            _ => false,
        };
        self.skips_nulls && (call.get(index).is_null() || (is_json_null && *call.result_type == Type::JSONB))
    }
}

pub(super) fn register(registry: &mut Registry) {
    for (prefix, json) in [("json", JSON), ("jsonb", JSONB)] {
        registry.scalar(&format!("to_{prefix}"), &[Param::AnyElement], json, convert);
        for parameters in [&[][..], &[Param::Any]] {
            registry
                .scalar(&format!("{prefix}_build_array"), parameters, json, |call| {
                    build_array(call, Members::default())
                })
                .accepts_nulls()
                .is_variadic = !parameters.is_empty();
            registry
                .scalar(&format!("{prefix}_build_object"), parameters, json, |call| {
                    build_object(call, Members::default())
                })
                .accepts_nulls()
                .is_variadic = !parameters.is_empty();
        }
        registry.scalar(&format!("{prefix}_object"), &[TEXT_ARRAY], json, object_from_pairs);
        registry.scalar(&format!("{prefix}_object"), &[TEXT_ARRAY; 2], json, object_from_columns);
        for (name, parameters, brackets) in [
            ("agg", &[Param::AnyElement][..], ["[", "]"]),
            ("agg_strict", &[Param::AnyElement], ["[", "]"]),
            ("object_agg", &[Param::Any; 2], ["{ ", " }"]),
            ("object_agg_strict", &[Param::Any; 2], ["{ ", " }"]),
            ("object_agg_unique", &[Param::Any; 2], ["{ ", " }"]),
            ("object_agg_unique_strict", &[Param::Any; 2], ["{ ", " }"]),
        ] {
            let members = Members { skips_nulls: name.ends_with("strict"), has_unique_keys: name.contains("unique") };
            let create =
                move || Box::new(Collection { brackets, members, ..Collection::default() }) as Box<dyn Accumulator>;
            registry.aggregate(&format!("{prefix}_{name}"), parameters, json, create).accepts_nulls();
        }
    }
    for (name, operand) in [("row_to_json", Param::Record), ("array_to_json", Param::AnyArray)] {
        registry.scalar(name, &[operand], JSON, convert);
        registry.scalar(name, &[operand, BOOL], JSON, convert);
    }
}

/// Returns the function for `JSON_ARRAY`, whose result is `json` or `jsonb`.
pub fn array_constructor(members: Members) -> Arc<Function> {
    constructor("json_array", members, build_array)
}

/// Returns the function for `JSON_OBJECT`, whose arguments are keys and values in turn.
pub fn object_constructor(members: Members) -> Arc<Function> {
    constructor("json_object", members, build_object)
}

fn constructor(name: &str, members: Members, build: fn(&Call<'_>, Members) -> Result<Datum>) -> Arc<Function> {
    let body = Body::Scalar(Arc::new(move |call| build(call, members)));
    Arc::new(Function {
        is_strict: false,
        ..Function::new(&format!("{name} {members:?}"), &[Param::Any], Param::Any, body)
    })
}

/// Returns the text of `to_json` for a value, or `null` for NULL. A map is written as an object.
pub fn to_json_text(value: &Datum, data_type: &Type, context: &Context) -> Result<String> {
    let mut text = String::new();
    Writer { text: &mut text, context }.value(value, data_type)?;
    Ok(text)
}

struct Writer<'a> {
    text: &'a mut String,
    context: &'a Context,
}

impl Writer<'_> {
    /// Writes `count` parts between brackets.
    fn list(
        &mut self,
        [opening, separator, closing]: [&str; 3],
        count: usize,
        write_part: &dyn Fn(&mut Self, usize) -> Result<()>,
    ) -> Result<()> {
        self.text.push_str(opening);
        for index in 0..count {
            if index > 0 {
                self.text.push_str(separator);
            }
            write_part(self, index)?;
        }
        self.text.push_str(closing);
        Ok(())
    }

    fn value(&mut self, value: &Datum, data_type: &Type) -> Result<()> {
        self.separated_value(value, data_type, ",")
    }

    /// Writes a value, with a separator between its outermost parts.
    fn separated_value(&mut self, value: &Datum, data_type: &Type, separator: &str) -> Result<()> {
        match (value, data_type, data_type.element()) {
            (Datum::Array(array), _, Some(element_type)) => {
                self.array(&array.elements, &array.dimensions, element_type, separator)?;
            }
            (Datum::Array(map), Type::Map(key_type, value_type), _) => {
                self.list(["{", separator, "}"], map.elements.len(), &|writer, index| {
                    let Datum::Record(entry) = &map.elements[index] else { return Err(malformed_map()) };
                    let [key, value] = &entry[..] else { return Err(malformed_map()) };
                    writer.key(key, key_type, ":")?;
                    writer.value(value, value_type)
                })?;
            }
            (Datum::Record(values), Type::Record(fields), _) => {
                self.list(["{", separator, "}"], fields.len().min(values.len()), &|writer, index| {
                    write_string(&fields[index].name, writer.text);
                    writer.text.push(':');
                    writer.value(&values[index], &fields[index].data_type)
                })?;
            }
            _ => self.scalar(value, data_type),
        }
        check_size(self.text.len())
    }

    fn array(
        &mut self,
        elements: &[Datum],
        dimensions: &[Dimension],
        element_type: &Type,
        separator: &str,
    ) -> Result<()> {
        let count = dimensions.first().map_or(0, |outer| outer.length);
        self.list(["[", separator, "]"], count, &|writer, index| {
            if dimensions.len() == 1 {
                return writer.value(&elements[index], element_type);
            }
            let stride = elements.len() / count;
            writer.array(&elements[index * stride..][..stride], &dimensions[1..], element_type, ",")
        })
    }

    fn scalar(&mut self, value: &Datum, data_type: &Type) {
        use Scalar::{Char, Int2, Int4, Int8};
        let is_bare = match value {
            Datum::Null => return self.text.push_str("null"),
            Datum::Bool(value) => return Json::Bool(*value).write(None, self.text),
            Datum::Date(_) | Datum::Timestamp(_) => {
                return write_string(&time::to_json_text(value, data_type, self.context), self.text);
            }
            Datum::Text(_) if *data_type == Type::JSON => true,
            Datum::Text(string) if data_type.scalar() != Some(Char) => return write_string(string, self.text),
            Datum::Int(_) => matches!(data_type.scalar(), Some(Int2 | Int4 | Int8)),
            Datum::Float(number) => number.is_finite(),
            Datum::Numeric(number) => number.is_finite(),
            _ => *data_type == Type::JSONB,
        };
        if is_bare {
            io::output(value, data_type, self.context, self.text);
        } else {
            write_string(&io::to_text(value, data_type, self.context), self.text);
        }
    }

    /// Writes a value as a string, followed by a colon.
    fn key(&mut self, key: &Datum, data_type: &Type, colon: &str) -> Result<()> {
        let start = self.text.len();
        self.value(key, data_type)?;
        if !self.text[start..].starts_with('"') {
            let bare = self.text.split_off(start);
            write_string(&bare, self.text);
        }
        self.text.push_str(colon);
        Ok(())
    }

    /// Writes the argument at `index` as a key, and the next one as its value.
    fn member(&mut self, call: &Call<'_>, index: usize) -> Result<()> {
        check_key(call, index)?;
        self.key(call.get(index), call.type_of(index), " : ")?;
        self.value(call.get(index + 1), call.type_of(index + 1))
    }
}

fn check_key(call: &Call<'_>, index: usize) -> Result<()> {
    match call.get(index) {
        Datum::Null if *call.result_type == Type::JSONB => Err(invalid_argument("key must not be null")),
        Datum::Null => Err(null_key()),
        key if is_composite(key) || matches!(call.type_of(index).scalar(), Some(Scalar::Json | Scalar::Jsonb)) => {
            Err(invalid_argument("key value must be scalar, not array, composite, or json"))
        }
        _ => Ok(()),
    }
}

/// The keys of an object so far.
#[derive(Default)]
struct Keys {
    texts: BTreeSet<String>,
    repeated: Option<String>,
    size_bytes: usize,
}

impl Keys {
    /// Adds the argument at `index`. A repeated key is an error at once for `json`, and at the end for `jsonb`.
    fn add(&mut self, call: &Call<'_>, index: usize) -> Result<()> {
        check_key(call, index)?;
        let mut text = String::new();
        Writer { text: &mut text, context: call.context }.key(call.get(index), call.type_of(index), "")?;
        self.size_bytes += size_of::<String>() + text.capacity();
        let repeated = self.texts.replace(text);
        self.repeated = self.repeated.take().or(repeated);
        if *call.result_type == Type::JSONB { Ok(()) } else { self.check() }
    }

    fn check(&self) -> Result<()> {
        match &self.repeated {
            Some(key) => Err(DUPLICATE_KEY.error(format!("duplicate JSON object key value: {key}"))),
            None => Ok(()),
        }
    }
}

fn is_composite(value: &Datum) -> bool {
    matches!(value, Datum::Array(_) | Datum::Record(_))
}

fn malformed_map() -> Error {
    Error::internal("an entry of a map is not a key with a value")
}

fn null_key() -> Error {
    SqlState::NULL_VALUE_NOT_ALLOWED.error("null value not allowed for object key")
}

/// Returns what `write` writes, as a value of the call's result type.
fn build(call: &Call<'_>, write: &dyn Fn(&mut Writer<'_>) -> Result<()>) -> Result<Datum> {
    let mut text = String::new();
    write(&mut Writer { text: &mut text, context: call.context })?;
    Ok(if *call.result_type == Type::JSONB { Json::parse(&text)?.into() } else { text.into() })
}

fn convert(call: &Call<'_>) -> Result<Datum> {
    let separator = if matches!(call.get(1), Datum::Bool(true)) { ",\n " } else { "," };
    build(call, &|writer| writer.separated_value(call.get(0), call.type_of(0), separator))
}

fn build_array(call: &Call<'_>, members: Members) -> Result<Datum> {
    let is_kept = |index: &usize| !members.skips_nulls || !call.get(*index).is_null();
    let kept: Vec<usize> = (0..call.arguments.len()).filter(is_kept).collect();
    build(call, &|writer| {
        writer.list(["[", ", ", "]"], kept.len(), &|writer, index| {
            writer.value(call.get(kept[index]), call.type_of(kept[index]))
        })
    })
}

fn build_object(call: &Call<'_>, members: Members) -> Result<Datum> {
    if call.arguments.len() % 2 == 1 {
        return Err(invalid_argument("argument list must have even number of elements")
            .with_hint("The arguments must consist of alternating keys and values."));
    }
    let positions = (0..call.arguments.len()).step_by(2);
    if members.has_unique_keys {
        let mut keys = Keys::default();
        positions.clone().try_for_each(|index| keys.add(call, index))?;
        keys.check()?;
    }
    let kept: Vec<usize> = positions.filter(|index| !members.omits(call, index + 1)).collect();
    build(call, &|writer| writer.list(["{", ", ", "}"], kept.len(), &|writer, index| writer.member(call, kept[index])))
}

fn object_from_pairs(call: &Call<'_>) -> Result<Datum> {
    let Array { elements, dimensions } = call.array(0)?;
    if elements.len() % 2 == 1 || !matches!(dimensions[..], [] | [_] | [_, Dimension { length: 2, .. }]) {
        return Err(SqlState::ARRAY_SUBSCRIPT_ERROR.error("array must have two columns or an even number of elements"));
    }
    object_from_strings(call, &elements.chunks(2).map(|pair| (&pair[0], &pair[1])).collect::<Vec<_>>())
}

fn object_from_columns(call: &Call<'_>) -> Result<Datum> {
    let keys = call.array(0)?;
    let values = call.array(1)?;
    if keys.dimensions.len().max(values.dimensions.len()) > 1 || keys.elements.len() != values.elements.len() {
        return Err(SqlState::ARRAY_SUBSCRIPT_ERROR.error("mismatched array dimensions"));
    }
    object_from_strings(call, &keys.elements.iter().zip(&values.elements).collect::<Vec<_>>())
}

fn object_from_strings(call: &Call<'_>, members: &[(&Datum, &Datum)]) -> Result<Datum> {
    if members.iter().any(|(key, _)| key.is_null()) {
        return Err(null_key());
    }
    build(call, &|writer| {
        writer.list(["{", ", ", "}"], members.len(), &|writer, index| {
            writer.key(members[index].0, &Type::TEXT, " : ")?;
            writer.value(members[index].1, &Type::TEXT)
        })
    })
}

/// The state of an aggregate that collects one argument in an array, or two in an object.
#[derive(Default)]
struct Collection {
    brackets: [&'static str; 2],
    members: Members,
    keys: Keys,
    has_rows: bool,
    parts: String,
}

impl Accumulator for Collection {
    fn update(&mut self, call: &Call<'_>) -> Result<()> {
        self.has_rows = true;
        match call.arguments {
            [_, _] if self.members.has_unique_keys => self.keys.add(call, 0)?,
            [Datum::Null, _] => check_key(call, 0)?,
            _ => {}
        }
        match call.arguments {
            [Datum::Null] | [_, Datum::Null] if self.members.skips_nulls => return Ok(()),
            [_, _] if self.members.omits(call, 1) => return check_key(call, 0),
            _ => {}
        }
        if !self.parts.is_empty() {
            self.parts.push_str(if is_composite(call.get(0)) { ", \n " } else { ", " });
        }
        let mut writer = Writer { text: &mut self.parts, context: call.context };
        if let [element] = call.arguments { writer.value(element, call.type_of(0)) } else { writer.member(call, 0) }
    }

    fn finish(&mut self, call: &Call<'_>) -> Result<Datum> {
        self.keys.check()?;
        if !self.has_rows {
            return Ok(Datum::Null);
        }
        build(call, &|writer| {
            writer.text.extend([self.brackets[0], &self.parts, self.brackets[1]]);
            Ok(())
        })
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>() + self.parts.capacity() + self.keys.size_bytes
    }
}
