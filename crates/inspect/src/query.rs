//! Runs SQL queries on the tables of snapshots, using DataFusion directly on the files.
//!
//! A query names its tables as [`crate::names`] describes, and reads only the columns that it needs, block by block.
//! Sorts, joins and aggregations spill to temporary files when they exceed the memory budget. Identifiers are
//! case-sensitive, as in Flink.

use std::fmt;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{DataFusionError, TableReference};
use datafusion::datasource::MemTable;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::execution::TaskContext;
use datafusion::execution::context::{SQLOptions, SessionContext};
use datafusion::execution::runtime_env::RuntimeEnvBuilder;
use datafusion::logical_expr::{Expr, TableType};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use datafusion::prelude::SessionConfig;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast;
use futures::StreamExt;
use weir_types::{Code, Error, Result};

use crate::names::{self, Named, Target};
use crate::table::{Columns, Table};
use crate::{Snapshot, engine, system};

/// The default memory budget for a query's sorts, joins and aggregations.
pub const MEMORY_BYTES_DEFAULT: usize = 256 << 20;

/// A set of snapshots that can be queried.
#[derive(Debug)]
pub struct Queries {
    snapshots: Vec<Named>,
    memory_bytes: usize,
    spill_bytes: Option<u64>,
}

impl Queries {
    /// Prepares for queries over a default snapshot and additional named snapshots.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if a name is empty, repeated or reserved.
    pub fn new(snapshot: Snapshot, others: Vec<(String, Snapshot)>, memory_bytes: usize) -> Result<Self> {
        let mut snapshots = vec![Named { name: None, snapshot: Arc::new(snapshot) }];
        for (name, snapshot) in others {
            let taken = name == names::SYSTEM || snapshots.iter().any(|other| other.name.as_ref() == Some(&name));
            if taken || name.is_empty() {
                return Err(Error::invalid(format!("{name:?} cannot be the name of a snapshot in a query"))
                    .with_hint("Choose a name that is unique within the query; \"snapshot\" is reserved."));
            }
            snapshots.push(Named { name: Some(name), snapshot: Arc::new(snapshot) });
        }
        Ok(Self { snapshots, memory_bytes, spill_bytes: None })
    }

    /// Limits the total size of a query's temporary files.
    #[must_use]
    pub fn with_spill_limit(self, bytes: u64) -> Self {
        Self { spill_bytes: Some(bytes), ..self }
    }

    /// Starts a query.
    ///
    /// # Errors
    /// - `INVALID_SQL` if the query cannot be parsed or planned.
    /// - `NOT_FOUND`, with a list of similar names, if a table is unknown.
    /// - `CORRUPT` if the header of a state file is damaged.
    pub async fn run(&self, sql: &str) -> Result<Rows> {
        let context = self.context()?;
        let statement = {
            let state = context.state();
            let dialect = state.config_options().sql_parser.dialect;
            state.sql_to_statement(&self.with_quoted_uids(sql), &dialect).map_err(query_error)?
        };
        if !is_query(&statement) {
            return Err(read_only());
        }
        let references = context.state().resolve_table_references(&statement).map_err(query_error)?;
        for reference in references {
            self.register(&context, reference)?;
        }
        let state = context.state();
        let plan = engine::plan(&state, statement).await.map_err(query_error)?;
        let options = SQLOptions::new().with_allow_ddl(false).with_allow_dml(false).with_allow_statements(false);
        options.verify_plan(&plan).map_err(|error| read_only().with_detail(error.strip_backtrace()))?;
        let stream = engine::execute(&state, &plan).await.map_err(query_error)?;
        Ok(Rows { schema: stream.schema(), stream })
    }

    fn context(&self) -> Result<SessionContext> {
        let mut runtime = RuntimeEnvBuilder::new().with_memory_limit(self.memory_bytes, 1.0);
        if let Some(bytes) = self.spill_bytes {
            runtime = runtime.with_max_temp_directory_size(bytes);
        }
        engine::context(SessionConfig::new(), runtime).map_err(query_error)
    }

    fn register(&self, context: &SessionContext, reference: TableReference) -> Result<()> {
        let parts: Vec<&str> =
            [reference.catalog(), reference.schema(), Some(reference.table())].into_iter().flatten().collect();
        let provider: Arc<dyn TableProvider> = match names::resolve(&self.snapshots, &parts)? {
            Target::State(table) => Arc::new(StateTable { columns: table.columns()?, table }),
            Target::System(snapshot, name) => {
                let batch = system::table(&snapshot, &name)?
                    .ok_or_else(|| Error::internal(format!("no table snapshot.{name}")))?;
                Arc::new(MemTable::try_new(batch.schema(), vec![vec![batch]]).map_err(query_error)?)
            }
        };
        engine::register(context.state().catalog_list().as_ref(), &reference, provider).map_err(query_error)
    }

    /// Quotes the uids in `sql` that start with a digit, which would otherwise be parsed as numbers.
    fn with_quoted_uids(&self, sql: &str) -> String {
        let mut quoted = String::with_capacity(sql.len());
        let mut rest = sql;
        while let Some(first) = rest.chars().next() {
            let end = match first {
                '\'' | '"' | '`' => rest[1..].find(first).map_or(rest.len(), |end| end + 2),
                c if c.is_alphanumeric() || c == '_' => {
                    rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len())
                }
                c => c.len_utf8(),
            };
            let (word, after) = rest.split_at(end);
            let named = first.is_ascii_digit()
                && after.starts_with('.')
                && after[1..].starts_with(|c: char| c.is_alphabetic() || matches!(c, '_' | '"' | '`'))
                && names::is_operator(&self.snapshots, word);
            if named {
                quoted.extend(["\"", word, "\""]);
            } else {
                quoted.push_str(word);
            }
            rest = after;
        }
        quoted
    }
}

