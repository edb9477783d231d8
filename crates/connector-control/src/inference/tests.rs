//! Tests of schema inference on local files.

use std::time::Duration;

use weir_formats::parquet::footer::decode_schema;

use super::*;

const PARQUET: &[u8] = include_bytes!("../../../connectors/testdata/formats/pyarrow.parquet");

fn with_table<T>(files: &[(&str, &[u8])], test: impl FnOnce(ConnectorSpec, Instant) -> T) -> T {
    let directory = tempfile::tempdir().unwrap();
    for (name, bytes) in files {
        let path = directory.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, bytes).unwrap();
    }
    let options = [("path".to_owned(), directory.path().display().to_string())].into();
    test(
        ConnectorSpec { kind: weir_connector_kinds::filesystem::KIND, options },
        Instant::now() + Duration::from_hours(1),
    )
}

fn schema_of(files: &[(&str, &[u8])]) -> Result<FileSchema> {
    with_table(files, |table, deadline| infer(&table, deadline))
}

fn listed(columns: &[(String, String)]) -> String {
    columns.iter().map(|(name, sql_type)| format!("{name} {sql_type}")).collect::<Vec<_>>().join(", ")
}

fn avro_file(schema: &str) -> Vec<u8> {
    let length = 2 * schema.len();
    let length = [length as u8 | 0x80, (length >> 7) as u8 | 0x80, (length >> 14) as u8];
    [b"Obj\x01\x02\x16avro.schema", &length[..], schema.as_bytes(), &[0; 17]].concat()
}

#[test]
fn csv_columns_get_a_type_only_if_it_preserves_all_values() {
    for (values, expected) in [
        ("1\n-2", "BIGINT"),
        ("1\n2.5e3\nNaN", "DOUBLE"),
        ("TRUE\nfalse", "BOOLEAN"),
        ("2026-01-31", "DATE"),
        ("2026-01-31\n2026-01-31 10:00", "TIMESTAMP(6)"),
        ("2026-01-31T10:00:00Z\n2026-01-31 10:00:00.1234567+01", "TIMESTAMP_LTZ(9)"),
        ("10:00:00.5", "TIME(6)"),
        ("1\n007", "STRING"),
        ("+4930123", "STRING"),
        ("9007199254740993\n0.5", "DECIMAL(38, 1)"),
        ("0.30000000000000004\n1e-300", "DOUBLE"),
        ("7\n0.125\n12345678901234567.89", "DECIMAL(38, 3)"),
        ("NaN\n12345678901234567.89", "STRING"),
        ("1e-300\n12345678901234567.89", "STRING"),
        ("01.02.2026\n31.01.2026", "DATE"),
        ("1/31/2026 2:05 PM\n2026-01-31", "TIMESTAMP(6)"),
        ("02-Jan-2026", "DATE"),
        ("31/01/2026\n01/31/2026", "STRING"),
        ("99\n18446744073709551615", "DECIMAL(38, 0)"),
        ("2026-02-30", "STRING"),
        ("01/02/2026", "STRING"),
        ("2026-01-31 10:00:00Z\n2026-01-31 10:00:00", "STRING"),
    ] {
        let schema = schema_of(&[("a.csv", format!("v\n{values}").as_bytes())]).unwrap();
        assert_eq!(listed(&schema.columns), format!("v {expected}"), "{values}");
    }
}

