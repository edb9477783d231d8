//! Expands `REPLICATE DATABASE` into a CDC table, a target and an INSERT for each table of the database.

mod row_filters;

use std::sync::Arc;

use arrow::datatypes::{DataType, Schema};
use sqlparser::ast::Ident;
use sqlparser::tokenizer::{Location, Span};
use weir_connector_kinds::cdc;
use weir_connector_kinds::jdbc::{COUNT_COLUMN, COUNTS_ROWS, Dialect, URL};
use weir_connector_kinds::kafka::{DEBEZIUM_EVENTS, EVENT_SOURCE, KEY_FORMAT};
use weir_connector_kinds::replication::{
    BEHAVIOR, Discovery, EXCLUDED, EXCLUDED_COLUMNS, EXISTING_ROWS, ExistingRows, PlannedTypes, ROW_FILTER,
    ReplicatedTable, Replication, RowFilter, SchemaChangeBehavior, TABLE_NAME, TargetConnector, TargetKind, endpoints,
    source_dialect,
};
use weir_types::access::Secret;
use weir_types::connector::KEY_FIELDS;
use weir_types::graph::{AggregateFunction, ConnectorSpec, JobGraph, OperatorSpec, SinkSpec};
use weir_types::output::{DELIVERY_GUARANTEE, EXACTLY_ONCE};
use weir_types::{Error, Result};

use super::{Planner, Write};
use crate::error::{invalid, placed};
use crate::relations::{Call, Column, Kind, OnEmpty, Origin, Rel, Table, column};
use crate::syntax::data_type::parse_type;
use crate::syntax::replicate::Replicate;
use crate::syntax::{ColumnDefinition, ColumnKind, CreateTable, TableOption};
use crate::tables::external_catalog::request;
use crate::tables::{Entry, create, upsert};

/// Debezium's options for the columns, whose patterns are separated by commas.
const DEBEZIUM_EXCLUDED_COLUMNS: &str = "debezium.column.exclude.list";
const DEBEZIUM_INCLUDED_COLUMNS: &str = "debezium.column.include.list";

/// The options of one side of the statement.
#[derive(Clone)]
struct OptionList {
    options: Vec<(TableOption, Secret)>,
    at: Location,
}

impl OptionList {
    fn get(&self, key: &str) -> Option<&str> {
        self.options.iter().find(|(option, _)| option.key == key).map(|(_, value)| value.reveal())
    }

    fn take(&mut self, key: &str) -> Option<String> {
        let value = self.get(key).map(str::to_owned);
        self.options.retain(|(option, _)| option.key != key);
        value
    }

    /// Removes an option with a list of patterns, and returns one pattern that has their matches.
    fn take_patterns(&mut self, key: &str) -> Option<String> {
        let list = self.take(key).filter(|list| !list.trim().is_empty())?;
        let mut depth = 0;
        let is_separator = |character| {
            depth += i32::from("{[(".contains(character)) - i32::from("}])".contains(character));
            character == ',' && depth == 0
        };
        Some(list.split(is_separator).map(str::trim).collect::<Vec<_>>().join("|"))
    }

    fn take_row_filters(&mut self) -> Result<Vec<RowFilter>> {
        let filters = self.options.extract_if(.., |(option, _)| option.key.starts_with(ROW_FILTER));
        let parse = |(option, condition): (TableOption, Secret)| {
            row_filters::parse(&option.key[ROW_FILTER.len()..], condition.reveal(), option.value_location)
        };
        filters.map(parse).collect()
    }

    fn set(&mut self, key: &str, value: &str) {
        self.take(key);
        let option = TableOption { key: key.to_owned(), location: self.at, value_location: self.at, source: None };
        self.options.push((option, Secret::new(value)));
    }

    fn set_default(&mut self, key: &str, value: &str) {
        if self.get(key).is_none() {
            self.set(key, value);
        }
    }
}

