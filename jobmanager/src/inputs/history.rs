//! Asks external systems whether they still have the input that follows a snapshot's positions.

use std::sync::Arc;

use chrono::{DateTime, SecondsFormat};
use futures::StreamExt;
use weir_connector_control::{Reads, RetentionInspector, input_lost, sources};
use weir_connector_kinds::cdc::RESYNC_HINT;
use weir_coordination::metadata::{JobRecord, SnapshotEntry, SourceRecord, State};
use weir_coordination::restore::Planned;
use weir_coordination::slots::{holds_input, is_transient};
use weir_store_client::StoreClient;
use weir_types::Result;
use weir_types::graph::JobGraph;
use weir_types::ids::{JobId, OperatorUid, SnapshotId};
use weir_types::input::InputStatus;
use weir_types::quota::QuotaLevel;
use weir_types::restore::{SourcePlan, SplitFate};
use weir_types::snapshot::SourcePositions;
use weir_types::time::Millis;

use super::{InputMonitor, with_timeout};
use crate::cluster::metadata::now;

/// Input is reported as expiring once it may be deleted within this time.
const EXPIRY_NOTICE_MS: u64 = 24 * 60 * 60 * 1000;

/// The result of checking one source of a snapshot.
#[derive(Clone, Debug, Default)]
pub(crate) struct InputCheck {
    pub(crate) table: String,
    pub(crate) uid: OperatorUid,
    pub(crate) state: InputState,
    /// The reason for any state other than `Available`.
    pub(crate) detail: String,
    pub(crate) expires_at: Option<Millis>,
    pub(crate) wal_bytes: Option<u64>,
    pub(crate) checked_at: Millis,
}

/// Whether a server still has the input that follows a position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum InputState {
    Available,
    Expiring,
    Lost,
    #[default]
    Unknown,
}

/// A source and the connector that inspects it.
type ExternalSource<'a> = (Arc<dyn RetentionInspector>, Reads<'a>);

/// Returns the sources whose input can be deleted without notice.
pub(super) fn external_sources<'a>(
    store: &StoreClient,
    graph: &'a JobGraph,
    records: &'a [SourceRecord],
) -> Vec<ExternalSource<'a>> {
    let groups =
        sources(store, graph, records, |connector| if connector.pins.is_some() { None } else { connector.retention });
    groups
        .into_iter()
        .flat_map(|(connector, reads)| reads.into_iter().map(move |source| (connector.clone(), source)))
        .collect()
}

/// Returns the snapshots of a job that are checked periodically.
pub(super) fn monitored_snapshots<'a>(state: &'a State, job: &'a JobRecord) -> Vec<&'a SnapshotEntry> {
    let mut entries = state.snapshots_of(&job.id);
    entries.retain(|entry| holds_input(entry) && !is_transient(job, entry));
    entries
}

impl InputMonitor {
    /// Returns the results of a snapshot's latest check.
    pub(crate) fn inputs(&self, entry: &SnapshotEntry) -> Vec<InputCheck> {
        if !holds_input(entry) {
            return Vec::new();
        }
        self.observations().snapshots.get(&entry.id).cloned().unwrap_or_default()
    }

