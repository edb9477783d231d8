//! Runs the statements that read tables.
//!
//! A short query through indexes is answered on its session's thread. Every other query runs on threads of lower priority, within one
//! pool of memory.

mod arrow_rows;
mod conditions;
mod description;
mod environment;
mod foreign;
mod query;
pub(crate) mod routing;
mod rows;
mod savepoints;
mod scope;
pub(crate) mod session_settings;
mod subscribe;
mod table;
mod views;
pub(crate) mod write;

use std::sync::Arc;
use std::time::Duration;

use sqlparser::tokenizer::TokenWithSpan;
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;
use weir_pg_sql::execute::Resources;
use weir_pg_sql::scale::output_modifiers;
use weir_pg_sql::syntax::{ParsedQuery, Read};
use weir_pg_types::{Context, Datum, Modifier, SqlState, Type};
use weir_types::{Code, Error};

pub(crate) use arrow_rows::ArrowRows;
pub(crate) use conditions::{Condition, list_conditions};
use conditions::{StalenessWatch, stale_tables, unfinished_tables};
use description::SessionDescription;
use environment::{QueryEnvironment, Relation};
use query::{BoundQuery, Computation};
pub(crate) use rows::{Columns, Fetched, ResultColumn, RowBatch, Rows};
pub(crate) use scope::{Scope, search_path_of};
pub(crate) use session_settings::{SessionSettings, SettingChange, boolean};
use subscribe::Subscription;
use table::StoredTable;
use views::Source;

use crate::error::{StatementError, StatementResult};
use crate::leader::LeaderClient;
use crate::replica::{Namespace, Published, Replica, Table};
use crate::settings::TablesConfig;

/// The number of tokens up to which a query is bound on its session's thread.
const SHORT_QUERY_TOKENS_MAX: usize = 500;

/// Plans and runs statements for all sessions.
#[derive(Debug)]
pub(crate) struct Engine {
    pub(crate) replica: Arc<Replica>,
    pub(crate) leader: LeaderClient,
    /// The longest timeout that a session can choose.
    pub(crate) statement_timeout: Duration,
    resources: Arc<Resources>,
    runtime: Handle,
}

/// A parsed statement that returns rows of tables.
#[derive(Debug)]
pub(crate) struct ReadStatement {
    read: Read,
    is_short: bool,
}

impl ReadStatement {
    pub(crate) fn parse(tokens: Vec<TokenWithSpan>) -> StatementResult<Arc<Self>> {
        Ok(Arc::new(Self { is_short: tokens.len() <= SHORT_QUERY_TOKENS_MAX, read: Read::parse(tokens)? }))
    }

    /// Returns the highest parameter number in the statement.
    pub(crate) fn parameter_count(&self) -> usize {
        self.read.parameter_count()
    }

    pub(crate) fn reads_no_table(&self) -> bool {
        matches!(&self.read, Read::Query(query) if query.tables.is_empty())
    }
}

/// The parameters of a statement.
#[derive(Debug, Default)]
pub(crate) struct Parameters {
    pub(crate) types: Vec<Type>,
    pub(crate) values: Vec<Datum>,
}

/// A statement that is ready to run.
pub(crate) struct Plan {
    pub(crate) columns: Columns,
    pub(crate) parameter_types: Vec<Type>,
    /// A message for each table of the statement that is not being refreshed.
    pub(crate) stale_tables: Vec<String>,
    /// A message for each view of the statement whose rows may be different in a job.
    pub(crate) divergent_views: Vec<String>,
    kind: PlanKind,
}

enum PlanKind {
    Query(Box<BoundQuery>, Arc<SessionDescription>),
    Subscription(Box<Subscription>, Box<StalenessWatch>),
}

impl Engine {
    pub(crate) fn new(replica: Arc<Replica>, leader: LeaderClient, runtime: Handle, limits: &TablesConfig) -> Self {
        // The sizes that operators report are estimates, and the batches between them are outside the pool.
        let memory_bytes = limits.memory_bytes_max.0 / 4;
        let resources = Resources::new(memory_bytes, replica.store.temporary_directory(), limits.spill_bytes_max.0);
        Self { replica, leader, statement_timeout: limits.statement_timeout.0, resources, runtime }
    }

    /// Returns the context in which a session reads and writes values now.
    pub(crate) fn context(&self, scope: &Scope) -> Context {
        let pinned = scope.pinned.as_ref().and_then(|pinned| pinned.get()).cloned();
        let tables = pinned.unwrap_or_else(|| self.replica.namespace(&scope.namespace));
        SessionDescription::new(scope, tables).begin_statement().1
    }

