//! Which data directory each JobManager of the cluster has. One that comes back with an empty one has forgotten how it voted and what
//! it acknowledged, and could help to undo what was committed: whoever remembers it refuses it.
//!
//! A founder that comes late, but for the first time, has promised nothing and is welcome. So founding a cluster asks
//! nobody and waits for nobody. One whose directory has seen an election belongs to a group: it goes on, whatever a
//! JobManager remembers that was forgotten when the cluster was founded anew. The two leave each other alone. Only the
//! election of one that founds a cluster alone proves nothing: it is in doubt until somebody knows its directory, or it is
//! started again.
//!
//! One that has joined is forgotten when it leaves the group: whoever joins under its number has to catch up before it votes.
//! A founder is not: with an empty directory it would take itself for a member, as it was.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::watch;
use weir_replication::{NodeId, Status};
use weir_types::{Code, Error, Result};

/// Founders that are remembered.
const FOUNDERS_MAX: usize = 64;

/// Names of directories by member.
pub(crate) type Directories = BTreeMap<u64, String>;

/// What the names of directories begin with whose JobManagers have not founded the cluster.
const JOINED: &str = "joined-";

/// A JobManager by its number, and how it comes to its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// It founds it, alone.
    FoundsAlone(u64),
    /// It founds it with others.
    Founds(u64),
    /// It is added to it.
    Joins(u64),
}

impl Origin {
    fn number(self) -> u64 {
        let (Origin::FoundsAlone(number) | Origin::Founds(number) | Origin::Joins(number)) = self;
        number
    }
}

/// The directories; clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Founders {
    /// This member.
    me: Option<u64>,
    path: Arc<PathBuf>,
    known: Arc<watch::Sender<Directories>>,
    /// Names of directories whose members have left: others may not have heard of that yet.
    left: Arc<Mutex<BTreeSet<String>>>,
    refused: Arc<watch::Sender<Option<Error>>>,
    /// It has just founded a cluster alone, and nobody has said yet that this is its directory.
    in_doubt: Arc<AtomicBool>,
}

impl Founders {
    /// Reads what is remembered in a directory; that of `me` gets a name if it has none.
    ///
    /// # Errors
    /// `IO` or `CORRUPT`, naming the file.
    pub(crate) fn open(directory: &Path, me: Option<Origin>) -> Result<Self> {
        let path = directory.join("founders.json");
        let known: Directories = match std::fs::read(&path) {
            Ok(text) => serde_json::from_slice(&text).map_err(|error| {
                Error::new(Code::Corrupt, format!("{} is damaged", path.display())).with_detail(error.to_string())
            })?,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Directories::new(),
            Err(error) => return Err(Error::io(format!("could not read {}", path.display()), &error)),
        };
        let name = uuid::Uuid::new_v4().simple();
        let name = if matches!(me, Some(Origin::Joins(_))) { format!("{JOINED}{name}") } else { name.to_string() };
        let in_doubt = matches!(me, Some(Origin::FoundsAlone(me)) if !known.contains_key(&me));
        let founders = Self {
            me: me.map(Origin::number),
            path: Arc::new(path),
            known: Arc::new(watch::Sender::new(known)),
            left: Arc::default(),
            refused: Arc::new(watch::Sender::new(None)),
            in_doubt: Arc::new(AtomicBool::new(in_doubt)),
        };
        founders.remember(&founders.me.into_iter().map(|me| (me, name.clone())).collect(), |_| Ok(()))?;
        Ok(founders)
    }

    /// All that are known, to be told to others.
    pub(crate) fn known(&self) -> watch::Receiver<Directories> {
        self.known.subscribe()
    }

