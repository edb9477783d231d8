//! Functions that write SQL values as JSON: JSON_STRING, JSON_OBJECT, JSON_ARRAY, JSON_QUOTE and JSON_UNQUOTE.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, StringArray, make_array};
use arrow::datatypes::{DataType, Field, FieldRef, Int64Type};
use arrow::error::ArrowError;
use arrow::json::writer::{Encoder, EncoderFactory, EncoderOptions, NullableEncoder, make_encoder};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;

use super::value::{by_name, write_document, write_number, write_text, write_valid};
use crate::calendar;
use crate::definition::{Arguments, Definition, Fails, Nulls, Param, Returns, Signature, Text};
use crate::scalar::lists::{Lists, element_of};
use crate::scalar::temporal::{column, constant_text, function};
use crate::scalar::write::{TextWriter, texts};
use crate::time::Local;

const STRING: Returns = Returns::Always(DataType::Utf8);
const TEXT: &[Param] = &[Param::Text];
const TEXT_OF_TEXTS: Returns =
    Returns::Computed(|types| (*element_of(types.first()?)? == DataType::Utf8).then_some(DataType::Utf8));

/// Defines an object or array constructor. Its arguments are the ON NULL behavior and then, for each member, its name
/// (objects only), its value, and whether the value is already JSON.
const fn members(name: &'static str, eval: crate::definition::Eval) -> Definition {
    let signature = Signature { params: &[Param::Any], required: 1, variadic: true, returns: STRING };
    Definition { name, aliases: &[], signature, nulls: Nulls::Never, volatile: false, fails: Fails::Maybe, eval }
}

const fn written(name: &'static str, eval: crate::definition::Eval) -> Definition {
    let returns = Returns::Computed(|types| has_json(types.first()?).then_some(DataType::Utf8));
    function(name, &[Param::Any], 1, returns, Nulls::Propagate, eval)
}

pub(in crate::scalar) const FUNCTIONS: &[Definition] = &[
    written("$json_text", |arguments| json_string(arguments, &as_flink())),
    members("$json_members", |arguments| build(arguments, true, &as_flink())),
    members("$json_elements", |arguments| build(arguments, false, &as_flink())),
    // Kept for jobs from earlier releases. These versions write numbers in Arrow's format.
    written("json_string", |arguments| json_string(arguments, &plain())),
    members("$json_object", |arguments| build(arguments, true, &plain())),
    members("$json_array", |arguments| build(arguments, false, &plain())),
    function("$json_document", TEXT, 1, STRING, Nulls::Propagate, json_document),
    function("$json_gathered", &[Param::Any], 1, TEXT_OF_TEXTS, Nulls::Propagate, json_gathered).never_fails(),
    function("json_quote", TEXT, 1, STRING, Nulls::Propagate, |arguments| {
        let text = arguments.text(0)?;
        texts(arguments, |row, out| {
            let start = out.len();
            write_text(text.get(row)?, out);
            if let Some(first) = out[start..].bytes().position(|byte| byte == b'/' || !byte.is_ascii()) {
                let quoted = out.split_off(start + first);
                quoted.chars().for_each(|character| quote(character, out));
            }
            Some(())
        })
    })
    .never_fails(),
    function("json_unquote", TEXT, 1, STRING, Nulls::Propagate, |arguments| {
        let text = arguments.text(0)?;
        texts(arguments, |row, out| {
            let text = text.get(row)?;
            match unquoted(text) {
                Some(unquoted) => out.push_str(&unquoted),
                None => out.push_str(text),
            }
            Some(())
        })
    })
    .never_fails(),
];

/// Unescapes the content between the enclosing quotes. Returns `None` unless `text` is enclosed in quotes and starts
/// with a valid JSON string. As in Flink, the content may contain unescaped quotes.
fn unquoted(text: &str) -> Option<String> {
    let within = text.strip_prefix('"')?.strip_suffix('"')?;
    serde_json::Deserializer::from_str(text).into_iter::<String>().next()?.ok()?;
    let mut quoted = String::with_capacity(text.len() + 2);
    let mut escaped = false;
    quoted.push('"');
    for character in within.chars() {
        if character == '"' && !escaped {
            quoted.push('\\');
        }
        escaped = character == '\\' && !escaped;
        quoted.push(character);
    }
    quoted.push('"');
    serde_json::from_str(&quoted).ok()
}

/// Appends a character for JSON_QUOTE, which escapes slashes and non-ASCII characters.
fn quote(character: char, out: &mut String) {
    match character {
        '/' => out.push_str("\\/"),
        ascii if ascii.is_ascii() => out.push(ascii),
        other => other.encode_utf16(&mut [0; 2]).iter().for_each(|unit| out.push_str(&format!("\\u{unit:04x}"))),
    }
}

