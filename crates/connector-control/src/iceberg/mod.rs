//! The JobManager code of the `iceberg` connector. The `weir-iceberg` crate does the work, on threads of its own, because a
//! catalog may not respond.

mod output;

use std::sync::Arc;

use arrow_schema::Schema;
use async_trait::async_trait;
use weir_connector_kinds::catalog::CatalogChange;
use weir_connector_kinds::file_schema::FileSchema;
use weir_connector_kinds::iceberg::BRANCH;
use weir_connector_kinds::jdbc::LISTING;
use weir_coordination::metadata::SnapshotEntry;
use weir_iceberg::read::MetadataTable;
use weir_iceberg::tags::{self, Holder};
use weir_iceberg::{StagedTransaction, TableHandle, read};
use weir_types::connector::TableIdentity;
use weir_types::graph::{ConnectorSpec, SinkSpec, SourceSpec};
use weir_types::ids::SnapshotId;
use weir_types::snapshot::SnapshotKind;
use weir_types::transaction::PreparedTransaction;
use weir_types::{Error, Result};

use crate::{
    Capabilities, CatalogManager, DiscoveredSplits, Handle, JobSources, NewSource, Registration, SnapshotTagger,
    SplitEnumerator, TableChecker, TableIdentifier, bounds, on_own_thread, secrets,
};

pub(crate) const REGISTRATION: Registration = Registration {
    capabilities: |_| Capabilities {
        splits: Some(Arc::new(Iceberg)),
        output: Some(Arc::new(Iceberg)),
        tables: Some(Arc::new(Iceberg)),
        identity: Some(Arc::new(Iceberg)),
        catalog: Some(Arc::new(Iceberg)),
        tags: Some(Arc::new(Iceberg)),
        ..Capabilities::default()
    },
    discovery_interval: |_| None,
    replication_slot: |_| None,
};

struct Iceberg;

impl Handle for StagedTransaction {}

fn open(table: &ConnectorSpec) -> Result<TableHandle> {
    bounds::check(table)?;
    TableHandle::new(&secrets::resolved(table)?)
}

pub(crate) async fn with_handle<T: Send + 'static>(
    table: &ConnectorSpec,
    work: impl FnOnce(TableHandle) -> Result<T> + Send + 'static,
) -> Result<T> {
    let table = table.clone();
    on_own_thread(move || work(open(&table)?)).await
}

#[async_trait]
impl SplitEnumerator for Iceberg {
    async fn splits(&self, source: &NewSource<'_>) -> Result<DiscoveredSplits> {
        if let Some(table) = MetadataTable::of(&source.spec.connector) {
            return Ok(vec![table.split()].into());
        }
        let restored = source.restored_splits.unwrap_or_default().to_vec();
        with_handle(&source.spec.connector, move |handle| read::splits(&handle.load()?, &restored))
            .await
            .map(Into::into)
    }

    async fn rows(&self, table: &ConnectorSpec) -> Option<u64> {
        // The caller has not checked the user's right to the secrets.
        let table = table.clone();
        on_own_thread(move || bounds::check(&table).and_then(|()| TableHandle::new(&table)?.load()))
            .await
            .ok()?
            .estimated_rows()
    }
}

#[async_trait]
impl TableChecker for Iceberg {
    async fn check_read(&self, scan: &SourceSpec) -> Result<Option<String>> {
        if let Some(table) = MetadataTable::of(&scan.connector) {
            return with_handle(table.described(), |handle| handle.load().map(|_| None)).await;
        }
        let schema = Arc::clone(&scan.scan_schema);
        with_handle(&scan.connector, move |handle| handle.load()?.check_readable(&schema).map(|()| None)).await
    }

    async fn schema_version(&self, table: &ConnectorSpec) -> Result<Option<String>> {
        if MetadataTable::of(table).is_some() {
            return Ok(None);
        }
        with_handle(table, |handle| Ok(handle.find()?.map(|found| found.schema_version()))).await
    }

    async fn check_write(&self, sink: &SinkSpec, schema: &Schema) -> Result<Option<String>> {
        if MetadataTable::of(&sink.connector).is_some() {
            return Err(
                Error::invalid("a metadata table cannot be written").with_hint("Write the table that it describes.")
            );
        }
        let schema = schema.clone();
        // A job that is only planned has not created its table.
        with_handle(&sink.connector, move |handle| handle.find()?.map_or(Ok(None), |table| table.check_sink(&schema)))
            .await
    }
}

#[async_trait]
impl TableIdentifier for Iceberg {
    async fn identify(&self, table: &ConnectorSpec) -> Result<TableIdentity> {
        let found = with_handle(table, |handle| handle.find()).await?;
        let mut identity = table.kind.identity(table);
        for dataset in &mut identity.0 {
            match &found {
                Some(found) => {
                    dataset.id = Some(format!("{} {}", found.uuid(), table.non_default(BRANCH).unwrap_or_default()))
                }
                None => dataset.set_missing(),
            }
        }
        Ok(identity)
    }

    async fn is_empty(&self, table: &ConnectorSpec) -> Result<bool> {
        with_handle(table, |handle| Ok(!handle.find()?.map_or(Ok(false), |found| found.may_have_values(None))?)).await
    }
}

#[async_trait]
impl CatalogManager for Iceberg {
    async fn describe(&self, table: &ConnectorSpec) -> Result<FileSchema> {
        if let Some(table) = MetadataTable::of(table) {
            return with_handle(table.described(), |handle| handle.load()).await.map(|_| table.describe());
        }
        let listed = table.setting(&LISTING);
        with_handle(table, move |handle| {
            let mut names = match listed.as_deref() {
                None => return Ok(handle.load()?.describe()),
                Some("databases") => handle.databases()?,
                Some(_) => handle.tables()?,
            };
            names.sort_unstable();
            Ok(FileSchema { names, ..FileSchema::default() })
        })
        .await
    }

    async fn apply(&self, table: &ConnectorSpec, change: &CatalogChange) -> Result<()> {
        let change = change.clone();
        with_handle(table, move |handle| handle.apply(&change)).await
    }
}

#[async_trait]
impl SnapshotTagger for Iceberg {
    async fn tag_input(&self, sources: &JobSources<'_>, snapshot: &SnapshotEntry) -> Result<()> {
        let is_savepoint = snapshot.kind == SnapshotKind::Savepoint;
        let tagged = sources.reads.iter().filter(|reads| MetadataTable::of(reads.table).is_none()).map(async |reads| {
            // All splits of a source need the same snapshots.
            let Some(position) = reads.unfinished_splits(&snapshot.sources).pop() else { return Ok(()) };
            let id = if is_savepoint { snapshot.id.to_string() } else { sources.job.id.to_string() };
            let resumed = sources.job.predecessor.as_ref().map(ToString::to_string);
            let uid = reads.source.uid.clone();
            with_handle(reads.table, move |handle| {
                tags::keep_input(
                    &handle,
                    if is_savepoint { Holder::Savepoint(&id) } else { Holder::Job(&id, resumed.as_deref()) },
                    &uid,
                    &position,
                )
            })
            .await
        });
        futures::future::join_all(Vec::from_iter(tagged)).await.into_iter().collect()
    }

    fn savepoint_of(&self, transaction: &PreparedTransaction) -> Option<SnapshotId> {
        StagedTransaction::decode(transaction)?.savepoint
    }

    async fn release(&self, table: &ConnectorSpec, holder: &str) -> Result<()> {
        let holder = holder.to_owned();
        with_handle(table, move |handle| tags::release(&handle, &holder)).await
    }
}
