//! The header that Confluent's serializers put before a message: a zero byte, the schema id in four bytes, and the indexes
//! that locate the message type in its `.proto` file.
//!
//! No plain message begins with a zero byte, because field numbers begin at 1. The header therefore needs no option. The
//! table's own schema decodes the message. Indexes have a meaning only within their schema, so a table either names a registry
//! ([`super::writer_schemas`]) or lists the schemas of its message in [`SCHEMA_IDS`]. Otherwise every schema is assumed to be laid
//! out like the table's file, with a warning.

use prost_reflect::{FileDescriptor, MessageDescriptor};
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use super::super::DecodeError;
use super::super::registry::frame::{Frame, MessageIndexes};
use super::super::registry::{SchemaId, SchemaType};

/// The option that lists the headers of the table's message.
pub(super) const SCHEMA_IDS: &str = "protobuf.confluent.schema-ids";

const UNVERIFIED_SCHEMAS: &str = "Protobuf records have a Confluent header, and are read as the table's message without a check of \
    their schema; set 'protobuf.confluent.url' to the registry, or list the ids of that message in \
    'protobuf.confluent.schema-ids', or set that to '*' if all records are of that message";
const SKIPPED_MESSAGES: &str = "Protobuf records are skipped because their Confluent header has other message indexes than the \
    table's message; if they are of the same message, list their schema ids and indexes in 'protobuf.confluent.schema-ids'";

/// Checks headers without a registry.
pub(super) struct ListedSchemas {
    name: String,
    /// The position of the table's message among those of its file, and then within each enclosing message.
    path: Vec<Position>,
    /// The entries of [`SCHEMA_IDS`].
    accepted: Vec<AcceptedHeader>,
    /// The warnings that may still be raised.
    pending_warnings: Vec<&'static str>,
}

/// The position of a message among its siblings.
struct Position {
    /// See [`indexes_among`].
    indexes: [i64; 2],
    /// The indexes that can also mean a sibling.
    ambiguous: Vec<i64>,
}

/// An entry of [`SCHEMA_IDS`]: `7`, `7:0.1`, `*` or `*:1`.
struct AcceptedHeader {
    /// `None` accepts any schema.
    schema_id: Option<u32>,
    /// `None` stands for the position in the table's file.
    indexes: Option<Vec<i64>>,
}

impl AcceptedHeader {
    fn parse(entry: &str) -> Option<Self> {
        let (schema_id, indexes) = match entry.split_once(':') {
            Some((schema_id, indexes)) => {
                let indexes = indexes.split('.').map(|index| index.trim().parse::<u32>().ok().map(i64::from));
                (schema_id.trim(), Some(indexes.collect::<Option<_>>()?))
            }
            None => (entry.trim(), None),
        };
        Some(Self { schema_id: if schema_id == "*" { None } else { Some(schema_id.parse().ok()?) }, indexes })
    }
}

/// The index of a message without and with the hidden entry types of maps, which only some serializers count.
fn indexes_among(siblings: &[MessageDescriptor], message: &MessageDescriptor) -> [i64; 2] {
    let earlier = siblings.iter().take_while(|sibling| *sibling != message);
    [earlier.clone().filter(|sibling| !sibling.is_map_entry()).count() as i64, earlier.count() as i64]
}

/// Returns the indexes that a sink writes for a message.
pub(super) fn indexes_of(message: &MessageDescriptor) -> Vec<i64> {
    path(message).iter().map(|position| position.indexes[0]).collect()
}

/// Returns the messages that indexes can denote. Serializers differ in whether they count the hidden entry types of maps.
pub(super) fn messages_at(file: &FileDescriptor, indexes: MessageIndexes<'_>) -> Vec<MessageDescriptor> {
    let mut candidates: Vec<_> =
        [false, true].into_iter().filter_map(|counts| message_at(file, indexes, counts)).collect();
    candidates.dedup();
    candidates
}

fn message_at(
    file: &FileDescriptor,
    indexes: MessageIndexes<'_>,
    counts_map_entries: bool,
) -> Option<MessageDescriptor> {
    let mut message: Option<MessageDescriptor> = None;
    for index in indexes.iter() {
        let mut siblings: Vec<_> = match &message {
            Some(parent) => parent.child_messages().collect(),
            None => file.messages().collect(),
        };
        siblings.retain(|sibling| counts_map_entries || !sibling.is_map_entry());
        message = Some(siblings.get(usize::try_from(index).ok()?)?.clone());
    }
    message.filter(|message| !message.is_map_entry())
}

fn path(message: &MessageDescriptor) -> Vec<Position> {
    let parent = message.parent_message();
    let siblings: Vec<MessageDescriptor> = match &parent {
        Some(parent) => parent.child_messages().collect(),
        None => message.parent_file().messages().collect(),
    };
    let indexes = indexes_among(&siblings, message);
    let others = siblings.iter().filter(|sibling| *sibling != message && !sibling.is_map_entry());
    let ambiguous = others.flat_map(|other| indexes_among(&siblings, other)).filter(|index| indexes.contains(index));
    let mut positions = parent.as_ref().map(path).unwrap_or_default();
    positions.push(Position { indexes, ambiguous: ambiguous.collect() });
    positions
}

