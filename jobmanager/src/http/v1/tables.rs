//! The routes that list and describe materialized tables.
//!
//! Invariant: each request first executes `SHOW MATERIALIZED TABLES` on the leader, which authorises it for the namespace.
//! Only then are keys, indexes and lineage read from this JobManager's copy of the metadata.

use axum::http::Method;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;
use weir_coordination::metadata::{CatalogueObject, State};
use weir_service::units::TimeSpan;
use weir_types::index::TableIndex;
use weir_types::materialized::MaterializedTable;
use weir_types::quota::or_default;
use weir_types::{Error, Result};

use super::NameScope;
use super::sql::{TableScope, describe_statement, show};
use crate::http::call::ApiCall;
use crate::http::reply::{Json, Page, list_parameters};
use crate::http::routes::{Empty, Routes};

pub(super) fn register(routes: &mut Routes) {
    routes.add(Method::GET, "/materialized-tables", "Execute", "List materialized tables", list_materialized_tables);
    routes.add(
        Method::GET,
        "/materialized-tables/{table}",
        "Execute",
        "Show a materialized table with its columns and lineage",
        get_materialized_table,
    );
}

list_parameters! {
    struct MaterializedTableFilter {
        namespace: Option<String>,
    }
}

/// A materialized table, a materialized view or a writable table.
#[derive(Serialize, ToSchema)]
struct MaterializedTableEntry {
    /// The name, prefixed with its database unless that is the default one.
    name: String,
    namespace: String,
    /// The state of the table's job, or `SUSPENDED` if the table is suspended in a running job.
    state: String,
    /// The id of the job that maintains the table.
    job: String,
    /// Null if the table has a job of its own, or belongs to a script.
    group: Option<String>,
    /// The interval between two refreshes.
    freshness_ms: Option<u64>,
    /// The time of the last refresh, rounded down to a second. Null before the first refresh.
    refreshed_at_ms: Option<i64>,
    /// Whether the caller may query the table. Otherwise, `condition` is always null.
    may_read: bool,
    /// Null if the table is current, or if the query server did not respond in time.
    condition: Option<TableCondition>,
}

/// The reason why a table does not have the current result of its query.
#[derive(Serialize, ToSchema)]
struct TableCondition {
    /// `ERROR` if reads fail, `BUILDING` if they wait for the first rows, or `STALE` if they return old rows.
    kind: String,
    message: String,
}

impl TableCondition {
    /// Converts the column `condition` of `SHOW MATERIALIZED TABLES`, which continues a sentence about the table.
    fn new(table: &str, text: &str) -> Self {
        let kinds = [("is being built", "BUILDING"), ("is stale", "STALE")];
        let kind = kinds.into_iter().find(|(start, _)| text.starts_with(*start)).map_or("ERROR", |(_, kind)| kind);
        Self { kind: kind.to_owned(), message: format!("{table} {text}") }
    }
}

async fn list_materialized_tables(
    call: ApiCall,
    filter: MaterializedTableFilter,
    _: Empty,
) -> Result<Page<MaterializedTableEntry>> {
    let range = filter.range()?;
    let namespace = resolve_namespace(&call, filter.namespace);
    Ok(range.select(entries(&call, &namespace).await?.into_iter()))
}

/// A materialized table with its columns and its lineage.
#[derive(Serialize, ToSchema)]
struct MaterializedTableDetail {
    table: MaterializedTableEntry,
    /// The owner of the table's job.
    owner: String,
    /// Whether the table accepts INSERT, UPDATE and DELETE instead of having a query.
    is_writable: bool,
    columns: Vec<TableColumn>,
    /// The names of the columns that identify a row. Empty if the table has no key.
    key: Vec<String>,
    indexes: Vec<SecondaryIndex>,
    /// The persistent objects that the definition reads or calls, directly or through plain views.
    inputs: Vec<LineageObject>,
    /// The objects that have this table among their inputs.
    dependants: Vec<LineageObject>,
}

/// A column of a materialized table.
#[derive(Deserialize, Serialize, ToSchema)]
struct TableColumn {
    name: String,
    /// The SQL type, as DESCRIBE shows it.
    #[serde(rename = "type")]
    sql_type: String,
}

/// An index that CREATE INDEX has added.
#[derive(Serialize, ToSchema)]
struct SecondaryIndex {
    name: String,
    columns: Vec<IndexedColumn>,
}

/// A column of an index, with its order.
#[derive(Serialize, ToSchema)]
struct IndexedColumn {
    name: String,
    descending: bool,
    nulls_first: bool,
}

impl From<&TableIndex> for SecondaryIndex {
    fn from(index: &TableIndex) -> Self {
        let columns = index.columns.iter().map(|column| IndexedColumn {
            name: column.name.clone(),
            descending: column.is_descending,
            nulls_first: column.nulls_first,
        });
        Self { name: index.name.clone(), columns: columns.collect() }
    }
}

