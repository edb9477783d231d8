//! Tests of the validation and adaptation of records.

use arrow_schema::{Field, Schema, TimeUnit};

use super::*;
use crate::format::change::tests::lines;
use crate::format::registry::mock::registry;
use crate::format::tests::{json_decoder, options};

fn validator(texts: &[SchemaText]) -> Result<Validator, String> {
    JsonSchema::parse(texts).and_then(Validator::new)
}

fn is_valid(texts: &[SchemaText], value: &str) -> bool {
    validator(texts).unwrap().check(JsonSchema::ROOT, &Json::parse(value).unwrap()).is_ok()
}

#[test]
fn each_assertion_accepts_and_rejects() {
    for (schema, valid, invalid) in [
        (r#"{"type":["integer","null"]}"#, "12.00", "12345678901234567890.5"),
        (r#"{"enum":[1,{"a":2,"b":3}]}"#, r#"{"b":3.0,"a":2}"#, r#"{"a":2}"#),
        (r#"{"const":"a"}"#, r#""a""#, "null"),
        (r#"{"maximum":9007199254740992}"#, "9007199254740992", "9007199254740993"),
        (r#"{"minimum":-1.5}"#, "-1.25", "-2"),
        (r#"{"minimum":0,"exclusiveMinimum":true}"#, "1e-9", "-0.0"),
        (r#"{"exclusiveMaximum":1e2}"#, "99.9", "100"),
        (r#"{"multipleOf":0.01}"#, "19.99", "0.001"),
        (r#"{"multipleOf":8}"#, "1e3", "100"),
        (r#"{"minLength":1,"maxLength":2}"#, r#""äö""#, r#""abc""#),
        (r#"{"pattern":"^[\\d-]+$"}"#, r#""1-2""#, r#""٣""#),
        (r#"{"format":"date-time"}"#, r#""2026-01-01T00:00:00Z""#, r#""2026-01-01T00:00:00""#),
        (r#"{"items":[{"type":"null"}],"additionalItems":false}"#, "[null]", "[null,1]"),
        (r#"{"prefixItems":[{"type":"null"}],"items":{"type":"number"}}"#, "[null,1]", "[null,null]"),
        (r#"{"contains":{"const":1},"maxContains":1}"#, "[1,2]", "[1,1]"),
        (r#"{"uniqueItems":true,"minItems":1}"#, "[1,2]", "[1,1.0]"),
        (r#"{"required":["a"],"maxProperties":1}"#, r#"{"a":null}"#, r#"{"b":1}"#),
        (
            r#"{"patternProperties":{"^x":{"type":"null"}},"additionalProperties":false}"#,
            r#"{"xy":null}"#,
            r#"{"y":null}"#,
        ),
        (r#"{"propertyNames":{"maxLength":1}}"#, r#"{"a":1}"#, r#"{"ab":1}"#),
        (r#"{"dependencies":{"a":["b"]}}"#, r#"{"b":1}"#, r#"{"a":1}"#),
        (r#"{"oneOf":[{"type":"integer"},{"type":"number"}]}"#, "0.5", "1"),
        (r#"{"allOf":[{"minimum":1}],"anyOf":[{"maximum":2}],"not":{"const":2}}"#, "1", "2"),
        (r#"{"if":{"minimum":0},"then":{"maximum":1},"else":{"const":-5}}"#, "-5", "2"),
        (r##"{"items":{"$ref":"#"},"type":"array"}"##, "[[[]]]", "[[1]]"),
        (r##"{"$ref":"#/definitions/a~1b","maximum":0,"definitions":{"a/b":{"minimum":1}}}"##, "1", "0"),
        (
            r##"{"$schema":"https://json-schema.org/draft/2020-12/schema","$ref":"#a","maximum":1,"$defs":{"x":{"$anchor":"a"}}}"##,
            "1",
            "2",
        ),
    ] {
        let texts = [SchemaText::of(schema)];
        assert_eq!([is_valid(&texts, valid), is_valid(&texts, invalid)], [true, false], "{schema}");
    }
}

#[test]
fn references_are_resolved_by_name_and_by_address() {
    let imported = r##"{"$id":"http://example.org/types/n.json","definitions":{"n":{"$ref":"#/definitions/m"},"m":{"minimum":1}}}"##;
    for reference in ["named", "http://example.org/types/n.json", "../types/n.json", "/types/n.json"] {
        let main =
            format!(r#"{{"$id":"http://example.org/main/m.json","items":{{"$ref":"{reference}#/definitions/n"}}}}"#);
        let texts = [SchemaText { name: "named".to_owned(), ..SchemaText::of(imported) }, SchemaText::of(main)];
        assert_eq!([is_valid(&texts, "[1]"), is_valid(&texts, "[0]")], [true, false], "{reference}");
    }
}

#[test]
fn a_schema_that_cannot_be_checked_admits_nothing() {
    let deep = format!("{}{{}}{}", r#"{"not":"#.repeat(1000), "}".repeat(1000));
    for (schema, reason) in [
        (r#"{"unevaluatedProperties":false}"#, "the keyword unevaluatedProperties is not supported"),
        (r#"{"pattern":"(?=a)"}"#, "the pattern (?=a) is not supported"),
        (r#"{"$ref":"other.json"}"#, "$ref other.json cannot be resolved"),
        (&deep, "the JSON is nested deeper than 128 levels"),
    ] {
        assert_eq!(validator(&[SchemaText::of(schema)]).err().unwrap(), reason);
    }
    for endless in [r##"{"not":{"$ref":"#"}}"##, r##"{"anyOf":[{"$ref":"#"},{"$ref":"#"},true]}"##] {
        assert!(!is_valid(&[SchemaText::of(endless)], "1"), "{endless}");
    }
}

/// Writes one row with a schema, and returns the record or the reason for its rejection.
fn written(schema: Option<&str>, fields: &[Field], row: &str) -> Result<String, String> {
    let schemas =
        JsonSchemas { spec: options(&[("format", "json-registry")]), columns: Arc::new(Schema::new(fields.to_vec())) };
    let texts = schema.map_or_else(|| schemas.own(None).unwrap(), |schema| vec![SchemaText::of(schema)]);
    let rows = json_decoder(fields.to_vec(), &[]).decode(&[row.as_bytes()], |_| String::new()).unwrap().rows;
    let mut out = Records::default();
    schemas.encoder(&texts).unwrap().encoder.encode(&rows, &mut out).map_err(|error| error.detail.unwrap())?;
    Ok(String::from_utf8(out.iter().next().unwrap().to_vec()).unwrap())
}

#[test]
fn values_are_written_in_the_notation_of_the_schema() {
    let fields = [
        Field::new("t", DataType::Timestamp(TimeUnit::Microsecond, None), true),
        Field::new("d", DataType::Date32, true),
        Field::new("s", DataType::Utf8, true),
    ];
    let schema = r#"{"required":["t"],"properties":{
        "t":{"type":"integer","title":"org.apache.kafka.connect.data.Timestamp"},
        "d":{"oneOf":[{"type":"null"},{"type":"integer","title":"org.apache.kafka.connect.data.Date"}]},
        "s":{"type":"object"}}}"#;
    for (row, expected) in [
        (r#"{"t":"1970-01-01 00:00:01.5","d":"1970-01-03","s":{"a":1.10}}"#, Ok(r#"{"t":1500,"d":2,"s":{"a":1.10}}"#)),
        (r#"{"t":"1970-01-01 00:00:00"}"#, Ok(r#"{"t":0,"d":null}"#)),
        (r#"{"t":"1970-01-01 00:00:00.0001"}"#, Err(r#"column t: the value violates "type": "integer""#)),
        ("{}", Err(r#"column t: NULL violates "type": "integer""#)),
    ] {
        assert_eq!(written(Some(schema), &fields, row), expected.map(String::from).map_err(String::from));
    }
    let closed = Some(r#"{"additionalProperties":false}"#);
    assert_eq!(written(closed, &fields, "{}").unwrap(), "{}");
    assert_eq!(written(closed, &fields, r#"{"s":""}"#).unwrap_err(), "column s: the schema has no such property");
}

#[test]
fn nan_is_rejected_where_a_derived_schema_forbids_null() {
    let fields = [Field::new("x", DataType::Float64, false)];
    assert_eq!(written(None, &fields, r#"{"x":0.5}"#).unwrap(), r#"{"x":0.5}"#);
    assert_eq!(written(None, &fields, r#"{"x":"NaN"}"#).unwrap_err(), r#"column x: NULL violates "type": "number""#);
}

/// Reads payloads, each of which is given with the index of its schema.
async fn decoded(schemas: &[&str], fields: &[Field], payloads: &[(u8, &str)]) -> Result<RecordBatch, String> {
    let answer = |(id, schema)| {
        (
            format!("GET /schemas/ids/{}", id + 1),
            serde_json::json!({"schemaType": "JSON", "schema": schema}).to_string(),
        )
    };
    let answers: Vec<(String, String)> = schemas.iter().enumerate().map(answer).collect();
    let answers: Vec<(&str, &str)> = answers.iter().map(|(path, body)| (path.as_str(), body.as_str())).collect();
    let (url, _) = registry(&[], &answers).await;
    let spec = options(&[("format", "json-registry"), ("json-registry.url", &url)]);
    let mut decoder = decoder(&spec, Arc::new(Schema::new(fields.to_vec())), &Handle::current()).unwrap();
    let records: Vec<Vec<u8>> =
        payloads.iter().map(|(id, text)| [&[0, 0, 0, 0, id + 1], text.as_bytes()].concat()).collect();
    let records: Vec<&[u8]> = records.iter().map(Vec::as_slice).collect();
    decoder.prepare(&records).await.unwrap();
    let decoded = decoder.decode(&records, |_| String::new()).map_err(|error| error.detail.unwrap())?;
    assert!(decoded.warnings.is_empty());
    Ok(decoded.rows)
}

/// Checks the row of each payload, and that writing the row gives the payload again.
async fn assert_copied(schema: &str, fields: &[Field], cases: &[(&str, &str)]) {
    for (payload, row) in cases {
        let rows = decoded(&[schema], fields, &[(0, payload)]).await.unwrap();
        assert_eq!(lines(&rows, None), [format!("+I {row}")]);
        let schemas = JsonSchemas { spec: options(&[("format", "json-registry")]), columns: rows.schema() };
        let mut out = Records::default();
        schemas.encoder(&[SchemaText::of(schema)]).unwrap().encoder.encode(&rows, &mut out).unwrap();
        assert_eq!(String::from_utf8(out.bytes).unwrap(), *payload);
    }
}

#[tokio::test]
async fn free_form_values_keep_their_types_in_a_copy() {
    let text = |name: &str| Field::new(name, DataType::Utf8, true);
    let map = Field::new_map("m", "entries", Field::new("key", DataType::Utf8, false), text("value"), false, true);
    let fields = [text("data"), text("v"), map, Field::new_list("l", text("element"), true), text("s"), text("extra")];
    let schema = r#"{"properties":{"data":{},"v":{"type":["string","number"]},"l":{"type":"array"},
        "m":{"type":"object","additionalProperties":true},"s":{"oneOf":[{"type":"null"},{"type":"string"}]}}}"#;
    let cases = [
        (
            r#"{"data":{"a":1},"v":5,"m":{"n":1,"b":true},"l":[[1.0],null],"s":"5","extra":"x"}"#,
            r#"{"a":1}|5|{n: 1, b: true}|[[1.0], NULL]|5|x"#,
        ),
        (
            r#"{"data":"[1]","v":"5","m":{"n":"x","b":"true"},"l":["\"q\"","null"],"s":null,"extra":"5"}"#,
            r#""[1]"|"5"|{n: x, b: "true"}|["\"q\"", null]|NULL|5"#,
        ),
        (r#"{"data":"","v":"true","m":{},"l":[],"s":"{}","extra":""}"#, "|true|{}|[]|{}|"),
    ];
    assert_copied(schema, &fields, &cases).await;
    assert_eq!(written(Some(schema), &fields[1..2], r#"{"v":"007"}"#).unwrap(), r#"{"v":"007"}"#);
}

fn connect_type(name: &str, json_type: &str) -> String {
    format!(
        r#"{{"type":"{json_type}","title":"org.apache.kafka.connect.data.{name}","connect.parameters":{{"scale":"2"}}}}"#
    )
}

#[tokio::test]
async fn each_record_is_read_with_the_logical_types_of_its_own_schema() {
    let fields = [
        Field::new("n", DataType::Decimal128(10, 2), true),
        Field::new("ts", DataType::Timestamp(TimeUnit::Microsecond, None), true),
        Field::new("d", DataType::Timestamp(TimeUnit::Second, None), true),
        Field::new_list("t", Field::new("element", DataType::Time64(TimeUnit::Microsecond), true), true),
    ];
    let schema = format!(
        r#"{{"properties":{{"n":{{"oneOf":[{{"type":"null"}},{}]}},"ts":{},"d":{},"t":{{"items":{}}}}}}}"#,
        connect_type("Decimal", "number"),
        connect_type("Timestamp", "integer"),
        connect_type("Date", "integer"),
        connect_type("Time", "integer"),
    );
    let payloads = [
        (0, r#"{"n":"+000","ts":1600000000123,"d":2,"t":[3600001]}"#),
        (1, r#"{"n":"1234","d":2}"#),
        (0, r#"{"n":"BNI="}"#),
        (0, r#"{"n":1.5}"#),
    ];
    let expected = [
        "+I -3079.16|2020-09-13T12:26:40.123|1970-01-03T00:00:00|[01:00:00.001]",
        "+I 1234.00|NULL|1970-01-01T00:00:02|NULL",
        "+I 12.34|NULL|NULL|NULL",
        "+I 1.50|NULL|NULL|NULL",
    ];
    assert_eq!(lines(&decoded(&[&schema, "{}"], &fields, &payloads).await.unwrap(), None), expected);
}

#[tokio::test]
async fn a_primitive_schema_describes_the_only_column() {
    let string = r#"{"type":"string"}"#;
    let text = Field::new("k", DataType::Utf8, true);
    assert_copied(string, std::slice::from_ref(&text), &[(r#""a""#, "a"), (r#""5""#, "5")]).await;
    let cases = [("7", "7"), ("null", "NULL")];
    assert_copied(r#"{"type":["integer","null"]}"#, &[Field::new("k", DataType::Int64, true)], &cases).await;
    let decimal = [Field::new("k", DataType::Decimal128(10, 3), true)];
    let cases = [(r#""BNI=""#, "12.340"), (r#""+000""#, "-3079.160"), (r#""AA==""#, "0.000"), (r#""AIA=""#, "1.280")];
    let base64 = connect_type("Decimal", "string");
    assert_copied(&base64, &decimal, &cases).await;
    assert_eq!(
        written(Some(&base64), &decimal, r#"{"k":0.001}"#).unwrap_err(),
        r#"the value violates "type": "string""#
    );
    assert_eq!(decoded(&[string], &[], &[(0, r#""a""#)]).await.unwrap().num_rows(), 1);
    let error = decoded(&[string], &[text, Field::new("n", DataType::Utf8, true)], &[(0, r#""a""#)]).await.unwrap_err();
    assert!(error.starts_with("the record is a single value, but there are several columns"), "{error}");
}