    /// Returns the inputs that replication slots no longer retain for a snapshot, because it is unrestorable.
    pub(crate) fn released_inputs(&self, entry: &SnapshotEntry) -> Vec<InputCheck> {
        let Some(reason) = &entry.unrestorable else { return Vec::new() };
        let Some(job) = self.node.read(|machine| machine.0.jobs.get(&entry.job).cloned()) else { return Vec::new() };
        let groups = sources(&self.store, &job.graph, &job.sources, |connector| connector.slots);
        let released = |reads: Reads<'_>| InputCheck {
            table: reads.source.table.clone(),
            uid: reads.source.uid.clone(),
            state: InputState::Lost,
            detail: reason.clone(),
            checked_at: now(),
            ..InputCheck::default()
        };
        let reads = groups.into_iter().flat_map(|(_, reads)| reads);
        reads.filter(|reads| !reads.table.kind.is_bounded(reads.table)).map(released).collect()
    }

    /// Returns the state of a snapshot that users see.
    pub(crate) fn snapshot_status(&self, state: &State, entry: &SnapshotEntry) -> &'static str {
        match state.snapshot_status(entry) {
            "COMPLETED" if self.inputs(entry).iter().any(|input| input.state == InputState::Lost) => "INPUT_LOST",
            status => status,
        }
    }

    /// Returns the most write-ahead log that a snapshot of a quota level holds back.
    pub(crate) fn wal_bytes(&self, state: &State, level: &QuotaLevel) -> Option<u64> {
        let is_charged = |id: &SnapshotId| state.snapshots.get(id).is_some_and(|entry| entry.levels().contains(level));
        let observations = self.observations();
        let inputs = observations.snapshots.iter().filter(|(id, _)| is_charged(id)).flat_map(|(_, inputs)| inputs);
        inputs.filter_map(|input| input.wal_bytes).max()
    }

    /// Checks one snapshot now.
    pub(crate) async fn refresh(&self, entry: &SnapshotEntry) {
        if let Some(job) = self.node.read(|machine| machine.0.jobs.get(&entry.job).cloned()) {
            self.check_snapshots(&job, vec![(entry.id.clone(), entry.sources.clone())]).await;
        }
    }

    /// Checks the monitored snapshots of a job. Returns whether any of them holds back a log.
    pub(super) async fn check_job(&self, job: &JobId) -> bool {
        let found = self.node.read(|machine| {
            let job = machine.0.jobs.get(job)?;
            let entries = monitored_snapshots(&machine.0, job).into_iter();
            Some((job.clone(), entries.map(|entry| (entry.id.clone(), entry.sources.clone())).collect::<Vec<_>>()))
        });
        let Some((job, snapshots)) = found else { return false };
        self.check_snapshots(&job, snapshots).await
    }

    async fn check_snapshots(&self, job: &JobRecord, snapshots: Vec<(SnapshotId, Vec<SourcePositions>)>) -> bool {
        let (ids, positions): (Vec<_>, Vec<_>) = snapshots.into_iter().unzip();
        let results = inspect(external_sources(&self.store, &job.graph, &job.sources), &positions).await;
        let holds_log = results.iter().flatten().any(|input| input.wal_bytes.is_some());
        let mut observations = self.observations();
        for (snapshot, inputs) in ids.into_iter().zip(results) {
            let known = observations.snapshots.entry(snapshot.clone()).or_default();
            for input in inputs {
                update(&snapshot, known, input);
            }
        }
        holds_log
    }
}

/// Stores the result of a check, unless a later check has overtaken it or it would hide a known loss.
fn update(snapshot: &SnapshotId, known: &mut Vec<InputCheck>, input: InputCheck) {
    let previous = known.iter_mut().find(|previous| previous.uid == input.uid);
    if [InputState::Lost, InputState::Expiring].contains(&input.state)
        && previous.as_ref().is_none_or(|previous| previous.state != input.state)
    {
        tracing::warn!(%snapshot, table = input.table, state = ?input.state, detail = input.detail, "a snapshot's input is at risk or lost");
    }
    match previous {
        Some(previous) if input.checked_at < previous.checked_at && previous.checked_at <= now() => {}
        Some(previous) if previous.state == InputState::Lost && input.state == InputState::Unknown => {}
        Some(previous) => *previous = input,
        None => known.push(input),
    }
}

/// Adds a refusal to a restore plan for each source whose input is lost, and a warning for each whose input is at risk.
pub(crate) async fn check_restore(store: &StoreClient, graph: &JobGraph, planned: &mut Planned) {
    let halted = weir_coordination::update::halted_sources(graph);
    let mut positions = Vec::new();
    for (source, plan) in planned.sources.iter().zip(&planned.plan.sources) {
        if resumes(plan) && !halted.contains(&source.uid) {
            positions.push(SourcePositions { uid: source.uid.clone(), splits: source.splits.clone() });
        }
    }
    // A pin retains input, but cannot keep a log that is restored from a backup from replacing it.
    for (connector, reads) in
        sources(store, graph, &planned.sources, |connector| connector.pins.and(connector.retention))
    {
        if let Ok(Some(lost)) = with_timeout(connector.lost(&reads, &positions)).await {
            planned.plan.refusals.push(lost.with_hint("Restore an older snapshot, or start without one."));
        }
    }
    let results = inspect(external_sources(store, graph, &planned.sources), &[positions]).await;
    for input in results.into_iter().flatten() {
        match input.state {
            InputState::Available => {}
            InputState::Lost if graph.captures_changes(&input.uid) => {
                let hint = format!("If this cluster has the job, {RESYNC_HINT} Otherwise start without a snapshot.");
                planned.plan.refusals.push(input_lost(&input.table, &input.detail).with_hint(hint));
            }
            InputState::Lost => planned.plan.refusals.push(input_lost(&input.table, &input.detail)),
            _ => planned.plan.warnings.push(format!("table {}: {}", input.table, input.detail)),
        }
    }
}

const CONCURRENT_INSPECTIONS: usize = 8;

