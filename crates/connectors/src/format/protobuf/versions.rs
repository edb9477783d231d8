//! Finds the fields that a writer's schema names differently than the table does.
//!
//! A field of Protobuf is identified by its number, so a new version may rename it. Another version of the schema then tells
//! which number a column means.

use std::cell::Cell;

use arrow_schema::{DataType, Fields};
use prost_reflect::{DescriptorPool, FieldDescriptor, MessageDescriptor};
use tracing::warn;
use weir_formats::protobuf::registered_file;
use weir_types::Result;

use super::super::Column;
use super::super::registry::{Registry, SchemaType};
use super::compatibility::keeps_values;

/// The maximum number of versions of a subject in which the names of columns are searched.
const VERSIONS_MAX: usize = 20;

/// Versions of a schema, the most relevant first.
#[derive(Default)]
pub(super) struct Versions {
    pools: Vec<DescriptorPool>,
    /// Set when a column is in neither a writer's schema nor any version.
    pub(super) has_unknown_column: Cell<bool>,
}

impl Versions {
    /// Returns the table's own schema as the only version.
    pub(super) fn of(pool: DescriptorPool) -> Self {
        Self { pools: vec![pool], ..Self::default() }
    }

    /// Fetches the versions of each subject, from the latest back to the first one that has all columns.
    pub(super) async fn fetch(registry: Registry, subjects: Vec<String>, columns: Fields) -> Self {
        let mut pools = Vec::new();
        for subject in subjects {
            // A reader needs no right to the subject, and still reads every field that has the name of its column.
            if let Err(error) = fetch_subject(&registry, &subject, &columns, &mut pools).await {
                warn!(subject, %error, "the versions of a subject cannot be fetched");
            }
        }
        Self { pools, ..Self::default() }
    }

    /// Returns the field of a writer's message that another version calls `name`.
    pub(super) fn renamed(
        &self,
        writer: &MessageDescriptor,
        name: &str,
        columns: &[Column],
    ) -> Option<FieldDescriptor> {
        let named = |pool: &DescriptorPool| pool.get_message_by_name(writer.full_name())?.get_field_by_name(name);
        let Some(known) = self.pools.iter().find_map(named) else {
            // The column may belong to another message type of the same topic.
            let has_field = |message: MessageDescriptor| message.get_field_by_name(name).is_some();
            if !self.pools.iter().flat_map(DescriptorPool::all_messages).any(has_field) {
                self.has_unknown_column.set(true);
            }
            return None;
        };
        let written = writer.get_field(known.number())?;
        let is_same_type = match (written.kind().as_message(), known.kind().as_message()) {
            (Some(one), Some(other)) => written.is_map() || one.full_name() == other.full_name(),
            _ => keeps_values(&written.kind(), &known.kind()) || keeps_values(&known.kind(), &written.kind()),
        };
        let is_same_shape = written.is_list() == known.is_list() && written.is_map() == known.is_map();
        let has_own_column = columns.iter().any(|column| column.name() == written.name());
        (is_same_type && is_same_shape && !has_own_column).then_some(written)
    }
}

async fn fetch_subject(
    registry: &Registry,
    subject: &str,
    columns: &Fields,
    pools: &mut Vec<DescriptorPool>,
) -> Result<()> {
    let mut version = None;
    for _ in 0..VERSIONS_MAX {
        let found = registry.version(subject, version, SchemaType::Protobuf).await?;
        if let Some(file) = found.as_ref().and_then(|schema| registered_file(&schema.texts, None).ok()) {
            pools.push(file.parent_pool().clone());
            if file.messages().any(|message| has_columns(&message, columns)) {
                break;
            }
        }
        match version.or(found.and_then(|schema| schema.version)) {
            Some(current @ 2..) => version = Some(current - 1),
            _ => break,
        }
    }
    Ok(())
}

fn has_columns(message: &MessageDescriptor, columns: &Fields) -> bool {
    columns.iter().all(|column| {
        message.get_field_by_name(column.name()).is_some_and(|field| has_nested(&field, column.data_type()))
    })
}

fn has_nested(field: &FieldDescriptor, column: &DataType) -> bool {
    match (field.kind().as_message(), column) {
        (Some(_), DataType::List(element)) => has_nested(field, element.data_type()),
        (Some(entry), DataType::Map(entries, _)) => has_nested_values(entry, entries.data_type()),
        (Some(message), DataType::Struct(fields)) => has_columns(message, fields),
        _ => true,
    }
}

fn has_nested_values(entry: &MessageDescriptor, entries: &DataType) -> bool {
    let DataType::Struct(parts) = entries else { return true };
    entry.get_field(2).zip(parts.last()).is_none_or(|(values, column)| has_nested(&values, column.data_type()))
}
