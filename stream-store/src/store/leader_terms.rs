//! Fences stale leaders: for each cluster, the store accepts commands only from the highest term that it has seen.
//!
//! Guarantee: once a command has been answered, no command of a lower term of that cluster takes effect, even one that
//! was in flight. The first command of a higher term waits for the in-flight commands, and runs only after its term is
//! durable. Commands without a term are not checked here, because readers and writers are fenced by their epochs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedRwLockReadGuard, RwLock};
use weir_types::ids::{ClusterId, Term};
use weir_types::{Code, Error, Result};

use super::blocking;
use crate::disk::{from_json, read_file, replace_file};

const VERSION: u32 = 1;
/// The maximum number of clusters that can share a store.
const CLUSTERS_MAX: usize = 1024;

/// The highest term of each cluster.
type Highest = BTreeMap<String, u64>;

#[derive(Serialize, Deserialize)]
struct TermsFile {
    version: u32,
    clusters: Highest,
}

/// The durable record of each cluster's highest term.
#[derive(Debug)]
pub(crate) struct Terms {
    path: PathBuf,
    highest: Arc<RwLock<Highest>>,
}

/// A guard that is held while a command runs, and blocks higher terms until it is dropped.
#[derive(Debug)]
pub(crate) struct Admitted {
    _held: OwnedRwLockReadGuard<Highest>,
}

impl Terms {
    /// Loads the saved terms.
    ///
    /// # Errors
    /// `IO`, or `CORRUPT` with the name of the file.
    pub(crate) fn open(dir: &Path) -> Result<Self> {
        let path = dir.join("terms.json");
        let clusters = match read_file(&path)? {
            None => Highest::new(),
            Some(bytes) => {
                let TermsFile { version, clusters } = from_json(&path, &bytes)?;
                if version != VERSION {
                    let message = format!("{} has a version unknown to this build", path.display());
                    return Err(Error::new(Code::Corrupt, message));
                }
                clusters
            }
        };
        Ok(Self { path, highest: Arc::new(RwLock::new(clusters)) })
    }

    /// Admits a command from the leader of `cluster` in `term`.
    ///
    /// # Errors
    /// `FENCED` if a higher term has been seen, `RESOURCE_EXHAUSTED` if the limit on clusters is reached, or `IO`.
    pub(crate) async fn admit(&self, cluster: &ClusterId, term: Term) -> Result<Admitted> {
        loop {
            let highest = Arc::clone(&self.highest).read_owned().await;
            match highest.get(cluster.as_str()).copied() {
                Some(known) if term.0 < known => {
                    return Err(Error::fenced(format!("term {term} of cluster {cluster} has been superseded"))
                        .with_detail(format!("a leader of term {known} has since sent commands")));
                }
                Some(known) if term.0 == known => return Ok(Admitted { _held: highest }),
                _ => {}
            }
            drop(highest);
            self.raise(cluster, term).await?;
        }
    }

    #[cfg(test)]
    pub(crate) fn has_commands_under_way(&self) -> bool {
        self.highest.try_write().is_err()
    }

    async fn raise(&self, cluster: &ClusterId, term: Term) -> Result<()> {
        // The write lock waits for the in-flight commands of lower terms.
        let mut highest = Arc::clone(&self.highest).write_owned().await;
        let known = highest.get(cluster.as_str()).copied();
        if known.is_some_and(|known| term.0 <= known) {
            return Ok(());
        }
        if known.is_none() && highest.len() >= CLUSTERS_MAX {
            return Err(Error::new(
                Code::ResourceExhausted,
                format!("this store has reached the limit of {CLUSTERS_MAX} clusters"),
            )
            .with_hint(
                "Stop the store and delete terms.json in its data directory; active clusters register again \
                     automatically.",
            ));
        }
        let mut clusters = highest.clone();
        clusters.insert(cluster.as_str().to_owned(), term.0);
        let path = self.path.clone();
        // The task owns the lock, so the write completes without a concurrent writer even if the caller is cancelled.
        blocking(move || {
            let file = TermsFile { version: VERSION, clusters };
            let bytes = serde_json::to_vec(&file)
                .map_err(|error| Error::internal("terms could not be encoded").with_detail(error.to_string()))?;
            replace_file(&path, &bytes)?;
            *highest = file.clusters;
            Ok(())
        })
        .await?;
        tracing::info!(%cluster, %term, "a leader has taken over");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn cluster(name: &str) -> ClusterId {
        ClusterId::new(name).unwrap()
    }

    #[tokio::test]
    async fn a_lower_term_is_refused_also_after_a_restart_and_clusters_do_not_touch_each_other() {
        let dir = tempfile::tempdir().unwrap();
        let ours = cluster("ours");
        let theirs = cluster("theirs");
        let terms = Terms::open(dir.path()).unwrap();
        terms.admit(&ours, Term(3)).await.unwrap();
        terms.admit(&ours, Term(5)).await.unwrap();
        terms.admit(&theirs, Term(1)).await.unwrap();
        for terms in [terms, Terms::open(dir.path()).unwrap()] {
            assert_eq!(terms.admit(&ours, Term(4)).await.unwrap_err().code, Code::Fenced);
            terms.admit(&ours, Term(5)).await.unwrap();
            terms.admit(&theirs, Term(1)).await.unwrap();
        }
        std::fs::write(dir.path().join("terms.json"), "{").unwrap();
        assert_eq!(Terms::open(dir.path()).unwrap_err().code, Code::Corrupt);
    }

    #[tokio::test]
    async fn a_higher_term_waits_for_commands_under_way() {
        let dir = tempfile::tempdir().unwrap();
        let terms = Arc::new(Terms::open(dir.path()).unwrap());
        let ours = cluster("ours");
        let under_way = terms.admit(&ours, Term(1)).await.unwrap();
        let later = tokio::spawn({
            let terms = Arc::clone(&terms);
            let ours = ours.clone();
            async move { terms.admit(&ours, Term(2)).await.map(drop) }
        });
        tokio::task::yield_now().await;
        assert!(!later.is_finished());
        drop(under_way);
        later.await.unwrap().unwrap();
        assert_eq!(terms.admit(&ours, Term(1)).await.unwrap_err().code, Code::Fenced);
    }

    #[tokio::test]
    async fn term_takes_effect_even_if_its_leader_disconnects_during_the_write() {
        let dir = tempfile::tempdir().unwrap();
        let terms = Terms::open(dir.path()).unwrap();
        let ours = cluster("ours");
        drop(terms.admit(&ours, Term(5)).now_or_never());
        assert_eq!(terms.admit(&ours, Term(4)).await.unwrap_err().code, Code::Fenced);
    }

    #[tokio::test]
    async fn the_number_of_clusters_is_bounded() {
        let dir = tempfile::tempdir().unwrap();
        let clusters = (0..CLUSTERS_MAX).map(|number| (format!("c{number}"), 1)).collect();
        let file = TermsFile { version: VERSION, clusters };
        std::fs::write(dir.path().join("terms.json"), serde_json::to_vec(&file).unwrap()).unwrap();
        let terms = Terms::open(dir.path()).unwrap();
        assert_eq!(terms.admit(&cluster("new"), Term(1)).await.unwrap_err().code, Code::ResourceExhausted);
        terms.admit(&cluster("c7"), Term(2)).await.unwrap();
    }
}
