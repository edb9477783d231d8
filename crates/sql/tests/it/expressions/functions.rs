//! Tests of Flink's functions, by family. Expected values come from Flink's documentation where it has examples.

use super::{check, check_constant, check_failure, check_in};

#[test]
fn regular_expressions() {
    check_constant("REGEXP_EXTRACT('foothebar', 'foo(.*?)(bar)', 2)", "STRING", "bar");
    check_constant("REGEXP_EXTRACT('foothebar', 'foo(.*?)(bar)')", "STRING", "foothebar");
    check_constant("REGEXP_EXTRACT('foothebar', 'foo(.*?)(bar)', 3)", "STRING", "NULL");
    check("REGEXP_EXTRACT(s, '([a-z]+), (\\w)', 2)", "STRING", ["W", "NULL", "NULL"]);
    check("REGEXP_EXTRACT(u, 'query=(\\d+)', 1)", "STRING", ["1", "NULL", "NULL"]);
    check("REGEXP_EXTRACT_ALL(u, '([a-z_]+)=([0-9]+)', 2)", "ARRAY<STRING>", ["[1, 42]", "[]", "NULL"]);
    // An empty match may follow another directly, as in Java.
    check_constant("REGEXP_COUNT('axxb', 'x*')", "INT", "4");
    check_constant("REGEXP_REPLACE('axxb', 'x*', '-')", "STRING", "-a--b-");
    check_constant("REGEXP_REPLACE('äb', '', '-')", "STRING", "-ä-b-");
    check_constant("REGEXP_EXTRACT_ALL('axxb', '(x*)', 1)", "ARRAY<STRING>", "[, xx, , ]");
    check("REGEXP_COUNT(s, 'l')", "INT", ["3", "0", "NULL"]);
    check("REGEXP_INSTR(s, 'rl')", "INT", ["10", "0", "NULL"]);
    check("REGEXP_SUBSTR(s, 'W.r')", "STRING", ["Wör", "NULL", "NULL"]);
    check("REGEXP_REPLACE(s, '(l+)', '<$1>')", "STRING", ["He<$1>o, Wör<$1>d", "", "NULL"]);
    // Nothing matches an empty pattern.
    check("REGEXP(u, s)", "BOOLEAN", ["false", "false", "NULL"]);
    check("s SIMILAR TO '(Hello|Bye), W_rld'", "BOOLEAN", ["true", "false", "NULL"]);
    check("s NOT SIMILAR TO 'Hello'", "BOOLEAN", ["true", "true", "NULL"]);
    // As in Flink, every character except `$` and the backslash has its Java regex meaning.
    for (text, pattern, expected) in [
        ("TEST", ".EST", "true"),
        ("TEST", ".*", "true"),
        ("a$", "a$", "true"),
        ("a%", r"a\%", "false"),
        ("a^", "a^", "false"),
    ] {
        check_constant(&format!("'{text}' SIMILAR TO '{pattern}'"), "BOOLEAN", expected);
    }
}

#[test]
fn a_malformed_pattern_in_a_row_matches_nothing() {
    let pattern = "CASE WHEN i = 7 THEN '(' ELSE '.' END";
    check(&format!("REGEXP_EXTRACT(u, {pattern})"), "STRING", ["NULL", "x", "NULL"]);
    check(&format!("REGEXP_EXTRACT_ALL(u, {pattern}, 0)"), "ARRAY<STRING>", ["NULL", "[x]", "NULL"]);
    check(&format!("REGEXP_SUBSTR(u, {pattern})"), "STRING", ["NULL", "x", "NULL"]);
    check(&format!("REGEXP_COUNT(u, {pattern})"), "INT", ["NULL", "1", "NULL"]);
    check(&format!("REGEXP_INSTR(u, {pattern})"), "INT", ["NULL", "1", "NULL"]);
    check(&format!("REGEXP_REPLACE(u, {pattern}, 'y')"), "STRING", ["NULL", "y", "NULL"]);
    check(&format!("REGEXP(u, {pattern})"), "BOOLEAN", ["false", "true", "NULL"]);
    check_failure(&format!("u SIMILAR TO {pattern}"), "BOOLEAN", "invalid SIMILAR TO pattern");
    check_failure("REGEXP(u, CONCAT(s, '(?U)x'))", "BOOLEAN", "the flag U");
}

