//! Verifies Confluent headers against a schema registry.
//!
//! A header must name a message that has the name of the table's message, and whose fields are compatible with it. A record of
//! another name is malformed, so a table can select one type of a topic with `ignore-parse-errors`. A record of the table's own type
//! is never skipped.

use arrow_schema::Fields;
use prost_reflect::{FileDescriptor, MessageDescriptor};
use tokio::runtime::Handle;
use weir_formats::protobuf::registered_file;
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use super::super::DecodeError;
use super::super::registry::{Registry, SchemaCache, SchemaId, SchemaType};
use super::compatibility;
use super::confluent::{self, Header, SCHEMA_IDS};

/// The key prefix of the registry options.
const PREFIX: &str = "protobuf.confluent";

/// The maximum number of check results that are cached per schema.
const VERDICTS_MAX: usize = 256;

/// The schemas with which the records of a table were written.
pub(super) struct WriterSchemas {
    message: MessageDescriptor,
    /// The columns that the query reads.
    columns: Fields,
    cache: SchemaCache<Result<WriterSchema, DecodeError>>,
}

struct WriterSchema {
    file: FileDescriptor,
    /// Cached check results, keyed by the encoded message indexes of a header.
    verdicts: Vec<(Vec<u8>, Result<(), DecodeError>)>,
}

impl WriterSchemas {
    /// Returns `None` if the table names no registry.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for invalid options.
    pub(super) fn new(
        spec: &ConnectorSpec,
        message: &MessageDescriptor,
        columns: &Fields,
        io: &Handle,
    ) -> Result<Option<Self>> {
        if spec.text(&format!("{PREFIX}.url")).is_none() {
            return Ok(None);
        }
        if spec.text(SCHEMA_IDS).is_some() {
            return Err(Error::invalid(format!(
                "the options '{PREFIX}.url' and '{SCHEMA_IDS}' are mutually exclusive"
            ))
            .with_hint("Remove one of them. With a registry, the schemas of the table's message need not be listed."));
        }
        let cache = SchemaCache::new(Registry::new(spec, PREFIX)?, SchemaType::Protobuf, io);
        Ok(Some(Self { message: message.clone(), columns: columns.clone(), cache }))
    }

    /// Fetches the schemas that these records name.
    ///
    /// # Errors
    /// As [`SchemaCache::prepare`].
    pub(super) async fn prepare(&mut self, records: &[&[u8]]) -> Result<()> {
        let headers = records.iter().filter_map(|record| confluent::split(record).ok()?.0);
        self.cache.prepare(headers.map(|header| SchemaId::Number(header.schema_id))).await
    }

    /// Checks the header of a prepared record.
    ///
    /// # Errors
    /// If the record cannot be decoded correctly as the table's message.
    pub(super) fn check(&mut self, header: &Header<'_>) -> Result<(), DecodeError> {
        let id = header.schema_id;
        let writer = self.cache.resolve(SchemaId::Number(id), |texts| {
            match registered_file(texts, Some(self.message.parent_pool())) {
                Ok(file) => Ok(WriterSchema { file, verdicts: Vec::new() }),
                Err(error) => Err(unverifiable(format!("schema {id} of the registry cannot be compiled: {error}"))),
            }
        })?;
        let writer = writer.as_mut().map_err(|flaw| flaw.clone())?;
        if let Some((_, verdict)) = writer.verdicts.iter().find(|(indexes, _)| indexes == header.indexes.0) {
            return verdict.clone();
        }
        let verdict = judge(&writer.file, header, &self.message, &self.columns);
        if writer.verdicts.len() < VERDICTS_MAX {
            writer.verdicts.push((header.indexes.0.to_vec(), verdict.clone()));
        }
        verdict
    }
}

#[cold]
fn judge(
    file: &FileDescriptor,
    header: &Header<'_>,
    own: &MessageDescriptor,
    columns: &Fields,
) -> Result<(), DecodeError> {
    let id = header.schema_id;
    let name = own.full_name();
    match confluent::messages_at(file, header.indexes).as_slice() {
        [] => Err(DecodeError::of(format!("schema {id} of the registry has no message {:?}", Vec::from_iter(header.indexes.iter())))),
        [writer] if writer.full_name() == name => compatibility::check(writer, own, columns).map_err(|mut flaw| {
            flaw.0.reason.push_str(&format!(" (schema {id} of the registry)"));
            flaw.of_table().with_hint("Give the table a schema that is compatible with the writer's, or do not read this column.")
        }),
        [one, other] if one.full_name() == name || other.full_name() == name => Err(unverifiable(format!(
            "the header names {} or {} of schema {id}, depending on whether the serializer counts map entries",
            one.full_name(),
            other.full_name()
        ))),
        [writer, ..] => Err(DecodeError::of(format!("the record is a {} of schema {id}, not a {name}", writer.full_name())).with_hint(format!(
            "To skip the records of other types, set 'protobuf.ignore-parse-errors' = 'true'. If the message was renamed, replace \
             '{PREFIX}.url' with '{SCHEMA_IDS}'."
        ))),
    }
}

/// The error for a record that may be of the table's type, and therefore must not be skipped.
fn unverifiable(reason: String) -> DecodeError {
    DecodeError::of(reason)
        .of_table()
        .with_hint(format!("Replace '{PREFIX}.url' with a list of the accepted headers in '{SCHEMA_IDS}'."))
}