    /// Returns the tables of a session, once those in `names` that exist have versions that the session may read.
    pub(crate) async fn tables(&self, scope: &Scope, names: &[&[String]]) -> StatementResult<Arc<Namespace>> {
        if let Some(pinned) = scope.pinned.as_ref().and_then(|pinned| pinned.get()) {
            return Ok(Arc::clone(pinned));
        }
        let ready = |published: &Published| {
            let tables = scope.readable(published.namespace(&scope.namespace));
            let named = tables_below(scope, &tables, names).into_iter();
            // A transaction cannot wait later, so it waits now for every table that is being brought up to date.
            let others = scope.pinned.iter().flat_map(|_| tables.tables.values()).filter(|table| table.has_version());
            // A table whose input has failed rows may never get a first version.
            let is_blocked = |table: &Table| table.failure.is_some() && !table.has_version();
            let is_ready =
                named.chain(others).all(|table| table.version(scope.log_index).is_some() || is_blocked(table));
            (is_ready && published.log_index >= scope.log_index).then_some(tables)
        };
        let mut published = self.replica.watch();
        let waiting = async {
            loop {
                if let Some(tables) = ready(&published.borrow_and_update()) {
                    return Some(tables);
                }
                published.changed().await.ok()?;
            }
        };
        let tables = tokio::time::timeout(scope.timeout(), waiting)
            .await
            .ok()
            .flatten()
            .ok_or_else(|| not_ready(names, &self.unfinished_tables(scope, names)))?;
        Ok(scope
            .pinned
            .as_ref()
            .map_or_else(|| Arc::clone(&tables), |pinned| Arc::clone(pinned.get_or_init(|| Arc::clone(&tables)))))
    }

    /// Describes the progress of the new tables for which a statement has to wait.
    pub(crate) fn awaited_tables(&self, scope: &Scope, statement: &ReadStatement) -> Vec<String> {
        let names: Vec<&[String]> = match &statement.read {
            Read::Query(query) => query.tables.iter().map(|name| &name.parts[..]).collect(),
            Read::Subscribe { table, .. } => vec![table],
        };
        self.unfinished_tables(scope, &names)
    }

    fn unfinished_tables(&self, scope: &Scope, names: &[&[String]]) -> Vec<String> {
        unfinished_tables(scope, &scope.readable(self.replica.namespace(&scope.namespace)), names)
    }

    /// Plans a statement on the versions that the session sees now. The types of the parameters that are missing or
    /// `unknown` follow from their use.
    pub(crate) async fn plan(
        &self,
        scope: &Scope,
        statement: &Arc<ReadStatement>,
        parameter_types: &[Type],
    ) -> StatementResult<Plan> {
        let query = match &statement.read {
            Read::Query(query) => query,
            Read::Subscribe { table, after } => return self.plan_subscription(scope, table, after.as_deref()).await,
        };
        let current = query.tables.iter().filter(|name| name.savepoint.is_none());
        let current: Vec<&[String]> = current.map(|name| &name.parts[..]).collect();
        let tables = match scope.settings.savepoint() {
            Some(savepoint) => Box::pin(self.tables_at(scope, savepoint)).await?,
            None => {
                scope.saved.lock().take();
                self.tables(scope, &current).await?
            }
        };
        let session = SessionDescription::new(scope, tables);
        let (catalog, context) = session.begin_statement();
        let mut environment = QueryEnvironment::new(catalog, context);
        for name in &query.tables {
            let relation = match (&name.savepoint, scope.system_table(&environment.catalog, &name.parts)) {
                (Some(savepoint), _) => {
                    let version = Box::pin(self.version_at(&session, savepoint, &name.parts)).await?;
                    Relation::Stored(Arc::new(StoredTable::new(version)))
                }
                (None, Some(table)) => Relation::System(table),
                (None, None) => {
                    let source = Source::find(scope, &session.tables, &name.parts);
                    environment.relation(scope, source.ok_or_else(|| undefined_table(scope, &name.parts))?)?
                }
            };
            environment.add(name.clone(), relation);
        }
        let binding = Binding {
            environment,
            stale_tables: stale_tables(scope, &session.tables, &current),
            session,
            parameter_types: parameter_types.to_vec(),
            resources: Arc::clone(&self.resources),
        };
        if statement.is_short && !binding.environment.has_views() {
            return binding.bind(query);
        }
        let statement = Arc::clone(statement);
        let bind = move || match &statement.read {
            Read::Query(query) => binding.bind(query),
            Read::Subscribe { .. } => Err(StatementError::internal("a subscription has no query")),
        };
        let mut computation = Computation::new(scope.timeout());
        let task = AbortOnDropHandle::new(self.runtime.spawn(async move { computation.step(bind).await }));
        task.await.map_err(rows::crashed)?
    }

