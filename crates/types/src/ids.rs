//! Typed ids. Function signatures use these types instead of bare integers or strings.

use std::fmt;
use std::num::NonZeroU32;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};

macro_rules! number_id {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub $inner);

        impl $name {
            /// Returns the next number.
            #[must_use]
            pub fn next(self) -> Self {
                Self(self.0 + 1)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

macro_rules! name_id {
    ($(#[$doc:meta])* $name:ident, $what:literal) => {
        $(#[$doc])*
        ///
        /// One to 128 characters out of `A–Z a–z 0–9 . _ -`, not starting with a dot, so that it is safe as a file name.
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(try_from = "String", into = "String")]
        pub struct $name(String);

        impl $name {
            /// Checks and wraps a name.
            ///
            /// # Errors
            /// `INVALID_ARGUMENT` if it is empty, too long or holds other characters.
            pub fn new(name: impl Into<String>) -> Result<Self> {
                let name = name.into();
                check_name($what, &name)?;
                Ok(Self(name))
            }

            /// The name.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl FromStr for $name {
            type Err = Error;

            fn from_str(name: &str) -> Result<Self> {
                Self::new(name)
            }
        }

        impl TryFrom<String> for $name {
            type Error = Error;

            fn try_from(name: String) -> Result<Self> {
                Self::new(name)
            }
        }

        impl From<$name> for String {
            fn from(name: $name) -> String {
                name.0
            }
        }
    };
}

/// The maximum length of a name that may contain any characters, such as the name of a job or a table.
pub const NAME_BYTES_MAX: usize = 1024;

/// Rejects a string that is longer than `bytes_max`.
///
/// # Errors
/// `INVALID_ARGUMENT`, which quotes only the beginning of the string.
pub fn check_length(what: &str, text: &str, bytes_max: usize) -> Result<()> {
    if text.len() > bytes_max {
        let beginning = format!("{}…", truncated(text, 32));
        return Err(Error::invalid(format!("{what} {beginning:?} is too long"))
            .with_detail(format!("it has {} bytes, but the maximum is {bytes_max}", text.len()))
            .with_hint(format!("Use a shorter {what}.")));
    }
    Ok(())
}

/// Returns the longest prefix of `text` that has at most `bytes_max` bytes.
pub fn truncated(text: &str, bytes_max: usize) -> &str {
    (0..=bytes_max.min(text.len())).rev().find_map(|end| text.get(..end)).unwrap_or_default()
}

/// Rejects names that would be unsafe as a file name or unreadable in tabular output.
///
/// # Errors
/// `INVALID_ARGUMENT`, quoting the invalid name.
pub fn check_name(what: &str, name: &str) -> Result<()> {
    let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    if name.is_empty() || name.len() > 128 || name.starts_with('.') || !name.chars().all(legal) {
        let name = truncated(name, NAME_BYTES_MAX);
        return Err(Error::invalid(format!("{name:?} is not a valid {what}"))
            .with_hint("Use 1 to 128 letters, digits, '.', '_' or '-', not starting with a dot."));
    }
    Ok(())
}

name_id!(
    /// The id of a cluster. Weir never modifies data that has another cluster's id.
    ClusterId,
    "cluster id"
);
name_id!(
    /// The id of a stream store, which is kept in its data directory. A store that is started with another directory
    /// has a different id, even at the same address.
    StoreId,
    "store id"
);
name_id!(
    /// The id of a job, which stays the same across attempts and restarts. It has 32 hex digits, as in Flink.
    JobId,
    "job id"
);
name_id!(
    /// A TaskManager process; a restarted process is a new TaskManager.
    TaskManagerId,
    "TaskManager id"
);
name_id!(
    /// A snapshot: `chk-…` for a checkpoint, `sp-…` for a savepoint. The correlation id in every log line.
    SnapshotId,
    "snapshot id"
);
name_id!(
    /// A client-chosen request id, which ensures that a retry is recognised and never applied twice.
    RequestId,
    "request id"
);
name_id!(
    /// A reader group of the stream store.
    GroupName,
    "reader group name"
);
name_id!(
    /// A reader within a reader group.
    ReaderId,
    "reader id"
);
name_id!(
    /// The id of an idempotent producer. Its sequence numbers increase monotonically in each partition.
    ProducerId,
    "producer id"
);
name_id!(
    /// The id of a transaction in one stream, chosen by the client that begins it.
    TransactionId,
    "transaction id"
);
name_id!(
    /// The holder of a stream pin: a snapshot id, or a name that a user chose.
    PinHolder,
    "pin holder"
);

number_id!(
    /// The number of a job's deployment. Commands of an earlier attempt are rejected.
    Attempt(u32)
);
number_id!(
    /// A leader's Raft term. Commands of an earlier term are rejected.
    Term(u64)
);
number_id!(
    /// The number that distinguishes successive registrations of a reader or instances of a producer. Older epochs are
    /// fenced.
    Epoch(u64)
);
number_id!(
    /// The number of a snapshot within its job, which barriers carry. It starts at 1 and only increases.
    BarrierId(u64)
);
number_id!(
    /// An operator within one job graph.
    OperatorId(u32)
);
number_id!(
    /// The id of an operator chain (a vertex of the deployed job graph), which is the id of its head operator.
    ChainId(u32)
);
number_id!(
    /// Ordinal of a parallel subtask of a chain, from 0.
    SubtaskIndex(u32)
);
number_id!(
    /// A partition of a stream, from 0.
    PartitionId(u32)
);
number_id!(
    /// The number that identifies a transaction in its stream's log. It is never reused.
    TransactionNumber(u64)
);

/// A value that proves that a manifest was written under a specific snapshot reservation.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Nonce(pub String);

/// The number of parallel subtasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Parallelism(pub NonZeroU32);

impl Parallelism {
    /// One subtask.
    pub const ONE: Self = Self(NonZeroU32::MIN);

    /// Creates a parallelism from a plain number.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if `value` is zero.
    pub fn new(value: u32) -> Result<Self> {
        NonZeroU32::new(value).map(Self).ok_or_else(|| Error::invalid("parallelism must be at least 1"))
    }

    /// Returns the parallelism as a plain number.
    pub fn get(self) -> u32 {
        self.0.get()
    }
}

impl fmt::Display for Parallelism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A stable name for an operator's state across plans: a hash of the canonical, pre-optimiser form, as 16 hex digits,
/// or a user's hint.
pub type OperatorUid = String;

/// One subtask of one attempt of a job: the unit that is deployed, acknowledges barriers and fails.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SubtaskId {
    /// The job.
    pub job: JobId,
    /// The chain that the subtask runs.
    pub chain: ChainId,
    /// The subtask's index within the chain.
    pub index: SubtaskIndex,
    /// The attempt that the subtask belongs to.
    pub attempt: Attempt,
}

impl fmt::Display for SubtaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}#{}", self.job, self.chain, self.index, self.attempt)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hostile_names_are_refused() {
        for name in ["", "..", "../../x", "a/b", "a b", "ä", &"x".repeat(129), ".hidden"] {
            let error = SnapshotId::new(name).unwrap_err();
            assert_eq!(error.code, crate::Code::InvalidArgument, "{name:?}");
        }
        assert_eq!(SnapshotId::new("sp-1a.b_c").unwrap().as_str(), "sp-1a.b_c");
    }

    #[test]
    fn names_are_checked_when_deserialised() {
        assert!(serde_json::from_str::<JobId>("\"../x\"").is_err());
        assert_eq!(serde_json::from_str::<JobId>("\"ab\"").unwrap(), JobId::new("ab").unwrap());
    }
}
