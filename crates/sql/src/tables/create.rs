//! Binds the columns of `CREATE TABLE` and validates its options against the connector's descriptor.

use std::collections::{BTreeMap, BTreeSet};

use arrow::datatypes::DataType;
use datafusion::prelude::Expr;
use sqlparser::ast::Spanned;
use sqlparser::tokenizer::Location;
use weir_functions::types;
use weir_types::Result;
use weir_types::access::Secret;
use weir_types::connector::{LATE_ROWS_TABLE, PARTITIONED_BY, Partitions};
use weir_types::graph::ConnectorSpec;

use super::options::connector;
use super::{declared, flink_options, legacy_options, metadata, unavailable};
use crate::bind::cast::castable;
use crate::bind::function_catalog::FunctionCatalog;
use crate::bind::{Context, Relation, Scope, Value, lengths};
use crate::error::{invalid, nearest, start};
use crate::relations::{Column, Origin, Role, Table, Watermark, substitute};
use crate::syntax::data_type::SqlType;
use crate::syntax::places::DATABASE;
use crate::syntax::{ColumnKind, CreateTable, TableOption, quoted};

/// Builds the table that a `CREATE TABLE` statement declares.
pub(crate) fn create(
    definition: &CreateTable,
    at: Location,
    time_zone: &str,
    functions: &FunctionCatalog,
) -> Result<Table> {
    let table = connector(&definition.options, definition.end)
        .and_then(|connector| with_connector(definition, connector, at, time_zone, functions));
    match table {
        Err(error) if unavailable::is_named_in(&definition.options) => {
            let table = with_connector(definition, unavailable::placeholder(), at, time_zone, functions)?;
            Ok(Table { unusable: Some(error), ..table })
        }
        table => table,
    }
}

fn with_connector(
    definition: &CreateTable,
    mut connector: ConnectorSpec,
    at: Location,
    time_zone: &str,
    functions: &FunctionCatalog,
) -> Result<Table> {
    if let Some(keys) = connector.kind.descriptor().catalog {
        let mut names = definition.name.value.rsplit('.');
        for (key, name) in [(keys.table, names.next()), (keys.database, names.next())] {
            connector.options.entry(key.to_owned()).or_insert_with(|| name.unwrap_or(DATABASE).to_owned());
        }
    }
    let late_rows_table = connector.options.get(LATE_ROWS_TABLE).cloned();
    let mut names = BTreeSet::new();
    for column in &definition.columns {
        if !names.insert(&column.name.value) {
            return Err(invalid(column.name.span.start, format!("column {} is declared twice", column.name.value)));
        }
    }
    let mut table = Table {
        name: definition.name.value.clone(),
        location: definition.name.span.start,
        columns: Vec::new(),
        origins: Vec::new(),
        watermark: None,
        primary_key: Vec::new(),
        connector,
        has_change_rows: false,
        on_conflict: Default::default(),
        late_rows_table,
        watermark_limits: flink_options::watermark_limits(&definition.options, Default::default())?,
        time_zone: time_zone.to_owned(),
        unusable: None,
        lineage: Default::default(),
        stored: None,
        option_sources: BTreeMap::new(),
    };
    // The translation can fail only for an unusable table, which keeps no options.
    record_sources(&mut table, &legacy_options::modern(&definition.options).unwrap_or_default());
    stored_columns(definition, &mut table)?;
    computed_columns(definition, &mut table, time_zone, functions)?;
    match &definition.watermark {
        // No connector provides source watermarks, so the table has no event time but is otherwise usable.
        Some((name, _)) if definition.has_source_watermark() => drop(position(&table, &name.value, name.span.start)?),
        Some((name, expr)) => set_watermark(&mut table, name, expr, time_zone, functions)?,
        None => {}
    }
    for name in &definition.primary_key {
        let index = position(&table, &name.value, name.span.start)?;
        if table.origins[index] != Origin::Physical {
            return Err(invalid(
                name.span.start,
                format!("column {} of the PRIMARY KEY is not a physical column", name.value),
            ));
        }
        table.columns[index].nullable = false;
        table.primary_key.push(index);
    }
    partition_columns(definition, &mut table)?;
    declared::check(definition, &mut table)?;
    check_upserts(&table, definition.end)?;
    if table.columns.is_empty() {
        return Err(invalid(at, format!("table {} has no columns", table.name)).with_hint(format!(
            "Connector '{}' does not infer them. List those that you need after the name, as in (id BIGINT, name STRING).",
            table.kind()
        )));
    }
    Ok(table)
}

