//! Prepares restores: reads the snapshot given with `-s`, and plans the restore with `weir_coordination::restore`
//! before the job starts.

use std::collections::{BTreeMap, BTreeSet};

use weir_coordination::leader::Unprepared;
use weir_coordination::metadata::{CommitStatus, SourceRecord, Taken};
use weir_coordination::restore::{self, Planned, Restoring, Wanted, plan};
use weir_functions::types;
use weir_raft_log::Node;
use weir_state::manifest::{Manifest, read_manifest};
use weir_state::schema::{held_tables, kept_tables};
use weir_state::{open_directory, open_store};
use weir_store_client::StoreClient;
use weir_types::graph::JobGraph;
use weir_types::ids::OperatorUid;
use weir_types::migration::{PlanComparison, Tolerance};
use weir_types::output::CommittedSink;
use weir_types::restore::{SourcePlan, SplitFate, StateTable};
use weir_types::snapshot::OperatorSnapshot;
use weir_types::transaction::{IGNORE_LOST_OUTPUT, SinkTransaction};
use weir_types::{Code, Error, Result};

use crate::cluster::metadata::Machine;
use crate::inputs::history;
use crate::snapshots::roots::Roots;
use crate::snapshots::storage;
use crate::tables::{extents, output};

/// The number of partitions that a warning names.
const NAMED_MAX: usize = 8;

/// Rejects the restore if a stream that the snapshot's job read was deleted, because the restore cannot be planned
/// without it.
///
/// # Errors
/// [`Unprepared::CutOff`] if a stream was deleted, or the error of the request to the store.
pub(crate) async fn check_streams(store: &StoreClient, restoring: &Restoring) -> Result<(), Unprepared> {
    let Some((job, positions)) = &restoring.read else { return Ok(()) };
    match extents::deleted(&store.only(restoring.store.as_ref())?, job, positions).await? {
        None => Ok(()),
        Some(reason) => {
            let error = Error::new(Code::OffsetTruncated, "the snapshot's offsets are no longer in the streams");
            Err(Unprepared::CutOff(error.with_detail(reason)))
        }
    }
}

/// A snapshot's manifest and state table schemas, as read from its files.
pub(crate) struct OpenedSnapshot {
    pub(crate) manifest: Manifest,
    pub(super) tables: BTreeMap<OperatorUid, Vec<StateTable>>,
    /// The plan of the job that took the snapshot.
    pub(crate) plan: Option<Box<JobGraph>>,
    pub(crate) comparison: Option<PlanComparison>,
    /// The tables of the new job that may lack the results of the rows before the snapshot.
    pub(crate) unfilled_sinks: BTreeSet<String>,
    /// Whether the user allows the restore to drop state.
    pub(crate) may_discard: bool,
    /// How far the state may be from that of the new script.
    pub(crate) tolerance: Tolerance,
}

impl OpenedSnapshot {
    /// Returns the uids of all operators in the snapshot.
    pub(crate) fn uids(&self) -> BTreeSet<OperatorUid> {
        self.manifest.operators.iter().map(|operator| operator.uid.clone()).collect()
    }
}

/// Reads the manifest of the snapshot and the headers of its files.
///
/// # Errors
/// [`Unprepared::Damaged`] if the snapshot is damaged, or another error if it cannot be read.
pub(crate) async fn read(restoring: &Restoring, roots: &Roots) -> Result<OpenedSnapshot, Unprepared> {
    let directory = restoring.record.directory.clone();
    let may_discard = restoring.record.allow_non_restored_state;
    let read = storage::blocking(move || {
        let files = open_store(&directory)?;
        let manifest = read_manifest(files.as_ref())?;
        let tables = held_tables(files.as_ref(), &manifest.operators, &types::name)?;
        let plan = super::migrations::read_plan(&manifest).map(Box::new);
        let unfilled_sinks = BTreeSet::new();
        let tolerance = Tolerance::Exact;
        Ok(OpenedSnapshot { manifest, tables, plan, comparison: None, unfilled_sinks, may_discard, tolerance })
    });
    let damaged = |error| if storage::is_damage(&error) { Unprepared::Damaged(error) } else { error.into() };
    roots.within(&restoring.record.directory, read).await.map_err(damaged)
}

/// Records the identity of the snapshot, regardless of where it is stored. See [`Restoring::identify`].
///
/// # Errors
/// If the blocking I/O task is aborted.
pub(crate) async fn identified(
    mut restoring: Restoring,
    held: &OpenedSnapshot,
    node: &Node<Machine>,
) -> Result<Restoring> {
    let Manifest { job, barrier, nonce, .. } = &held.manifest;
    let taken = Taken { job: job.clone(), barrier: *barrier, nonce: nonce.clone() };
    if let Some((snapshot, directory)) = node.read(|machine| restoring.identify(&machine.0, taken)) {
        let record = &mut restoring.record;
        let places = [record.directory.clone(), directory.clone()];
        if storage::blocking(move || Ok(is_one_place(&places))).await? {
            (record.snapshot, record.directory) = (Some(snapshot), directory);
        }
    }
    Ok(restoring)
}

