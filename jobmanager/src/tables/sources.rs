//! Manages the sources of a job: their splits, and the external resources, such as reader groups and pins, that
//! connectors hold for them ([`weir_connector_control`]).

use std::collections::{BTreeMap, BTreeSet};

use weir_connector_control::{
    Assignment, Capabilities, DiscoveredSplits, JobSources, Names, NewSource, of, pinners, sources,
};
use weir_coordination::checkpoint::SubtaskKey;
use weir_coordination::metadata::{JobRecord, SnapshotEntry, SourceRecord};
use weir_store_client::StoreClient;
use weir_types::deployment::SplitAssignment;
use weir_types::graph::{JobGraph, OperatorSpec};
use weir_types::ids::{Attempt, JobId, OperatorUid, SnapshotId};
use weir_types::job::JobState;
use weir_types::snapshot::{OperatorSnapshot, SnapshotKind, SourcePositions, SplitPosition};
use weir_types::time::Millis;
use weir_types::update::ShadowRole;
use weir_types::{Code, Error, Result};

use super::tags;

/// Finds the splits of all sources of a new job, which may resume from a snapshot. Also returns the connectors' warnings.
pub(crate) async fn enumerate(
    store: &StoreClient,
    job: &JobId,
    graph: &JobGraph,
    names: Names<'_>,
    snapshot: Option<&[OperatorSnapshot]>,
) -> Result<(Vec<SourceRecord>, Vec<String>)> {
    enumerate_except(store, job, graph, names, snapshot, &BTreeSet::new()).await
}

/// Like [`enumerate`], but the sources with the uids `unasked` get their splits in the snapshot without a check.
pub(crate) async fn enumerate_except(
    store: &StoreClient,
    job: &JobId,
    graph: &JobGraph,
    names: Names<'_>,
    snapshot: Option<&[OperatorSnapshot]>,
    unasked: &BTreeSet<OperatorUid>,
) -> Result<(Vec<SourceRecord>, Vec<String>)> {
    weir_connector_control::reusing_connections(enumerate_each(store, job, graph, names, snapshot, unasked)).await
}

async fn enumerate_each(
    store: &StoreClient,
    job: &JobId,
    graph: &JobGraph,
    names: Names<'_>,
    snapshot: Option<&[OperatorSnapshot]>,
    unasked: &BTreeSet<OperatorUid>,
) -> Result<(Vec<SourceRecord>, Vec<String>)> {
    let chains = graph.chain_of_each();
    let mut records = Vec::new();
    let mut all_warnings = Vec::new();
    for operator in &graph.operators {
        let OperatorSpec::Source(spec) = &operator.spec else { continue };
        let uid =
            operator.uid.clone().ok_or_else(|| Error::internal(format!("source {} has no uid", operator.name)))?;
        let chain = chains.get(&operator.id).copied();
        let (chain, parallelism) =
            chain.ok_or_else(|| Error::internal(format!("source {} has no chain", operator.name)))?;
        let kind = spec.connector.kind;
        let made = kind.generator().map(|of| of.splits(&spec.connector, parallelism, crate::cluster::metadata::now()));
        let DiscoveredSplits { splits, group, warnings } = match (made, of(store, kind).splits) {
            (Some(splits), _) => splits?.into(),
            (None, Some(connector)) => {
                let restored = snapshot.and_then(|snapshot| restored_splits(snapshot, &uid));
                let is_restored = snapshot.is_some();
                match restored {
                    // The server may no longer have this position, and the source does not read from it.
                    Some(restored) if spec.connector.is_halted() => restored.into(),
                    Some(restored) if unasked.contains(&uid) => restored.into(),
                    restored => {
                        let restored_splits = restored.as_deref();
                        connector
                            .splits(&NewSource { job, operator, spec, names, is_restored, restored_splits })
                            .await?
                    }
                }
            }
            (None, None) => return Err(Error::new(Code::Unsupported, format!("connector {kind} is not a source"))),
        };
        records.push(SourceRecord {
            uid,
            table: spec.table.clone(),
            chain,
            parallelism,
            group,
            splits,
            backlog: Default::default(),
        });
        all_warnings.extend(warnings);
    }
    Ok((records, all_warnings))
}

