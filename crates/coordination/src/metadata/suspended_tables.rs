//! Suspends single tables of a group. The job still computes such a table, but readers see it and its dependants as they
//! were in one snapshot.
//!
//! Invariant: that snapshot is kept for as long as the table exists and is suspended, also by the job's successors.

use weir_types::graph::JobGraph;
use weir_types::ids::{JobId, SnapshotId};
use weir_types::job::JobState;
use weir_types::materialized::{MaterializedTable, TableJob, TableSnapshot, counted_store};
use weir_types::{Code, Error};

use super::{Applied, JobRecord, Reply, SnapshotEntry, State, no_job};

/// Returns the names of a table of `graph` and of the tables in it that read the table, directly or indirectly.
pub fn with_dependants(graph: &JobGraph, table: &MaterializedTable) -> Vec<String> {
    let store = graph.operators.iter().find(|operator| operator.uid.as_ref() == Some(&table.state_uid));
    let Some(store) = store else { return Vec::new() };
    // The readers of a table without a key branch off before its store.
    let before = graph.inputs(store.id).next().and_then(|edge| graph.operator(edge.from));
    let outlet = before.filter(|before| counted_store(graph, before).is_some_and(|counted| counted.id == store.id));
    MaterializedTable::computed_from(graph, outlet.unwrap_or(store).id)
}

impl JobRecord {
    /// Returns the names of the tables that a statement has suspended, with the snapshots from which they are read.
    pub fn table_suspensions(&self) -> impl Iterator<Item = (&str, &SnapshotId)> {
        let graph = (!self.suspended_tables.is_empty() && self.defines_tables()).then_some(&self.graph);
        let tables = graph.into_iter().flat_map(MaterializedTable::ids);
        tables.filter_map(|(name, id)| Some((name, self.suspended_tables.get(id)?)))
    }
}

impl State {
    /// Describes a job's tables for their readers: those of each suspension, and then the others. A table with several
    /// suspended inputs stays at the oldest snapshot.
    pub fn table_jobs_of(&self, job: &JobRecord) -> Vec<TableJob> {
        let mut rest = self.table_job(job);
        let suspensions = job.table_suspensions().filter_map(|(table, id)| Some((table, self.snapshots.get(id)?)));
        let mut suspensions: Vec<_> = suspensions.collect();
        suspensions.sort_by_key(|(_, entry)| entry.triggered_at);
        let mut parts = Vec::new();
        for (table, entry) in suspensions {
            // An older suspension that holds this table also holds its dependants.
            let Some(own) = rest.tables.iter().find(|own| own.name == table) else { continue };
            let id = own.id.as_ref().and_then(|id| JobId::new(format!("{}.{id:.64}", job.id)).ok());
            let Some(id) = id else { continue };
            let frozen = with_dependants(&job.graph, own);
            parts.push(TableJob {
                id,
                tables: rest.tables.extract_if(.., |table| frozen.contains(&table.name)).collect(),
                snapshot: Some(TableSnapshot {
                    directory: entry.directory.clone(),
                    id: Some(entry.taken_as().clone()),
                }),
                refreshed_at: Some(entry.triggered_at),
                state: JobState::Suspended,
                suspended_table: Some(table.to_owned()),
                ..rest.clone()
            });
        }
        parts.push(rest);
        parts
    }

    /// Describes the job of a table for the readers of that table.
    pub fn table_job_named(&self, namespace: &str, table: &str) -> Option<TableJob> {
        let mut parts = self.table_jobs_of(self.job_of_table(namespace, table)?).into_iter();
        parts.find(|part| part.tables.iter().any(|own| own.name == table))
    }

    /// Returns the snapshot that has the current rows of all of a job's tables.
    fn snapshot_of_tables(&self, job: &JobRecord) -> Option<&SnapshotEntry> {
        let directory = self.readable_snapshot(job)?.directory;
        let own = self.newest_readable_snapshot(job).filter(|entry| entry.barrier >= job.first_usable_barrier());
        let restored = || self.snapshots.get(job.restore.as_ref()?.snapshot.as_ref()?);
        let is_updating = job.update.as_ref().is_some_and(|update| update.plan.is_some());
        own.or_else(restored).filter(|entry| entry.directory == directory && !is_updating)
    }

    pub(super) fn suspend_table(&mut self, job: JobId, table_id: String) -> Reply {
        let record = self.job(&job)?;
        let table = MaterializedTable::ids(&record.graph).find(|(_, id)| *id == table_id && record.defines_tables());
        let (table, _) = table.ok_or_else(|| Error::not_found(format!("job {job} has no table with id {table_id}")))?;
        if !record.suspended_tables.contains_key(&table_id) {
            let snapshot = self.snapshot_of_tables(record).map(|entry| entry.id.clone()).ok_or_else(|| {
                Error::new(Code::FailedPrecondition, format!("materialized table {table} has no complete rows yet"))
                    .with_hint("Repeat the statement when the table can be read.")
            })?;
            self.jobs.get_mut(&job).ok_or_else(|| no_job(job.as_str()))?.suspended_tables.insert(table_id, snapshot);
        }
        Ok(Applied { job: Some(job), ..Applied::default() })
    }

    /// The job deletes the table's snapshot when its next checkpoint completes.
    pub(super) fn resume_table(&mut self, job: JobId, table_id: &str) -> Reply {
        self.jobs.get_mut(&job).ok_or_else(|| no_job(job.as_str()))?.suspended_tables.remove(table_id);
        Ok(Applied { job: Some(job), ..Applied::default() })
    }
}