impl Table {
    /// Converts a column's value for writing. Metadata is cast from its declared type to the connector's type.
    pub(crate) fn written(&self, index: usize, value: Value) -> Result<(Expr, Column)> {
        let column = Column { role: Role::Plain, ..self.columns[index].clone() };
        match &self.origins[index] {
            // The connector formats the values of partition columns itself.
            Origin::Metadata { key, native, .. } if weir_types::partition::parse_key(key).is_none() => {
                let cx = Context::new(Scope::nameless(&[]), self.location, &self.time_zone);
                let cast = cx.cast(value, &native.data_type)?;
                Ok((cast.expr, Column { data_type: cast.data_type, ..column }))
            }
            _ => Ok((value.expr, column)),
        }
    }
}

/// Returns a copy of the table in which the `given` options override the declared ones.
pub(crate) fn with_options(table: &Table, given: &[(TableOption, Secret)], at: Location) -> Result<Table> {
    let kind = table.kind();
    if kind == unavailable::KIND {
        return Ok(table.clone());
    }
    let option = |key: &str| TableOption { key: key.to_owned(), location: at, value_location: at, source: None };
    // The connector stores options such as `value.format` without their prefix.
    let is_given = |key: &str| {
        given
            .iter()
            .any(|(option, _)| option.key == key || option.key.strip_prefix(metadata::VALUE_PREFIX) == Some(key))
    };
    // The connector's check derives its internal options again.
    let own = table.connector.options.iter().filter(|(key, _)| !is_given(key) && !key.starts_with('$'));
    let own = own.map(|(key, value)| (option(key), Secret::new(value)));
    let options: Vec<_> = std::iter::once((option("connector"), Secret::new(kind.as_str()))).chain(own).collect();
    if given.iter().any(|(option, _)| option.key == "connector") {
        return Err(invalid(at, format!("a hint cannot change the connector of table {}", table.name))
            .with_hint("Declare another table: CREATE TABLE … WITH (…) LIKE …."));
    }
    let connector = connector(&[options.as_slice(), given].concat(), at)?;
    let late_rows_table = connector.options.get(LATE_ROWS_TABLE).cloned();
    let watermark_limits = flink_options::watermark_limits(given, table.watermark_limits.clone())?;
    let mut table = Table { connector, late_rows_table, watermark_limits, ..table.clone() };
    record_sources(&mut table, given);
    check_upserts(&table, at)?;
    declared::check_hint(&mut table, at)?;
    Ok(table)
}

/// Records where the options come from, with and without the prefix that the connector may remove from their keys.
fn record_sources(table: &mut Table, options: &[(TableOption, Secret)]) {
    for (option, _) in options {
        let Some(source) = &option.source else {
            table.option_sources.remove(&option.key);
            continue;
        };
        for key in option.key.strip_prefix(metadata::VALUE_PREFIX).into_iter().chain([option.key.as_str()]) {
            table.option_sources.insert(key.to_owned(), source.clone());
        }
    }
}

