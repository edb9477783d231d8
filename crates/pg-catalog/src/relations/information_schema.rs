//! The rows of `information_schema`. They describe the tables of Weir, and not the system relations.

use super::built_in::COLLATIONS;
use super::{Generator, Row};
use crate::objects::{CATALOG_SCHEMA, Relation, RelationKind};
use crate::types::{Limits, TypeDescription};
use crate::{Column, SystemCatalog};

pub(super) const GENERATORS: &[Generator] = &[
    ("character_sets", character_sets),
    ("collations", collations),
    ("column_privileges", column_privileges),
    ("columns", columns),
    ("constraint_column_usage", |catalog| key_columns(catalog, |_| Vec::new())),
    ("constraint_table_usage", |catalog| catalog.objects().primary_keys().map(|key| key_name(catalog, key)).collect()),
    ("element_types", element_types),
    ("enabled_roles", |catalog| vec![row! { role_name: catalog.session.user() }]),
    ("information_schema_catalog_name", |catalog| vec![row! { catalog_name: catalog.session.database() }]),
    ("key_column_usage", |catalog| key_columns(catalog, |number| row! { ordinal_position: number })),
    ("role_column_grants", column_privileges),
    ("role_table_grants", table_privileges),
    ("schemata", schemas),
    ("table_constraints", constraints),
    ("table_privileges", table_privileges),
    ("tables", tables),
    ("views", views),
];

fn table_name(catalog: &SystemCatalog, table: &Relation) -> Row {
    row! { table_catalog: catalog.session.database(), table_schema: table.schema(), table_name: table.name() }
}

fn key_name(catalog: &SystemCatalog, (table, index): (&Relation, &Relation)) -> Row {
    let name = row! {
        constraint_catalog: catalog.session.database(), constraint_schema: index.schema(), constraint_name: index.name(),
    };
    [name, table_name(catalog, table)].concat()
}

/// Returns the columns of all tables and views, each with its relation and its number.
fn all_columns(catalog: &SystemCatalog) -> impl Iterator<Item = (&Relation, &Column, i32)> {
    let relations = catalog.objects().tables_and_views();
    relations.flat_map(|table| table.columns().iter().zip(1..).map(move |(column, number)| (table, column, number)))
}

fn schemas(catalog: &SystemCatalog) -> Vec<Row> {
    let row = |name: &String| {
        row! {
            catalog_name: catalog.session.database(), schema_name: name.as_str(), schema_owner: catalog.schema_owner(name),
        }
    };
    catalog.objects().schemas.values().map(row).collect()
}

fn tables(catalog: &SystemCatalog) -> Vec<Row> {
    let row = |table: &Relation| {
        let table_type = if table.kind == RelationKind::View { "VIEW" } else { "BASE TABLE" };
        [table_name(catalog, table), row! { table_type: table_type, is_insertable_into: "NO", is_typed: "NO" }].concat()
    };
    catalog.objects().tables_and_views().map(row).collect()
}

fn views(catalog: &SystemCatalog) -> Vec<Row> {
    let row = |view: &Relation| {
        let properties = row! {
            view_definition: view.query(), check_option: "NONE", is_updatable: "NO", is_insertable_into: "NO",
            is_trigger_updatable: "NO", is_trigger_deletable: "NO", is_trigger_insertable_into: "NO",
        };
        [table_name(catalog, view), properties].concat()
    };
    catalog.objects().of_kind(RelationKind::View).map(row).collect()
}

fn data_type(catalog: &SystemCatalog, entry: &TypeDescription) -> Row {
    row! {
        data_type: if entry.is_array() { "ARRAY" } else { &entry.standard_name },
        udt_catalog: catalog.session.database(), udt_schema: CATALOG_SCHEMA, udt_name: &*entry.name,
    }
}

