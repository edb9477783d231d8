//! Derives schemas and partitionings from definitions. This file does no I/O.

use arrow::datatypes::Fields;
use weir_connector_kinds::catalog::TableDefinition;
use weir_connector_kinds::iceberg::{PartitionItem, Transform};
use weir_types::{Error, Result};

use super::references;
use crate::columns::{FieldMaker, can_widen};
use crate::metadata::{Field, PartitionField, PartitionSpec, Schema, TableMetadata, Type, Update, partition};

pub(super) fn maker(table: &TableMetadata) -> FieldMaker {
    FieldMaker { last_id: table.last_column_id, format_version: table.format_version }
}

/// Returns the table's schema with the `declared` columns that it lacks, and with wider types where they need them.
pub(crate) fn extended(table: &TableMetadata, declared: &Fields) -> Result<Schema> {
    let mut maker = maker(table);
    let wanted = declared.iter().map(|column| maker.field(column)).collect::<Result<Vec<_>>>()?;
    let mut schema = table.schema().clone();
    let mut last_id = table.last_column_id;
    extend(&mut schema.fields, &wanted, &mut last_id);
    Ok(schema)
}

/// New fields are optional, because the existing rows have no values for them.
pub(super) fn extend(fields: &mut Vec<Field>, wanted: &[Field], last_id: &mut i32) {
    for new in wanted {
        match fields.iter_mut().find(|field| field.name == new.name) {
            Some(field) => widen(&mut field.of, &new.of, last_id),
            None => fields.push(Field { required: false, ..renumbered(new, last_id) }),
        }
    }
}

fn widen(stored: &mut Type, wanted: &Type, last_id: &mut i32) {
    match (stored, wanted) {
        (Type::Struct(fields), Type::Struct(wanted)) => extend(fields, wanted, last_id),
        (Type::List(element), Type::List(wanted)) => widen(&mut element.of, &wanted.of, last_id),
        (Type::Map(entry), Type::Map(wanted)) => widen(&mut entry[1].of, &wanted[1].of, last_id),
        (stored, _) if can_widen(stored, wanted) => stored.clone_from(wanted),
        _ => {}
    }
}

fn renumbered(field: &Field, last_id: &mut i32) -> Field {
    *last_id += 1;
    let id = *last_id;
    let of = match &field.of {
        Type::Struct(fields) => Type::Struct(fields.iter().map(|part| renumbered(part, last_id)).collect()),
        Type::List(element) => Type::List(Box::new(renumbered(element, last_id))),
        Type::Map(entry) => Type::Map(Box::new(entry.each_ref().map(|part| renumbered(part, last_id)))),
        other => other.clone(),
    };
    Field { id, of, ..field.clone() }
}

/// Makes the columns of `key` the identifier of a schema's rows.
pub(super) fn set_key(schema: &mut Schema, key: &[String]) -> Result<()> {
    let id_of = |name: &String| {
        let is_suitable = |field: &&Field| {
            field.required && field.of.parts().is_empty() && !matches!(field.of, Type::Float | Type::Double)
        };
        schema.column(name).filter(is_suitable).map(|field| field.id).ok_or_else(|| {
            Error::invalid(format!("column {name} cannot be in the PRIMARY KEY of an Iceberg table"))
                .with_hint("A key has columns that are NOT NULL, and neither nested nor floating-point numbers.")
        })
    };
    schema.identifier_field_ids = key.iter().map(id_of).collect::<Result<_>>()?;
    Ok(())
}

/// Applies the difference of two definitions, in which a column may have been renamed.
pub(super) fn altered(
    table: &TableMetadata,
    [old, new]: [&TableDefinition; 2],
    renamed: Option<&(String, String)>,
) -> Result<Schema> {
    let mut schema = table.schema().clone();
    let mut last_id = table.last_column_id;
    let lacks = |definition: &TableDefinition, name: &str| definition.columns.find(name).is_none();
    if let Some((from, to)) = renamed {
        schema.fields.iter_mut().filter(|field| field.name == *from).for_each(|field| field.name.clone_from(to));
    }
    schema.fields.retain(|field| lacks(old, &field.name) || !lacks(new, &field.name));
    for column in new.columns.iter().filter(|column| !old.columns.iter().any(|before| before == *column)) {
        let wanted = maker(table).field(column)?;
        extend(&mut schema.fields, std::slice::from_ref(&wanted), &mut last_id);
        for field in schema.fields.iter_mut().filter(|field| field.name == wanted.name) {
            if !is_same(&wanted.of, &field.of) || (wanted.required && !field.required) {
                return Err(Error::invalid(format!("the rows of an Iceberg table may not fit the new type of column {}", field.name))
                    .with_hint("A column can become nullable, BIGINT after INT, DOUBLE after FLOAT, or a DECIMAL with more digits before its point, and a ROW can gain fields. A new column must be nullable."));
            }
            field.required = wanted.required;
        }
    }
    schema.fields.sort_by_key(|field| new.columns.find(&field.name).map_or(usize::MAX, |(position, _)| position));
    if old.primary_key != new.primary_key {
        set_key(&mut schema, &new.primary_key)?;
    }
    Ok(schema)
}

