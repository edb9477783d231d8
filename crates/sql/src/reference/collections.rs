//! The reference entries of the collection and JSON functions.

use super::{Category, function};

pub(super) const COLLECTIONS: Category = Category {
    title: "Collection functions",
    input: None,
    functions: &[
        function("ARRAY_APPEND(array, x) → ARRAY", "Adds an element at the end.")
            .example("ARRAY_APPEND(ARRAY[1, 2], 3)", "[1, 2, 3]"),
        function("ARRAY_CONCAT(array, …) → ARRAY", "Concatenates arrays.")
            .example("ARRAY_CONCAT(ARRAY[1, 2], ARRAY[2])", "[1, 2, 2]"),
        function("ARRAY_CONTAINS(array, x) → BOOLEAN", "Tests whether an array contains a value.")
            .example("ARRAY_CONTAINS(ARRAY[1, 2], 2)", "TRUE"),
        function("ARRAY_DISTINCT(array) → ARRAY", "Removes duplicates, keeping the first occurrence of each element.")
            .example("ARRAY_DISTINCT(ARRAY[3, 1, 3])", "[3, 1]"),
        function("ARRAY_EXCEPT(a, b) → ARRAY", "Returns the distinct elements of `a` that are not in `b`.")
            .example("ARRAY_EXCEPT(ARRAY[1, 2, 3], ARRAY[2])", "[1, 3]"),
        function("ARRAY_INTERSECT(a, b) → ARRAY", "Returns the distinct elements of `a` that are also in `b`.")
            .example("ARRAY_INTERSECT(ARRAY[1, 2], ARRAY[2, 3])", "[2]"),
        function(
            "ARRAY_JOIN(array, delimiter [, null_replacement]) → STRING",
            "Concatenates an array of strings. NULLs are skipped unless a replacement is given.",
        )
        .example("ARRAY_JOIN(ARRAY['a', 'b'], '-')", "a-b"),
        function("ARRAY_MAX(array)", "Returns the largest element.").example("ARRAY_MAX(ARRAY[3, 7, 1])", "7"),
        function("ARRAY_MIN(array)", "Returns the smallest element.").example("ARRAY_MIN(ARRAY[3, 7, 1])", "1"),
        function(
            "ARRAY_POSITION(array, x) → INT",
            "Returns the first position of a value, counting from 1, or 0 if it is not found.",
        )
        .example("ARRAY_POSITION(ARRAY[3, 7, 1], 7)", "2"),
        function("ARRAY_PREPEND(array, x) → ARRAY", "Adds an element at the start.")
            .example("ARRAY_PREPEND(ARRAY[1, 2], 0)", "[0, 1, 2]"),
        function("ARRAY_REMOVE(array, x) → ARRAY", "Removes every occurrence of a value.")
            .example("ARRAY_REMOVE(ARRAY[3, 1, 3], 3)", "[1]"),
        function("ARRAY_REVERSE(array) → ARRAY", "Reverses the order of the elements.")
            .example("ARRAY_REVERSE(ARRAY[1, 2, 3])", "[3, 2, 1]"),
        function(
            "ARRAY_SLICE(array, start [, end]) → ARRAY",
            "Returns the elements from `start` to `end` inclusive, counting from 1. Negative positions count from \
             the end.",
        )
        .example("ARRAY_SLICE(ARRAY[5, 6, 7, 8], 2, 3)", "[6, 7]"),
        function(
            "ARRAY_SORT(array [, ascending [, nulls_first]]) → ARRAY",
            "Sorts an array, by default in ascending order. By default, NULL is the smallest value.",
        )
        .example("ARRAY_SORT(ARRAY[3, 7, 1], FALSE)", "[7, 3, 1]"),
        function("ARRAY_UNION(a, b) → ARRAY", "Returns the distinct elements of both arrays.")
            .example("ARRAY_UNION(ARRAY[1, 2], ARRAY[2, 3])", "[1, 2, 3]"),
        function(
            "CARDINALITY(collection) → INT",
            "Returns the number of elements of an array, or of entries of a map.",
        )
        .example("CARDINALITY(ARRAY[3, 7])", "2"),
        function(
            "ELEMENT(array)",
            "Returns the only element, or NULL for an empty array. Fails if there are several elements.",
        )
        .example("ELEMENT(ARRAY[7])", "7"),
        function("MAP_ENTRIES(map) → ARRAY", "Returns the entries as rows of a key and a value.")
            .example("MAP_ENTRIES(MAP['a', 1])", "[(a, 1)]"),
        function("MAP_FROM_ARRAYS(keys, values) → MAP", "Builds a map from two arrays of the same length.")
            .example("MAP_FROM_ARRAYS(ARRAY['a', 'b'], ARRAY[1, 2])", "{a=1, b=2}"),
        function("MAP_KEYS(map) → ARRAY", "Returns the keys.").example("MAP_KEYS(MAP['a', 1, 'b', 2])", "[a, b]"),
        function(
            "MAP_UNION(map, …) → MAP",
            "Merges maps. If a key occurs in several maps, the value of the last one is used.",
        )
        .example("MAP_UNION(MAP['a', 1], MAP['a', 2])", "{a=2}"),
        function("MAP_VALUES(map) → ARRAY", "Returns the values.").example("MAP_VALUES(MAP['a', 1, 'b', 2])", "[1, 2]"),
        function("ROW(x, …) → ROW", "Builds a row from its fields.").example("ROW(1, 'a')", "(1, a)"),
    ],
};

