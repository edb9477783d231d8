//! Detects JobManagers that have lost their data directories, by tracking a unique directory id for each member.
//!
//! A member that returns with an empty directory has lost its votes and acknowledgements, and could help to overwrite
//! committed entries. Any member that knows its previous directory id rejects it until its [readmission](super::readmission).
//!
//! A founder that starts late, but for the first time, has never voted and is accepted. Founding a cluster therefore
//! neither queries nor waits for other members.
//!
//! A member whose directory has seen an election belongs to a group and keeps running if it is rejected, because the
//! rejection may come from a JobManager left over from before the cluster was recreated. The two then ignore each
//! other. The exception is a sole founder, which elects itself: it is *in doubt* until another member confirms its
//! directory id or it is restarted.
//!
//! The id of a member that joined later is dropped when it leaves the group, because a new member with its number must
//! catch up before it can vote. A founder's id is kept, because with an empty directory the founder would assume that
//! it is still a member.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::watch;
use weir_raft_log::{NodeId, Status};
use weir_types::{Code, Error, Result};

/// The maximum number of directory ids that are tracked.
const FOUNDERS_MAX: usize = 64;

/// Directory ids by member number.
pub(crate) type Directories = BTreeMap<u64, String>;

/// The prefix of the directory ids of members that joined the cluster after its founding.
const JOINED: &str = "joined-";

/// The way in which a JobManager enters its cluster, with its member number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// It is the sole founder.
    FoundsAlone(u64),
    /// It is one of several founders.
    Founds(u64),
    /// It joins an existing cluster.
    Joins(u64),
}

impl Origin {
    fn number(self) -> u64 {
        let (Origin::FoundsAlone(number) | Origin::Founds(number) | Origin::Joins(number)) = self;
        number
    }
}

/// The known directory ids of the members. Clones share their state.
#[derive(Clone, Debug)]
pub(crate) struct Founders {
    /// This JobManager's member number.
    me: Option<u64>,
    path: Arc<PathBuf>,
    known: Arc<watch::Sender<Directories>>,
    /// The directory ids of members that have left. Other members may not know this yet and still report them.
    left: Arc<Mutex<BTreeSet<String>>>,
    refused: Arc<watch::Sender<Option<Error>>>,
    /// Whether this member has just founded a cluster alone and no other member has confirmed its directory id.
    in_doubt: Arc<AtomicBool>,
}

impl Founders {
    /// Loads the ids stored in `directory`, and generates one for `me` if it has none.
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

    /// Subscribes to the known directory ids, so that they can be sent to other members.
    pub(crate) fn known(&self) -> watch::Receiver<Directories> {
        self.known.subscribe()
    }

    /// Returns this member's number and directory id.
    pub(super) fn own(&self) -> Option<(u64, String)> {
        self.me.and_then(|me| Some((me, self.known.borrow().get(&me)?.clone())))
    }

    /// Sends the ids to the other members again.
    pub(super) fn announce(&self) {
        self.known.send_modify(|_| {});
    }

    /// Replaces a member's id with `ID@INDEX`. Every member prefers the id with the higher log index.
    pub(super) fn certify(&self, member: u64, id: &str, index: u64) -> Result<()> {
        self.remember(&Directories::from([(member, format!("{}@{index}", split(id).0))]), |_| Ok(()))
    }

    /// Returns whether `certificate` is a certified form of `id`.
    pub(super) fn is_certificate_of(certificate: &str, id: &str) -> bool {
        matches!(split(certificate), (directory, 1..) if directory == split(id).0)
    }

