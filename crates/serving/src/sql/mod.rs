//! Runs the statements that read tables.
//!
//! A lookup by key is answered on its session's thread. Every other query is planned and run by DataFusion on threads
//! of lower priority, within one pool of memory.

mod catalog_queries;
mod date_pattern;
mod functions;
mod lookup;
mod parameters;
mod provider;
mod rewrite;
mod rows;
mod scope;
mod semantics;
mod subscribe;
pub(crate) mod syntax;
mod system;

use std::sync::Arc;
use std::time::Duration;

use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::catalog::TableProvider;
use datafusion::catalog::memory::MemoryCatalogProviderList;
use datafusion::common::TableReference;
use datafusion::execution::context::SQLOptions;
use datafusion::execution::runtime_env::RuntimeEnvBuilder;
use datafusion::execution::{FunctionRegistry, SessionState};
use datafusion::logical_expr::LogicalPlan;
use datafusion::prelude::SessionConfig;
use datafusion::sql::parser::Statement;
use futures::TryStreamExt;
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;
use weir_inspect::{engine, restrictions};
use weir_types::access::Role;
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

use lookup::BoundLookup;
pub(crate) use parameters::{Parameter, ParameterValue};
use provider::VersionProvider;
pub(crate) use rows::Rows;
pub(crate) use scope::{DEFAULT_SCHEMA, Scope};
use subscribe::Subscription;
use syntax::ParsedQuery;
pub(crate) use syntax::Read;
use system::SystemCatalog;

use crate::error::{StatementError, StatementResult, state};
use crate::leader::LeaderClient;
use crate::replica::{Namespace, Published, Replica, TableVersion};
use crate::settings::TablesConfig;
use crate::types::PgType;

/// Plans and runs statements for all sessions.
#[derive(Debug)]
pub(crate) struct Engine {
    pub(crate) replica: Arc<Replica>,
    pub(crate) leader: LeaderClient,
    /// The longest timeout that a session can choose.
    pub(crate) statement_timeout: Duration,
    /// The functions, the settings and the memory pool that all queries share.
    template: SessionState,
    runtime: Handle,
}

/// A statement that is ready to run.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) schema: SchemaRef,
    /// A message for each table of the statement that is not being refreshed.
    pub(crate) stale_tables: Vec<String>,
    kind: PlanKind,
}

#[derive(Debug)]
enum PlanKind {
    Lookup(BoundLookup),
    Query(Box<PlannedQuery>),
    Subscription(Box<Subscription>),
}

/// A query that DataFusion runs.
#[derive(Debug)]
struct PlannedQuery {
    state: SessionState,
    plan: LogicalPlan,
    stale_tables: Vec<String>,
}

/// The object that a table name in a query refers to.
enum Relation {
    System(&'static system::SystemTable),
    Current(String),
    AtSavepoint { savepoint: String, table: String },
}

impl Engine {
    pub(crate) fn new(
        replica: Arc<Replica>,
        leader: LeaderClient,
        runtime: Handle,
        limits: &TablesConfig,
    ) -> Result<Self> {
        // The batches between operators are outside the memory pool, and their rows can be wide.
        let batch_rows = (limits.memory_bytes_max.as_usize() >> 20).clamp(256, 8192);
        let mut config = SessionConfig::new().with_batch_size(batch_rows);
        config.options_mut().sql_parser.parse_float_as_decimal = true;
        config.options_mut().sql_parser.map_string_types_to_utf8view = false;
        let resources = RuntimeEnvBuilder::new()
            // An operator doubles a buffer before it reports the size, and copies its rows when it spills them.
            .with_memory_limit(limits.memory_bytes_max.as_usize(), 0.25)
            .with_temp_file_path(replica.store.temporary_directory())
            .with_max_temp_directory_size(limits.spill_bytes_max.0);
        let template = engine::context(config, resources).map_err(|error| StatementError::from(error).error)?.state();
        Ok(Self { replica, leader, statement_timeout: limits.statement_timeout.0, template, runtime })
    }

