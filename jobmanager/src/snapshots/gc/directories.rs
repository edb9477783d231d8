//! Lists, inspects and removes snapshot directories. All functions do blocking I/O.

use std::time::{Duration, SystemTime};

use weir_coordination::metadata::SnapshotEntry;
use weir_state::manifest::{delete_snapshot, read_manifest};
use weir_state::open_directory;
use weir_state::store::{Kind, Usage};
use weir_types::ids::{ClusterId, JobId, SnapshotId};
use weir_types::location::Location;
use weir_types::{Code, Result};

use crate::snapshots::storage::{remove_if_empty, valid_manifest};

/// The result of inspecting a snapshot directory.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Look {
    /// The total size of the files.
    pub(super) bytes: u64,
    /// The time since the last modification in the directory.
    pub(super) unchanged: Duration,
    /// The reason why this cluster must not delete the directory despite its name, if any.
    pub(super) foreign: Option<String>,
}

/// Lists the checkpoint directories `<root>/<job>/<snapshot>`. A missing root is treated as empty.
pub(super) fn checkpoints_below(root: &Location) -> Result<Vec<(JobId, SnapshotId, Location)>> {
    let mut found = Vec::new();
    for (job, path) in directories(root)? {
        let Ok(job) = JobId::new(job) else { continue };
        for (checkpoint, path) in directories(&path)? {
            if let Ok(snapshot) = SnapshotId::new(checkpoint) {
                found.push((job.clone(), snapshot, path));
            }
        }
    }
    Ok(found)
}

/// Lists the savepoint directories `<root>/savepoint-…`.
pub(super) fn savepoints_below(root: &Location) -> Result<Vec<(SnapshotId, Location)>> {
    let named = |(name, path): (String, Location)| {
        let rest = name.strip_prefix("savepoint-")?;
        SnapshotId::new(format!("sp-{rest}")).ok().map(|snapshot| (snapshot, path))
    };
    Ok(directories(root)?.into_iter().filter_map(named).collect())
}

/// Lists the subdirectories of `path`.
pub(super) fn directories(path: &Location) -> Result<Vec<(String, Location)>> {
    let names = empty_if_unreadable(open_directory(path).directories())?;
    Ok(names.into_iter().map(|name| (name.clone(), path.join(&name))).collect())
}

/// Lists the names of the regular files in `path`.
pub(super) fn files(path: &Location) -> Result<Vec<String>> {
    empty_if_unreadable(open_directory(path).list())
}

/// Treats an unreadable directory as empty, but reports the outage of a bucket.
fn empty_if_unreadable(listed: Result<Vec<String>>) -> Result<Vec<String>> {
    listed.or_else(|error| if error.code == Code::Unavailable { Err(error) } else { Ok(Vec::new()) })
}

/// Inspects a directory that is named after `snapshot`. `known` means that the name alone proves that it belongs to
/// this cluster.
///
/// # Errors
/// `NOT_FOUND` if the directory no longer exists, or `IO`.
pub(super) fn look(cluster: &ClusterId, snapshot: &SnapshotId, known: bool, path: &Location) -> Result<Look> {
    let directory = open_directory(path);
    let Usage { bytes, changed } = directory.usage()?;
    let foreign = match read_manifest(directory.as_ref()) {
        Ok(manifest) if manifest.cluster != *cluster => Some(format!("cluster {} wrote it", manifest.cluster)),
        Ok(manifest) if manifest.snapshot != *snapshot => Some(format!("it is a copy of {}", manifest.snapshot)),
        Ok(_) => None,
        Err(error) if error.code == Code::Corrupt || error.code == Code::Unsupported => Some(error.to_string()),
        Err(error) if error.code == Code::Unavailable => return Err(error),
        Err(_) if known => None,
        Err(_) => Some("it has no manifest, and its name matches no job id of this cluster".to_owned()),
    };
    let unchanged = SystemTime::now().duration_since(changed).unwrap_or_default();
    Ok(Look { bytes, unchanged, foreign })
}

/// Removes a snapshot's files and directory. For a checkpoint, also removes the job's directory if it is then empty.
/// Returns `false` if the snapshot's directory remains because it contains unrelated files.
pub(super) fn remove(path: &Location, checkpoint: bool) -> Result<bool> {
    let gone = delete_snapshot(open_directory(path).as_ref())?;
    if checkpoint {
        remove_if_empty(path.parent().as_ref());
    }
    Ok(gone)
}

/// Returns whether a failed savepoint has left a directory. A directory with a valid manifest belongs to another
/// snapshot and does not count.
pub(super) fn has_remains(entry: &SnapshotEntry) -> Result<bool> {
    let directory = open_directory(&entry.directory.parse()?);
    let is_there = directory.kind().is_ok_and(|kind| kind == Kind::Directory);
    Ok(is_there && valid_manifest(directory.as_ref())?.is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(name: &str) -> JobId {
        JobId::new(name).unwrap()
    }

    fn snapshot(name: &str) -> SnapshotId {
        SnapshotId::new(name).unwrap()
    }

    #[test]
    fn checkpoints_are_found_below_their_root() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(root.path().join("job/chk-job-1")).unwrap();
        std::fs::write(root.path().join("job/file"), "").unwrap();
        assert_eq!(
            checkpoints_below(&root.path().into()).unwrap(),
            [(job("job"), snapshot("chk-job-1"), root.path().join("job/chk-job-1").into())]
        );
        assert_eq!(checkpoints_below(&root.path().join("nothing").into()).unwrap(), []);
    }

    #[test]
    fn savepoints_are_found_by_name_and_links_are_not_followed() {
        let root = tempfile::tempdir().unwrap();
        let elsewhere = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("savepoint-job-7")).unwrap();
        std::fs::create_dir(root.path().join("mine")).unwrap();
        std::os::unix::fs::symlink(elsewhere.path(), root.path().join("savepoint-job-8")).unwrap();
        assert_eq!(
            savepoints_below(&root.path().into()).unwrap(),
            [(snapshot("sp-job-7"), root.path().join("savepoint-job-7").into())]
        );
    }

    #[test]
    fn a_directory_without_a_manifest_is_ours_only_by_its_name() {
        let root = tempfile::tempdir().unwrap();
        std::fs::write(root.path().join("a.arrow"), "12345").unwrap();
        let cluster = ClusterId::new("c").unwrap();
        let known = look(&cluster, &snapshot("sp-job-7"), true, &root.path().into()).unwrap();
        assert_eq!((known.bytes, known.foreign), (5, None));
        let unknown = look(&cluster, &snapshot("sp-job-7"), false, &root.path().into()).unwrap();
        assert!(unknown.foreign.is_some());
        let gone = look(&cluster, &snapshot("sp-job-7"), true, &root.path().join("gone").into()).unwrap_err();
        assert_eq!(gone.code, Code::NotFound);
    }
}
