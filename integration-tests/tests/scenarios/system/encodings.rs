//! Encodes input and decodes output in the formats with a schema registry, without Weir's code.
//!
//! The registry is a set of rules of the HTTP service, so that it keeps its schemas through an outage. Each input schema has two
//! versions, which alternate between the rows.

use serde_json::{Map, Value, json};

use crate::model::setup::Encoding;

/// The fields of the input. The number of a Protobuf field is its position, counted from 1.
const INPUT_FIELDS: [&str; 6] = ["id", "code", "j", "k", "g", "v"];
const RESULT_FIELDS: [&str; 4] = ["c0", "c1", "c2", "c3"];
/// The schema id of the results. The versions of the input have the ids 0 and 1.
const RESULT_ID: u8 = 2;

/// Returns the options of a table, given the address of the HTTP service.
pub(super) fn options(encoding: Encoding, service: &str) -> String {
    let format = if encoding == Encoding::Protobuf { "proto-registry" } else { "json-registry" };
    format!("'format' = '{format}', '{format}.url' = '{service}/{format}'")
}

/// Returns the rules by which the HTTP service acts as a registry.
pub(super) fn registry_rules() -> Vec<Value> {
    let message = |fields: &[&str]| {
        let fields = fields.iter().zip(1..).map(|(name, number)| format!("optional int64 {name} = {number};"));
        format!("syntax = 'proto3'; message Row {{ {} }}", fields.collect::<String>())
    };
    let object = |fields: &[&str]| {
        let properties: Map<_, _> =
            fields.iter().map(|name| ((*name).to_owned(), json!({"type": ["integer", "null"]}))).collect();
        json!({"type": "object", "properties": properties}).to_string()
    };
    let evolved = [&INPUT_FIELDS[..], &["unused"]].concat();
    let mut rules = Vec::new();
    for (format, schema_type, schema) in
        [("proto-registry", "PROTOBUF", &message as &dyn Fn(&[&str]) -> String), ("json-registry", "JSON", &object)]
    {
        for (id, path, fields) in [
            (0, "schemas/ids/0", &INPUT_FIELDS[..]),
            (1, "schemas/ids/1", &evolved),
            (RESULT_ID, "subjects/[^/]*(results|copies|moved)-value", &RESULT_FIELDS),
        ] {
            let body = json!({"id": id, "version": 1, "schemaType": schema_type, "schema": schema(fields)});
            rules.push(json!({"match": format!("^[A-Z]+ /{format}/{path}"), "body": body.to_string()}));
        }
    }
    rules.push(json!({"match": "^GET /[a-z]+-registry/", "status": 404, "body": r#"{"error_code": 40401}"#}));
    rules
}

/// Returns the record of an input row.
pub(super) fn encode(encoding: Encoding, row: &Value) -> Vec<u8> {
    let version = row["id"].as_i64().expect("an id").rem_euclid(2) as u8;
    let mut record = if encoding == Encoding::Json { Vec::new() } else { vec![0, 0, 0, 0, version] };
    if encoding != Encoding::Protobuf {
        record.extend(row.to_string().bytes());
        return record;
    }
    // The first message of the schema.
    record.push(0);
    let values = INPUT_FIELDS.iter().map(|name| row[name].as_i64()).chain([(version == 1).then_some(7)]);
    for (value, number) in values.zip(1_u8..) {
        let Some(mut rest) = value.map(i64::cast_unsigned) else { continue };
        record.push(number << 3);
        while rest >= 0x80 {
            record.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        record.push(rest as u8);
    }
    record
}

/// Returns the result in a record.
pub(super) fn decode(encoding: Encoding, record: &[u8]) -> Value {
    let payload = || record.strip_prefix(&[0, 0, 0, 0, RESULT_ID]).expect("the id of the schema");
    match encoding {
        Encoding::Json => serde_json::from_slice(record).expect("JSON"),
        Encoding::JsonSchema => serde_json::from_slice(payload()).expect("JSON"),
        Encoding::Protobuf => {
            let message = payload().strip_prefix(&[0]).expect("the first message");
            let to_integer = |bytes: &[u8]| bytes.iter().rfold(0, |high, byte| high << 7 | i64::from(byte & 0x7f));
            let integers: Vec<i64> = message.split_inclusive(|byte| *byte < 0x80).map(to_integer).collect();
            let field = |pair: &[i64]| (RESULT_FIELDS[pair[0] as usize / 8 - 1].to_owned(), json!(pair[1]));
            Value::Object(integers.chunks(2).map(field).collect())
        }
    }
}