impl Planner<'_> {
    pub(super) fn replicate(&mut self, statement: &Replicate, at: Location) -> Result<()> {
        if !self.writes.is_empty() {
            return Err(not_alone(at));
        }
        let here = |error| placed(at, error);
        let mut source = OptionList { options: statement.source.clone(), at };
        let behavior = source.take(BEHAVIOR).as_deref().map(SchemaChangeBehavior::parse).transpose().map_err(here)?;
        let excluded = source.take(EXCLUDED);
        let excluded_columns = [source.take(EXCLUDED_COLUMNS), source.take_patterns(DEBEZIUM_EXCLUDED_COLUMNS)];
        let excluded_columns = excluded_columns.into_iter().flatten().reduce(|one, other| format!("{one}|{other}"));
        let included_columns = source.take_patterns(DEBEZIUM_INCLUDED_COLUMNS);
        let existing_rows = source.take(EXISTING_ROWS).as_deref().map(ExistingRows::parse).transpose().map_err(here)?;
        let existing_rows = existing_rows.unwrap_or_default();
        let row_filters = source.take_row_filters()?;
        source.set_default(TABLE_NAME, ".*");
        let mut request = request(&source.options, at)?;
        let connector = request.connector.clone();
        let (dialect, schema_option) = source_dialect(&connector).map_err(here)?;

        let mut target = self.target_options(statement, at)?;
        let target_connector = target.get("connector").unwrap_or_default().to_owned();
        let properties = TargetConnector::find(&target_connector).map_err(here)?;
        let kind = (properties.system)(target.get(URL)).map_err(here)?;
        let has_format = target.get("format").is_some();
        for (key, value) in (properties.default_options)(kind, dialect) {
            if !(has_format && key == "value.format") {
                target.set_default(key, value);
            }
        }

        let schemas = connector.text(schema_option).unwrap_or("public").to_owned();
        // A count is correct only if the job has read the whole table and its state never expires. The sink replaces all
        // equal rows, so the target must have no other writer.
        let counts_rows = matches!(kind, TargetKind::Database(_))
            && !target.get(DELIVERY_GUARANTEE).is_some_and(|guarantee| guarantee.eq_ignore_ascii_case(EXACTLY_ONCE))
            && existing_rows != ExistingRows::Keep
            && connector.kind.copies_rows(&connector)
            && self.settings.options.state_ttl_ms == 0;
        let discovery = Discovery {
            schemas,
            tables: connector.required(TABLE_NAME)?.to_owned(),
            excluded,
            excluded_columns,
            included_columns,
            row_filters,
            counts_rows,
            target: kind,
        };
        discovery.filter().and(discovery.column_filter()).map(drop).map_err(here)?;
        request.connector = discovery.request(request.connector);
        let found = self.catalog.requested_schema(request, at)?;
        found.warnings.iter().for_each(|warning| self.catalog.remark(warning.clone()));
        if found.tables.is_empty() {
            return Err(invalid(at, "the database has no table to replicate").with_hint(format!(
                "Check '{schema_option}', '{TABLE_NAME}', '{EXCLUDED}' and the user's privileges."
            )));
        }
        let is_unused = |filter: &&RowFilter| !found.tables.iter().any(|table| filter.applies_to(table));
        if let Some(RowFilter { table, .. }) = discovery.row_filters.iter().find(is_unused) {
            return Err(invalid(at, format!("option '{ROW_FILTER}{table}' names no table that is replicated"))
                .with_hint("Write the name of one table, with or without its schema."));
        }
        let mut replication = Replication {
            database: connector.text("database-name").unwrap_or_default().to_owned(),
            discovery,
            behavior: behavior.unwrap_or_default(),
            target_pattern: target.get(kind.name_option()).unwrap_or_default().to_owned(),
            source_keys: common_keys(&connector),
            target_keys: Vec::new(),
            tables: found.tables.clone(),
            retired: Vec::new(),
            existing_rows,
            prefilled: Vec::new(),
            parked: Vec::new(),
        };
        replication.check_names(dialect).map_err(here)?;
        for table in &found.tables {
            for (key, value) in table.source_options(&connector)? {
                source.set(key, &value);
            }
            target.set(kind.name_option(), &replication.target_of(table)?);
            if target.get(DEBEZIUM_EVENTS).is_some_and(|value| value.eq_ignore_ascii_case("true")) {
                target.set_default(KEY_FORMAT, "json");
                target.set(KEY_FIELDS, &table.key.join(";"));
            }
            let write = self.copy(&replication, table, [&source, &target])?;
            self.writes.push(write);
        }
        replication.target_keys = common_keys(&self.writes[0].table.connector);
        self.replication = Some(replication);
        Ok(())
    }

    /// Rejects a script that writes more than its replication, which could not be planned again from its definition.
    pub(super) fn check_replication_is_alone(&self) -> Result<()> {
        let other = self.replication.as_ref().and_then(|replication| self.writes.get(replication.tables.len()));
        other.map_or(Ok(()), |write| Err(not_alone(write.at)))
    }

    fn target_options(&self, statement: &Replicate, at: Location) -> Result<OptionList> {
        let mut target = OptionList { options: Vec::new(), at };
        if let Some(name) = &statement.target_database {
            let parts = name.value.split_once('.');
            let Some((catalog, database)) =
                parts.and_then(|(catalog, database)| Some((self.catalog.places.external_catalog(catalog)?, database)))
            else {
                return Err(invalid(
                    name.span.start,
                    format!("{} is not a database of a JDBC or Iceberg catalog", name.value),
                )
                .with_hint("Write INTO catalog.database, or give the target's options: INTO ('connector' = …)."));
            };
            target.options = catalog.table_options(database, TABLE_NAME)?;
            target.take(catalog.keys().map_or(TABLE_NAME, |keys| keys.table));
        }
        target.options.retain(|(option, _)| statement.target.iter().all(|(own, _)| own.key != option.key));
        target.options.extend(statement.target.iter().cloned());
        Ok(target)
    }

    fn copy(&self, plan: &Replication, table: &ReplicatedTable, [source, target]: [&OptionList; 2]) -> Result<Write> {
        let at = source.at;
        let name = table.qualified_name();
        let mut sink = self.declared_target(table, target)?;
        let mut scan = self.declared_table(&name, table, source)?;
        PlannedTypes::store(plan, table, &mut scan.connector);
        // A topic cannot be read back, so a resync finds its old rows in state.
        let keeps_rows = plan.discovery.target == TargetKind::Topics;
        if keeps_rows || self.settings.upsert_tables.contains(&name) {
            cdc::prefer_upserts(&mut scan.connector);
        }
        if keeps_rows {
            sink.connector.set(&EVENT_SOURCE, &event_source(plan, table, source_dialect(&scan.connector)?.0));
        } else {
            self.ignore_deferrable_key(&mut scan);
        }
        let Entry::Table(scan, mut rows) = Entry::table(scan)? else {
            return Err(Error::internal("a table has no rows"));
        };
        if keeps_rows && !scan.connector.is_upsert() {
            rows = upsert::latest_changes(&scan, rows)?;
        }
        for filter in plan.discovery.filters_of(table) {
            rows = row_filters::apply(filter, (table, rows), self.time_zone(), at)?;
        }
        if table.key.is_empty() {
            rows = counted(rows, sink.columns.clone());
        }
        let rel = rows.project((0..).map(column).zip(sink.columns.iter().cloned()));
        let restore = self.settings.restore.clone();
        Ok(Write { table: Arc::new(sink), rel, at, is_batch: self.settings.is_batch, restore })
    }

    /// The target of a table without a key has each distinct row once, with its count.
    fn declared_target(&self, table: &ReplicatedTable, options: &OptionList) -> Result<Table> {
        let name = format!("{} (target)", table.qualified_name());
        if !table.key.is_empty() {
            return self.declared_table(&name, table, options);
        }
        let key = table.columns.iter().map(|column| column.name.clone()).collect();
        let mut target = self.declared_table(&name, &ReplicatedTable { key, ..table.clone() }, options)?;
        target.columns.iter_mut().for_each(|column| column.nullable = true);
        target.columns.push(Column::plain(COUNT_COLUMN, DataType::Int64, false));
        target.origins.push(Origin::Physical);
        target.connector.set(&COUNTS_ROWS, &());
        Ok(target)
    }

    fn declared_table(&self, name: &str, table: &ReplicatedTable, options: &OptionList) -> Result<Table> {
        let at = options.at;
        let identifier = |name: &str| Ident::with_span(Span::new(at, at), name);
        let mut definition = CreateTable::named(identifier(name), at);
        definition.options.clone_from(&options.options);
        definition.primary_key = table.key.iter().map(|part| identifier(part)).collect();
        for column in &table.columns {
            let kind = ColumnKind::Physical(parse_type(&column.sql_type, at)?);
            definition.columns.push(ColumnDefinition {
                name: identifier(&column.name),
                kind,
                written: column.sql_type.clone(),
            });
        }
        create::create(&definition, at, self.time_zone(), &self.catalog.functions)
    }
}

