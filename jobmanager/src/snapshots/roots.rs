//! The root directories of snapshots. A root is recognised by its marker, an empty file named after the cluster.
//!
//! Invariant: a file under a root counts as missing only while the root has its marker. Otherwise an unmounted volume
//! would look as if all snapshots had been deleted.

use weir_coordination::metadata::{Command, State};
use weir_raft_log::Node;
use weir_state::open_directory;
use weir_types::ids::ClusterId;
use weir_types::location::Location;
use weir_types::{Code, Error, Result};

use crate::cluster::metadata::{Machine, propose};
use crate::snapshots::storage::{blocking, probe};

/// The snapshot root directories of a cluster.
#[derive(Clone, Debug)]
pub(crate) struct Roots(Vec<Root>);

#[derive(Clone, Debug)]
struct Root {
    location: Location,
    /// The name of the marker file, which proves that this is the directory that the cluster has used.
    mark: String,
    used: Used,
}

/// How the cluster has used a root.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Used {
    /// No snapshot has ever completed under the root.
    Never,
    /// An older build has completed snapshots under the root. It has no marker until the next snapshot, but it is not
    /// empty.
    ByOlderBuild,
    /// The root has the marker and completed snapshots.
    Marked,
    /// The root was marked, but has no completed snapshots left. Deleting it therefore does not block new snapshots.
    Before,
}

impl Roots {
    /// Returns the roots that the cluster has used, together with the configured ones.
    pub(crate) fn of(state: &State, configured: [&str; 2]) -> Self {
        let mark = mark_of(state);
        let root = |path: &str, marked| {
            let used = match (marked, state.snapshots.has_complete_below(path)) {
                (true, true) => Used::Marked,
                (true, false) => Used::Before,
                (false, true) => Used::ByOlderBuild,
                (false, false) => Used::Never,
            };
            Some(Root { location: path.parse().ok()?, mark: mark.clone(), used })
        };
        let marked = state.roots.iter().map(|path| root(path, true));
        let others = configured.into_iter().filter(|path| !state.roots.contains(*path)).map(|path| root(path, false));
        Self(marked.chain(others).flatten().collect())
    }

    /// Runs I/O on a snapshot's directory, and checks before and after that its root is mounted.
    ///
    /// # Errors
    /// `UNAVAILABLE` if the root is not mounted, in which case the result of `work` is meaningless.
    pub(crate) async fn within<T, E: From<Error>>(
        &self,
        directory: &str,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        self.check(directory).await?;
        let done = work.await;
        // A bucket cannot be unmounted, so a success needs no second round trip.
        if done.is_err() || self.above(directory).is_some_and(|root| root.location.is_local()) {
            self.check(directory).await?;
        }
        done
    }

    /// Writes the marker in the root of a snapshot that is about to complete, if the snapshot is the first one there.
    /// The log records the root as marked before the snapshot completes.
    ///
    /// # Errors
    /// `UNAVAILABLE` as for [`Roots::check_usable`], or another error if the root cannot be marked.
    pub(crate) async fn take_into_use(&self, node: &Node<Machine>, directory: &str) -> Result<()> {
        self.check_usable(directory).await?;
        let Some(root) = self.above(directory).filter(|root| root.used != Used::Marked).cloned() else { return Ok(()) };
        let command = Command::UseRoot { root: root.location.to_string() };
        blocking(move || root.mark()).await?;
        propose(node, &command).await??;
        Ok(())
    }

    /// Checks that a snapshot may be written under the root of `directory`.
    ///
    /// # Errors
    /// `UNAVAILABLE` if the root has completed snapshots but is not mounted.
    pub(crate) async fn check_usable(&self, directory: &str) -> Result<()> {
        match self.above(directory) {
            Some(Root { used: Used::Before, .. }) => Ok(()),
            _ => self.check(directory).await,
        }
    }

    async fn check(&self, directory: &str) -> Result<()> {
        let Some(root) = self.above(directory).cloned() else { return Ok(()) };
        blocking(move || root.check()).await
    }

    /// Returns the innermost root that contains `directory`. This process may lack write access to the outer ones.
    fn above(&self, directory: &str) -> Option<&Root> {
        let directory = Location::parse(directory).ok()?;
        std::iter::successors(Some(directory), Location::parent)
            .find_map(|above| self.0.iter().rfind(|root| root.location == above))
    }
}

/// Probes the configured roots at start-up. An outage does not prevent the start, because a bucket is also probed before
/// its first manifest is written.
///
/// # Errors
/// If a bucket does not exist, rejects the credentials, or lacks conditional writes.
pub(crate) async fn probe_configured((checkpoints, savepoints): (String, String)) -> Result<()> {
    let probed = async {
        probe(&checkpoints).await?;
        probe(&savepoints).await
    };
    match probed.await {
        Err(error) if error.code == Code::Unavailable => {
            tracing::warn!(%error, "the snapshot storage does not respond: snapshots fail until it does");
            Ok(())
        }
        probed => probed,
    }
}

/// Returns the name of the marker file that identifies a directory as this cluster's.
pub(crate) fn mark_of(state: &State) -> String {
    format!(".weir-{}", state.cluster.as_ref().map_or("", ClusterId::as_str))
}