fn columns(catalog: &SystemCatalog) -> Vec<Row> {
    let row = |(table, column, number): (&Relation, &Column, i32)| {
        let limits = Limits::of(&column.data_type, column.modifier);
        let mut row = table_name(catalog, table);
        row.extend(row! {
            column_name: column.name.clone(), ordinal_position: number,
            is_nullable: if column.is_nullable || table.kind == RelationKind::View { "YES" } else { "NO" },
            character_maximum_length: limits.characters, character_octet_length: limits.octets,
            numeric_precision: limits.precision, numeric_precision_radix: limits.radix, numeric_scale: limits.scale,
            datetime_precision: limits.fractional_digits, dtd_identifier: number.to_string(), is_self_referencing: "NO",
            is_identity: "NO", identity_cycle: "NO", is_generated: "NEVER", is_updatable: "NO",
        });
        row.extend(data_type(catalog, TypeDescription::with_oid(column.data_type.oid())?));
        Some(row)
    };
    all_columns(catalog).filter_map(row).collect()
}

fn element_types(catalog: &SystemCatalog) -> Vec<Row> {
    let row = |(table, column, number): (&Relation, &Column, i32)| {
        let array = TypeDescription::with_oid(column.data_type.oid()).filter(|entry| entry.is_array())?;
        let owner = row! {
            object_catalog: catalog.session.database(), object_schema: table.schema(), object_name: table.name(),
            object_type: "TABLE", collection_type_identifier: number.to_string(), dtd_identifier: format!("a{number}"),
        };
        Some([owner, data_type(catalog, TypeDescription::with_oid(array.element_oid)?)].concat())
    };
    all_columns(catalog).filter_map(row).collect()
}

fn constraints(catalog: &SystemCatalog) -> Vec<Row> {
    let properties =
        row! { constraint_type: "PRIMARY KEY", is_deferrable: "NO", initially_deferred: "NO", enforced: "YES" };
    catalog.objects().primary_keys().map(|key| [key_name(catalog, key), properties.clone()].concat()).collect()
}

/// Returns a row for each column of each primary key, with the values that `describe` returns for its number in the key.
fn key_columns(catalog: &SystemCatalog, describe: fn(i32) -> Row) -> Vec<Row> {
    let mut rows = Vec::new();
    for (table, index) in catalog.objects().primary_keys() {
        for (column, number) in index.columns().iter().zip(1..) {
            rows.push(
                [key_name(catalog, (table, index)), row! { column_name: column.name.clone() }, describe(number)]
                    .concat(),
            );
        }
    }
    rows
}

/// Returns the grant by which the session reads a table. It cannot see the grants to other users.
fn grant(catalog: &SystemCatalog, table: &Relation) -> Row {
    let grant =
        row! { grantor: table.owner(), grantee: catalog.session.user(), privilege_type: "SELECT", is_grantable: "NO" };
    [grant, table_name(catalog, table)].concat()
}

fn table_privileges(catalog: &SystemCatalog) -> Vec<Row> {
    let row = |table| [grant(catalog, table), row! { with_hierarchy: "YES" }].concat();
    catalog.objects().tables_and_views().map(row).collect()
}

fn column_privileges(catalog: &SystemCatalog) -> Vec<Row> {
    let row = |(table, column, _): (&Relation, &Column, i32)| {
        [grant(catalog, table), row! { column_name: column.name.clone() }].concat()
    };
    all_columns(catalog).map(row).collect()
}

fn character_sets(catalog: &SystemCatalog) -> Vec<Row> {
    vec![row! {
        character_set_name: "UTF8", character_repertoire: "UCS", form_of_use: "UTF8",
        default_collate_catalog: catalog.session.database(), default_collate_schema: CATALOG_SCHEMA,
        default_collate_name: "C",
    }]
}

fn collations(catalog: &SystemCatalog) -> Vec<Row> {
    let row = |name: &str| {
        row! {
            collation_catalog: catalog.session.database(), collation_schema: CATALOG_SCHEMA, collation_name: name,
            pad_attribute: "NO PAD",
        }
    };
    COLLATIONS.map(|(_, name, ..)| row(name)).into()
}