/// Groups rows by all of their columns, and appends the count.
fn counted(input: Arc<Rel>, columns: Vec<Column>) -> Arc<Rel> {
    let keys = (0..input.columns.len()).map(column).collect();
    let count = Call {
        function: AggregateFunction::Count,
        argument: None,
        distinct: false,
        filter: None,
        data_type: DataType::Int64,
        nullable: false,
    };
    let calls = vec![count];
    let kind =
        Kind::Group { input, keys, sets: Vec::new(), calls, hint: None, window_end: None, on_empty: OnEmpty::NoRow };
    Arc::new(Rel { kind, columns })
}

/// Returns the members of `source` with which Debezium names a table.
fn event_source(plan: &Replication, table: &ReplicatedTable, dialect: Dialect) -> Vec<(String, String)> {
    let place = match dialect {
        Dialect::Postgres => vec![("connector", "postgresql"), ("db", &plan.database), ("schema", &table.schema)],
        Dialect::MySql => vec![("connector", "mysql"), ("db", &table.schema)],
    };
    place.into_iter().chain([("table", &*table.name)]).map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// Returns the options that the user has set. The planner derives the others for each table.
fn common_keys(table: &ConnectorSpec) -> Vec<String> {
    let is_given = |key: &&String| table.kind.descriptor().option(key).is_some();
    table.options.keys().filter(is_given).cloned().collect()
}

fn not_alone(at: Location) -> Error {
    invalid(at, "REPLICATE DATABASE cannot share its job with another statement")
        .with_hint("Run the other statement as a job of its own.")
}

/// Returns a script that has the options of a running replication, and declares its tables for dead letters.
///
/// # Errors
/// `UNSUPPORTED` if the source is no CDC table.
pub fn replication_statement(replication: &Replication, graph: &JobGraph) -> Result<Secret> {
    let (source, target) = endpoints(graph)?;
    let mut declarations = String::new();
    for operator in graph.dead_letter_operators().into_iter().filter_map(|id| graph.operator(id)) {
        if let OperatorSpec::Sink(sink) = &operator.spec {
            declarations += &declaration(sink, &operator.schema);
        }
    }
    let Discovery { schemas, tables, excluded, target: kind, .. } = &replication.discovery;
    let patterns = [
        (source_dialect(source)?.1, Some(schemas.as_str())),
        (TABLE_NAME, Some(tables)),
        (EXCLUDED, excluded.as_deref()),
        (EXISTING_ROWS, Some(replication.existing_rows.as_str())),
    ];
    let mut source = option_list(source, &replication.source_keys, &patterns);
    for filter in &replication.discovery.row_filters {
        if replication.tables.iter().any(|table| filter.applies_to(table)) {
            source +=
                &format!(", {} = {}", literal(&format!("{ROW_FILTER}{}", filter.table)), literal(&filter.condition));
        }
    }
    let target =
        option_list(target, &replication.target_keys, &[(kind.name_option(), Some(&replication.target_pattern))]);
    Ok(Secret::new(format!("{declarations}REPLICATE DATABASE ({source}) INTO ({target})")))
}

fn declaration(sink: &SinkSpec, schema: &Schema) -> String {
    let quoted = |name: &str| format!("`{}`", name.replace('`', "``"));
    let mut elements = Vec::new();
    for (index, field) in schema.fields().iter().enumerate() {
        let metadata = sink.metadata.get(&index).map(|key| format!(" METADATA FROM {}", literal(key)));
        let data_type = weir_functions::types::name(field.data_type());
        elements.push(format!("{} {data_type}{}", quoted(field.name()), metadata.unwrap_or_default()));
    }
    let key = sink.primary_key.iter().map(|column| quoted(schema.field(*column).name()));
    elements.extend(
        key.reduce(|key, part| format!("{key}, {part}")).map(|key| format!("PRIMARY KEY ({key}) NOT ENFORCED")),
    );
    let options = option_list(&sink.connector, &common_keys(&sink.connector), &[]);
    format!("CREATE TABLE IF NOT EXISTS {} ({}) WITH ({options});", quoted(&sink.table), elements.join(", "))
}

/// Lists the options `keys` of a table, of which `own` replaces some.
fn option_list(table: &ConnectorSpec, keys: &[String], own: &[(&str, Option<&str>)]) -> String {
    let common =
        keys.iter().filter(|key| own.iter().all(|(own, _)| own != key)).map(|key| (key.as_str(), table.text(key)));
    let options = common.chain(own.iter().copied()).chain([("connector", Some(table.kind.as_str()))]);
    let option = |(key, value): (&str, Option<&str>)| Some(format!("{} = {}", literal(key), literal(value?)));
    options.filter_map(option).collect::<Vec<_>>().join(", ")
}

fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}
