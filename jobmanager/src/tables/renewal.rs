//! Gives the tables of a job the logins and addresses of a newer script, if its own no longer work.
//!
//! The old version of an update must commit its output and take a savepoint, and an ended job must settle its output. Both
//! still have the options with which they were submitted.
//!
//! Invariant: a table receives another address only with evidence that the address leads to the same data.

use std::collections::BTreeMap;

use weir_connector_control::of;
use weir_coordination::metadata::{JobRecord, State};
use weir_store_client::StoreClient;
use weir_types::connector::{OptionEffect, TableIdentity, TableRelation};
use weir_types::graph::{ConnectorSpec, JobGraph, Operator, OperatorSpec, SinkSpec};
use weir_types::output::CommittedSink;
use weir_types::{Error, Result};

use super::identities::{TIMEOUT, request, sinks};

/// The tables of a newer script.
pub(crate) struct NewerTables {
    graph: JobGraph,
    /// Whether the traces of a job identify its destination, although a copy of the destination has them too.
    accepts_copy: bool,
}

impl NewerTables {
    /// Returns the tables of the version to which a job is updated.
    pub(crate) fn of_update(graph: &JobGraph) -> Self {
        Self { graph: graph.clone(), accepts_copy: true }
    }

    /// Returns the sinks of each later job that may be able to settle the output of an ended job.
    pub(crate) fn of_later_writers(state: &State, ended: &JobRecord) -> Vec<Self> {
        let mut all = Vec::new();
        for writer in state.later_writers(ended) {
            let mut graph = writer.job.graph.clone();
            graph.operators.retain(|operator| matches!(operator.spec, OperatorSpec::Sink(_)));
            all.push(Self { graph, accepts_copy: writer.accepts_copy });
        }
        all
    }

    /// Renews the tables of `job` that respond only with these logins or addresses. Returns whether it has changed any.
    pub(crate) async fn renew(&self, store: &StoreClient, job: &mut JobRecord) -> bool {
        let mut renewed = BTreeMap::new();
        for operator in &job.graph.operators {
            let probe = TableProbe { store, job, operator };
            let table = match Box::pin(self.with_new_address(&probe)).await {
                None => Box::pin(self.with_working_login(&probe)).await,
                moved => moved,
            };
            renewed.extend(table.map(|table| (operator.id, table)));
        }
        for Operator { id, spec, .. } in &mut job.graph.operators {
            if let Some((table, new)) = spec.table_mut().zip(renewed.get(id)) {
                table.clone_from(new);
            }
        }
        !renewed.is_empty()
    }

    /// Returns a sink's table at its newer address, if only that address leads to its data.
    async fn with_new_address(&self, probe: &TableProbe<'_>) -> Option<ConnectorSpec> {
        let OperatorSpec::Sink(SinkSpec { table: name, connector: table, .. }) = &probe.operator.spec else {
            return None;
        };
        let mut newer = sinks(&self.graph).map(|(_, sink)| sink);
        let successor = &newer.find(|sink| sink.table == *name && sink.connector.kind == table.kind)?.connector;
        if place(successor) == place(table) || !has_same_encoding(table, successor) {
            return None;
        }
        let mut moved = table.with_login_of(successor).unwrap_or_else(|| table.clone());
        moved.options.retain(|key, _| !place(table).contains_key(key));
        moved.options.extend(place(successor));
        // Traces do not tell the tables of one server apart.
        let has_same_name = names(table) == names(successor);
        let has_moved = if probe.has_recorded_identity(successor).await {
            !probe.responds(table).await
        } else {
            self.accepts_copy
                && has_same_name
                && probe.leads_to_traces(&moved).await
                && !probe.leads_to_traces(table).await
        };
        has_moved.then_some(moved)
    }

    /// Returns a table with its newer login, if only that login works.
    async fn with_working_login(&self, probe: &TableProbe<'_>) -> Option<ConnectorSpec> {
        let (_, table) = probe.operator.spec.table()?;
        let renewed = with_new_login(table, &self.graph)?;
        (!probe.responds(table).await && probe.responds(&renewed).await).then_some(renewed)
    }
}

/// Renews the sinks of an ended job from each of `newer` in turn. Returns whether it has changed any.
pub(crate) async fn renew_ended(store: &StoreClient, job: &mut JobRecord, newer: &[NewerTables]) -> bool {
    let mut is_changed = false;
    for tables in newer {
        is_changed |= tables.renew(store, job).await;
    }
    is_changed
}

/// Tries other options for one table of a job.
struct TableProbe<'a> {
    store: &'a StoreClient,
    job: &'a JobRecord,
    operator: &'a Operator,
}

impl TableProbe<'_> {
    /// Returns whether the job could use the table. Object stores have no identities, so only the traces test their login.
    async fn responds(&self, table: &ConnectorSpec) -> bool {
        request(self.store, table).await.is_ok() && self.has_traces(table).await.is_ok()
    }

    async fn leads_to_traces(&self, table: &ConnectorSpec) -> bool {
        request(self.store, table).await.is_ok() && self.has_traces(table).await == Ok(true)
    }

    async fn has_recorded_identity(&self, table: &ConnectorSpec) -> bool {
        let recorded = self.operator.uid.as_ref().and_then(|uid| self.job.graph.recorded_identity(uid));
        let Some(recorded) = recorded.filter(TableIdentity::is_confirmed) else { return false };
        request(self.store, table).await.is_ok_and(|identity| recorded.relation(&identity) == TableRelation::Same)
    }

    /// See [`weir_connector_control::OutputCommitter::has_traces`]. Only a sink that commits its output leaves any.
    async fn has_traces(&self, table: &ConnectorSpec) -> Result<bool> {
        let sink = self.job.committed_sinks().into_iter().find(|sink| self.operator.uid.as_ref() == Some(&sink.uid));
        let Some((sink, committer)) = sink.zip(of(self.store, table.kind).output) else { return Ok(false) };
        let sink = CommittedSink { table: table.clone(), ..sink };
        let response = tokio::time::timeout(TIMEOUT, committer.has_traces(self.job, &sink)).await;
        response.unwrap_or_else(|_| Err(Error::unavailable("its server did not respond")))
    }
}

/// Returns an old table with the login that `new` has for the same data at the same address, if that is another login.
pub(crate) fn with_new_login(table: &ConnectorSpec, new: &JobGraph) -> Option<ConnectorSpec> {
    let identity = table.kind.identity(table);
    let mut successors: Vec<_> = new.operators.iter().filter_map(|operator| Some(operator.spec.table()?.1)).collect();
    successors
        .retain(|new| new.kind == table.kind && identity.relation(&new.kind.identity(new)) == TableRelation::Same);
    // A script can use several logins for one table.
    let renewed: Option<Vec<_>> = successors.into_iter().map(|new| table.with_login_of(new)).collect();
    renewed?.into_iter().next().filter(|renewed| has_same_encoding(table, renewed))
}

fn names(table: &ConnectorSpec) -> Vec<String> {
    table.kind.identity(table).0.into_iter().map(|dataset| dataset.name).collect()
}

/// Returns the options that lead to the data of a table.
fn place(table: &ConnectorSpec) -> BTreeMap<String, String> {
    let options = table.options_affecting(&[OptionEffect::Location, OptionEffect::Address]).into_iter();
    options.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// Returns whether two locations have the same settings for the encoding of rows. The old version must not receive other
/// settings with a login or an address, because the update would then not notice their change.
fn has_same_encoding(one: &ConnectorSpec, other: &ConnectorSpec) -> bool {
    one.kind.embedded_options(one) == other.kind.embedded_options(other)
}
