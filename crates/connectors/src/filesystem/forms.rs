//! Tests that the CSV and JSON variants written by common tools are read correctly, and that ambiguous ones are
//! rejected.

use std::fs;
use std::sync::Arc;

use arrow_schema::{DataType, Field, Schema, TimeUnit};
use weir_connector_kinds::filesystem as kind;
use weir_types::{Code, Result};

use crate::format::json_lines::JsonEncoder;
use crate::format::{Encode, Records};
use crate::testing::Table;

/// The expected rows of most variants.
const ROWS: &str = r#"{"id":1,"price":2.50,"paid":true,"day":"2026-01-31","at":"2026-01-31 10:00:00","name":"Ann"}
{"id":2,"price":null,"paid":false,"day":null,"at":null,"name":"Bö, B."}
"#;

type Options<'a> = &'a [(&'a str, &'a str)];

const HEADER: (&str, &str) = ("csv.ignore-first-line", "true");
const SEMICOLON: (&str, &str) = ("csv.field-delimiter", ";");
const TAB: (&str, &str) = ("csv.field-delimiter", "\\t");

fn columns() -> Vec<Field> {
    vec![
        Field::new("id", DataType::Int32, false),
        Field::new("price", DataType::Decimal128(10, 2), true),
        Field::new("paid", DataType::Boolean, true),
        Field::new("day", DataType::Date32, true),
        Field::new("at", DataType::Timestamp(TimeUnit::Millisecond, None), true),
        Field::new("name", DataType::Utf8, true),
    ]
}

/// Reads `file` through a filesystem table, and returns the rows as JSON lines.
async fn read(format: &str, columns: Vec<Field>, file: &[u8], options: Options<'_>) -> Result<String> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("file");
    fs::write(&path, file).unwrap();
    let mut table = Table::new(kind::KIND, options, Schema::new(columns));
    table.connector.options.insert("format".to_owned(), format.to_owned());
    table.connector.options.insert("path".to_owned(), path.display().to_string());
    let rows = table.read(kind::files(["file".to_owned()]), 100).await?.rows(&table.schema);
    let mut text = Records::default();
    JsonEncoder::new(&table.schema)?.encode(&rows, &mut text)?;
    Ok(String::from_utf8(text.bytes).unwrap())
}