#[test]
fn null_markers_and_decimal_separators_are_inferred_unless_they_are_ambiguous() {
    for (values, sql_type, markers, separator, warning) in [
        (["99", "NA"], "BIGINT", Some("NA"), None, None),
        (["n/a", "2026-01-31"], "DATE", Some("n/a"), None, None),
        (["DE", "NA"], "STRING", None, None, None),
        (["99", "1.2.3"], "STRING", None, None, None),
        (["-", "1,5"], "DOUBLE", Some("-"), Some(","), None),
        (
            ["1.500", "1.234.567"],
            "STRING",
            None,
            None,
            Some("set 'csv.decimal-separator' = ',' to read them as numbers"),
        ),
        (
            ["101,102", "103,104,105"],
            "STRING",
            None,
            None,
            Some("set 'csv.decimal-separator' = '.' to read them as numbers"),
        ),
        (["0,5", "1.234.567"], "DOUBLE", None, Some(","), None),
        (["192.168.100.200", "10.100.200.100"], "STRING", None, None, None),
        (["1,500", "1,234.5"], "DOUBLE", None, Some("."), None),
        (
            ["1.500", "2.250"],
            "DOUBLE",
            None,
            None,
            Some("set 'csv.decimal-separator' to '.' for fractions, or to ',' for thousands"),
        ),
        (["1.500", "0.250"], "DOUBLE", None, None, None),
        (["99", "1 200"], "STRING", None, None, Some("convert them with REPLACE and CAST")),
        (
            ["99", "1,500"],
            "STRING",
            None,
            None,
            Some("set 'csv.decimal-separator' to '.' or ',' to decide what it means"),
        ),
        (["1.5", "1,5"], "STRING", None, None, Some("convert them with REPLACE and CAST")),
        (["NA", "$1.50"], "STRING", None, None, Some("convert them with REPLACE and CAST")),
    ] {
        let text = format!("id;v\n1;{}\n2;{}\n", values[0], values[1]);
        let schema = schema_of(&[("a.csv", text.as_bytes())]).unwrap();
        let option = |key: &str| schema.options.get(key).map(String::as_str);
        assert_eq!(listed(&schema.columns), format!("id BIGINT, v {sql_type}"), "{values:?}");
        assert_eq!([option("csv.null-markers"), option("csv.decimal-separator")], [markers, separator], "{values:?}");
        let remedies = Vec::from_iter(schema.warnings.iter().filter_map(|warning| warning.rsplit("; ").next()));
        assert_eq!(remedies, Vec::from_iter(warning), "{values:?}");
    }
}

#[test]
fn a_string_among_numbers_causes_a_warning() {
    for (name, text, value) in [
        ("a.csv", "id,v\n1,99\n2,980\n3,#DIV/0!\n", Some("#DIV/0!")),
        ("a.csv", "id,v\n1,99\n2,980\n3,981\n4,007\n", None),
        ("a.json", "{\"v\": 99}\n{\"v\": \"NA\", \"country\": \"NA\"}", Some("NA")),
    ] {
        let expected = value.map(|value| {
            format!(
                "column v is read as STRING because of the value '{value}', so its numbers are compared as strings; convert \
                 them with TRY_CAST"
            )
        });
        assert_eq!(schema_of(&[(name, text.as_bytes())]).unwrap().warnings, Vec::from_iter(expected));
    }
}

