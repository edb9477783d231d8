//! Maps Kafka error codes to Weir errors.

use kafka_protocol::error::ResponseError;
use weir_types::{Code, Error, Result};

/// Checks the error code of a response. `what` supplies the error message.
///
/// # Errors
/// The broker's error, if the code is nonzero.
pub(crate) fn check(code: i16, what: impl FnOnce() -> String) -> Result<()> {
    ResponseError::try_from_code(code).map_or(Ok(()), |error| Err(failure(error, what())))
}

/// Converts a Kafka error to a Weir error, whose code indicates whether it is retryable.
pub(crate) fn failure(error: ResponseError, what: String) -> Error {
    use ResponseError as E;
    let (code, hint) = match error {
        E::UnknownTopicOrPartition | E::UnknownTopicId | E::GroupIdNotFound | E::TransactionalIdNotFound => {
            (Code::NotFound, "")
        }
        E::TopicAlreadyExists => (Code::AlreadyExists, ""),
        E::OffsetOutOfRange => (Code::OffsetTruncated, ""),
        E::TopicAuthorizationFailed
        | E::GroupAuthorizationFailed
        | E::ClusterAuthorizationFailed
        | E::TransactionalIdAuthorizationFailed => {
            (Code::FailedPrecondition, "The Kafka user is not authorized. Grant the permission with kafka-acls.")
        }
        E::SaslAuthenticationFailed | E::UnsupportedSaslMechanism | E::IllegalSaslState => (
            Code::FailedPrecondition,
            "Compare sasl.mechanism and sasl.jaas.config with what the broker's listener expects.",
        ),
        E::InvalidProducerEpoch | E::ProducerFenced | E::InvalidProducerIdMapping => (
            Code::Fenced,
            "Either the transaction was open for longer than transaction.timeout.ms, or another producer has \
             used the same transactional id.",
        ),
        E::InvalidTxnState | E::TransactionAbortable => {
            (Code::FailedPrecondition, "The transaction has to be aborted.")
        }
        E::InvalidTransactionTimeout => {
            (Code::InvalidArgument, "Lower transaction.timeout.ms, or raise the broker's transaction.max.timeout.ms.")
        }
        E::RecordListTooLarge | E::MessageTooLarge => (
            Code::InvalidArgument,
            "Raise max.message.bytes of the topic, or write smaller records. With 'error-handling.mode' = 'log', such \
             records become dead letters.",
        ),
        E::UnsupportedVersion => (Code::Unsupported, ""),
        E::UnknownMemberId | E::IllegalGeneration | E::RebalanceInProgress | E::NonEmptyGroup => {
            (Code::FailedPrecondition, "The group has members: stop them, or use another group.id.")
        }
        E::InvalidTopicException
        | E::InvalidPartitions
        | E::InvalidReplicationFactor
        | E::InvalidConfig
        | E::InvalidRequest
        | E::InvalidGroupId
        | E::InvalidTimestamp
        | E::InvalidRecord
        | E::PolicyViolation => (Code::InvalidArgument, ""),
        E::OutOfOrderSequenceNumber | E::UnknownProducerId => (
            Code::FailedPrecondition,
            "The broker no longer has this producer's earlier records: the log was truncated, or the topic was re-created.",
        ),
        E::UnsupportedForMessageFormat | E::UnsupportedCompressionType => {
            (Code::Unsupported, "The topic's message.format.version, or the broker, is too old for this request.")
        }
        E::CorruptMessage => (Code::Corrupt, ""),
        // Another transaction with the same id is still being committed or aborted.
        E::ConcurrentTransactions => (Code::Unavailable, ""),
        other if other.is_retriable() => (Code::Unavailable, ""),
        _ => (Code::Internal, ""),
    };
    let failure = Error::new(code, what).with_detail(format!("Kafka says {}.", name(error)));
    if hint.is_empty() { failure } else { failure.with_hint(hint) }
}

/// Returns Kafka's name for the error, such as `NOT_LEADER_OR_FOLLOWER`, so that users can search for it.
fn name(error: ResponseError) -> String {
    if let ResponseError::Unknown(code) = error {
        return format!("error {code}");
    }
    let mut name = String::new();
    for c in error.to_string().chars() {
        if c.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(c.to_ascii_uppercase());
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_bear_kafkas_names_and_tell_whether_to_retry() {
        let error = check(6, || "could not read clicks-0".to_owned()).unwrap_err();
        assert_eq!(error.to_string(), "UNAVAILABLE: could not read clicks-0 (Kafka says NOT_LEADER_OR_FOLLOWER.)");
        assert!(error.code.is_retryable());
        assert_eq!(check(0, String::new), Ok(()));
        assert!(check(999, String::new).unwrap_err().detail.unwrap().contains("error 999"));
    }
}