/// Returns whether a declared type describes a stored one.
fn is_same(declared: &Type, stored: &Type) -> bool {
    let has_namesake = |own: &Field| stored.parts().iter().any(|it| it.name == own.name && is_same(&own.of, &it.of));
    match (declared, stored) {
        (Type::Struct(_), Type::Struct(_)) | (Type::List(_), Type::List(_)) | (Type::Map(_), Type::Map(_)) => {
            declared.parts().len() == stored.parts().len() && declared.parts().iter().all(has_namesake)
        }
        (Type::String, Type::Uuid) | (Type::Binary, Type::Fixed(_)) => true,
        _ => declared == stored,
    }
}

/// Returns the updates that make `schema` the current one.
pub(super) fn updates(table: &TableMetadata, schema: Schema) -> Result<Vec<Update>> {
    if schema == *table.schema() {
        return Ok(Vec::new());
    }
    references::check(table, &schema)?;
    let schema_id = table.schemas.iter().map(|schema| schema.schema_id + 1).max().unwrap_or(0);
    let last_column_id = table.last_column_id.max(schema.highest_id());
    let properties = references::property_updates(table, &schema);
    let own = [
        Update::AddSchema { schema: Schema { schema_id, ..schema }, last_column_id },
        Update::SetCurrentSchema { schema_id: -1 },
    ];
    Ok(own.into_iter().chain(properties).collect())
}

/// Returns a partitioning of the table's current schema. It reuses an earlier one, or its fields, if they are equal.
pub(super) fn partitioning(table: &TableMetadata, items: &[PartitionItem]) -> Result<PartitionSpec> {
    let mut last_id = table.last_partition_id;
    let mut fields: Vec<PartitionField> = Vec::new();
    for item in items {
        let source = table
            .schema()
            .column(&item.column)
            .filter(|field| partition::result_type(item.transform, &field.of).is_some());
        let source = source.ok_or_else(|| {
            Error::invalid(format!("an Iceberg table cannot be partitioned by {item}"))
                .with_hint("The column must be a top-level one, and have a type that the transform accepts.")
        })?;
        let transform = item.transform.stored_name();
        let mut earlier = table.partition_specs.iter().flat_map(|spec| &spec.fields);
        let field = earlier
            .find(|field| field.source_id == source.id && field.transform == transform)
            .cloned()
            .unwrap_or_else(|| {
                last_id += 1;
                let usual = match item.transform {
                    Transform::Identity => source.name.clone(),
                    Transform::Truncate(_) => format!("{}_trunc", source.name),
                    other => format!("{}_{}", source.name, other.name()),
                };
                let mut used = table.partition_specs.iter().flat_map(|spec| &spec.fields).chain(&fields);
                let is_taken = used.any(|field| field.name == usual)
                    || table.schema().column(&usual).is_some_and(|it| it.id != source.id);
                let name = if is_taken { format!("{usual}_{last_id}") } else { usual };
                PartitionField { source_id: source.id, field_id: last_id, name, transform: transform.clone() }
            });
        let is_time = |name: &str| ["year", "month", "day", "hour"].contains(&name);
        let is_redundant =
            |other: &PartitionField| other.transform == transform || (is_time(&other.transform) && is_time(&transform));
        if fields.iter().any(|other| other.source_id == source.id && is_redundant(other)) {
            return Err(
                Error::invalid(format!("the partitioning by {item} is redundant")).with_hint("Keep the finer one.")
            );
        }
        fields.push(field);
    }
    let new_id = table.partition_specs.iter().map(|spec| spec.spec_id + 1).max().unwrap_or(0);
    let spec_id = table.partition_specs.iter().find(|spec| spec.fields == fields).map_or(new_id, |spec| spec.spec_id);
    Ok(PartitionSpec { spec_id, fields })
}