/// Returns whether a source resumes from the snapshot, and the plan has no other reason to reject it.
fn resumes(source: &SourcePlan) -> bool {
    use SplitFate::{Continues, Missing, Recreated, TooShort, Truncated};
    let fates = || source.splits.iter().map(|split| &split.fate);
    fates().any(|fate| matches!(fate, Continues { .. }))
        && !fates().any(|fate| matches!(fate, Missing | Recreated | TooShort { .. } | Truncated { .. }))
}

/// Returns the inputs of each snapshot.
async fn inspect(sources: Vec<ExternalSource<'_>>, snapshots: &[Vec<SourcePositions>]) -> Vec<Vec<InputCheck>> {
    let mut calls = Vec::new();
    for source in sources {
        calls.push(inspect_source(source, snapshots));
    }
    let mut results = vec![Vec::new(); snapshots.len()];
    // Each call can open a connection, and a job can have hundreds of tables in one database.
    let inputs: Vec<_> = futures::stream::iter(calls).buffered(CONCURRENT_INSPECTIONS).collect().await;
    for (index, input) in inputs.into_iter().flatten() {
        results[index].push(input);
    }
    results
}

/// Returns the source's input for each snapshot in which it is unfinished, with the index of that snapshot.
async fn inspect_source(
    (connector, source): ExternalSource<'_>,
    snapshots: &[Vec<SourcePositions>],
) -> Vec<(usize, InputCheck)> {
    let (indexes, splits): (Vec<_>, Vec<_>) = snapshots
        .iter()
        .map(|positions| source.unfinished_splits(positions))
        .enumerate()
        .filter(|(_, splits)| !splits.is_empty())
        .unzip();
    if splits.is_empty() {
        return Vec::new();
    }
    let started = now();
    let statuses = match with_timeout(connector.statuses(&source, &splits)).await {
        Ok(statuses) => statuses.into_iter().map(Ok).collect(),
        Err(error) => vec![Err(error); splits.len()],
    };
    let view = |status| InputCheck {
        table: source.source.table.clone(),
        uid: source.source.uid.clone(),
        ..classify(status, started)
    };
    indexes.into_iter().zip(statuses.into_iter().map(view)).collect()
}

fn classify(status: Result<InputStatus>, now: Millis) -> InputCheck {
    let input = |state: InputState, detail: String| InputCheck { state, detail, checked_at: now, ..Default::default() };
    let InputStatus { expires_at, wal_bytes, warning, .. } = match status {
        Err(error) => return input(InputState::Unknown, format!("could not check the input: {error}")),
        Ok(InputStatus { lost: Some(reason), .. }) => return input(InputState::Lost, reason),
        Ok(status) => status,
    };
    let expiry = expires_at.filter(|at| at.since(now) <= EXPIRY_NOTICE_MS).map(|at| {
        let at =
            DateTime::from_timestamp_millis(at.0 as i64).unwrap_or_default().to_rfc3339_opts(SecondsFormat::Secs, true);
        format!("the server may delete the input after {at}")
    });
    let input = match warning.or(expiry) {
        Some(detail) => input(InputState::Expiring, detail),
        None => input(InputState::Available, String::new()),
    };
    InputCheck { expires_at, wal_bytes, ..input }
}

#[cfg(test)]
mod tests {
    use weir_types::Error;

    use super::*;

    #[test]
    fn input_is_expiring_during_its_last_day() {
        let status = InputStatus { expires_at: Some(Millis(EXPIRY_NOTICE_MS + 1000)), ..InputStatus::default() };
        assert_eq!(classify(Ok(status.clone()), Millis(999)).state, InputState::Available);
        let input = classify(Ok(status), Millis(1000));
        assert_eq!(
            (input.state, input.detail.as_str()),
            (InputState::Expiring, "the server may delete the input after 1970-01-02T00:00:01Z")
        );
    }

    #[test]
    fn only_a_later_successful_check_clears_a_loss() {
        let lost = InputStatus { lost: Some("purged".to_owned()), ..InputStatus::default() };
        let mut known = Vec::new();
        for (status, at, expected) in [
            (Ok(lost), 2, InputState::Lost),
            (Ok(InputStatus::default()), 1, InputState::Lost),
            (Err(Error::unavailable("down")), 3, InputState::Lost),
            (Ok(InputStatus::default()), 4, InputState::Available),
        ] {
            update(&SnapshotId::new("sp-1").unwrap(), &mut known, classify(status, Millis(at)));
            assert_eq!((known.len(), known[0].state), (1, expected));
        }
    }
}
