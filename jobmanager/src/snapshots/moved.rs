//! Detects snapshot roots that were moved while no JobManager was running, for example together with the whole cluster
//! directory.
//!
//! Invariant: a root counts as moved only if it is gone from its old path, and a configured root has the cluster's
//! marker file and contains a snapshot of the old root. Any other missing root may simply not be mounted yet.

use std::time::Duration;

use weir_coordination::metadata::{Command, State, moved};
use weir_raft_log::Node;
use weir_state::manifest::MANIFEST;
use weir_state::{open_directory, open_store};
use weir_types::Result;
use weir_types::snapshot::SnapshotState;

use crate::cluster::metadata::{Machine, propose};
use crate::snapshots::roots::mark_of;
use crate::snapshots::storage::blocking;

/// The timeout of the check, so that unresponsive storage cannot block the JobManager.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// A root that the cluster has used but that is no longer configured.
struct Left {
    root: String,
    /// The directories of the completed snapshots under the root.
    snapshots: Vec<String>,
}

/// Records in the log which roots have moved to one of the `configured` roots.
///
/// # Errors
/// If the log entry cannot be committed.
pub(crate) async fn follow(node: &Node<Machine>, configured: [&str; 2]) -> Result<()> {
    let (left, mark) = node.read(|machine| (left(&machine.0, configured), mark_of(&machine.0)));
    if left.is_empty() {
        return Ok(());
    }
    let configured = configured.map(str::to_owned);
    let looked = blocking(move || {
        let found = left.into_iter().filter_map(|left| Some((new_place(&left, &configured, &mark)?, left.root)));
        Ok(found.collect::<Vec<_>>())
    });
    let Ok(found) = tokio::time::timeout(ANSWER_WITHIN, looked).await else {
        tracing::warn!("timed out checking whether the snapshot directories have moved");
        return Ok(());
    };
    for (to, from) in found? {
        tracing::info!(from, to, "the directory of snapshots has moved");
        propose(node, &Command::MoveRoot { from, to }).await??;
    }
    Ok(())
}

fn left(state: &State, configured: [&str; 2]) -> Vec<Left> {
    let roots = state.roots.iter().filter(|root| !configured.contains(&root.as_str()));
    let complete = || state.snapshots.values().filter(|entry| entry.state == SnapshotState::Completed);
    let below = |root: &String| {
        let snapshots = complete().filter(|entry| moved(&entry.directory, root, root).is_some());
        Left { root: root.clone(), snapshots: snapshots.map(|entry| entry.directory.clone()).collect() }
    };
    roots.map(below).filter(|left| !left.snapshots.is_empty()).collect()
}

/// Returns the configured root to which `left` was moved, if any.
fn new_place(left: &Left, configured: &[String; 2], mark: &str) -> Option<String> {
    let Left { root, snapshots } = left;
    let is_marked = |root: &str| open_directory(&root.parse()?).is_marked(mark);
    // A bucket that does not respond may still hold the snapshots.
    if is_marked(root).unwrap_or(true) {
        return None;
    }
    let holds = |to: &&String| {
        let mut there = snapshots.iter().filter_map(|directory| moved(directory, root, to));
        let is_complete = |directory: String| open_store(&directory).and_then(|found| found.open(MANIFEST)).is_ok();
        is_marked(to).unwrap_or(false) && there.any(is_complete)
    };
    configured.iter().find(holds).cloned()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    #[test]
    fn a_directory_has_moved_if_its_snapshots_are_where_the_cluster_is_configured_to_look() {
        let base = tempfile::tempdir().unwrap();
        let path = |name: &str| base.path().join(name).display().to_string();
        let configured = [path("new/checkpoints"), path("new/savepoints")];
        let left = Left { root: path("old/savepoints"), snapshots: vec![path("old/savepoints/savepoint-1")] };
        let found = || new_place(&left, &configured, ".weir-c");
        for root in &configured {
            fs::create_dir_all(root).unwrap();
            fs::write(Path::new(root).join(".weir-c"), "").unwrap();
        }
        assert_eq!(found(), None, "nothing of it is there");
        fs::create_dir(path("new/savepoints/savepoint-1")).unwrap();
        fs::write(Path::new(&path("new/savepoints/savepoint-1")).join(MANIFEST), "").unwrap();
        assert_eq!(found(), Some(path("new/savepoints")));
        fs::create_dir_all(&left.root).unwrap();
        assert_eq!(found(), Some(path("new/savepoints")), "an empty mount point");
        fs::write(Path::new(&left.root).join(".weir-c"), "").unwrap();
        assert_eq!(found(), None, "it is a copy");
    }
}
