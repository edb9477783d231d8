//! Lets a JobManager that has lost its data directory rejoin under its old number and address.
//!
//! 1. The member finds that others know it by another directory. It *applies*, by rejecting their connections with its
//!    new directory id.
//! 2. The leader removes it from the group, which the others commit without it.
//! 3. The leader *invites* it, and adds it like any new member. Only these two exchange Raft messages meanwhile.
//! 4. When it has caught up, the leader [certifies](Founders::certify) its directory, which all members then accept.
//!
//! Invariant: until its log has its own removal, the member hears only from a leader that has committed that removal. The
//! votes and acknowledgements that it has lost therefore count in no majority that it takes part in.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use weir_types::{Code, Error, Result};

use super::founders::{Directories, Founders};

/// Both sides of the procedure, for one JobManager. Clones share their state.
#[derive(Clone, Debug)]
pub(crate) struct Readmission {
    founders: Founders,
    /// A file that exists while this member is catching up, because its directory then no longer looks new.
    marker: Arc<PathBuf>,
    state: Arc<Mutex<ReadmissionState>>,
}

#[derive(Debug, Default)]
struct ReadmissionState {
    is_applying: bool,
    /// The leader that has invited this member.
    inviter: Option<u64>,
    /// The directory ids with which other members have recently applied.
    applications: Directories,
    /// The members that this leader is adding, each with its directory id once it has applied.
    invitations: BTreeMap<u64, Option<String>>,
}

impl Readmission {
    pub(super) fn open(directory: &Path, founders: Founders) -> Self {
        let marker = directory.join("rejoining");
        let state = ReadmissionState { is_applying: marker.exists(), ..ReadmissionState::default() };
        Self { founders, marker: Arc::new(marker), state: Arc::new(Mutex::new(state)) }
    }

    /// Applies if another member rejects this one's directory while it `is_new`. Returns only if this member must exit,
    /// because it has founded a group of its own.
    pub(crate) async fn apply_if_rejected(&self, is_new: impl Fn() -> bool) -> Error {
        let error = self.founders.refused(|| is_new() || self.lock().is_applying).await;
        if self.founders.is_given_up() {
            return error;
        }
        tracing::warn!(%error, hint = error.hint, "waiting for the leader of the other members to add this one again");
        self.lock().is_applying = true;
        std::future::pending().await
    }

    /// Like [`Founders::admit`], but allows for a readmission. `invited` is the id that the sender has invited.
    ///
    /// # Errors
    /// `ALREADY_EXISTS` is this member's application.
    pub(super) fn admit(&self, from: u64, mut said: Directories, invited: Option<&str>) -> Result<()> {
        let mut state = self.lock();
        if state.invitations.get(&from).is_some_and(|id| id.is_some() && id.as_ref() == said.get(&from)) {
            said.remove(&from);
        }
        let Some((me, own)) = self.founders.own().filter(|_| state.is_applying) else {
            return self.founders.admit(from, &said);
        };
        let unwritten = |error| Error::io(format!("could not update {}", self.marker.display()), &error);
        if said.get(&me).is_some_and(|id| Founders::is_certificate_of(id, &own)) {
            self.founders.admit(from, &said)?;
            let _absent = std::fs::remove_file(&*self.marker);
            state.is_applying = false;
            tracing::info!("this member has rejoined its group");
        } else if invited == Some(&own) {
            said.remove(&me);
            self.founders.admit(from, &said)?;
            weir_durable::replace_file(&self.marker, &[]).map_err(unwritten)?;
            state.inviter = Some(from);
        } else {
            return Err(
                Error::new(Code::AlreadyExists, format!("JobManager {me} has a new data directory")).with_detail(own)
            );
        }
        Ok(())
    }

    /// Returns whether the Raft messages of an admitted member are processed.
    pub(super) fn hears(&self, member: u64) -> bool {
        let state = self.lock();
        !state.is_applying || state.inviter == Some(member)
    }

