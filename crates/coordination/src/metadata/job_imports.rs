//! The replicated state of jobs that are imported from the snapshots of a cluster whose metadata is lost.
//!
//! An imported job is suspended and keeps its id, so that this cluster takes over its reader groups, pins and
//! transactions. Its snapshots stay where they are.
//!
//! Invariants:
//!
//! - An imported job never runs. Its graph lacks secrets and settings, so its successor is planned from a script.
//! - This cluster never deletes a file of an imported job.
//! - The output of an imported snapshot is not known to be committed. A job that starts from it commits that output
//!   first, or fails.

use weir_types::ids::{ClusterId, JobId};
use weir_types::job::JobState;
use weir_types::output::{CommitMark, Writers};
use weir_types::quota::check_namespace;
use weir_types::time::Millis;
use weir_types::version::VersionCause;
use weir_types::{Code, Error, Result};

use super::{Applied, JobRecord, NewJob, Reply, SnapshotEntry, State};
use crate::checkpoint::short;

/// The origin of an imported job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobImport {
    /// The cluster in which the job ran.
    pub cluster: ClusterId,
    /// The reason to suspect that exactly-once output was committed after the job's newest snapshot.
    pub doubt: Option<String>,
}

/// A job of a lost cluster, with its snapshots.
#[derive(Clone, Debug, PartialEq)]
pub struct ImportedJob {
    /// The job as its newest snapshot describes it.
    pub record: JobRecord,
    /// The completed snapshots, in the order of their barriers.
    pub snapshots: Vec<SnapshotEntry>,
}

impl ImportedJob {
    /// Describes a job as suspended at the last of its snapshots. `has_output` means that it has exactly-once sinks.
    pub fn new(job: NewJob, import: JobImport, has_output: bool, snapshots: Vec<SnapshotEntry>) -> Self {
        let newest = snapshots.last();
        // A name refers to the ended job that was submitted last, which must be the one with the newest snapshot.
        let mut record = JobRecord::new(newest.map_or(Millis(0), |entry| entry.triggered_at), job);
        record.state = JobState::Suspended;
        record.ended_at = Some(record.submitted_at);
        record.last_barrier = newest.map(|entry| entry.barrier).unwrap_or_default();
        record.took_snapshot = true;
        record.versions.history.current.cause = VersionCause::Import;
        // The mark keeps a successor from falling back to an older snapshot, which would repeat output.
        record.output.committed =
            has_output.then(|| CommitMark { writers: Writers::default(), barrier: record.last_barrier });
        record.import = Some(import);
        Self { record, snapshots }
    }
}

impl State {
    /// Checks that a job can be imported. It may have been imported before, with other snapshots.
    ///
    /// # Errors
    /// `ALREADY_EXISTS` if the job has been resumed, or if another job has a similar id.
    pub fn check_job_import(&self, job: &JobId) -> Result<()> {
        let exists = |message: String| Err(Error::new(Code::AlreadyExists, message));
        if let Some(successor) = self.successor_of(job) {
            return exists(format!("job {} has already resumed it", successor.id));
        }
        if !self.is_imported(job) && self.known_jobs().any(|known| short(known) == short(job)) {
            return exists(format!("a job whose id begins with {} already exists", short(job)));
        }
        Ok(())
    }

    /// Returns whether a job was imported from another cluster.
    pub fn is_imported(&self, job: &JobId) -> bool {
        self.jobs.get(job).is_some_and(|record| record.import.is_some())
    }

    /// Returns the imported job whose open transactions `job` must abort before it writes. No other job can do that,
    /// because only `job` has the credentials of the sinks.
    pub fn imported_writer(&self, job: &JobRecord) -> Option<JobId> {
        let writer = &job.restore.as_ref()?.taken.as_ref()?.job;
        (job.output.is_untouched && self.is_imported(writer)).then(|| writer.clone())
    }

    pub(super) fn import_job(&mut self, imported: ImportedJob) -> Reply {
        let ImportedJob { mut record, snapshots } = imported;
        self.check_job_import(&record.id)?;
        super::access::check_owner_under(self.rules, &record.owner)?;
        check_namespace(&record.namespace)?;
        for entry in snapshots {
            if !self.snapshots.contains_key(&entry.id) {
                self.snapshots.insert(SnapshotEntry { era: self.clock.era, ..entry });
            }
        }
        let job = record.id.clone();
        if self.jobs.get(&job).is_none_or(|known| known.last_barrier < record.last_barrier) {
            self.resolve_imported_tables(&mut record);
            self.jobs.insert(job.clone(), record);
            self.record_writer(&job);
        }
        Ok(Applied { job: Some(job), ..Applied::default() })
    }
}

/// Rejects resuming an imported job that may have committed output after its newest snapshot.
pub(super) fn check_no_doubt(job: &JobRecord, snapshot: &str) -> Result<()> {
    let Some(doubt) = job.import.as_ref().and_then(|import| import.doubt.as_ref()) else { return Ok(()) };
    Err(Error::new(Code::DuplicateOutput, format!("job {} may have committed output after {snapshot}", job.id))
        .with_detail(doubt.clone())
        .with_hint(format!(
            "If it has not, or if consumers can tolerate duplicates, save the script with `weir job script {} > job.sql` \
             and start it with `weir run -s {snapshot} job.sql`.",
            job.id
        )))
}
