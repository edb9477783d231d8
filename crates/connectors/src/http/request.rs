//! Turns the values of a row into the parts of a request.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use weir_connector_kinds::http::RequestTemplate;
use weir_net::outbound::HttpUrl;
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use super::internal;
use crate::format::json_lines::JsonEncoder;
use crate::format::{Encode, Records};

/// A request without its body and its login.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) method: Method,
    pub(super) url: HttpUrl,
    pub(super) headers: HeaderMap,
}

/// A request without its login.
#[derive(Clone)]
pub(super) struct Request {
    pub(super) target: Target,
    pub(super) body: Bytes,
}

impl Target {
    /// Fills the templates with the JSON values of their columns.
    pub(super) fn of(template: &RequestTemplate, values: &[&str]) -> Result<Self> {
        let mut headers = HeaderMap::with_capacity(template.headers.len());
        for (name, value) in &template.headers {
            headers.append(HeaderName::try_from(name).map_err(internal)?, header_value(&value.render(values)?)?);
        }
        let method = template.method.parse().map_err(internal)?;
        Ok(Self { method, url: template.url.render(values)?.parse()?, headers })
    }
}

/// Creates the value of a header, which `Debug` does not show.
pub(super) fn header_value(text: &str) -> Result<HeaderValue> {
    let mut value = HeaderValue::from_bytes(text.as_bytes()).map_err(|_| {
        Error::invalid("a header or a token contains a control character").with_hint("Remove line breaks from it.")
    })?;
    value.set_sensitive(true);
    Ok(value)
}

/// The values of some columns as the format `json` writes them.
pub(super) struct JsonValues(Vec<Records>);

impl JsonValues {
    /// Encodes columns with the JSON options of `format`.
    pub(super) fn encode<'a>(format: &ConnectorSpec, columns: impl Iterator<Item = &'a ArrayRef>) -> Result<Self> {
        let encode = |column: &ArrayRef| {
            let rows = RecordBatch::try_from_iter([("v", Arc::clone(column))]).map_err(internal)?;
            let mut records = Records::default();
            JsonEncoder::of(format, rows.schema_ref())?.encode(&rows, &mut records)?;
            Ok(records)
        };
        columns.map(encode).collect::<Result<_>>().map(Self)
    }

    /// Returns the value of each column in a row.
    pub(super) fn row(&self, row: usize) -> impl Iterator<Item = &str> {
        self.0.iter().map(move |records| {
            let (start, end) = records.places[row];
            // The object is empty if the format omits NULL.
            let value = records.bytes[start..end].strip_prefix(br#"{"v":"#).and_then(|rest| rest.strip_suffix(b"}"));
            value.and_then(|value| std::str::from_utf8(value).ok()).unwrap_or("null")
        })
    }
}