    async fn plan_subscription(&self, scope: &Scope, name: &[String], after: Option<&str>) -> StatementResult<Plan> {
        if scope.settings.savepoint().is_some() {
            return Err(
                StatementError::unsupported("a subscription to a savepoint").with_hint("Run RESET weir_savepoint.")
            );
        }
        let tables = self.tables(&scope.unpinned(), &[name]).await?;
        let table = scope.find(&tables, name).ok_or_else(|| undefined_table(scope, name))?;
        let subscription = Subscription::new(&self.replica, scope, scope.version(table)?, after)?;
        let stale_tables = stale_tables(scope, &tables, &[name]);
        let staleness = StalenessWatch::new(&self.replica, scope, table, !stale_tables.is_empty());
        Ok(Plan {
            columns: subscription.columns(),
            parameter_types: Vec::new(),
            stale_tables,
            divergent_views: Vec::new(),
            kind: PlanKind::Subscription(Box::new(subscription), Box::new(staleness)),
        })
    }
}

/// Everything but the text that determines the plan of a query.
struct Binding {
    environment: QueryEnvironment,
    session: Arc<SessionDescription>,
    parameter_types: Vec<Type>,
    stale_tables: Vec<String>,
    resources: Arc<Resources>,
}

impl Binding {
    fn bind(self, parsed: &ParsedQuery) -> StatementResult<Plan> {
        let Self { environment, session, parameter_types, stale_tables, resources } = self;
        let divergent_views = environment.divergent_views()?;
        let query = environment.bind(parsed, &parameter_types)?;
        let columns = match parsed.explain {
            Some(_) => [ResultColumn::text("QUERY PLAN")].into(),
            None => query.output.iter().map(|column| environment.result_column(column)).collect(),
        };
        let parameter_types = query.parameter_types.clone();
        let timeout = session.scope.timeout();
        let query = BoundQuery { query, explain: parsed.explain, context: environment.context, resources, timeout };
        Ok(Plan {
            columns,
            parameter_types,
            stale_tables,
            divergent_views,
            kind: PlanKind::Query(Box::new(query), session),
        })
    }
}

impl Plan {
    /// Begins to compute the rows.
    pub(crate) fn start(self, engine: &Engine, parameters: Vec<Datum>) -> Rows {
        match self.kind {
            PlanKind::Query(query, session) => {
                let mut rows = query.start(self.columns, parameters, &engine.runtime);
                rows.session = Some(session);
                rows
            }
            PlanKind::Subscription(subscription, staleness) => {
                let mut rows = Rows::spawn(self.columns, &engine.runtime, |output| subscription.run(output));
                rows.is_endless = true;
                rows.staleness = Some(staleness);
                rows
            }
        }
    }

    /// Returns for each column a modifier with the fixed scale that its numbers are expected to need.
    fn fixed_modifiers(&self) -> Vec<Option<Modifier>> {
        match &self.kind {
            PlanKind::Query(query, _) if query.explain.is_none() => output_modifiers(&query.query),
            _ => self.columns.iter().map(|column| column.modifier).collect(),
        }
    }
}

fn undefined_table(scope: &Scope, name: &[String]) -> StatementError {
    let hint = format!(
        "Only materialized tables and their views can be read without a job. information_schema.tables lists those of \
         namespace {}.",
        scope.namespace
    );
    SqlState::UNDEFINED_TABLE.error(format!("relation \"{}\" does not exist", name.join("."))).with_hint(hint)
}

/// Returns the materialized tables to which names refer, directly or through views.
fn tables_below<'a>(scope: &Scope, tables: &'a Namespace, names: &[&[String]]) -> Vec<&'a Table> {
    names.iter().filter_map(|name| Source::find(scope, tables, name)).flat_map(|source| source.tables()).collect()
}

fn not_ready(names: &[&[String]], progress: &[String]) -> Error {
    let names: Vec<String> = names.iter().map(|parts| parts.join(".")).collect();
    Error::new(Code::Timeout, "the materialized tables are not ready to be read")
        .with_detail([&[format!("the statement reads {}", names.join(", "))], progress].concat().join("; "))
        .with_hint(
            "A new table is readable after its job's first checkpoint, and after the first copy of its database tables. \
             SHOW MATERIALIZED TABLES names the job, and `weir job show` tells why it waits.",
        )
}