/// Returns whether values of this type can be written as JSON.
fn has_json(data_type: &DataType) -> bool {
    match data_type {
        DataType::Struct(fields) => fields.iter().all(|field| has_json(field.data_type())),
        DataType::List(element) => has_json(element.data_type()),
        DataType::Map(entries, _) => match entries.data_type() {
            DataType::Struct(fields) if fields.len() == 2 => {
                *fields[0].data_type() == DataType::Utf8 && has_json(fields[1].data_type())
            }
            _ => false,
        },
        DataType::Null | DataType::Duration(_) | DataType::Interval(_) => false,
        _ => true,
    }
}

fn plain() -> EncoderOptions {
    EncoderOptions::default().with_explicit_nulls(true)
}

fn as_flink() -> EncoderOptions {
    plain().with_encoder_factory(Arc::new(AsFlink))
}

/// An encoder factory that writes numbers like Java's BigDecimal, timestamps with only their significant fractional
/// digits, and bytes in base64.
#[derive(Debug)]
struct AsFlink;

impl EncoderFactory for AsFlink {
    fn make_default_encoder<'a>(
        &self,
        _: &'a FieldRef,
        array: &'a dyn Array,
        _: &'a EncoderOptions,
    ) -> std::result::Result<Option<NullableEncoder<'a>>, ArrowError> {
        let encoder: Box<dyn Encoder> = match array.data_type() {
            DataType::Float32 | DataType::Float64 | DataType::Decimal128(..) => {
                let texts = crate::scalar::cast::cast(&make_array(array.to_data()), &DataType::Utf8, false)?;
                Box::new(Numbers(texts.as_string::<i32>().clone()))
            }
            DataType::Timestamp(unit, zone) => {
                let counts = arrow::compute::cast(&make_array(array.to_data()), &DataType::Int64)?;
                let text = |count: i64| {
                    let mut text = String::with_capacity(24);
                    Local::from_unit(count, *unit).write(0, &mut text);
                    text.replacen(' ', "T", 1) + if zone.is_some() { "Z" } else { "" }
                };
                Box::new(Texts(counts.as_primitive::<Int64Type>().iter().map(|count| count.map(text)).collect()))
            }
            DataType::Binary => {
                let bytes = array.as_binary::<i32>().iter();
                Box::new(Texts(bytes.map(|bytes| bytes.map(|bytes| STANDARD.encode(bytes))).collect()))
            }
            _ => return Ok(None),
        };
        Ok(Some(NullableEncoder::new(encoder, array.nulls().cloned())))
    }
}

struct Numbers(StringArray);

impl Encoder for Numbers {
    fn encode(&mut self, row: usize, out: &mut Vec<u8>) {
        let text = self.0.value(row);
        let mut written = String::new();
        match text.ends_with(|last: char| last.is_ascii_digit()) {
            true => write_number(text, &mut written),
            // NaN and Infinity are not valid JSON numbers.
            false => write_text(text, &mut written),
        }
        out.extend_from_slice(written.as_bytes());
    }
}

struct Texts(StringArray);

impl Encoder for Texts {
    fn encode(&mut self, row: usize, out: &mut Vec<u8>) {
        let mut written = String::new();
        write_text(self.0.value(row), &mut written);
        out.extend_from_slice(written.as_bytes());
    }
}

/// Evaluates `JSON(string)`, which validates and normalizes a JSON string for embedding in an object or array.
fn json_document(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let text = arguments.text(0)?;
    let mut wrong = None;
    let written = texts(arguments, |row, out| {
        let text = text.get(row)?;
        if write_document(text, out).is_none() {
            wrong = Some(text.to_owned());
        }
        Some(())
    })?;
    match wrong {
        Some(text) => exec_err!("JSON('{text}') is not valid JSON"),
        None => Ok(written),
    }
}

/// Builds an object from an array of serialized `"name":value` members, skipping NULL elements. If a name repeats, the
/// last member wins.
fn json_gathered(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let lists = Lists::new(arguments, 0)?;
    let members = lists.elements().as_string::<i32>();
    let mut newest = BTreeMap::new();
    texts(arguments, |row, out| {
        newest.clear();
        for member in lists.get(row)?.filter(|index| members.is_valid(*index)).map(|index| members.value(index)) {
            newest.insert(name_of(member), member);
        }
        for (index, member) in newest.values().enumerate() {
            out.push(if index == 0 { '{' } else { ',' });
            out.push_str(member);
        }
        out.push_str(if newest.is_empty() { "{}" } else { "}" });
        Some(())
    })
}

/// Returns the name of a serialized member, with its opening quote and up to the next unescaped quote.
fn name_of(member: &str) -> &str {
    let mut escaped = false;
    let end = member.bytes().skip(1).position(|byte| {
        let ends = byte == b'"' && !escaped;
        escaped = byte == b'\\' && !escaped;
        ends
    });
    end.map_or(member, |end| &member[..=end])
}

