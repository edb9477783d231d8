//! Tests of the exact input and output of formats, and round trips of arbitrary values.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, Date32Array, Decimal128Array, Float64Array, Int32Array, Int64Array,
    StringArray, StructArray, TimestampMillisecondArray,
};
use arrow::buffer::NullBuffer;
use arrow::datatypes::{Int64Type, TimestampMillisecondType};
use arrow_schema::{Field, Fields, Schema, TimeUnit};
use proptest::prelude::*;
use weir_types::connector::DELETED_COLUMN;
use weir_types::graph::ConnectorSpec;

use super::csv::{CsvEncoder, CsvOptions};
use super::json_lines::{JsonEncoder, keys};
use super::rows::{Decoded, Decoder};
use super::*;

fn schema(fields: Vec<Field>) -> SchemaRef {
    Arc::new(Schema::new(fields))
}

fn timestamp() -> DataType {
    DataType::Timestamp(TimeUnit::Millisecond, None)
}

fn timestamp_ltz() -> DataType {
    DataType::Timestamp(TimeUnit::Millisecond, Some("UTC".into()))
}

/// Returns a filesystem connector spec with these options.
pub(super) fn options(options: &[(&str, &str)]) -> ConnectorSpec {
    let options = options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    ConnectorSpec { kind: weir_connector_kinds::filesystem::KIND, options }
}

pub(super) fn json_decoder(fields: Vec<Field>, given: &[(&str, &str)]) -> Decoder {
    json::decoder(&options(given), schema(fields)).unwrap()
}

pub(super) fn csv_decoder(fields: Vec<Field>, given: &[(&str, &str)]) -> Decoder {
    let spec = options(given);
    csv::decoder(&spec, schema(fields), &CsvOptions::new(&spec).unwrap()).unwrap()
}

pub(super) fn read(decoder: &mut Decoder, records: &[&str]) -> Result<Decoded> {
    let records: Vec<&[u8]> = records.iter().map(|record| record.as_bytes()).collect();
    decoder.decode(&records, |index| format!("record {index}"))
}

fn json(fields: Vec<Field>, records: &[&str]) -> Result<Decoded> {
    read(&mut json_decoder(fields, &[]), records)
}

const JSON_IGNORES: (&str, &str) = (json::IGNORE_ERRORS, "true");
const CSV_IGNORES: (&str, &str) = (csv::IGNORE_ERRORS, "true");

#[test]
fn json_fields_are_found_by_name_and_missing_ones_are_null() {
    let nested = Fields::from(vec![Field::new("x", DataType::Int32, true), Field::new("y", DataType::Utf8, true)]);
    let fields = vec![
        Field::new("id", DataType::Int64, false),
        Field::new("nested", DataType::Struct(nested), true),
        Field::new("price", DataType::Decimal128(10, 2), true),
        Field::new("ok", DataType::Boolean, true),
        Field::new("text", DataType::Utf8, true),
    ];
    let rows = json(
        fields,
        &[
            r#"{"unknown":[1,{"a":2}],"id":9007199254740993,"nested":{"y":"ä\n\"\u00e9","z":1},"price":12.5,"ok":true}"#,
            r#" {"text":12,"id":"7","price":"0.01","nested":null,"ok":null} "#,
        ],
    )
    .unwrap()
    .rows;
    assert_eq!(rows["id"].as_primitive::<Int64Type>().values(), &[9_007_199_254_740_993, 7]);
    let nested = rows["nested"].as_struct();
    assert_eq!(nested["y"].as_string::<i32>().value(0), "ä\n\"é");
    assert!(nested["x"].is_null(0) && nested.is_null(1));
    assert_eq!(
        &rows["price"],
        &(Arc::new(Decimal128Array::from(vec![1250, 1]).with_precision_and_scale(10, 2).unwrap()) as ArrayRef)
    );
    assert_eq!(&rows["ok"], &(Arc::new(BooleanArray::from(vec![Some(true), None])) as ArrayRef));
    assert_eq!(&rows["text"], &(Arc::new(StringArray::from(vec![None, Some("12")])) as ArrayRef));
}

