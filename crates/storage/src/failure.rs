//! Classifies failed requests, and converts them to errors for users.

use std::{fmt, io};

use hyper::Method;
use hyper::http::response::Parts;
use weir_types::location::ObjectUrl;
use weir_types::{Code, Error};

use crate::config::BORROWING_HINT;

/// The reason why a request failed.
#[derive(Clone, Debug)]
pub(crate) enum Failure {
    /// The store rejected the request. `reason` is the store's error code, such as `NoSuchKey`, or empty. `region`
    /// is that of the bucket, if the request may have been rejected for addressing another one.
    Rejected { status: u16, reason: String, region: Option<String> },
    /// The request could not be sent, or had no usable response.
    Other(Error),
}

impl Failure {
    /// Returns the failure that a response reports, if any.
    pub(crate) fn check_response(method: &Method, head: &Parts, body: &[u8]) -> Result<(), Self> {
        let header = |name: &str| head.headers.get(name)?.to_str().ok();
        if head.status.is_success() && (method == Method::GET || method == Method::HEAD) {
            return Ok(());
        }
        let text = String::from_utf8_lossy(body);
        let status = match head.status.as_u16() {
            // S3 sends the status of a copy or of an upload's completion before it knows the outcome.
            200 if text.contains("<Error>") => 500,
            // Azure may copy in the background. The source must not be deleted before that has ended.
            202 if header("x-ms-copy-status") == Some("pending") => 409,
            200..300 => return Ok(()),
            status => status,
        };
        let reason = header("x-ms-error-code").or_else(|| Some(text.split_once("<Code>")?.1)).unwrap_or_default();
        // Keep nothing else of the body, which may repeat credentials.
        Err(Self::Rejected {
            status,
            reason: reason
                .chars()
                .take_while(|c| c.is_ascii_alphanumeric() || ['.', ':'].contains(c))
                .take(64)
                .collect(),
            region: bucket_region(status, header("x-amz-bucket-region"), &text),
        })
    }

    pub(crate) fn region(&self) -> Option<&str> {
        match self {
            Self::Rejected { region, .. } => region.as_deref(),
            Self::Other(_) => None,
        }
    }

    pub(crate) fn status(&self) -> Option<u16> {
        match self {
            Self::Rejected { status, .. } => Some(*status),
            Self::Other(_) => None,
        }
    }

    pub(crate) fn code(&self) -> Code {
        match self {
            Self::Other(error) => error.code,
            Self::Rejected { status, reason, .. } => match (status, reason.as_str()) {
                (_, "NoSuchBucket" | "ContainerNotFound" | "AuthorizationHeaderMalformed") | (300..=399, _) => {
                    Code::FailedPrecondition
                }
                (_, "ExpiredToken" | "InvalidAccessKeyId" | "SignatureDoesNotMatch" | "AuthenticationFailed")
                | (401, _) => Code::Unauthenticated,
                // Any other 409 is a conflict with a concurrent request, after which the object may not exist.
                (409, "BlobAlreadyExists") | (412, _) => Code::AlreadyExists,
                (403, _) => Code::PermissionDenied,
                (404, _) if reason.to_ascii_uppercase().contains("KMS") => Code::FailedPrecondition,
                (404, _) => Code::NotFound,
                (501, _) => Code::Unsupported,
                (408 | 409 | 429 | 500.., _) | (_, "RequestTimeout") => Code::Unavailable,
                _ => Code::Io,
            },
        }
    }

    /// Returns whether the request should be sent again. Expired credentials may be renewed meanwhile.
    pub(crate) fn is_transient(&self) -> bool {
        self.code().is_retryable() || matches!(self, Self::Rejected { reason, .. } if reason == "ExpiredToken")
    }

    /// Returns the error for a failure to `verb` an object.
    pub(crate) fn into_error(self, verb: &str, url: &ObjectUrl) -> Error {
        let code = self.code();
        if let Self::Other(error) = self {
            let error = Error { message: format!("could not {verb} {url}: {}", error.message), ..error };
            if error.to_string().contains("path segment") {
                return error.with_hint("A key must not contain `//`, `/./` or `/../`. Rename or delete that object.");
            }
            return error;
        }
        let hint = match code {
            Code::NotFound => return Error::not_found(format!("file {url} does not exist")),
            Code::Unauthenticated | Code::PermissionDenied => {
                &format!("Check the credentials and their permissions. {BORROWING_HINT}")
            }
            Code::Unavailable => "The object store is overloaded or failing. Try again later.",
            _ => "Check that the bucket exists, and that the endpoint and the region are correct.",
        };
        Error::new(code, format!("could not {verb} {url}")).with_detail(self.to_string().trim_end()).with_hint(hint)
    }
}

/// Returns the region that a redirect or a rejected signature names, in a header or in the body.
fn bucket_region(status: u16, header: Option<&str>, body: &str) -> Option<String> {
    let region = header.or_else(|| Some(body.split_once("<Region>")?.1.split_once('<')?.0))?;
    // The region becomes part of a host name.
    let is_valid =
        (1..=64).contains(&region.len()) && region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    (is_valid && matches!(status, 301 | 307 | 400)).then(|| region.to_owned())
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Other(error)
    }
}

impl From<object_store::Error> for Failure {
    fn from(error: object_store::Error) -> Self {
        let mut causes =
            std::iter::successors(Some(&error as &(dyn std::error::Error + 'static)), |cause| cause.source());
        if let Some(failure) = causes.find_map(|cause| cause.downcast_ref::<Self>()) {
            return failure.clone();
        }
        match error {
            object_store::Error::NotFound { .. } => Self::Rejected { status: 404, reason: String::new(), region: None },
            error => Error::new(Code::Io, "the response is unexpected").with_detail(error.to_string()).into(),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rejected { status, reason, .. } => {
                write!(f, "the object store responded with status {status} {reason}")
            }
            Self::Other(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for Failure {}

/// Like [`Error::io`], but keeps the code and the hint of a storage error that has passed through `Read` or `Write`.
pub fn io_error(message: impl Into<String>, error: &io::Error) -> Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        Some(inner) => Error { message: format!("{}: {}", message.into(), inner.message), ..inner.clone() },
        None => Error::io(message, error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_or_unfinished_copy_is_retried_despite_its_status() {
        let check = |method, status: u16, body: &str| {
            let response = hyper::Response::builder().status(status).header("x-ms-copy-status", "pending");
            let (head, ()) = response.body(()).unwrap().into_parts();
            Failure::check_response(&method, &head, body.as_bytes()).map_err(|failure| failure.is_transient())
        };
        assert_eq!(check(Method::PUT, 200, "<Error><Code>InternalError</Code></Error>"), Err(true));
        assert_eq!(check(Method::PUT, 202, ""), Err(true));
        assert_eq!(check(Method::GET, 200, "<Error>"), Ok(()));
    }
}