/// Returns the warnings about transactions of the snapshot that may stay uncommitted.
pub(crate) async fn output_warnings(
    store: &StoreClient,
    restoring: &Restoring,
    held: &OpenedSnapshot,
    graph: &JobGraph,
    node: &Node<Machine>,
) -> Vec<String> {
    if node.read(|machine| machine.0.restored_commit_status(&restoring.record)) == Some(CommitStatus::Committed) {
        return Vec::new();
    }
    let mut warnings = Vec::from_iter(removed_sink_warning(held, graph));
    if !graph.options.other.contains_key(IGNORE_LOST_OUTPUT) {
        warnings.extend(
            output::restore_warnings(store, graph, &SinkTransaction::in_snapshot(&held.manifest.operators)).await,
        );
    }
    warnings
}

/// Returns a warning if the snapshot holds transactions of a sink that the job does not have.
fn removed_sink_warning(held: &OpenedSnapshot, graph: &JobGraph) -> Option<String> {
    let sinks = CommittedSink::of(graph);
    let is_removed = |part: &OperatorSnapshot| part.prepared.is_some() && sinks.iter().all(|sink| sink.uid != part.uid);
    held.manifest.operators.iter().any(is_removed).then(|| {
        "the snapshot holds transactions of a sink that this script does not have; if the old job has not committed them, they \
         are committed only if another sink writes to the same destination"
            .to_owned()
    })
}

/// Returns the warnings about the positions of a source that a restore discards.
pub(crate) fn discarded_position_warnings(source: &SourcePlan) -> Vec<String> {
    let warning = |(fate, event): (SplitFate, &str)| {
        let splits = source.splits.iter().filter(|split| split.fate == fate);
        let mut names: Vec<&str> = splits.map(|split| split.split.as_str()).collect();
        if names.is_empty() {
            return None;
        }
        let more = names.split_off(names.len().min(NAMED_MAX)).len();
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        let names = names.join(", ");
        Some(format!(
            "table {}: records after the snapshot's offsets in {names}{more} are not read: {event}",
            source.table
        ))
    };
    let events = [
        (SplitFate::Restarted, "the topic was deleted and created again, and the new one is read from its beginning"),
        (SplitFate::Removed, "the topic was deleted, or the table no longer selects it"),
    ];
    events.into_iter().filter_map(warning).collect()
}

fn is_one_place(directories: &[String; 2]) -> bool {
    let [one, other] = directories.each_ref().map(|directory| open_directory(&directory.parse().ok()?).place());
    one.is_some() && one == other
}

/// Plans the restore into a job whose sources would otherwise start at `sources`.
///
/// # Errors
/// If the store cannot report the offset ranges of its streams. Obstacles to the restore are returned in the plan, not
/// as errors.
pub(crate) async fn planned(
    store: &StoreClient,
    restoring: &Restoring,
    held: OpenedSnapshot,
    graph: &JobGraph,
    sources: Vec<SourceRecord>,
) -> Result<Planned, Unprepared> {
    let OpenedSnapshot { manifest, tables, comparison, .. } = held;
    let extents = extents::extents(store, graph, &sources).await?;
    let mut terms = restoring.terms.clone();
    terms.refused.extend(super::in_flight::refusal(&manifest, graph, comparison.as_ref()));
    let held = restore::SnapshotContents {
        entry: restoring.record.snapshot.clone(),
        directory: restoring.record.directory.clone(),
        snapshot: manifest.snapshot,
        kind: manifest.kind,
        cluster: manifest.cluster,
        job: manifest.job,
        job_name: manifest.job_name,
        taken_at: manifest.created_at,
        parallelism: manifest.parallelism,
        restored_from: restoring.restored_from.clone(),
        operators: manifest.operators,
        comparison,
        tables,
        names: restoring.names.clone(),
    };
    let wanted = Wanted { graph, tables: kept_tables(graph, &types::name), sources, extents };
    let mut planned = plan(&held, wanted, terms);
    history::check_restore(store, graph, &mut planned).await;
    Ok(planned)
}

#[cfg(test)]
mod tests {
    use weir_types::restore::SplitPlan;

    use super::*;

    #[test]
    fn recreated_and_removed_topics_are_reported() {
        let split = |split: &str, fate| SplitPlan { split: split.to_owned(), offset: 0, fate };
        let mut splits = vec![split("a-0", SplitFate::Added), split("b-0", SplitFate::Restarted)];
        splits.extend((0..10).map(|partition| split(&format!("c-{partition}"), SplitFate::Removed)));
        let source = SourcePlan { uid: "u".to_owned(), table: "t".to_owned(), stream: None, splits };
        assert_eq!(
            discarded_position_warnings(&source),
            [
                "table t: records after the snapshot's offsets in b-0 are not read: the topic was deleted and created again, \
                 and the new one is read from its beginning",
                "table t: records after the snapshot's offsets in c-0, c-1, c-2, c-3, c-4, c-5, c-6, c-7 and 2 more are not \
                 read: the topic was deleted, or the table no longer selects it",
            ]
        );
    }

    #[test]
    fn a_link_leads_to_the_snapshot_itself_and_a_copy_is_another_place() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name).display().to_string();
        std::fs::create_dir(path("savepoint")).unwrap();
        std::fs::create_dir(path("copy")).unwrap();
        std::os::unix::fs::symlink(path("savepoint"), path("link")).unwrap();
        for (named, same) in [("link", true), ("copy", false), ("gone", false)] {
            assert_eq!(is_one_place(&[path(named), path("savepoint")]), same, "{named}");
        }
        assert!(is_one_place(&[format!("file://{}", path("savepoint")), path("savepoint")]));
        assert!(!is_one_place(&[path("gone"), path("gone")]), "it is not known what was there");
    }
}
