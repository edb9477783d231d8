//! Finds the write logs of writable tables, and decides whether materialized tables show the records of a stream.

use std::collections::BTreeSet;

use weir_types::materialized::{MaterializedTable, TableChangelog};
use weir_types::snapshot::SplitPosition;
use weir_types::splits::parse_partition;
use weir_types::stream::StreamName;
use weir_types::update::ShadowRole;
use weir_types::writable::{StreamPosition, write_logs};
use weir_types::{Code, Error, Result};

use super::{JobRecord, SourceRecord, State};

impl JobRecord {
    fn sources_of<'a>(&'a self, stream: &'a StreamName) -> impl Iterator<Item = &'a SourceRecord> {
        let sources = self.sources.iter().filter(|source| ShadowRole::parse(&source.uid).is_none());
        sources.filter(move |source| source.group.as_ref().is_some_and(|group| group.stream == *stream))
    }
}

impl State {
    /// Returns the names of a namespace's writable tables.
    pub fn writable_tables(&self, namespace: &str) -> BTreeSet<String> {
        let jobs = self.table_jobs().filter(|job| job.namespace == namespace);
        jobs.flat_map(|job| write_logs(&job.graph)).map(|(table, _)| table.to_owned()).collect()
    }

    /// Returns the write log of a writable table.
    ///
    /// # Errors
    /// `NOT_FOUND` without a materialized table of this name, `INVALID_SQL` if a query defines its rows, and
    /// `FAILED_PRECONDITION` if it is suspended, so that readers do not see its newest rows.
    pub fn write_log(&self, namespace: &str, table: &str) -> Result<TableChangelog> {
        let job = self.job_of_table(namespace, table);
        let job = job.ok_or_else(|| Error::not_found(format!("table {table:.200} does not exist")))?;
        let (_, log) = write_logs(&job.graph).find(|(own, _)| *own == table).ok_or_else(|| {
            Error::new(Code::InvalidSql, format!("{table} is a materialized table: it cannot be written"))
                .with_hint("Its query defines its rows. CREATE TABLE without a connector creates a writable table.")
        })?;
        if job.table_suspensions().any(|(suspended, _)| suspended == table) {
            return Err(Error::new(
                Code::FailedPrecondition,
                format!("table {table} is SUSPENDED: it cannot be written"),
            )
            .with_hint(format!("Run ALTER MATERIALIZED TABLE {table} RESUME first.")));
        }
        Ok(log)
    }

    /// Returns the write logs of all tables that exist, or will exist at either end of an update.
    pub fn used_write_logs(&self) -> BTreeSet<StreamName> {
        let graphs = self.table_jobs().flat_map(|job| {
            let plan = job.update.as_ref().and_then(|update| update.plan.as_ref());
            plan.into_iter().flat_map(|plan| [&plan.old.graph, &plan.new.graph]).chain([&job.graph])
        });
        graphs.flat_map(write_logs).map(|(_, log)| log.stream).collect()
    }

    /// Returns the jobs of a namespace that compute materialized tables from a stream.
    pub fn table_jobs_reading(&self, namespace: &str, stream: &StreamName) -> impl Iterator<Item = &JobRecord> {
        self.table_jobs().filter(move |job| job.namespace == namespace && job.sources_of(stream).next().is_some())
    }

    /// Returns the changelogs through which other jobs compute materialized tables from those of `job`.
    pub fn changelogs_after(&self, job: &JobRecord) -> Vec<TableChangelog> {
        let own: BTreeSet<&str> = MaterializedTable::names(&job.graph).collect();
        let readers = self.table_jobs().filter(|other| other.namespace == job.namespace && !other.state.is_terminal());
        let read = readers.flat_map(|reader| TableChangelog::sources(&reader.graph));
        read.map(|(_, changelog)| changelog).filter(|changelog| own.contains(changelog.table.as_str())).collect()
    }

    /// Returns whether readers of a job's tables see the effect of all records before `position`.
    pub fn shows_position(&self, job: &JobRecord, position: &StreamPosition) -> bool {
        let Some(snapshot) = self.newest_readable_snapshot(job) else { return false };
        let has_passed = |split: &SplitPosition| {
            let wanted = parse_partition(&split.split).ok().and_then(|partition| position.cut.get(partition));
            split.finished || wanted.is_none_or(|wanted| split.offset >= wanted.0)
        };
        let has_read = |source: &SourceRecord| {
            let recorded = snapshot.sources.iter().find(|recorded| recorded.uid == source.uid);
            recorded.is_some_and(|recorded| recorded.splits.iter().all(has_passed))
        };
        job.sources_of(&position.stream).all(has_read) && self.table_job(job).snapshot.is_some()
    }
}
