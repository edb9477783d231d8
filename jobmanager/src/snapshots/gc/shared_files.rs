//! Finds unreferenced shared files and permanently empty directories among the jobs' checkpoint directories. Only the
//! listing does I/O.

use std::collections::{BTreeMap, BTreeSet};

use weir_coordination::metadata::State;
use weir_state::store::{SHARED_DIRECTORY, upload_target};
use weir_types::Result;
use weir_types::ids::{JobId, SnapshotId};
use weir_types::location::Location;
use weir_types::snapshot::{SnapshotState, shared_file_writer};

use super::directories::{directories, files};
use super::judge::Garbage;
use crate::snapshots::undo_logs;

/// The directory of one job's checkpoints.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct JobDirectory {
    pub(super) job: JobId,
    pub(super) path: Location,
    /// The files that checkpoints share.
    pub(super) shared: Vec<String>,
    /// Whether the directory is local and contains nothing except the directory of shared files.
    pub(super) bare: bool,
}

/// The shared files that the metadata references.
#[derive(Debug, Default)]
pub(super) struct KnownShared {
    /// The shared files of each job, including those that are about to be deleted.
    pub(super) files: BTreeMap<JobId, BTreeSet<String>>,
    /// The queued and in-progress snapshots, whose files are not known yet.
    pub(super) in_flight: BTreeSet<SnapshotId>,
    /// The jobs whose undo logs are obsolete.
    pub(super) obsolete_undo_logs: BTreeSet<JobId>,
}

impl KnownShared {
    pub(super) fn of(state: &State) -> Self {
        let mut files: BTreeMap<JobId, BTreeSet<String>> = BTreeMap::new();
        for (job, name, _) in state.shared.iter() {
            files.entry(job.clone()).or_default().insert(name.to_owned());
        }
        let under_way =
            state.snapshots.values().filter(|e| matches!(e.state, SnapshotState::Queued | SnapshotState::InProgress));
        let in_flight = under_way.map(|entry| entry.id.clone()).collect();
        Self { files, in_flight, obsolete_undo_logs: undo_logs::obsolete(state) }
    }

    fn is_named(&self, job: &JobId, name: &str) -> bool {
        if undo_logs::is_undo_file(name) {
            return !self.obsolete_undo_logs.contains(job);
        }
        self.files.get(job).is_some_and(|files| files.contains(name))
            || shared_file_writer(name).is_none_or(|writer| self.in_flight.iter().any(|it| it.as_str() == writer))
    }
}

/// Lists the job directories `<root>/<job>`. A missing root is treated as empty.
pub(super) fn job_directories(root: &Location) -> Result<Vec<JobDirectory>> {
    let mut found = Vec::new();
    for (job, path) in directories(root)? {
        let Ok(job) = JobId::new(job) else { continue };
        let bare = path.is_local()
            && files(&path)?.is_empty()
            && directories(&path)?.iter().all(|(name, _)| name == SHARED_DIRECTORY);
        found.push(JobDirectory { job, shared: files(&path.join(SHARED_DIRECTORY))?, path, bare });
    }
    Ok(found)
}

/// Returns the garbage in the job directories. `jobs` maps each job to whether it has ended.
pub(super) fn strays(found: &[JobDirectory], known: &KnownShared, jobs: &BTreeMap<JobId, bool>) -> Vec<Garbage> {
    let mut garbage = Vec::new();
    for JobDirectory { job, path, shared, bare } in found {
        let Some(ended) = jobs.get(job) else { continue };
        let strays = shared.iter().filter(|name| !known.is_named(job, upload_target(name)));
        garbage.extend(strays.map(|name| Garbage::Shared(path.clone(), name.clone())));
        if *ended && *bare && shared.is_empty() {
            garbage.push(Garbage::Empty(path.clone()));
        }
    }
    garbage
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_files_are_garbage_unless_referenced_or_their_snapshot_is_in_flight() {
        let root = tempfile::tempdir().unwrap();
        let job = |name: &str| JobId::new(name).unwrap();
        let shared = root.path().join("a/shared");
        std::fs::create_dir_all(&shared).unwrap();
        for name in [
            "chk-a-1+kept",
            "chk-a-1+stray",
            "chk-a-2+new",
            "chk-a-0+late",
            "notes.txt",
            ".chk-a-2+big.upload",
            ".chk-a-0+big.upload",
        ] {
            std::fs::write(shared.join(name), "").unwrap();
        }
        for empty in ["b/shared", "c/shared", "d"] {
            std::fs::create_dir_all(root.path().join(empty)).unwrap();
        }
        std::fs::create_dir(root.path().join("c/chk-c-1")).unwrap();
        std::fs::create_dir_all(root.path().join("stranger/shared")).unwrap();
        std::fs::write(root.path().join("stranger/shared/chk-s-1+x"), "").unwrap();
        let known = KnownShared {
            files: [(job("a"), BTreeSet::from(["chk-a-1+kept".to_owned()]))].into(),
            in_flight: [SnapshotId::new("chk-a-2").unwrap()].into(),
            ..KnownShared::default()
        };
        let jobs = [("a", false), ("b", true), ("c", true), ("d", true)].map(|(name, ended)| (job(name), ended)).into();
        let stray = |name: &str| Garbage::Shared(root.path().join("a").into(), name.to_owned());
        let mut found = strays(&job_directories(&root.path().into()).unwrap(), &known, &jobs);
        found.sort_by_key(ToString::to_string);
        let empty = |name: &str| Garbage::Empty(root.path().join(name).into());
        assert_eq!(
            found,
            [stray(".chk-a-0+big.upload"), stray("chk-a-0+late"), stray("chk-a-1+stray"), empty("b"), empty("d")]
        );
    }
}
