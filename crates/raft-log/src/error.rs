//! The errors of a node, classified by what the caller can conclude about the outcome of its request.

use weir_types::Code;

use crate::node::NodeId;

/// `Result` with this crate's [`Error`].
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The reason why a request to a node failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// This node is not the leader. The proposal has not been and will not be applied.
    #[error("this node is not the leader of the group")]
    NotLeader {
        /// The current leader, if this node knows it.
        leader: Option<NodeId>,
    },
    /// The node lost leadership or stopped before the outcome was known, so the proposal may still be applied. To retry
    /// safely, callers must include a request id that the state machine deduplicates.
    #[error("the outcome of the proposal is not known")]
    OutcomeUnknown,
    /// The node has stopped, on request or after a failure that its status reports. Nothing was proposed.
    #[error("the node has stopped")]
    Stopped,
    /// The proposal exceeds the size limit.
    #[error("a proposal of {bytes} bytes exceeds the limit of {bytes_max}")]
    TooLarge {
        /// The size of the proposal.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// The membership change was rejected, for example because another change is in progress.
    #[error("the membership change was rejected: {0}")]
    ChangeRefused(String),
}

impl From<Error> for weir_types::Error {
    fn from(error: Error) -> Self {
        let message = error.to_string();
        match error {
            Error::NotLeader { leader: Some(leader) } => {
                Self::unavailable(message).with_detail(format!("member {leader} leads"))
            }
            Error::NotLeader { leader: None } => Self::unavailable(message).with_detail("there is currently no leader"),
            Error::OutcomeUnknown | Error::Stopped => Self::unavailable(message),
            Error::TooLarge { .. } => Self::invalid(message),
            Error::ChangeRefused(_) => Self::new(Code::FailedPrecondition, message),
        }
    }
}