/// Prepares the tables of the sources `uids` as for a new job, and returns `records` with their new splits.
pub(crate) async fn restart(
    store: &StoreClient,
    job: &JobId,
    graph: &JobGraph,
    uids: &BTreeSet<OperatorUid>,
    mut records: Vec<SourceRecord>,
) -> Result<Vec<SourceRecord>> {
    let own = BTreeSet::from([job.clone()]);
    for operator in &graph.operators {
        if let OperatorSpec::Source(spec) = &operator.spec
            && let Some(uid) = operator.uid.as_ref().filter(|uid| uids.contains(*uid))
            && let Some(record) = records.iter_mut().find(|record| record.uid == *uid)
            && let Some(connector) = of(store, spec.connector.kind).splits
        {
            // The job itself may be reading the table's slot.
            let names = Names::TakeOver(&own);
            let source = NewSource { job, operator, spec, names, is_restored: true, restored_splits: None };
            record.splits = connector.splits(&source).await?.splits;
        }
    }
    Ok(records)
}

/// Returns the positions of a source in a snapshot, or `None` if the snapshot does not have the source.
fn restored_splits(snapshot: &[OperatorSnapshot], uid: &OperatorUid) -> Option<Vec<SplitPosition>> {
    let mut parts = snapshot.iter().filter(|part| part.uid == *uid).peekable();
    parts.peek()?;
    Some(parts.flat_map(|part| part.splits.iter().cloned()).collect())
}

/// Rediscovers the splits of the `wanted` sources, and returns the current splits or an error for each.
pub(crate) async fn look_again(
    store: &StoreClient,
    job: &JobRecord,
    wanted: &[OperatorUid],
) -> Vec<(OperatorUid, Result<Vec<SplitPosition>>)> {
    let mut found = Vec::new();
    for (connector, JobSources { reads, .. }) in by_connector(store, job, |connector| connector.splits) {
        for reads in reads.iter().filter(|reads| wanted.contains(&reads.source.uid)) {
            found.push((reads.source.uid.clone(), connector.new_splits(reads).await));
        }
    }
    found
}

/// Groups the sources of a job by connector, for the connectors that have the capability that `select` returns.
pub(super) fn by_connector<'a, C>(
    store: &StoreClient,
    job: &'a JobRecord,
    select: fn(Capabilities) -> Option<C>,
) -> Vec<(C, JobSources<'a>)> {
    let groups = sources(store, &job.graph, &job.sources, select);
    groups.into_iter().map(|(connector, reads)| (connector, JobSources { job, reads })).collect()
}

/// Passes the split assignment of a new attempt to the connectors. An attempt that does not start from one of the job's
/// own snapshots pins its start position, because a restart before the first snapshot reads from there again.
pub(crate) async fn assign_groups(
    store: &StoreClient,
    job: &JobRecord,
    attempt: Attempt,
    splits: &[SplitAssignment],
    pin_start: bool,
    retained: &BTreeSet<SubtaskKey>,
) -> Result<()> {
    let assignment = Assignment { attempt, splits, pin_start, retained };
    for (connector, sources) in by_connector(store, job, |connector| connector.pins) {
        connector.assign(&sources, &assignment).await?;
    }
    Ok(())
}

/// Asks the connectors to retain all data that the snapshot may need. Called before barriers are sent. Fails if any
/// connector rejects the snapshot.
pub(crate) async fn start_groups(
    store: &StoreClient,
    job: &JobRecord,
    snapshot: &SnapshotId,
    deadline: Millis,
    superseded: &[SnapshotId],
) -> Result<()> {
    for (connector, sources) in by_connector(store, job, |connector| connector.pins) {
        connector.begin_snapshot(&sources, snapshot, deadline, superseded).await?;
    }
    Ok(())
}