#[test]
fn string_functions_by_index_and_character() {
    check_constant("ELT(2, 'a', 'b', 'c')", "STRING", "b");
    check("ELT(i, 'a', 'b')", "STRING", ["NULL", "NULL", "NULL"]);
    check("TRANSLATE(s, 'lo,', 'LO')", "STRING", ["HeLLO WörLd", "", "NULL"]);
    check(
        "SPLIT(u, '/')",
        "ARRAY<STRING>",
        ["[https:, , www.nexmark.com, a, b, item.htm?query=1&channel_id=42]", "[x]", "NULL"],
    );
    check_constant("SPLIT('äb', '')", "ARRAY<STRING>", "[ä, b]");
    check_constant("SPLIT('', ',')", "ARRAY<STRING>", "[]");
    check_constant("TRANSLATE('abc', CAST(NULL AS STRING), 'x')", "STRING", "abc");
    check_constant("TRANSLATE('abc', 'a', CAST(NULL AS STRING))", "STRING", "bc");
    check_constant("REPLACE('äb', '', '-')", "STRING", "-ä-b-");
    check("COUNT_CHAR(s, 'l')", "BIGINT", ["3", "0", "0"]);
    check("IS_ALPHA(s)", "BOOLEAN", ["false", "false", "false"]);
    check_constant("IS_ALPHA('Wörld')", "BOOLEAN", "true");
    check_constant("IS_DIGIT('123')", "BOOLEAN", "true");
    check_constant("IS_DIGIT('1.2')", "BOOLEAN", "false");
    check_constant("IS_DECIMAL('1.2')", "BOOLEAN", "true");
    check_constant("IS_DECIMAL('x')", "BOOLEAN", "false");
    check_constant("CHR(97)", "STRING", "a");
    check_constant("ASCII('abc')", "INT", "97");
    check_constant("STARTSWITH('SPARK', 'SP')", "BOOLEAN", "true");
    check_constant("ENDSWITH('SPARK', 'SP')", "BOOLEAN", "false");
    check("SPLIT_INDEX(u, 'm/', 1)", "STRING", ["a/b/item.htm?query=1&channel_id=42", "NULL", "NULL"]);
    check("SPLIT_INDEX(u, 47, 3)", "STRING", ["a", "NULL", "NULL"]);
    check(
        "SPLIT_INDEX(u, i, 0)",
        "STRING",
        ["https://www.nexmark.com/a/b/item.htm?query=1&channel_id=42", "NULL", "NULL"],
    );
    check_constant("SPLIT_INDEX('aäb', 228, 1)", "STRING", "b");
    check_constant("SPLIT_INDEX('a', 256, 0)", "STRING", "NULL");
}

#[test]
fn occurrences_are_counted_from_either_end() {
    for (arguments, expected) in [
        ("'banana', 'an'", "2"),
        ("'banana', 'an', 3", "4"),
        ("'banana', 'ana', 1, 2", "4"),
        ("'banana', 'an', 1, 3", "0"),
        ("'banana', 'an', -1", "4"),
        ("'banana', 'an', -1, 2", "2"),
        ("'banana', 'an', -4", "2"),
        ("'banana', 'an', 0", "0"),
        ("'banana', '', 3, 5", "1"),
        ("'äöäö', 'ö', -2", "2"),
    ] {
        check_constant(&format!("INSTR({arguments})"), "INT", expected);
    }
    check("INSTR(s, 'l', i)", "INT", ["11", "0", "NULL"]);
    check_failure("INSTR(s, 'l', 1, 0 * i)", "INT", "occurrence of at least 1, not 0");
}

