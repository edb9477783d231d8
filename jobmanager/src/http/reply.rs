//! The responses that are sent in one piece: JSON objects and pages of lists.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde::Serialize;
use serde_json::{Value, json};
use utoipa::ToSchema;
use weir_types::{Error, Result};
use xxhash_rust::xxh3::xxh3_64;

use super::openapi::Document;

pub(super) const JSON: &str = "application/json";

const PAGE_ITEMS_DEFAULT: u32 = 100;
const PAGE_ITEMS_MAX: u32 = 1_000;

/// The result of a handler.
pub(super) trait Reply {
    /// Returns the OpenAPI media types and schemas of the response.
    fn content(document: &mut Document) -> Value;

    /// Builds the response. `if_none_match` has the entity tags of the responses that the client has cached.
    fn respond(self, if_none_match: Option<&HeaderValue>) -> Result<Response>;
}

/// A JSON object.
pub(super) struct Json<T>(pub(super) T);

impl<T: Serialize + ToSchema> Reply for Json<T> {
    fn content(document: &mut Document) -> Value {
        json!({ JSON: { "schema": document.reference::<T>() } })
    }

    fn respond(self, if_none_match: Option<&HeaderValue>) -> Result<Response> {
        EncodedJson(json_line(&self.0)?).respond(if_none_match)
    }
}

/// A JSON object that is already encoded. The OpenAPI document does not describe its members.
pub(super) struct EncodedJson(pub(super) Bytes);

impl Reply for EncodedJson {
    fn content(_document: &mut Document) -> Value {
        json!({ JSON: { "schema": { "type": "object" } } })
    }

    fn respond(self, if_none_match: Option<&HeaderValue>) -> Result<Response> {
        let etag = format!("\"{:016x}\"", xxh3_64(&self.0));
        let headers = [(header::CONTENT_TYPE, JSON), (header::ETAG, etag.as_str())];
        if if_none_match.and_then(|tags| tags.to_str().ok()).is_some_and(|tags| tags == "*" || tags.contains(&etag)) {
            return Ok((StatusCode::NOT_MODIFIED, headers).into_response());
        }
        Ok((headers, self.0).into_response())
    }
}

/// A part of a list, with the length of the whole list.
#[derive(Serialize)]
pub(super) struct Page<T> {
    pub(super) items: Vec<T>,
    pub(super) total: u64,
}

impl<T> From<Vec<T>> for Page<T> {
    fn from(items: Vec<T>) -> Self {
        Self { total: items.len() as u64, items }
    }
}

impl<T: Serialize + ToSchema> Reply for Page<T> {
    fn content(document: &mut Document) -> Value {
        let properties = json!({
            "items": { "type": "array", "items": document.reference::<T>() },
            "total": { "type": "integer", "description": "The number of items on all pages." },
        });
        json!({ JSON: { "schema": { "type": "object", "required": ["items", "total"], "properties": properties } } })
    }

    fn respond(self, if_none_match: Option<&HeaderValue>) -> Result<Response> {
        EncodedJson(json_line(&self)?).respond(if_none_match)
    }
}

/// The part of a list that a request selects.
#[derive(Clone, Copy)]
pub(super) struct PageRange {
    pub(super) offset: u32,
    pub(super) limit: u32,
}

impl PageRange {
    pub(super) fn new(offset: Option<u32>, limit: Option<u32>) -> Result<Self> {
        let limit = limit.unwrap_or(PAGE_ITEMS_DEFAULT);
        if limit > PAGE_ITEMS_MAX {
            return Err(Error::invalid(format!("limit must be at most {PAGE_ITEMS_MAX}"))
                .with_hint("Use offset to fetch further pages."));
        }
        Ok(Self { offset: offset.unwrap_or(0), limit })
    }

    /// Converts only the selected elements to their views.
    pub(super) fn select<S, T: From<S>>(self, all: impl ExactSizeIterator<Item = S>) -> Page<T> {
        let total = all.len() as u64;
        Page { items: all.skip(self.offset as usize).take(self.limit as usize).map(T::from).collect(), total }
    }
}

/// Defines the query parameters of a list: the given filters, `offset` and `limit`. A flattened struct would not work,
/// because it can neither parse numbers from a query string nor reject unknown parameters.
macro_rules! list_parameters {
    (struct $name:ident { $($filters:tt)* }) => {
        #[derive(serde::Deserialize, utoipa::IntoParams)]
        #[serde(deny_unknown_fields)]
        #[into_params(parameter_in = Query)]
        struct $name {
            $($filters)*
            /// The number of items to skip.
            offset: Option<u32>,
            /// The maximum number of items. The default is 100.
            #[param(maximum = 1000)]
            limit: Option<u32>,
        }

        impl $name {
            fn range(&self) -> weir_types::Result<$crate::http::reply::PageRange> {
                $crate::http::reply::PageRange::new(self.offset, self.limit)
            }
        }
    };
}
pub(super) use list_parameters;

/// Encodes a value as one line of JSON.
pub(super) fn json_line(value: &impl Serialize) -> Result<Bytes> {
    let mut line = serde_json::to_vec(value)
        .map_err(|error| Error::internal("could not encode JSON").with_detail(error.to_string()))?;
    line.push(b'\n');
    Ok(line.into())
}

/// Decodes JSON that another part of Weir has encoded.
pub(super) fn decode<T: serde::de::DeserializeOwned>(json: &str) -> Result<T> {
    serde_json::from_str(json).map_err(|error| Error::internal("could not decode JSON").with_detail(error.to_string()))
}
