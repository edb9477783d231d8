//! Loads the definition of a table's message from inline `.proto` source, a `.proto` file, or a compiled descriptor
//! set.

use std::collections::HashSet;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use prost_reflect::prost_types::DescriptorProto;
use prost_reflect::{DescriptorPool, FileDescriptor, MessageDescriptor};
use protox::Compiler;
use protox::file::{ChainFileResolver, File, FileResolver, GoogleFileResolver};
use weir_connector_control::bounds::Bounds;
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use super::super::registry::SchemaText;
use super::editions;

const CLASS: &str = "protobuf.message-class-name";
const TEXT: &str = "protobuf.schema";
const FILE: &str = "protobuf.schema-file";

/// The file name given to an inline schema.
const INLINE: &str = "schema.proto";

/// The file name given to a schema from a registry.
const REGISTERED: &str = "registered-schema.proto";

/// Files that Confluent's tools provide, so that registered schemas import them without a reference.
const CONFLUENT_FILES: [(&str, &str); 2] = [
    (
        "confluent/meta.proto",
        "syntax = 'proto3'; package confluent; import 'google/protobuf/descriptor.proto';
        message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3; }
        extend google.protobuf.FileOptions { Meta file_meta = 1088; }
        extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
        extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
        extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
        extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }",
    ),
    (
        "confluent/type/decimal.proto",
        "syntax = 'proto3'; package confluent.type;
        message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }",
    ),
];

/// Larger schema files are rejected before they fill the memory.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Returns the descriptor of the table's message.
///
/// # Errors
/// `INVALID_ARGUMENT` if the message is not defined or the schema is invalid; `NOT_FOUND` if the schema file does not
/// exist.
pub(super) fn message(spec: &ConnectorSpec) -> Result<MessageDescriptor> {
    let class = spec.required(CLASS)?;
    let pool = pool(spec)?;
    // The option may be a Java class name, in which `$` separates nested classes.
    let wanted = class.trim().replace('$', ".");
    let messages = || pool.all_messages().filter(|message| !message.is_map_entry());
    let found = messages().find(|message| message.full_name() == wanted || java_names(message).contains(&wanted));
    // From edition 2024 on, Java's classes are not nested in an outer class by default.
    let found = found.or_else(|| messages().find(|message| java_class(message, None) == wanted));
    found.ok_or_else(|| {
        let all: Vec<String> = pool
            .all_messages()
            .filter(|message| !message.is_map_entry() && !message.full_name().starts_with("google."))
            .map(|message| message.full_name().to_owned())
            .take(20)
            .collect();
        Error::invalid(format!("the schema has no message '{class}'"))
            .with_detail(format!("It has {}.", all.join(", ")))
    })
}

fn pool(spec: &ConnectorSpec) -> Result<DescriptorPool> {
    match (spec.text(TEXT), spec.text(FILE)) {
        (Some(text), None) => {
            let mut resolver = ChainFileResolver::new();
            resolver.add(Named(INLINE.to_owned(), text.to_owned()));
            compiled(INLINE, resolver).map_err(|error| {
                Error::invalid(format!("option '{TEXT}' is not a valid Protobuf schema")).with_detail(located(&error))
            })
        }
        (None, Some(path)) => from_file(Path::new(path.strip_prefix("file://").unwrap_or(path)), &Bounds::of(spec)),
        _ => Err(Error::invalid(format!("format 'protobuf' needs one of the options '{FILE}' and '{TEXT}'"))
            .with_hint(
                "Java classes cannot be loaded. Specify the .proto file or descriptor set that defines the message, \
             or give the schema inline.",
            )),
    }
}

/// Compiles a file. The built-in files are used for the imports that `resolver` does not have.
fn compiled(file: &str, mut resolver: ChainFileResolver) -> Result<DescriptorPool, protox::Error> {
    resolver.add(GoogleFileResolver::new());
    for (name, text) in CONFLUENT_FILES {
        resolver.add(Named(name.to_owned(), text.to_owned()));
    }
    let mut compiler = Compiler::with_file_resolver(resolver);
    compiler.include_imports(true).open_file(file).map(|compiler| compiler.descriptor_pool())
}

/// Compiles a schema of a registry, which is the last of `texts`. Imports that are not registered, such as `google/type/date.proto`,
/// are taken from the table's own schema.
///
/// # Errors
/// The compiler's message.
pub(super) fn registered_file(texts: &[SchemaText], own: &DescriptorPool) -> Result<FileDescriptor, String> {
    let mut resolver = ChainFileResolver::new();
    for SchemaText { name, text } in texts {
        resolver.add(Named(if name.is_empty() { REGISTERED.to_owned() } else { name.clone() }, text.clone()));
    }
    resolver.add(CompiledFiles(own.clone()));
    let pool = compiled(REGISTERED, resolver).map_err(|error| located(&error))?;
    pool.get_file_by_name(REGISTERED).ok_or_else(|| "the schema is empty".to_owned())
}

