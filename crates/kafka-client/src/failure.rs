//! What a broker's error codes mean to whoever called.

use kafka_protocol::error::ResponseError;
use weir_types::{Code, Error, Result};

/// Whether an answer says that it has worked; `what` could not be done otherwise.
///
/// # Errors
/// The broker's error.
pub(crate) fn check(code: i16, what: impl FnOnce() -> String) -> Result<()> {
    ResponseError::try_from_code(code).map_or(Ok(()), |error| Err(failure(error, what())))
}

/// The error that callers see: one that is worth a retry says so by its code.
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
        E::RecordListTooLarge | E::MessageTooLarge => {
            (Code::InvalidArgument, "Raise max.message.bytes of the topic, or write smaller records.")
        }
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
        // Another transaction of the same id is just being ended.
        E::ConcurrentTransactions => (Code::Unavailable, ""),
        other if other.is_retriable() => (Code::Unavailable, ""),
        _ => (Code::Internal, ""),
    };
    let failure = Error::new(code, what).with_detail(format!("Kafka says {}.", name(error)));
    if hint.is_empty() { failure } else { failure.with_hint(hint) }
}

/// The error's name as Kafka writes it, which people search for: `NOT_LEADER_OR_FOLLOWER`.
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
