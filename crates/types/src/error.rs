//! The user-facing error type, with a documented code, a message, a detail and a hint for what to do next.
//!
//! Crates have their own error enums. Every error that leaves a process (through gRPC, HTTP or an exit code) is
//! converted to this type, and `weir-proto` transmits it unchanged.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::{Epoch, OperatorUid};
use crate::quota::QuotaExceeded;
use crate::stream::Offset;

/// `Result` with Weir's [`Error`].
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The category of an error. Errors with the same remedy share a code. Each code is listed in
/// `docs/operations/errors.md` and maps to one gRPC status and one exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
#[non_exhaustive]
pub enum Code {
    /// The request itself is wrong: an unknown option, a type error, a malformed id.
    InvalidArgument,
    /// SQL that does not parse or plan.
    InvalidSql,
    /// Valid in Flink's dialect but not supported here.
    Unsupported,
    /// A record could not be decoded.
    MalformedRecord,
    /// The named resource does not exist.
    NotFound,
    /// The named resource already exists.
    AlreadyExists,
    /// The operation is valid but not in the present state (a job that is not running, a stream with readers).
    FailedPrecondition,
    /// The command carries an epoch, term or attempt that a newer one has superseded.
    Fenced,
    /// The requested offset is before the head of the partition.
    OffsetTruncated,
    /// A producer skipped a sequence number.
    SequenceGap,
    /// The operation would exceed a quota.
    QuotaExceeded,
    /// The reader group has reached its limit of outstanding or retained checkpoints.
    GroupLimitExceeded,
    /// The reader group belongs to another job.
    GroupInUse,
    /// Not enough slots, memory or disk.
    ResourceExhausted,
    /// The deadline passed.
    Timeout,
    /// A peer is unreachable. The request can be retried.
    Unavailable,
    /// This JobManager is not the leader. The detail has the leader's address, if there is a leader. The request can be
    /// retried there with the same request id.
    NotLeader,
    /// The operation was cancelled.
    Cancelled,
    /// Stored bytes are damaged.
    Corrupt,
    /// A snapshot can no longer be restored, or a job has no restorable snapshot left.
    Unrestorable,
    /// Output that is already committed would be written to the same destination again.
    DuplicateOutput,
    /// Rows that a completed snapshot or a finished job covers can no longer be committed.
    OutputLost,
    /// The caller's credentials are missing or invalid.
    Unauthenticated,
    /// The caller is authenticated but not authorised for this operation.
    PermissionDenied,
    /// An I/O operation failed in the operating system.
    Io,
    /// An internal invariant of Weir was violated.
    Internal,
}

impl Code {
    /// Every code, in the order of the documentation.
    pub const ALL: [Code; 26] = [
        Code::InvalidArgument,
        Code::InvalidSql,
        Code::Unsupported,
        Code::MalformedRecord,
        Code::NotFound,
        Code::AlreadyExists,
        Code::FailedPrecondition,
        Code::Fenced,
        Code::OffsetTruncated,
        Code::SequenceGap,
        Code::QuotaExceeded,
        Code::GroupLimitExceeded,
        Code::GroupInUse,
        Code::ResourceExhausted,
        Code::Timeout,
        Code::Unavailable,
        Code::NotLeader,
        Code::Cancelled,
        Code::Corrupt,
        Code::Unrestorable,
        Code::DuplicateOutput,
        Code::OutputLost,
        Code::Unauthenticated,
        Code::PermissionDenied,
        Code::Io,
        Code::Internal,
    ];

