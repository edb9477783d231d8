//! Compares the JSON reader with `serde_json` on damaged input: both must accept the same records and read the same values.

use std::sync::Arc;

use arrow::array::AsArray;
use arrow::datatypes::Int64Type;
use arrow_schema::{DataType, Field};
use proptest::prelude::*;
use serde_json::Value;
use serde_json::value::RawValue;

use super::IGNORE_ERRORS;
use crate::format::rows::Decoder;
use crate::format::tests::{json_decoder, read};

const RECORDS: [&str; 4] = [
    r#"{"id":10,"name":"a","price":-10.05,"other":100.5,"flag":true,"unread":"x"}"#,
    r#"{"row":{"id":1,"x":[]},"list":[1,20,null],"map":{"a":1,"b":2},"name":"\u00e9\n\"","id":-5}"#,
    r#"{ "other" : {"a":[1e+5,{"b":"\\\u0041"},[]],"c":{}}, "name": [0, {"d":false}], "id": 0 }"#,
    r#"[{"id":1},{"id":2,"name":"b"}]"#,
];

/// The characters that are inserted to corrupt a record. They cannot form the reader's two extensions (control
/// characters, `NaN`).
const DAMAGE: &str = ",:{}[]\"\\ 01-+.eux";

/// Decoders that read all, some and none of the fields, because skipped values take other paths through the scanner.
fn decoders() -> Vec<Decoder> {
    let integer = |name: &str| Field::new(name, DataType::Int64, true);
    let entry = vec![Field::new("keys", DataType::Utf8, false), integer("values")];
    let entry = Field::new("entries", DataType::Struct(entry.into()), false);
    let fields = [
        integer("id"),
        Field::new("name", DataType::Utf8, true),
        Field::new("price", DataType::Decimal128(10, 2), true),
        Field::new("flag", DataType::Boolean, true),
        Field::new("row", DataType::Struct(vec![integer("id")].into()), true),
        Field::new("list", DataType::List(Arc::new(integer("element"))), true),
        Field::new("map", DataType::Map(Arc::new(entry), false), true),
    ];
    // With the option, only a syntax error skips a record.
    [fields.len(), 2, 0].map(|count| json_decoder(fields[..count].to_vec(), &[(IGNORE_ERRORS, "true")])).into()
}

/// The objects that `serde_json` finds in a record, or `None` if the record is malformed.
fn expected_objects(record: &str) -> Option<Vec<&RawValue>> {
    let whole: &RawValue = serde_json::from_str(record).ok()?;
    let objects = serde_json::from_str::<Vec<&RawValue>>(record).unwrap_or_else(|_| vec![whole]);
    objects.iter().all(|object| object.get().starts_with('{')).then_some(objects)
}

/// The intact record is read first, so that the damaged one meets the fast path for repeated field names.
fn compare(decoder: &mut Decoder, intact: &str, damaged: &str) {
    assert_eq!(read(decoder, &[intact]).unwrap().skipped, 0, "{intact}");
    let decoded = read(decoder, &[damaged]).unwrap();
    let Some(objects) = expected_objects(damaged) else {
        assert_eq!((decoded.rows.num_rows(), decoded.skipped), (0, 1), "{damaged}");
        return;
    };
    assert_eq!((decoded.rows.num_rows(), decoded.skipped), (objects.len(), 0), "{damaged}");
    if decoded.rows.num_columns() == 0 {
        return;
    }
    let ids = decoded.rows["id"].as_primitive::<Int64Type>();
    let names = decoded.rows["name"].as_string::<i32>();
    for ((object, id), name) in objects.iter().zip(ids).zip(names) {
        // A number beyond the range of a double is valid syntax, but has no `Value`.
        let Ok(object) = serde_json::from_str::<Value>(object.get()) else { continue };
        if object["id"].is_i64() || object["id"].is_null() {
            assert_eq!(id, object["id"].as_i64(), "{damaged}");
        }
        if object["name"].is_string() || object["name"].is_null() {
            assert_eq!(name, object["name"].as_str(), "{damaged}");
        }
    }
}

#[test]
fn every_single_edit_of_a_record_is_judged_as_serde_json_judges_it() {
    for mut decoder in decoders() {
        for record in RECORDS {
            for at in 0..record.len() {
                let (before, after) = record.split_at(at);
                compare(&mut decoder, record, before);
                compare(&mut decoder, record, &format!("{before}{}", &after[1..]));
                for character in DAMAGE.chars() {
                    compare(&mut decoder, record, &format!("{before}{character}{after}"));
                    compare(&mut decoder, record, &format!("{before}{character}{}", &after[1..]));
                }
            }
        }
    }
}

#[test]
fn a_long_field_name_does_not_permit_a_leading_comma_in_the_next_record() {
    let intact = format!(r#"{{"{}":1,"id":2}}"#, "x".repeat(200));
    for mut decoder in decoders() {
        compare(&mut decoder, &intact, r#"{,"id":2}"#);
    }
}

#[test]
fn control_characters_in_strings_are_accepted_as_in_flink() {
    let rows = read(&mut decoders()[0], &["{\"name\":\"a\tb\",\"other\":\"\u{1}\"}"]).unwrap().rows;
    assert_eq!(rows["name"].as_string::<i32>().value(0), "a\tb");
}

proptest! {
    #[test]
    fn several_edits_of_a_record_are_judged_as_serde_json_judges_them(
        record in prop::sample::select(RECORDS.as_slice()),
        edits in prop::collection::vec((any::<usize>(), 0..3_usize, prop::option::of(0..DAMAGE.len())), 2..5),
    ) {
        let mut damaged = record.to_owned();
        for (at, removed, inserted) in edits {
            let start = at % damaged.len();
            let end = damaged.len().min(start + removed);
            damaged.replace_range(start..end, inserted.map_or("", |index| &DAMAGE[index..=index]));
        }
        for mut decoder in decoders() {
            compare(&mut decoder, record, &damaged);
        }
    }
}
