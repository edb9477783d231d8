//! Tests of partial rows that look complete, and of complete rows that look partial.

use super::*;

const OSLO: &str = r#"{"id":1,"city":"Oslo","amount":10}"#;
const NULLS: &str = r#"{"id":1,"city":null,"amount":null}"#;
const KEY_ONLY: &str = "the old row has values only in its key";
const LACKS_CITY: &str = "column city: the old row has no value for this column";
const MAY_BE_PARTIAL: &str = "the old row of an event has NULL where";
const DIFFERS: &str = "the old row of an event differs";

fn insert(row: &str) -> String {
    postgresql("c", "null", row)
}

fn delete(row: &str) -> String {
    postgresql("d", row, "null")
}

fn not_null(fields: Vec<Field>, name: &str) -> Vec<Field> {
    let declare = |field: Field| if field.name() == name { field.with_nullable(false) } else { field };
    fields.into_iter().map(declare).collect()
}

#[test]
fn a_column_default_does_not_make_a_padded_row_complete() {
    let added = insert(r#"{"id":1,"city":"Oslo","amount":10,"status":"paid"}"#);
    let padded = delete(r#"{"id":1,"city":null,"amount":null,"status":"new"}"#);
    assert_never_skipped(columns(&["city", "amount"]), &[KEY], &[&added, &padded], LACKS_CITY);
    assert_warnings(vec![column("status", DataType::Utf8)], &[KEY], &[&added, &padded], &[DIFFERS]);
    // The reader cannot compare a row that it has not added, or one whose key it does not know.
    let other = added.replace(r#""id":1"#, r#""id":2"#);
    assert_warnings(all(), &[KEY], &[&other, &padded], &[MAY_BE_PARTIAL]);
    assert_warnings(all(), &[], &[&added, &padded], &[MAY_BE_PARTIAL]);
}

#[test]
fn a_delete_of_an_unknown_key_raises_a_warning_until_padding_with_defaults_is_ruled_out() {
    let row = |id: u32, city: &str| format!(r#"{{"id":{id},"city":"{city}","amount":1}}"#);
    let unknown = delete(&row(9, "none"));
    let may_have_defaults = ["the old row of a delete cannot be verified"];
    for given in [&[KEY][..], &[]] {
        assert_warnings(all(), given, &[&unknown], &may_have_defaults);
        assert_warnings(all(), given, &[&insert(OSLO), &unknown], &may_have_defaults);
        assert_warnings(all(), given, &[&insert(OSLO), &delete(OSLO), &unknown], &[]);
        assert_warnings(all(), given, &[&postgresql("u", &row(2, "Bonn"), &row(2, "Rome")), &unknown], &[]);
        assert_warnings(all(), given, &[&unknown.replace("postgresql", "mysql")], &[]);
    }
    // A row that had its default values proves nothing.
    assert_warnings(all(), &[KEY], &[&insert(&row(1, "none")), &delete(&row(1, "none")), &unknown], &may_have_defaults);
    assert_warnings(columns(&["id"]), &[KEY], &[&unknown], &[]);
    assert_warnings(upserts(), &[KEY], &[&unknown], &[]);
    assert_warnings(all(), &[KEY, ("debezium-json.assume-complete-rows", "true")], &[&unknown], &[]);
}

#[test]
fn the_zero_of_a_variable_scale_decimal_is_padding() {
    let padded = delete(r#"{"id":1,"city":null,"amount":{"scale":0,"value":"AA=="}}"#);
    assert_never_skipped(all(), &[KEY], &[&padded], KEY_ONLY);
    assert_eq!(changelog(all(), &[KEY], &[&padded.replace("AA==", "AQ==")]), ["-D 1|NULL|1"]);
}

#[test]
fn a_padded_old_row_is_rejected_from_any_source_if_the_reader_has_added_its_key() {
    let update = postgresql("u", NULLS, r#"{"id":1,"city":"Oslo","amount":15}"#);
    let unlogged = postgresql("u", r#"{"id":1,"city":null,"amount":10}"#, r#"{"id":1,"city":null,"amount":15}"#);
    for event in [&update, &unlogged, &delete(NULLS)] {
        for source in ["oracle", "mysql", "yugabytedb"] {
            assert_never_skipped(all(), &[KEY], &[&insert(OSLO), &event.replace("postgresql", source)], LACKS_CITY);
        }
    }
    assert_never_skipped(all(), &[KEY], &[&insert(OSLO), &update], LACKS_CITY);
    assert_warnings(all(), &[KEY], &[&update], &[MAY_BE_PARTIAL]);
    let zeros = delete(r#"{"id":2,"city":"","amount":0}"#);
    assert_never_skipped(all(), &[KEY], &[&update, &zeros], KEY_ONLY);
}

#[test]
fn complete_rows_with_nulls_raise_no_warning() {
    let open = r#"{"id":1,"city":"Oslo","amount":null}"#;
    let records = [
        postgresql("u", r#"{"id":7,"city":"Bonn","amount":null}"#, r#"{"id":7,"city":"Bonn","amount":1}"#),
        delete(r#"{"id":8,"city":null,"amount":3}"#),
        insert(NULLS),
        postgresql("u", NULLS, OSLO),
        postgresql("u", OSLO, open),
        delete(open),
        insert(OSLO),
        delete(OSLO),
    ];
    assert_warnings(all(), &[KEY], &records.each_ref().map(String::as_str), &[]);
}

#[test]
fn a_repeated_update_raises_one_warning() {
    let open = r#"{"id":1,"city":"Oslo","amount":null}"#;
    let update = postgresql("u", open, OSLO);
    assert_warnings(all(), &[KEY], &[&insert(open), &update, &update, &update], &[DIFFERS]);
}

#[test]
fn a_row_of_nulls_is_suspicious_even_after_a_complete_old_row() {
    let update = postgresql("u", r#"{"id":2,"city":"Oslo","amount":20}"#, r#"{"id":2,"city":"Oslo","amount":21}"#);
    assert_warnings(all(), &[], &[&insert(OSLO), &update, &delete(NULLS)], &[MAY_BE_PARTIAL]);
}

#[test]
fn a_delete_whose_key_is_padding_is_rejected() {
    let by_index = delete(r#"{"id":0,"city":null,"amount":null,"email":"a@example.com"}"#);
    let key_zero = delete(r#"{"id":0,"city":null,"amount":null}"#);
    for fields in [all(), upserts()] {
        assert_never_skipped(fields, &[KEY], &[&insert(OSLO), &by_index], "the old row has no value in its key");
    }
    assert_warnings(columns(&["id", DELETED_COLUMN]), &[KEY], &[&by_index], &["a delete has zero as its key"]);
    assert_warnings(upserts(), &[KEY], &[&key_zero], &[]);
}

#[test]
fn the_primary_key_counts_and_not_the_key_of_kafka_records() {
    use weir_types::connector::settings::SOURCE_KEY;
    let prefixed = [(KEY_FIELDS, "k_id"), ("key.fields-prefix", "k_"), (SOURCE_KEY.key(), "k_id")];
    for given in [
        &prefixed[..],
        &[(KEY_FIELDS, "city"), (SOURCE_KEY.key(), "id")],
        &[(KEY_FIELDS, "city"), (SOURCE_KEY.key(), "")],
    ] {
        assert_never_skipped(columns(&["amount"]), given, &[&delete(NULLS)], KEY_ONLY);
    }
}

#[test]
fn a_minimal_update_from_mysql_does_not_overwrite_values_with_null() {
    for (format, array) in [(MAXWELL, false), (CANAL, true)] {
        let event = |kind: &str, row: &str| match array {
            true => format!(r#"{{"type":"{kind}","data":[{row}]}}"#),
            false => format!(r#"{{"type":"{kind}","data":{row}}}"#),
        };
        let full = event("insert", OSLO);
        let short = event("insert", r#"{"id":3,"amount":5}"#);
        let minimal = event("update", r#"{"id":1,"amount":15}"#);
        let error =
            assert_never_skipped(upserts(), &[format, KEY], &[&full, &minimal], "column city: the new row has no");
        assert!(!error.hint.unwrap().contains("upsert"));
        assert_warnings(upserts(), &[format, KEY], &[&minimal], &["an update omits a column"]);
        assert_warnings(upserts(), &[format, KEY], &[&full, &short, &minimal], &["an update omits a column"]);
        assert_warnings(upserts(), &[format, KEY], &[&short, &minimal], &[]);
        for fields in [all(), columns(&["amount"])] {
            let reason = "the event does not contain the old row";
            let error = assert_never_skipped(fields, &[format, KEY], &[&full, &short, &minimal], reason);
            assert!(!error.hint.unwrap().contains("upsert"));
        }
    }
}

#[test]
fn maxwell_may_omit_a_column_that_an_update_sets_to_null() {
    let added = format!(r#"{{"type":"insert","data":{OSLO}}}"#);
    let update = r#"{"type":"update","data":{"id":1,"amount":10},"old":{"city":"Oslo"}}"#;
    assert_eq!(changelog(all(), &[MAXWELL, KEY], &[&added, update])[1..], ["-U 1|Oslo|10", "+U 1|NULL|10"]);
    assert_warnings(all(), &[MAXWELL, KEY], &[&added, update], &[]);
}

#[test]
fn an_update_without_previous_values_changes_nothing_if_its_row_is_known_to_be_complete() {
    let added = format!(r#"{{"type":"INSERT","data":[{OSLO}]}}"#);
    let update = format!(r#"{{"type":"UPDATE","data":[{OSLO}],"old":null}}"#);
    let expected = ["-U 1|Oslo|10", "+U 1|Oslo|10"];
    assert_eq!(changelog(all(), &[CANAL, KEY], &[&added, &update])[1..], expected);
    assert_eq!(changelog(all(), &[CANAL, ("canal-json.assume-complete-rows", "true")], &[&update]), expected);
    assert_never_skipped(all(), &[CANAL, KEY], &[&update], "the event does not contain the old row");
    let misaligned = format!(r#"{{"type":"UPDATE","data":[{OSLO},{NULLS}],"old":[{{"amount":1}}]}}"#);
    assert_never_skipped(all(), &[CANAL, KEY], &[&misaligned], "'old' does not have one element for each row");
}

#[test]
fn golden_gate_may_send_an_empty_or_keyless_old_row_to_an_upsert_table() {
    for before in ["{}", "{ }", r#"{"amount":5}"#] {
        let update = format!(r#"{{"op_type":"U","before":{before},"after":{OSLO}}}"#);
        assert_eq!(changelog(not_null(upserts(), "id"), &[OGG, KEY, IGNORES], &[&update]), ["+I 1|Oslo|10|NULL"]);
    }
}

#[test]
fn a_partial_row_that_violates_not_null_is_not_skipped() {
    let compressed = r#"{"op_type":"U","before":{"id":1,"amount":10},"after":{"id":1,"amount":15}}"#;
    assert_never_skipped(not_null(all(), "city"), &[OGG, KEY], &[compressed], LACKS_CITY);
    assert_never_skipped(not_null(upserts(), "city"), &[OGG, KEY], &[compressed], "column city: the new row has no");
    let padded = delete(r#"{"id":1,"city":null,"amount":null,"status":"new"}"#);
    assert_never_skipped(not_null(all(), "city"), &[KEY], &[&padded], LACKS_CITY);
    assert_never_skipped(not_null(upserts(), "city"), &[(KEY_FIELDS, "city")], &[&padded], LACKS_CITY);
}

#[test]
fn the_delete_of_a_skipped_row_is_skipped() {
    let row = r#"{"id":1,"city":null,"amount":10}"#;
    let decoded = decode(not_null(all(), "city"), &[KEY, IGNORES], &[&insert(row), &delete(row)]).unwrap();
    assert_eq!((decoded.rows.num_rows(), decoded.skipped), (0, 2));
}

#[test]
fn a_repeated_insert_or_delete_of_a_key_raises_a_warning() {
    let added = insert(OSLO);
    let removed = delete(OSLO);
    let read_again = postgresql("r", "null", &OSLO.replace("10", "11"));
    for second in [&added, &read_again] {
        assert_warnings(all(), &[KEY], &[&added, second], &["an event adds a row for a key"]);
    }
    assert_warnings(columns(&[]), &[KEY], &[&added, &added], &["an event adds a row for a key"]);
    assert_warnings(all(), &[KEY], &[&added, &removed, &removed], &["an event updates or deletes a row that"]);
    assert_warnings(all(), &[KEY], &[&added, &removed, &added, &removed], &[]);
    assert_warnings(all(), &[], &[&added, &added, &removed, &removed], &[]);
    assert_warnings(upserts(), &[KEY], &[&added, &added, &removed, &removed], &[]);
}

#[test]
fn an_added_or_dropped_column_raises_a_warning_if_rows_cannot_be_matched() {
    let short = r#"{"id":1,"city":"Oslo"}"#;
    let other = r#"{"id":2,"city":"Bonn"}"#;
    let changed = ["the columns of the events have changed"];
    assert_warnings(all(), &[], &[&insert(short), &postgresql("u", OSLO, OSLO)], &changed);
    assert_warnings(all(), &[], &[&insert(OSLO), &insert(other), &delete(short)], &changed);
    assert_warnings(all(), &[], &[&insert(short), &insert(OSLO), &delete(short), &delete(OSLO)], &[]);
    let update = postgresql("u", "null", short);
    assert_warnings(upserts(), &[KEY], &[&insert(OSLO), &update], &["an update omits a column that earlier rows had"]);
}

#[test]
fn a_field_in_another_letter_case_raises_a_warning() {
    let added = insert(r#"{"id":1,"CITY":"Oslo"}"#);
    assert_warnings(all(), &[], &[&added], &["a column is read as NULL, because"]);
    assert_warnings(columns(&["id", "amount"]), &[], &[&added], &[]);
}
