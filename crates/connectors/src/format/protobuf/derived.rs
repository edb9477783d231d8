//! Derives a Protobuf schema from a table's columns, or adds them to the latest schema of a subject.
//!
//! Invariant: a new version keeps every message and field of the previous one, and never uses a reserved number. Otherwise,
//! consumers would misread the values.

use std::collections::{BTreeMap, BTreeSet};

use arrow_schema::{DataType, Field, FieldRef, Fields};
use prost_reflect::{FieldDescriptor, FileDescriptor, MessageDescriptor, Syntax};
use weir_formats::protobuf::{Addition, WellKnown, with_additions};
use weir_functions::time::per_second;
use weir_functions::types;
use weir_types::{Code, Error, Result};

use super::schema;

const DEFAULT_NAME: &str = "Record";
/// The numbers that Protobuf reserves for itself.
const INTERNAL_NUMBERS: std::ops::Range<u32> = 19_000..20_000;

/// Returns a file whose only message has the name `class`, and a field for each column.
///
/// # Errors
/// `UNSUPPORTED`, naming the column that Protobuf cannot represent.
pub(super) fn file(columns: &Fields, class: Option<&str>) -> Result<FileDescriptor> {
    let full_name = class.unwrap_or(DEFAULT_NAME);
    let (package, name) = full_name.rsplit_once('.').unwrap_or(("", full_name));
    let mut target = TargetFile { syntax: Syntax::Proto3, imports: BTreeSet::new() };
    let message = message(name, columns, &mut target)?;
    let package = if package.is_empty() { String::new() } else { format!("package {package};") };
    let imports: Vec<String> = target.imports.iter().map(|file| format!("import '{file}';")).collect();
    let refused = || Error::new(Code::Unsupported, "no Protobuf schema can be derived from the table");
    let pool = schema::inline(&format!("syntax = 'proto3'; {package} {} {message}", imports.concat()))
        .map_err(|error| refused().with_detail(error).with_hint("Give the schema in 'proto-registry.schema'."))?;
    pool.files().last().ok_or_else(refused)
}

/// Returns the registered `schema` with a field for each column that its `message` lacks, or `None` if it lacks none.
///
/// # Errors
/// `UNSUPPORTED` if a field cannot be added.
pub(super) fn evolved(schema: &str, message: &MessageDescriptor, columns: &Fields) -> Result<Option<String>> {
    let mut missing = MissingFields::new();
    find_missing(message, columns, &mut missing);
    if missing.is_empty() {
        return Ok(None);
    }
    let file = message.parent_file();
    let mut target = TargetFile { syntax: file.syntax(), imports: BTreeSet::new() };
    let mut additions = Vec::new();
    for (message, columns) in missing.into_values() {
        for name in columns.iter().map(|column| column.name()) {
            if message.parent_file() != file {
                return Err(cannot_evolve(format!("the imported message {} has no field {name}", message.full_name())));
            }
            if message.reserved_names().any(|reserved| reserved == name) {
                return Err(cannot_evolve(format!("message {} reserves the name {name}", message.full_name())));
            }
        }
        let declarations = declarations(&columns, Some(&message), &mut target)?;
        additions.push(Addition { message, declarations });
    }
    with_additions(schema, &additions, &target.imports).map(Some).map_err(cannot_evolve)
}

/// Returns the error for new columns that cannot become fields of the latest schema.
pub(super) fn cannot_evolve(reason: String) -> Error {
    Error::new(Code::Unsupported, "the table's new columns cannot be added to the latest schema of the subject")
        .with_detail(reason)
        .with_hint("Rename or remove these columns, or register a version that has them.")
}

/// The columns that each message lacks, by its full name.
type MissingFields = BTreeMap<String, (MessageDescriptor, Vec<FieldRef>)>;

fn find_missing(message: &MessageDescriptor, columns: &Fields, missing: &mut MissingFields) {
    for column in columns {
        if let Some(field) = message.get_field_by_name(column.name()) {
            find_missing_within(&field, column.data_type(), missing);
            continue;
        }
        let (_, added) = missing.entry(message.full_name().to_owned()).or_insert_with(|| (message.clone(), Vec::new()));
        // Several ROW columns may have the same message type.
        if added.iter().all(|known| known.name() != column.name()) {
            added.push(column.clone());
        }
    }
}

fn find_missing_within(field: &FieldDescriptor, column: &DataType, missing: &mut MissingFields) {
    match (field.kind().as_message(), column) {
        (Some(_), DataType::List(element)) => find_missing_within(field, element.data_type(), missing),
        (Some(entry), DataType::Map(entries, _)) if field.is_map() => {
            if let DataType::Struct(parts) = entries.data_type()
                && let Some(values) = parts.last()
            {
                find_missing_within(&entry.map_entry_value_field(), values.data_type(), missing);
            }
        }
        (Some(message), DataType::Struct(fields)) if !field.is_map() && WellKnown::of(message).is_none() => {
            find_missing(message, fields, missing);
        }
        _ => {}
    }
}

/// The file for which fields are declared.
struct TargetFile {
    syntax: Syntax,
    /// The files that the fields need.
    imports: BTreeSet<&'static str>,
}

fn message(name: &str, columns: &Fields, target: &mut TargetFile) -> Result<String> {
    Ok(format!("message {name} {{ {} }}", declarations(columns, None, target)?.join(" ")))
}

