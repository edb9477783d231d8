//! Compares the tables of a job with their definitions in external systems when the job is submitted.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use tokio::time::{Instant, timeout_at};
use weir_connector_control::of;
use weir_store_client::StoreClient;
use weir_types::graph::{JobGraph, Operator, OperatorSpec};
use weir_types::{Error, Result};

/// The total time for checking the tables of one job.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);
const CONCURRENT_CHECKS: usize = 8;

/// Checks all tables and returns warnings. An unreachable system causes only a warning, because the job checks again.
///
/// # Errors
/// The first error that a retry would not resolve.
pub(crate) async fn check_tables(store: &StoreClient, graph: &JobGraph) -> Result<Vec<String>> {
    let deadline = Instant::now() + CHECK_TIMEOUT;
    let checks: Vec<_> = graph.operators.iter().map(|operator| check(store, operator, deadline)).collect();
    let warnings: Vec<_> = futures::stream::iter(checks).buffered(CONCURRENT_CHECKS).try_collect().await?;
    Ok(warnings.into_iter().flatten().collect())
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
            OperatorSpec::Source(scan) => checker.check_read(scan).await.map(|()| None),
            OperatorSpec::LookupJoin(join) => checker.check_read(&join.table).await.map(|()| None),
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