#[test]
fn timestamps_are_read_in_iso_8601_and_rfc_3339() {
    let records = [
        r#"{"t":"2020-02-29 12:34:56.789"}"#,
        r#"{"t":"2020-02-29T12:34:56.789"}"#,
        r#"{"t":"2020-02-29T12:34:56.789Z"}"#,
        r#"{"t":"2020-02-29T14:34:56.789+02:00"}"#,
        r#"{"t":"2020-02-29T12:34:56.789999"}"#,
    ];
    for data_type in [timestamp(), timestamp_ltz()] {
        let rows = json(vec![Field::new("t", data_type.clone(), false)], &records).unwrap().rows;
        let times = rows["t"].as_primitive::<TimestampMillisecondType>();
        assert_eq!(times.values(), &[1_582_979_696_789; 5], "{data_type}");
    }
    let rows =
        json(vec![Field::new("t", timestamp(), false)], &[r#"{"t":"2020-02-29 12:34:56"}"#, r#"{"t":"2020-02-29"}"#]);
    assert_eq!(
        rows.unwrap().rows["t"].as_primitive::<TimestampMillisecondType>().values(),
        &[1_582_979_696_000, 1_582_934_400_000]
    );
    assert!(json(vec![Field::new("t", timestamp(), true)], &[r#"{"t":"yesterday"}"#]).is_err());
}

#[test]
fn the_malformed_record_is_named_with_its_column() {
    let fields = || vec![Field::new("id", DataType::Int64, false), Field::new("n", DataType::Int32, true)];
    for (bad, reason) in [
        (r#"{"id":1,"n":"many"}"#, "n"),
        (r#"{"n":3}"#, "id"),
        (r#"{"id":null}"#, "id"),
        (r#"{"id":99999999999999999999}"#, "id"),
        (r#"{"id":1"#, "the record ends in the middle of a value"),
        (r#"{"id":1}{"id":2}"#, "object"),
        (r#"{"id":1} x"#, ""),
        ("17", "object"),
        ("[1]", ""),
        ("", "object"),
        ("null", ""),
        ("\u{0}", ""),
    ] {
        for place in [0, 1, 6] {
            let mut records = vec![r#"{"id":1,"n":null}"#; 7];
            records[place] = bad;
            let error = json(fields(), &records).err().unwrap_or_else(|| panic!("{bad:?} decodes"));
            assert_eq!(
                (error.code, error.message),
                (Code::MalformedRecord, format!("record {place} could not be decoded"))
            );
            let detail = error.detail.unwrap();
            assert!(detail.contains(reason) && detail.ends_with(&format!("the record is {bad}")), "{detail}");
        }
    }
}

#[test]
fn malformed_records_are_skipped_if_asked_for() {
    let mut decoder = json_decoder(vec![Field::new("id", DataType::Int64, false)], &[JSON_IGNORES]);
    for bad in [vec![], vec![0], vec![9], vec![3, 4, 5], (0..10).collect::<Vec<u32>>()] {
        let texts: Vec<String> =
            (0..10).map(|id| if bad.contains(&id) { "{".to_owned() } else { format!("{{\"id\":{id}}}") }).collect();
        let records: Vec<&str> = texts.iter().map(String::as_str).collect();
        let decoded = read(&mut decoder, &records).unwrap();
        let good: Vec<u32> = (0..10).filter(|id| !bad.contains(id)).collect();
        let ids: Vec<u32> =
            decoded.rows["id"].as_primitive::<Int64Type>().values().iter().map(|id| *id as u32).collect();
        assert_eq!(ids, good);
        assert_eq!(decoded.records, (!bad.is_empty()).then_some(good));
    }
}

#[test]
fn records_without_columns_are_still_counted() {
    let decoded = json(vec![], &[r#"{"a":1}"#, "{}"]).unwrap();
    assert_eq!((decoded.rows.num_rows(), decoded.rows.num_columns()), (2, 0));
    assert!(json(vec![], &["{}", "nonsense"]).is_err());
}

#[test]
fn deep_nesting_is_malformed_and_not_a_crash() {
    let nested = |depth: usize| format!("{{\"id\":{}{}}}", "[".repeat(depth), "]".repeat(depth));
    for depth in [600, 100_000] {
        let error = json(vec![Field::new("id", DataType::Int64, true)], &[&nested(depth)]).err().unwrap();
        assert_eq!(error.code, Code::MalformedRecord);
    }
    // Brackets inside strings do not count as nesting.
    let text = format!(r#"{{"t":"{}\"["}}"#, "[".repeat(2000));
    assert_eq!(json(vec![Field::new("t", DataType::Utf8, true)], &[&text]).unwrap().rows.num_rows(), 1);
}

#[test]
fn json_is_written_with_nulls_and_sql_timestamps() {
    let nested = StructArray::from(vec![(
        Arc::new(Field::new("x", DataType::Int32, true)),
        Arc::new(Int32Array::from(vec![Some(1), None])) as ArrayRef,
    )]);
    let rows = RecordBatch::try_from_iter(vec![
        ("t", Arc::new(TimestampMillisecondArray::from(vec![Some(1_577_836_800_120), None])) as ArrayRef),
        ("l", Arc::new(TimestampMillisecondArray::from(vec![1_577_836_800_000, 5]).with_timezone("+02:00"))),
        ("s", Arc::new(StringArray::from(vec!["a\"b\n", "ü"]))),
        ("d", Arc::new(Decimal128Array::from(vec![Some(-105), None]).with_precision_and_scale(5, 2).unwrap())),
        ("day", Arc::new(Date32Array::from(vec![18_321, 0]))),
        ("n", Arc::new(nested)),
    ])
    .unwrap();
    let mut out = Records::default();
    JsonEncoder::new(&rows.schema()).unwrap().encode(&rows, &mut out).unwrap();
    assert_eq!(
        String::from_utf8(out.bytes).unwrap(),
        concat!(
            r#"{"t":"2020-01-01 00:00:00.12","l":"2020-01-01 00:00:00Z","s":"a\"b\n","d":-1.05,"day":"2020-02-29","n":{"x":1}}"#,
            "\n",
            r#"{"t":null,"l":"1970-01-01 00:00:00.005Z","s":"ü","d":null,"day":"1970-01-01","n":{"x":null}}"#,
            "\n"
        )
    );
}

#[test]
fn keys_are_the_text_of_one_column_or_an_array_of_several() {
    let text: ArrayRef = Arc::new(StringArray::from(vec![Some("a\"b"), None]));
    let number: ArrayRef = Arc::new(Int64Array::from(vec![Some(5), None]));
    let key = |columns: Vec<(&str, ArrayRef)>| -> Vec<Option<String>> {
        let columns = RecordBatch::try_from_iter(columns).unwrap();
        keys(&columns).unwrap().into_iter().map(|key| key.map(|key| String::from_utf8(key).unwrap())).collect()
    };
    assert_eq!(key(vec![("t", Arc::clone(&text))]), [Some("a\"b".to_owned()), None]);
    assert_eq!(key(vec![("n", Arc::clone(&number))]), [Some("5".to_owned()), None]);
    assert_eq!(
        key(vec![("t", text), ("n", number)]),
        [Some(r#"["a\"b",5]"#.to_owned()), Some("[null,null]".to_owned())]
    );
    let time: ArrayRef = Arc::new(TimestampMillisecondArray::from(vec![1_577_836_800_500, 1_577_836_800_000]));
    let texts = ["\"2020-01-01 00:00:00.500\"", "\"2020-01-01 00:00:00\""];
    assert_eq!(key(vec![("ts", time)]), texts.map(|text| Some(text.to_owned())));
}

#[test]
fn csv_is_read_by_place_with_quotes_and_nulls() {
    let fields = vec![
        Field::new("id", DataType::Int64, false),
        Field::new("text", DataType::Utf8, true),
        Field::new("t", timestamp(), true),
        Field::new("f", DataType::Float64, true),
    ];
    let records = ["1,\"a, \"\"b\"\"\nc\",2020-01-01 00:00:00.5,1.5", "2,,,"];
    let rows = read(&mut csv_decoder(fields.clone(), &[]), &records).unwrap().rows;
    assert_eq!(&rows["text"], &(Arc::new(StringArray::from(vec!["a, \"b\"\nc", ""])) as ArrayRef));
    assert_eq!(
        &rows["t"],
        &(Arc::new(TimestampMillisecondArray::from(vec![Some(1_577_836_800_500), None])) as ArrayRef)
    );
    assert_eq!(&rows["f"], &(Arc::new(Float64Array::from(vec![Some(1.5), None])) as ArrayRef));
    let mut decoder = csv_decoder(fields, &[("csv.field-delimiter", ";"), ("csv.null-literal", "n/a")]);
    let rows = read(&mut decoder, &["1;;n/a;n/a", "2;n/a;n/a;n/a"]).unwrap().rows;
    assert_eq!(&rows["text"], &(Arc::new(StringArray::from(vec![Some(""), None])) as ArrayRef));
}

#[test]
fn decimals_are_rounded_half_up() {
    let decimals = |digits: Vec<Option<i128>>, precision, scale| -> ArrayRef {
        Arc::new(Decimal128Array::from(digits).with_precision_and_scale(precision, scale).unwrap())
    };
    let row = Fields::from(vec![Field::new("d", DataType::Decimal128(4, 1), true)]);
    let fields = vec![
        Field::new("d", DataType::Decimal128(5, 2), true),
        Field::new("r", DataType::Struct(row.clone()), true),
        Field::new("l", DataType::List(Arc::new(Field::new("element", DataType::Decimal128(2, 0), true))), true),
    ];
    let records = [
        r#"{"d":1.005,"r":{"d":"-0.05"},"l":[0.5,null,-1.5]}"#,
        r#"{"d":"-1.0049","r":{"d":1e-3}}"#,
        r#"{"d":123.4,"r":{}}"#,
        "{}",
    ];
    let rows = json(fields, &records).unwrap().rows;
    assert_eq!(&rows["d"], &decimals(vec![Some(101), Some(-100), Some(12_340), None], 5, 2));
    assert_eq!(rows["r"].as_struct().column(0), &decimals(vec![Some(-1), Some(0), None, None], 4, 1));
    assert_eq!(rows["l"].as_list::<i32>().values(), &decimals(vec![Some(1), None, Some(-2)], 2, 0));
    let fields = vec![Field::new("i", DataType::Int32, true), Field::new("d", DataType::Decimal128(5, 2), true)];
    let mut decoder = csv_decoder(fields.clone(), &[]);
    let rows = read(&mut decoder, &["1,1.005", "2,-1.0049", "3,"]).unwrap().rows;
    assert_eq!(&rows["d"], &decimals(vec![Some(101), Some(-100), None], 5, 2));
    let error = read(&mut decoder, &["1,1000"]).err().unwrap().detail.unwrap();
    assert!(error.contains("column d: 1000 is not a valid DECIMAL(5, 2);"), "{error}");
    assert!(json(fields, &[r#"{"d":1000}"#]).is_err());
}

#[test]
fn values_that_do_not_fit_are_null_where_errors_are_ignored() {
    let fields = vec![
        Field::new("id", DataType::Int64, false),
        Field::new("n", DataType::Int32, true),
        Field::new("d", DataType::Decimal128(5, 2), true),
        Field::new("t", timestamp(), true),
    ];
    let numbers = |rows: &Decoded| rows.rows["n"].as_primitive::<arrow::datatypes::Int32Type>().clone();
    let expected = arrow::array::Int32Array::from(vec![Some(1), None, None, Some(4)]);
    let records = [
        r#"{"id":1,"n":1,"d":"x","t":"yesterday"}"#,
        r#"{"id":2,"n":"many","d":2.5}"#,
        r#"{"id":"x","n":9}"#,
        r#"{"id":3,"n":{"a":1}}"#,
        r#"{"id":4,"n":4,"d":1000"#,
        r#"{"id":5,"n":4,"d":1000}"#,
    ];
    let mut decoder = json_decoder(fields.clone(), &[JSON_IGNORES]);
    let rows = read(&mut decoder, &records).unwrap();
    assert_eq!((&rows.records, numbers(&rows), rows.misfits), (&Some(vec![0, 1, 3, 5]), expected.clone(), 4));
    assert_eq!(rows.rows["d"].as_primitive::<arrow::datatypes::Decimal128Type>().value(1), 250);
    assert_eq!((rows.rows["d"].null_count(), rows.rows["t"].null_count()), (3, 4));
    let records = ["1,1,x,yesterday", "2,many,2.5,", "x,9,,", "3,\"{\",,", "4,4,,,4", "5,4,1000,"];
    let mut decoder = csv_decoder(fields, &[CSV_IGNORES]);
    let rows = read(&mut decoder, &records).unwrap();
    assert_eq!((&rows.records, numbers(&rows), rows.misfits), (&Some(vec![0, 1, 3, 5]), expected, 4));
    assert_eq!(rows.rows["d"].as_primitive::<arrow::datatypes::Decimal128Type>().value(1), 250);
    // No record is skipped.
    let rows = read(&mut decoder, &["1,x,,", "2,,,", "3,3,3,"]).unwrap();
    assert_eq!((rows.records, rows.misfits), (None, 1));
}

#[test]
fn records_with_values_that_do_not_fit_are_counted_however_deep_these_are() {
    let number = |name: &str| Field::new(name, DataType::Int32, true);
    let entry = Fields::from(vec![Field::new("keys", DataType::Utf8, false), number("values")]);
    let fields = vec![
        Field::new("r", DataType::Struct(Fields::from(vec![number("a")])), true),
        Field::new("l", DataType::List(Arc::new(number("element"))), true),
        Field::new("m", DataType::Map(Arc::new(Field::new("entries", DataType::Struct(entry), false)), false), true),
    ];
    let mut decoder = json_decoder(fields, &[JSON_IGNORES]);
    let fitting = r#"{"r":{"a":null,"b":"x"},"l":[1,null],"m":{"k":null,"l":1},"other":"x"}"#;
    for (record, misfits) in [
        (fitting, 0),
        (r#"{"r":null,"l":null}"#, 0),
        (r#"{"r":{"a":"x"}}"#, 1),
        (r#"{"r":5}"#, 1),
        (r#"{"l":[1,"x"]}"#, 1),
        (r#"{"m":{"k":"x"}}"#, 1),
        (r#"{"r":{"a":"x"},"l":"x"}"#, 1),
    ] {
        let rows = read(&mut decoder, &[fitting, record]).unwrap();
        assert_eq!((rows.records, rows.misfits), (None, misfits), "{record}");
    }
}

#[test]
fn objects_and_arrays_in_text_columns_keep_their_text() {
    let row = Fields::from(vec![Field::new("t", DataType::Utf8, true)]);
    let fields = vec![
        Field::new("t", DataType::Utf8, true),
        Field::new("l", DataType::List(Arc::new(Field::new("element", DataType::Utf8, true))), true),
        Field::new("r", DataType::Struct(row), true),
    ];
    let records = [
        r#"{"t":"plain","r":{"t":1.50}}"#,
        r#"{"t":{"b": [1.50, {"a" : "x \" y"}], "a":null},"l":[ {"k": 1}, "s"],"r":{"t":[ ]},"other":{}}"#,
        r#"{"t":null,"l":null}"#,
    ];
    for given in [[].as_slice(), &[JSON_IGNORES]] {
        let rows = read(&mut json_decoder(fields.clone(), given), &records).unwrap().rows;
        let text = r#"{"b":[1.50,{"a":"x \" y"}],"a":null}"#;
        assert_eq!(&rows["t"], &(Arc::new(StringArray::from(vec![Some("plain"), Some(text), None])) as ArrayRef));
        let elements: ArrayRef = Arc::new(StringArray::from(vec![r#"{"k":1}"#, "s"]));
        assert_eq!(rows["l"].as_list::<i32>().values(), &elements);
        let nested: ArrayRef = Arc::new(StringArray::from(vec![Some("1.50"), Some("[]"), None]));
        assert_eq!(rows["r"].as_struct().column(0), &nested);
    }
}

#[test]
fn a_table_may_want_every_field() {
    let row = Fields::from(vec![Field::new("b", DataType::Int32, true)]);
    let fields = vec![Field::new("a", DataType::Int32, true), Field::new("r", DataType::Struct(row), true)];
    let wanted = options(&[("json.fail-on-missing-field", "true")]);
    let mut decoder = json::decoder(&wanted, schema(fields.clone())).unwrap();
    let good = r#"{"a":null,"r":{"b":null},"c":1}"#;
    assert_eq!(read(&mut decoder, &[good, r#"{"a":1,"r":null}"#]).unwrap().rows.num_rows(), 2);
    for (bad, reason) in
        [(r#"{"r":null}"#, "the field 'a' is missing"), (r#"{"a":1,"r":{}}"#, "column r: the field 'b' is missing")]
    {
        let error = read(&mut decoder, &[good, bad]).err().unwrap();
        assert_eq!(error.message, "record 1 could not be decoded");
        assert_eq!(error.detail, Some(format!("{reason}; the record is {bad}")));
    }
    let both = options(&[("json.fail-on-missing-field", "true"), ("json.ignore-parse-errors", "true")]);
    assert_eq!(json::decoder(&both, schema(fields)).err().unwrap().code, Code::InvalidArgument);
}

#[test]
fn a_table_of_upserts_may_want_every_field_too() {
    let fields = vec![
        Field::new("id", DataType::Int32, false),
        Field::new("a", DataType::Int32, true),
        Field::new(DELETED_COLUMN, DataType::Boolean, true),
    ];
    let wanted = options(&[("json.fail-on-missing-field", "true")]);
    let mut decoder = json::decoder(&wanted, schema(fields)).unwrap();
    let records = [r#"{"id":1,"a":null}"#, r#"{"$deleted":true,"id":1}"#];
    let rows = read(&mut decoder, &records).unwrap().rows;
    let deleted = rows[DELETED_COLUMN].as_boolean();
    assert_eq!((deleted.is_null(0), deleted.value(1)), (true, true));
    let error = read(&mut decoder, &[r#"{"id":1}"#]).err().unwrap();
    assert!(error.detail.unwrap().starts_with("the field 'a' is missing"));
}

#[test]
fn timestamps_are_written_in_iso_8601_if_asked_for() {
    let rows = RecordBatch::try_from_iter(vec![
        ("t", Arc::new(TimestampMillisecondArray::from(vec![1_577_836_800_120])) as ArrayRef),
        ("l", Arc::new(TimestampMillisecondArray::from(vec![1_577_836_800_000]).with_timezone("UTC"))),
    ])
    .unwrap();
    let mut out = Records::default();
    let spec = options(&[("json.timestamp-format.standard", "ISO-8601")]);
    JsonEncoder::of(&spec, &rows.schema()).unwrap().encode(&rows, &mut out).unwrap();
    let expected = "{\"t\":\"2020-01-01T00:00:00.12\",\"l\":\"2020-01-01T00:00:00Z\"}\n";
    assert_eq!(String::from_utf8(out.bytes).unwrap(), expected);
}

#[test]
fn marks_of_csv_are_written_as_in_java() {
    for (text, delimiter) in [("|", b'|'), ("\\t", b'\t'), ("\t", b'\t'), ("\\u0001", 1), ("\\\\", b'\\')] {
        assert_eq!(CsvOptions::new(&options(&[("csv.field-delimiter", text)])).unwrap().marks.delimiter, delimiter);
    }
    for text in ["", "||", "\n", "§", "\\u00e9", "\""] {
        assert!(CsvOptions::new(&options(&[("csv.field-delimiter", text)])).is_err(), "{text:?}");
    }
    let given = [("csv.quote-character", "'"), ("csv.allow-comments", "true")];
    let marks = CsvOptions::new(&options(&given)).unwrap().marks;
    assert_eq!((marks.quote, marks.has_comments), (Some(b'\''), true));
    let both = options(&[("csv.quote-character", "'"), ("csv.disable-quote-character", "true")]);
    assert_eq!(CsvOptions::new(&both).unwrap_err().code, Code::InvalidArgument);
    let fields = vec![Field::new("a", DataType::Utf8, true), Field::new("b", DataType::Utf8, true)];
    let mut decoder = csv_decoder(fields, &given);
    let rows = read(&mut decoder, &["'it''s, \"x\"',\"y\""]).unwrap().rows;
    assert_eq!(rows["a"].as_string::<i32>().value(0), "it's, \"x\"");
    assert_eq!(rows["b"].as_string::<i32>().value(0), "\"y\"");
}

#[test]
fn malformed_csv_is_named() {
    let fields = vec![Field::new("id", DataType::Int64, false), Field::new("text", DataType::Utf8, true)];
    for (bad, reason) in [
        ("1", "the record has 1 field, but the table has 2 columns"),
        ("1,a,b", "the record has 3 fields, but the table has 2 columns"),
        ("x,a", "column id: x is not a valid BIGINT"),
        ("1.5,a", "column id: 1.5 is not a valid BIGINT"),
        (",a", "column id: the column is NOT NULL"),
        ("1,\"a", "a quote is missing: the record ends in the middle of a field"),
        ("1,\"a\" b", "text follows a closing quote"),
    ] {
        let error = read(&mut csv_decoder(fields.clone(), &[]), &["1,a", bad, "2,b"]).err().unwrap();
        assert_eq!(
            (error.code, error.message.as_str()),
            (Code::MalformedRecord, "record 1 could not be decoded"),
            "{bad}"
        );
        assert_eq!(error.detail.unwrap(), format!("{reason}; the record is {bad}"));
        let rows = read(&mut csv_decoder(fields.clone(), &[CSV_IGNORES]), &["1,a", bad, "2,b"]).unwrap();
        // A short record is padded instead.
        let expected = if bad == "1" { (None, 0) } else { (Some(vec![0, 2]), 1) };
        assert_eq!((rows.records, rows.skipped), expected, "{bad}");
    }
}

#[test]
fn an_unsupported_type_error_names_the_column() {
    let interval = schema(vec![Field::new("i", DataType::Duration(TimeUnit::Millisecond), true)]);
    let error = json::decoder(&options(&[]), Arc::clone(&interval)).err().unwrap();
    assert_eq!(
        error.to_string(),
        "UNSUPPORTED: format 'json' does not support type INTERVAL DAY TO SECOND (column 'i')"
    );
    let nested = schema(vec![Field::new("r", DataType::Struct(Fields::empty()), true)]);
    assert_eq!(
        CsvEncoder::new(&nested, CsvOptions::new(&options(&[])).unwrap()).err().unwrap().code,
        Code::Unsupported
    );
}

/// Generates rows with every type that both formats support.
pub(super) fn rows(nested: bool) -> impl Strategy<Value = RecordBatch> {
    let row = (
        any::<i64>(),
        proptest::option::of(any::<i32>()),
        // Without a null literal, CSV reads an empty string as NULL, so the round trip is tested with one.
        proptest::option::of("\\PC{0,8}|[\"',;\\\\\n\r\t a-z]{0,8}"),
        proptest::option::of(-62_135_596_800_000_i64..253_402_300_800_000),
        proptest::option::of(-9_999_999_999_i128..9_999_999_999),
        proptest::option::of(any::<bool>()),
        proptest::option::of(prop::num::f64::NORMAL | prop::num::f64::ZERO),
    );
    prop::collection::vec(row, 1..20).prop_map(move |rows| {
        let number: ArrayRef = Arc::new(rows.iter().map(|row| row.1).collect::<Int32Array>());
        let text: ArrayRef = Arc::new(rows.iter().map(|row| row.2.as_deref()).collect::<StringArray>());
        let decimals = rows.iter().map(|row| row.4).collect::<Decimal128Array>();
        let mut columns: Vec<(Field, ArrayRef)> = vec![
            (Field::new("id", DataType::Int64, false), Arc::new(rows.iter().map(|row| row.0).collect::<Int64Array>())),
            (Field::new("n", DataType::Int32, true), Arc::clone(&number)),
            (Field::new("s", DataType::Utf8, true), Arc::clone(&text)),
            (
                Field::new("t", timestamp(), true),
                Arc::new(rows.iter().map(|row| row.3).collect::<TimestampMillisecondArray>()),
            ),
            (
                Field::new("l", timestamp_ltz(), true),
                Arc::new(rows.iter().map(|row| row.3).collect::<TimestampMillisecondArray>().with_timezone("UTC")),
            ),
            (
                Field::new("d", DataType::Decimal128(10, 3), true),
                Arc::new(decimals.with_precision_and_scale(10, 3).unwrap()),
            ),
            (
                Field::new("b", DataType::Boolean, true),
                Arc::new(rows.iter().map(|row| row.5).collect::<BooleanArray>()),
            ),
            (
                Field::new("f", DataType::Float64, true),
                Arc::new(rows.iter().map(|row| row.6).collect::<Float64Array>()),
            ),
        ];
        if nested {
            let fields =
                Fields::from(vec![Field::new("n", DataType::Int32, true), Field::new("s", DataType::Utf8, true)]);
            let valid = NullBuffer::from_iter(rows.iter().map(|row| row.5 != Some(true)));
            // The fields of a null row are read back as null.
            let mask = |array: &ArrayRef| {
                let nulls = NullBuffer::union(Some(&valid), array.nulls());
                arrow::array::make_array(array.to_data().into_builder().nulls(nulls).build().unwrap())
            };
            let array = StructArray::new(fields.clone(), vec![mask(&number), mask(&text)], Some(valid.clone()));
            columns.push((Field::new("r", DataType::Struct(fields), true), Arc::new(array)));
        }
        let (fields, arrays): (Vec<_>, Vec<_>) = columns.into_iter().unzip();
        RecordBatch::try_new(schema(fields), arrays).unwrap()
    })
}

proptest! {
    #[test]
    fn json_reads_what_it_wrote(rows in rows(true)) {
        let mut out = Records::default();
        JsonEncoder::new(&rows.schema()).unwrap().encode(&rows, &mut out).unwrap();
        prop_assert_eq!(out.bytes.iter().filter(|byte| **byte == b'\n').count(), rows.num_rows());
        let records: Vec<&[u8]> = out.iter().collect();
        let mut decoder = json::decoder(&options(&[]), rows.schema()).unwrap();
        prop_assert_eq!(decoder.decode(&records, |_| String::new()).unwrap().rows, rows);
    }

    #[test]
    fn csv_reads_what_it_wrote(rows in rows(false)) {
        let spec = options(&[("csv.field-delimiter", ";"), ("csv.null-literal", "\\N"), ("csv.allow-quoted-nulls", "false")]);
        let options = CsvOptions::new(&spec).unwrap();
        let mut out = Records::default();
        let mut encoder = CsvEncoder::new(&rows.schema(), options.clone()).unwrap();
        encoder.encode(&rows, &mut out).unwrap();
        let records: Vec<&[u8]> = out.iter().collect();
        prop_assert_eq!([records.join(&b'\n'), b"\n".to_vec()].concat(), out.bytes.clone());
        let mut decoder = csv::decoder(&spec, rows.schema(), &options).unwrap();
        prop_assert_eq!(decoder.decode(&records, |_| String::new()).unwrap().rows, rows);
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..60)) {
        let fields = vec![Field::new("a", DataType::Int64, true), Field::new("b", DataType::Utf8, true)];
        for mut decoder in [json_decoder(fields.clone(), &[JSON_IGNORES]), csv_decoder(fields, &[CSV_IGNORES])] {
            let decoded = decoder.decode(&[&bytes], |_| String::new()).unwrap();
            // A record yields one row or is counted as skipped. The exceptions are blank records (no rows) and arrays
            // (any number of rows).
            let is_other = bytes.trim_ascii().is_empty() || bytes.trim_ascii().starts_with(b"[");
            prop_assert!(decoded.rows.num_rows() == 1 || decoded.skipped == 1 || is_other);
        }
    }
}
