//! Keeps the parts of a table's metadata that refer to columns valid when its schema changes. This file does no I/O.
//!
//! Other engines cannot load a table with a dangling reference, and only a REST catalog would reject the commit.

use serde::{Deserialize, Serialize};
use weir_types::{Error, Result};

use crate::metadata::{Field, NAME_MAPPING, Properties, Schema, TableMetadata, Update};

/// Precedes the path of a column in a property such as `write.metadata.metrics.column.a.b`.
const COLUMN_INFIX: &str = ".column.";

/// Rejects a schema that does not fit the table's partitionings or its sort order.
pub(super) fn check(table: &TableMetadata, schema: &Schema) -> Result<()> {
    let dropped = |id: i32| table.schema().field(id).filter(|_| schema.field(id).is_none()).map(|field| &field.name);
    for field in table.partition_specs.iter().flat_map(|spec| &spec.fields) {
        if let Some(name) = dropped(field.source_id) {
            let message = format!("column {name} cannot be dropped, because the table is or was partitioned by it");
            return Err(Error::invalid(message).with_hint("Rename the column instead, or write a new table."));
        }
        let is_new = |column: &Field| table.schema().column(&column.name).is_none_or(|old| old.id != column.id);
        if schema.column(&field.name).is_some_and(|column| column.id != field.source_id && is_new(column)) {
            let message = format!("a column cannot be named {}, because a field of the partitioning is", field.name);
            return Err(Error::invalid(message).with_hint("Choose another name."));
        }
    }
    let orders = table.other.get("sort-orders").and_then(|orders| orders.as_array()).into_iter().flatten();
    let current = orders.filter(|order| order.get("order-id") == table.other.get("default-sort-order-id"));
    let mut sources =
        current.filter_map(|order| order["fields"].as_array()).flatten().map(|it| it["source-id"].as_i64());
    sources.find_map(|id| dropped(id?.try_into().ok()?)).map_or(Ok(()), |name| {
        Err(Error::invalid(format!("column {name} cannot be dropped, because the table is sorted by it"))
            .with_hint("First change the sort order, as with Spark's ALTER TABLE … WRITE UNORDERED."))
    })
}

/// Returns the updates of the properties that have names of columns.
pub(super) fn property_updates(table: &TableMetadata, schema: &Schema) -> Vec<Update> {
    let mut updates = Properties::new();
    let mut removals = Vec::new();
    for (key, value) in table.properties.iter().filter(|(key, _)| key.starts_with("write.")) {
        let Some((prefix, path)) = key.split_once(COLUMN_INFIX) else { continue };
        let Some(id) = id_of(&table.schema().fields, path) else { continue };
        let new_path = schema.path_of(id).map(|parts| Vec::from_iter(parts.iter().map(|it| &*it.name)).join("."));
        if new_path.as_deref() != Some(path) {
            removals.push(key.clone());
            updates.extend(new_path.map(|path| (format!("{prefix}{COLUMN_INFIX}{path}"), value.clone())));
        }
    }
    if let Some(mut mapping) = table.properties.get(NAME_MAPPING).and_then(|json| serde_json::from_str(json).ok()) {
        add_names(&mut mapping, &schema.fields);
        updates.extend(serde_json::to_string(&mapping).ok().map(|json| (NAME_MAPPING.to_owned(), json)));
    }
    let removal = (!removals.is_empty()).then_some(Update::RemoveProperties { removals });
    removal.into_iter().chain((!updates.is_empty()).then_some(Update::SetProperties { updates })).collect()
}

fn id_of(fields: &[Field], path: &str) -> Option<i32> {
    fields.iter().find_map(|field| match path.strip_prefix(&field.name)? {
        "" => Some(field.id),
        rest => id_of(field.of.parts(), rest.strip_prefix('.')?),
    })
}

/// The names that a field can have in the files that were imported without field ids.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct MappedField {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    field_id: Option<i32>,
    names: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    fields: Vec<MappedField>,
}

/// Gives each field its current name, which no other one may keep. Its earlier names remain for older files.
fn add_names(mapping: &mut Vec<MappedField>, fields: &[Field]) {
    for field in fields {
        if mapping.iter().all(|mapped| mapped.field_id != Some(field.id)) {
            mapping.push(MappedField { field_id: Some(field.id), names: Vec::new(), fields: Vec::new() });
        }
        for mapped in mapping.iter_mut() {
            mapped.names.retain(|name| *name != field.name);
            if mapped.field_id == Some(field.id) {
                mapped.names.push(field.name.clone());
                add_names(&mut mapped.fields, field.of.parts());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::metadata::Type;

    fn schema(columns: &[(i32, &str)]) -> Schema {
        let fields = columns.iter().map(|(id, name)| Field::new(*id, name, false, Type::Int)).collect();
        Schema { fields, ..Schema::default() }
    }

    fn table() -> TableMetadata {
        TableMetadata { schemas: vec![schema(&[(1, "a"), (2, "b")])], ..TableMetadata::default() }
    }

    #[test]
    fn a_column_of_the_current_sort_order_cannot_be_dropped() {
        let mut table = table();
        let orders =
            json!([{"order-id": 1, "fields": [{"source-id": 1}]}, {"order-id": 2, "fields": [{"source-id": 2}]}]);
        table.other.extend([("sort-orders".to_owned(), orders), ("default-sort-order-id".to_owned(), json!(2))]);
        check(&table, &schema(&[(2, "renamed")])).unwrap();
        assert!(check(&table, &schema(&[(1, "a")])).unwrap_err().message.contains("sorted by it"));
    }

    #[test]
    fn properties_follow_the_names_of_columns() {
        let mut table = table();
        let properties = [
            ("write.metadata.metrics.column.a", "full"),
            ("write.metadata.metrics.column.b", "none"),
            (NAME_MAPPING, r#"[{"field-id":1,"names":["a","first"]},{"field-id":2,"names":["b"]}]"#),
        ];
        table.properties = properties.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        property_updates(&table, &schema(&[(1, "c"), (3, "a")])).into_iter().for_each(|update| table.apply(update, 0));
        let mapping =
            r#"[{"field-id":1,"names":["first","c"]},{"field-id":2,"names":["b"]},{"field-id":3,"names":["a"]}]"#;
        let expected = [("write.metadata.metrics.column.c", "full"), (NAME_MAPPING, mapping)];
        assert_eq!(table.properties, expected.map(|(key, value)| (key.to_owned(), value.to_owned())).into());
    }
}