/// Returns whether the statement is a query or an EXPLAIN of a query.
fn is_query(statement: &Statement) -> bool {
    match statement {
        Statement::Statement(statement) => matches!(**statement, ast::Statement::Query(_)),
        Statement::Explain(explained) => is_query(&explained.statement),
        _ => false,
    }
}

fn read_only() -> Error {
    Error::new(Code::Unsupported, "snapshots are read-only")
        .with_hint("Write a SELECT; `weir snapshots export` writes files.")
}

/// A stream of query results.
pub struct Rows {
    schema: SchemaRef,
    stream: SendableRecordBatchStream,
}

impl fmt::Debug for Rows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rows").field("schema", &self.schema).finish_non_exhaustive()
    }
}

impl Rows {
    /// Returns the result schema.
    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// Returns the next batch, or `None` at the end.
    ///
    /// # Errors
    /// - `CORRUPT` or another read error if a state file cannot be read.
    /// - `RESOURCE_EXHAUSTED` if the memory budget is too small.
    /// - `INVALID_SQL` for an evaluation error, such as a division by zero.
    pub async fn next(&mut self) -> Result<Option<RecordBatch>> {
        self.stream.next().await.transpose().map_err(query_error)
    }
}

/// A state table for DataFusion.
#[derive(Debug)]
struct StateTable {
    table: Arc<Table>,
    columns: Columns,
}

#[async_trait]
impl TableProvider for StateTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(self.columns.schema())
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    async fn scan(
        &self,
        _state: &dyn Session,
        projection: Option<&[usize]>,
        _filters: &[Expr],
        limit: Option<usize>,
    ) -> datafusion::common::Result<Arc<dyn ExecutionPlan>> {
        let all = || (0..self.columns.schema().fields().len()).collect();
        let projection: Vec<usize> = projection.map_or_else(all, <[usize]>::to_vec);
        let schema = Arc::new(self.columns.schema().project(&projection)?);
        let table = Arc::clone(&self.table);
        let partition = Arc::new(ScanPartition { table, projection, schema: Arc::clone(&schema) });
        Ok(Arc::new(StreamingTableExec::try_new(schema, vec![partition], None, [], false, limit)?))
    }
}

#[derive(Debug)]
struct ScanPartition {
    table: Arc<Table>,
    projection: Vec<usize>,
    schema: SchemaRef,
}

impl PartitionStream for ScanPartition {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let external = |error: Error| DataFusionError::External(Box::new(error));
        let rows: Box<dyn Iterator<Item = _> + Send> = match self.table.scan(&self.projection) {
            Ok(scan) => Box::new(scan),
            Err(error) => Box::new(std::iter::once(Err(error))),
        };
        let rows = futures::stream::iter(rows.map(move |batch| batch.map_err(external)));
        Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&self.schema), rows))
    }
}

/// Converts a DataFusion error to a Weir error. A wrapped Weir error is returned unchanged.
fn query_error(error: DataFusionError) -> Error {
    if let Some(own) = own_error(&error) {
        return own;
    }
    let detail = error.strip_backtrace();
    match error.find_root() {
        DataFusionError::ResourcesExhausted(_) => {
            Error::new(Code::ResourceExhausted, "the query exceeds its memory limit").with_detail(detail).with_hint(
                "Raise the limit with --memory, or reduce the query: select fewer columns, add a WHERE, or \
                     use a smaller GROUP BY.",
            )
        }
        DataFusionError::IoError(error) => Error::io("the query could not use its temporary files", error),
        DataFusionError::Internal(_) => {
            Error::internal("the query failed").with_detail(weir_functions::failure::reason(&error))
        }
        DataFusionError::Execution(_) | DataFusionError::ArrowError(..) => {
            Error::new(Code::InvalidSql, "the query cannot be run").with_detail(weir_functions::failure::reason(&error))
        }
        _ => Error::new(Code::InvalidSql, "the query cannot be run")
            .with_detail(detail)
            .with_hint("`weir snapshots query … --tables` lists the tables and their columns."),
    }
}

/// Returns the error of Weir that has caused `error`, if any.
fn own_error(error: &(dyn std::error::Error + 'static)) -> Option<Error> {
    let mut cause = Some(error);
    while let Some(error) = cause {
        if let Some(own) = error.downcast_ref::<Error>() {
            return Some(own.clone());
        }
        cause = error.source();
    }
    None
}

/// A description of a queryable table, for text and JSON output.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Listing {
    /// The table name as written in a query.
    pub table: String,
    /// The row count, or `None` for a manifest table or if counting would require reading the files.
    pub rows: Option<u64>,
    /// Names and types of its columns.
    pub columns: ColumnList,
}

/// The name and type of each column, in order.
pub type ColumnList = Vec<(String, String)>;

/// Lists all tables of a snapshot.
///
/// # Errors
/// Fails if a state file's header cannot be read, for example with `CORRUPT`.
pub fn tables(snapshot: &Snapshot) -> Result<Vec<Listing>> {
    let shown = |schema: &SchemaRef| -> ColumnList {
        schema.fields().iter().map(|field| (field.name().clone(), field.data_type().to_string())).collect()
    };
    let mut listings = Vec::new();
    for table in snapshot.tables() {
        let columns = shown(table.columns()?.schema());
        listings.push(Listing { table: names::quoted(table), rows: table.rows(), columns });
    }
    for (name, _) in system::TABLES {
        if let Some(batch) = system::table(snapshot, name)? {
            let table = format!("{}.{name}", names::SYSTEM);
            listings.push(Listing { table, rows: None, columns: shown(&batch.schema()) });
        }
    }
    Ok(listings)
}