fn utf_16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[tokio::test]
async fn csv_is_read_in_every_form() {
    let plain = "1,2.50,true,2026-01-31,2026-01-31 10:00:00,Ann\n2,,false,,,\"Bö, B.\"\n";
    let headed = format!("id,price,paid,day,at,name\n{plain}");
    let excel = headed.replace("Bö, B.", "Bö\\ B.").replace(',', ";").replace("Bö\\ B.", "Bö, B.");
    let forms: Vec<(&str, Vec<u8>, Options<'_>)> = vec![
        ("plain", plain.into(), &[]),
        ("with a header", headed.clone().into(), &[HEADER]),
        ("without a last line break", plain.trim_end().into(), &[]),
        ("of Windows", headed.replace('\n', "\r\n").into(), &[HEADER]),
        ("of an old Macintosh", headed.replace('\n', "\r").into(), &[HEADER]),
        ("with a byte order mark", format!("\u{feff}{plain}").into(), &[]),
        ("of a German Excel", format!("\u{feff}{}", excel.replace('\n', "\r\n")).into(), &[HEADER, SEMICOLON]),
        ("Unicode text of Excel", utf_16(&format!("\u{feff}{}", excel.replace(';', "\t"))), &[HEADER, TAB]),
        ("with empty rows before the header", format!(",,,,,\n,,,,,\n{headed}").into(), &[HEADER, ("csv.ignore-empty-rows", "true")]),
        ("with empty lines", plain.replace('\n', "\n\n").into(), &[]),
        ("with lines of blanks", plain.replace('\n', "\n  \n").into(), &[]),
        ("with a comma at each end", plain.replace('\n', ",\n").into(), &[]),
        ("with everything in quotes", "\"1\",\"2.50\",\"true\",\"2026-01-31\",\"2026-01-31 10:00:00\",\"Ann\"\n\"2\",\"\",\"false\",\"\",\"\",\"Bö, B.\"".into(), &[]),
        ("with blanks", "1 , 2.50, true , 2026-01-31, 2026-01-31 10:00:00 ,Ann\n 2, , false,,,\"Bö, B.\" \n".into(), &[]),
        ("of pandas", "1.0,2.5,True,2026-01-31,2026-01-31 10:00:00,Ann\n2.0,,False,,,\"Bö, B.\"\n".into(), &[]),
        ("in ISO 8601", plain.replace(" 10:00:00", "T10:00:00.000Z").into(), &[]),
        ("without seconds", plain.replace(" 10:00:00", " 10:00").into(), &[]),
        ("with a zone", plain.replace(" 10:00:00", " 11:00:00+01:00").into(), &[]),
        ("with a comma in seconds", "1;2.50;TRUE;2026-01-31;2026-01-31 10:00:00,000;Ann\n2;;FALSE;;;Bö, B.".into(), &[SEMICOLON]),
        ("with a word for NULL", "1,2.50,true,2026-01-31,2026-01-31 10:00:00,Ann\n2,NULL,false,NULL, NULL,\"Bö, B.\"\n".into(), &[("csv.null-literal", "NULL")]),
        ("with backslashes", plain.replace("\"Bö, B.\"", "Bö\\, B.").into(), &[("csv.escape-character", "\\")]),
        ("with the day first", plain.replace("2026-01-31", "31.1.2026").into(), &[("csv.date-order", "DMY")]),
        ("in American notation", plain.replace("2026-01-31", "01/31/2026").replace(":00:00", ":00 AM").into(), &[("csv.date-order", "MDY")]),
        ("in a code page", plain.chars().map(|next| next as u8).collect(), &[("csv.charset", "windows-1252")]),
        ("with other column order", b"NAME,id,at,day,paid,price\nAnn,1,2026-01-31 10:00,2026-01-31,true,2.5\n\"B\xc3\xb6, B.\",2,,,false,".into(), &[HEADER]),
        ("with other columns", "tax,id,price,paid,day,at,name,note\nx,1,2.5,true,2026-01-31,2026-01-31 10:00,Ann,\"a,b\"\n3,2,,false,,,\"Bö, B.\",".into(), &[HEADER]),
        ("with comments", format!("# \"two\" rows\n{plain}").into(), &[("csv.allow-comments", "true")]),
        ("without quotes", plain.replace(',', "\t").replace("\"Bö\t B.\"", "Bö, B.").into(), &[TAB, ("csv.disable-quote-character", "true")]),
    ];
    for (name, file, options) in forms {
        let rows = read("csv", columns(), &file, options).await.unwrap_or_else(|error| panic!("{name}: {error:?}"));
        assert_eq!(rows, ROWS, "{name}");
    }
}

#[tokio::test]
async fn csv_that_may_mean_something_else_is_refused_with_what_to_do() {
    for (name, line, options, detail, hint) in [
        (
            "text in quotes, and more",
            "1,2,true,,,\"Crocodile\" Dundee",
            &[][..],
            "text follows a closing quote",
            "csv.disable-quote-character",
        ),
        ("a quote that is never closed", "1,2,true,,,\"24", &[], "a quote is missing", "csv.ignore-parse-errors"),
        (
            "another delimiter",
            "1;2;true;;;Ann",
            &[],
            "the record has 1 field, but the table has 6 columns",
            "'csv.field-delimiter' = ';'",
        ),
        (
            "a decimal comma",
            "1;2,50;true;;;Ann",
            &[SEMICOLON],
            "column price: 2,50 is not a valid DECIMAL(10, 2)",
            "'csv.decimal-separator' to ','",
        ),
        ("a fraction of an INT", "1.5,2,true,,,Ann", &[], "column id: 1.5 is not a valid INT", "columns"),
        (
            "a day first",
            "1,2,true,31.01.2026,,Ann",
            &[],
            "column day: 31.01.2026 is not a valid DATE",
            "csv.date-order",
        ),
        (
            "an American date",
            "1,2,true,,01/02/2026 10:00,Ann",
            &[],
            "column at: 01/02/2026 10:00 is not a valid TIMESTAMP(3)",
            "csv.date-order",
        ),
        (
            "a year without its century",
            "1,2,true,26-01-31,,Ann",
            &[],
            "column day: 26-01-31 is not a valid DATE",
            "columns",
        ),
        ("no boolean", "1,2,yes,,,Ann", &[], "column paid: yes is not a valid BOOLEAN", "columns"),
        (
            "a word for NULL",
            "1,\\N,true,,,Ann",
            &[],
            "column price: \\N is not a valid DECIMAL(10, 2)",
            "'csv.null-literal' = '\\N'",
        ),
        ("a header", "id,price,paid,day,at,name", &[], "column id: id is not a valid INT", "csv.ignore-first-line"),
    ] {
        let error = read("csv", columns(), line.as_bytes(), options).await.unwrap_err();
        assert_eq!(error.code, Code::MalformedRecord, "{name}");
        assert!(error.message.contains("file:1 could not be decoded"), "{name}: {error:?}");
        assert!(error.detail.as_ref().unwrap().starts_with(detail), "{name}: {error:?}");
        assert!(error.hint.as_ref().unwrap().contains(hint), "{name}: {error:?}");
    }
    let error = read("csv", columns(), b"1,2,true,,,B\xf6b", &[]).await.unwrap_err();
    assert!(error.detail.unwrap().starts_with("the data is not valid UTF-8") && error.hint.unwrap().contains("iconv"));
}