impl ListedSchemas {
    /// # Errors
    /// `INVALID_ARGUMENT` if [`SCHEMA_IDS`] cannot be parsed.
    pub(super) fn new(spec: &ConnectorSpec, message: &MessageDescriptor) -> Result<Self> {
        let listed = spec.text(SCHEMA_IDS);
        let parse = |entry: &str| {
            AcceptedHeader::parse(entry).ok_or_else(|| {
                Error::invalid(format!("option '{SCHEMA_IDS}' has the invalid entry '{entry}'"))
                    .with_hint("List schema ids or '*', each with optional message indexes: '7;9:1;12:0.1'.")
            })
        };
        Ok(Self {
            name: message.full_name().to_owned(),
            path: path(message),
            accepted: listed.unwrap_or("*").split([';', ',']).map(parse).collect::<Result<_>>()?,
            pending_warnings: if listed.is_some() { Vec::new() } else { vec![UNVERIFIED_SCHEMAS, SKIPPED_MESSAGES] },
        })
    }

    /// Checks that a header names the table's message.
    ///
    /// # Errors
    /// If it may name another message type, whose fields would be read into the wrong columns.
    #[inline]
    pub(super) fn check(&mut self, header: &Header<'_>, warnings: &mut Vec<&'static str>) -> Result<(), DecodeError> {
        if !self.accepted.iter().any(|accepted| self.matches(accepted, header)) {
            // The warning is reported only if the record is skipped; otherwise the job fails.
            self.warn(SKIPPED_MESSAGES, warnings);
            return Err(self.other_message(header));
        }
        self.warn(UNVERIFIED_SCHEMAS, warnings);
        Ok(())
    }

    fn matches(&self, accepted: &AcceptedHeader, header: &Header<'_>) -> bool {
        if accepted.schema_id.is_some_and(|schema_id| schema_id != header.schema_id) {
            return false;
        }
        match &accepted.indexes {
            Some(indexes) => header.indexes.iter().eq(indexes.iter().copied()),
            None => self.may_be_named_by(header) && !self.is_ambiguous(header),
        }
    }

    /// Whether the indexes of a header can mean the table's message in the table's file.
    fn may_be_named_by(&self, header: &Header<'_>) -> bool {
        let mut indexes = header.indexes.iter();
        self.path.iter().all(|position| indexes.next().is_some_and(|index| position.indexes.contains(&index)))
            && indexes.next().is_none()
    }

    fn is_ambiguous(&self, header: &Header<'_>) -> bool {
        self.path.iter().zip(header.indexes.iter()).any(|(position, index)| position.ambiguous.contains(&index))
    }

    fn warn(&mut self, warning: &'static str, warnings: &mut Vec<&'static str>) {
        if let Some(index) = self.pending_warnings.iter().position(|pending| *pending == warning) {
            warnings.push(self.pending_warnings.swap_remove(index));
        }
    }

    #[cold]
    fn other_message(&self, header: &Header<'_>) -> DecodeError {
        let found: Vec<i64> = header.indexes.iter().collect();
        let schema_id = header.schema_id;
        let is_compared_with_file = self.accepted.iter().any(|accepted| {
            accepted.indexes.is_none() && accepted.schema_id.is_none_or(|accepted| accepted == schema_id)
        });
        let problem = if !is_compared_with_file {
            format!("which '{SCHEMA_IDS}' does not list")
        } else if self.may_be_named_by(header) {
            format!("which is {} or another message, depending on whether the serializer counts map entries", self.name)
        } else {
            let expected: Vec<i64> = self.path.iter().map(|position| position.indexes[0]).collect();
            format!("but {} is message {expected:?} of its file", self.name)
        };
        let indexes: Vec<String> = found.iter().map(i64::to_string).collect();
        DecodeError::of(format!(
            "the Confluent Schema Registry header names message {found:?} of schema {schema_id}, {problem}"
        ))
        .with_hint(format!(
            "Look the schema up in the registry. If that message is {}, add '{schema_id}:{}' to '{SCHEMA_IDS}'.",
            self.name,
            indexes.join(".")
        ))
    }
}

/// Splits a record into its header, if it has one, and its message.
///
/// # Errors
/// If the header is damaged.
#[inline]
pub(super) fn split(record: &[u8]) -> Result<(Option<Header<'_>>, &[u8]), DecodeError> {
    if record.first() != Some(&0) {
        return Ok((None, record));
    }
    match Frame::prefixed(SchemaType::Protobuf, record) {
        Some(Frame { id: SchemaId::Number(schema_id @ 1..), indexes, payload }) => {
            Ok((Some(Header { schema_id, indexes }), payload))
        }
        _ => Err(damaged()),
    }
}

/// The schema id and the message indexes of a record.
pub(super) struct Header<'a> {
    pub(super) schema_id: u32,
    pub(super) indexes: MessageIndexes<'a>,
}

fn damaged() -> DecodeError {
    DecodeError::of(
        "the record begins with a zero byte, but not with a valid Confluent Schema Registry header for Protobuf",
    )
}
