//! Decides which jobs define materialized tables, and from which snapshots the tables are read.
//!
//! Invariants:
//!
//! - A name belongs to at most one job of a namespace, and then to no declared table or view.
//! - A table outlives the suspension, stop or failure of its job. It ends with a cancellation or a `DROP`.

use std::collections::BTreeSet;

use weir_types::connector::Replay;
use weir_types::declared::{DeclarationChange, ObjectKind};
use weir_types::graph::{JobGraph, OperatorSpec};
use weir_types::ids::JobId;
use weir_types::job::JobState;
use weir_types::materialized::{self, MaterializedTable, TableChangelog, TableJob, TableSnapshot};
use weir_types::snapshot::{SnapshotState, SourcePositions, SplitPosition};
use weir_types::time::Millis;
use weir_types::update::ShadowRole;
use weir_types::{Code, Error, Result};

use super::{Applied, JobRecord, Reply, SnapshotEntry, State};
use crate::update::has_reached;

impl JobRecord {
    /// Returns whether the job has materialized tables that users can see.
    pub fn defines_tables(&self) -> bool {
        self.holds_tables() && materialized::has_tables(&self.graph)
    }

    /// Returns whether the tables in the job's graphs exist, if there are any.
    pub(super) fn holds_tables(&self) -> bool {
        !self.has_released_tables && self.state != JobState::Cancelled
    }

    /// Returns the graphs at both ends of the update in progress.
    pub(super) fn graphs_of_update(&self) -> impl Iterator<Item = &JobGraph> {
        let plan = self.update.as_ref().and_then(|update| update.plan.as_ref());
        plan.into_iter().flat_map(|plan| [&plan.old.graph, &plan.new.graph])
    }

    /// Returns whether the job maintains a group that has a table of this name.
    pub fn has_group_table(&self, name: &str) -> bool {
        self.graph.options.table_group.is_some()
            && self.defines_tables()
            && MaterializedTable::names(&self.graph).any(|own| own == name)
    }

    /// Moves the start of each source whose changelog was rebuilt to the position of the latest attempt, from which an
    /// update can replay the table.
    pub(super) fn follow_rebuilt_changelogs(&mut self) {
        for (uid, _) in TableChangelog::sources(&self.graph) {
            let assigned = self.splits.iter().find(|split| split.uid == *uid).map(|split| &split.position);
            let source = self.sources.iter_mut().find(|source| source.uid == *uid);
            if let Some((source, assigned)) = source.zip(assigned)
                && let Some(start) = source.splits.first_mut()
                && start.context.is_other_log(&assigned.context)
            {
                start.clone_from(assigned);
                source.backlog.clear();
            }
        }
    }

    /// Returns whether the job has a table with this name, or will have one at either end of its update.
    fn reserves_table(&self, name: &str) -> bool {
        let mut names = self.graphs_of_update().chain([&self.graph]).flat_map(MaterializedTable::names);
        self.holds_tables() && names.any(|own| own == name)
    }

    /// Returns whether the sources have read their backlogs and completed the first copies of their database tables at these
    /// positions. Until then, the job's state lacks input that is older than its tables.
    fn has_caught_up(&self, sources: &[SourcePositions]) -> bool {
        sources.iter().filter(|source| ShadowRole::parse(&source.uid).is_none()).all(|source| {
            let operator = self.graph.operators.iter().find(|operator| operator.uid.as_ref() == Some(&source.uid));
            match operator.map(|operator| &operator.spec) {
                Some(OperatorSpec::Source(scan)) if scan.connector.kind.descriptor().replay == Replay::CurrentRows => {
                    source.splits.iter().all(|split| scan.connector.kind.is_copied(split))
                }
                _ => self.sources.iter().filter(|record| record.uid == source.uid).all(|record| {
                    let goal = |split: &SplitPosition| record.backlog.get(&split.split).copied().unwrap_or(0);
                    source.splits.iter().all(|split| has_reached(split, goal(split)))
                }),
            }
        })
    }
}

impl State {
    /// Returns the jobs that define materialized tables.
    pub fn table_jobs(&self) -> impl Iterator<Item = &JobRecord> {
        self.jobs.values().filter(|job| job.defines_tables())
    }

    /// Returns the job that defines a materialized table.
    pub fn job_of_table(&self, namespace: &str, name: &str) -> Option<&JobRecord> {
        let mut jobs = self.table_jobs().filter(|job| job.namespace == namespace);
        jobs.find(|job| MaterializedTable::names(&job.graph).any(|own| own == name))
    }

    /// Returns the changelogs that jobs read, each with its job, if that runs or can be resumed by SQL.
    pub(super) fn table_readers(&self, namespace: &str) -> impl Iterator<Item = (&JobRecord, TableChangelog)> {
        let jobs = self.jobs.values().filter(move |job| job.namespace == namespace && !job.graph.is_query());
        let jobs = jobs.filter(|job| !job.state.is_terminal() || job.defines_tables());
        jobs.flat_map(|job| TableChangelog::all(&job.graph).map(move |(changelog, _)| (job, changelog)))
    }

