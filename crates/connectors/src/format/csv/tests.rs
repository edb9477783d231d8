//! Tests of CSV dialects: PostgreSQL's output, unusual delimiters, and ambiguous input that needs an option.

use std::sync::Arc;

use arrow_schema::{Field, Schema, TimeUnit};

use super::*;
use crate::format::json_lines::JsonEncoder;
use crate::format::tests::{csv_decoder, json_decoder, options, read};

type Options<'a> = &'a [(&'a str, &'a str)];

const BACKSLASH: (&str, &str) = ("csv.escape-character", "\\");
const NO_QUOTES: (&str, &str) = ("csv.disable-quote-character", "true");
const QUOTED_VALUES: (&str, &str) = ("csv.allow-quoted-nulls", "false");
const IGNORES: (&str, &str) = (IGNORE_ERRORS, "true");

fn columns(types: &[DataType]) -> Vec<Field> {
    types.iter().zip(["a", "b", "c", "d"]).map(|(data_type, name)| Field::new(name, data_type.clone(), true)).collect()
}

fn list(element: DataType) -> DataType {
    DataType::List(Arc::new(Field::new("element", element, true)))
}

/// The rows of some records as JSON, and the location and option of each warning.
fn decode(types: &[DataType], records: &[&str], given: Options<'_>) -> (Vec<String>, Vec<String>) {
    let decoded = read(&mut csv_decoder(columns(types), given), records).unwrap();
    let mut out = Records::default();
    JsonEncoder::new(&decoded.rows.schema()).unwrap().encode(&decoded.rows, &mut out).unwrap();
    let rows = out.iter().map(|row| String::from_utf8(row.to_vec()).unwrap()).collect();
    let option = |message: &'static str| message.split('\'').nth(1).unwrap();
    let warnings = decoded.warnings.iter().map(|warning| format!("{}: {}", warning.location, option(warning.message)));
    (rows, warnings.collect())
}

/// Writes rows that are given as JSON, checks that they are read back unchanged, and returns the lines.
fn round_trip(types: &[DataType], rows: &[&str], given: Options<'_>) -> String {
    let rows = read(&mut json_decoder(columns(types), &[]), rows).unwrap().rows;
    let schema = Arc::new(Schema::new(columns(types)));
    let mut out = Records::default();
    CsvEncoder::new(&schema, CsvOptions::new(&options(given)).unwrap()).unwrap().encode(&rows, &mut out).unwrap();
    let lines = String::from_utf8(out.bytes).unwrap();
    let records: Vec<&str> = lines.lines().collect();
    assert_eq!(read(&mut csv_decoder(columns(types), given), &records).unwrap().rows, rows, "{lines}");
    lines
}

