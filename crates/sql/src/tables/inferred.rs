//! Tables whose columns are inferred from their data: `FROM 'file'`, and `CREATE TABLE` without physical columns.
//!
//! The planner reads no files. If it lacks a schema, it records a request and fails. The caller infers the schema and
//! plans the script again.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use arrow::datatypes::DataType;
use sqlparser::ast::Ident;
use sqlparser::tokenizer::{Location, Span};
use weir_connector_kinds::file_schema::FileSchema;
use weir_connector_kinds::filesystem;
use weir_connector_kinds::formats::SchemaType;
use weir_functions::budget;
use weir_types::access::Secret;
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use super::catalog::Catalog;
use super::{create, options};
use crate::error::{invalid, placed};
use crate::relations::{Kind, Rel, Table};
use crate::syntax::data_type::parse_type;
use crate::syntax::{ColumnDefinition, ColumnKind, CreateTable, TableOption};

/// The outcome of schema inference for each table that the planner has requested.
pub type FileSchemas = Vec<(ConnectorSpec, Result<Arc<FileSchema>>)>;

/// A table whose schema the planner needs.
#[derive(Clone, Debug)]
pub(crate) struct SchemaRequest {
    pub(crate) connector: ConnectorSpec,
    /// See [`crate::TableUse::option_sources`].
    pub(crate) option_sources: BTreeMap<String, String>,
}

/// The inputs and outputs of schema inference during one pass over a script.
#[derive(Debug, Default)]
pub(crate) struct InferenceState {
    pub(crate) schemas: FileSchemas,
    /// The first table that `schemas` lacks. It is shared with the caller, because the pass fails.
    pub(crate) request: Rc<OnceCell<SchemaRequest>>,
    /// See [`crate::WORKING_DIRECTORY`].
    pub(crate) working_directory: Option<String>,
    tables: RefCell<Vec<FileTable>>,
}

impl InferenceState {
    /// Returns whether `table` was created by `FROM 'file'`.
    pub(crate) fn is_file_table(&self, table: &Arc<Table>) -> bool {
        self.tables.borrow().iter().any(|file| Arc::ptr_eq(&file.table, table))
    }
}

/// The implicit table of a path in a statement.
#[derive(Clone, Debug)]
pub(crate) struct FileTable {
    pub(crate) definition: CreateTable,
    pub(crate) table: Arc<Table>,
    pub(crate) rows: Arc<Rel>,
}

/// Returns whether a definition has no physical columns, and a connector that can infer them.
pub(crate) fn lacks_file_columns(definition: &CreateTable) -> bool {
    can_infer_columns(definition)
        && !definition.columns.iter().any(|column| matches!(column.kind, ColumnKind::Physical(_)))
}

/// Returns whether a definition has one of the formats `…-registry`. A table with `avro-confluent` and no physical columns is
/// valid in earlier releases, and must keep its meaning.
pub(crate) fn always_infers_columns(definition: &CreateTable) -> bool {
    let is_format = |key: &str| matches!(key, "format" | "value.format");
    let has_subject = |format: &str| SchemaType::of_format(format).is_some_and(|schemas| schemas.format() == format);
    definition.options.iter().any(|(option, value)| is_format(&option.key) && has_subject(value.reveal()))
}

/// Returns whether a definition has a connector that can infer columns.
pub(crate) fn can_infer_columns(definition: &CreateTable) -> bool {
    let can_infer = |(option, value): &(TableOption, Secret)| {
        option.key == "connector"
            && weir_connector_kinds::find(value.reveal()).is_some_and(|kind| kind.descriptor().infers_columns)
    };
    definition.options.iter().any(can_infer)
}

/// Adds the warnings of inference to the hint of an invalid statement, because a wrong guess is a likely cause. A
/// warning about a column is omitted unless the script or the error names that column.
pub(crate) fn with_warnings(error: Error, script: &str, schemas: &FileSchemas) -> Error {
    const WARNINGS_MAX: usize = 10;
    let text = format!("{script} {}", error.message);
    let is_named = |name: &str| {
        let is_word = |character: char| character.is_alphanumeric() || character == '_';
        text.match_indices(name)
            .any(|(at, _)| !text[..at].ends_with(is_word) && !text[at + name.len()..].starts_with(is_word))
    };
    let warnings = schemas.iter().filter_map(|(_, schema)| schema.as_ref().ok()).flat_map(|schema| {
        schema.warnings.iter().filter(|warning| {
            let concerned = schema.columns.iter().filter(|(name, _)| warning.contains(&format!("column {name} is ")));
            concerned.map(|(name, _)| is_named(name)).max().unwrap_or(true)
        })
    });
    let warnings = warnings.take(WARNINGS_MAX).map(|warning| format!("Schema inference warns that {warning}."));
    let sentences = Vec::from_iter(error.hint.iter().cloned().chain(warnings));
    if error.code != Code::InvalidSql || sentences.is_empty() { error } else { error.with_hint(sentences.join(" ")) }
}

impl Catalog {
    /// Returns the value of a name that is written as a string.
    pub(crate) fn path_of<'a>(&'a self, name: &'a Ident) -> Option<&'a str> {
        if name.quote_style == Some('\'') {
            Some(&name.value)
        } else {
            self.hints.iter().find_map(|hint| hint.path_of(name))
        }
    }

