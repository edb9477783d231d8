//! Derives a JSON Schema from a table's columns. Objects are closed, because a registry accepts a new optional property as
//! backward compatible only in a closed object.

use arrow_schema::{DataType, Field, Fields};
use weir_formats::json_schema::Json;
use weir_functions::time::per_second;

/// Returns the schema of rows with these columns. Its text depends on nothing else, so that a registry recognises it again.
pub(super) fn schema(columns: &Fields) -> String {
    format!(r#"{{"$schema":"http://json-schema.org/draft-07/schema#","title":"Record",{}}}"#, object(columns))
}

fn object(columns: &Fields) -> String {
    let quoted = |column: &Field| Json::String(column.name().clone()).to_string();
    let properties: Vec<String> = columns
        .iter()
        .enumerate()
        .map(|(index, column)| format!(r#"{}:{{"connect.index":{index},{}}}"#, quoted(column), nullable(column)))
        .collect();
    let required: Vec<String> =
        columns.iter().filter(|column| !column.is_nullable()).map(|column| quoted(column)).collect();
    let required = if required.is_empty() { String::new() } else { format!(r#","required":[{}]"#, required.join(",")) };
    format!(r#""type":"object","additionalProperties":false,"properties":{{{}}}{required}"#, properties.join(","))
}

fn nullable(field: &Field) -> String {
    let keywords = keywords(field.data_type());
    if field.is_nullable() { format!(r#""oneOf":[{{"type":"null"}},{{{keywords}}}]"#) } else { keywords }
}

/// Returns the members of a type's schema, with the annotations from which Kafka Connect and Weir restore the type.
fn keywords(data_type: &DataType) -> String {
    let sized = |name: &str, size: &str| format!(r#""type":"{name}","connect.type":"{size}""#);
    let time = |format: &str, unit| {
        format!(r#""type":"string","format":"{format}","flink.precision":{}"#, per_second(unit).ilog10())
    };
    match data_type {
        DataType::Boolean => r#""type":"boolean""#.to_owned(),
        DataType::Int8 => sized("integer", "int8"),
        DataType::Int16 => sized("integer", "int16"),
        DataType::Int32 => sized("integer", "int32"),
        DataType::Int64 => sized("integer", "int64"),
        DataType::Float32 => sized("number", "float32"),
        DataType::Float64 => sized("number", "float64"),
        DataType::Binary => sized("string", "bytes"),
        DataType::Decimal128(precision, scale) => format!(
            r#"{},"title":"org.apache.kafka.connect.data.Decimal","connect.parameters":{{"scale":"{scale}","connect.decimal.precision":"{precision}"}}"#,
            sized("number", "bytes")
        ),
        DataType::Date32 => r#""type":"string","format":"date""#.to_owned(),
        DataType::Time32(unit) | DataType::Time64(unit) => time("time-local", *unit),
        DataType::Timestamp(unit, None) => time("date-time-local", *unit),
        DataType::Timestamp(unit, Some(_)) => time("date-time", *unit),
        DataType::Struct(fields) => object(fields),
        DataType::List(element) => format!(r#""type":"array","items":{{{}}}"#, nullable(element)),
        DataType::Map(entries, _) => match entries.data_type() {
            DataType::Struct(parts) if parts.len() == 2 => {
                format!(r#""type":"object","additionalProperties":{{{}}}"#, nullable(&parts[1]))
            }
            _ => r#""type":"object""#.to_owned(),
        },
        _ => r#""type":"string""#.to_owned(),
    }
}