fn check_upserts(table: &Table, at: Location) -> Result<()> {
    // A connector that is upsert-only or has no formats does these checks itself.
    let descriptor = table.kind().descriptor();
    if !table.connector.is_upsert() || descriptor.is_upsert || descriptor.formats.is_empty() {
        return Ok(());
    }
    if table.primary_key.is_empty() || table.connector.options.contains_key("key.fields") {
        let what =
            format!("table {} with 'changelog.mode' = 'upsert' needs a PRIMARY KEY, and no 'key.fields'", table.name);
        return Err(invalid(at, what).with_hint("Declare PRIMARY KEY (…) NOT ENFORCED: it defines the record key."));
    }
    let formats = descriptor.upsert_formats;
    if !formats.contains(&table.connector.text("format").unwrap_or("json")) {
        let formats = formats.join("' or '");
        return Err(invalid(at, format!("'changelog.mode' = 'upsert' requires 'format' = '{formats}'")));
    }
    Ok(())
}

/// Applies `PARTITIONED BY`. Partition values are stored in directory names, so the columns become connector metadata.
fn partition_columns(definition: &CreateTable, table: &mut Table) -> Result<()> {
    let Some(first) = definition.partitioned_by.first() else { return Ok(()) };
    match table.kind().descriptor().partitions {
        Partitions::Folders => {}
        Partitions::Ignored => return Ok(()),
        Partitions::Transforms => {
            let columns = Vec::from_iter(definition.partitioned_by.iter().map(|name| quoted(&name.value)));
            table.connector.options.insert(PARTITIONED_BY.to_owned(), columns.join(", "));
            return Ok(());
        }
        Partitions::None => {
            let exists = |name: &sqlparser::ast::Ident| position(table, &name.value, name.span.start).map(drop);
            return definition.partitioned_by.iter().try_for_each(exists);
        }
    }
    for (place, name) in definition.partitioned_by.iter().enumerate() {
        let index = position(table, &name.value, name.span.start)?;
        let at = name.span.start;
        let column = &table.columns[index];
        if table.origins[index] != Origin::Physical {
            return Err(invalid(
                at,
                format!("column {} of PARTITIONED BY is not a physical column, or is listed twice", column.name),
            ));
        }
        if !matches!(column.data_type, DataType::Utf8 | DataType::Boolean | DataType::Date32)
            && !column.data_type.is_integer()
        {
            return Err(invalid(
                at,
                format!("cannot partition by a column of type {}", types::name(&column.data_type)),
            )
            .with_hint(
                "Use a STRING, an integer, a BOOLEAN or a DATE: DATE_FORMAT(ts, 'HH:mm') converts a timestamp \
                 to a STRING.",
            ));
        }
        // The source of a strict table converts the values itself, and rejects those that a cast would change.
        let is_strict = weir_connector_kinds::formats::is_strict(&table.connector);
        let scanned_type = if is_strict { column.data_type.clone() } else { DataType::Utf8 };
        let native = Column::plain(&name.value, scanned_type, column.nullable);
        let key = weir_types::partition::key(place, &name.value);
        table.origins[index] = Origin::Metadata { key, native, is_virtual: false };
    }
    if !table.origins.contains(&Origin::Physical) {
        return Err(invalid(first.span.start, "all columns are partition columns: none is left to store in the files"));
    }
    Ok(())
}

fn position(table: &Table, name: &str, at: Location) -> Result<usize> {
    table.columns.iter().position(|column| column.name == name).ok_or_else(|| {
        let error = invalid(at, format!("column {name} does not exist"));
        match nearest(name, table.columns.iter().map(|column| column.name.as_str())) {
            Some(near) => error.with_hint(format!("Did you mean {near}? Names are case-sensitive.")),
            None => error,
        }
    })
}