/// An input or a dependant of a materialized table.
#[derive(Serialize, ToSchema)]
struct LineageObject {
    /// `MATERIALIZED_TABLE`, `TABLE`, `VIEW`, `FUNCTION` or `JOB`.
    kind: String,
    name: String,
    /// The id, if the object is a job.
    job: Option<String>,
}

impl From<&CatalogueObject> for LineageObject {
    fn from(object: &CatalogueObject) -> Self {
        let (kind, name, job) = match object {
            CatalogueObject::Declared(kind, name) => (kind.to_string().to_uppercase(), name, None),
            CatalogueObject::Materialized(name) => ("MATERIALIZED_TABLE".to_owned(), name, None),
            CatalogueObject::Job(id, name) => ("JOB".to_owned(), name, Some(id.to_string())),
        };
        Self { kind, name: name.clone(), job }
    }
}

async fn get_materialized_table(call: ApiCall, scope: NameScope, _: Empty) -> Result<Json<MaterializedTableDetail>> {
    let name = call.path("table");
    let namespace = resolve_namespace(&call, scope.namespace);
    let Some(table) = entries(&call, &namespace).await?.into_iter().find(|table| table.name == name) else {
        return Err(Error::not_found(format!("materialized table {name:.200} does not exist"))
            .with_hint("GET /api/v1/materialized-tables lists the tables."));
    };
    let rows = show(&call, TableScope::of(&namespace), describe_statement(&name)).await?;
    let columns = serde_json::from_value::<Vec<TableColumn>>(Value::Array(rows))
        .map_err(|error| Error::internal("could not decode the columns").with_detail(error.to_string()))?;
    // A follower's copy of the metadata can lack a table that has just been created.
    call.read_metadata(|state| detail(state, table, columns))?.map(Json).ok_or_else(|| {
        Error::unavailable("this JobManager does not know the table yet").with_hint("Try again in a moment.")
    })
}

fn detail(state: &State, table: MaterializedTableEntry, columns: Vec<TableColumn>) -> Option<MaterializedTableDetail> {
    let job = state.job_of_table(&table.namespace, &table.name)?;
    let stored = MaterializedTable::all(&job.graph).into_iter().find(|stored| stored.name == table.name)?;
    let key = stored.primary_key().iter().map(|column| stored.schema.field(*column).name().clone()).collect();
    let indexes = state.indexes_of(&table.namespace).filter(|index| index.table == stored.name);
    let indexes = indexes.map(SecondaryIndex::from).collect();
    let graph = state.dependencies(&table.namespace);
    let object = CatalogueObject::Materialized(table.name.clone());
    let inputs = graph.inputs(&object).map(LineageObject::from).collect();
    let dependants = graph.dependants(&object).map(LineageObject::from).collect();
    let is_writable = state.writable_tables(&table.namespace).contains(&table.name);
    let owner = job.owner.clone();
    Some(MaterializedTableDetail { table, owner, is_writable, columns, key, indexes, inputs, dependants })
}

/// Returns the namespace of a request. The default is the same as for a statement.
fn resolve_namespace(call: &ApiCall, given: Option<String>) -> String {
    match given {
        Some(namespace) if !namespace.is_empty() => namespace,
        _ => or_default(call.caller().rights.only_namespace().unwrap_or_default().to_owned()),
    }
}

/// Returns the tables of a namespace, ordered by name.
async fn entries(call: &ApiCall, namespace: &str) -> Result<Vec<MaterializedTableEntry>> {
    let rows = show(call, TableScope::of(namespace), "SHOW MATERIALIZED TABLES".to_owned()).await?;
    let entry = |row: &Value| {
        let text = |column: &str| row[column].as_str().map(str::to_owned);
        let name = text("table name").unwrap_or_default();
        let freshness = text("freshness").and_then(|span| span.parse::<TimeSpan>().ok());
        let refreshed = text("refresh time").and_then(|time| chrono::DateTime::parse_from_rfc3339(&time).ok());
        MaterializedTableEntry {
            namespace: namespace.to_owned(),
            state: text("status").unwrap_or_default(),
            job: text("job id").unwrap_or_default(),
            group: text("group"),
            freshness_ms: freshness.and_then(|span| u64::try_from(span.0.as_millis()).ok()),
            refreshed_at_ms: refreshed.map(|time| time.timestamp_millis()),
            may_read: call.caller().rights.reads_table(namespace, &name),
            condition: text("condition").map(|condition| TableCondition::new(&name, &condition)),
            name,
        }
    };
    Ok(rows.iter().map(entry).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kind_of_a_condition_does_not_depend_on_quoted_text() {
        for (text, kind) in [
            ("is being built: 12 rows read", "BUILDING"),
            ("is stale: its job has failed", "STALE"),
            ("cannot be read, because 1 row has failed: 'is stale' is not a number", "ERROR"),
        ] {
            let condition = TableCondition::new("totals", text);
            assert_eq!(condition.kind, kind);
            assert_eq!(condition.message, format!("totals {text}"));
        }
    }
}