/// Reports a snapshot's source positions to the connectors.
pub(crate) async fn acknowledge_groups(
    store: &StoreClient,
    job: &JobRecord,
    attempt: Attempt,
    snapshot: &SnapshotId,
    positions: &[SourcePositions],
) -> Result<()> {
    for (connector, sources) in by_connector(store, job, |connector| connector.pins) {
        connector.acknowledge(&sources, attempt, snapshot, positions).await?;
    }
    Ok(())
}

/// Advances the retained positions to those of a completed snapshot. A failure loses nothing: it only retains more data
/// than necessary.
pub(crate) async fn keep_positions(store: &StoreClient, job: &JobRecord, entry: &SnapshotEntry) {
    for (connector, mut sources) in by_connector(store, job, |connector| connector.positions) {
        // A shadow source without a reader group of its own would move the consumer group of the old version.
        sources.reads.retain(|reads| reads.source.group.is_some() || ShadowRole::parse(&reads.source.uid).is_none());
        if let Err(error) = connector.commit_positions(&sources, entry).await {
            tracing::warn!(snapshot = %entry.id, code = %error.code, %error, "could not advance the reader groups");
        }
    }
    tags::keep_input(store, job, entry).await;
}

/// Releases the data that was retained for a failed snapshot.
pub(crate) async fn release_groups(store: &StoreClient, job: &JobRecord, snapshot: &SnapshotId) {
    for (connector, sources) in by_connector(store, job, |connector| connector.pins) {
        connector.abort_snapshot(&sources, snapshot).await;
    }
}

/// Notifies the connectors of a snapshot that was rejected before it reached them.
pub(crate) async fn note_refusal(store: &StoreClient, job: &JobRecord, snapshot: &SnapshotId, reason: &Error) {
    for (connector, sources) in by_connector(store, job, |connector| connector.pins) {
        connector.note_refusal(&sources, snapshot, reason).await;
    }
}

/// Releases the data that is retained for a snapshot. Called before its catalogue entry is removed.
pub(crate) async fn drop_pins(store: &StoreClient, job: &JobRecord, snapshot: &SnapshotEntry) -> Result<()> {
    for (connector, sources) in by_connector(store, job, |connector| connector.pins) {
        connector.release_snapshot(&sources, &snapshot.id).await?;
    }
    for connector in pinners(store) {
        connector.release_former_sources(job, snapshot).await?;
    }
    if snapshot.kind == SnapshotKind::Savepoint {
        tags::release(store, job, snapshot.id.as_str()).await;
    }
    Ok(())
}

/// Returns the size of the input that each snapshot of a job pins.
pub(crate) async fn pinned_bytes(store: &StoreClient, job: &JobRecord) -> Result<BTreeMap<SnapshotId, u64>> {
    let mut sizes = BTreeMap::new();
    for (connector, sources) in by_connector(store, job, |connector| connector.pins) {
        for (snapshot, bytes) in connector.pinned_bytes(&sources).await? {
            *sizes.entry(snapshot).or_default() += bytes;
        }
    }
    Ok(sizes)
}

/// Tells the connectors that a job has read all of its input and committed its output.
pub(crate) async fn finish(store: &StoreClient, job: &JobRecord) {
    for (connector, sources) in by_connector(store, job, |connector| connector.positions) {
        connector.finish(&sources).await;
    }
}

/// Releases the external resources that an ended job holds independently of its snapshots.
pub(crate) async fn delete_groups(store: &StoreClient, job: &JobRecord) {
    if job.state == JobState::Finished {
        finish(store, job).await;
    }
    for (connector, sources) in by_connector(store, job, |connector| connector.pins) {
        connector.release_job(&sources).await;
    }
    tags::release_job(store, job).await;
}