    /// Checks and records the directory ids that member `from` reports for itself and others. No other message from
    /// that member may be processed until this has succeeded. On failure, nothing is recorded.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the sender previously had another directory; `UNAVAILABLE` if this member did; `IO`.
    pub(crate) fn admit(&self, from: u64, said: &Directories) -> Result<()> {
        if let Some(own) = said.get(&from) {
            // The member may have been added again with its old directory.
            self.left().remove(own);
        }
        self.remember(said, |known| {
            // A member's own id stands if it names the same directory, or was certified later.
            let differs = |own: Option<&String>, other: Option<&String>| {
                own.zip(other)
                    .map(|(own, other)| (split(own), split(other)))
                    .is_some_and(|(own, other)| own.0 != other.0 && own.1 <= other.1)
            };
            if let Some(me) = self.me.filter(|me| differs(known.get(me), said.get(me))) {
                self.refuse(me, from);
                return Err(Error::unavailable(format!("the data directory of JobManager {me} has changed")));
            }
            if differs(said.get(&from), known.get(&from)) { Err(lost(from, "others know")) } else { Ok(()) }
        })?;
        if self.me.is_some_and(|me| said.contains_key(&me)) {
            self.in_doubt.store(false, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Drops the directory ids of non-founding members as they leave the group. Runs until the local Raft node stops.
    pub(crate) async fn follow(self, mut status: watch::Receiver<Status>) {
        let mut before: BTreeSet<u64> = self.known.borrow().keys().copied().collect();
        loop {
            let members: BTreeSet<u64> = status.borrow_and_update().members.iter().copied().map(NodeId::get).collect();
            // The member list is empty while this node is waiting to be added.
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

    /// Records that member `by` knows this member, `me`, by another directory id.
    pub(crate) fn refuse(&self, me: u64, by: u64) {
        self.refused.send_replace(Some(lost(me, &format!("JobManager {by} knows"))));
    }

    /// Waits until another member rejects this one's directory while this one `is_new` or in doubt, and returns the
    /// error for the user.
    pub(crate) async fn refused(&self, is_new: impl Fn() -> bool) -> Error {
        let mut refused = self.refused.subscribe();
        let error = refused.wait_for(Option::is_some).await.ok().and_then(|error| error.clone());
        match error {
            Some(error) if self.in_doubt.load(Ordering::Relaxed) => {
                // Delete the file, so that this member is in doubt again after a restart. Otherwise it would continue
                // as a separate single-member cluster.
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

    /// Durably adds the new ids in `said`, if `admits` accepts them given the known ids. Only a later certificate
    /// replaces a known id.
    fn remember(&self, said: &Directories, admits: impl FnOnce(&Directories) -> Result<()>) -> Result<()> {
        let mut kept = Ok(());
        self.known.send_if_modified(|known| {
            let mut next = known.clone();
            for (member, id) in said.iter().filter(|(_, id)| !self.left().contains(*id)) {
                if known.get(member).is_none_or(|known| split(known).1 < split(id).1) {
                    next.insert(*member, id.clone());
                }
            }
            let is_new = next != *known && next.len() <= FOUNDERS_MAX;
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

    /// Returns whether this member was rejected while in doubt. Its directory id must then stay deleted, regardless of
    /// later messages.
    pub(super) fn is_given_up(&self) -> bool {
        self.refused.borrow().is_some() && self.in_doubt.load(Ordering::Relaxed)
    }

    fn write(&self, known: &Directories) -> Result<()> {
        serde_json::to_vec(known)
            .map_err(std::io::Error::other)
            .and_then(|text| weir_durable::replace_file(&self.path, &text))
            .map_err(|error| Error::io(format!("could not write {}", self.path.display()), &error))
    }
}

/// Splits an id into its directory and the index of its certificate, which is 0 if it has none.
fn split(id: &str) -> (&str, u64) {
    id.split_once('@').map_or((id, 0), |(directory, index)| (directory, index.parse().unwrap_or(0)))
}

fn lost(member: u64, who: &str) -> Error {
    Error::new(Code::FailedPrecondition, format!("JobManager {member} has lost its data directory"))
        .with_detail(format!(
            "{who} it by a different directory, which holds its votes and the log entries that it acknowledged"
        ))
        .with_hint(
            "A member with an empty directory rejoins while a majority of its group is running; one that founded \
             the group alone needs --join for that. To start the cluster from scratch, empty the data directories of \
             all its JobManagers.",
        )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn founder_is_identified_by_its_first_directory_on_all_informed_members() {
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
    async fn leftover_member_of_an_old_cluster_does_not_affect_the_refounded_one() {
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

        // The refounded member still treats the others as new, even after a restart.
        let anew = Founders::open(first, Some(Origin::Founds(1))).unwrap();
        for (member, directory) in [(2, second), (3, third)] {
            anew.admit(member, &told(&Founders::open(directory, Some(Origin::Founds(member))).unwrap())).unwrap();
        }
        assert_eq!(forgotten.admit(1, &told(&anew)).unwrap_err().code, Code::Unavailable);
    }

    #[tokio::test]
    async fn sole_founder_exits_if_peers_know_its_id_with_another_directory() {
        let [first, emptied, other] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let told = |founders: &Founders| founders.known.borrow().clone();
        let open =
            |directory: &tempfile::TempDir| Founders::open(directory.path(), Some(Origin::FoundsAlone(1))).unwrap();
        let other = Founders::open(other.path(), Some(Origin::Joins(2))).unwrap();
        let known = open(&first);
        other.admit(1, &told(&known)).unwrap();
        // The member is rejected on every start, even if it has elected itself or hears from others while exiting.
        for is_new in [true, false, true, false] {
            let wiped = open(&emptied);
            assert_eq!(wiped.admit(2, &told(&other)).unwrap_err().code, Code::Unavailable);
            assert_eq!(wiped.refused(|| is_new).await.message, "JobManager 1 has lost its data directory");
            wiped.admit(3, &Directories::from([(3, "third".to_owned())])).unwrap();
        }

        // Once others have confirmed its directory, a member of an older cluster cannot stop it.
        known.admit(2, &told(&other)).unwrap();
        known.admit(9, &Directories::from([(1, "older".to_owned())])).unwrap_err();
        assert!(tokio::time::timeout(Duration::ZERO, known.refused(|| false)).await.is_err());
    }

    #[test]
    fn joined_member_with_an_empty_directory_is_rejected_until_removed() {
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
        // Another member has not learned of the removal yet.
        first.admit(2, &told(&second)).unwrap();
        first.admit(3, &told(&emptied)).unwrap();
        assert_eq!(first.admit(3, &told(&joined)).unwrap_err().code, Code::FailedPrecondition);

        let founder = Founders::open(founder, Some(Origin::Founds(4))).unwrap();
        first.admit(4, &told(&founder)).unwrap();
        first.forget(4);
        assert_eq!(told(&first).get(&4), told(&founder).get(&4), "it would take itself for a member");
    }
}