#[test]
fn encodings_and_hashes() {
    check_constant("BIN(4)", "STRING", "100");
    check_constant("BIN(-1)", "STRING", &"1".repeat(64));
    check_constant("HEX(20)", "STRING", "14");
    check_constant("HEX(100)", "STRING", "64");
    check_constant("HEX('hello,world')", "STRING", "68656C6C6F2C776F726C64");
    check_constant("UNHEX('48656C6C6F')", "BYTES", "48656c6c6f");
    check_constant("UNHEX('xyz')", "BYTES", "NULL");
    check_constant("TO_BASE64('hello')", "STRING", "aGVsbG8=");
    check_constant("FROM_BASE64('aGVsbG8=')", "STRING", "hello");
    check_failure("FROM_BASE64(s)", "STRING", "'Hello, Wörld' is not valid base64");
    check_constant("ENCODE('ä', 'UTF-16')", "BYTES", "feff00e4");
    check_constant("DECODE(ENCODE('Wörld', 'ISO-8859-1'), 'ISO-8859-1')", "STRING", "Wörld");
    check_failure("ENCODE(s, 'EBCDIC')", "BYTES", "unknown character set 'EBCDIC'");
    check("URL_ENCODE(s)", "STRING", ["Hello%2C+W%C3%B6rld", "", "NULL"]);
    check_constant("URL_DECODE('Hello%2C+W%C3%B6rld')", "STRING", "Hello, Wörld");
    check_constant("URL_DECODE('100%')", "STRING", "NULL");
    check_constant("MD5('abc')", "STRING", "900150983cd24fb0d6963f7d28e17f72");
    check_constant("SHA1('abc')", "STRING", "a9993e364706816aba3e25717850c26c9cd0d89d");
    check_constant("SHA224('abc')", "STRING", "23097d223405d8228642a477bda255b32aadbce4bda0b3f7e36c9da7");
    let sha256 = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    check_constant("SHA256('abc')", "STRING", sha256);
    check_constant("SHA2('abc', 256)", "STRING", sha256);
    check("MD5(s)", "STRING", ["0b7d2bca1eb02655daf1f1f2833457d0", "d41d8cd98f00b204e9800998ecf8427e", "NULL"]);
    check_failure("SHA2(s, 100)", "STRING", "SHA2 takes 224, 256, 384 or 512 bits, not 100");
}

#[test]
fn urls() {
    let url = "'http://user@facebook.com:80/path1/p.php?k1=v1&k2=v2#Ref1'";
    for (part, expected) in [
        ("HOST", "facebook.com"),
        ("PATH", "/path1/p.php"),
        ("QUERY", "k1=v1&k2=v2"),
        ("REF", "Ref1"),
        ("PROTOCOL", "http"),
        ("FILE", "/path1/p.php?k1=v1&k2=v2"),
        ("AUTHORITY", "user@facebook.com:80"),
        ("USERINFO", "user"),
        ("host", "NULL"),
    ] {
        check_constant(&format!("PARSE_URL({url}, '{part}')"), "STRING", expected);
    }
    check_constant(&format!("PARSE_URL({url}, 'QUERY', 'k2')"), "STRING", "v2");
    check("PARSE_URL(u, 'QUERY', 'channel_id')", "STRING", ["42", "NULL", "NULL"]);
}

