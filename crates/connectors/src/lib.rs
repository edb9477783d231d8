//! Sources and sinks: Kafka, files, the stream store, generators, and sinks that print or discard rows.
//!
//! This crate has the code that runs on TaskManagers. The planning code of a connector is in `weir-connector-kinds`, and its
//! JobManager code is in `weir-connector-control`. `CONTRIBUTING.md` explains how to add a connector.
//!
//! A source's position counts records from the start of a split, and resuming from any position yields exactly the
//! records after it. A sink makes all output that precedes a barrier durable before the barrier is acknowledged.

mod blackhole;
mod cdc;
mod changes;
mod client;
mod datagen;
mod deferred_deletes;
mod faker;
pub mod file_records;
mod filesystem;
mod format;
mod former_decoding;
mod http;
mod iceberg;
mod jdbc;
mod kafka;
mod lookup;
mod misfits;
mod mysql_cdc;
pub mod nexmark;
mod not_null;
mod nulled_rows;
mod pauses;
mod postgres_cdc;
mod print;
mod random;
mod search;
mod shares;
mod single_row;
mod stream_store;
#[cfg(test)]
mod testing;
mod thread;
mod unfit_rows;
mod writer;

use async_trait::async_trait;
use tokio::runtime::Handle;
use weir_connector_control::{bounds, secrets};
use weir_connector_kinds as kinds;
use weir_dataflow::ConnectorFactory;
use weir_dataflow::dead_letters::RepetitionCheck;
use weir_dataflow::lookup::{Changes, LookupClient, LookupContext};
use weir_dataflow::sink::{IsConfined, Sink, SinkContext};
use weir_dataflow::source::{Source, SourceContext};
use weir_types::connector::ConnectorKind;
use weir_types::graph::{ConnectorSpec, JobGraph, SinkSpec, SourceSpec};
use weir_types::{Code, Error, Result};

use self::former_decoding::RecordDecoders;

/// The runtime implementation of every connector.
const CONNECTORS: &[(ConnectorKind, &dyn Runtime)] = &[
    (kinds::stream_store::KIND, &stream_store::Streams),
    (kinds::filesystem::KIND, &filesystem::Files),
    (kinds::iceberg::KIND, &iceberg::Iceberg),
    (kinds::kafka::KIND, &kafka::Kafka),
    (kinds::kafka::UPSERT_KIND, &kafka::Kafka),
    (kinds::postgres_cdc::KIND, &postgres_cdc::PostgresCdc),
    (kinds::mysql_cdc::KIND, &mysql_cdc::MySqlCdc),
    (kinds::search::ELASTICSEARCH_6, &search::Search),
    (kinds::search::ELASTICSEARCH_7, &search::Search),
    (kinds::search::ELASTICSEARCH_8, &search::Search),
    (kinds::search::OPENSEARCH, &search::Search),
    (kinds::search::OPENSEARCH_2, &search::Search),
    (kinds::http::LOOKUP, &http::HttpLookups),
    (kinds::http::REST_LOOKUP, &http::HttpLookups),
    (kinds::http::ASYNC_SINK, &http::HttpSinks),
    (kinds::http::SINK, &http::HttpSinks),
    (kinds::jdbc::KIND, &jdbc::Jdbc),
    (kinds::nexmark::KIND, &nexmark::Nexmark),
    (kinds::datagen::KIND, &datagen::Datagen),
    (kinds::faker::KIND, &faker::Faker),
    (kinds::print::KIND, &print::Print),
    (kinds::blackhole::KIND, &blackhole::Blackhole),
    (kinds::single_row::KIND, &single_row::SingleRow),
    (kinds::client::KIND, &client::Client),
    (kinds::materialized::KIND, &blackhole::Blackhole),
];

/// The part of a connector that runs on TaskManagers. Unsupported uses are rejected during planning, and again by the
/// default methods here.
#[async_trait(?Send)]
trait Runtime: Sync {
    /// Creates the source that reads the splits of one subtask.
    fn source(&self, context: SourceContext) -> Result<Box<dyn Source>> {
        Err(unsupported(context.spec.connector.kind, "cannot be used as a source"))
    }

    /// Creates the sink that writes the rows of one subtask.
    fn sink(&self, context: &SinkContext) -> Result<Box<dyn Sink>> {
        Err(unsupported(context.spec.connector.kind, "cannot be used as a sink"))
    }

