//! Cases from Protobuf's specification: presence, merging, well-known types, ranges, editions, and Confluent's header.

use std::sync::Arc;

use arrow_schema::{DataType, Field, Schema, TimeUnit};
use proptest::prelude::*;
use prost_reflect::DynamicMessage;
use prost_reflect::prost::Message as _;

use super::super::tests::options;
use super::tests::{CLASS, DEFAULTS, IGNORES, list, map, parsed, read, shown, testdata, written};
use super::*;

const SCHEMA: &str = r#"syntax = "proto3";
    import "google/protobuf/struct.proto";
    import "google/protobuf/timestamp.proto";
    import "google/protobuf/wrappers.proto";
    message M {
        map<string, Line> lines = 1;
        message Line { optional int32 n = 1; google.protobuf.Timestamp at = 2; }
        oneof way { string card = 2; string iban = 3; Line line = 4; }
        google.protobuf.Timestamp at = 5;
        google.protobuf.Int32Value count = 6;
        map<int32, int32> numbers = 7;
        google.protobuf.Value value = 8;
        google.protobuf.Struct object = 9;
        google.protobuf.ListValue array = 10;
        repeated google.protobuf.StringValue notes = 11;
        double ratio = 12;
    }
    message Second { int32 n = 1; }"#;

const M: [(&str, &str); 2] = [("protobuf.schema", SCHEMA), (CLASS, "M")];

fn table(columns: &[(&str, DataType)]) -> SchemaRef {
    let fields = columns.iter().map(|(name, data_type)| Field::new(*name, data_type.clone(), true));
    Arc::new(Schema::new(fields.collect::<Vec<_>>()))
}

fn row(columns: &[(&str, DataType)]) -> DataType {
    DataType::Struct(table(columns).fields().clone())
}

fn timestamp() -> DataType {
    DataType::Timestamp(TimeUnit::Millisecond, None)
}

fn line() -> DataType {
    row(&[("n", DataType::Int32), ("at", timestamp())])
}

/// Decodes one message, and returns its row as JSON.
fn decode(message: &[u8], columns: &[(&str, DataType)], given: &[(&str, &str)]) -> Result<String> {
    Ok(shown(&read(&[message.to_vec()], table(columns), given)?.rows).trim_end().to_owned())
}

/// Encodes one row, given as JSON, as a message.
fn encode(json: &str, columns: &[(&str, DataType)], given: &[(&str, &str)]) -> Result<Vec<u8>> {
    let mut out = Records::default();
    ProtobufEncoder::new(&options(given), &table(columns))?.encode(&parsed(&table(columns), json), &mut out)?;
    Ok(out.bytes)
}