fn from_file(path: &Path, bounds: &Bounds) -> Result<DescriptorPool> {
    let bytes = read_file(path).map_err(|error| match error.kind() {
        ErrorKind::NotFound => Error::new(Code::NotFound, format!("file {} does not exist", path.display()))
            .with_hint("Every TaskManager must see it under the same path."),
        _ => Error::io(format!("cannot read {}", path.display()), &error),
    })?;
    let refused = |error: &dyn std::fmt::Display| {
        Error::invalid(format!("{} is not a valid Protobuf schema", path.display())).with_detail(error.to_string())
    };
    if path.extension().is_none_or(|extension| extension != "proto") {
        return decode_set(&bytes).map_err(|error| {
            refused(&error).with_hint(
                "The name of a source file must end in .proto. Create a descriptor set with `protoc \
                     --include_imports -o FILE`.",
            )
        });
    }
    // Resolve imports relative to the file's directory and its ancestors.
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let mut resolver = ChainFileResolver::new();
    resolver.add(Named(name.clone(), String::from_utf8_lossy(&bytes).into_owned()));
    for folder in path.ancestors().skip(1).filter(|folder| !folder.as_os_str().is_empty()).take(8) {
        resolver.add(Folder(folder.to_path_buf(), bounds.clone()));
    }
    compiled(&name, resolver).map_err(|error| refused(&located(&error)))
}

fn decode_set(bytes: &[u8]) -> Result<DescriptorPool, String> {
    let mut set = editions::decode_set(bytes)?;
    for file in &mut set.file {
        separate_json_names(&mut file.message_type);
    }
    DescriptorPool::from_file_descriptor_set(set).map_err(|error| error.to_string())
}

/// Gives fields such as `foo_bar` and `fooBar` different JSON names. `proto2` allows the clash, but the library rejects it.
/// Returns whether there was one.
fn separate_json_names(messages: &mut [DescriptorProto]) -> bool {
    let mut has_clash = false;
    for message in messages {
        let mut names = HashSet::new();
        if !message.field.iter().all(|field| names.insert(field.name().replace('_', "").to_lowercase())) {
            has_clash = true;
            message.field.iter_mut().for_each(|field| field.json_name.clone_from(&field.name));
        }
        has_clash |= separate_json_names(&mut message.nested_type);
    }
    has_clash
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(ErrorKind::FileTooLarge.into());
    }
    Ok(bytes)
}

/// Parses a `.proto` file as `protoc` does: it may have a byte order mark, and it may be written in an edition.
fn parse(name: &str, text: &str) -> Result<File, protox::Error> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let file = editions::parse(name, text).unwrap_or_else(|| File::from_source(name, text))?;
    let mut descriptor = file.file_descriptor_proto().clone();
    // Only the original file has the source text, which gives errors their line numbers.
    Ok(if separate_json_names(&mut descriptor.message_type) { File::from(descriptor) } else { file })
}

/// The message of a compiler error with its file, line and column, which only the `Debug` form includes.
fn located(error: &protox::Error) -> String {
    if error.file().is_some() { format!("{error:?}") } else { error.to_string() }
}

/// Resolves imports from a directory, ignoring files outside the table's permitted roots.
struct Folder(PathBuf, Bounds);

impl FileResolver for Folder {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        self.1.check(&self.0.join(name)).map_err(|_| protox::Error::file_not_found(name))?;
        match read_file(&self.0.join(name)) {
            // Comments may be in any encoding.
            Ok(bytes) => parse(name, &String::from_utf8_lossy(&bytes)),
            Err(error) if error.kind() == ErrorKind::NotFound => Err(protox::Error::file_not_found(name)),
            Err(error) => Err(protox::Error::new(format!("cannot read {name}: {error}"))),
        }
    }
}

/// The files of a schema that is compiled already.
struct CompiledFiles(DescriptorPool);

impl FileResolver for CompiledFiles {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        let file = self.0.get_file_by_name(name).ok_or_else(|| protox::Error::file_not_found(name))?;
        Ok(File::from(file.file_descriptor_proto().clone()))
    }
}

/// Resolves a single in-memory file, given its name and source.
struct Named(String, String);

impl FileResolver for Named {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        if name == self.0 { parse(name, &self.1) } else { Err(protox::Error::file_not_found(name)) }
    }
}

/// The names that Java's class for a message can have.
fn java_names(message: &MessageDescriptor) -> Vec<String> {
    let options = message.parent_file_descriptor_proto().options.as_ref();
    if options.is_some_and(|options| options.java_multiple_files()) {
        return vec![java_class(message, None)];
    }
    if let Some(outer) = options.and_then(|options| options.java_outer_classname.as_deref()) {
        return vec![java_class(message, Some(outer))];
    }
    // `protoc` adds the suffix if a service, or a type at any depth, has the name of the outer class.
    let outer = outer_class(&message.parent_file());
    vec![java_class(message, Some(&outer)), java_class(message, Some(&format!("{outer}OuterClass")))]
}

/// The name of a message's class within the given outer class.
fn java_class(message: &MessageDescriptor, outer: Option<&str>) -> String {
    let options = message.parent_file_descriptor_proto().options.as_ref();
    let package = options.and_then(|options| options.java_package.as_deref()).unwrap_or(message.package_name());
    let within = message.full_name().strip_prefix(message.package_name()).unwrap_or_default().trim_start_matches('.');
    let parts = [Some(package).filter(|package| !package.is_empty()), outer, Some(within)];
    parts.into_iter().flatten().collect::<Vec<_>>().join(".")
}

/// Returns the default name of a file's outer Java class, which is derived from the file name.
fn outer_class(file: &FileDescriptor) -> String {
    let stem = Path::new(file.name()).file_stem().unwrap_or_default().to_string_lossy().into_owned();
    let mut name = String::new();
    let mut begins = true;
    for next in stem.chars() {
        if next.is_ascii_alphanumeric() {
            name.push(if begins { next.to_ascii_uppercase() } else { next });
        }
        begins = !next.is_ascii_alphabetic();
    }
    name
}
