//! Converts between compiled files and the schemas of a registry, which are source text or descriptors in Base64.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::{DescriptorPool, FileDescriptor};
use protox::file::{ChainFileResolver, File, FileResolver};

use super::built_in::is_built_in;
use super::fields::fields;
use super::{compile, editions, parse, separate_json_names};
use crate::SchemaText;

/// The file name given to a main schema.
const REGISTERED: &str = "registered-schema.proto";

// Field numbers of `FileDescriptorProto`.
const FILE_NAME: u32 = 1;
const SOURCE_CODE_INFO: u32 = 9;

/// Compiles a schema of a registry. Imports that are not registered are taken from `own`, or else from the built-in files.
///
/// # Errors
/// The compiler's message.
pub fn registered_file(texts: &[SchemaText], own: Option<&DescriptorPool>) -> Result<FileDescriptor, String> {
    let mut resolver = ChainFileResolver::new();
    resolver.add(RegisteredFiles(texts.to_vec()));
    if let Some(own) = own {
        resolver.add(CompiledFiles(own.clone()));
    }
    compile(REGISTERED, resolver)?.get_file_by_name(REGISTERED).ok_or_else(|| "the schema is empty".to_owned())
}

/// Returns a file and its imports as descriptors, which is the form that all of Confluent's clients can read from any registry.
///
/// # Errors
/// If a file uses features of editions that its descriptor has lost.
pub fn texts_to_register(file: &FileDescriptor) -> Result<Vec<SchemaText>, String> {
    let mut texts = Vec::new();
    push_file(file, "", &mut texts)?;
    Ok(texts)
}

fn push_file(file: &FileDescriptor, name: &str, texts: &mut Vec<SchemaText>) -> Result<(), String> {
    if editions::has_markers(file.file_descriptor_proto()) {
        return Err(format!("{} is written in an edition", file.name()));
    }
    let mut imports = Vec::new();
    for import in file.dependencies().filter(|import| !is_built_in(import.name())) {
        if texts.iter().all(|known| known.name != import.name()) {
            push_file(&import, import.name(), texts)?;
        }
        imports.push(import.name().to_owned());
    }
    let encoded = file.encode_to_vec();
    // Comments and positions would make every reformatted file a new version.
    let kept: Vec<&[u8]> =
        fields(&encoded).filter(|field| field.number != SOURCE_CODE_INFO).map(|field| field.bytes).collect();
    texts.push(SchemaText { name: name.to_owned(), text: STANDARD.encode(kept.concat()), imports });
    Ok(())
}

struct RegisteredFiles(Vec<SchemaText>);

impl FileResolver for RegisteredFiles {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        let wanted = if name == REGISTERED { "" } else { name };
        let found = self.0.iter().find(|schema| schema.name == wanted);
        let text = &found.ok_or_else(|| protox::Error::file_not_found(name))?.text;
        // Source text is never Base64, because every statement has a semicolon or a brace.
        let Ok(mut bytes) = STANDARD.decode(text.trim()) else { return parse(name, text) };
        // The last value of a field wins, so this renames the file.
        encode_key(FILE_NAME, WireType::LengthDelimited, &mut bytes);
        encode_varint(name.len() as u64, &mut bytes);
        bytes.extend_from_slice(name.as_bytes());
        let mut descriptor =
            editions::decode_file(&bytes).map_err(|error| protox::Error::new(format!("{name}: {error}")))?;
        if separate_json_names(&mut descriptor.message_type) || is_edition(&bytes) {
            return Ok(File::from(descriptor));
        }
        // Only the original bytes have the custom options, such as the scale of a decimal.
        File::decode_file_descriptor_proto(bytes.as_slice()).map_err(protox::Error::new)
    }
}

fn is_edition(descriptor: &[u8]) -> bool {
    const SYNTAX: u32 = 12;
    super::fields::nested_messages(descriptor, SYNTAX).any(|syntax| syntax == b"editions")
}

/// The files of a schema that is compiled already.
struct CompiledFiles(DescriptorPool);

impl FileResolver for CompiledFiles {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        let file = self.0.get_file_by_name(name).ok_or_else(|| protox::Error::file_not_found(name))?;
        Ok(File::from(file.file_descriptor_proto().clone()))
    }
}
