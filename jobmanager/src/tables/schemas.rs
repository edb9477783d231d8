//! Reads samples of files and streams during planning, to infer schemas and to find columns that the files lack.
//!
//! Invariant: only a few samples are read at once, and no caller waits indefinitely for slow storage. The caller must
//! have confined each table to its user's rights.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;
use weir_connector_control::inference;
use weir_connector_control::jdbc::catalog;
use weir_connector_control::replication::discover;
use weir_connector_kinds::file_schema::FileSchema;
use weir_connector_kinds::replication::Discovery;
use weir_store_client::StoreClient;
use weir_types::graph::{ConnectorSpec, JobGraph, OperatorSpec};
use weir_types::{Code, Error, Result};

use crate::snapshots::storage::blocking;

/// The maximum number of samples that are read concurrently.
const SAMPLES_MAX: usize = 4;
/// The total time for inferring the schemas of one script.
pub(crate) const INFERENCE_TIMEOUT: Duration = Duration::from_mins(1);
/// The total time for checking the columns of one job.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// A JobManager's reader of file samples. Clones share the concurrency limit.
#[derive(Clone)]
pub(crate) struct FileSampler {
    permits: Arc<Semaphore>,
    store: StoreClient,
}

impl FileSampler {
    pub(crate) fn new(store: StoreClient) -> Self {
        Self { permits: Arc::new(Semaphore::new(SAMPLES_MAX)), store }
    }

    /// See [`inference::infer`], [`inference::SubjectSchemas`], [`discover`] and [`catalog::read`].
    pub(crate) async fn infer(&self, table: ConnectorSpec, deadline: Instant) -> Result<Arc<FileSchema>> {
        let is_late = |_| Error::new(Code::Timeout, "the database did not respond in time");
        if let Some(discovery) = Discovery::requested_by(&table) {
            let found = tokio::time::timeout_at(deadline.into(), Box::pin(discover(&table, &discovery, &[]))).await;
            return found.map_err(is_late)??.into_schema().map(Arc::new);
        }
        if let Some(catalog) = weir_connector_control::of(&self.store, table.kind).catalog {
            let read = tokio::time::timeout_at(deadline.into(), catalog.describe(&table)).await;
            return read.map_err(is_late)?.map(Arc::new);
        }
        if table.kind.descriptor().queries_database {
            let read = tokio::time::timeout_at(deadline.into(), Box::pin(catalog::read(&table))).await;
            return read.map_err(is_late)?.map(Arc::new);
        }
        let fetch = inference::SubjectSchemas::fetch(&table);
        let subjects = tokio::time::timeout_at(deadline.into(), Box::pin(fetch)).await.map_err(|_| {
            Error::new(Code::Timeout, "the schema of the table could not be fetched in time")
                .with_hint("Check that the schema registry responds, or declare the table with its columns.")
        })??;
        if let Some(subjects) = subjects {
            return self.run(deadline, move || subjects.infer().map(Arc::new)).await;
        }
        if !table.kind.descriptor().has_files
            && let Some(source) = weir_connector_control::of(&self.store, table.kind).splits
        {
            let read = async {
                let _permit = self.permits.acquire().await;
                source.sample(&table).await
            };
            let sample = tokio::time::timeout_at(deadline.into(), read).await.map_err(|_| {
                Error::new(Code::Timeout, "the records could not be sampled in time")
                    .with_hint("Check that the server responds, or declare the table with its columns.")
            })??;
            return self.run(deadline, move || inference::infer_from_records(&table, &sample).map(Arc::new)).await;
        }
        self.run(deadline, move || inference::infer(&table, deadline).map(Arc::new)).await
    }

    /// Returns warnings about the columns that a job reads but its files lack. Unreadable files are skipped, because
    /// the job reports them.
    pub(crate) async fn missing_columns(&self, graph: &JobGraph) -> Vec<String> {
        let deadline = Instant::now() + CHECK_TIMEOUT;
        let sources = graph.operators.iter().filter_map(|operator| match &operator.spec {
            OperatorSpec::Source(source) => Some(source),
            OperatorSpec::LookupJoin(join) => Some(&join.table),
            _ => None,
        });
        let sources: Vec<_> = sources.filter(|source| source.connector.kind.descriptor().has_files).collect();
        let mut warnings = Vec::new();
        for source in sources {
            let fields = source.scan_schema.fields().iter().enumerate();
            let columns: Vec<String> = fields
                .filter(|(index, _)| !source.metadata.contains_key(index))
                .map(|(_, field)| field.name().clone())
                .collect();
            let table = source.connector.clone();
            let missing = self.run(deadline, move || inference::missing_columns(&table, &columns, deadline)).await;
            warnings
                .extend(missing.unwrap_or_default().iter().map(|warning| format!("table {}: {warning}", source.table)));
        }
        warnings
    }

    async fn run<T: Send + 'static>(
        &self,
        deadline: Instant,
        read: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let result = async {
            let permit = Arc::clone(&self.permits).acquire_owned().await;
            // The thread keeps the permit even if the caller stops waiting.
            blocking(move || {
                let _permit = permit;
                read()
            })
            .await
        };
        tokio::time::timeout_at(deadline.into(), result).await.unwrap_or_else(|_| {
            Err(Error::new(Code::Timeout, "the files could not be sampled in time")
                .with_hint("Check that the storage responds, or declare a table with its columns."))
        })
    }
}
