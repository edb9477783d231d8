//! The namespace and the operating system user for which a worker runs.

use std::process::Command;

use weir_types::graph::JobOptions;
use weir_types::{Code, Error, Result};

/// The keys in [`JobOptions::other`], which no script can set.
const NAMESPACE_KEY: &str = "$functions.namespace";
const USER_KEY: &str = "$functions.user";

/// The JobManager's permission to run functions. A job keeps the identity with which it was submitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerIdentity {
    /// The namespace that holds the artifacts.
    pub namespace: String,
    /// The operating system user, or `None` for the server's own.
    pub user: Option<String>,
}

impl WorkerIdentity {
    /// Records the identity in the options of a job.
    pub fn store_in(self, options: &mut JobOptions) {
        options.other.insert(NAMESPACE_KEY.to_owned(), self.namespace);
        options.other.insert(USER_KEY.to_owned(), self.user.unwrap_or_default());
    }

    /// Returns the identity of a job, or `None` if the job may not run functions.
    pub(crate) fn of(options: &JobOptions) -> Option<Self> {
        let namespace = options.other.get(NAMESPACE_KEY)?.clone();
        let user = options.other.get(USER_KEY)?;
        Some(Self { namespace, user: (!user.is_empty()).then(|| user.clone()) })
    }
}

/// An unprivileged account of this machine.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Account {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

impl Account {
    /// Looks up a user with `id`, which unlike a statically linked program also knows the users of directory services.
    pub(crate) fn look_up(user: &str) -> Result<Self> {
        let unusable = |reason: &str| {
            Error::new(Code::FailedPrecondition, format!("functions cannot run as user {user}: {reason}"))
                .with_hint("access.function_users must name a dedicated user that exists on every server.")
        };
        let id = |flag: &str| -> Result<u32> {
            let output = Command::new("id")
                .args([flag, "--", user])
                .output()
                .map_err(|error| Error::io("could not run id", &error))?;
            String::from_utf8_lossy(&output.stdout).trim().parse().map_err(|_| unusable("there is no such user"))
        };
        let uid = id("-u")?;
        let gid = id("-g")?;
        if [0, rustix::process::geteuid().as_raw()].contains(&uid)
            || [0, rustix::process::getegid().as_raw()].contains(&gid)
        {
            return Err(unusable("it has the user id or the group id of root or of the server"));
        }
        Ok(Self { uid, gid })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn privileged_and_unknown_users_are_rejected() {
        assert!(Account::look_up("root").unwrap_err().message.ends_with("of root or of the server"));
        assert!(Account::look_up("weir-unknown").unwrap_err().message.ends_with("there is no such user"));
    }
}