pub(super) const JSON: Category = Category {
    title: "JSON functions",
    input: None,
    functions: &[
        function(
            "JSON(s)",
            "Inserts a string as JSON instead of quoting it. Allowed only inside `JSON_OBJECT` and `JSON_ARRAY`.",
        )
        .example("JSON_OBJECT('a' VALUE JSON('[1]'))", r#"{"a":[1]}"#),
        function(
            "JSON_ARRAY([x, …] [{NULL | ABSENT} ON NULL]) → STRING",
            "Builds a JSON array. By default, NULLs are omitted.",
        )
        .example("JSON_ARRAY(1, 'a')", r#"[1,"a"]"#),
        function(
            "JSON_EXISTS(json, path [{TRUE | FALSE | UNKNOWN | ERROR} ON ERROR]) → BOOLEAN",
            "Tests whether a JSON path selects a value.",
        )
        .example(r#"JSON_EXISTS('{"a": 1}', '$.a')"#, "TRUE"),
        function(
            "JSON_OBJECT([key VALUE x, …] [{NULL | ABSENT} ON NULL]) → STRING",
            "Builds a JSON object. The keys must be literals. By default, NULLs are included.",
        )
        .example("JSON_OBJECT('ok' VALUE TRUE)", r#"{"ok":true}"#),
        function(
            "JSON_QUERY(json, path [RETURNING type] [wrapper] [action ON EMPTY] [action ON ERROR])",
            "Returns the object or array at a JSON path, by default as a STRING. `WITH [CONDITIONAL] ARRAY WRAPPER` \
             encloses it in an array. An action is `NULL`, `EMPTY ARRAY`, `EMPTY OBJECT` or `ERROR`.",
        )
        .example(r#"JSON_QUERY('{"a": [1, 2]}', '$.a')"#, "[1,2]"),
        function("JSON_QUOTE(s) → STRING", "Quotes and escapes a string as a JSON string.")
            .example("JSON_QUOTE('weir')", r#""weir""#),
        function("JSON_STRING(x) → STRING", "Serialises a value as JSON.").example("JSON_STRING(ARRAY[1, 2])", "[1,2]"),
        function(
            "JSON_UNQUOTE(s) → STRING",
            "Returns the content of a JSON string. Other input is returned unchanged.",
        )
        .example(r#"JSON_UNQUOTE('"weir"')"#, "weir"),
        function(
            "JSON_VALUE(json, path [RETURNING type] [action ON EMPTY] [action ON ERROR])",
            "Returns the scalar at a JSON path, by default as a STRING. An action is `NULL`, `DEFAULT x` or `ERROR`.",
        )
        .example(r#"JSON_VALUE('{"a": 7}', '$.a' RETURNING INT)"#, "7"),
        function("PARSE_JSON(s [, allow_duplicate_keys]) → VARIANT", "Parses JSON. Fails for invalid input.")
            .example(r#"PARSE_JSON('{"b": 2, "a": 1}')"#, r#"{"a":1,"b":2}"#),
        function(
            "TRY_PARSE_JSON(s [, allow_duplicate_keys]) → VARIANT",
            "Parses JSON. Returns NULL for invalid input.",
        )
        .example("TRY_PARSE_JSON('{')", "NULL"),
    ],
};
