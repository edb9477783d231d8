//! The rows of `pg_catalog` that describe tables, views, their columns and their keys.

use weir_pg_types::{Datum, Modifier};

use super::{Row, count, vector};
use crate::objects::{Constraint, Relation, RelationKind, index_definition};
use crate::oids::{BTREE_OID, HEAP_OID, role_oid, schema_oid};
use crate::types::TypeDescription;
use crate::{Column, IndexColumn, SystemCatalog};

/// Returns the number by which the catalogs refer to the column at a position.
fn column_number(position: &usize) -> u32 {
    *position as u32 + 1
}

pub(super) fn class(relation: &Relation) -> Row {
    let (kind, access_method, replica_identity) = match relation.kind {
        RelationKind::Table => ("r", HEAP_OID, "d"),
        RelationKind::View => ("v", 0, "n"),
        RelationKind::Index(_) => ("i", BTREE_OID, "n"),
    };
    // `relpages` stays 0, because some clients would otherwise divide their scans by `ctid`, which Weir lacks.
    row! {
        oid: relation.oid, relname: relation.name(), relnamespace: schema_oid(relation.schema()),
        relowner: role_oid(relation.owner()), relam: access_method,
        reltuples: relation.description.row_estimate.map_or(-1.0, |rows| rows as f32),
        relhasindex: relation.has_index(), relpersistence: "p", relkind: kind,
        relnatts: count(relation.columns().len()), relispopulated: true, relreplident: replica_identity,
    }
}

pub(super) fn attributes(relation: &Relation) -> impl Iterator<Item = Row> {
    let row = |(column, number): (&Column, i32)| {
        let entry = TypeDescription::with_oid(column.data_type.oid())?;
        Some(row! {
            attrelid: relation.oid, attname: column.name.clone(), atttypid: entry.oid, attlen: entry.length,
            attnum: number, atttypmod: Modifier::encode(column.modifier, &column.data_type),
            attndims: i32::from(entry.is_array()), attbyval: entry.is_passed_by_value(), attalign: entry.alignment,
            attstorage: entry.storage(), attnotnull: relation.kind == RelationKind::Table && !column.is_nullable,
            attislocal: true, attcollation: entry.collation_oid,
        })
    };
    relation.columns().iter().zip(1..).filter_map(row)
}

pub(super) fn indexes(catalog: &SystemCatalog) -> Vec<Row> {
    let row = |(table, index): (&Relation, &Relation)| {
        let types = index.columns().iter().filter_map(|column| TypeDescription::with_oid(column.data_type.oid()));
        let width = count(index.columns().len());
        let option = |column: &IndexColumn| u32::from(column.is_descending) + 2 * u32::from(column.has_nulls_first);
        row! {
            indexrelid: index.oid, indrelid: table.oid, indnatts: width, indnkeyatts: width,
            indisunique: index.is_primary_index(), indisprimary: index.is_primary_index(), indimmediate: true,
            indisvalid: true, indisready: true, indislive: true,
            indkey: vector(index.index_columns.iter().map(|column| column_number(&column.position))),
            indcollation: vector(types.clone().map(|entry| entry.collation_oid)),
            indclass: vector(types.map(|entry| entry.oid)), indoption: vector(index.index_columns.iter().map(option)),
        }
    };
    catalog.objects().indexes().map(row).collect()
}

pub(super) fn constraints(catalog: &SystemCatalog) -> Vec<Row> {
    let row = |(oid, constraint): (&u32, &Constraint)| {
        let is_primary_key = constraint.index_oid.is_some();
        row! {
            oid: *oid, conname: &*constraint.name, connamespace: constraint.schema_oid,
            contype: if is_primary_key { "p" } else { "n" }, conenforced: true, convalidated: true,
            conrelid: constraint.table_oid, conindid: constraint.index_oid.unwrap_or(0), confupdtype: " ",
            confdeltype: " ", confmatchtype: " ", conislocal: true, connoinherit: is_primary_key,
            conkey: Datum::array(constraint.columns.iter().map(column_number)),
        }
    };
    catalog.objects().constraints.iter().map(row).collect()
}

pub(super) fn tables(catalog: &SystemCatalog) -> Vec<Row> {
    let row = |table: &Relation| {
        row! {
            schemaname: table.schema(), tablename: table.name(), tableowner: table.owner(),
            hasindexes: table.has_index(), hasrules: false, hastriggers: false, rowsecurity: false,
        }
    };
    catalog.objects().of_kind(RelationKind::Table).map(row).collect()
}

pub(super) fn views(catalog: &SystemCatalog) -> Vec<Row> {
    let row = |view: &Relation| {
        row! { schemaname: view.schema(), viewname: view.name(), viewowner: view.owner(), definition: view.query() }
    };
    catalog.objects().of_kind(RelationKind::View).map(row).collect()
}

pub(super) fn index_definitions(catalog: &SystemCatalog) -> Vec<Row> {
    let row = |(table, index): (&Relation, &Relation)| {
        row! {
            schemaname: table.schema(), tablename: table.name(), indexname: index.name(),
            indexdef: index_definition(index, &table.qualified_name()),
        }
    };
    catalog.objects().indexes().map(row).collect()
}

/// Returns the columns that identify a table in the statistics views. The counters that Weir lacks are NULL there.
fn statistics_key(table: &Relation) -> Row {
    row! { relid: table.oid, schemaname: table.schema(), relname: table.name() }
}

pub(super) fn table_statistics(catalog: &SystemCatalog) -> Vec<Row> {
    let row = |table: &Relation| {
        let live_rows = table.description.row_estimate.map(u64::cast_signed);
        [statistics_key(table), row! { n_live_tup: live_rows, n_dead_tup: 0 }].concat()
    };
    catalog.objects().of_kind(RelationKind::Table).map(row).collect()
}

pub(super) fn input_statistics(catalog: &SystemCatalog) -> Vec<Row> {
    catalog.objects().of_kind(RelationKind::Table).map(statistics_key).collect()
}

pub(super) fn index_statistics(catalog: &SystemCatalog) -> Vec<Row> {
    let row = |(table, index): (&Relation, &Relation)| {
        [statistics_key(table), row! { indexrelid: index.oid, indexrelname: index.name() }].concat()
    };
    catalog.objects().indexes().map(row).collect()
}
