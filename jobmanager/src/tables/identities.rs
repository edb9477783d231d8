//! Asks external systems which data the tables of a job refer to.
//!
//! Each version records the identities of its sinks. A later answer for the same options can then show that a table has
//! been replaced, and a table that no longer responds can still be recognised.

use std::time::Duration;

use futures::StreamExt;
use weir_connector_control::of;
use weir_coordination::metadata::State;
use weir_store_client::StoreClient;
use weir_types::connector::{RECORDED_IDENTITY, TableIdentities, TableIdentity, TableRelation};
use weir_types::graph::{ConnectorSpec, JobGraph, Operator, OperatorSpec, SinkSpec};
use weir_types::ids::OperatorId;
use weir_types::output::{CommittedSink, OutputTarget};
use weir_types::update::OutputHistory;
use weir_types::{Code, Error, Result};

pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// How long a submission waits for identities. The job can start without them.
const RECORDING_TIMEOUT: Duration = Duration::from_secs(2);
const CONCURRENT_REQUESTS: usize = 8;

/// Identifies the tables of both versions. An old table that does not respond is known only by its recorded identity or
/// its options, because the update may be the repair of that table.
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
    let responses: Vec<_> = weir_connector_control::reusing_connections(
        futures::stream::iter(requests).buffered(CONCURRENT_REQUESTS).collect(),
    )
    .await;
    let mut identities = TableIdentities::default();
    let mut failures = Vec::new();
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
            Err(error) => {
                tracing::info!(table = name, %error, "an old table could not be identified");
                failures.push((table, error.code));
            }
        }
    }
    for (operator, sink) in sinks(old) {
        let failure = failures.iter().find(|(table, _)| table.is_declared_like(&sink.connector)).map(|(_, code)| *code);
        compare_with_record(&mut identities, old, new, (operator, sink), failure);
    }
    Ok(identities)
}

/// Finds the new sinks that may or may not have the rows of an old one, because its table has been replaced or is gone.
/// `failure` is the reason why that table did not respond.
fn compare_with_record(
    identities: &mut TableIdentities,
    old: &JobGraph,
    new: &JobGraph,
    (operator, sink): (&Operator, &SinkSpec),
    failure: Option<Code>,
) {
    let table = &sink.connector;
    let current = identities.of(table);
    let recorded = operator.uid.as_ref().and_then(|uid| old.recorded_identity(uid));
    let written = recorded.unwrap_or_else(|| current.clone());
    if failure.is_some() {
        identities.insert(table, written.clone());
    } else if written.relation(&current) == TableRelation::Same {
        return;
    }
    let successors: Vec<_> =
        sinks(new).map(|(operator, sink)| (operator, sink, identities.of(&sink.connector))).collect();
    if failure.is_some() && successors.iter().any(|(.., identity)| written.relation(identity) == TableRelation::Same) {
        return;
    }
    for (other, successor, identity) in successors {
        let is_related = [&written, &current].iter().any(|old| old.relation(&identity) != TableRelation::Different);
        // The rows of a table that is gone may have moved to one with another id.
        let is_alike = successor.connector.kind == table.kind
            && (successor.table == sink.table || other.schema.fields() == operator.schema.fields())
            && sinks(old).all(|(_, known)| !known.connector.is_declared_like(&successor.connector));
        if is_related || (failure == Some(Code::NotFound) && is_alike) {
            identities.doubt(table, &successor.connector);
        }
    }
}

/// Returns whether a sink of a running job still has the table that was recorded for it, and if so removes the record. The job
/// can then alter the table, which changes its identity in some systems.
pub(crate) async fn release_record(store: &StoreClient, graph: &mut JobGraph, sink: OperatorId) -> bool {
    let found = sinks(graph).find(|(operator, _)| operator.id == sink);
    let Some((uid, table)) = found.and_then(|(operator, sink)| Some((operator.uid.clone()?, &sink.connector))) else {
        return false;
    };
    let Some(recorded) = graph.recorded_identity(&uid) else { return true };
    let is_same = request(store, table).await.is_ok_and(|current| recorded.relation(&current) == TableRelation::Same);
    if is_same {
        graph.options.other.remove(&format!("{RECORDED_IDENTITY}{uid}"));
    }
    is_same
}

