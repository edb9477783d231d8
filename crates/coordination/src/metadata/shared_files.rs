//! Tracks the files that several checkpoints of a job share.
//!
//! Invariants:
//!
//! - A file is listed and charged from the completion of the checkpoint that wrote it until a command reports its
//!   deletion.
//! - A file is deleted only after the last checkpoint that refers to it has left the catalogue, and no checkpoint
//!   refers to it afterwards.
//! - A file is charged once at each quota level that has a checkpoint referring to it. After the last such checkpoint
//!   is removed, the file stays charged at that checkpoint's levels. The usage of a level therefore grows only through
//!   admissions and claims at that level, never through a deletion elsewhere.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::ids::{JobId, SnapshotId};
use weir_types::snapshot::SharedFile;
use weir_types::{Code, Error, Result};

/// The record of a shared file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedRecord {
    /// Its length in bytes.
    pub bytes: u64,
    /// The checkpoints that refer to the file. If there are none, it is about to be deleted.
    pub referrers: BTreeSet<SnapshotId>,
    /// The account that stays charged after the last referrer is deleted, or `None` for the file's own job.
    pub owed_by: Option<Account>,
}

/// The quota account of a claimed checkpoint, which is charged to the claiming job instead of the job that took it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    /// The owner.
    pub owner: String,
    /// The namespace.
    pub namespace: String,
    /// The job's name.
    pub job_name: String,
}

/// The shared files of all jobs.
#[derive(Clone, Debug, Default)]
pub struct SharedFiles(BTreeMap<JobId, JobFiles>);

#[derive(Clone, Debug, Default)]
struct JobFiles {
    files: BTreeMap<String, SharedRecord>,
    /// The total size of the files. Derived from `files`.
    bytes: u128,
    /// The number of files that have `owed_by` set. Derived from `files`.
    owed: usize,
}

impl JobFiles {
    fn count(&mut self, record: &SharedRecord) {
        self.bytes += u128::from(record.bytes);
        self.owed += usize::from(record.owed_by.is_some());
    }

    fn discount(&mut self, record: &SharedRecord) {
        self.bytes -= u128::from(record.bytes);
        self.owed -= usize::from(record.owed_by.is_some());
    }
}

impl SharedFiles {
    /// Inserts a persisted record.
    pub fn insert(&mut self, job: JobId, name: String, record: SharedRecord) {
        let of_job = self.0.entry(job).or_default();
        of_job.count(&record);
        if let Some(before) = of_job.files.insert(name, record) {
            of_job.discount(&before);
        }
    }

    /// Every file with its job and name.
    pub fn iter(&self) -> impl Iterator<Item = (&JobId, &str, &SharedRecord)> {
        self.0.iter().flat_map(|(job, of_job)| of_job.files.iter().map(move |(name, file)| (job, name.as_str(), file)))
    }

    /// The files of one job.
    pub fn of_job(&self, job: &JobId) -> impl Iterator<Item = (&str, &SharedRecord)> {
        self.0.get(job).into_iter().flat_map(|of_job| of_job.files.iter().map(|(name, file)| (name.as_str(), file)))
    }

    /// Returns a job's unreferenced files, which must be deleted and then released.
    pub fn unreferenced(&self, job: &JobId) -> Vec<String> {
        self.of_job(job).filter(|(_, file)| file.referrers.is_empty()).map(|(name, _)| name.to_owned()).collect()
    }

    /// Returns each job that has shared files, with their total size and whether any has `owed_by` set.
    pub(super) fn jobs(&self) -> impl Iterator<Item = (&JobId, u128, bool)> {
        self.0.iter().map(|(job, of_job)| (job, of_job.bytes, of_job.owed > 0))
    }

    /// Checks that a checkpoint may refer to these files.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if a file of an earlier checkpoint is deleted or about to be, or if the name of a new file
    /// is already in use.
    pub(super) fn check(&self, job: &JobId, snapshot: &SnapshotId, files: &[SharedFile]) -> Result<()> {
        let known = self.0.get(job).map(|of_job| &of_job.files);
        for file in files {
            let name = &file.name;
            let record = known.and_then(|known| known.get(&file.name));
            match (file.is_written_by(snapshot), record) {
                (true, Some(_)) => return Err(refused(format!("shared file {name} of job {job} already exists"))),
                (false, record) if record.is_none_or(|record| record.referrers.is_empty()) => {
                    return Err(refused(format!("shared file {name} of job {job} no longer exists")));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Notes that a completed checkpoint refers to these files.
    pub(super) fn refer(&mut self, job: &JobId, snapshot: &SnapshotId, files: &[SharedFile]) {
        for file in files {
            let of_job = self.0.entry(job.clone()).or_default();
            let record = of_job.files.entry(file.name.clone()).or_insert_with(|| {
                of_job.bytes += u128::from(file.bytes);
                SharedRecord { bytes: file.bytes, referrers: BTreeSet::new(), owed_by: None }
            });
            record.referrers.insert(snapshot.clone());
        }
    }

    /// Removes a deleted checkpoint's references, and returns the files that become unreferenced. Until they are
    /// deleted, they stay charged to the checkpoint's job, or to `account` if the checkpoint was claimed.
    pub(super) fn leave(&mut self, job: &JobId, snapshot: &SnapshotId, account: Option<&Account>) -> Vec<String> {
        let mut unreferenced = Vec::new();
        let Some(of_job) = self.0.get_mut(job) else { return unreferenced };
        for (name, record) in &mut of_job.files {
            if record.referrers.remove(snapshot) && record.referrers.is_empty() {
                record.owed_by = account.cloned();
                of_job.owed += usize::from(account.is_some());
                unreferenced.push(name.clone());
            }
        }
        unreferenced
    }

    /// Removes the records of deleted files. Files that are still referenced are kept.
    pub(super) fn release(&mut self, job: &JobId, names: &[String]) {
        let Some(of_job) = self.0.get_mut(job) else { return };
        for name in names {
            if of_job.files.get(name).is_some_and(|record| record.referrers.is_empty())
                && let Some(record) = of_job.files.remove(name)
            {
                of_job.discount(&record);
            }
        }
        if of_job.files.is_empty() {
            self.0.remove(job);
        }
    }

    /// Bytes of the files that only this checkpoint refers to.
    pub fn exclusive_bytes(&self, job: &JobId, snapshot: &SnapshotId) -> u64 {
        let only = |record: &SharedRecord| record.referrers.len() == 1 && record.referrers.contains(snapshot);
        self.of_job(job).filter(|(_, record)| only(record)).fold(0, |sum, (_, file)| sum.saturating_add(file.bytes))
    }
}

impl PartialEq for SharedFiles {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

fn refused(message: String) -> Error {
    Error::new(Code::FailedPrecondition, message).with_hint("The next checkpoint will be based on the existing files.")
}