    /// Returns a warning for each job that reads a table of `job`, and cannot read it in the new version `graph`.
    pub fn stalled_reader_warnings(&self, job: &JobRecord, graph: &JobGraph) -> BTreeSet<String> {
        let tables = MaterializedTable::all(graph);
        let is_stalled = |changelog: &TableChangelog| {
            MaterializedTable::names(&job.graph).any(|name| name == changelog.table)
                && !tables.iter().any(|table| table.name == changelog.table && changelog.columns_in(table).is_some())
        };
        let describe = |(reader, changelog): (&JobRecord, TableChangelog)| {
            let JobRecord { id, name, .. } = reader;
            format!("job {id} ({name}) receives no changes of table {} until it is updated too", changelog.table)
        };
        self.table_readers(&job.namespace).filter(|(_, changelog)| is_stalled(changelog)).map(describe).collect()
    }

    /// Rejects a job that would read its own materialized tables through other jobs, or tables that it replaces.
    ///
    /// # Errors
    /// `INVALID_SQL` in that case.
    pub fn check_table_cycles(&self, namespace: &str, graph: &JobGraph, replaced: Option<&JobId>) -> Result<()> {
        let read = |graph| TableChangelog::all(graph).map(|(changelog, _)| changelog.table);
        let mut pending: Vec<String> = read(graph).collect();
        let mut seen = BTreeSet::new();
        while let Some(table) = pending.pop() {
            let job = self.job_of_table(namespace, &table);
            if MaterializedTable::names(graph).any(|own| own == table)
                || job.is_some_and(|job| Some(&job.id) == replaced)
            {
                return Err(Error::new(Code::InvalidSql, format!("the job would depend on its own table {table}"))
                    .with_hint("Create a materialized table before the statements that read it, and avoid cycles."));
            }
            pending.extend(job.filter(|job| seen.insert(&job.id)).into_iter().flat_map(|job| read(&job.graph)));
        }
        Ok(())
    }

    /// Returns the snapshot from which the tables of a job are read, if there is one yet.
    pub fn readable_snapshot(&self, job: &JobRecord) -> Option<TableSnapshot> {
        let location = |entry: &SnapshotEntry| TableSnapshot {
            directory: entry.directory.clone(),
            id: Some(entry.taken_as().clone()),
        };
        match (self.newest_readable_snapshot(job), &job.restore) {
            (Some(entry), _) => job.has_caught_up(&entry.sources).then(|| location(entry)),
            (None, Some(restore)) if !job.took_snapshot => match &restore.snapshot {
                Some(id) => self.snapshots.get(id).filter(|entry| job.has_caught_up(&entry.sources)).map(location),
                None => Some(TableSnapshot { directory: restore.directory.clone(), id: None }),
            },
            (None, _) => None,
        }
    }

    /// Describes a job for the readers of its tables.
    pub fn table_job(&self, job: &JobRecord) -> TableJob {
        TableJob {
            id: job.id.clone(),
            namespace: job.namespace.clone(),
            owner: job.owner.clone(),
            tables: MaterializedTable::all(&job.graph),
            snapshot: self.readable_snapshot(job),
            refreshed_at: self.newest_readable_snapshot(job).map(|entry| entry.triggered_at),
            state: job.state,
            inputs: TableChangelog::all(&job.graph).map(|(changelog, _)| changelog).collect(),
            dependants: TableChangelog::dependants(&job.graph),
            suspended_table: None,
        }
    }

    /// Returns the newest completed snapshot with intact files. Its rows are valid even if its input has expired.
    pub fn newest_readable_snapshot(&self, job: &JobRecord) -> Option<&SnapshotEntry> {
        let completed = self.snapshots.of_job(&job.id)?.completed.iter().rev();
        let mut entries = completed.filter_map(|(_, id)| self.snapshots.get(id));
        entries.find(|entry| entry.state == SnapshotState::Completed && entry.damage().is_none())
    }

    /// Returns the ended job whose materialized tables are read from this snapshot.
    pub fn tables_stored_in(&self, entry: &SnapshotEntry) -> Option<&JobRecord> {
        let job = self.jobs.get(&entry.job).filter(|job| job.state.is_terminal() && job.defines_tables())?;
        (self.newest_readable_snapshot(job)?.id == entry.id).then_some(job)
    }