/// Returns the upsert tables of `new` that an earlier version has written, according to `history`, and that are empty now.
pub(crate) async fn emptied_tables(
    store: &StoreClient,
    new: &JobGraph,
    identities: &TableIdentities,
    history: &OutputHistory,
) -> Vec<TableIdentity> {
    let mut emptied = Vec::new();
    for (_, SinkSpec { connector: table, .. }) in sinks(new) {
        let identity = identities.of(table);
        let mut written = history.former_sinks.iter().chain(&history.abandoned_sinks);
        if table.kind.writes_upserts(table)
            && written.any(|old| old.relation(&identity) != TableRelation::Different)
            && let Some(identifier) = of(store, table.kind).identity
            && tokio::time::timeout(TIMEOUT, identifier.is_empty(table)).await == Ok(Ok(true))
        {
            emptied.push(identity);
        }
    }
    emptied
}

/// Records the identities of the sinks of a new job, as far as their systems respond in time.
pub(crate) async fn record(store: &StoreClient, graph: &mut JobGraph) {
    let mut identities = TableIdentities::default();
    let tables: Vec<_> = sinks(graph).map(|(_, sink)| sink.connector.clone()).collect();
    let deadline = tokio::time::Instant::now() + RECORDING_TIMEOUT;
    let requests: Vec<_> =
        tables.iter().map(|table| tokio::time::timeout_at(deadline, request(store, table))).collect();
    let responses: Vec<_> = futures::stream::iter(requests).buffered(CONCURRENT_REQUESTS).collect().await;
    for (table, response) in tables.iter().zip(responses) {
        if let Ok(Ok(identity)) = response {
            identities.insert(table, identity);
        }
    }
    graph.record_identities(&identities);
}

/// Returns the targets by which other jobs know the tables to which `graph` commits output.
pub(crate) fn other_names_of_targets(state: &State, graph: &JobGraph) -> Vec<OutputTarget> {
    let own: Vec<_> = CommittedSink::of(graph).iter().filter_map(|sink| graph.recorded_identity(&sink.uid)).collect();
    let mut targets = Vec::new();
    for job in state.jobs.values().filter(|job| !own.is_empty() && job.output.committed.is_some()) {
        for sink in job.committed_sinks() {
            let Some(identity) = job.graph.recorded_identity(&sink.uid) else { continue };
            if own.iter().any(|own| identity.relation(own) != TableRelation::Different) {
                targets.push(sink.place);
            }
        }
    }
    targets
}

/// Returns the name of a table whose server does not respond. Those with a confirmed identity are not asked again.
pub(crate) async fn unreachable_table(
    store: &StoreClient,
    graph: &JobGraph,
    known: &TableIdentities,
) -> Option<String> {
    for (name, table) in graph.operators.iter().filter_map(|operator| operator.spec.table()) {
        if !known.of(table).is_confirmed() && request(store, table).await.is_err_and(|error| error.code.is_retryable())
        {
            return Some(name.to_owned());
        }
    }
    None
}

pub(super) fn sinks(graph: &JobGraph) -> impl Iterator<Item = (&Operator, &SinkSpec)> {
    graph.operators.iter().filter_map(|operator| match &operator.spec {
        OperatorSpec::Sink(sink) => Some((operator, sink)),
        _ => None,
    })
}

pub(super) async fn request(store: &StoreClient, table: &ConnectorSpec) -> Result<TableIdentity> {
    let Some(identifier) = of(store, table.kind).identity else { return Ok(table.kind.identity(table)) };
    let response = tokio::time::timeout(TIMEOUT, identifier.identify(table)).await;
    response.unwrap_or_else(|_| Err(Error::unavailable("its server did not respond")))
}
