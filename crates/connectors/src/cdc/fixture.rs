//! Plans, submits and reads a CDC table without a cluster, so that a test decides where the source stops.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use arrow::util::display::{ArrayFormatter, FormatOptions};
use weir_connector_control::mysql_cdc::server::BinlogPosition;
use weir_connector_control::{Names, NewSource};
use weir_connector_kinds::cdc::{CopyProgress, TablePosition};
use weir_database_client::postgres::replication::parse_lsn;
use weir_dataflow::ConnectorFactory;
use weir_dataflow::batch_size::BatchSize;
use weir_dataflow::read_schedule::ReadSchedule;
use weir_dataflow::source::{Source, SourceContext, SourceEvent};
use weir_sql::{PlanContext, plan};
use weir_store_client::StoreClient;
use weir_testkit::database::{DatabaseServer, PASSWORD, Product};
use weir_types::Result;
use weir_types::graph::{Operator, OperatorSpec, SourceSpec};
use weir_types::ids::JobId;
use weir_types::snapshot::SplitPosition;
use weir_types::store::StoreAddress;

use crate::Connectors;

const DEADLINE: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const BATCH_ROWS: usize = 16;

/// Plans the source of a table. `options` add to and replace the defaults.
pub(crate) fn declare(
    server: &DatabaseServer,
    table: &str,
    columns: &str,
    options: &[(&str, &str)],
) -> (Operator, SourceSpec) {
    let port = server.port().to_string();
    let mut all = BTreeMap::from([
        ("connector", "mysql-cdc"),
        ("hostname", "127.0.0.1"),
        ("port", port.as_str()),
        ("username", server.user()),
        ("password", PASSWORD),
        ("database-name", server.database()),
        ("table-name", table),
        ("scan.snapshot.connections", "2"),
        ("scan.incremental.snapshot.chunk.size", "40"),
    ]);
    if server.product() == Product::Postgres {
        all.extend([("connector", "postgres-cdc"), ("slot.name", table)]);
    }
    all.extend(options.iter().copied());
    let all: Vec<String> = all.iter().map(|(key, value)| format!("'{key}' = '{value}'")).collect();
    let script = format!("CREATE TABLE t ({columns}) WITH ({}); SELECT * FROM t;", all.join(", "));
    let operator = plan(&script, &PlanContext::default()).unwrap().graph.unwrap().operators.remove(0);
    let OperatorSpec::Source(spec) = operator.spec.clone() else { panic!("the first operator is not a source") };
    (operator, spec)
}

/// A source with the changes that it has emitted, such as `+I 1|a`.
pub(crate) struct Capture<'a> {
    server: &'a DatabaseServer,
    source: Option<Box<dyn Source>>,
    pub(crate) spec: SourceSpec,
    pub(crate) split: SplitPosition,
    pub(crate) changes: Vec<String>,
}

impl<'a> Capture<'a> {
    pub(crate) async fn submit(
        server: &'a DatabaseServer,
        table: &str,
        columns: &str,
        options: &[(&str, &str)],
    ) -> Result<Self> {
        let (operator, spec) = declare(server, table, columns, options);
        // The connector never uses this client.
        let store = StoreClient::connect(&format!("127.0.0.1:{}", server.port())).unwrap();
        let source = NewSource {
            job: &JobId::new("job").unwrap(),
            operator: &operator,
            spec: &spec,
            names: Names::TakeOver(&BTreeSet::new()),
            is_restored: false,
            restored_splits: None,
        };
        let enumerator = weir_connector_control::of(&store, spec.connector.kind).splits.unwrap();
        let split = enumerator.splits(&source).await?.splits.remove(0);
        Ok(Self { server, source: None, spec, split, changes: Vec::new() })
    }

    /// Drops the source. The next read restores it from its position.
    pub(crate) fn stop(&mut self) {
        self.source = None;
    }

    /// Stops the source, and directs it to another server.
    pub(crate) fn switch_to(&mut self, server: &'a DatabaseServer) {
        self.stop();
        self.server = server;
        self.spec.connector.options.insert("port".to_owned(), server.port().to_string());
    }