    /// Returns the table for a name that is written as a string, or `None` for any other name.
    pub(crate) fn file_table(&self, names: &[Ident], at: Location, time_zone: &str) -> Result<Option<FileTable>> {
        let [name] = names else { return Ok(None) };
        let Some(path) = self.path_of(name) else { return Ok(None) };
        if path.trim().is_empty() {
            return Err(
                invalid(at, "the path is empty").with_hint("Write the path of a file or directory: FROM 'trips.csv'.")
            );
        }
        let mut definition = CreateTable::named(Ident::with_span(Span::new(at, at), table_name(path)), at);
        let path = resolve(path, self.inference.working_directory.as_deref());
        definition.options = vec![option("connector", filesystem::KIND.as_str(), at), option("path", &path, at)];
        if let Some(hint) = self.hints.iter().find(|hint| hint.taken_by(name)) {
            definition.options.extend_from_slice(&hint.options);
        }
        let definition = self.with_inferred_columns(&definition)?;
        let table = Arc::new(create::create(&definition, at, time_zone, &self.functions)?);
        let mut tables = self.inference.tables.borrow_mut();
        // Several uses of one path share a source.
        let index = tables.iter().position(|known| known.table.connector == table.connector).unwrap_or(tables.len());
        if index == tables.len() {
            let rows = Arc::new(Rel { kind: Kind::Scan(Arc::clone(&table)), columns: table.columns.clone() });
            tables.push(FileTable { definition, table, rows });
        }
        self.hinted_in_view.borrow_mut().push(Arc::clone(&tables[index].table));
        Ok(Some(tables[index].clone()))
    }

    /// Returns the caller's response to a request. If there is none yet, records the request and fails.
    pub(crate) fn requested_schema(&self, request: SchemaRequest, at: Location) -> Result<Arc<FileSchema>> {
        let Some((_, schema)) = self.inference.schemas.iter().find(|(table, _)| *table == request.connector) else {
            self.inference.request.get_or_init(|| request);
            return Err(invalid(at, "the schema of the table is not known"));
        };
        schema.clone().map_err(|error| placed(at, error))
    }

    /// Adds the columns, partitions and options of its files to a definition.
    pub(crate) fn with_inferred_columns(&self, definition: &CreateTable) -> Result<CreateTable> {
        let span = definition.name.span;
        let schema = self.requested_schema(schema_request(definition)?, span.start)?;
        for warning in &schema.warnings {
            self.remark(format!("table {}: {warning}", definition.name.value));
        }
        let mut definition = definition.clone();
        if definition.partitioned_by.is_empty() {
            definition.partitioned_by =
                schema.partition_columns.iter().map(|(name, _)| Ident::with_span(span, name)).collect();
        }
        let is_listed =
            |(name, _): &&(String, String)| definition.partitioned_by.iter().any(|listed| listed.value == *name);
        let mut columns = Vec::new();
        for (name, sql_type) in schema.columns.iter().chain(schema.partition_columns.iter().filter(is_listed)) {
            budget::charge(size_of::<ColumnDefinition>() + name.len() + sql_type.len());
            let kind = ColumnKind::Physical(parse_type(sql_type, span.start)?);
            columns.push(ColumnDefinition { name: Ident::with_span(span, name), kind, written: sql_type.clone() });
        }
        definition.columns.splice(..0, columns);
        definition.options.extend(schema.options.iter().map(|(key, value)| option(key, value, span.start)));
        Ok(definition)
    }
}

/// Returns the type that a column of a [`FileSchema`] has in a scan.
///
/// # Errors
/// If `sql_type` is not a type.
pub fn inferred_type(sql_type: &str) -> Result<DataType> {
    Ok(parse_type(sql_type, Location::new(1, 1))?.data_type)
}

/// Validates the options of a definition, which may omit the format.
fn schema_request(definition: &CreateTable) -> Result<SchemaRequest> {
    let mut given = definition.options.clone();
    let has_format = given.iter().any(|(option, _)| matches!(option.key.as_str(), "format" | "value.format"));
    if !has_format {
        // The options of a format are valid only together with that format.
        let implied =
            given.iter().find_map(|(option, _)| filesystem::KIND.descriptor().format(option.key.split_once('.')?.0));
        given.push(option("format", implied.map_or("json", |format| format.name), definition.end));
    }
    let mut connector = options::connector(&given, definition.end)?;
    connector.kind.check_usable(&connector).map_err(|refusal| placed(definition.end, *refusal.error))?;
    if !has_format {
        connector.options.remove("format");
    }
    let option_sources = given.into_iter().filter_map(|(option, _)| Some((option.key, option.source?))).collect();
    Ok(SchemaRequest { connector, option_sources })
}

fn option(key: &str, value: &str, at: Location) -> (TableOption, Secret) {
    (TableOption { key: key.to_owned(), location: at, value_location: at, source: None }, Secret::new(value))
}

/// Resolves a relative path against `directory`. URLs and absolute paths are unchanged.
fn resolve(path: &str, directory: Option<&str>) -> String {
    match directory {
        Some(directory) if !path.contains(":/") => {
            Path::new(directory).join(path.trim_start_matches("./")).display().to_string()
        }
        _ => path.to_owned(),
    }
}

/// Returns the last name in a path that is not a pattern, without its extensions.
pub(crate) fn table_name(path: &str) -> &str {
    let mut stems = path.rsplit('/').filter_map(|name| name.split('.').next());
    stems.find(|stem| !stem.is_empty() && !stem.contains(['*', '?', '[', '{', ':', '@'])).unwrap_or("files")
}
