//! Loads the definition of a table's message from inline `.proto` source, a `.proto` file, or a compiled descriptor
//! set.

use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use prost_reflect::{DescriptorPool, MessageDescriptor};
use protox::file::{ChainFileResolver, File, FileResolver};
use weir_connector_control::bounds::Bounds;
use weir_formats::protobuf::{Named, compile, decode_set, find_message, parse};
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use super::super::registry::RegistryOptions;

/// The file name given to an inline schema.
const INLINE: &str = "schema.proto";

/// Larger schema files are rejected before they fill the memory.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Returns the descriptor of the table's message.
///
/// # Errors
/// `INVALID_ARGUMENT` if the message is not defined or the schema is invalid; `NOT_FOUND` if the schema file does not
/// exist.
pub(super) fn message(spec: &ConnectorSpec) -> Result<MessageDescriptor> {
    let class = spec.required("protobuf.message-class-name")?;
    let pool = pool(spec)?.ok_or_else(|| needs_one_schema("protobuf"))?;
    find_message(&pool, class)
}

/// Returns an option of the format `protobuf` or `proto-registry`, whichever the table has.
pub(super) fn option<'a>(spec: &'a ConnectorSpec, option: &str) -> Option<&'a str> {
    match RegistryOptions::of(spec) {
        Some(options) => options.text(option),
        None => spec.text(&format!("protobuf.{option}")),
    }
}

/// Compiles the schema in the table's options, or returns `None` if it has none. The main file is the pool's last one.
///
/// # Errors
/// As [`message`].
pub(super) fn pool(spec: &ConnectorSpec) -> Result<Option<DescriptorPool>> {
    let format = RegistryOptions::of(spec).map_or("protobuf", |options| options.format);
    match (option(spec, "schema"), option(spec, "schema-file")) {
        (Some(text), None) => inline(text).map(Some).map_err(|error| {
            Error::invalid(format!("option '{format}.schema' is not a valid Protobuf schema")).with_detail(error)
        }),
        (None, Some(path)) => {
            from_file(Path::new(path.strip_prefix("file://").unwrap_or(path)), &Bounds::of(spec)).map(Some)
        }
        (None, None) => Ok(None),
        (Some(_), Some(_)) => Err(needs_one_schema(format)),
    }
}

/// Compiles source text that imports only built-in files.
pub(super) fn inline(text: &str) -> Result<DescriptorPool, String> {
    let mut resolver = ChainFileResolver::new();
    resolver.add(Named(INLINE.to_owned(), text.to_owned()));
    compile(INLINE, resolver)
}

fn needs_one_schema(format: &str) -> Error {
    Error::invalid(format!("format '{format}' needs one of the options '{format}.schema-file' and '{format}.schema'")).with_hint(
        "Java classes cannot be loaded. Specify the .proto file or descriptor set that defines the message, or give the \
         schema inline.",
    )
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
    compile(&name, resolver).map_err(|error| refused(&error))
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(ErrorKind::FileTooLarge.into());
    }
    Ok(bytes)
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