    pub(crate) fn release_before(&mut self, offset: u64) {
        self.source.as_mut().unwrap().release_before(offset);
    }

    pub(crate) fn position(&self) -> TablePosition {
        TablePosition::from_split(&self.split).unwrap()
    }

    /// Returns the messages of the source's warnings about unlogged changes, one per line.
    pub(crate) fn warnings(&self) -> String {
        let warnings = self.source.as_ref().unwrap().warnings().unwrap().current();
        warnings
            .into_iter()
            .filter(|warning| !warning.code.is_retryable())
            .map(|warning| warning.message + "\n")
            .collect()
    }

    pub(crate) async fn read_until(&mut self, is_done: impl Fn(&Self) -> bool) -> Result<()> {
        let deadline = Instant::now() + DEADLINE;
        while !is_done(self) {
            let context = SourceContext {
                spec: self.spec.clone(),
                splits: vec![self.split.clone()],
                batch_size: BatchSize::fixed(BATCH_ROWS),
                schedule: ReadSchedule::default(),
                needs: Default::default(),
                io: tokio::runtime::Handle::current(),
                store_address: StoreAddress::default(),
                name: format!("job{}-uid-0", self.server.port()),
            };
            let source = self.source.get_or_insert_with(|| Connectors.source(context).unwrap());
            assert!(Instant::now() < deadline, "{:?}", source.warnings());
            // The position also advances without an event.
            let event = tokio::time::timeout(POLL_INTERVAL, source.next()).await.ok().transpose()?;
            (self.split.offset, self.split.context) = source.resume_point(0).unwrap();
            self.split.finished = matches!(event, Some(SourceEvent::End));
            let Some(SourceEvent::Rows { rows, ops, .. }) = event else { continue };
            assert!(ops.is_none() || rows.num_rows() <= BATCH_ROWS);
            let options = FormatOptions::default().with_null("NULL");
            let columns: Vec<_> =
                rows.columns().iter().map(|column| ArrayFormatter::try_new(column, &options).unwrap()).collect();
            for row in 0..rows.num_rows() {
                let kind = ["+I", "-U", "+U", "-D"][ops.as_ref().map_or(0, |ops| usize::from(ops[row]))];
                let values: Vec<String> = columns.iter().map(|column| column.value(row).to_string()).collect();
                self.changes.push(format!("{kind} {}", values.join("|")));
            }
        }
        Ok(())
    }

    /// Runs statements, reads to the end of the log, and returns the new changes.
    pub(crate) async fn after(&mut self, statements: &str) -> Result<Vec<String>> {
        let start = self.changes.len();
        self.server.sql(statements);
        let end = if self.server.product() == Product::Postgres {
            parse_lsn(&self.server.sql("SELECT pg_logical_emit_message(true, 'end', '')")[0])? + 1
        } else {
            let files = self.server.sql("SHOW BINARY LOGS");
            let newest: Vec<&str> = files.last().unwrap().split('|').collect();
            BinlogPosition::new(newest[0], newest[1].parse().unwrap())?.offset()
        };
        self.read_until(|capture| capture.position().copy == CopyProgress::Complete && capture.split.offset >= end)
            .await?;
        Ok(self.changes[start..].to_vec())
    }

    pub(crate) async fn catch_up(&mut self) -> Result<Vec<String>> {
        self.after("SELECT 1").await
    }

    /// Asserts that every retraction matched a row, and that the remaining rows are the result of `query`.
    pub(crate) fn assert_equals(&self, query: &str) {
        let mut rows = Vec::new();
        for change in &self.changes {
            if change.starts_with('+') {
                rows.push(&change[3..]);
            } else {
                let index = rows.iter().position(|row| *row == &change[3..]);
                rows.swap_remove(index.unwrap_or_else(|| panic!("{change} retracts nothing")));
            }
        }
        let mut expected = self.server.sql(query);
        expected.sort();
        rows.sort_unstable();
        assert_eq!(rows, expected);
    }
}

/// Waits until a query returns true.
pub(crate) async fn wait_for(server: &DatabaseServer, query: &str) {
    let deadline = Instant::now() + DEADLINE;
    while server.sql(query) != ["t"] {
        assert!(Instant::now() < deadline, "{query}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
