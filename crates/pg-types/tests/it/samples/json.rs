//! Samples of JSON documents, and of paths in them.

use weir_pg_types::Scalar;

use super::Samples;

const DOCUMENTS: &[&str] = &[
    "null",
    "1.50",
    " -1.5E+2 ",
    "1e10",
    "true",
    r#""a""#,
    r#""\u00e4\ud83d\ude00\n\/\u0001""#,
    "[]",
    "{}",
    "[[2]]",
    r#"["a"]"#,
    r#"[1, "a", [2], null]"#,
    r#"{"b": 1, "a": {"b": [0, 2]}, "b": null}"#,
    r#"{"a":{"b":[2]}}"#,
    r#"{ "aa" : [ {"a":null} , null, {} ], "\u0062": "x\ty", "0": 1.0 }"#,
    "",
    "{",
    "01",
    "1.",
    "-",
    "[1,]",
    r#"{"a" 1}"#,
    "{1:2}",
    "truex",
    "\"\t\"",
    r#""\x""#,
    r#""\u12""#,
    "1 2",
];

const KEYS: &[&str] = &["a", "b", "aa", "0", "x"];
const PATHS: &[&str] = &[
    "{}",
    "{a}",
    "{b}",
    "{0}",
    "{-1}",
    "{9}",
    "{-9}",
    "{a,b}",
    "{a,b,-1}",
    "{a,x}",
    "{x,y}",
    "{aa,0,a}",
    "{2,0}",
    "{a,NULL}",
    "{{a},{b}}",
];
const INDEXES: &[&str] = &["0", "1", "2", "-1", "-5", "4"];

const JSON_PATHS: &[&str] = &[
    "$",
    "lax $.a",
    "strict $.a.b[1]",
    r#"$."a".b[last - 1 to last, 0]"#,
    "$.*",
    "strict $.*",
    "$[*]",
    "strict $[*].a",
    "$[0.9]",
    "strict $[4]",
    r#"$["a"]"#,
    "$.**",
    "strict $.**.b",
    "$.**{last}",
    "$.**{1 to 2}",
    "$[*] ? (@ > 1)",
    "$.** ? (@ == null)",
    r#"$[*] ? (@ <> 1 && !(@ starts with "a") || exists (@.a))"#,
    "strict $[*] ? ((@ >= 1) is unknown)",
    "$[*] == 2",
    r#"$.* like_regex "^X" flag "mi""#,
    "strict $[*] < 2",
    "!exists($.b)",
    "$.a == $b",
    "-$[*]",
    "(1 + $ * -2) / 3 % 5",
    "$ / 0",
    "$.type()",
    "$.size()",
    "strict $.size()",
    "$[*].abs().floor()",
    "(-$).ceiling()",
    "$.Double()",
    r#""1e2".double()"#,
    "(.5).type() /* c */",
    "($ == 1).type()",
    "",
    "a",
    "@",
    "last",
    "$.",
    "$[",
    "$.1",
    "$ ? (1)",
    "$ == 1 == 2",
    "1 && 2",
    "01",
    "1a",
    "$.x()",
    r#"$ like_regex "(""#,
];

const OPERATORS: &[&str] = &["->", "->>", "?", "jsonb_exists"];
const PATH_FUNCTIONS: &[&str] =
    &["jsonb_path_exists", "jsonb_path_match", "jsonb_path_query", "jsonb_path_query_array", "jsonb_path_query_first"];
const EXTRACTIONS: &[&str] =
    &["json_extract_path", "json_extract_path_text", "jsonb_extract_path", "jsonb_extract_path_text"];

pub(super) const SAMPLES: Samples = Samples {
    values: &[
        (Scalar::Json, DOCUMENTS),
        (Scalar::JsonPath, JSON_PATHS),
        (Scalar::Jsonb, DOCUMENTS),
        (Scalar::Jsonb, &[r#""\u0000""#, r#""\ud83d""#, r#""\ude00x""#, "1e999999"]),
    ],
    arguments: &[
        (PATH_FUNCTIONS, 2, &["{}", r#"{"b": 2}"#, r#"{"b": null}"#, "1"]),
        (OPERATORS, 1, KEYS),
        (OPERATORS, 1, INDEXES),
        (EXTRACTIONS, 1, KEYS),
        (EXTRACTIONS, 2, KEYS),
        (&["#>", "#>>", "#-", "jsonb_set", "jsonb_insert", "?|", "?&"], 1, PATHS),
    ],
};