#[test]
fn the_records_of_a_topic_give_columns_and_options_with_the_prefix_of_their_format() {
    let schema_of = |format: (&str, &str), values: &[&str]| {
        let options = [(format.0.to_owned(), format.1.to_owned())].into();
        let mut sample = RecordSample::of(&mut vec![0]);
        sample.extend(values.iter().map(|value| value.as_bytes()));
        infer_from_records(&ConnectorSpec { kind: weir_connector_kinds::kafka::KIND, options }, &sample)
    };
    let json = schema_of(("value.format", "json"), &["{\n\"n\": 1}", "", r#"{"n": 0.5, "s": "x"}"#]).unwrap();
    assert_eq!(listed(&json.columns), "n DOUBLE, s STRING");
    assert_eq!(Vec::from_iter(json.options.keys()), ["value.json.strict"]);
    let csv = schema_of(("format", "csv"), &["a;1", "b;NA"]).unwrap();
    assert_eq!(listed(&csv.columns), "column0 STRING, column1 BIGINT");
    assert_eq!(schema_of(("format", "json"), &[""]).unwrap_err().code, Code::NotFound);
    assert_eq!(schema_of(("format", "avro"), &["x"]).unwrap_err().code, Code::Unsupported);
}

#[test]
fn csv_dialects_and_headers_are_detected() {
    for (text, columns, option) in [
        ("a;b\r\n1;\"x;\ny\"\r\n2;1,5\r\n", "a BIGINT, b STRING", ("csv.field-delimiter", ";")),
        ("a\tb\n1\t\"x\" y\n", "a BIGINT, b STRING", ("csv.disable-quote-character", "true")),
        ("a\tb\n1\t\"x\n2\ty\"\n", "a BIGINT, b STRING", ("csv.disable-quote-character", "true")),
        ("a\tb\n1\t\"x\"\n2\t5\" disk\n", "a BIGINT, b STRING", ("csv.disable-quote-character", "true")),
        ("a\tb\n1\t\"x\ny\"\n", "a BIGINT, b STRING", ("csv.disable-quote-character", "false")),
        ("a,b\n01/31/2026,2026/02/01\n", "a DATE, b DATE", ("csv.date-order", "MDY")),
        ("a, b\n1, \"x, y\"\n", "a BIGINT, b STRING", ("csv.trim-spaces", "true")),
        ("# note\na,b\n1,x\n", "a BIGINT, b STRING", ("csv.allow-comments", "true")),
        ("1.5,x\n2,y\n", "column0 DOUBLE, column1 STRING", ("csv.ignore-first-line", "false")),
        (",a,A\n0,1,\n", "column0 BIGINT, a BIGINT, A_2 STRING", ("csv.ignore-first-line", "true")),
    ] {
        let schema = schema_of(&[("a", text.as_bytes())]).unwrap();
        assert_eq!(listed(&schema.columns), columns, "{text}");
        assert_eq!(schema.options[option.0], option.1, "{text}");
        assert!(schema.warnings.is_empty(), "{text}");
    }
    assert!(schema_of(&[("a.csv", b"x,y\nz,w\n")]).unwrap().warnings[0].contains("may be data"));
    assert!(schema_of(&[("a", b"country,2020,2021\nPeru,3,4\n")]).unwrap().warnings[0].contains("may be a header"));
    assert!(
        schema_of(&[("a", b"Sales\na,b\n1,2\n")])
            .unwrap_err()
            .message
            .ends_with("2 in line 2, but 1 in the first record")
    );
    assert!(
        schema_of(&[("a", b"a,b\n1,2\n"), ("b", b"c,d\n1,2\n")]).unwrap_err().message.ends_with("different headers")
    );
}

#[test]
fn json_fields_are_merged_across_records_files_and_partitions() {
    let schema = schema_of(&[
        ("day=2026-01-01/a", br#"{"n": 1, "r": {"x": [1]}, "m": 1, "e": {}}"#),
        ("day=__DEFAULT_PARTITION__/a", b"[{\n\"n\": 0.5, \"r\": {\"\\u0079\": true}, \"m\": []}, {\"s\": \"1\"}]"),
    ])
    .unwrap();
    assert_eq!(
        listed(&schema.columns),
        "n DOUBLE, r ROW<`x` ARRAY<BIGINT>, `y` BOOLEAN>, m STRING, e STRING, s STRING"
    );
    assert_eq!(listed(&schema.partition_columns), "day DATE");
    assert_eq!(schema.options[JSON_MULTI_LINE], "true");
    let records: Vec<String> = (0..300).map(|key| format!("{{\"m\": {{\"{key}\": 1}}}}")).collect();
    assert_eq!(listed(&schema_of(&[("a", records.join("\n").as_bytes())]).unwrap().columns), "m MAP<STRING, BIGINT>");
}

#[test]
fn only_a_column_that_no_file_has_is_reported() {
    let warnings = with_table(&[("a", br#"{"amount": 1}"#), ("b", br#"{"note": null}"#)], |mut table, deadline| {
        table.options.insert("format".to_owned(), "json".to_owned());
        missing_columns(&table, &["amout".to_owned(), "note".to_owned()], deadline).unwrap()
    });
    let expected =
        "no sampled record has a field for column amout, which is NULL wherever it is missing; did you mean amount?";
    assert_eq!(warnings, [expected]);
}

#[test]
fn the_raw_format_has_one_column() {
    let schema = with_table(&[("access.log", b"GET /a, 200\n")], |mut table, deadline| {
        table.options.insert("format".to_owned(), "raw".to_owned());
        infer(&table, deadline).unwrap()
    });
    assert_eq!(listed(&schema.columns), "line STRING");
}

#[test]
fn avro_schemas_are_widened_or_rejected() {
    let file =
        |of: &str| avro_file(&format!(r#"{{"type":"record","name":"r","fields":[{{"name":"v","type":{of}}}]}}"#));
    let int = file(r#"["null","int"]"#);
    assert_eq!(listed(&schema_of(&[("a", &int), ("b", &file(r#""long""#))]).unwrap().columns), "v BIGINT");
    let conflict = schema_of(&[("a", &int), ("b", &file(r#""string""#))]).unwrap_err();
    assert!(conflict.message.ends_with("/b: field v: the types INT and STRING conflict"));
    assert!(schema_of(&[("a", &file(r#"["null","r"]"#))]).unwrap_err().message.ends_with("the type r is recursive"));
}

#[test]
fn oversized_and_truncated_files_are_rejected() {
    let mut doubling = r#"{"type":"enum","name":"t0","symbols":[]}"#.to_owned();
    for level in 0..15 {
        let fields = format!(r#"[{{"name":"a","type":{doubling}}},{{"name":"b","type":"t{level}"}}]"#);
        doubling = format!(r#"{{"type":"record","name":"t{}","fields":{fields}}}"#, level + 1);
    }
    for (name, bytes, code) in [
        ("a.avro", avro_file(&doubling), Code::Unsupported),
        ("a.csv", "a,".repeat(10_000).into_bytes(), Code::Unsupported),
        ("a.json", "{\"a\":".repeat(100_000).into_bytes(), Code::MalformedRecord),
        ("a.json", b"[{\"a\": 1},".to_vec(), Code::MalformedRecord),
        ("a.parquet", PARQUET[..PARQUET.len() - 1].to_vec(), Code::MalformedRecord),
        ("a.csv", Vec::new(), Code::NotFound),
    ] {
        assert_eq!(schema_of(&[(name, &bytes)]).unwrap_err().code, code, "{name}");
    }
}

#[test]
fn a_damaged_parquet_footer_causes_no_panic() {
    let (rest, trailer) = PARQUET.split_at(PARQUET.len() - 8);
    let footer = &rest[rest.len() - u32::from_le_bytes(trailer[..4].try_into().unwrap()) as usize..];
    assert!(!decode_schema(footer).unwrap().is_empty());
    for index in 0..footer.len().min(600) {
        for byte in [0, 0x1c, 0x7f, 0xff] {
            let mut damaged = footer.to_vec();
            damaged[index] = byte;
            let _outcome = decode_schema(&damaged);
        }
    }
}

#[test]
fn guessed_comments_are_reported_unless_every_line_was_examined() {
    let schema = schema_of(&[("a", b"# export\ntag,n\nsql,1\n"), ("b", b"tag,n\n#rust,2\n")]).unwrap();
    assert!(schema.warnings[0].ends_with("set 'csv.allow-comments' to decide"));
}

#[test]
fn lakehouse_tables_are_rejected_unless_the_table_ignores_their_format() {
    for (metadata, format) in [
        ("_delta_log/0.json", "Delta Lake"),
        ("metadata/v1.metadata.json", "Iceberg"),
        (".hoodie/hoodie.properties", "Hudi"),
    ] {
        with_table(&[("a.parquet", PARQUET), (metadata, b"{}")], |mut table, deadline| {
            assert!(infer(&table, deadline).unwrap_err().message.contains(format));
            table.options.get_mut("path").unwrap().push_str("/**/*.parquet");
            assert!(infer(&table, deadline).unwrap_err().message.contains(format));
            table.options.insert("ignore-table-formats".to_owned(), "true".to_owned());
            assert_eq!(infer(&table, deadline).unwrap().options["format"], "parquet");
        });
    }
}

#[test]
fn a_partition_of_a_lakehouse_table_is_rejected() {
    with_table(&[("data/p=1/a.parquet", PARQUET), ("metadata/v1.metadata.json", b"{}")], |mut table, deadline| {
        table.options.get_mut("path").unwrap().push_str("/data/p=1");
        assert!(infer(&table, deadline).unwrap_err().message.contains("Iceberg"));
    });
}

#[test]
fn dates_whose_order_is_open_remain_strings_until_the_table_decides() {
    with_table(&[("a.csv", b"n,day\n1,01/02/2026\n")], |mut table, deadline| {
        let schema = infer(&table, deadline).unwrap();
        assert_eq!(listed(&schema.columns), "n BIGINT, day STRING");
        assert!(schema.warnings[0].contains("'csv.date-order'"));
        table.options.insert("csv.date-order".to_owned(), "DMY".to_owned());
        assert_eq!(listed(&infer(&table, deadline).unwrap().columns), "n BIGINT, day DATE");
    });
}

#[test]
fn a_monitored_table_is_asked_to_set_the_detected_order_of_dates() {
    with_table(&[("a.csv", b"n,day\n1,31/01/2026\n")], |mut table, deadline| {
        table.options.insert("source.monitor-interval".to_owned(), "1 s".to_owned());
        assert!(infer(&table, deadline).unwrap().warnings[0].contains("set 'csv.date-order' = 'DMY'"));
        table.options.insert("csv.date-order".to_owned(), "DMY".to_owned());
        assert!(infer(&table, deadline).unwrap().warnings.is_empty());
    });
}

#[test]
fn regional_dates_in_json_are_inferred_at_any_depth() {
    let records = br#"{"d": "01/02/2026", "r": {"t": ["31.01.2026 10:00"]}, "open": "01/02/2026", "s": "1 May 2026"}
        {"d": "31/01/2026", "r": {"t": ["2026-01-31"]}, "open": null, "s": 7}"#;
    let schema = schema_of(&[("a.json", records)]).unwrap();
    assert_eq!(listed(&schema.columns), "d DATE, r ROW<`t` ARRAY<TIMESTAMP(6)>>, open STRING, s STRING");
    assert_eq!(schema.options["json.date-order"], "DMY");
    assert_eq!(schema.warnings.len(), 1);
    assert!(schema.warnings[0].starts_with("column open ") && schema.warnings[0].contains("'json.date-order'"));
}

#[test]
fn reordered_headers_are_matched_by_name() {
    let schema = schema_of(&[("a", b"n,s,b\n1,x,true\n"), ("b", b"S,b,n\ny,false,0.5\n")]).unwrap();
    assert_eq!(listed(&schema.columns), "n DOUBLE, s STRING, b BOOLEAN");
}

#[test]
fn the_columns_are_the_union_of_the_headers() {
    let files = [("a", &b"id,units\n1,5\n"[..]), ("b", b"id,channel,units\n2,web,0.5\n"), ("c", b"Channel,\nshop,\n")];
    assert_eq!(listed(&schema_of(&files).unwrap().columns), "id BIGINT, units DOUBLE, channel STRING");
}

#[test]
fn the_separator_of_another_column_turns_no_identifier_into_a_number() {
    with_table(&[("a.csv", b"ip;code;n\n192.168.100.200;1.234.567;1,5\n")], |mut table, deadline| {
        assert_eq!(listed(&infer(&table, deadline).unwrap().columns), "ip STRING, code STRING, n DOUBLE");
        table.options.insert("csv.decimal-separator".to_owned(), ",".to_owned());
        assert_eq!(listed(&infer(&table, deadline).unwrap().columns), "ip STRING, code BIGINT, n DOUBLE");
    });
}

#[test]
fn options_set_the_character_set_and_override_types() {
    with_table(&[("a.csv", b"zip,gr\xf6\xdfe\n1,2\n")], |mut table, deadline| {
        assert!(infer(&table, deadline).unwrap_err().hint.unwrap().contains("'csv.charset'"));
        table.options.insert("csv.charset".to_owned(), "windows-1252".to_owned());
        table.options.insert("fields.zip.type".to_owned(), "STRING".to_owned());
        assert_eq!(listed(&infer(&table, deadline).unwrap().columns), "zip STRING, größe BIGINT");
        table.options.insert("fields.zap.type".to_owned(), "INT".to_owned());
        assert_eq!(infer(&table, deadline).unwrap_err().code, Code::InvalidArgument);
    });
}

#[test]
fn each_doubtful_guess_has_a_warning_whose_option_decides_it() {
    for (name, text, warning, option, columns) in [
        (
            "a.csv",
            "k;v\nA;1.500\nB;980\n",
            "may separate thousands",
            ("csv.decimal-separator", ","),
            "k STRING, v BIGINT",
        ),
        (
            "a.csv",
            "k,v\nA,1.500\nB,980\n",
            "may separate thousands",
            ("csv.decimal-separator", "."),
            "k STRING, v DOUBLE",
        ),
        (
            "a.csv",
            "s,1,2,3\nA,9,5,7\n",
            "may be a header",
            ("csv.ignore-first-line", "true"),
            "s STRING, 1 BIGINT, 2 BIGINT, 3 BIGINT",
        ),
        ("a.csv", "v\n12E3\n1200\n", "'12E3' may be a code", ("fields.v.type", "STRING"), "v STRING"),
        ("a.csv", "v\n1.10\n1.2\n1.1\n", "'1.10' and '1.1' may be different", ("fields.v.type", "DOUBLE"), "v DOUBLE"),
        (
            "a.csv",
            "v,n\n1/5/26,1\n,2\n12/31/25,3\n",
            "TO_DATE and the pattern 'M/d/yy'",
            ("fields.v.type", "STRING"),
            "v STRING, n BIGINT",
        ),
        (
            "a.json",
            "{\"v\": \"31-Jan-26\"}\n{\"v\": null}",
            "the pattern 'd-MMM-yy'",
            ("fields.v.type", "STRING"),
            "v STRING",
        ),
        (
            "a.json",
            &format!("{{\"v\": {}}}", "9".repeat(39)),
            "more than 38 digits",
            ("fields.v.type", "STRING"),
            "v STRING",
        ),
        ("a.csv", "Sales,\n,\nk,v\nA,1\n", "'csv.skip-lines' to '2'", ("csv.skip-lines", "2"), "k STRING, v BIGINT"),
        ("a.log", "GET /a (X11; Linux)\nGET /b (X11; BSD)\n", "'format' = 'raw'", ("format", "raw"), "line STRING"),
    ] {
        with_table(&[(name, text.as_bytes())], |mut table, deadline| {
            let warnings = infer(&table, deadline).unwrap().warnings;
            assert!(warnings.first().is_some_and(|first| first.contains(warning)), "{text}: {warnings:?}");
            table.options.insert(option.0.to_owned(), option.1.to_owned());
            let schema = infer(&table, deadline).unwrap();
            assert_eq!((listed(&schema.columns).as_str(), schema.warnings), (columns, Vec::new()), "{text}");
        });
    }
}

#[test]
fn ordinary_numbers_and_strings_cause_no_warning() {
    for values in ["1.500\n2.250", "1.50\n2.5\n1.50\n1\n1.0", "1e+20\n1.2E3", "1/5/26\nsoon", "1.2.10\n1.3.11"] {
        let text = format!("n,v\n1,{}", values.replace('\n', "\n1,"));
        assert_eq!(schema_of(&[("a.csv", text.as_bytes())]).unwrap().warnings, Vec::<String>::new(), "{values}");
    }
}

#[test]
fn a_separator_line_is_skipped_and_other_obstacles_are_named() {
    let declared = ("a.csv", &b"sep=;\r\nk;v\r\nA,B;1\r\n"[..]);
    let schema = schema_of(&[declared]).unwrap();
    assert_eq!(listed(&schema.columns), "k STRING, v BIGINT");
    assert_eq!([&schema.options["csv.skip-lines"], &schema.options["csv.field-delimiter"]], ["1", ";"]);
    let plain = ("b.csv", &b"k;v\nA;1\n"[..]);
    for (files, hint) in [
        (&[declared, plain][..], "Select files of one kind"),
        (&[("a.csv", b"k,v\nA,1\n"), plain], "'csv.field-delimiter' = ';'"),
        (&[("a.csv", b"Sales\nof today\n\nk,v\nA,1\nB,2\n")], "'csv.skip-lines' = '3'"),
        (&[("a.log", b"a, b\nc, d\ne\n")], "'format' = 'raw'"),
    ] {
        let error = schema_of(files).unwrap_err();
        assert!(error.hint.as_ref().unwrap().contains(hint), "{error:?}");
    }
}