    /// Takes what a member says of its own directory, and of others. Nothing else that it says counts before this has
    /// succeeded, and nothing of this if it has not.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if it had another one; `UNAVAILABLE` if this member had; `IO`.
    pub(crate) fn admit(&self, from: u64, said: &Directories) -> Result<()> {
        if let Some(own) = said.get(&from) {
            // It may have been added again with the directory that it had.
            self.left().remove(own);
        }
        self.remember(said, |known| {
            let differs =
                |member: &u64| known.get(member).zip(said.get(member)).is_some_and(|(known, said)| known != said);
            if let Some(me) = self.me.filter(differs) {
                self.refuse(me, from);
                return Err(Error::unavailable(format!("the data directory of JobManager {me} has changed")));
            }
            if differs(&from) { Err(lost(from, "others know")) } else { Ok(()) }
        })?;
        if self.me.is_some_and(|me| said.contains_key(&me)) {
            self.in_doubt.store(false, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Forgets those that had joined as they leave the group, until its member here ends.
    pub(crate) async fn follow(self, mut status: watch::Receiver<Status>) {
        let mut before: BTreeSet<u64> = self.known.borrow().keys().copied().collect();
        loop {
            let members: BTreeSet<u64> = status.borrow_and_update().members.iter().copied().map(NodeId::get).collect();
            // One that waits to be added knows nobody.
            if !members.is_empty() {
                before.difference(&members).for_each(|member| self.forget(*member));
                before = members;
            }
            if status.changed().await.is_err() {
                return;
            }
        }
    }

    fn forget(&self, member: u64) {
        self.known.send_if_modified(|known| {
            let mut next = known.clone();
            let Some(name) = next.remove(&member).filter(|name| name.starts_with(JOINED) && self.me != Some(member))
            else {
                return false;
            };
            self.left().insert(name);
            if let Err(error) = self.write(&next) {
                tracing::warn!(%error, member, "could not remove the directory record of a former member");
            }
            *known = next;
            true
        });
    }

    fn left(&self) -> std::sync::MutexGuard<'_, BTreeSet<String>> {
        self.left.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Member `by` remembers this one, `me`, with another directory.
    pub(crate) fn refuse(&self, me: u64, by: u64) {
        self.refused.send_replace(Some(lost(me, &format!("JobManager {by} knows"))));
    }

    /// Returns once another member remembers this one with another directory while this one `is_new` or in doubt, with what to
    /// tell the user.
    pub(crate) async fn refused(&self, is_new: impl Fn() -> bool) -> Error {
        let mut refused = self.refused.subscribe();
        let error = refused.wait_for(Option::is_some).await.ok().and_then(|error| error.clone());
        match error {
            Some(error) if self.in_doubt.load(Ordering::Relaxed) => {
                // Started again, it is in doubt again. If the file stays, it goes on with a cluster that nobody else is in.
                self.known.send_if_modified(|_| {
                    let _gone = std::fs::remove_file(&*self.path);
                    false
                });
                return error;
            }
            Some(error) if is_new() => return error,
            Some(error) => tracing::error!(%error, "continuing without that JobManager: this one belongs to a group"),
            None => {}
        }
        std::future::pending().await
    }

    /// Keeps what is new, durably, if what is known `admits` it; what is known already stays.
    fn remember(&self, said: &Directories, admits: impl FnOnce(&Directories) -> Result<()>) -> Result<()> {
        let mut kept = Ok(());
        self.known.send_if_modified(|known| {
            let mut next = said.clone();
            next.retain(|_, name| !self.left().contains(name));
            next.extend(known.clone());
            let is_new = next.len() > known.len() && next.len() <= FOUNDERS_MAX;
            kept = admits(known);
            let changes = is_new && kept.is_ok() && !self.is_given_up();
            if changes {
                kept = self.write(&next);
            }
            let changes = changes && kept.is_ok();
            if changes {
                *known = next;
            }
            changes
        });
        kept
    }

    /// It was refused in doubt: its directory's name is forgotten, whatever others still say.
    fn is_given_up(&self) -> bool {
        self.refused.borrow().is_some() && self.in_doubt.load(Ordering::Relaxed)
    }

    fn write(&self, known: &Directories) -> Result<()> {
        serde_json::to_vec(known)
            .map_err(std::io::Error::other)
            .and_then(|text| weir_durable::replace_file(&self.path, &text))
            .map_err(|error| Error::io(format!("could not write {}", self.path.display()), &error))
    }
}

fn lost(member: u64, who: &str) -> Error {
    Error::new(Code::FailedPrecondition, format!("JobManager {member} has lost its data directory"))
        .with_detail(format!(
            "{who} it by a different directory, which holds its votes and the log entries that it acknowledged"
        ))
        .with_hint(format!(
            "Restore that directory; or remove the member with `weir cluster members remove {member}`, and add \
             one with a new number. To start the cluster from scratch, empty the data directories of all its \
             JobManagers."
        ))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_founder_is_known_by_its_first_directory_also_to_those_who_were_told() {
        let [first, second, emptied] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let told = |founders: &Founders| founders.known.borrow().clone();
        let named = told(&Founders::open(first.path(), Some(Origin::Founds(1))).unwrap());
        let founder = Founders::open(first.path(), Some(Origin::Founds(1))).unwrap();
        assert_eq!(told(&founder), named);

        Founders::open(second.path(), None).unwrap().admit(3, &named).unwrap();
        let other = Founders::open(second.path(), None).unwrap();
        other.admit(1, &named).unwrap();
        let wiped = Founders::open(emptied.path(), Some(Origin::Founds(1))).unwrap();
        assert_eq!(other.admit(1, &told(&wiped)).unwrap_err().code, Code::FailedPrecondition);
        assert_eq!(told(&other), named);
        assert!(other.refused.borrow().is_none());

        assert_eq!(wiped.admit(2, &named).unwrap_err().code, Code::Unavailable);
        assert!(wiped.refused.borrow().is_some());
        founder.admit(2, &named).unwrap();
        assert!(founder.refused.borrow().is_none());
    }

    #[tokio::test]
    async fn who_was_forgotten_when_the_cluster_was_founded_anew_stops_nobody_and_leaves_no_trace() {
        let directories = [(); 4].map(|()| tempfile::tempdir().unwrap());
        let [forgotten, first, second, third] = directories.each_ref().map(tempfile::TempDir::path);
        let told = |founders: &Founders| founders.known.borrow().clone();
        let old = Directories::from([1, 2, 3].map(|member| (member, format!("old-{member}"))));
        Founders::open(forgotten, None).unwrap().admit(1, &old).unwrap();
        let forgotten = Founders::open(forgotten, Some(Origin::Founds(3))).unwrap();
        assert_eq!(told(&forgotten), old);

        let anew = Founders::open(first, Some(Origin::Founds(1))).unwrap();
        assert_eq!(anew.admit(3, &old).unwrap_err().code, Code::Unavailable);
        let has_led = tokio::time::timeout(Duration::ZERO, anew.refused(|| false)).await;
        assert!(has_led.is_err(), "it goes on");
        let hint = anew.refused(|| true).await.hint.unwrap();
        assert!(hint.ends_with("empty the data directories of all its JobManagers."), "{hint}");

        // The others are new to it all the same, also after a restart.
        let anew = Founders::open(first, Some(Origin::Founds(1))).unwrap();
        for (member, directory) in [(2, second), (3, third)] {
            anew.admit(member, &told(&Founders::open(directory, Some(Origin::Founds(member))).unwrap())).unwrap();
        }
        assert_eq!(forgotten.admit(1, &told(&anew)).unwrap_err().code, Code::Unavailable);
    }

    #[tokio::test]
    async fn one_that_founds_a_cluster_alone_ends_if_others_know_its_number_with_another_directory() {
        let [first, emptied, other] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let told = |founders: &Founders| founders.known.borrow().clone();
        let open =
            |directory: &tempfile::TempDir| Founders::open(directory.path(), Some(Origin::FoundsAlone(1))).unwrap();
        let other = Founders::open(other.path(), Some(Origin::Joins(2))).unwrap();
        let known = open(&first);
        other.admit(1, &told(&known)).unwrap();
        // However often it is started, whether it has elected itself by then, and whatever it hears on its way out.
        for is_new in [true, false, true, false] {
            let wiped = open(&emptied);
            assert_eq!(wiped.admit(2, &told(&other)).unwrap_err().code, Code::Unavailable);
            assert_eq!(wiped.refused(|| is_new).await.message, "JobManager 1 has lost its data directory");
            wiped.admit(3, &Directories::from([(3, "third".to_owned())])).unwrap();
        }

        // Once others have said that they know its directory, nobody stops it who remembers an older cluster.
        known.admit(2, &told(&other)).unwrap();
        known.admit(9, &Directories::from([(1, "older".to_owned())])).unwrap_err();
        assert!(tokio::time::timeout(Duration::ZERO, known.refused(|| false)).await.is_err());
    }

    #[test]
    fn one_that_has_joined_is_refused_with_an_empty_directory_until_it_has_left() {
        let directories = [(); 5].map(|()| tempfile::tempdir().unwrap());
        let [first, second, joined, emptied, founder] = directories.each_ref().map(tempfile::TempDir::path);
        let told = |founders: &Founders| founders.known.borrow().clone();
        let joins = |directory, member| Founders::open(directory, Some(Origin::Joins(member))).unwrap();
        let first = Founders::open(first, Some(Origin::FoundsAlone(1))).unwrap();
        let second = joins(second, 2);
        let joined = joins(joined, 3);
        let emptied = joins(emptied, 3);
        for member in [&first, &second] {
            member.admit(3, &told(&joined)).unwrap();
            assert_eq!(member.admit(3, &told(&emptied)).unwrap_err().code, Code::FailedPrecondition);
        }
        first.forget(3);
        // Another one has not heard of it yet.
        first.admit(2, &told(&second)).unwrap();
        first.admit(3, &told(&emptied)).unwrap();
        assert_eq!(first.admit(3, &told(&joined)).unwrap_err().code, Code::FailedPrecondition);

        let founder = Founders::open(founder, Some(Origin::Founds(4))).unwrap();
        first.admit(4, &told(&founder)).unwrap();
        first.forget(4);
        assert_eq!(told(&first).get(&4), told(&founder).get(&4), "it would take itself for a member");
    }
}