#[test]
fn arrays() {
    check_constant("ARRAY_CONTAINS(ARRAY[1, 2], 2)", "BOOLEAN", "true");
    check_constant("ARRAY_CONTAINS(ARRAY[1, CAST(NULL AS INT)], CAST(NULL AS INT))", "BOOLEAN", "true");
    check("ARRAY_CONTAINS(ARRAY[7, 8], i)", "BOOLEAN", ["true", "false", "false"]);
    check("ARRAY_POSITION(ARRAY[8, 7], i)", "INT", ["2", "0", "NULL"]);
    check("ARRAY_APPEND(ARRAY[i], 1)", "ARRAY<INT>", ["[7, 1]", "[-7, 1]", "[, 1]"]);
    check("ARRAY_PREPEND(ARRAY[i], 1)", "ARRAY<INT>", ["[1, 7]", "[1, -7]", "[1, ]"]);
    check("ARRAY_REMOVE(ARRAY[i, 7, 1], 7)", "ARRAY<INT>", ["[1]", "[-7, 1]", "[, 1]"]);
    check_constant("ARRAY_CONCAT(ARRAY[1], ARRAY[2, 3])", "ARRAY<INT>", "[1, 2, 3]");
    check_constant("ARRAY_DISTINCT(ARRAY[2, 1, 2])", "ARRAY<INT>", "[2, 1]");
    check_constant("ARRAY_UNION(ARRAY[1, 2, 2], ARRAY[3, 1])", "ARRAY<INT>", "[1, 2, 3]");
    check_constant("ARRAY_EXCEPT(ARRAY[1, 2, 2, 3], ARRAY[3, 1])", "ARRAY<INT>", "[2]");
    check_constant("ARRAY_INTERSECT(ARRAY[1, 2, 1], ARRAY[3, 1])", "ARRAY<INT>", "[1]");
    check("ARRAY_REVERSE(ARRAY[i, 1])", "ARRAY<INT>", ["[1, 7]", "[1, -7]", "[1, ]"]);
    check_constant("ARRAY_SLICE(ARRAY['a', 'b', 'c', 'd', 'e'], 2, 4)", "ARRAY<STRING>", "[b, c, d]");
    check_constant("ARRAY_SLICE(ARRAY['a', 'b', 'c', 'd', 'e'], -2)", "ARRAY<STRING>", "[d, e]");
    check_constant("ARRAY_SLICE(ARRAY['a', 'b'], 3, 1)", "ARRAY<STRING>", "[]");
    check("ARRAY_SORT(ARRAY[3, i, 5])", "ARRAY<INT>", ["[3, 5, 7]", "[-7, 3, 5]", "[, 3, 5]"]);
    check("ARRAY_SORT(ARRAY[3, i, 5], FALSE)", "ARRAY<INT>", ["[7, 5, 3]", "[5, 3, -7]", "[5, 3, ]"]);
    check("ARRAY_SORT(ARRAY[3, i, 5], TRUE, FALSE)", "ARRAY<INT>", ["[3, 5, 7]", "[-7, 3, 5]", "[3, 5, ]"]);
    check("ARRAY_MAX(ARRAY[3, i])", "INT", ["7", "3", "3"]);
    check("ARRAY_MIN(ARRAY[3, i])", "INT", ["3", "-7", "3"]);
    check("ARRAY_JOIN(ARRAY['a', s, 'b'], '-')", "STRING", ["a-Hello, Wörld-b", "a--b", "a-b"]);
    check("ARRAY_JOIN(ARRAY['a', s, 'b'], '-', '?')", "STRING", ["a-Hello, Wörld-b", "a--b", "a-?-b"]);
    check("ELEMENT(ARRAY[i])", "INT", ["7", "-7", "NULL"]);
    check_failure("ELEMENT(ARRAY[i, i])", "INT", "ELEMENT requires an array of at most one element, not 2");
}

#[test]
fn maps() {
    check("MAP['a', i, 'b', 1]", "MAP<STRING, INT>", ["{a: 7, b: 1}", "{a: -7, b: 1}", "{a: , b: 1}"]);
    check("MAP['a', i, 'b', 1]['a']", "INT", ["7", "-7", "NULL"]);
    check("MAP[1, 'x', 1, 'y']", "MAP<INT, STRING>", ["{1: y}"; 3]);
    check("CARDINALITY(MAP['a', i])", "INT", ["1", "1", "1"]);
    check("MAP_KEYS(MAP['a', i, 'b', 1])", "ARRAY<STRING>", ["[a, b]"; 3]);
    check("MAP_VALUES(MAP['a', i, 'b', 1])", "ARRAY<INT>", ["[7, 1]", "[-7, 1]", "[, 1]"]);
    check_constant("MAP_ENTRIES(MAP['a', 1])", "ARRAY<ROW<key STRING, value INT>>", "[{key: a, value: 1}]");
    check_constant("MAP_FROM_ARRAYS(ARRAY['a', 'b'], ARRAY[1, 2])", "MAP<STRING, INT>", "{a: 1, b: 2}");
    check_constant("MAP_UNION(MAP['a', 1, 'b', 2], MAP['b', 3])", "MAP<STRING, INT>", "{b: 3, a: 1}");
    check_constant("STR_TO_MAP('k1=v1,k2=v2')", "MAP<STRING, STRING>", "{k1: v1, k2: v2}");
    check_constant("STR_TO_MAP('k1:v1;k2: v2', ';', ':')", "MAP<STRING, STRING>", "{k1: v1, k2:  v2}");
    check_constant("STR_TO_MAP('k1=v1,k2')['k2']", "STRING", "NULL");
    // An entry with a NULL key is dropped.
    check("MAP[s, 1]", "MAP<STRING, INT>", ["{Hello, Wörld: 1}", "{: 1}", "{}"]);
}

