//! Tests of numeric cases in which Java's rules and Flink's types differ from Arrow's.

use super::{check, check_constant};

#[test]
fn zeros_are_equal_and_nan_equals_nothing() {
    // 0.0 and -0.0.
    check("d * 0 = 0", "BOOLEAN", ["true", "true", "NULL"]);
    check("d * 0 < 0e0", "BOOLEAN", ["false", "false", "NULL"]);
    check("d * 0 IN (0)", "BOOLEAN", ["true", "true", "NULL"]);
    check("d * 0 NOT IN (0, 1)", "BOOLEAN", ["false", "false", "NULL"]);
    check("d * 0 BETWEEN 0 AND 1", "BOOLEAN", ["true", "true", "NULL"]);
    check("d * 0 NOT BETWEEN 0 AND 1", "BOOLEAN", ["false", "false", "NULL"]);
    // A number and NaN.
    check("SQRT(d) = SQRT(d)", "BOOLEAN", ["true", "false", "NULL"]);
    check("SQRT(d) <> SQRT(d)", "BOOLEAN", ["false", "true", "NULL"]);
    check("SQRT(d) > 1", "BOOLEAN", ["true", "false", "NULL"]);
    check("NOT SQRT(d) > 1", "BOOLEAN", ["false", "true", "NULL"]);
    check("SQRT(d) IS NOT DISTINCT FROM SQRT(d)", "BOOLEAN", ["true", "false", "true"]);
    check("SQRT(d) IS DISTINCT FROM SQRT(d)", "BOOLEAN", ["false", "true", "false"]);
    check("CAST(d AS FLOAT) * 0 = 0", "BOOLEAN", ["true", "true", "NULL"]);
    check_constant("SQRT(-1) = SQRT(-1)", "BOOLEAN", "false");
    // These two order numbers as Double.compareTo does.
    check("LEAST(d * 0, 0e0)", "DOUBLE", ["0.0", "-0.0", "NULL"]);
    check("GREATEST(SQRT(d), 9)", "DOUBLE", ["9.0", "NaN", "NULL"]);
    check("LEAST(SQRT(d), 1)", "DOUBLE", ["1.0", "1.0", "NULL"]);
}

#[test]
fn a_value_in_a_list_with_null_is_true_or_unknown() {
    check("d IN (2.5e0, CAST(NULL AS DOUBLE))", "BOOLEAN", ["true", "NULL", "NULL"]);
    check("d NOT IN (2.5e0, CAST(NULL AS DOUBLE))", "BOOLEAN", ["false", "NULL", "NULL"]);
}

#[test]
fn decimals_of_any_digits_are_compared_exactly() {
    let whole = "CAST('12345678901234567890123456789012345678' AS DECIMAL(38, 0))";
    let tiny = "CAST('0.000000000000000001' AS DECIMAL(38, 18))";
    check_constant(&format!("{whole} > {tiny}"), "BOOLEAN", "true");
    check_constant(&format!("-{whole} > {tiny}"), "BOOLEAN", "false");
    check_constant(&format!("{tiny} = CAST(0 AS DECIMAL(38, 0))"), "BOOLEAN", "false");
    check_constant(&format!("{tiny} IN (CAST(0 AS DECIMAL(38, 0)), NULL, {tiny})"), "BOOLEAN", "true");
    check_constant(&format!("{tiny} BETWEEN 0 AND {whole}"), "BOOLEAN", "true");
    check("CAST(n AS DECIMAL(38, 18)) > CAST(i AS DECIMAL(38, 0))", "BOOLEAN", ["true", "true", "NULL"]);
    check("CAST(i AS DECIMAL(38, 18)) = CAST(i AS DECIMAL(38, 0))", "BOOLEAN", ["true", "true", "NULL"]);
}

#[test]
fn rounding_a_decimal_has_room_for_a_carry() {
    check_constant("ROUND(99.96, 1)", "DECIMAL(4, 1)", "100.0");
    check_constant("ROUND(99.96)", "DECIMAL(3, 0)", "100");
    check_constant("ROUND(99.96, 5)", "DECIMAL(4, 2)", "99.96");
    check_constant("ROUND(995.01, -1)", "DECIMAL(4, 0)", "1000");
    check_constant("ROUND(994.96, -1)", "DECIMAL(4, 0)", "990");
    check_constant("TRUNCATE(99.96, 1)", "DECIMAL(4, 1)", "99.9");
    check_constant("TRUNCATE(-199.96, -2)", "DECIMAL(4, 0)", "-100");
    check("ROUND(99.96, i - 6)", "DECIMAL(5, 2)", ["100.00", "0.00", "NULL"]);
}

#[test]
fn results_have_flinks_types() {
    check("i * CAST(1.5 AS FLOAT)", "FLOAT", ["10.5", "-10.5", "NULL"]);
    check("n * CAST(1.5 AS FLOAT) > 0", "BOOLEAN", ["true", "false", "NULL"]);
    check("CASE WHEN i > 0 THEN n ELSE CAST(1.5 AS FLOAT) END", "DOUBLE", ["123.45", "1.5", "1.5"]);
    check_constant("COALESCE(n, 0) * 0.0", "DECIMAL(15, 3)", "0.000");
    check("COALESCE(n, 0) * 0.0 + n", "DECIMAL(16, 3)", ["123.450", "-0.050", "NULL"]);
}