/// Returns a field for each column, and the messages that these need. The numbers follow those of `existing`.
fn declarations(
    columns: &[FieldRef],
    existing: Option<&MessageDescriptor>,
    target: &mut TargetFile,
) -> Result<Vec<String>> {
    let mut reserved = vec![INTERNAL_NUMBERS];
    let mut next = 1;
    if let Some(existing) = existing {
        reserved.extend(existing.reserved_ranges().chain(existing.extension_ranges()));
        next += existing.fields().map(|field| field.number()).max().unwrap_or(0);
    }
    let mut body = Vec::new();
    for column in columns {
        let name = column.name();
        let is_name = name.chars().all(|next| next.is_ascii_alphanumeric() || next == '_');
        if !is_name || !name.starts_with(|first: char| !first.is_ascii_digit()) {
            return Err(Error::new(
                Code::Unsupported,
                format!("column name '{name}' is not a valid Protobuf field name"),
            )
            .with_hint("Rename the column. Protobuf names consist of ASCII letters, digits and underscores."));
        }
        while let Some(range) = reserved.iter().find(|range| range.contains(&next)) {
            next = range.end;
        }
        let mut field = FieldType { column, target, declarations: &mut body, options: String::new() };
        let declared = field.declared()?;
        let options = field.options;
        body.push(format!("{declared} {name} = {next}{options};"));
        next = next.saturating_add(1);
    }
    Ok(body)
}

/// The state of converting the type of one column.
struct FieldType<'a> {
    column: &'a Field,
    target: &'a mut TargetFile,
    /// The body of the enclosing message, which receives nested messages.
    declarations: &'a mut Vec<String>,
    options: String,
}

impl FieldType<'_> {
    /// Returns the label and the type.
    fn declared(&mut self) -> Result<String> {
        Ok(match self.column.data_type() {
            DataType::List(element) => format!("repeated {}", self.value(element.data_type())?),
            DataType::Map(entries, _) => match entries.data_type() {
                DataType::Struct(parts) if parts.len() == 2 && is_key(parts[0].data_type()) => {
                    format!("map<{}, {}>", self.value(parts[0].data_type())?, self.value(parts[1].data_type())?)
                }
                _ => return Err(self.unsupported("Map keys must be strings, integers or booleans.")),
            },
            other => {
                let value = self.value(other)?;
                // In `proto3`, a message can be absent without a label.
                let is_message = value.starts_with('.') || matches!(other, DataType::Struct(_));
                let is_optional = self.target.syntax == Syntax::Proto2 || (self.column.is_nullable() && !is_message);
                if is_optional { format!("optional {value}") } else { value }
            }
        })
    }

    fn value(&mut self, data_type: &DataType) -> Result<String> {
        let name = match data_type {
            DataType::Boolean => "bool",
            DataType::Int8 | DataType::Int16 | DataType::Int32 => "int32",
            DataType::Int64 => "int64",
            DataType::Float32 => "float",
            DataType::Float64 => "double",
            DataType::Utf8 | DataType::Utf8View => "string",
            DataType::Binary => "bytes",
            DataType::Date32 => {
                self.target.imports.insert("google/type/date.proto");
                ".google.type.Date"
            }
            DataType::Time32(unit) | DataType::Time64(unit) => {
                self.import("google/type/timeofday.proto", &[("flink.precision", per_second(*unit).ilog10().into())]);
                ".google.type.TimeOfDay"
            }
            DataType::Timestamp(unit, _) => {
                self.import(
                    "google/protobuf/timestamp.proto",
                    &[("flink.precision", per_second(*unit).ilog10().into())],
                );
                ".google.protobuf.Timestamp"
            }
            DataType::Decimal128(precision, scale) => {
                self.import(
                    "confluent/type/decimal.proto",
                    &[("precision", (*precision).into()), ("scale", (*scale).into())],
                );
                ".confluent.type.Decimal"
            }
            DataType::Struct(fields) => {
                let name = format!("{}_Row", self.column.name());
                self.declarations.push(message(&name, fields, self.target)?);
                return Ok(name);
            }
            DataType::List(_) | DataType::Map(..) => {
                return Err(self.unsupported("Wrap the inner ARRAY or MAP in a ROW."));
            }
            _ => return Err(self.unsupported("CAST it to STRING.")),
        };
        Ok(name.to_owned())
    }

    /// Imports the file of a type, and records the parameters from which a table can restore the column's type.
    fn import(&mut self, file: &'static str, parameters: &[(&str, i64)]) {
        self.target.imports.extend([file, "confluent/meta.proto"]);
        let entries: Vec<String> =
            parameters.iter().map(|(key, value)| format!(r#"{{ key: "{key}", value: "{value}" }}"#)).collect();
        self.options = format!(" [(confluent.field_meta) = {{ params: [{}] }}]", entries.join(", "));
    }

    fn unsupported(&self, hint: &str) -> Error {
        let what = format!(
            "Protobuf does not support type {} (column '{}')",
            types::name(self.column.data_type()),
            self.column.name()
        );
        Error::new(Code::Unsupported, what).with_hint(hint)
    }
}

fn is_key(data_type: &DataType) -> bool {
    data_type.is_signed_integer() || matches!(data_type, DataType::Boolean | DataType::Utf8 | DataType::Utf8View)
}
