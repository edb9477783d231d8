//! Sets up DataFusion for queries over stored state, with Weir's functions and simplifications.
//!
//! The futures are boxed, because an `async fn` would compile DataFusion's planner again in each crate that polls a query.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::catalog::memory::{MemoryCatalogProvider, MemorySchemaProvider};
use datafusion::catalog::{CatalogProvider, CatalogProviderList, SchemaProvider, TableProvider};
use datafusion::common::{DataFusionError, Result, TableReference};
use datafusion::execution::context::SessionContext;
use datafusion::execution::runtime_env::RuntimeEnvBuilder;
use datafusion::execution::{FunctionRegistry, SendableRecordBatchStream, SessionState, SessionStateBuilder};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawAggregateExpr};
use datafusion::logical_expr::{LogicalPlan, cast};
use datafusion::physical_plan::execute_stream;
use datafusion::prelude::SessionConfig;
use datafusion::sql::parser::Statement;
use futures::future::BoxFuture;

use crate::{restrictions, simplify};

/// The internal catalog and schema of unqualified tables, which user-supplied names do not resolve to.
const CATALOG: &str = "$snapshots";
const SCHEMA: &str = "$tables";

/// Returns a context without tables. Each query runs on one thread, and its identifiers are case-sensitive.
///
/// # Errors
/// Fails if the directory for temporary files cannot be created.
pub(crate) fn context(config: SessionConfig, runtime: RuntimeEnvBuilder) -> Result<SessionContext> {
    let mut config = config
        .with_target_partitions(1)
        .with_create_default_catalog_and_schema(false)
        .with_default_catalog_and_schema(CATALOG, SCHEMA);
    config.options_mut().sql_parser.enable_ident_normalization = false;
    // Dashboards put a LIMIT around a sorted query, and expect its first rows.
    config.options_mut().sql_parser.enable_subquery_sort_elimination = false;
    let mut state = SessionStateBuilder::new()
        .with_config(config)
        .with_runtime_env(runtime.build_arc()?)
        .with_default_features()
        .with_optimizer_rules(simplify::rules())
        .build();
    state.register_expr_planner(Arc::new(PercentilePlanner))?;
    let context = SessionContext::new_with_state(state);
    // Register Weir's implementations of the functions that this DataFusion build lacks.
    let known = context.state().scalar_functions().clone();
    for name in weir_functions::registry().names() {
        if !known.contains_key(name) {
            let function = weir_functions::registry().lookup(name).map(|definition| definition.name);
            let function = weir_functions::registry().function(function.unwrap_or(name))?;
            context.register_udf(function.as_ref().clone());
        }
    }
    Ok(context)
}

/// Makes `percentile_cont` interpolate floating-point numbers. DataFusion would truncate to the scale of a decimal.
#[derive(Debug)]
struct PercentilePlanner;

impl ExprPlanner for PercentilePlanner {
    fn plan_aggregate(&self, mut call: RawAggregateExpr) -> Result<PlannerResult<RawAggregateExpr>> {
        if call.func.name() == "percentile_cont"
            && let Some(value) = call.args.first_mut()
        {
            *value = cast(value.clone(), DataType::Float64);
        }
        Ok(PlannerResult::Original(call))
    }
}

/// Plans a statement over the tables that are registered in `state`, unless one of the [`restrictions`] applies.
pub(crate) fn plan(state: &SessionState, statement: Statement) -> BoxFuture<'_, Result<LogicalPlan>> {
    Box::pin(async move {
        if let Statement::Statement(statement) = &statement {
            restrictions::check(statement).map_err(|error| DataFusionError::External(Box::new(error)))?;
        }
        state.statement_to_plan(statement).await
    })
}

/// Optimises the plan of a query, and starts to execute it.
pub(crate) fn execute<'a>(
    state: &'a SessionState,
    plan: &'a LogicalPlan,
) -> BoxFuture<'a, Result<SendableRecordBatchStream>> {
    Box::pin(async move { execute_stream(state.create_physical_plan(plan).await?, state.task_ctx()) })
}

/// Makes a table known under the name that a query uses for it, unless a table has that name already.
///
/// # Errors
/// Fails only if DataFusion's in-memory catalog does.
pub(crate) fn register(
    catalogs: &dyn CatalogProviderList,
    name: &TableReference,
    table: Arc<dyn TableProvider>,
) -> Result<()> {
    let catalog_name = name.catalog().unwrap_or(CATALOG);
    let catalog: Arc<dyn CatalogProvider> =
        catalogs.catalog(catalog_name).unwrap_or_else(|| Arc::new(MemoryCatalogProvider::new()));
    catalogs.register_catalog(catalog_name.to_owned(), Arc::clone(&catalog));
    let schema_name = name.schema().unwrap_or(SCHEMA);
    let schema: Arc<dyn SchemaProvider> =
        catalog.schema(schema_name).unwrap_or_else(|| Arc::new(MemorySchemaProvider::new()));
    catalog.register_schema(schema_name, Arc::clone(&schema))?;
    if !schema.table_exist(name.table()) {
        schema.register_table(name.table().to_owned(), table)?;
    }
    Ok(())
}
