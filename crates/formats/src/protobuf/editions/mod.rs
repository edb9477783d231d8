//! Protobuf editions (2023 and 2024), which the compiler library does not know. A file in an edition is lowered to a
//! descriptor in `proto2` syntax with the same encoding.
//!
//! Four features matter: `field_presence`, `repeated_field_encoding`, `message_encoding` and `enum_type`. The others concern
//! generated code and validation, and are dropped. `proto2` cannot express implicit presence and open enums, so these are
//! recorded as reserved names that no schema can use. [`has_presence`] and [`is_closed`] look them up.

pub(super) mod source;

use prost_reflect::prost::Message as _;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FileDescriptorProto, FileDescriptorSet, UninterpretedOption,
};
use prost_reflect::{EnumDescriptor, FieldDescriptor, Syntax};
use protox::file::File;

use super::fields::{Content, fields, nested_messages};

// Field numbers in `descriptor.proto`. The library's descriptor types drop the `features` of options when they are decoded.
const SET_FILES: u32 = 1;
const FILE_MESSAGES: u32 = 4;
const FILE_ENUMS: u32 = 5;
const FILE_FEATURES: [u32; 2] = [8, 50];
const MESSAGE_FIELDS: u32 = 2;
const MESSAGE_MESSAGES: u32 = 3;
const MESSAGE_ENUMS: u32 = 4;
const FIELD_FEATURES: [u32; 2] = [8, 21];
const ENUM_FEATURES: [u32; 2] = [3, 7];

/// The reserved name that marks an open enum.
const OPEN_MARKER: &str = "(open)";

/// The reserved name that marks a field of a message as having implicit presence.
fn implicit_marker(field: &str) -> String {
    format!("(implicit) {field}")
}

/// Returns whether an unset field can be distinguished from one that is set to its default value.
pub fn has_presence(field: &FieldDescriptor) -> bool {
    let is_marked = field.parent_message().descriptor_proto().reserved_name.contains(&implicit_marker(field.name()));
    field.supports_presence() && (!is_marked || field.kind().as_message().is_some())
}

/// Whether parsers drop the numbers that an enum does not declare.
pub fn is_closed(descriptor: &EnumDescriptor) -> bool {
    descriptor.parent_file().syntax() == Syntax::Proto2
        && descriptor.enum_descriptor_proto().reserved_name.iter().all(|name| name != OPEN_MARKER)
}

/// Returns whether a lowered file has features that only its reserved names express, so that other tools would misread it.
pub(super) fn has_markers(file: &FileDescriptorProto) -> bool {
    fn is_marked(message: &DescriptorProto) -> bool {
        message.reserved_name.iter().any(|name| name.starts_with(&implicit_marker("")))
            || message.enum_type.iter().any(is_open)
            || message.nested_type.iter().any(is_marked)
    }
    fn is_open(descriptor: &EnumDescriptorProto) -> bool {
        descriptor.reserved_name.iter().any(|name| name == OPEN_MARKER)
    }
    file.message_type.iter().any(is_marked) || file.enum_type.iter().any(is_open)
}

/// Parses a `.proto` file that is written in an edition. Returns `None` for any other file.
pub(super) fn parse(name: &str, text: &str) -> Option<Result<File, protox::Error>> {
    let parsed = |text: String| {
        let mut file = FileDescriptorProto::from(File::from_source(name, &text)?);
        lower(&mut file, &[]);
        Ok(File::from(file))
    };
    Some(source::to_proto2(text)?.map_err(|reason| protox::Error::new(format!("{name}: {reason}"))).and_then(parsed))
}

/// Decodes a descriptor set, some of whose files may be written in an edition.
pub(super) fn decode_set(bytes: &[u8]) -> Result<FileDescriptorSet, String> {
    let mut set = FileDescriptorSet::decode(bytes).map_err(|error| error.to_string())?;
    for (file, encoded) in set.file.iter_mut().zip(nested_messages(bytes, SET_FILES)) {
        if file.syntax() == "editions" {
            lower(file, encoded);
        }
    }
    Ok(set)
}

/// Decodes the descriptor of one file, which may be written in an edition.
pub(super) fn decode_file(bytes: &[u8]) -> Result<FileDescriptorProto, String> {
    let mut file = FileDescriptorProto::decode(bytes).map_err(|error| error.to_string())?;
    if file.syntax() == "editions" {
        lower(&mut file, bytes);
    }
    Ok(file)
}

/// The features of a file, field or enum. The default is that of both editions.
#[derive(Clone, Copy, Default)]
struct Features {
    presence: Presence,
    is_expanded: bool,
    is_delimited: bool,
    is_closed: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Presence {
    #[default]
    Explicit,
    Implicit,
    Required,
}

impl Features {
    /// Applies the features among the options of a parsed element, and removes them from the options.
    fn take_parsed(&mut self, options: &mut Vec<UninterpretedOption>) {
        for option in options.iter().filter(|option| is_feature(option)) {
            match (&option.name[1..], &option.aggregate_value) {
                ([name], None) => self.set(&name.name_part, option.identifier_value()),
                // `features = { field_presence: IMPLICIT }`
                ([], Some(aggregate)) => {
                    let is_separator = |character: char| !character.is_ascii_alphanumeric() && character != '_';
                    let words: Vec<&str> = aggregate.split(is_separator).filter(|word| !word.is_empty()).collect();
                    words.windows(2).for_each(|pair| self.set(pair[0], pair[1]));
                }
                _ => {}
            }
        }
        options.retain(|option| !is_feature(option));
    }

