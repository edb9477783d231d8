//! The JSON representations of jobs, snapshots and other resources.
//!
//! The CLI's `--json` output, the responses of the HTTP API and the schemas of the OpenAPI document all come from these
//! types. Users' programs depend on them, so a member is never removed or renamed.

/// Defines views. Each member is written once, with its type and the expression that computes it from the source.
macro_rules! views {
    ($(
        $(#[$attribute:meta])*
        $view:ident($source:tt: $source_type:ty) {
            $($(#[$member_attribute:meta])* $member:ident: $member_type:ty = $value:expr,)+
        }
    )+) => {$(
        $(#[$attribute])*
        #[derive(Debug, serde::Serialize, utoipa::ToSchema)]
        pub struct $view {
            $($(#[$member_attribute])* $member: $member_type,)+
        }

        impl From<$source_type> for $view {
            fn from($source: $source_type) -> Self {
                Self { $($member: $value,)+ }
            }
        }
    )+};
}

pub mod access;
pub mod cluster;
pub mod diagnosis;
pub mod inputs;
pub mod jobs;
pub mod quotas;
pub mod snapshots;
pub mod streams;

use serde_json::{Value, json};
use weir_proto::pb::common::v1 as common;
use weir_types::Error;

views! {
    /// An error.
    ErrorInfo(error: Error) {
        /// The category of the error, such as `NOT_FOUND`.
        code: String = error.code.as_str().to_owned(),
        message: String = error.message,
        #[serde(skip_serializing_if = "Option::is_none")]
        detail: Option<String> = error.detail,
        /// A suggested remedy.
        #[serde(skip_serializing_if = "Option::is_none")]
        hint: Option<String> = error.hint,
        /// Machine-readable details, which depend on the code.
        #[serde(skip_serializing_if = "Option::is_none")]
        facts: Option<Value> = error.facts.map(|facts| json!(facts)),
    }
}

impl From<&common::Error> for ErrorInfo {
    fn from(error: &common::Error) -> Self {
        Error::from(error.clone()).into()
    }
}

/// Converts each element of a list to its view.
pub fn list<'a, S, V: From<&'a S>>(sources: &'a [S]) -> Vec<V> {
    sources.iter().map(V::from).collect()
}

/// Converts an optional value to its view.
fn optional<'a, S, V: From<&'a S>>(source: &'a Option<S>) -> Option<V> {
    source.as_ref().map(V::from)
}

fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}
