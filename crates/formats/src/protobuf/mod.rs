//! Compiles Protobuf schemas from source text, from descriptors and from the schemas of a registry.

mod additions;
mod built_in;
pub mod editions;
mod fields;
mod names;
mod registered;

use std::collections::HashSet;

use prost_reflect::DescriptorPool;
use prost_reflect::prost_types::DescriptorProto;
use protox::Compiler;
use protox::file::{ChainFileResolver, File, FileResolver, GoogleFileResolver};

pub use self::additions::{Addition, with_additions};
pub use self::built_in::JsonType;
pub use self::built_in::WellKnown;
pub use self::names::{find_message, select_message};
pub use self::registered::{registered_file, texts_to_register};

/// Deeper source text is rejected, because the parser is recursive.
const DEPTH_MAX: usize = 100;

/// Compiles a file. The built-in files are used for the imports that `resolver` does not have.
///
/// # Errors
/// The compiler's message, with its position.
pub fn compile(file: &str, mut resolver: ChainFileResolver) -> Result<DescriptorPool, String> {
    resolver.add(GoogleFileResolver::new());
    for (name, text) in built_in::FILES {
        resolver.add(Named(name.to_owned(), format!("syntax = 'proto3'; {text}")));
    }
    let mut compiler = Compiler::with_file_resolver(resolver);
    let pool = compiler.include_imports(true).open_file(file).map(|compiler| compiler.descriptor_pool());
    // Only the `Debug` form includes the file, line and column.
    pool.map_err(|error| if error.file().is_some() { format!("{error:?}") } else { error.to_string() })
}

/// Parses a `.proto` file as `protoc` does: it may have a byte order mark, and it may be written in an edition.
///
/// # Errors
/// If the text is invalid.
pub fn parse(name: &str, text: &str) -> Result<File, protox::Error> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    if editions::source::depth(text) > DEPTH_MAX {
        return Err(protox::Error::new(format!("{name} is nested more than {DEPTH_MAX} levels deep")));
    }
    let file = editions::parse(name, text).unwrap_or_else(|| File::from_source(name, text))?;
    let mut descriptor = file.file_descriptor_proto().clone();
    // Only the original file has the source text, which gives errors their line numbers.
    Ok(if separate_json_names(&mut descriptor.message_type) { File::from(descriptor) } else { file })
}

/// Resolves a single in-memory file, given its name and source.
pub struct Named(pub String, pub String);

impl FileResolver for Named {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        if name == self.0 { parse(name, &self.1) } else { Err(protox::Error::file_not_found(name)) }
    }
}

/// Decodes a descriptor set.
///
/// # Errors
/// If it is invalid.
pub fn decode_set(bytes: &[u8]) -> Result<DescriptorPool, String> {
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
