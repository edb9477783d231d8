//! Samples of JSON documents.

use weir_pg_types::Scalar;

use super::Samples;

const DOCUMENTS: &[&str] =
    &["null", "1.50", "true", r#""a""#, "[]", r#"[1, "a", [2], null]"#, r#"{"b": 1, "a": {"b": [0, 2]}, "b": null}"#, "{", "01"];

pub(super) const SAMPLES: Samples =
    Samples { values: &[(Scalar::Json, DOCUMENTS), (Scalar::Jsonb, DOCUMENTS)], arguments: &[] };