#[test]
fn unset_fields_in_map_values_are_null_unless_defaults_are_wanted() {
    let columns = [("lines", map(DataType::Utf8, line()))];
    // An entry with an empty value, and one without a key or a value.
    let message = [10, 5, 10, 1, b'a', 18, 0, 10, 0];
    let expected = |value: &str| format!(r#"{{"lines":{{"a":{value},"":{value}}}}}"#);
    assert_eq!(decode(&message, &columns, &M).unwrap(), expected(r#"{"n":null,"at":null}"#));
    let defaults = decode(&message, &columns, &[M[0], M[1], DEFAULTS]).unwrap();
    assert_eq!(defaults, expected(r#"{"n":0,"at":"1970-01-01 00:00:00"}"#));
}

#[test]
fn a_member_of_a_oneof_clears_the_earlier_one_even_if_it_has_no_column() {
    let message = [18, 1, b'c', 26, 1, b'i'];
    let columns = [("card", DataType::Utf8), ("iban", DataType::Utf8)];
    assert_eq!(decode(&message, &columns, &M).unwrap(), r#"{"card":null,"iban":"i"}"#);
    assert_eq!(decode(&message, &columns[..1], &M).unwrap(), r#"{"card":null}"#);
}

#[test]
fn the_last_entry_of_a_map_key_wins_in_small_and_large_maps() {
    for size in [2, 100] {
        let entries = (1..=size).map(|key| [58, 4, 8, key, 16, 1]).chain([[58, 4, 8, 1, 16, 9]]);
        let message: Vec<u8> = entries.flatten().collect();
        let rows = read(&[message], table(&[("numbers", map(DataType::Int32, DataType::Int32))]), &M).unwrap().rows;
        let others: String = (2..=size).map(|key| format!(", {key}: 1")).collect();
        assert_eq!(
            arrow::util::display::array_value_to_string(rows.column(0), 0).unwrap(),
            format!("{{1: 9{others}}}")
        );
    }
}

/// Encoded fields of `M`, which overlap in every way that has a merge rule.
const FIELDS: [&[u8]; 13] = [
    &[10, 7, 10, 1, b'a', 18, 2, 8, 1],
    &[10, 13, 10, 1, b'a', 18, 2, 8, 2, 18, 4, 18, 2, 8, 3],
    &[18, 1, b'c'],
    &[26, 1, b'i'],
    &[34, 2, 8, 7],
    &[34, 4, 18, 2, 8, 9],
    &[42, 2, 8, 60],
    &[42, 4, 16, 0xc0, 0x84, 0x3d],
    &[50, 2, 8, 5],
    &[50, 0],
    &[66, 3, 26, 1, b's'],
    &[66, 2, 32, 1],
    &[90, 3, 10, 1, b'n'],
];

proptest! {
    #[test]
    fn concatenated_messages_are_merged_as_the_library_merges_them(
        fields in prop::collection::vec(prop::sample::select(FIELDS.as_slice()), 0..8),
        unread in 0..8_usize,
    ) {
        let mut columns = vec![
            ("lines", map(DataType::Utf8, line())),
            ("card", DataType::Utf8),
            ("iban", DataType::Utf8),
            ("line", line()),
            ("at", timestamp()),
            ("count", DataType::Int32),
            ("value", DataType::Utf8),
            ("notes", list(DataType::Utf8)),
        ];
        columns.remove(unread);
        let message = fields.concat();
        let merged = DynamicMessage::decode(schema::message(&options(&M)).unwrap(), message.as_slice()).unwrap();
        prop_assert_eq!(decode(&message, &columns, &M).unwrap(), decode(&merged.encode_to_vec(), &columns, &M).unwrap());
    }
}

#[test]
fn a_value_is_read_as_the_json_format_reads_a_string_column() {
    let number = [&[17], 5.0_f64.to_le_bytes().as_slice()].concat();
    let cases: [(&[u8], &str); 6] = [
        (b"\x1a\x04blue", r#""blue""#),
        (&[8, 0], "null"),
        (&[], "null"),
        (&[32, 1], r#""true""#),
        (&number, r#""5""#),
        (&[50, 5, 10, 3, 26, 1, b'x'], r#""[\"x\"]""#),
    ];
    for (value, expected) in cases {
        let message = [&[66, value.len() as u8], value].concat();
        assert_eq!(decode(&message, &[("value", DataType::Utf8)], &M).unwrap(), format!(r#"{{"value":{expected}}}"#));
    }
    assert_eq!(decode(&[], &[("value", DataType::Int32)], &M).unwrap_err().code, Code::Unsupported);
}

#[test]
fn well_known_types_are_written_as_they_are_read() {
    let columns = [
        ("count", DataType::Decimal128(5, 1)),
        ("value", DataType::Utf8),
        ("object", DataType::Utf8),
        ("array", DataType::Utf8),
        ("notes", list(DataType::Utf8)),
    ];
    let json =
        r#"{"count":0.0,"value":"blue","object":"{\"a\":[1,null],\"b\":0.5}","array":"[true]","notes":["","x"]}"#;
    assert_eq!(decode(&encode(json, &columns, &M).unwrap(), &columns, &M).unwrap(), json);
    assert_eq!(encode(r#"{"count":5}"#, &columns, &M).unwrap(), [50, 2, 8, 5]);
    for (json, detail) in [
        (r#"{"count":0.5}"#, "column count: 0.5 is not an integer"),
        (r#"{"object":"[]"}"#, "column object: the string is not a JSON object"),
        (r#"{"array":"[9007199254740993]"}"#, "column array: 9007199254740993 cannot be stored exactly as a double"),
    ] {
        assert_eq!(encode(json, &columns, &M).unwrap_err().detail.as_deref(), Some(detail));
    }
}

#[test]
fn every_integer_type_is_written_up_to_its_limits_and_no_further() {
    let columns = [("n", DataType::Decimal128(20, 0))];
    let ranges: [(&[&str], i128, i128); 4] = [
        (&["int32", "sint32", "sfixed32"], i32::MIN.into(), i32::MAX.into()),
        (&["int64", "sint64", "sfixed64"], i64::MIN.into(), i64::MAX.into()),
        (&["uint32", "fixed32"], 0, u32::MAX.into()),
        (&["uint64", "fixed64"], 0, u64::MAX.into()),
    ];
    for (types, least, greatest) in ranges {
        for name in types {
            let schema = format!("syntax = 'proto3'; message M {{ {name} n = 1; }}");
            let given = [("protobuf.schema", schema.as_str()), (CLASS, "M")];
            for json in [least, greatest].map(|value| format!(r#"{{"n":{value}}}"#)) {
                assert_eq!(decode(&encode(&json, &columns, &given).unwrap(), &columns, &given).unwrap(), json);
            }
            for value in [least - 1, greatest + 1] {
                let error = encode(&format!(r#"{{"n":{value}}}"#), &columns, &given).unwrap_err();
                let expected = format!("column n: {value} is out of the field's range, {least} to {greatest}");
                assert_eq!(error.detail, Some(expected), "{name}");
            }
        }
    }
}

#[test]
fn floats_enums_and_timestamps_out_of_range_are_rejected() {
    let schema = "syntax = 'proto3'; enum E { A = 0; } message M { float f = 1; repeated E e = 2; }";
    let given = [("protobuf.schema", schema), (CLASS, "M")];
    let columns = [("f", DataType::Float64), ("e", list(DataType::Int64))];
    assert_eq!(encode(r#"{"f":0.5,"e":[7]}"#, &columns, &given).unwrap(), [13, 0, 0, 0, 63, 18, 1, 7]);
    for json in [r#"{"f":1e300}"#, r#"{"e":[5000000000]}"#] {
        assert_eq!(encode(json, &columns, &given).unwrap_err().code, Code::InvalidArgument, "{json}");
    }
    let double = [&[97], 1e300_f64.to_le_bytes().as_slice()].concat();
    let error = decode(&double, &[("ratio", DataType::Float32)], &M).unwrap_err();
    assert!(error.detail.unwrap().starts_with("column ratio: 1e300 is not a valid FLOAT"));
    // The `seconds` field holds milliseconds.
    let mut time = vec![42, 7, 8];
    wire::push_varint(1_769_853_600_000, &mut time);
    let error = decode(&time, &[("at", timestamp())], &M).unwrap_err();
    assert!(error.detail.unwrap().starts_with("column at: second 1769853600000 is not a valid TIMESTAMP(3)"));
}

#[test]
fn a_required_field_cannot_be_left_out() {
    let given = [("protobuf.schema", "message M { required int32 a = 1; optional int32 b = 2; }"), (CLASS, "M")];
    let columns = [("a", DataType::Int32), ("b", DataType::Int32)];
    let error = encode("{}", &columns, &given).unwrap_err();
    assert_eq!(error.detail.as_deref(), Some("column a: the value is NULL, but the field is required"));
    let error = encode("{}", &columns[1..], &given).unwrap_err();
    assert_eq!(error.detail.as_deref(), Some("the required field M.a has no column"));
}

#[test]
fn a_confluent_header_is_removed_if_it_names_the_message_of_the_table() {
    let columns = [("n", DataType::Int32)];
    let framed = |indexes: &[u8]| [&[0, 0, 0, 0, 7], indexes, &[8, 5]].concat();
    let given = |class| [M[0], (CLASS, class)];
    assert_eq!(decode(&framed(&[2, 2]), &columns, &given("Second")).unwrap(), r#"{"n":5}"#);
    assert_eq!(decode(&framed(&[4, 0, 0]), &columns, &given("M.Line")).unwrap(), r#"{"n":5}"#);
    for indexes in [&[0][..], &[2, 0]] {
        assert_eq!(decode(&framed(indexes), &[("card", DataType::Utf8)], &M).unwrap(), r#"{"card":null}"#);
        let detail = decode(&framed(indexes), &columns, &given("Second")).unwrap_err().detail.unwrap();
        assert!(detail.contains("names message [0] of schema 7, but Second is message [1]"), "{detail}");
    }
    for damaged in [&[0][..], &[0, 0, 0, 0, 7], &[0; 6], &[0, 0, 0, 0, 7, 1], &[0, 0, 0, 0, 7, 4, 0]] {
        assert!(decode(damaged, &[], &M).unwrap_err().detail.unwrap().contains("Confluent Schema Registry header"));
    }
    let mixed = read(&[framed(&[0]), framed(&[2, 2])], table(&columns), &[M[0], (CLASS, "Second"), IGNORES]).unwrap();
    assert_eq!((mixed.rows.num_rows(), mixed.skipped), (1, 1));
    assert!(mixed.warnings[0].message.starts_with("Protobuf records are skipped"));
}

const SCHEMA_IDS: &str = "protobuf.confluent.schema-ids";

/// A record whose field 1 is its schema id, after a Confluent header with these encoded indexes.
fn framed_record(schema_id: u8, indexes: &[u8]) -> Vec<u8> {
    [&[0, 0, 0, 0, schema_id], indexes, &[8, schema_id]].concat()
}

#[test]
fn the_first_header_raises_a_warning_unless_the_table_lists_its_schemas() {
    let records = [framed_record(1, &[0]), framed_record(2, &[0]), framed_record(3, &[0]), framed_record(4, &[2, 2])];
    let decode_all = |given: &[(&str, &str)]| {
        let given =
            [&[("protobuf.schema", "syntax = 'proto3'; message M { int32 n = 1; }"), (CLASS, "M")], given].concat();
        let decoded = read(&records, table(&[("n", DataType::Int32)]), &given)?;
        let ids: String = shown(&decoded.rows).chars().filter(char::is_ascii_digit).collect();
        Ok::<_, Error>((ids, decoded.warnings.into_iter().map(|warning| warning.location).collect::<Vec<_>>()))
    };
    let (ids, warnings) = decode_all(&[IGNORES]).unwrap();
    assert_eq!(ids, "123");
    assert_eq!(warnings, ["message 0", "message 3"]);
    assert!(decode_all(&[]).unwrap_err().hint.unwrap().ends_with("add '4:1' to 'protobuf.confluent.schema-ids'."));
    assert_eq!(decode_all(&[(SCHEMA_IDS, "*; 4:1")]).unwrap(), ("1234".to_owned(), Vec::new()));
    assert_eq!(decode_all(&[(SCHEMA_IDS, "1;4:1"), IGNORES]).unwrap(), ("14".to_owned(), Vec::new()));
    let detail = decode_all(&[(SCHEMA_IDS, "1")]).unwrap_err().detail.unwrap();
    assert!(detail.contains("of schema 2, which 'protobuf.confluent.schema-ids' does not list"), "{detail}");
    for invalid in ["", "x", "1:", "1:-1"] {
        assert_eq!(decode_all(&[(SCHEMA_IDS, invalid)]).unwrap_err().code, Code::InvalidArgument, "{invalid}");
    }
}

#[test]
fn an_index_that_can_mean_two_nested_messages_is_rejected_unless_it_is_listed() {
    let schema = "syntax = 'proto3';
        message O { map<string, string> tags = 1; message A { int32 n = 1; } message B { int32 n = 1; } }";
    let columns = [("n", DataType::Int32)];
    for (class, unambiguous) in [("O.A", 0), ("O.B", 4)] {
        let given = [("protobuf.schema", schema), (CLASS, class), (SCHEMA_IDS, "7:0.1")];
        assert_eq!(decode(&framed_record(7, &[4, 0, unambiguous]), &columns, &given[..2]).unwrap(), r#"{"n":7}"#);
        let ambiguous = framed_record(7, &[4, 0, 2]);
        assert!(decode(&ambiguous, &columns, &given[..2]).unwrap_err().detail.unwrap().contains("or another message"));
        assert_eq!(decode(&ambiguous, &columns, &given).unwrap(), r#"{"n":7}"#);
    }
}

#[test]
fn only_declared_values_of_a_closed_enum_are_written() {
    let columns = [("e", DataType::Int32), ("r", list(DataType::Utf8))];
    let proto2 = "enum E { A = 1; B = 2; } message M { optional E e = 1; repeated E r = 2; }";
    let edition = "edition = '2023'; enum E { option features.enum_type = CLOSED; A = 1; B = 2; }
        message M { E e = 1; repeated E r = 2; int32 n = 3 [features.field_presence = IMPLICIT]; }";
    // Editions pack repeated fields by default.
    for (schema, expected) in [(proto2, &[8, 2, 16, 2, 16, 1, 16, 2][..]), (edition, &[8, 2, 18, 3, 2, 1, 2])] {
        let given = [("protobuf.schema", schema), (CLASS, "M")];
        assert_eq!(encode(r#"{"e":2,"r":["B",null,"2"]}"#, &columns, &given).unwrap(), expected);
        for (json, column) in [(r#"{"e":9}"#, "e"), (r#"{"r":["9"]}"#, "r")] {
            let detail = encode(json, &columns, &given).unwrap_err().detail;
            assert_eq!(detail, Some(format!("column {column}: the enum has no value 9")));
        }
    }
    let open = [("protobuf.schema", "edition = '2023'; enum E { A = 0; } message M { E e = 1; }"), (CLASS, "M")];
    assert_eq!(encode(r#"{"e":9}"#, &columns[..1], &open).unwrap(), [8, 9]);
    let set = testdata("editions.desc");
    let given = [("protobuf.schema-file", set.as_str()), (CLASS, "shop.Parcel")];
    let size = schema::message(&options(&given)).unwrap().get_field_by_name("size").unwrap();
    assert!(editions::is_closed(size.kind().as_enum().unwrap()));
}

#[test]
fn a_null_element_with_a_required_field_is_rejected() {
    let given =
        [("protobuf.schema", "message X { required int32 x = 1; } message M { repeated X l = 1; }"), (CLASS, "M")];
    let error = encode(r#"{"l":[null]}"#, &[("l", list(row(&[("x", DataType::Int32)])))], &given).unwrap_err();
    assert_eq!(error.detail.as_deref(), Some("column l: an element is NULL, but its field x is required"));
}

#[test]
fn a_double_in_json_keeps_its_last_digit() {
    let columns = [("object", DataType::Utf8)];
    let json = r#"{"object":"{\"e\":971.9863718547629}"}"#;
    assert_eq!(decode(&encode(json, &columns, &M).unwrap(), &columns, &M).unwrap(), json);
    let deep = format!(r#"{{"array":"{}{}"}}"#, "[".repeat(200), "]".repeat(200));
    for json in [r#"{"array":"[1e999]"}"#, r#"{"array":"[1,]"}"#, &deep] {
        assert_eq!(encode(json, &[("array", DataType::Utf8)], &M).unwrap_err().code, Code::InvalidArgument);
    }
}

#[test]
fn nanoseconds_outside_a_second_are_malformed() {
    let mut time = vec![42, 6, 16];
    wire::push_varint(2_000_000_000, &mut time);
    let error = decode(&time, &[("at", timestamp())], &M).unwrap_err();
    assert!(error.detail.unwrap().starts_with("column at: nanosecond 2000000000 is not a valid TIMESTAMP(3)"));
}

#[test]
fn schemas_and_class_names_that_protoc_accepts_are_accepted() {
    for (schema, class) in [
        ("package p; service Schema {} message M { optional int32 n = 1; }", "p.SchemaOuterClass$M"),
        ("package p; message M { message Schema {} optional int32 n = 1; }", "p.SchemaOuterClass$M"),
        ("message M { optional int32 n = 1; optional int32 foo_bar = 2; optional int32 fooBar = 3; }", "M"),
        (
            "syntax = 'proto3'; import 'confluent/meta.proto'; import 'confluent/type/decimal.proto';
             message M { int32 n = 1 [(confluent.field_meta) = { doc: 'x' }]; confluent.type.Decimal d = 2; }",
            "M",
        ),
    ] {
        let given = [("protobuf.schema", schema), (CLASS, class)];
        assert_eq!(decode(&[8, 5], &[("n", DataType::Int32)], &given).unwrap(), r#"{"n":5}"#, "{schema}");
    }
}

#[test]
fn a_message_in_an_edition_is_read_and_written_as_the_python_library_writes_it() {
    let label = || row(&[("text", DataType::Utf8)]);
    let columns = table(&[
        ("implicit", DataType::Int32),
        ("explicit", DataType::Int32),
        ("preset", DataType::Utf8),
        ("packed", list(DataType::Int32)),
        ("expanded", list(DataType::Int32)),
        ("label", label()),
        ("labels", list(label())),
        ("by_name", map(DataType::Utf8, label())),
        ("road", DataType::Utf8),
        ("rail", DataType::Utf8),
        ("size", DataType::Utf8),
    ]);
    let expected = concat!(
        r#"{"implicit":0,"explicit":0,"preset":null,"packed":[1,2],"expanded":[3,4],"label":{"text":"a"},"#,
        r#""labels":[{"text":null},{"text":"b"}],"by_name":{"k":{"text":"c"}},"road":null,"rail":"r","size":"SMALL"}"#,
        "\n"
    );
    let messages = [std::fs::read(testdata("editions.bin")).unwrap()];
    for file in ["editions.proto", "editions.desc"].map(testdata) {
        let given = [("protobuf.schema-file", file.as_str()), (CLASS, "shop.Parcel")];
        let rows = read(&messages, Arc::clone(&columns), &given).unwrap().rows;
        assert_eq!(shown(&rows), expected, "{file}");
        assert_eq!(written(&rows, &given), messages, "{file}");
        let preset = decode(&[], &[("preset", DataType::Utf8)], &[given[0], given[1], DEFAULTS]).unwrap();
        assert_eq!(preset, r#"{"preset":"a;\"}"}"#, "{file}");
    }
}

#[test]
fn edition_2024_is_read_and_later_editions_are_rejected_by_name() {
    let schema = r#"edition = "2024"; option java_package = "com.example"; option features.message_encoding = DELIMITED;
        local enum E { option features.enum_type = CLOSED; ONE = 1; }
        export message M { int32 n = 1; E e = 2; map<string, M> m = 3; M inner = 4; }"#;
    let columns = [
        ("n", DataType::Int32),
        ("e", DataType::Utf8),
        ("m", map(DataType::Utf8, row(&[("n", DataType::Int32)]))),
        ("inner", row(&[("n", DataType::Int32), ("e", DataType::Utf8)])),
    ];
    // `inner` occurs twice, encoded as a group.
    let message = [16, 1, 26, 4, 18, 2, 8, 3, 35, 8, 2, 36, 35, 16, 1, 36];
    let json = decode(&message, &columns, &[("protobuf.schema", schema), (CLASS, "com.example.M")]).unwrap();
    assert_eq!(json, r#"{"n":null,"e":"ONE","m":{"":{"n":3}},"inner":{"n":2,"e":"ONE"}}"#);
    let error = decode(&[], &[], &[("protobuf.schema", "edition = '2099';"), (CLASS, "M")]).unwrap_err();
    assert_eq!(error.detail.as_deref(), Some("schema.proto: edition '2099' is not supported, only 2023 and 2024 are"));
}

#[test]
fn proto_files_may_have_a_byte_order_mark_and_errors_name_their_line() {
    let directory = tempfile::tempdir().unwrap();
    let main = directory.path().join("main.proto");
    std::fs::write(&main, "\u{feff}syntax = 'proto3';\r\nimport 'part.proto';\r\nmessage M { Part part = 1; }")
        .unwrap();
    let given = [("protobuf.schema-file", main.to_str().unwrap()), (CLASS, "M")];
    let columns = [("part", row(&[("n", DataType::Int32)]))];
    let with_part = |text: &[u8]| {
        std::fs::write(directory.path().join("part.proto"), text).unwrap();
        decode(&[10, 2, 8, 4], &columns, &given)
    };
    let part = b"\xef\xbb\xbfedition = '2023'; // Gr\xf6\xdfe\nmessage Part { int32 n = 1; }";
    assert_eq!(with_part(part).unwrap(), r#"{"part":{"n":4}}"#);
    let detail = with_part(b"syntax = 'proto3';\nmessage Part { int32 n = ; }").unwrap_err().detail.unwrap();
    assert!(detail.starts_with("part.proto:2:26: "), "{detail}");
}