impl Root {
    fn check(&self) -> Result<()> {
        let directory = open_directory(&self.location);
        let holds_snapshots = || directory.directories().is_ok_and(|directories| !directories.is_empty());
        let is_there = match self.used {
            Used::Never => true,
            Used::ByOlderBuild => holds_snapshots(),
            Used::Marked | Used::Before => directory.is_marked(&self.mark)?,
        };
        if is_there {
            return Ok(());
        }
        if !self.location.is_local() {
            return Err(Error::unavailable(format!("the snapshots of this cluster are not in {}", self.location))
                .with_detail(format!("{} does not exist", directory.describe(&self.mark)))
                .with_hint("Check the endpoint. If the snapshots are permanently lost, create that object to confirm the loss."));
        }
        Err(Error::unavailable(format!("the snapshot storage is not mounted at {}", self.location))
            .with_detail(format!("{} does not exist", directory.describe(&self.mark)))
            .with_hint("Mount it. If its contents are permanently lost, create that file (empty) to confirm the loss."))
    }

    fn mark(&self) -> Result<()> {
        open_directory(&self.location).mark(&self.mark)
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use weir_coordination::checkpoint::Contents;
    use weir_coordination::metadata::{Completion, Import, Origin};
    use weir_types::ids::{BarrierId, JobId, Nonce, Parallelism, SnapshotId};
    use weir_types::snapshot::Annotations;
    use weir_types::time::Millis;

    use super::*;

    fn apply(state: &mut State, command: Command) {
        state.apply(Millis(1), command).unwrap();
    }

    #[tokio::test]
    async fn empty_mount_point_does_not_imply_that_snapshots_are_lost() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().to_str().unwrap();
        let mut state = State::default();
        apply(&mut state, Command::Found { cluster: ClusterId::new("c").unwrap(), defaults: Box::default() });
        let below = format!("{path}/savepoint-1");
        let look = async |state: &State, directory: &str| {
            let roots = Roots::of(state, [path, "/elsewhere"]);
            let found = roots.within(directory, async { Ok::<_, Error>("nothing") }).await;
            found.map_err(|error| error.code)
        };
        assert_eq!(look(&state, &below).await, Ok("nothing"), "nothing was ever there");
        apply(&mut state, Command::UseRoot { root: path.to_owned() });
        assert_eq!(look(&state, &below).await, Err(Code::Unavailable));
        assert_eq!(look(&state, "/mine/savepoint-1").await, Ok("nothing"), "a place that a user has chosen");
        File::create(root.path().join(".weir-other")).unwrap();
        assert_eq!(look(&state, &below).await, Err(Code::Unavailable), "another cluster's mark");
        File::create(root.path().join(".weir-c")).unwrap();
        assert_eq!(look(&state, &below).await, Ok("nothing"));
    }

    #[test]
    fn the_nearest_directory_counts() {
        let roots = Roots::of(&State::default(), ["/data/checkpoints", "/data"]);
        let above = |directory| roots.above(directory).and_then(|root| root.location.as_local()?.to_str());
        assert_eq!(above("/data/checkpoints/job/chk-1"), Some("/data/checkpoints"));
        assert_eq!(above("/data/savepoint-1"), Some("/data"));
        assert_eq!(above("/elsewhere/savepoint-1"), None);
    }

    #[tokio::test]
    async fn root_of_an_older_build_counts_as_mounted_unless_empty() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().to_str().unwrap();
        let snapshot = SnapshotId::new("sp-a-1").unwrap();
        let nonce = Nonce("n".to_owned());
        let directory = format!("{path}/savepoint-a-1");
        let job = JobId::new("a").unwrap();
        let taken_at = Millis(0);
        let cluster = ClusterId::new("far").unwrap();
        let origin =
            Origin { cluster, snapshot: snapshot.clone(), job: job.clone(), taken_at, directory: String::new() };
        let import = Import {
            request: None,
            snapshot: snapshot.clone(),
            job,
            job_name: "clicks".to_owned(),
            owner: String::new(),
            namespace: String::new(),
            annotations: Annotations::default(),
            barrier: BarrierId(1),
            nonce: nonce.clone(),
            directory: directory.clone(),
            deadline: Millis(9),
            parallelism: Parallelism::ONE,
            plan_hash: String::new(),
            bytes: 1,
            origin,
        };
        let mut state = State::default();
        apply(&mut state, Command::Import(Box::new(import)));
        let roots = |state: &State| Roots::of(state, [path, "/elsewhere"]);
        assert!(roots(&state).check(&directory).await.is_ok(), "nothing is complete yet");
        let completion = Completion::new(snapshot, nonce, Contents::default());
        apply(&mut state, Command::Complete(Box::new(completion)));
        let missing = roots(&state).check(&directory).await.unwrap_err();
        assert_eq!((missing.code, missing.facts), (Code::Unavailable, None), "also a job that runs may fail with it");
        fs::create_dir(&directory).unwrap();
        assert!(roots(&state).check(&directory).await.is_ok());
    }
}