#[test]
fn nested_values_are_cast_part_by_part_and_to_text() {
    check("CAST(ROW(i, s) AS STRING)", "STRING", ["(7, Hello, Wörld)", "(-7, )", "(NULL, NULL)"]);
    check("CAST(ARRAY[i, 1] AS STRING)", "STRING", ["[7, 1]", "[-7, 1]", "[NULL, 1]"]);
    check("CAST(MAP['a', i, 'b', 1] AS STRING)", "STRING", ["{a=7, b=1}", "{a=-7, b=1}", "{a=NULL, b=1}"]);
    check_constant("CAST(CAST(ROW(1, 'x') AS ROW<a STRING, b CHAR(3)>) AS STRING)", "STRING", "(1, x  )");
    check_constant("CAST(CAST(ARRAY['ab', 'c'] AS ARRAY<VARCHAR(1)>) AS STRING)", "STRING", "[a, c]");
    check("CAST(ARRAY[ROW(b)] AS STRING)", "STRING", ["[(TRUE)]", "[(FALSE)]", "[(NULL)]"]);
    check(
        "CAST(ROW(i, d) AS ROW<n STRING, d INT>)",
        "ROW<n STRING, d INT>",
        ["{n: 7, d: 2}", "{n: -7, d: 0}", "{n: , d: }"],
    );
    check("CAST(ARRAY[l] AS ARRAY<STRING>)", "ARRAY<STRING>", ["[123]", "[9223372036854775807]", "[]"]);
    check("CAST(MAP['a', i] AS MAP<STRING, BIGINT>)", "MAP<STRING, BIGINT>", ["{a: 7}", "{a: -7}", "{a: }"]);
    check_failure("CAST(ARRAY['1', s] AS ARRAY<INT>)", "ARRAY<INT>", "'Hello, Wörld' cannot be cast to INT");
    // If any element fails to cast, the whole result is NULL.
    check("TRY_CAST(ARRAY['1', s] AS ARRAY<INT>)", "ARRAY<INT>", ["NULL", "NULL", "[1, ]"]);
    assert_eq!(super::run("", "MAP['a', i]", "MAP<STRING, BIGINT>").unwrap(), ["{a: 7}", "{a: -7}", "{a: }"]);
}

#[test]
fn json_that_is_read() {
    check_constant("JSON_EXISTS('{\"a\": true}', '$.a')", "BOOLEAN", "true");
    check_constant("JSON_EXISTS('{\"a\": true}', '$.b')", "BOOLEAN", "false");
    check_constant("JSON_EXISTS('{\"a\": [{ \"b\": 1 }]}', '$.a[0].b')", "BOOLEAN", "true");
    check_constant("JSON_EXISTS('{\"a\": true}', 'strict $.b' TRUE ON ERROR)", "BOOLEAN", "true");
    check_constant("JSON_EXISTS('{\"a\": true}', 'strict $.b' FALSE ON ERROR)", "BOOLEAN", "false");
    check_constant("JSON_VALUE('{\"a\": true}', '$.a')", "STRING", "true");
    check_constant("JSON_VALUE('{\"a\": true}', '$.a' RETURNING BOOLEAN)", "BOOLEAN", "true");
    check_constant("JSON_VALUE('{\"a\": true}', 'lax $.b' DEFAULT FALSE ON EMPTY)", "STRING", "false");
    check_constant("JSON_VALUE('{\"a\": true}', 'strict $.b' DEFAULT FALSE ON ERROR)", "STRING", "false");
    check_constant("JSON_VALUE('{\"a.b\": [0.998,0.996]}', '$.[\"a.b\"][0]' RETURNING DOUBLE)", "DOUBLE", "0.998");
    check_constant(
        "JSON_VALUE('{\"contains blank\": \"right\"}', 'strict $.[''contains blank'']' NULL ON EMPTY DEFAULT 'wrong' ON ERROR)",
        "STRING",
        "right",
    );
    check_constant("JSON_VALUE('{\"a\": 12}', '$.a' RETURNING INT) + 1", "INT", "13");
    check_constant("JSON_VALUE('{\"a\": 12345678901234567890123}', '$.a')", "STRING", "12345678901234567890123");
    check_constant("JSON_VALUE('{\"a\": 0.12345678901234567890}', '$.a')", "STRING", "0.12345678901234567890");
    check_constant("JSON_VALUE('{\"a\": 1e2}', '$.a' RETURNING DOUBLE)", "DOUBLE", "100.0");
    check("JSON_VALUE(s, '$.a')", "STRING", ["NULL", "NULL", "NULL"]);
    check_failure("JSON_VALUE(s, '$.a' ERROR ON ERROR)", "STRING", "JSON_VALUE: the input is not valid JSON");
    check("JSON_VALUE(CONCAT('{\"x\": ', CAST(i AS STRING), '}'), '$.x')", "STRING", ["7", "-7", "NULL"]);
}

