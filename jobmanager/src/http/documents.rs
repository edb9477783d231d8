//! A body of plain JSON objects: one object, an array of objects, or several of either, such as one per line.
//!
//! An object keeps its text, so that no digit of a number is lost. Only its line breaks become spaces.

use std::collections::BTreeMap;

use serde_json::value::RawValue;
use utoipa::openapi::RefOr;
use utoipa::openapi::schema::{ArrayBuilder, ObjectBuilder, OneOfBuilder, Schema};
use utoipa::{PartialSchema, ToSchema};
use weir_types::{Error, Result};

use super::routes::RequestBody;

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
const GZIP_MAGIC: &[u8] = b"\x1f\x8b";

/// A body whose objects have not been parsed yet.
pub(super) struct JsonObjects(Vec<u8>);

impl RequestBody for JsonObjects {
    fn parse(mut body: Vec<u8>) -> Result<Self> {
        if body.starts_with(GZIP_MAGIC) {
            return Err(Error::invalid("the body is compressed with gzip, which is not supported")
                .with_hint("Disable compression in the sender."));
        }
        let name_bytes = body.iter().take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_').count();
        if name_bytes > 0 && body.get(name_bytes) == Some(&b'=') {
            return Err(Error::invalid("the body is a form, not JSON").with_hint(
                "Send the JSON object itself. In the settings of a webhook, choose the content type application/json.",
            ));
        }
        if body.starts_with(BYTE_ORDER_MARK) {
            body.drain(..BYTE_ORDER_MARK.len());
        }
        if body.trim_ascii().is_empty() { Err(Error::invalid("the body is empty")) } else { Ok(Self(body)) }
    }
}

impl PartialSchema for JsonObjects {
    fn schema() -> RefOr<Schema> {
        let description = "An object or an array of objects. The body can also have one object per line.";
        let forms =
            OneOfBuilder::new().item(ObjectBuilder::new()).item(ArrayBuilder::new().items(ObjectBuilder::new()));
        Schema::OneOf(forms.description(Some(description)).build()).into()
    }
}

impl ToSchema for JsonObjects {}

impl JsonObjects {
    /// Returns the text of each object.
    pub(super) fn split(&self) -> Result<Vec<String>> {
        let mut objects: Vec<&RawValue> = Vec::new();
        for value in serde_json::Deserializer::from_slice(&self.0).into_iter::<&RawValue>() {
            let value = value.map_err(|error| malformed(&error))?;
            if value.get().starts_with('[') {
                objects.extend(serde_json::from_str::<Vec<&RawValue>>(value.get()).map_err(|error| malformed(&error))?);
            } else {
                objects.push(value);
            }
        }
        if let Some(index) = objects.iter().position(|object| !object.get().starts_with('{')) {
            return Err(Error::invalid(format!("record {index} is not a JSON object")));
        }
        Ok(objects.iter().map(|object| object.get().replace(['\n', '\r'], " ")).collect())
    }
}

/// Returns a member of an object: the contents of a string, or else its JSON text. It is `None` if missing or null.
pub(super) fn member(object: &str, name: &str) -> Result<Option<String>> {
    let members: BTreeMap<String, &RawValue> = serde_json::from_str(object).map_err(|error| malformed(&error))?;
    let Some(text) = members.get(name).map(|value| value.get()) else { return Ok(None) };
    Ok(serde_json::from_str(text).unwrap_or_else(|_| Some(text.to_owned())))
}

fn malformed(error: &serde_json::Error) -> Error {
    Error::invalid("the body is not valid JSON").with_detail(error.to_string())
}