    /// Applies the `FeatureSet` of an encoded element; `path` has the field numbers of its options and their features.
    fn apply_encoded(&mut self, element: &[u8], path: [u32; 2]) {
        for features in nested_messages(element, path[0]).flat_map(|options| nested_messages(options, path[1])) {
            for field in fields(features) {
                let Content::Varint(value) = field.content else { continue };
                let (name, values): (&str, &[&str]) = match field.number {
                    1 => ("field_presence", &["", "EXPLICIT", "IMPLICIT", "LEGACY_REQUIRED"]),
                    2 => ("enum_type", &["", "OPEN", "CLOSED"]),
                    3 => ("repeated_field_encoding", &["", "PACKED", "EXPANDED"]),
                    5 => ("message_encoding", &["", "LENGTH_PREFIXED", "DELIMITED"]),
                    _ => continue,
                };
                if let Some(value) = values.get(value as usize) {
                    self.set(name, value);
                }
            }
        }
    }

    fn set(&mut self, name: &str, value: &str) {
        match (name, value) {
            ("field_presence", "EXPLICIT") => self.presence = Presence::Explicit,
            ("field_presence", "IMPLICIT") => self.presence = Presence::Implicit,
            ("field_presence", "LEGACY_REQUIRED") => self.presence = Presence::Required,
            ("enum_type", _) => self.is_closed = value == "CLOSED",
            ("repeated_field_encoding", _) => self.is_expanded = value == "EXPANDED",
            ("message_encoding", _) => self.is_delimited = value == "DELIMITED",
            _ => {}
        }
    }
}

fn is_feature(option: &UninterpretedOption) -> bool {
    option.name.first().is_some_and(|first| first.name_part == "features" && !first.is_extension)
}

/// Lowers a file. Its features are in its uninterpreted options if it was parsed, or in `encoded` if it was decoded.
fn lower(file: &mut FileDescriptorProto, encoded: &[u8]) {
    let mut features = Features::default();
    features.apply_encoded(encoded, FILE_FEATURES);
    if let Some(options) = &mut file.options {
        features.take_parsed(&mut options.uninterpreted_option);
    }
    let mut encoded_messages = nested_messages(encoded, FILE_MESSAGES);
    for message in &mut file.message_type {
        lower_message(message, encoded_messages.next().unwrap_or_default(), features);
    }
    lower_enums(&mut file.enum_type, nested_messages(encoded, FILE_ENUMS), features);
    file.extension.iter_mut().for_each(|extension| extension.options = None);
    file.service.clear();
    file.syntax = Some("proto2".to_owned());
}

/// Lowers a message and its nested types.
fn lower_message(message: &mut DescriptorProto, encoded: &[u8], inherited: Features) {
    let is_map_entry = |message: &DescriptorProto| message.options.as_ref().is_some_and(|options| options.map_entry());
    if is_map_entry(message) {
        return;
    }
    let mut encoded_fields = nested_messages(encoded, MESSAGE_FIELDS);
    for field in &mut message.field {
        let mut features = inherited;
        features.apply_encoded(encoded_fields.next().unwrap_or_default(), FIELD_FEATURES);
        features.take_parsed(&mut field.options.get_or_insert_default().uninterpreted_option);
        if field.label() == Label::Repeated {
            field.options.get_or_insert_default().packed = Some(!features.is_expanded);
        } else if field.oneof_index.is_none() {
            match features.presence {
                Presence::Implicit => message.reserved_name.push(implicit_marker(field.name())),
                Presence::Explicit => {}
                Presence::Required => field.set_label(Label::Required),
            }
        }
        let type_name = field.type_name().rsplit('.').next().unwrap_or_default();
        let is_map = message.nested_type.iter().any(|nested| is_map_entry(nested) && nested.name() == type_name);
        // A parsed file does not tell enums from messages yet. The library ignores this type if the name is an enum's.
        if features.is_delimited && !type_name.is_empty() && !is_map {
            field.set_type(Type::Group);
        }
    }
    let mut encoded_messages = nested_messages(encoded, MESSAGE_MESSAGES);
    for nested in &mut message.nested_type {
        lower_message(nested, encoded_messages.next().unwrap_or_default(), inherited);
    }
    message.options = None;
    message.oneof_decl.iter_mut().for_each(|oneof| oneof.options = None);
    message.extension.iter_mut().for_each(|extension| extension.options = None);
    message.extension_range.iter_mut().for_each(|range| range.options = None);
    lower_enums(&mut message.enum_type, nested_messages(encoded, MESSAGE_ENUMS), inherited);
}

fn lower_enums<'a>(
    enums: &mut [EnumDescriptorProto],
    mut encoded: impl Iterator<Item = &'a [u8]>,
    inherited: Features,
) {
    for descriptor in enums {
        let mut features = inherited;
        features.apply_encoded(encoded.next().unwrap_or_default(), ENUM_FEATURES);
        if let Some(options) = &mut descriptor.options {
            features.take_parsed(&mut options.uninterpreted_option);
        }
        if !features.is_closed {
            descriptor.reserved_name.push(OPEN_MARKER.to_owned());
        }
        descriptor.value.iter_mut().for_each(|value| value.options = None);
    }
}