    /// Returns the tables of a session, once those in `names` that exist have versions that the session may read.
    pub(crate) async fn tables(&self, scope: &Scope, names: &[String]) -> StatementResult<Arc<Namespace>> {
        if let Some(pinned) = scope.pinned.as_ref().and_then(|pinned| pinned.get()) {
            return Ok(Arc::clone(pinned));
        }
        let ready = |published: &Published| {
            let tables = scope.readable(published.namespace(&scope.namespace));
            let named = names.iter().filter_map(|name| tables.tables.get(name));
            // A transaction cannot wait later, so it waits now for every table that is being brought up to date.
            let others = scope.pinned.iter().flat_map(|_| tables.tables.values()).filter(|table| table.has_version());
            let is_ready = named.chain(others).all(|table| table.version(scope.log_index).is_some());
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
        let tables =
            tokio::time::timeout(scope.timeout, waiting).await.ok().flatten().ok_or_else(|| not_ready(names))?;
        Ok(scope
            .pinned
            .as_ref()
            .map_or_else(|| Arc::clone(&tables), |pinned| Arc::clone(pinned.get_or_init(|| Arc::clone(&tables)))))
    }

    /// Returns whether a statement names at least one table, and only tables for which `is_materialized` holds.
    pub(crate) fn reads_only(&self, scope: &Scope, read: &Read, is_materialized: impl Fn(&String) -> bool) -> bool {
        let Read::Query(query) = read else { return true };
        let relations = rewrite::rewrite(&query.statement, &[]).and_then(|statement| {
            restrictions::check(&statement)?;
            relations(&self.template, scope, &Statement::Statement(Box::new(statement)))
        });
        let relations = relations.unwrap_or_default();
        let is_served = |(_, relation): &(_, Relation)| match relation {
            Relation::Current(name) => is_materialized(name),
            Relation::System(_) | Relation::AtSavepoint { .. } => true,
        };
        !relations.is_empty() && relations.iter().all(is_served)
    }

    /// Plans a statement on the versions that the session sees now.
    pub(crate) async fn plan(
        self: &Arc<Self>,
        scope: &Scope,
        read: &Arc<Read>,
        parameters: &[Parameter],
    ) -> StatementResult<Plan> {
        match &**read {
            Read::Subscribe { table, after } => {
                let names = [scope.table_name(table)];
                let tables = self.tables(&scope.unpinned(), &names).await?;
                let current = Arc::clone(version(scope, &tables, &names[0])?);
                let subscription = Subscription::new(&self.replica, &scope.namespace, current, after.as_deref())?;
                return Ok(Plan {
                    schema: Arc::clone(&subscription.schema),
                    stale_tables: stale_tables(&tables, &names),
                    kind: PlanKind::Subscription(Box::new(subscription)),
                });
            }
            Read::Query(ParsedQuery { lookup: Some(lookup), .. }) if system::table(&lookup.table).is_none() => {
                let names = [scope.table_name(&lookup.table)];
                let tables = self.tables(scope, &names).await?;
                if let Some(bound) = lookup.bind(version(scope, &tables, &names[0])?, parameters) {
                    let stale_tables = stale_tables(&tables, &names);
                    return Ok(Plan { schema: Arc::clone(&bound.schema), stale_tables, kind: PlanKind::Lookup(bound) });
                }
            }
            Read::Query(_) => {}
        }
        let planned = self.plan_query(scope, read, parameters).await?;
        let field =
            |field: &Arc<Field>| Field::new(rewrite::display_name(field.name()), field.data_type().clone(), true);
        let schema = Arc::new(Schema::new(planned.plan.schema().fields().iter().map(field).collect::<Vec<_>>()));
        Ok(Plan { schema, stale_tables: planned.stale_tables.clone(), kind: PlanKind::Query(planned) })
    }

    /// Returns the types of a statement's parameters. Those that the client has not `declared` follow from their use.
    pub(crate) async fn parameter_types(
        self: &Arc<Self>,
        scope: &Scope,
        read: &Arc<Read>,
        declared: &[Option<PgType>],
    ) -> Vec<PgType> {
        let mut types = declared.to_vec();
        types.resize(types.len().max(read.parameter_count()), None);
        if let Read::Query(ParsedQuery { statement, lookup, .. }) = &**read
            && types.contains(&None)
        {
            let tables = scope.readable(self.replica.namespace(&scope.namespace));
            let of_lookup = |index| {
                let lookup = lookup.as_ref()?;
                lookup.parameter_type(index, &tables.tables.get(&scope.table_name(&lookup.table))?.definition().schema)
            };
            for (index, kind) in types.iter_mut().enumerate().filter(|(_, kind)| kind.is_none()) {
                let row_count = || rewrite::is_row_count(statement, index).then(|| PgType::of(&DataType::Int64));
                *kind = of_lookup(index).or_else(|| rewrite::cast_type(statement, index)).or_else(row_count);
            }
            // A statement that cannot be planned without values reports its errors when it is described or bound.
            if types.contains(&None)
                && let Ok(planned) = self.plan_query(scope, read, &[]).await
            {
                let inferred = planned.plan.get_parameter_types().unwrap_or_default();
                for (index, kind) in types.iter_mut().enumerate().filter(|(_, kind)| kind.is_none()) {
                    *kind = inferred.get(&format!("${}", index + 1)).and_then(Option::as_ref).map(PgType::of);
                    if rewrite::is_list_of_values(statement, index) {
                        *kind = Some(PgType { is_array: true, ..kind.unwrap_or(PgType::TEXT) });
                    }
                }
            }
        }
        types.into_iter().map(|kind| kind.unwrap_or(PgType::TEXT)).collect()
    }

    async fn plan_query(
        self: &Arc<Self>,
        scope: &Scope,
        read: &Arc<Read>,
        parameters: &[Parameter],
    ) -> StatementResult<Box<PlannedQuery>> {
        let engine = Arc::clone(self);
        let read = Arc::clone(read);
        let own_scope = scope.clone();
        let parameters = parameters.to_vec();
        let planning = AbortOnDropHandle::new(self.runtime.spawn(async move {
            let Read::Query(query) = &*read else { return Err(Error::internal("a subscription has no plan").into()) };
            let statement = Statement::Statement(Box::new(rewrite::rewrite(&query.statement, &parameters)?));
            let (state, stale_tables) = engine.state_with_tables(&own_scope, &statement).await?;
            let plan = engine::plan(&state, statement).await?;
            let options = SQLOptions::new().with_allow_ddl(false).with_allow_dml(false).with_allow_statements(false);
            options.verify_plan(&plan).map_err(|_| Error::new(Code::Unsupported, "a query cannot change tables"))?;
            let plan = semantics::apply(plan, state.config_options())?;
            Ok(Box::new(PlannedQuery { state, plan, stale_tables }))
        }));
        // The margin lets a wait for a table end with its own error.
        let planned = tokio::time::timeout(scope.timeout + Duration::from_secs(1), planning).await;
        planned.map_err(|_| rows::timed_out(scope.timeout))?.map_err(rows::crashed)?
    }

    /// Returns a state of DataFusion that has the session's functions and the tables that `statement` names, and the
    /// messages about those that are stale.
    async fn state_with_tables(
        &self,
        scope: &Scope,
        statement: &Statement,
    ) -> StatementResult<(SessionState, Vec<String>)> {
        let relations = relations(&self.template, scope, statement)?;
        let current = relations
            .iter()
            .filter_map(|(_, relation)| if let Relation::Current(name) = relation { Some(name.clone()) } else { None });
        let current: Vec<String> = current.collect();
        let tables = self.tables(scope, &current).await?;
        let catalog = Arc::new(SystemCatalog::new(scope.clone(), Arc::clone(&tables)));
        let time_zone = scope.time_zone();
        let mut state = self.template.clone();
        state.register_catalog_list(Arc::new(MemoryCatalogProviderList::new()));
        state.config_mut().options_mut().execution.time_zone = Some(time_zone.parse()?);
        state.mark_start_execution();
        // Functions such as `now` have captured the template's time zone.
        let in_zone = self
            .template
            .scalar_functions()
            .values()
            .filter_map(|function| function.inner().with_updated_config(state.config_options()));
        for function in in_zone.collect::<Vec<_>>().into_iter().chain(functions::all(&catalog)) {
            state.register_udf(Arc::new(function))?;
        }
        for (reference, relation) in relations {
            let provider: Arc<dyn TableProvider> = match relation {
                Relation::System(table) => catalog.provider(table)?,
                Relation::Current(name) => {
                    Arc::new(VersionProvider::new(Arc::clone(version(scope, &tables, &name)?), &time_zone))
                }
                Relation::AtSavepoint { savepoint, table } => Arc::new(VersionProvider::new(
                    Box::pin(self.version_at(scope, &savepoint, table)).await?,
                    &time_zone,
                )),
            };
            engine::register(state.catalog_list().as_ref(), &reference, provider)?;
        }
        Ok((state, stale_tables(&tables, &current)))
    }

    async fn version_at(&self, scope: &Scope, savepoint: &str, table: String) -> StatementResult<Arc<TableVersion>> {
        if !scope.rights.has(Role::Developer, &scope.namespace) {
            return Err(Error::new(Code::PermissionDenied, "reading a savepoint requires the role developer").into());
        }
        let snapshot = self.leader.snapshot(&scope.login, &scope.namespace, savepoint).await?;
        let mut versions = self.replica.load(&scope.namespace, snapshot, Some(table.clone())).await?;
        versions.remove(&table).ok_or_else(|| {
            let error = Error::not_found(format!("snapshot {savepoint} does not contain materialized table {table}"));
            StatementError::new(
                state::UNDEFINED_TABLE,
                error.with_hint("`weir snapshots list` shows the job of each snapshot."),
            )
        })
    }
}

impl Plan {
    /// Begins to compute the rows.
    pub(crate) fn start(self, engine: &Engine, scope: &Scope) -> Rows {
        match self.kind {
            PlanKind::Lookup(lookup) => Rows::ready(self.schema, lookup.run().transpose()),
            PlanKind::Subscription(subscription) => {
                Rows::spawn(self.schema, &engine.runtime, None, |output| async move { subscription.run(&output).await })
            }
            PlanKind::Query(planned) => {
                Rows::spawn(self.schema, &engine.runtime, Some(scope.timeout), |output| async move {
                    let PlannedQuery { state, plan, .. } = &*planned;
                    let mut batches = engine::execute(state, plan).await?;
                    while let Some(batch) = batches.try_next().await? {
                        output.send(batch).await;
                    }
                    Ok(())
                })
            }
        }
    }
}

/// Returns the tables that a statement names, without its common table expressions and table functions.
fn relations(
    state: &SessionState,
    scope: &Scope,
    statement: &Statement,
) -> StatementResult<Vec<(TableReference, Relation)>> {
    let mut relations = Vec::new();
    for reference in state.resolve_table_references(statement)? {
        let parts = reference.to_vec();
        let relation = match (&parts[..], parts.first().and_then(|first| first.strip_prefix(rewrite::SAVEPOINT_PREFIX)))
        {
            ([name], _) if state.table_functions().contains_key(name) => continue,
            ([_, table @ ..], Some(savepoint)) => {
                Relation::AtSavepoint { savepoint: savepoint.to_owned(), table: scope.table_name(table) }
            }
            (parts, _) => {
                system::table(parts).map_or_else(|| Relation::Current(scope.table_name(parts)), Relation::System)
            }
        };
        relations.push((reference, relation));
    }
    Ok(relations)
}

fn version<'a>(scope: &Scope, tables: &'a Namespace, name: &str) -> StatementResult<&'a Arc<TableVersion>> {
    let Some(table) = tables.tables.get(name) else {
        let hint = format!(
            "Only materialized tables can be read without a job. information_schema.tables lists those of namespace {}.",
            scope.namespace
        );
        let error = Error::not_found(format!("relation \"{name}\" does not exist")).with_hint(hint);
        return Err(StatementError::new(state::UNDEFINED_TABLE, error));
    };
    let began_earlier = || {
        Error::new(
            Code::FailedPrecondition,
            format!("materialized table {name} had no snapshot when the transaction began"),
        )
        .with_hint("End the transaction, and read the table again.")
    };
    Ok(table.version(scope.log_index).ok_or_else(began_earlier)??)
}

/// Returns a message for each of the named tables that is not being refreshed.
fn stale_tables(tables: &Namespace, names: &[String]) -> Vec<String> {
    let describe = |name: &String| {
        let stall = tables.tables.get(name)?.stall.as_ref()?;
        let now = Millis(u64::try_from(chrono::Utc::now().timestamp_millis()).ok()?);
        stall.is_noticeable(now).then(|| match tables.tables.contains_key(&stall.origin) {
            true => format!("materialized table {name} is stale: {}", stall.describe(name)),
            // The session may not know of that table.
            false => format!("materialized table {name} is stale: one of its inputs is not being refreshed"),
        })
    };
    names.iter().filter_map(describe).collect()
}

fn not_ready(names: &[String]) -> Error {
    Error::new(Code::Timeout, "the materialized tables are not ready to be read")
        .with_detail(format!("the statement reads {}", names.join(", ")))
        .with_hint(
            "A new table is readable after its job's first checkpoint, and after the first copy of its database tables. \
             SHOW MATERIALIZED TABLES names the job, and `weir job show` tells why it waits.",
        )
}
