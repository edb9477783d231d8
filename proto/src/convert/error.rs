//! Converts errors to and from gRPC statuses. The status details carry all fields of the [`Error`].

use prost::Message;
use tonic::{Code as GrpcCode, Status};
use weir_types::{Code, Error};

use crate::pb::common::v1 as pb;

/// The prefix of tonic's message when a connection breaks during a response. Only this prefix distinguishes that case
/// from a decoding error.
const BROKEN_STREAM: &str = "h2 protocol error";

/// The maximum size of each of the message, the hint and the facts in a status.
///
/// A status is sent in headers, of which a client accepts 16 KiB. Base64 enlarges the fields by a third.
const FIELD_BYTES_MAX: usize = 2 << 10;

/// The maximum size of an error's detail in a status.
const DETAIL_BYTES_MAX: usize = 4 << 10;

/// The maximum size of the summary for clients that do not decode the fields. Percent-encoding can triple it.
const SUMMARY_BYTES_MAX: usize = 400;

impl From<&Error> for pb::Error {
    fn from(error: &Error) -> Self {
        let Error { code, message, detail, hint, facts } = error;
        Self {
            code: code.as_str().to_owned(),
            message: message.clone(),
            detail: detail.clone(),
            hint: hint.clone(),
            facts_json: facts.as_ref().and_then(|facts| serde_json::to_string(facts).ok()).unwrap_or_default(),
        }
    }
}

impl From<pb::Error> for Error {
    fn from(error: pb::Error) -> Self {
        let pb::Error { code, message, detail, hint, facts_json } = error;
        // A newer peer may send codes and facts that this build does not know. The message still describes the error.
        let code = Code::parse(&code).unwrap_or(Code::Internal);
        let facts = serde_json::from_str(&facts_json).ok().map(Box::new);
        Self { code, message, detail, hint, facts }
    }
}

fn grpc_code(code: Code) -> GrpcCode {
    match code {
        Code::InvalidArgument | Code::InvalidSql | Code::MalformedRecord => GrpcCode::InvalidArgument,
        Code::Unsupported => GrpcCode::Unimplemented,
        Code::NotFound => GrpcCode::NotFound,
        Code::AlreadyExists => GrpcCode::AlreadyExists,
        Code::FailedPrecondition | Code::GroupInUse | Code::DuplicateOutput => GrpcCode::FailedPrecondition,
        Code::Fenced => GrpcCode::Aborted,
        Code::OffsetTruncated | Code::SequenceGap => GrpcCode::OutOfRange,
        Code::QuotaExceeded | Code::GroupLimitExceeded | Code::ResourceExhausted => GrpcCode::ResourceExhausted,
        Code::Timeout => GrpcCode::DeadlineExceeded,
        Code::Unavailable | Code::NotLeader => GrpcCode::Unavailable,
        Code::Cancelled => GrpcCode::Cancelled,
        Code::Corrupt | Code::Unrestorable | Code::OutputLost => GrpcCode::DataLoss,
        Code::Unauthenticated => GrpcCode::Unauthenticated,
        Code::PermissionDenied => GrpcCode::PermissionDenied,
        _ => GrpcCode::Internal,
    }
}

/// Returns a gRPC status that carries all fields of `error`. Oversized text is shortened, and oversized facts are omitted.
pub fn to_status(error: &Error) -> Status {
    let pb::Error { code, message, detail, hint, facts_json } = pb::Error::from(error);
    let details = pb::Error {
        code,
        message: shortened(message, FIELD_BYTES_MAX),
        detail: detail.map(|detail| shortened(detail, DETAIL_BYTES_MAX)),
        hint: hint.map(|hint| shortened(hint, FIELD_BYTES_MAX)),
        facts_json: if facts_json.len() <= FIELD_BYTES_MAX { facts_json } else { String::new() },
    };
    let summary = shortened(error.to_string(), SUMMARY_BYTES_MAX);
    Status::with_details(grpc_code(error.code), summary, details.encode_to_vec().into())
}

/// Shortens `text` to at most `bytes_max` bytes by removing its middle, because the end often states the problem.
fn shortened(text: String, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text;
    }
    let half = (bytes_max - '…'.len_utf8()) / 2;
    let head = &text[..text.floor_char_boundary(half)];
    let tail = &text[text.ceil_char_boundary(text.len() - half)..];
    format!("{head}…{tail}")
}

