//! Adds fields to a schema of a registry, and leaves the rest of it as it is.
//!
//! The new version has the form of the previous one. Source text thus keeps its comments, and a registry that cannot compare
//! descriptors with source text can still check the compatibility.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::{MessageDescriptor, Syntax};
use protox::file::{ChainFileResolver, File};

use super::fields::{Content, fields, nested_messages};
use super::{Named, compile, editions};

const FILE_NAME: &str = "additions.proto";

// Field numbers in `descriptor.proto`.
const FILE_DEPENDENCIES: u32 = 3;
const FILE_MESSAGES: u32 = 4;
const FILE_SYNTAX: i32 = 12;
const MESSAGE_FIELDS: u32 = 2;
const MESSAGE_MESSAGES: u32 = 3;
const MESSAGE_ONEOFS: u32 = 8;
const FIELD_ONEOF_INDEX: u32 = 9;

/// The new members of one message.
pub struct Addition {
    /// A message of the schema's main file.
    pub message: MessageDescriptor,
    /// The source text of each field and nested message, in the syntax of that file.
    pub declarations: Vec<String>,
}

/// Returns a registered schema with more fields. `imports` are the built-in files that these need.
///
/// # Errors
/// The reason why the fields cannot be added.
pub fn with_additions(schema: &str, additions: &[Addition], imports: &BTreeSet<&str>) -> Result<String, String> {
    let Some(file) = additions.first().map(|addition| addition.message.parent_file()) else {
        return Ok(schema.to_owned());
    };
    let is_new = |name: &&str| file.dependencies().all(|known| known.name() != *name);
    let new_imports: Vec<&str> = imports.iter().copied().filter(is_new).collect();
    let Ok(mut descriptor) = STANDARD.decode(schema.trim()) else {
        return add_to_source(schema.trim_start_matches('\u{feff}'), additions, &new_imports);
    };
    for addition in additions {
        descriptor = append_at(&descriptor, addition.message.path(), &encoded_members(addition, imports)?);
    }
    new_imports.iter().for_each(|name| push_bytes(FILE_DEPENDENCIES, name.as_bytes(), &mut descriptor));
    Ok(STANDARD.encode(descriptor))
}

fn add_to_source(source: &str, additions: &[Addition], imports: &[&str]) -> Result<String, String> {
    if editions::parse(FILE_NAME, source).is_some() {
        return Err("the schema is written in an edition".to_owned());
    }
    let file = File::from_source(FILE_NAME, source).map_err(|error| error.to_string())?;
    // Returns the offset after the element at a path. A span ends with a line and a column, but omits a line that it starts in.
    let end_of = |path: &[i32]| {
        let locations = &file.file_descriptor_proto().source_code_info.as_ref()?.location;
        let span = &locations.iter().find(|location| location.path == path)?.span;
        let ([line, _, column] | [_, _, line, column]) = span[..] else { return None };
        let line_start: usize = source.split_inclusive('\n').take(line as usize).map(str::len).sum();
        Some(line_start + column as usize).filter(|end| source.is_char_boundary(*end))
    };
    let imports: Vec<String> = imports.iter().map(|name| format!("\nimport \"{name}\";")).collect();
    let mut insertions = vec![(end_of(&[FILE_SYNTAX]).unwrap_or(0), imports.concat())];
    for Addition { message, declarations } in additions {
        let body = end_of(message.path()).and_then(|end| source[..end].strip_suffix('}'));
        let body = body.ok_or_else(|| format!("the end of message {} cannot be found", message.full_name()))?;
        let separator = if body.ends_with('\n') { "" } else { "\n" };
        insertions.push((body.len(), format!("{separator}  {}\n", declarations.join("\n  "))));
    }
    // An insertion moves the text after it, so the last one is made first.
    insertions.sort_by_key(|(offset, _)| Reverse(*offset));
    let mut source = source.to_owned();
    insertions.iter().for_each(|(offset, text)| source.insert_str(*offset, text));
    Ok(source)
}

/// Compiles the new members of a message, and returns them as the fields of an encoded `DescriptorProto`.
fn encoded_members(addition: &Addition, imports: &BTreeSet<&str>) -> Result<Vec<u8>, String> {
    let Addition { message, declarations } = addition;
    // The members are compiled within messages of the same names, so that their types have the right full names.
    let scopes: Vec<_> = std::iter::successors(Some(message.clone()), MessageDescriptor::parent_message).collect();
    let body =
        scopes.iter().fold(declarations.concat(), |body, scope| format!("message {} {{ {body} }}", scope.name()));
    let syntax = if message.parent_file().syntax() == Syntax::Proto2 { "proto2" } else { "proto3" };
    let package = message.package_name();
    let package = if package.is_empty() { String::new() } else { format!("package {package};") };
    let imports: Vec<String> = imports.iter().map(|name| format!("import '{name}';")).collect();
    let mut resolver = ChainFileResolver::new();
    resolver.add(Named(FILE_NAME.to_owned(), format!("syntax = '{syntax}'; {package} {} {body}", imports.concat())));
    let file = compile(FILE_NAME, resolver)?.get_file_by_name(FILE_NAME).map(|file| file.encode_to_vec());
    let outermost = file.as_deref().and_then(|file| nested_messages(file, FILE_MESSAGES).next());
    let compiled = scopes.iter().skip(1).fold(outermost, |outer, _| nested_messages(outer?, MESSAGE_MESSAGES).next());
    let compiled = compiled.ok_or_else(|| "the new fields cannot be compiled".to_owned())?;

    let mut members = Vec::new();
    for member in fields(compiled) {
        match (member.number, member.content) {
            (MESSAGE_FIELDS, Content::Bytes(field)) => {
                push_bytes(MESSAGE_FIELDS, &after_oneofs(field, message.oneofs().len()), &mut members);
            }
            (MESSAGE_MESSAGES | MESSAGE_ONEOFS, _) => members.extend_from_slice(member.bytes),
            _ => {}
        }
    }
    Ok(members)
}

/// Renumbers the `oneof` that an `optional` field has in `proto3`, because it follows those that the message has already.
fn after_oneofs(field: &[u8], oneofs: usize) -> Vec<u8> {
    let mut out = Vec::new();
    for part in fields(field) {
        match (part.number, part.content) {
            (FIELD_ONEOF_INDEX, Content::Varint(index)) => {
                encode_key(FIELD_ONEOF_INDEX, WireType::Varint, &mut out);
                encode_varint(index + oneofs as u64, &mut out);
            }
            _ => out.extend_from_slice(part.bytes),
        }
    }
    out
}

/// Appends encoded fields to the element of a descriptor at `path`, which consists of pairs of a field number and an index. The
/// library's descriptor types would drop custom options.
fn append_at(element: &[u8], path: &[i32], appended: &[u8]) -> Vec<u8> {
    let [number, index, rest @ ..] = path else { return [element, appended].concat() };
    let mut out = Vec::new();
    let mut indexes = 0..;
    for part in fields(element) {
        match part.content {
            Content::Bytes(child) if part.number == *number as u32 && indexes.next() == Some(*index) => {
                push_bytes(part.number, &append_at(child, rest, appended), &mut out);
            }
            _ => out.extend_from_slice(part.bytes),
        }
    }
    out
}

fn push_bytes(number: u32, bytes: &[u8], out: &mut Vec<u8>) {
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}