    /// The name users see, for example `OFFSET_TRUNCATED`.
    pub fn as_str(self) -> &'static str {
        match self {
            Code::InvalidArgument => "INVALID_ARGUMENT",
            Code::InvalidSql => "INVALID_SQL",
            Code::Unsupported => "UNSUPPORTED",
            Code::MalformedRecord => "MALFORMED_RECORD",
            Code::NotFound => "NOT_FOUND",
            Code::AlreadyExists => "ALREADY_EXISTS",
            Code::FailedPrecondition => "FAILED_PRECONDITION",
            Code::Fenced => "FENCED",
            Code::OffsetTruncated => "OFFSET_TRUNCATED",
            Code::SequenceGap => "SEQUENCE_GAP",
            Code::QuotaExceeded => "QUOTA_EXCEEDED",
            Code::GroupLimitExceeded => "GROUP_LIMIT_EXCEEDED",
            Code::GroupInUse => "GROUP_IN_USE",
            Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
            Code::Timeout => "TIMEOUT",
            Code::Unavailable => "UNAVAILABLE",
            Code::NotLeader => "NOT_LEADER",
            Code::Cancelled => "CANCELLED",
            Code::Corrupt => "CORRUPT",
            Code::Unrestorable => "UNRESTORABLE",
            Code::DuplicateOutput => "DUPLICATE_OUTPUT",
            Code::OutputLost => "OUTPUT_LOST",
            Code::Unauthenticated => "UNAUTHENTICATED",
            Code::PermissionDenied => "PERMISSION_DENIED",
            Code::Io => "IO",
            Code::Internal => "INTERNAL",
        }
    }

    /// Parses a name that [`Code::as_str`] returns.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|code| code.as_str() == name)
    }

    /// Whether the same request may succeed later without change.
    pub fn is_retryable(self) -> bool {
        matches!(self, Code::Unavailable | Code::NotLeader | Code::Timeout)
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Machine-readable details of an error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Facts {
    /// With [`Code::OffsetTruncated`]: the oldest offset that can still be read.
    OffsetTruncated {
        /// The head of the partition.
        head: Offset,
    },
    /// With [`Code::QuotaExceeded`].
    QuotaExceeded(QuotaExceeded),
    /// With [`Code::GroupLimitExceeded`].
    GroupLimit {
        /// The limit in force.
        limit: u32,
        /// The ids of the checkpoints that count towards the limit, oldest first.
        blockers: Vec<String>,
    },
    /// With [`Code::SequenceGap`]: the sequence number that the store expects.
    SequenceGap {
        /// The next sequence number the store would accept.
        expected: u64,
    },
    /// With [`Code::Fenced`] for a producer: the epoch that a new producer must exceed to take over.
    Fenced {
        /// The store rejects epochs below this one.
        below: Epoch,
    },
    /// With [`Code::Corrupt`] and [`Code::NotFound`]: an attempt could not read part of the snapshot that it was
    /// restoring. The JobManager determines whether the snapshot itself is damaged.
    StateUnreadable {
        /// The snapshot's directory.
        directory: String,
        /// The operator whose state is unreadable, or `None` if the manifest is unreadable.
        operator: Option<OperatorUid>,
    },
    /// With [`Code::InvalidArgument`]: a user-defined function has thrown an exception, and the job's restart strategy
    /// applies to it.
    RestartableException,
    /// With any code: a captured table has changed in a way that its log does not describe, so its source cannot
    /// continue. A new copy of the table may repair the job.
    OutOfSync,
    /// With [`Code::Unsupported`] in a warning: a captured table may have changed in such a way, and its source continues.
    PossiblyOutOfSync {
        /// Whether Weir copies the table again by itself.
        is_automatic: bool,
    },
    /// With a retryable code: output that does not expire is not committed yet, so its job may take further checkpoints.
    CommitDeferred,
    /// With [`Code::InvalidSql`] and [`Code::Unsupported`]: the position of the error in the script.
    Position {
        /// The 1-based line number.
        line: u32,
        /// The 1-based column, in characters.
        column: u32,
    },
}

/// An error with human-readable parts (message, detail, hint) and machine-readable parts (code, facts).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Error {
    /// The error's category, which users can look up and programs can match on.
    pub code: Code,
    /// A description of the failure: one sentence in lower case, without a full stop.
    pub message: String,
    /// Further information about the cause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// A suggested remedy for the user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// Machine-readable details.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub facts: Option<Box<Facts>>,
}

impl Error {
    /// Creates an error with a code and a message.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), detail: None, hint: None, facts: None }
    }

    /// Creates a [`Code::Internal`] error for a violated invariant.
    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(Code::Internal, message)
    }

    /// Creates a [`Code::InvalidArgument`] error.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(Code::InvalidArgument, message)
    }

    /// Creates a [`Code::NotFound`] error.
    pub fn not_found(message: impl Into<String>) -> Self {
        Self::new(Code::NotFound, message)
    }

    /// Creates a [`Code::Unavailable`] error.
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(Code::Unavailable, message)
    }

    /// Creates a [`Code::Fenced`] error.
    pub fn fenced(message: impl Into<String>) -> Self {
        Self::new(Code::Fenced, message)
    }

    /// Creates a [`Code::Io`] error with the operating system's message as its detail. A full disk instead gives
    /// [`Code::ResourceExhausted`] with a hint.
    pub fn io(message: impl Into<String>, error: &std::io::Error) -> Self {
        if matches!(error.kind(), std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded) {
            return Self::new(Code::ResourceExhausted, message)
                .with_detail(error.to_string())
                .with_hint("The disk is full: free some space; nothing that was acknowledged is lost.");
        }
        Self::new(Code::Io, message).with_detail(error.to_string())
    }

    /// Sets the detail.
    #[must_use]
    pub fn with_detail(mut self, detail: impl Into<String>) -> Self {
        self.detail = Some(detail.into());
        self
    }

    /// Sets the hint.
    #[must_use]
    pub fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Sets the machine-readable details.
    #[must_use]
    pub fn with_facts(mut self, facts: Facts) -> Self {
        self.facts = Some(Box::new(facts));
        self
    }

    /// Removes the parts of a job's failure that may quote a record or a value. Only the detail and the hint may do so,
    /// and never those of an outage, an I/O error or an exceeded limit.
    #[must_use]
    pub fn without_record_data(self) -> Self {
        let may_quote = matches!(
            self.code,
            Code::MalformedRecord | Code::InvalidArgument | Code::AlreadyExists | Code::Unsupported | Code::Internal
        );
        if !may_quote || self.detail.is_none() {
            return self;
        }
        Self { detail: None, ..self }
            .with_hint("A developer who may read the job's input can see the details with `weir job show`.")
    }
}

/// Formats the error on one line for logs: `CODE: message (detail)`.
impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.message)?;
        if let Some(detail) = &self.detail {
            write!(f, " ({detail})")?;
        }
        Ok(())
    }
}

impl std::error::Error for Error {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_parses_from_its_own_name() {
        for code in Code::ALL {
            assert_eq!(Code::parse(code.as_str()), Some(code));
            assert_eq!(serde_json::to_value(code).unwrap(), serde_json::Value::from(code.as_str()));
        }
    }

    #[test]
    fn one_line_shows_code_message_and_detail() {
        let error = Error::not_found("stream \"a/b\" does not exist").with_detail("scope a is empty").with_hint("x");
        assert_eq!(error.to_string(), "NOT_FOUND: stream \"a/b\" does not exist (scope a is empty)");
    }
}
