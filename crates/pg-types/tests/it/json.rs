//! Tests the handling of JSON that PostgreSQL has no counterpart for.

use std::sync::Arc;

use weir_pg_types::json::to_json_text;
use weir_pg_types::{Context, Datum, SqlState, Type, io};

use crate::patterns::call;

#[test]
fn operators_read_text_as_jsonb() {
    let document = r#"{"a": 1, "a": {"c": 1e1,"b":"x"}}"#;
    let expected = r#"{"b": "x", "c": 10}"#;
    let part = io::input(expected, &Type::JSONB, &Context::default()).unwrap();
    assert_eq!(call("->", &[document, "a"]).unwrap(), (Type::JSONB, vec![part]));
    assert_eq!(call("->>", &[document, "a"]).unwrap(), (Type::TEXT, vec![expected.into()]));
    assert_eq!(call("->>", &[document, "z"]).unwrap().1, [Datum::Null]);
    assert_eq!(call("->>", &[r#"{"a": 1} x"#, "a"]).unwrap_err().state(), SqlState::INVALID_TEXT_REPRESENTATION);
}

#[test]
fn maps_are_objects_and_nested_arrays_may_be_ragged() {
    let arrays = Datum::array([Datum::array([1, 2]), Datum::Null, Datum::array([3])]);
    let map = Datum::array([Datum::Record([7.into(), arrays].into()), Datum::Record([8.into(), Datum::Null].into())]);
    let map_type = Type::Map(Arc::new(Type::INT4), Arc::new(Type::array(Type::array(Type::INT4))));
    assert_eq!(to_json_text(&map, &map_type, &Context::default()).unwrap(), r#"{"7":[[1,2],null,[3]],"8":null}"#);
}
