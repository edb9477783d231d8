//! The parts of the Kafka sink that concern formats with a schema registry.

use std::sync::Arc;

use weir_connector_kinds::kafka::{KEY_SCHEMA_ID, VALUE_SCHEMA_ID};

use crate::format::Encode;

type Headers<'a> = Vec<(&'a str, Option<&'a [u8]>)>;

/// The header of each format that has schema ids, with its value unless the id precedes the payload.
pub(super) struct SchemaIds(Vec<(&'static str, Option<Arc<[u8]>>)>);

impl SchemaIds {
    pub(super) fn of(keys: Option<&dyn Encode>, values: &dyn Encode) -> Self {
        let encoders = keys.map(|keys| (KEY_SCHEMA_ID, keys)).into_iter().chain([(VALUE_SCHEMA_ID, values)]);
        let with_ids = encoders.filter(|(_, encoder)| encoder.has_schema_ids());
        Self(with_ids.map(|(name, encoder)| (name, encoder.schema_header())).collect())
    }

    /// Adds the schema ids to a row's headers. Ids that the row has copied from a source are removed, because consumers would
    /// decode the record with the wrong schema.
    pub(super) fn complete<'a>(&'a self, mut headers: Headers<'a>, is_tombstone: bool) -> Headers<'a> {
        for (name, id) in &self.0 {
            headers.retain(|(known, _)| known != name);
            if id.is_some() && !(is_tombstone && *name == VALUE_SCHEMA_ID) {
                headers.push((name, id.as_deref()));
            }
        }
        headers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copied_schema_ids_are_replaced_or_removed() {
        let ids = SchemaIds(vec![(KEY_SCHEMA_ID, None), (VALUE_SCHEMA_ID, Some(b"new".as_slice().into()))]);
        let old = Some(b"old".as_slice());
        let copied = vec![(VALUE_SCHEMA_ID, old), ("trace", old), (KEY_SCHEMA_ID, old)];
        assert_eq!(ids.complete(copied.clone(), false), [("trace", old), (VALUE_SCHEMA_ID, Some(b"new".as_slice()))]);
        assert_eq!(ids.complete(copied, true), [("trace", old)]);
    }
}