    /// Notes the application with which the server at a member's address has answered.
    pub(super) fn on_application(&self, member: u64, id: String) {
        let mut state = self.lock();
        match state.invitations.get_mut(&member) {
            Some(invited) => drop(invited.get_or_insert(id)),
            None => drop(state.applications.insert(member, id)),
        }
    }

    /// Removes the recent applications, and returns the members whose directories are not certified yet.
    pub(super) fn take_applicants(&self) -> Vec<u64> {
        let applications = std::mem::take(&mut self.lock().applications);
        let known = self.founders.known().borrow().clone();
        let is_open = |(member, id): &(u64, String)| {
            !known.get(member).is_some_and(|known| Founders::is_certificate_of(known, id))
        };
        applications.into_iter().filter(is_open).map(|(member, _)| member).collect()
    }

    /// Invites a member that is not in the group, until the result is dropped.
    pub(super) fn invite(&self, member: u64) -> Invitation<'_> {
        self.lock().invitations.insert(member, None);
        Invitation { readmission: self, member }
    }

    /// Returns the directory id with which a member is invited.
    pub(super) fn invited(&self, member: u64) -> Option<String> {
        self.lock().invitations.get(&member).cloned().flatten()
    }

    fn lock(&self) -> MutexGuard<'_, ReadmissionState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The permission for one member to catch up with a new directory.
pub(super) struct Invitation<'a> {
    readmission: &'a Readmission,
    member: u64,
}

impl Invitation<'_> {
    /// Certifies the member's directory if it has applied. The log has made it a voter by the entry `index`.
    pub(super) fn complete(self, index: u64) -> Result<()> {
        let id = self.readmission.invited(self.member);
        id.map_or(Ok(()), |id| self.readmission.founders.certify(self.member, &id, index))
    }
}

impl Drop for Invitation<'_> {
    fn drop(&mut self) {
        self.readmission.lock().invitations.remove(&self.member);
        // A member that has not been certified then applies again.
        self.readmission.founders.announce();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::cluster::founders::Origin;

    #[tokio::test]
    async fn an_applicant_hears_only_its_inviter_until_it_is_certified() {
        let directories = [(); 4].map(|()| tempfile::tempdir().unwrap());
        let open = |index: usize, member| {
            let path = directories[index].path();
            Readmission::open(path, Founders::open(path, Some(Origin::Founds(member))).unwrap())
        };
        let greet = |from: &Readmission, to: &Readmission| {
            let number = |of: &Readmission| of.founders.own().unwrap().0;
            let said = from.founders.known().borrow().clone();
            to.admit(number(from), said, from.invited(number(to)).as_deref())
        };
        let [leader, follower, lost, new] = [open(0, 1), open(1, 2), open(2, 3), open(3, 3)];
        greet(&lost, &leader).unwrap();
        greet(&lost, &follower).unwrap();
        greet(&leader, &new).unwrap_err();
        assert!(tokio::time::timeout(Duration::ZERO, new.apply_if_rejected(|| true)).await.is_err());

        let invitation = leader.invite(3);
        leader.on_application(3, greet(&leader, &new).unwrap_err().detail.unwrap());
        greet(&leader, &new).unwrap();
        greet(&new, &leader).unwrap();
        assert_eq!((new.hears(1), new.hears(2)), (true, false));
        let new = open(3, 3);
        assert_eq!(greet(&follower, &new).unwrap_err().code, Code::AlreadyExists);
        assert_eq!(greet(&new, &follower).unwrap_err().code, Code::FailedPrecondition);

        invitation.complete(7).unwrap();
        greet(&leader, &new).unwrap();
        greet(&follower, &new).unwrap();
        greet(&new, &follower).unwrap();
        assert!(new.hears(2));
        assert_eq!(greet(&lost, &follower).unwrap_err().code, Code::FailedPrecondition);
    }
}
