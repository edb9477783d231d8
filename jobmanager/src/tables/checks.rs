//! Compares the tables of a job with their definitions in external systems when the job is submitted.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use tokio::time::{Instant, timeout, timeout_at};
use weir_connector_control::jdbc::parking;
use weir_connector_control::{of, reusing_connections};
use weir_connector_kinds::jdbc::ignores_foreign_keys;
use weir_store_client::StoreClient;
use weir_types::connector::settings::SCHEMA_VERSION;
use weir_types::graph::{JobGraph, Operator, OperatorSpec, SinkSpec};
use weir_types::output::{DELIVERY_GUARANTEE, EXACTLY_ONCE};
use weir_types::{Error, Result};

/// The total time for checking the tables of one job.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);
const CONCURRENT_CHECKS: usize = 8;

/// Checks all tables and returns warnings. An unreachable system causes only a warning, because the job checks again.
///
/// # Errors
/// The first error that a retry would not resolve.
pub(crate) async fn check_tables(store: &StoreClient, graph: &JobGraph) -> Result<Vec<String>> {
    check_operators(store, graph.operators.iter().collect()).await
}

/// Like [`check_tables`], for some operators of a job.
pub(crate) async fn check_operators(store: &StoreClient, operators: Vec<&Operator>) -> Result<Vec<String>> {
    let deadline = Instant::now() + CHECK_TIMEOUT;
    let checks: Vec<_> = operators.into_iter().map(|operator| check(store, operator, deadline)).collect();
    let warnings: Vec<_> =
        reusing_connections(futures::stream::iter(checks).buffered(CONCURRENT_CHECKS).try_collect()).await?;
    Ok(warnings.into_iter().flatten().collect())
}

/// Gives the tables of a job the settings that depend on their external systems. Returns warnings.
pub(crate) async fn adapt_to_tables(store: &StoreClient, graph: &mut JobGraph) -> Vec<String> {
    bind_columns(store, graph).await;
    couple_related_sinks(store, graph).await
}

/// Records which columns the declared names mean now, so that a restart after a rename does not find others.
async fn bind_columns(store: &StoreClient, graph: &mut JobGraph) {
    let deadline = Instant::now() + CHECK_TIMEOUT;
    let mut bindings = Vec::new();
    for operator in &mut graph.operators {
        let table = match &mut operator.spec {
            OperatorSpec::Source(scan) => &mut scan.connector,
            OperatorSpec::Sink(sink) => &mut sink.connector,
            _ => continue,
        };
        let Some(checker) = of(store, table.kind).tables.filter(|_| !table.has(&SCHEMA_VERSION)) else { continue };
        bindings.push(async move {
            // The check of the table reports an error.
            if let Ok(Ok(Some(version))) = timeout_at(deadline, checker.schema_version(table)).await {
                table.set(&SCHEMA_VERSION, &version);
            }
        });
    }
    futures::stream::iter(bindings).buffer_unordered(CONCURRENT_CHECKS).collect::<()>().await;
}

/// Makes exactly-once the default of sinks whose tables reference each other, so that they commit together. Returns
/// warnings.
async fn couple_related_sinks(store: &StoreClient, graph: &mut JobGraph) -> Vec<String> {
    let mut is_bounded = true;
    let mut by_connector = BTreeMap::<_, Vec<&mut SinkSpec>>::new();
    for operator in &mut graph.operators {
        match &mut operator.spec {
            OperatorSpec::Source(scan) => is_bounded &= scan.connector.kind.is_bounded(&scan.connector),
            OperatorSpec::Sink(sink) => by_connector.entry(sink.connector.kind.as_str()).or_default().push(sink),
            _ => {}
        }
    }
    let can_commit = is_bounded || graph.options.checkpoint_interval_ms.is_some();
    let mut warnings = Vec::new();
    for mut sinks in by_connector.into_values() {
        let Some(checker) = of(store, sinks[0].connector.kind).tables else { continue };
        let tables: Vec<_> = sinks.iter().map(|sink| &sink.connector).collect();
        let related = timeout(CHECK_TIMEOUT, checker.related_sinks(&tables)).await;
        let related =
            related.unwrap_or_else(|_| Err(Error::unavailable("the server did not respond"))).unwrap_or_else(|error| {
                warnings.push(format!("foreign keys between the job's targets may be violated: {}", error.message));
                Vec::new()
            });
        let names = related.iter().map(|index| sinks[*index].table.as_str()).collect::<Vec<_>>().join(", ");
        let chosen: Vec<&str> = related.iter().filter_map(|index| tables[*index].text(DELIVERY_GUARANTEE)).collect();
        let is_unchecked = related.iter().all(|index| ignores_foreign_keys(tables[*index]));
        if related.is_empty() || (is_unchecked && chosen.len() == related.len()) {
            continue;
        }
        if !can_commit || chosen.iter().any(|guarantee| *guarantee != EXACTLY_ONCE) {
            warnings.push(format!(
                "tables {names} reference each other, so writes can fail without checkpoints and {EXACTLY_ONCE}"
            ));
        } else if chosen.len() < related.len() {
            warnings.push(if related.iter().all(|index| parking::is_enabled(tables[*index])) {
                "the targets have foreign keys that stay in force, so they are written together at each checkpoint"
                    .to_owned()
            } else {
                format!("tables {names} reference each other, so they are written together at each checkpoint")
            });
            for index in related {
                sinks[index].connector.options.insert(DELIVERY_GUARANTEE.to_owned(), EXACTLY_ONCE.to_owned());
            }
        }
    }
    warnings
}

async fn check(store: &StoreClient, operator: &Operator, deadline: Instant) -> Result<Option<String>> {
    let (name, table) = match &operator.spec {
        OperatorSpec::Source(scan) => (&scan.table, &scan.connector),
        OperatorSpec::LookupJoin(join) => (&join.table.table, &join.table.connector),
        OperatorSpec::Sink(sink) => (&sink.table, &sink.connector),
        _ => return Ok(None),
    };
    let Some(checker) = of(store, table.kind).tables else { return Ok(None) };
    let checking = async {
        match &operator.spec {
            OperatorSpec::Source(scan) => checker.check_read(scan).await,
            OperatorSpec::LookupJoin(join) => checker.check_read(&join.table).await,
            OperatorSpec::Sink(sink) => checker.check_write(sink, &operator.schema).await,
            _ => Ok(None),
        }
    };
    match timeout_at(deadline, checking).await.unwrap_or_else(|_| Err(Error::unavailable("its server did not respond")))
    {
        Ok(warning) => Ok(warning.map(|warning| format!("table {name}: {warning}"))),
        Err(error) if error.code.is_retryable() => {
            Ok(Some(format!("table {name} could not be checked: {}", error.message)))
        }
        Err(error) => Err(Error { message: format!("table {name}: {}", error.message), ..error }),
    }
}