    /// Returns the ended jobs whose tables a new job takes over: its predecessor, and those of its owner if it starts
    /// from a snapshot.
    pub(super) fn table_holders_replaced_by(&self, new: &JobRecord, predecessor: Option<&JobId>) -> Result<Vec<JobId>> {
        let mut replaced: Vec<JobId> = predecessor.into_iter().cloned().collect();
        for name in MaterializedTable::names(&new.graph) {
            self.check_undeclared(&new.namespace, name)?;
            for holder in self.holders_of_table(&new.namespace, name) {
                let is_restored = holder.state.is_terminal() && new.restore.is_some() && holder.owner == new.owner;
                if !is_restored && predecessor != Some(&holder.id) {
                    return Err(name_is_taken(name, holder));
                }
                replaced.push(holder.id.clone());
            }
        }
        Ok(replaced)
    }

    pub(super) fn release_tables(&mut self, jobs: &[JobId]) {
        for id in jobs {
            if let Some(job) = self.jobs.get_mut(id).filter(|job| job.defines_tables()) {
                job.has_released_tables = true;
            }
        }
    }

    /// Checks that `job` may define the tables of `graph`.
    pub(super) fn check_table_names(&self, job: &JobRecord, graph: &JobGraph) -> Result<()> {
        MaterializedTable::names(graph).try_for_each(|name| {
            self.check_undeclared(&job.namespace, name)?;
            let other = self.holders_of_table(&job.namespace, name).find(|holder| holder.id != job.id);
            other.map_or(Ok(()), |holder| Err(name_is_taken(name, holder)))
        })
    }

    /// Checks that no declaration takes the name of a materialized table, or drops its database.
    pub(super) fn check_declared_names(&self, namespace: &str, changes: &[DeclarationChange]) -> Result<()> {
        for change in changes {
            match change {
                DeclarationChange::Create(new) if new.kind.shares_names_with(ObjectKind::Table) => {
                    if let Some(holder) = self.holders_of_table(namespace, &new.name).next() {
                        return Err(name_is_taken(&new.name, holder));
                    }
                }
                DeclarationChange::Drop { kind: ObjectKind::Database, name } => {
                    let jobs = self.table_jobs().filter(|job| job.namespace == namespace);
                    let mut tables = jobs.flat_map(|job| MaterializedTable::names(&job.graph));
                    if let Some(table) = tables.find(|table| table.starts_with(&format!("{name}."))) {
                        let message = format!("database {name} contains the materialized table {table}");
                        return Err(Error::new(Code::FailedPrecondition, message)
                            .with_hint("Drop it first with DROP MATERIALIZED TABLE, or write CASCADE."));
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Gives each name to the newest of the imported jobs that have used it, unless this cluster uses it itself.
    pub(super) fn resolve_imported_tables(&mut self, imported: &mut JobRecord) {
        let names: Vec<&str> = MaterializedTable::names(&imported.graph).collect();
        let holders = names.iter().flat_map(|name| self.holders_of_table(&imported.namespace, name));
        let holders: Vec<&JobRecord> = holders.filter(|holder| holder.id != imported.id).collect();
        let is_newest =
            holders.iter().all(|holder| holder.import.is_some() && holder.submitted_at < imported.submitted_at);
        if is_newest && names.iter().all(|name| self.check_undeclared(&imported.namespace, name).is_ok()) {
            let older: Vec<JobId> = holders.iter().map(|holder| holder.id.clone()).collect();
            self.release_tables(&older);
        } else {
            imported.has_released_tables = true;
        }
    }

    pub(super) fn drop_tables(&mut self, now: Millis, job: JobId) -> Reply {
        let record = self.job(&job)?;
        if !record.state.is_terminal() {
            let message = format!("job {job} is {}, so its tables cannot be dropped", record.state);
            return Err(Error::new(Code::FailedPrecondition, message));
        }
        let mut applied = Applied::default();
        if record.defines_tables() {
            self.release_tables(std::slice::from_ref(&job));
            applied.retired = self.retire(now, &job, 0);
        }
        Ok(Applied { job: Some(job), ..applied })
    }

    fn holders_of_table<'a>(&'a self, namespace: &'a str, name: &'a str) -> impl Iterator<Item = &'a JobRecord> {
        self.jobs.values().filter(move |job| job.namespace == namespace && job.reserves_table(name))
    }

    fn check_undeclared(&self, namespace: &str, name: &str) -> Result<()> {
        let mut kinds = [ObjectKind::Table, ObjectKind::View].into_iter();
        match kinds.find(|kind| self.declared.owner(namespace, *kind, name).is_some()) {
            Some(kind) => Err(Error::new(Code::AlreadyExists, format!("{kind} {name} already exists"))
                .with_hint("DROP it first, or give the materialized table another name.")),
            None => Ok(()),
        }
    }
}

fn name_is_taken(name: &str, holder: &JobRecord) -> Error {
    Error::new(Code::AlreadyExists, format!("materialized table {name} already exists"))
        .with_detail(format!("job {} ({}) defines it", holder.id, holder.name))
        .with_hint("Change it with ALTER MATERIALIZED TABLE or `weir update`, or drop it first.")
}