/// A column whose values are written as JSON.
struct Values<'a> {
    encoder: NullableEncoder<'a>,
    scratch: Vec<u8>,
    /// Whether the values may contain objects, whose members must be sorted.
    has_members: bool,
}

impl<'a> Values<'a> {
    fn new(field: &'a FieldRef, array: &'a dyn Array, options: &'a EncoderOptions) -> Result<Self> {
        if !has_json(array.data_type()) {
            return exec_err!("{} cannot be written as JSON", crate::types::name(array.data_type()));
        }
        // Check first, because the encoder would write the error message as the value.
        calendar::check(array)?;
        let has_members = array.data_type().is_nested();
        Ok(Self { encoder: make_encoder(field, array, options)?, scratch: Vec::new(), has_members })
    }

    /// Appends the value at `row` as JSON. Returns `None` if it is null.
    fn write(&mut self, row: usize, out: &mut String) -> Option<()> {
        if self.encoder.is_null(row) {
            return None;
        }
        self.scratch.clear();
        self.encoder.encode(row, &mut self.scratch);
        let text = std::str::from_utf8(&self.scratch).ok()?;
        match self.has_members {
            true => {
                write_valid(text, out)?;
            }
            false => out.push_str(text),
        }
        Some(())
    }
}

fn json_string(arguments: &Arguments<'_>, options: &EncoderOptions) -> Result<ColumnarValue> {
    let value = column(arguments, 0)?;
    let field = Arc::new(Field::new("value", value.data_type().clone(), true));
    let mut values = Values::new(&field, value.as_ref(), options)?;
    texts(arguments, |row, out| values.write(row, out))
}

/// The value of a member or element: either a SQL value, or JSON produced by another function.
enum Member<'a> {
    Sql(Values<'a>),
    Json(Text<'a>),
}

fn build(arguments: &Arguments<'_>, object: bool, options: &EncoderOptions) -> Result<ColumnarValue> {
    let keep_nulls = constant_text(arguments, 0)? == "NULL";
    let width = if object { 3 } else { 2 };
    let count = (arguments.values.len() - 1) / width;
    let at = |member: usize, part: usize| 1 + member * width + part;
    let columns =
        (0..count).map(|member| column(arguments, at(member, width - 2))).collect::<Result<Vec<ArrayRef>>>()?;
    let field = |column: &ArrayRef| Arc::new(Field::new("value", column.data_type().clone(), true));
    let fields: Vec<FieldRef> = columns.iter().map(field).collect();
    let mut members = Vec::with_capacity(count);
    for member in 0..count {
        let name = if object { arguments.text(at(member, 0))? } else { Text::Constant(None) };
        let is_json = constant_text(arguments, at(member, width - 1))? == "JSON";
        members.push((
            name,
            match is_json {
                true => Member::Json(arguments.text(at(member, width - 2))?),
                false => Member::Sql(Values::new(&fields[member], columns[member].as_ref(), options)?),
            },
        ));
    }
    let rows = arguments.rows_to_compute();
    let mut writer = TextWriter::with_capacity(rows, rows * 32);
    if object {
        // Sort the members by name, as Flink does. Names are constants.
        let name =
            |name: &Text<'_>| if let Text::Constant(Some(name)) = name { name.to_string() } else { String::new() };
        members.sort_by(|(left, _), (right, _)| by_name(&name(left), &name(right)));
    }
    for row in 0..rows {
        writer.write(|out| {
            out.push(if object { '{' } else { '[' });
            write_members(&mut members, row, keep_nulls, out);
            out.push(if object { '}' } else { ']' });
            Some(())
        });
    }
    arguments.finish(writer.finish()?)
}

/// Appends the members without the enclosing brackets. Members with the same name are adjacent, and the last one wins.
fn write_members(members: &mut [(Text<'_>, Member<'_>)], row: usize, keep_nulls: bool, out: &mut String) {
    let empty = out.len();
    let mut before: Option<(&str, usize)> = None;
    for (name, member) in members {
        let start = out.len();
        if start > empty {
            out.push(',');
        }
        let name = name.get(row);
        if let Some(name) = name {
            write_text(name, out);
            out.push(':');
        }
        let written = match member {
            Member::Sql(values) => values.write(row, out),
            Member::Json(text) => text.get(row).map(|text| out.push_str(text)),
        };
        match written {
            Some(()) => {}
            None if keep_nulls => out.push_str("null"),
            None => {
                out.truncate(start);
                continue;
            }
        }
        match (before, name) {
            (Some((known, place)), Some(name)) if known == name => {
                // If this member becomes the first, also remove its leading comma.
                let until = if place == empty { start + 1 } else { start };
                out.replace_range(place..until, "");
            }
            (_, Some(name)) => before = Some((name, start)),
            (_, None) => {}
        }
    }
}