#[test]
fn json_parts() {
    check_constant("JSON_QUERY('{ \"a\": { \"b\": 1 } }', '$.a')", "STRING", "{\"b\":1}");
    check_constant("JSON_QUERY('[1, 2]', '$')", "STRING", "[1,2]");
    check_constant("JSON_QUERY('{\"b\": 1.50, \"a\": [1e2]}', '$')", "STRING", r#"{"a":[1E+2],"b":1.50}"#);
    check_constant("JSON_QUERY(CAST(NULL AS STRING), '$')", "STRING", "NULL");
    check_constant(
        "JSON_QUERY('{\"a\":[{\"c\":\"c1\"},{\"c\":\"c2\"}]}', 'lax $.a[*].c')",
        "STRING",
        "[\"c1\",\"c2\"]",
    );
    check_constant(
        "JSON_QUERY('{\"a\":[{\"c\":\"c1\"},{\"c\":\"c2\"}]}', 'lax $.a[*].c' RETURNING ARRAY<STRING>)",
        "ARRAY<STRING>",
        "[c1, c2]",
    );
    check_constant("JSON_QUERY('{}', '$' WITH CONDITIONAL ARRAY WRAPPER)", "STRING", "[{}]");
    check_constant("JSON_QUERY('[1, 2]', '$' WITH CONDITIONAL ARRAY WRAPPER)", "STRING", "[1,2]");
    check_constant("JSON_QUERY('[1, 2]', '$' WITH UNCONDITIONAL ARRAY WRAPPER)", "STRING", "[[1,2]]");
    check_constant("JSON_QUERY('1', '$')", "STRING", "NULL");
    check_constant("JSON_QUERY('1', '$' WITH CONDITIONAL ARRAY WRAPPER)", "STRING", "[1]");
    check_constant("JSON_QUERY('{}', 'lax $.invalid' EMPTY OBJECT ON EMPTY)", "STRING", "{}");
    check_constant("JSON_QUERY('{}', 'strict $.invalid' EMPTY ARRAY ON ERROR)", "STRING", "[]");
    for (text, kinds) in [
        ("1", [true, true, false, false]),
        ("[]", [true, false, true, false]),
        ("{}", [true, false, false, true]),
        ("\"abc\"", [true, true, false, false]),
        ("abc", [false; 4]),
    ] {
        for (kind, expected) in ["VALUE", "SCALAR", "ARRAY", "OBJECT"].into_iter().zip(kinds) {
            check_constant(&format!("'{text}' IS JSON {kind}"), "BOOLEAN", &expected.to_string());
        }
    }
    check("s IS NOT JSON", "BOOLEAN", ["true", "true", "true"]);
}

#[test]
fn json_that_is_written() {
    check_constant("JSON_STRING(1)", "STRING", "1");
    check_constant("JSON_STRING(TRUE)", "STRING", "true");
    check_constant("JSON_STRING('Hello, World!')", "STRING", "\"Hello, World!\"");
    check("JSON_STRING(ARRAY[i, 2])", "STRING", ["[7,2]", "[-7,2]", "[null,2]"]);
    check_constant("JSON_OBJECT()", "STRING", "{}");
    check_constant("JSON_OBJECT('K1' VALUE 'V1', 'K2' VALUE 'V2')", "STRING", "{\"K1\":\"V1\",\"K2\":\"V2\"}");
    check("JSON_OBJECT(KEY 'i' VALUE i)", "STRING", ["{\"i\":7}", "{\"i\":-7}", "{\"i\":null}"]);
    check(
        "JSON_OBJECT('i' VALUE i, 'b' VALUE 1 ABSENT ON NULL)",
        "STRING",
        ["{\"b\":1,\"i\":7}", "{\"b\":1,\"i\":-7}", "{\"b\":1}"],
    );
    check_constant("JSON_OBJECT('b' VALUE 1, 'a' VALUE 2, 'b' VALUE 3)", "STRING", r#"{"a":2,"b":3}"#);
    check_constant("JSON_OBJECT('a' VALUE 1, 'a' VALUE 2, 'a' VALUE 3)", "STRING", r#"{"a":3}"#);
    check(
        "JSON_STRING(CAST(ROW(i, b) AS ROW<n INT, b BOOLEAN>))",
        "STRING",
        [r#"{"b":true,"n":7}"#, r#"{"b":false,"n":-7}"#, r#"{"b":null,"n":null}"#],
    );
    check_constant("JSON_OBJECT('a' VALUE JSON_OBJECT('b' VALUE 1.5))", "STRING", "{\"a\":{\"b\":1.5}}");
    check_constant("JSON_ARRAY()", "STRING", "[]");
    check_constant("JSON_ARRAY(1, '2')", "STRING", "[1,\"2\"]");
    check("JSON_ARRAY(i NULL ON NULL)", "STRING", ["[7]", "[-7]", "[null]"]);
    check("JSON_ARRAY(i)", "STRING", ["[7]", "[-7]", "[]"]);
    check_constant("JSON_ARRAY(JSON_ARRAY(1))", "STRING", "[[1]]");
    check_constant("JSON_QUOTE('a\"b')", "STRING", "\"a\\\"b\"");
    check_constant("JSON_QUOTE('a/ö😀')", "STRING", r#""a\/\u00f6\ud83d\ude00""#);
    check("JSON_UNQUOTE(JSON_QUOTE(s))", "STRING", ["Hello, Wörld", "", "NULL"]);
    check_constant("JSON_UNQUOTE('\"a\\\"b\"')", "STRING", "a\"b");
    // As in Flink, inner quotes are literal characters.
    for (text, expected) in [
        (r#""a"b""#, r#"a"b"#),
        (r#""a", "b""#, r#"a", "b"#),
        (r#""[1]""#, "[1]"),
        (r#""\u0041""#, "A"),
        (r#""1"2"#, r#""1"2"#),
        (r#""\z""#, r#""\z""#),
        (r#""abc" "#, r#""abc" "#),
        ("\"", "\""),
    ] {
        check_constant(&format!("JSON_UNQUOTE('{text}')"), "STRING", expected);
    }
}

#[test]
fn types_conditions_and_rows() {
    check("TYPEOF(i)", "STRING", ["INT"; 3]);
    check_constant("CURRENT_DATABASE()", "STRING", "default_database");
    check("TYPEOF('x')", "STRING", ["CHAR(1) NOT NULL"; 3]);
    check("i BETWEEN SYMMETRIC 10 AND 0", "BOOLEAN", ["true", "false", "NULL"]);
    check("(i, b) IN ((7, TRUE), (-7, TRUE))", "BOOLEAN", ["true", "false", "NULL"]);
    check("(i, b) = (7, TRUE)", "BOOLEAN", ["true", "false", "NULL"]);
    check_constant(
        "(TIMESTAMP '2020-01-01 02:55:00', INTERVAL '1' HOUR) OVERLAPS (TIMESTAMP '2020-01-01 03:30:00', INTERVAL '2' HOUR)",
        "BOOLEAN",
        "true",
    );
    check_constant(
        "(TIMESTAMP '2020-01-01 09:00:00', TIMESTAMP '2020-01-01 10:00:00') OVERLAPS (TIMESTAMP '2020-01-01 10:15:00', INTERVAL '3' HOUR)",
        "BOOLEAN",
        "false",
    );
    check("COT(d) * TAN(d)", "DOUBLE", ["1.0", "1.0", "NULL"]);
}

#[test]
fn random_values_differ_by_row() {
    for (expr, sql_type) in [("RAND()", "DOUBLE"), ("UUID()", "STRING")] {
        let values = super::run("", expr, sql_type).unwrap();
        assert!(values[0] != values[1] && values[1] != values[2], "{expr}: {values:?}");
    }
    check("RAND_INTEGER(1)", "INT", ["0"; 3]);
    check("CHAR_LENGTH(UUID())", "INT", ["36"; 3]);
}

#[test]
fn a_text_becomes_an_instant_in_utc_or_in_the_zone_that_is_named() {
    let shanghai = "SET 'table.local-time-zone' = 'Asia/Shanghai';";
    for (arguments, expected) in [
        ("'1970-01-01 09:00:00'", "1970-01-01T09:00:00Z"),
        ("'1970-01-01 09', 'yyyy-MM-dd HH'", "1970-01-01T09:00:00Z"),
        ("'1970-01-01 09', 'yyyy-MM-dd HH', 'Asia/Shanghai'", "1970-01-01T01:00:00Z"),
    ] {
        check_in(shanghai, &format!("TO_TIMESTAMP_LTZ({arguments})"), "TIMESTAMP_LTZ(3)", [expected; 3]);
    }
}

#[test]
fn the_sessions_time_zone_matters_wherever_a_text_is_read_or_written() {
    let shanghai = "SET 'table.local-time-zone' = 'Asia/Shanghai';";
    check_in(
        shanghai,
        "DATE_FORMAT(lt, 'yyyy-MM-dd HH:mm')",
        "STRING",
        ["2020-03-02 21:30", "1970-01-01 07:59", "NULL"],
    );
    check_in(shanghai, "UNIX_TIMESTAMP('1970-01-01 08:00:01')", "BIGINT", ["1"; 3]);
    check_in(shanghai, "UNIX_TIMESTAMP('01.01.1970 08:01', 'dd.MM.yyyy HH:mm')", "BIGINT", ["60"; 3]);
    check_in(shanghai, "UNIX_TIMESTAMP('01.01.1970 01:01 +0100', 'dd.MM.yyyy HH:mm Z')", "BIGINT", ["60"; 3]);
    check_in(shanghai, "FROM_UNIXTIME(1, 'HH:mm:ss')", "STRING", ["08:00:01"; 3]);
    check_in(shanghai, "FROM_UNIXTIME(1, 'HH:mm XX Z')", "STRING", ["08:00 +0800 +0800"; 3]);
    check_in(shanghai, "DATE_FORMAT(lt, 'HH:mm Z')", "STRING", ["21:30 +0800", "07:59 +0800", "NULL"]);
    check_in(shanghai, "DATE_FORMAT('2020-03-02 13:30:45', 'HH:mm Z')", "STRING", ["13:30 +0000"; 3]);
    check_in(shanghai, "DATE_FORMAT(ts, 'HH:mm XX Z')", "STRING", ["13:30 Z +0000", "23:59 Z +0000", "NULL"]);
    let text = "CASE WHEN i = 7 THEN '1970-01-01 01:00:00+01:00' ELSE '1970-01-01 08:00:00' END";
    check_in(shanghai, &format!("CAST({text} AS TIMESTAMP_LTZ(3))"), "TIMESTAMP_LTZ(3)", ["1970-01-01T00:00:00Z"; 3]);
    check_in(shanghai, "CAST(lt AS DATE)", "DATE", ["2020-03-02", "1970-01-01", "NULL"]);
    check_in(
        shanghai,
        "FLOOR(lt TO DAY)",
        "TIMESTAMP_LTZ(3)",
        ["2020-03-01T16:00:00Z", "1969-12-31T16:00:00Z", "NULL"],
    );
    check_in(
        shanghai,
        "CONVERT_TZ('1970-01-01 00:00:00', 'UTC', 'America/Los_Angeles')",
        "STRING",
        ["1969-12-31 16:00:00"; 3],
    );
    check_in("SET 'table.local-time-zone' = 'GMT+02:00';", "HOUR(lt)", "BIGINT", ["15", "1", "NULL"]);
}
