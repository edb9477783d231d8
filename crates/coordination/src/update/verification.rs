//! Derives the queries with which `weir resync --check` compares a target with the results that it should have.
//!
//! The queries are jobs of their own. They read the tables without a replication slot, and write nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weir_types::dead_letters::{ERROR_MODE, ERROR_PERCENT_MAX, ERROR_TARGET, ErrorMode};
use weir_types::graph::{ConnectorSpec, Edge, Exchange, JobGraph, Operator, OperatorSpec, Output, SinkSpec};
use weir_types::ids::{OperatorId, Parallelism};
use weir_types::restart::RestartStrategy;
use weir_types::update::CheckedTarget;
use weir_types::{Code, Error, Result};

use super::operators::upstream;
use super::resync::{captured, endless_sources, scan_of};
use super::sink_table::Sink;
use super::sources::scan;

/// The time after which an at-least-once sink has normally written a change.
const FLUSH_MS: u64 = 2000;

/// Returns the targets of a job.
pub fn checked_targets(graph: &JobGraph) -> Vec<CheckedTarget> {
    let describe = |(table, sinks): (&str, Vec<Sink<'_>>)| {
        let connector = &sinks[0].spec.connector;
        let endless = endless_sources(graph, &sinks).find(|source| captured(source).is_none());
        let obstacle = match endless {
            _ if connector.kind.read_back(connector).is_none() => {
                Some("it is not a JDBC table with a primary key".to_owned())
            }
            Some(source) => Some(format!("it depends on {}, which is not a CDC table", source.name)),
            None => None,
        };
        let feeders = sinks.iter().flat_map(|sink| upstream(graph, sink.operator.id, |_| false));
        let commit_ms =
            graph.options.checkpoint_interval_ms.filter(|_| matches!(connector.kind.output(connector), Ok(Some(_))));
        CheckedTarget {
            table: table.to_owned(),
            sources: feeders.filter_map(scan).map(|scan| scan.table.clone()).collect(),
            key: sinks[0].spec.primary_key.clone(),
            delay_ms: FLUSH_MS + commit_ms.unwrap_or(0),
            obstacle,
        }
    };
    writers(graph).into_iter().map(describe).collect()
}

fn writers(graph: &JobGraph) -> BTreeMap<&str, Vec<Sink<'_>>> {
    let mut writers = BTreeMap::<&str, Vec<Sink<'_>>>::new();
    Sink::all(graph).for_each(|sink| writers.entry(&sink.spec.table).or_default().push(sink));
    writers
}

/// Returns a bounded job that sends to `client` the rows that a target has, if `is_stored`, or else those that it should have.
///
/// # Errors
/// `FAILED_PRECONDITION` if the job has no such target, or if it cannot be checked.
pub fn target_query(graph: &JobGraph, table: &str, is_stored: bool, client: ConnectorSpec) -> Result<JobGraph> {
    let rejected = || {
        Error::new(Code::FailedPrecondition, format!("job {} has no target {table} that can be checked", graph.name))
    };
    let sinks = writers(graph).remove(table).ok_or_else(rejected)?;
    let sink = sinks[0];
    let mut result = Operator {
        id: OperatorId(graph.operators.iter().map(|operator| operator.id.0).max().unwrap_or(0) + 1),
        spec: OperatorSpec::Sink(SinkSpec {
            table: table.to_owned(),
            connector: client,
            metadata: BTreeMap::new(),
            primary_key: Vec::new(),
            ignores_update_before: false,
            lineage: Default::default(),
        }),
        ..sink.operator.clone()
    };
    let exchange = Exchange::Hash { keys: sink.spec.primary_key.clone() };
    let to = result.id;
    let to_result = |from, output| Edge { from, output, to, input: 0, exchange: exchange.clone() };
    let mut query = graph.clone();
    let stored = scan_of(sink, OperatorId(0)).ok_or_else(rejected)?;
    if is_stored {
        result.schema = Arc::clone(&stored.schema);
        query.edges = vec![to_result(stored.id, Output::Main)].into();
        query.operators = vec![stored];
    } else {
        let feeders = sinks.iter().flat_map(|sink| upstream(graph, sink.operator.id, |_| false));
        let feeders: BTreeSet<OperatorId> = feeders.map(|feeder| feeder.id).collect();
        query.operators.retain(|operator| feeders.contains(&operator.id));
        query.edges.retain(|edge| feeders.contains(&edge.to));
        query.edges.extend(
            sinks.iter().flat_map(|sink| graph.inputs(sink.operator.id)).map(|edge| to_result(edge.from, edge.output)),
        );
        for operator in &mut query.operators {
            let is_captured = captured(operator).is_some();
            let OperatorSpec::Source(scan) = &mut operator.spec else { continue };
            if is_captured {
                scan.connector.set_halted(false);
                scan.connector.options.insert("scan.startup.mode".to_owned(), "snapshot".to_owned());
            }
            // The job has not written these rows either.
            if scan.connector.error_mode() != ErrorMode::Fail {
                scan.connector.options.remove(ERROR_TARGET);
                scan.connector.options.insert(ERROR_MODE.to_owned(), "ignore".to_owned());
                scan.connector.options.insert(ERROR_PERCENT_MAX.to_owned(), "100".to_owned());
            }
            if !scan.connector.kind.is_bounded(&scan.connector) {
                return Err(rejected());
            }
        }
    }
    query.operators.push(result);
    query.name = weir_types::ids::truncated(&format!("check {table}"), weir_types::ids::NAME_BYTES_MAX).to_owned();
    query.options.restart = RestartStrategy::None;
    query.options.checkpoint_interval_ms = None;
    query.options.parallelism_min = None;
    query.options.state_migrations.clear();
    query.at_parallelism(Parallelism::ONE)
}