/// Adds the physical and metadata columns, and placeholders for the computed columns.
fn stored_columns(definition: &CreateTable, table: &mut Table) -> Result<()> {
    for column in &definition.columns {
        let name = column.name.value.clone();
        let (declared, origin) = match &column.kind {
            ColumnKind::Physical(sql_type @ SqlType { data_type, nullable, is_multiset, .. }) => {
                let role = if *is_multiset { Role::Multiset } else { Role::Plain };
                let column = Column::plain(name, data_type.clone(), *nullable);
                (Column { role, length: sql_type.column_length(), ..column }, Origin::Physical)
            }
            ColumnKind::Computed(_) => {
                let unknown = datafusion::common::ScalarValue::Null;
                (Column::plain(name, DataType::Null, true), Origin::Computed(datafusion::logical_expr::lit(unknown)))
            }
            ColumnKind::Metadata { sql_type, key, is_virtual } => {
                let at = column.name.span.start;
                let key = key.clone().unwrap_or_else(|| name.clone());
                let native = if table.kind() == unavailable::KIND {
                    Column::plain(&key, sql_type.data_type.clone(), true)
                } else {
                    metadata::column(&table.connector, &key, at)?
                };
                if !castable(&native.data_type, &sql_type.data_type) {
                    return Err(metadata::not_castable(&native, &sql_type.data_type, at));
                }
                let nullable = sql_type.nullable;
                (
                    Column::plain(name, sql_type.data_type.clone(), nullable),
                    Origin::Metadata { key, native, is_virtual: *is_virtual },
                )
            }
        };
        table.columns.push(declared);
        table.origins.push(origin);
    }
    Ok(())
}

fn computed_columns(
    definition: &CreateTable,
    table: &mut Table,
    time_zone: &str,
    functions: &FunctionCatalog,
) -> Result<()> {
    // A computed column may reference only physical and metadata columns, not itself or other computed columns.
    let visible: Vec<usize> =
        (0..table.columns.len()).filter(|index| !matches!(table.origins[*index], Origin::Computed(_))).collect();
    let stored: Vec<Column> = visible.iter().map(|index| table.columns[*index].clone()).collect();
    let relations = [Relation::new(Some(definition.name.value.clone()), 0..stored.len())];
    let scope = Scope { columns: &stored, relations: &relations };
    for (index, column) in definition.columns.iter().enumerate() {
        let ColumnKind::Computed(expr) = &column.kind else { continue };
        let cx = Context::new(scope, start(expr.span(), column.name.span.start), time_zone).with_functions(functions);
        let value = cx.bind(expr)?;
        if value.data_type == DataType::Null {
            return Err(invalid(cx.at, format!("column {} has no type", column.name.value)).with_hint("CAST the NULL."));
        }
        table.columns[index].role = Role::of(&value.expr, &stored);
        table.columns[index].length = lengths::of(Some(expr), &value, &stored);
        table.columns[index].data_type = value.data_type;
        table.columns[index].nullable = value.nullable;
        table.origins[index] =
            Origin::Computed(substitute(&value.expr, &mut |stored| crate::relations::column(visible[stored])));
    }
    Ok(())
}

fn set_watermark(
    table: &mut Table,
    name: &sqlparser::ast::Ident,
    expr: &sqlparser::ast::Expr,
    time_zone: &str,
    functions: &FunctionCatalog,
) -> Result<()> {
    let at = name.span.start;
    let column = position(table, &name.value, at)?;
    let data_type = table.columns[column].data_type.clone();
    if !matches!(data_type, DataType::Timestamp(..)) {
        return Err(invalid(
            at,
            format!("a watermark requires a TIMESTAMP column, but {} is {}", name.value, types::name(&data_type)),
        )
        .with_hint(
            "Add a computed column: TO_TIMESTAMP(s) for a string, or TO_TIMESTAMP_LTZ(ms, 3) for epoch milliseconds.",
        ));
    }
    let relations = [Relation::new(Some(table.name.clone()), 0..table.columns.len())];
    let scope = Scope { columns: &table.columns, relations: &relations };
    let cx = Context::new(scope, start(expr.span(), at), time_zone).with_functions(functions);
    let value = cx.bind(expr)?;
    if !matches!(value.data_type, DataType::Timestamp(..)) {
        return Err(invalid(cx.at, format!("the watermark is {}, not a TIMESTAMP", value.type_name())));
    }
    let value = cx.cast(value, &data_type)?;
    table.watermark = Some(Watermark { column, expr: value.expr });
    table.columns[column].role = Role::Rowtime;
    // As in Flink, event time keeps milliseconds even if a lower precision is declared.
    table.columns[column].length = None;
    Ok(())
}