    /// Creates decoders like those of a scan, if its records are bytes in a format.
    fn record_decoders(&self, _spec: &SourceSpec, _io: &Handle) -> Result<Option<RecordDecoders>> {
        Ok(None)
    }

    /// Returns whether the sink applies [`deferred_deletes`] itself, because a delete can be needed to make room for a row.
    fn defers_deletes(&self) -> bool {
        false
    }

    /// Returns whether one transaction commits the output of two sinks, whose secrets are not resolved yet. A sink
    /// receives only such [peers](SinkContext::peers).
    fn commits_together(&self, _own: &ConnectorSpec, _other: &ConnectorSpec) -> bool {
        false
    }

    /// Creates the client of a lookup table that is queried by key. With `None`, [`Runtime::look_up`] loads the table.
    fn lookup_client(&self, _context: LookupContext) -> Result<Option<Box<dyn LookupClient>>> {
        Ok(None)
    }

    /// Loads a table for a lookup join, and then sends its changes. Runs on a dedicated thread until it returns or the
    /// join ends.
    async fn look_up(&self, context: &LookupContext, _changes: &lookup::Sender) -> Result<()> {
        Err(unsupported(context.spec.table.connector.kind, "cannot be used in a lookup join"))
    }
}

fn unsupported(kind: ConnectorKind, what: &str) -> Error {
    Error::new(Code::Unsupported, format!("connector '{kind}' {what}"))
}

fn runtime(kind: ConnectorKind) -> Result<&'static dyn Runtime> {
    let found = CONNECTORS.iter().find(|(known, _)| *known == kind);
    found.map(|(_, runtime)| *runtime).ok_or_else(|| unsupported(kind, "does not run on TaskManagers"))
}

/// Checks that a table's paths are under its permitted roots on this machine too, and returns the table with its
/// secrets resolved.
fn opened(table: &ConnectorSpec) -> Result<ConnectorSpec> {
    bounds::check(table)?;
    secrets::resolved(table)
}

/// Builds every connector.
#[derive(Clone, Copy, Debug, Default)]
pub struct Connectors;

impl ConnectorFactory for Connectors {
    fn source(&self, mut context: SourceContext) -> Result<Box<dyn Source>> {
        context.spec.connector = opened(&context.spec.connector)?;
        runtime(context.spec.connector.kind)?.source(context)
    }

    fn repetition_check(&self, new: &SourceSpec, old: &SourceSpec, io: &Handle) -> Result<RepetitionCheck> {
        let decoders = |spec: &SourceSpec| -> Result<Option<RecordDecoders>> {
            let spec = SourceSpec { connector: opened(&spec.connector)?, ..spec.clone() };
            runtime(spec.connector.kind)?.record_decoders(&spec, io)
        };
        Ok(match decoders(new)?.zip(decoders(old)?) {
            Some((new, old)) => former_decoding::of_records(new, old),
            None => former_decoding::of_columns(new, old),
        })
    }

    fn sink(&self, mut context: SinkContext) -> Result<Box<dyn Sink>> {
        let runtime = runtime(context.spec.connector.kind)?;
        context.peers.retain(|peer| runtime.commits_together(&context.spec.connector, &peer.spec.connector));
        context.spec.connector = opened(&context.spec.connector)?;
        not_null::DropNullRows::around(context, |context| {
            let sink = runtime.sink(&context)?;
            Ok(if runtime.defers_deletes() { sink } else { deferred_deletes::DeferringSink::around(&context, sink) })
        })
    }

    fn publishes_between_checkpoints(&self, sink: &SinkSpec) -> bool {
        let table = &sink.connector;
        !matches!(table.kind.output(table), Ok(Some(_)))
    }

    fn confined_sink_errors(&self, graph: &JobGraph) -> Option<IsConfined> {
        let is_confined: IsConfined =
            |error| kinds::replication::is_fault_of_table(error) || weir_database_client::is_lock_timeout(error);
        kinds::replication::parks_tables(graph).then_some(is_confined)
    }

    fn lookup_client(&self, mut context: LookupContext) -> Result<Option<Box<dyn LookupClient>>> {
        context.spec.table.connector = opened(&context.spec.table.connector)?;
        runtime(context.spec.table.connector.kind)?.lookup_client(context)
    }

    fn lookup(&self, mut context: LookupContext) -> Result<Changes> {
        context.spec.table.connector = opened(&context.spec.table.connector)?;
        lookup::open(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_connector_kind_has_a_runtime() {
        for kind in kinds::ALL {
            assert!(runtime(*kind).is_ok(), "{kind}");
        }
    }
}
