//! Asks external systems which data the tables of two versions of a job refer to.

use std::time::Duration;

use futures::StreamExt;
use weir_connector_control::of;
use weir_store_client::StoreClient;
use weir_types::connector::{TableIdentities, TableIdentity};
use weir_types::graph::{ConnectorSpec, JobGraph};
use weir_types::{Code, Error, Result};

const TIMEOUT: Duration = Duration::from_secs(10);
const CONCURRENT_REQUESTS: usize = 8;

/// Identifies the tables of both versions. An old table that does not respond is known only by its options, because the
/// update may be the repair of that table.
///
/// # Errors
/// If a new or edited table cannot be reached, so that the job would fail after the switch.
pub(crate) async fn identify(store: &StoreClient, old: &JobGraph, new: &JobGraph) -> Result<TableIdentities> {
    let mut tables: Vec<(&str, &ConnectorSpec, bool)> = Vec::new();
    for (graph, is_new) in [(old, false), (new, true)] {
        for (name, table) in graph.operators.iter().filter_map(|operator| operator.spec.table()) {
            if !tables.iter().any(|(_, known, _)| known.is_declared_like(table)) {
                tables.push((name, table, is_new));
            }
        }
    }
    let requests: Vec<_> = tables.iter().map(|(_, table, _)| request(store, table)).collect();
    let responses: Vec<_> = futures::stream::iter(requests).buffered(CONCURRENT_REQUESTS).collect().await;
    let mut identities = TableIdentities::default();
    for ((name, table, is_new), response) in tables.into_iter().zip(responses) {
        match response {
            Ok(identity) => identities.insert(table, identity),
            Err(error) if is_new => {
                // A client repeats a request after a retryable error.
                let code = if error.code.is_retryable() { Code::FailedPrecondition } else { error.code };
                return Err(Error {
                    code,
                    message: format!("table {name} cannot be used: {}", error.message),
                    ..error
                });
            }
            Err(error) => tracing::info!(table = name, %error, "an old table could not be identified"),
        }
    }
    Ok(identities)
}

async fn request(store: &StoreClient, table: &ConnectorSpec) -> Result<TableIdentity> {
    let Some(identifier) = of(store, table.kind).identity else { return Ok(table.kind.identity(table)) };
    let response = tokio::time::timeout(TIMEOUT, identifier.identify(table)).await;
    response.unwrap_or_else(|_| Err(Error::unavailable("its server did not respond")))
}
