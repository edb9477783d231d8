//! The reference entries of the conditional, type and session functions.

use super::{Category, function};

pub(super) const CONDITIONAL: Category = Category {
    title: "Conditional functions",
    input: None,
    functions: &[
        function("COALESCE(x, …)", "Returns the first argument that is not NULL. `NVL` takes exactly two arguments.")
            .aliases(&["NVL"])
            .example("COALESCE(NULL, 2, 3)", "2"),
        function("GREATEST(x, …)", "Returns the largest argument, or NULL if any argument is NULL.")
            .example("GREATEST(1, 7, 3)", "7"),
        function("IF(condition, a, b)", "Returns `a` if the condition is TRUE, and `b` otherwise.")
            .example("IF(2 > 1, 10, 20)", "10"),
        function("IFNULL(x, fallback)", "Returns `fallback` if `x` is NULL, and `x` otherwise.")
            .example("IFNULL(CAST(NULL AS INT), 0)", "0"),
        function("LEAST(x, …)", "Returns the smallest argument, or NULL if any argument is NULL.")
            .example("LEAST(4, 7, 3)", "3"),
        function("NULLIF(a, b)", "Returns NULL if `a` equals `b`, and `a` otherwise.").example("NULLIF(5, 5)", "NULL"),
    ],
};

pub(super) const TYPES: Category = Category {
    title: "Type and session functions",
    input: None,
    functions: &[
        function("CAST(x AS type)", "Converts a value to a type. Fails if the value cannot be converted.")
            .example("CAST('42' AS INT) + 1", "43"),
        function("CURRENT_DATABASE() → STRING", "Returns the name of the current database.")
            .example("CURRENT_DATABASE()", "default_database"),
        function("TRY_CAST(x AS type)", "Converts a value to a type. Returns NULL if the value cannot be converted.")
            .example("TRY_CAST('many' AS INT)", "NULL"),
        function("TYPEOF(x) → STRING", "Returns the type of an expression.")
            .example("TYPEOF(1.5)", "DECIMAL(2, 1) NOT NULL"),
    ],
};