#[test]
fn the_csv_output_of_postgresql_is_read() {
    let types = [DataType::Boolean, DataType::Utf8, DataType::Binary, list(DataType::Int32)];
    let records = [r#"t,,\x00ff,"{1,NULL}""#, r#"f,"",\x,{}"#, ",x,,"];
    let (rows, warnings) = decode(&types, &records, &[("csv.null-literal", "")]);
    let expected = [
        r#"{"a":true,"b":null,"c":"AP8=","d":[1,null]}"#,
        r#"{"a":false,"b":"","c":"","d":[]}"#,
        r#"{"a":null,"b":"x","c":null,"d":null}"#,
    ];
    assert_eq!(rows, expected);
    assert_eq!(warnings, ["record 1: csv.allow-quoted-nulls"]);
    let (rows, warnings) = decode(&types, &records, &[("csv.null-literal", ""), QUOTED_VALUES]);
    assert_eq!(rows, expected);
    assert!(warnings.is_empty());
    for damaged in [r"t,,\x0,", r"t,,\x0g,", r#"t,,,"{{1},{2}}""#] {
        assert!(read(&mut csv_decoder(columns(&types), &[]), &[damaged]).is_err(), "{damaged}");
    }
}

#[test]
fn the_text_output_of_postgresql_is_read() {
    let given = [("csv.field-delimiter", "\\t"), ("csv.null-literal", "\\N"), BACKSLASH, NO_QUOTES, QUOTED_VALUES];
    let (rows, _) =
        decode(&[DataType::Utf8, DataType::Binary], &["\\N\t\\N", "\\\\N\t\\\\x00ff", "a\\tb\t\\N"], &given);
    assert_eq!(rows, [r#"{"a":null,"b":null}"#, r#"{"a":"\\N","b":"AP8="}"#, r#"{"a":"a\tb","b":null}"#]);
    let string = |given: Options<'_>| {
        let rows = read(&mut csv_decoder(columns(&[DataType::Utf8]), given), &[r"a\fb\bc\vd"]).unwrap().rows;
        rows.column(0).as_string::<i32>().value(0).to_owned()
    };
    assert_eq!(string(&given), "a\x0cb\x08c\x0bd");
    assert_eq!(string(&[BACKSLASH]), "afbbcvd", "other dialects are read as in Flink");
}

#[test]
fn a_string_that_equals_the_null_literal_survives_a_round_trip() {
    let cases: [(&str, Options<'_>, &str); 7] = [
        ("", &[], ",1\n\"\",2\n"),
        ("NULL", &[], "NULL,1\n\"NULL\",2\n"),
        ("NULL", &[BACKSLASH, NO_QUOTES], "NULL,1\n\\NULL,2\n"),
        ("\\N", &[], "\\N,1\n\"\\N\",2\n"),
        ("null", &[BACKSLASH, NO_QUOTES], "null,1\nn\\ull,2\n"),
        ("\\N", &[BACKSLASH], "\\N,1\n\"\\\\N\",2\n"),
        ("\\N", &[BACKSLASH, NO_QUOTES], "\\N,1\n\\\\N,2\n"),
    ];
    for (literal, dialect, expected) in cases {
        let string = serde_json::json!({"a": literal, "b": 2}).to_string();
        let given = [dialect, &[("csv.null-literal", literal), QUOTED_VALUES]].concat();
        assert_eq!(round_trip(&[DataType::Utf8, DataType::Int32], &[r#"{"b":1}"#, &string], &given), expected);
    }
}

#[test]
fn numbers_and_arrays_that_equal_the_null_literal_survive_a_round_trip() {
    let types = [DataType::Int32, list(DataType::Int32)];
    let lines = round_trip(&types, &["{}", r#"{"a":-1,"b":[null]}"#], &[("csv.null-literal", "-1"), QUOTED_VALUES]);
    assert_eq!(lines, "-1,-1\n\"-1\",\"-1\"\n");
}

#[test]
fn padded_strings_are_quoted_if_the_table_trims_spaces() {
    let rows = [r#"{"a":"  a ","b":"b c"}"#, r#"{"a":"d\t","b":""}"#];
    let lines = round_trip(&[DataType::Utf8, DataType::Utf8], &rows, &[("csv.trim-spaces", "true")]);
    assert_eq!(lines, "\"  a \",b c\n\"d\t\",\n");
}

#[test]
fn a_sink_rejects_values_that_the_table_would_read_differently() {
    let cases: [(&str, Options<'_>, &str); 3] = [
        (r#"["NULL","x"]"#, &[("csv.null-literal", "NULL")], "an element of column 'a' equals the null literal 'NULL'"),
        (
            r#"["{1}","{2}"]"#,
            &[("csv.postgresql-arrays", "true")],
            "an array of column 'a' begins with '{' and ends with '}'",
        ),
        (
            r#"[" x"]"#,
            &[("csv.trim-spaces", "true"), NO_QUOTES],
            "a string of a CSV table begins or ends with a space, which would be trimmed",
        ),
    ];
    for (array, given, message) in cases {
        let record = format!(r#"{{"a":{array}}}"#);
        let rows = read(&mut json_decoder(columns(&[list(DataType::Utf8)]), &[]), &[&record]).unwrap().rows;
        let mut encoder = CsvEncoder::new(&rows.schema(), CsvOptions::new(&options(given)).unwrap()).unwrap();
        assert_eq!(encoder.encode(&rows, &mut Records::default()).unwrap_err().message, message);
    }
}

#[test]
fn a_quoted_or_escaped_null_literal_is_null_with_a_warning_unless_an_option_decides() {
    let types = [DataType::Utf8, DataType::Int32];
    // Earlier releases wrote NULL in the last two forms.
    let cases: [(&str, Options<'_>, &str); 3] = [
        ("NULL", &[], r#""NULL","NULL""#),
        (r"\N", &[BACKSLASH], r#""\\N","\\N""#),
        (r"\N", &[BACKSLASH, NO_QUOTES], r"\\N,\\N"),
    ];
    let nulls = r#"{"a":null,"b":null}"#;
    for (literal, dialect, record) in cases {
        let given = [dialect, &[("csv.null-literal", literal)]].concat();
        let (rows, warnings) = decode(&types, &[record], &given);
        assert_eq!(rows, [nulls]);
        assert_eq!(warnings, ["record 0: csv.allow-quoted-nulls"]);
        let string = serde_json::json!({"a": literal, "b": null}).to_string();
        for (value, expected) in [("true", nulls), ("false", &string)] {
            let given = [&given[..], &[("csv.allow-quoted-nulls", value)]].concat();
            assert_eq!(decode(&types, &[record], &given), (vec![expected.to_owned()], Vec::new()));
        }
    }
    let given = [("csv.null-literal", ""), ("csv.allow-quoted-nulls", "true")];
    assert_eq!(decode(&types, &[r#""",1"#], &given).0, [r#"{"a":null,"b":1}"#]);
}

#[test]
fn a_trailing_delimiter_is_ignored_with_a_warning_unless_an_option_decides() {
    let types = [DataType::Int32, DataType::Utf8];
    let (rows, warnings) = decode(&types, &["1,", "2,Smith,", "3,c,"], &[]);
    assert_eq!(rows, [r#"{"a":1,"b":""}"#, r#"{"a":2,"b":"Smith"}"#, r#"{"a":3,"b":"c"}"#]);
    assert_eq!(warnings, ["record 1: csv.allow-trailing-comma"]);
    assert!(decode(&types, &["2,Smith,"], &[("csv.allow-trailing-comma", "true")]).1.is_empty());
    let mut strict = csv_decoder(columns(&types), &[("csv.allow-trailing-comma", "false")]);
    assert!(read(&mut strict, &["2,Smith,"]).err().unwrap().detail.unwrap().starts_with("the record has 3 fields"));
}

#[test]
fn short_records_are_padded_with_nulls_if_errors_are_ignored() {
    let types = [DataType::Int32, DataType::Utf8, DataType::Utf8];
    let records = ["1,x", "2,y,z,w", "3,a,b"];
    assert_eq!(decode(&types, &records, &[IGNORES]).0, [r#"{"a":1,"b":"x","c":null}"#, r#"{"a":3,"b":"a","c":"b"}"#]);
    let decoded = read(&mut csv_decoder(columns(&types), &[IGNORES]), &records).unwrap();
    assert_eq!((decoded.misfits, decoded.skipped), (1, 1));
}

#[test]
fn skipping_a_record_of_several_lines_raises_a_warning() {
    let mut decoder = csv_decoder(columns(&[DataType::Int32, DataType::Utf8]), &[IGNORES]);
    let decoded = read(&mut decoder, &["1,\"a\nb\"", "2,\"a", "3,\"a\n4,b\n5,\"c\"", "6,\"\n\"x"]).unwrap();
    let warnings: Vec<_> =
        decoded.warnings.iter().map(|warning| (warning.location.as_str(), warning.message)).collect();
    assert_eq!(warnings, [("record 2", SKIPPED_LINES)]);
}

#[test]
fn a_header_that_is_empty_or_misplaces_a_column_raises_a_warning() {
    let header = CsvOptions::new(&options(&[("csv.ignore-first-line", "true")])).unwrap().header().unwrap();
    let check = |line: &str| header.check(line.as_bytes(), &["a", "b", "c"].map(str::to_owned));
    for line in ["a,b,c", "A,x,c", "x,y,z", "c,b,c"] {
        assert_eq!(check(line).unwrap(), None, "{line}");
    }
    assert!(check("b,c,x").unwrap().unwrap().contains("at another position"));
    assert!(check(",,").unwrap().unwrap().contains("'csv.ignore-empty-rows'"));
    assert_eq!(check("b,a,x").unwrap_err().message, "the column order of the file differs from that of the table");
}

#[test]
fn a_quoted_null_literal_is_null_where_it_cannot_be_a_value() {
    let types = [DataType::Utf8, DataType::Int32];
    let (rows, warnings) = decode(&types, &[r#""x","NULL""#], &[("csv.null-literal", "NULL")]);
    assert_eq!(rows, [r#"{"a":"x","b":null}"#]);
    assert!(warnings.is_empty());
    assert_eq!(round_trip(&types, &["{}"], &[("csv.null-literal", "a,b")]), "\"a,b\",\"a,b\"\n");
    let (rows, _) = decode(&types, &[r#""",1"#], &[("csv.empty-string-as-null", "true")]);
    assert_eq!(rows, [r#"{"a":null,"b":1}"#]);
}

#[test]
fn numbers_and_timestamps_that_contain_the_delimiter_are_quoted() {
    let types = [DataType::Int32, DataType::Timestamp(TimeUnit::Millisecond, None)];
    for (delimiter, expected) in [
        (" ", "-1 \"2026-01-31 10:00:00.500\"\n"),
        (":", "-1:\"2026-01-31 10:00:00.500\"\n"),
        (".", "-1.\"2026-01-31 10:00:00.500\"\n"),
        ("-", "\"-1\"-\"2026-01-31 10:00:00.500\"\n"),
        ("|", "-1|2026-01-31 10:00:00.500\n"),
    ] {
        let row = r#"{"a":-1,"b":"2026-01-31 10:00:00.5"}"#;
        assert_eq!(round_trip(&types, &[row], &[("csv.field-delimiter", delimiter)]), expected);
    }
}

#[test]
fn empty_rows_are_kept_with_one_warning_unless_an_option_decides() {
    let types = [DataType::Int32, DataType::Utf8];
    let records = [r#",",""#, ",", r#""","""#];
    let all = [r#"{"a":null,"b":","}"#, r#"{"a":null,"b":""}"#, r#"{"a":null,"b":""}"#];
    let (rows, warnings) = decode(&types, &records, &[]);
    assert_eq!(rows, all);
    assert_eq!(warnings, ["record 1: csv.ignore-empty-rows"]);
    for (value, expected) in [("false", &all[..]), ("true", &all[..1])] {
        let (rows, warnings) = decode(&types, &records, &[("csv.ignore-empty-rows", value)]);
        assert_eq!(rows, expected);
        assert!(warnings.is_empty());
    }
    let error = read(&mut csv_decoder(columns(&types), &[]), &[",,,,"]).err().unwrap();
    assert!(error.hint.unwrap().contains("'csv.ignore-empty-rows' = 'true'"));
}

#[test]
fn spaces_after_delimiters_are_kept_with_one_warning_unless_an_option_decides() {
    let types = [DataType::Utf8, DataType::Int32];
    let records = [r#"" a", 1"#, " b , 2", " c,3"];
    let kept = [r#"{"a":" a","b":1}"#, r#"{"a":" b ","b":2}"#, r#"{"a":" c","b":3}"#];
    let (rows, warnings) = decode(&types, &records, &[]);
    assert_eq!(rows, kept);
    assert_eq!(warnings, ["record 1: csv.trim-spaces"]);
    let trimmed = [r#"{"a":" a","b":1}"#, r#"{"a":"b","b":2}"#, r#"{"a":"c","b":3}"#];
    for (value, expected) in [("false", kept), ("true", trimmed)] {
        let (rows, warnings) = decode(&types, &records, &[("csv.trim-spaces", value)]);
        assert_eq!(rows, expected);
        assert!(warnings.is_empty());
    }
    let types = [DataType::Int32, DataType::Utf8];
    let quoted = [r#"1,  "a, b" "#];
    assert_eq!(decode(&types, &quoted, &[("csv.trim-spaces", "true")]).0, [r#"{"a":1,"b":"a, b"}"#]);
    let error = read(&mut csv_decoder(columns(&types), &[]), &quoted).err().unwrap();
    assert!(error.hint.unwrap().contains("'csv.trim-spaces' = 'true'"));
}

#[test]
fn braces_around_an_array_of_strings_are_kept_with_a_warning_unless_an_option_decides() {
    let types = [list(DataType::Utf8)];
    let (rows, warnings) = decode(&types, &[r#""{a,b}""#], &[]);
    assert_eq!(rows, [r#"{"a":["{a,b}"]}"#]);
    assert_eq!(warnings, ["record 0: csv.postgresql-arrays"]);
    let record = r#""{a,""b, \""c\"""",NULL,""NULL""}""#;
    let (rows, _) = decode(&types, &[record], &[("csv.postgresql-arrays", "true")]);
    assert_eq!(rows, [r#"{"a":["a","b, \"c\"",null,"NULL"]}"#]);
}

#[test]
fn a_header_after_the_first_line_is_explained() {
    let mut decoder = csv_decoder(columns(&[DataType::Int32]), &[("csv.ignore-first-line", "true")]);
    assert!(read(&mut decoder, &["a"]).err().unwrap().hint.unwrap().contains("only the first line is skipped"));
}

#[test]
fn a_byte_order_mark_at_the_start_of_a_later_record_is_ignored() {
    let (rows, _) = decode(&[DataType::Utf8, DataType::Int32], &["x,1", "\u{feff}x,1", "\u{feff}\"x\",1"], &[]);
    assert_eq!(rows, [rows[0].as_str(); 3]);
}
