//! Asks connectors which offset ranges a job's source tables hold, and whether data that a snapshot needs has been
//! deleted.

use std::collections::BTreeMap;

use weir_connector_control::sources;
use weir_coordination::metadata::{JobRecord, SourceRecord};
use weir_coordination::restore::Extent;
use weir_coordination::update::{Compaction, backlog};
use weir_store_client::StoreClient;
use weir_types::deployment::SplitAssignment;
use weir_types::graph::JobGraph;
use weir_types::ids::OperatorUid;
use weir_types::snapshot::SourcePositions;
use weir_types::{Error, Result};

/// Returns the available offset ranges of the sources, by source uid and split.
pub(crate) async fn extents(
    store: &StoreClient,
    graph: &JobGraph,
    records: &[SourceRecord],
) -> Result<BTreeMap<OperatorUid, BTreeMap<String, Extent>>> {
    let mut extents = BTreeMap::new();
    for (connector, reads) in sources(store, graph, records, |connector| connector.retention) {
        extents.extend(connector.extents(&reads).await?);
    }
    Ok(extents)
}

/// Records the input that a new group must read before its tables are readable.
pub(crate) async fn record_backlogs(store: &StoreClient, graph: &JobGraph, records: &mut [SourceRecord]) -> Result<()> {
    if graph.options.table_group.is_some() {
        let extents = extents(store, graph, records).await?;
        records.iter_mut().for_each(|record| record.backlog = backlog(graph, record, &extents));
    }
    Ok(())
}

/// Returns the sources of a job whose logs are or may be compacted.
pub(crate) async fn compactions(store: &StoreClient, job: &JobRecord) -> Result<BTreeMap<OperatorUid, Compaction>> {
    let mut compactions = BTreeMap::new();
    for (connector, reads) in sources(store, &job.graph, &job.sources, |connector| connector.retention) {
        for source in &reads {
            compactions.extend(connector.compaction(source).await?.map(|found| (source.source.uid.clone(), found)));
        }
    }
    Ok(compactions)
}

/// Describes the data that is needed to resume from `positions` but no longer exists. Returns `None` if nothing is
/// missing.
///
/// # Errors
/// If a connector cannot determine this.
pub(crate) async fn lost(store: &StoreClient, job: &JobRecord, positions: &[SourcePositions]) -> Result<Option<Error>> {
    for (connector, reads) in sources(store, &job.graph, &job.sources, |connector| connector.retention) {
        if let Some(lost) = weir_connector_control::reusing_connections(connector.lost(&reads, positions)).await? {
            return Ok(Some(lost));
        }
    }
    Ok(None)
}

/// Describes the tables that are needed to resume from `positions` but were deleted. Returns `None` if they all exist.
///
/// # Errors
/// If a connector cannot determine this.
pub(crate) async fn deleted(
    store: &StoreClient,
    job: &JobRecord,
    positions: &[SourcePositions],
) -> Result<Option<String>> {
    let mut gone = Vec::new();
    for (connector, reads) in sources(store, &job.graph, &job.sources, |connector| connector.retention) {
        gone.extend(connector.deleted(&reads, positions).await?);
    }
    Ok((!gone.is_empty()).then(|| gone.join("; ")))
}

/// Records in the positions of an attempt which logs they belong to. Call it after [`lost`] has accepted them.
pub(crate) async fn identify_logs(store: &StoreClient, job: &JobRecord, splits: &mut [SplitAssignment]) -> Result<()> {
    for (connector, reads) in sources(store, &job.graph, &job.sources, |connector| connector.retention) {
        for source in &reads {
            let own = splits.iter_mut().filter(|split| split.uid == source.source.uid && !split.position.finished);
            connector.identify_logs(source, own.map(|split| &mut split.position).collect()).await?;
        }
    }
    Ok(())
}