#[tokio::test]
async fn a_header_of_the_width_of_the_table_decides_the_order_only_if_it_names_all_columns() {
    let columns = || ["a", "b", "c"].map(|name| Field::new(name, DataType::Int32, true)).to_vec();
    for (header, row) in [
        ("a,b,c", Ok(r#"{"a":1,"b":2,"c":3}"#)),
        ("A , \"B\",c", Ok(r#"{"a":1,"b":2,"c":3}"#)),
        ("x,y,z", Ok(r#"{"a":1,"b":2,"c":3}"#)),
        ("b,x,y", Ok(r#"{"a":1,"b":2,"c":3}"#)),
        ("b,C,a", Ok(r#"{"a":3,"b":1,"c":2}"#)),
        ("b,a,x", Err(Code::MalformedRecord)),
    ] {
        let rows = read("csv", columns(), format!("{header}\n1,2,3\n").as_bytes(), &[HEADER]).await;
        assert_eq!(rows.as_deref().map(str::trim_end).map_err(|error| error.code), row, "{header}");
    }
}

#[tokio::test]
async fn a_column_that_a_header_lacks_is_null_unless_the_records_fit_by_position() {
    const STRICT: (&str, &str) = ("csv.strict", "true");
    const IGNORES: (&str, &str) = ("csv.ignore-parse-errors", "true");
    let columns = || ["a", "b", "c"].map(|name| Field::new(name, DataType::Int32, name != "a")).to_vec();
    for (file, options, row) in [
        ("a,c\n1,3", &[HEADER][..], Some(r#"{"a":1,"b":null,"c":3}"#)),
        ("c,a\n3,1", &[HEADER, IGNORES], Some(r#"{"a":1,"b":null,"c":3}"#)),
        ("a,x,y,c\n1,8,9,3", &[HEADER], Some(r#"{"a":1,"b":null,"c":3}"#)),
        ("a,x,b,c\n1,9,2,3", &[HEADER, STRICT], Some(r#"{"a":1,"b":2,"c":3}"#)),
        ("a,c,x\n1,3,9", &[HEADER, STRICT], Some(r#"{"a":1,"b":null,"c":3}"#)),
        ("a,c,\n1,3,", &[HEADER, STRICT], Some(r#"{"a":1,"b":null,"c":3}"#)),
        ("b,c\n1,2,3", &[HEADER], Some(r#"{"a":1,"b":2,"c":3}"#)),
        ("a,x\n1,2", &[HEADER, IGNORES], Some(r#"{"a":1,"b":2,"c":null}"#)),
        ("a,x,c\n1,2,3", &[HEADER, STRICT], None),
        ("a,c\n1,3\n1,2,3", &[HEADER], None),
        ("b,c\n2,3", &[HEADER], None),
    ] {
        let rows = read("csv", columns(), file.as_bytes(), options).await;
        let rows = rows.as_deref().map(str::trim_end).map_err(|error| error.code);
        assert_eq!(rows, row.ok_or(Code::MalformedRecord), "{file}");
    }
}

#[tokio::test]
async fn the_records_after_an_unclosed_quote_are_read_if_errors_are_ignored() {
    let columns = vec![Field::new("a", DataType::Int32, true), Field::new("b", DataType::Utf8, true)];
    let rows = read("csv", columns, b"1,\"x\n2,y\n3,z\n", &[("csv.ignore-parse-errors", "true")]).await.unwrap();
    assert_eq!(rows, "{\"a\":2,\"b\":\"y\"}\n{\"a\":3,\"b\":\"z\"}\n");
}

#[tokio::test]
async fn an_only_column_may_be_null() {
    let number = || vec![Field::new("v", DataType::Int64, true)];
    let rows = "{\"v\":1}\n{\"v\":null}\n{\"v\":3}\n";
    for file in ["1\n\n3\n", "1\r\n\r\n3", "1\n\"\"\n3\n", "1\r\r3\r"] {
        assert_eq!(read("csv", number(), file.as_bytes(), &[]).await.unwrap(), rows, "{file:?}");
    }
}

#[tokio::test]
async fn json_is_read_in_every_form() {
    let one = r#"{"id":1,"price":2.50,"paid":true,"day":"2026-01-31","at":"2026-01-31 10:00:00","name":"Ann"}"#;
    let two = r#"{"id":2,"price":null,"paid":false,"name":"Bö, B."}"#;
    let plain = format!("{one}\n{two}\n");
    let milliseconds = plain.replace("\"2026-01-31 10:00:00\"", "1769853600000");
    let forms: Vec<(&str, Vec<u8>, Options<'_>)> = vec![
        ("plain", plain.clone().into(), &[]),
        ("of Windows", format!("\u{feff}{}", plain.replace('\n', "\r\n")).into(), &[]),
        ("with CR alone", plain.replace('\n', "\r").into(), &[]),
        ("with lines of blanks", plain.replace('\n', "\n  \n").into(), &[]),
        ("of PowerShell", utf_16(&format!("\u{feff}{}", plain.replace('\n', "\r\n"))), &[]),
        ("in one array", format!("[{one}, {two}]").into(), &[]),
        ("of Python", plain.replace(':', ": ").replace("10: 00: 00", "10:00:00").replace('ö', "\\u00f6").into(), &[]),
        (
            "with texts alone",
            plain
                .replace("1,", "\"1\",")
                .replace("2.50", "\"2.50\"")
                .replace("true", "\"true\"")
                .replace("false", "\"False\"")
                .into(),
            &[],
        ),
        (
            "with fractions of nothing",
            plain.replace("\"id\":1", "\"id\":1.0").replace("\"id\":2", "\"id\":2e0").into(),
            &[],
        ),
        ("with a value that comes twice", plain.replace("{\"id\"", "{\"id\":7,\"name\":5,\"id\"").into(), &[]),
        ("with milliseconds", milliseconds.clone().into(), &[]),
        (
            "with seconds",
            plain.replace("\"2026-01-31 10:00:00\"", "1769853600.0").into(),
            &[("json.timestamp-unit", "s")],
        ),
        ("with half a character elsewhere", plain.replace("{\"id\"", "{\"other\":\"\\ud83d\",\"id\"").into(), &[]),
    ];
    for (name, file, options) in forms {
        let rows = read("json", columns(), &file, options).await.unwrap_or_else(|error| panic!("{name}: {error:?}"));
        assert_eq!(rows, ROWS, "{name}");
    }
}

#[tokio::test]
async fn json_that_may_mean_something_else_is_refused_with_what_to_do() {
    let unit = "json.timestamp-unit";
    for (record, detail, hint) in [
        (r#"{"id":5.7}"#, "column id: 5.7 is not a valid INT", "columns"),
        (r#"{"id":1,"at":1769853600}"#, "column at: 1769853600 is not a valid TIMESTAMP(3)", unit),
        (r#"{"id":1,"at":1769853600000000}"#, "column at: 1769853600000000 is not a valid TIMESTAMP(3)", unit),
        (r#"{"id":1,"day":1769853600}"#, "column day: 1769853600 is not a valid DATE", unit),
        (r#"{"id":1,"paid":1}"#, "column paid: 1 is not a valid BOOLEAN", "columns"),
        (r#"{"id":1,"price":123456789.5}"#, "column price: 123456789.5 is not a valid DECIMAL(10, 2)", "columns"),
        (r#"{"id":1,"name":"a"#, "a string has no closing quote", "columns"),
        ("[", "the object continues on the next line", "jq -c '.[]'"),
    ] {
        let error = read("json", columns(), record.as_bytes(), &[]).await.unwrap_err();
        assert_eq!(error.code, Code::MalformedRecord, "{record}");
        assert_eq!(error.detail, Some(format!("{detail}; the record is {record}")));
        assert!(error.hint.as_ref().unwrap().contains(hint), "{error:?}");
    }
}

#[tokio::test]
async fn values_of_json_mean_what_others_make_of_them() {
    let entry = vec![Field::new("keys", DataType::Utf8, false), Field::new("values", DataType::Int32, true)];
    let entry = Field::new("entries", DataType::Struct(entry.into()), false);
    let columns = vec![
        Field::new("s", DataType::Utf8, true),
        Field::new("f", DataType::Float32, true),
        Field::new("b", DataType::Binary, true),
        Field::new("m", DataType::Map(Arc::new(entry), false), true),
    ];
    let file = r#"{"s":"hi \ud83d","f":0.1,"b":"AP8=","m":{"a":1,"b":2,"a":3}}
{"s":"\ud83d\ude00\ude00","f":"NaN","b":"AP8","m":{}}
{"s":[1, {"a" : " b"}],"f":NaN,"m":null}
"#;
    let rows = r#"{"s":"hi �","f":0.1,"b":"AP8=","m":{"b":2,"a":3}}
{"s":"😀�","f":null,"b":"AP8=","m":{}}
{"s":"[1,{\"a\":\" b\"}]","f":null,"b":null,"m":null}
"#;
    assert_eq!(read("json", columns.clone(), file.as_bytes(), &[]).await.unwrap(), rows);
    let error = read("json", columns, br#"{"f":1e39}"#, &[]).await.unwrap_err();
    assert!(error.detail.unwrap().starts_with("column f: 1e39 is not a valid FLOAT"));
}

#[tokio::test]
async fn a_strict_table_does_not_read_a_code_as_a_number() {
    let number = || vec![Field::new("v", DataType::Int64, true)];
    let strict = [("csv.strict", "true")];
    assert_eq!(read("csv", number(), b"0\n-10", &strict).await.unwrap(), "{\"v\":0}\n{\"v\":-10}\n");
    for code in ["007", "\"007\"", "+4930"] {
        assert_eq!(
            read("csv", number(), code.as_bytes(), &strict).await.unwrap_err().code,
            Code::MalformedRecord,
            "{code}"
        );
    }
}

#[tokio::test]
async fn a_strict_table_rounds_no_digits_and_names_the_option_for_the_type() {
    for (data_type, kept, rounded) in [
        (DataType::Float64, "0.30000000000000004", "0.1234567890123456789"),
        (DataType::Decimal128(38, 2), "12345678901234567.89", "0.125"),
    ] {
        let column = || vec![Field::new("v", data_type.clone(), true)];
        for (format, record) in [("csv", "#"), ("json", r#"{"v":#}"#)] {
            let option = format!("{format}.strict");
            let strict = [(option.as_str(), "true")];
            let rows = read(format, column(), record.replace('#', kept).as_bytes(), &strict).await.unwrap();
            assert_eq!(rows, format!("{{\"v\":{kept}}}\n"));
            let error = read(format, column(), record.replace('#', rounded).as_bytes(), &strict).await.unwrap_err();
            assert!(error.hint.unwrap().contains("'fields.v.type'"), "{format} {rounded}");
        }
    }
}

#[tokio::test]
async fn a_title_and_the_hole_of_a_truncated_log_are_skipped() {
    let column = || vec![Field::new("s", DataType::Utf8, true)];
    let hole = "\0".repeat(100_000);
    for (format, file, options) in [
        ("csv", "Sales \"Q1\n\ns\na\n".to_owned(), &[HEADER, ("csv.skip-lines", "2")][..]),
        ("json", format!("{hole}{{\"s\": \"a\"}}\n"), &[]),
        ("raw", format!("{hole}a\n"), &[]),
    ] {
        assert_eq!(read(format, column(), file.as_bytes(), options).await.unwrap(), "{\"s\":\"a\"}\n", "{format}");
    }
}