/// Returns the error that a status carries. A status that Weir did not create is mapped to the closest error code.
pub fn from_status(status: &Status) -> Error {
    if !status.details().is_empty()
        && let Ok(error) = pb::Error::decode(status.details())
        && !error.code.is_empty()
    {
        return error.into();
    }
    // If the call could not connect, the connection error is in the status's chain of causes.
    let mut causes = std::iter::successors(std::error::Error::source(status), |cause| cause.source());
    if let Some(error) = causes.find_map(|cause| cause.downcast_ref::<Error>()) {
        return error.clone();
    }
    let code = match status.code() {
        // Tonic returns `OutOfRange` for a message that is too large.
        GrpcCode::InvalidArgument | GrpcCode::OutOfRange => Code::InvalidArgument,
        GrpcCode::NotFound => Code::NotFound,
        GrpcCode::AlreadyExists => Code::AlreadyExists,
        GrpcCode::FailedPrecondition => Code::FailedPrecondition,
        GrpcCode::ResourceExhausted => Code::ResourceExhausted,
        GrpcCode::DeadlineExceeded => Code::Timeout,
        GrpcCode::Unimplemented => Code::Unsupported,
        GrpcCode::Unauthenticated => Code::Unauthenticated,
        GrpcCode::PermissionDenied => Code::PermissionDenied,
        // A broken connection surfaces as Unknown ("transport error"), as Unavailable, as Cancelled ("operation was
        // canceled") if a request was about to be sent on it, or as Internal if a response was in flight. All of these
        // are retryable.
        GrpcCode::Unavailable | GrpcCode::Unknown | GrpcCode::Cancelled => Code::Unavailable,
        GrpcCode::Internal if status.message().starts_with(BROKEN_STREAM) => Code::Unavailable,
        _ => Code::Internal,
    };
    Error::new(code, status.message().to_owned())
}

#[cfg(test)]
mod tests {
    use weir_types::error::Facts;
    use weir_types::stream::Offset;

    use super::*;

    #[test]
    fn a_connection_that_ends_under_a_call_is_worth_a_retry() {
        for code in [GrpcCode::Unavailable, GrpcCode::Unknown, GrpcCode::Cancelled] {
            assert!(from_status(&Status::new(code, "operation was canceled")).code.is_retryable());
        }
        let cut = Status::internal("h2 protocol error: http2 error");
        assert_eq!(from_status(&cut).code, Code::Unavailable);
        assert_eq!(from_status(&Status::internal("a message that cannot be read")).code, Code::Internal);
        // A cancellation by a Weir process keeps its code.
        assert_eq!(from_status(&to_status(&Error::new(Code::Cancelled, "m"))).code, Code::Cancelled);
    }

    #[test]
    fn an_error_survives_the_wire_whole() {
        for code in Code::ALL {
            let error = Error::new(code, "m")
                .with_detail("d")
                .with_hint("h")
                .with_facts(Facts::OffsetTruncated { head: Offset(7) });
            assert_eq!(from_status(&to_status(&error)), error);
        }
    }

    #[test]
    fn a_foreign_status_becomes_the_nearest_code() {
        assert_eq!(from_status(&Status::unavailable("gone")).code, Code::Unavailable);
    }

    #[test]
    fn a_long_error_fits_in_the_headers() {
        let text = format!("column {} does not exist", "€".repeat(20_000));
        for (length, has_facts) in [(1_950, true), (20_000, false)] {
            let facts = Facts::GroupLimit { limit: 1, blockers: vec!["x".repeat(length)] };
            let error =
                Error::invalid(text.clone()).with_detail(text.clone()).with_hint(text.clone()).with_facts(facts);
            let status = to_status(&error);
            assert!(3 * status.message().len() + 4 * status.details().len().div_ceil(3) < 15 * 1024);
            let received = from_status(&status);
            assert_eq!(received.message, format!("column {}…{} does not exist", "€".repeat(338), "€".repeat(335)));
            assert_eq!((received.code, received.facts.is_some()), (error.code, has_facts));
        }
    }
}
