//! Tests that deeply nested expressions are planned and evaluated without exponential growth.

use super::run;

/// Evaluates `levels` applications of `template`, in which `#` is the operand, with the stack size of a task slot.
fn nested(template: &str, levels: usize, innermost: &str, sql_type: &'static str) -> Vec<String> {
    let expr = (0..levels).fold(innermost.to_owned(), |inner, _| template.replace('#', &inner));
    let thread = std::thread::Builder::new().stack_size(32 << 20);
    thread.spawn(move || run("", &expr, sql_type)).unwrap().join().unwrap().unwrap()
}

#[test]
fn expressions_can_be_nested_200_levels_deep() {
    for (template, levels, expected) in [
        ("ABS(#)", 200, ["7", "7", "NULL"]),
        ("# + 2 - 1", 100, ["107", "93", "NULL"]),
        ("NULLIF(#, 7)", 200, ["NULL", "-7", "NULL"]),
        ("COALESCE(#, i)", 200, ["7", "-7", "NULL"]),
    ] {
        assert_eq!(nested(template, levels, "i", "INT"), expected, "{template}");
    }
}

#[test]
fn operators_that_repeat_an_operand_do_not_double_at_each_level() {
    for (template, expected) in [
        ("NULLIF(#, l)", ["7", "-7", "NULL"]),
        ("COALESCE(NULLIF(#, 7), 1)", ["1", "-7", "1"]),
        ("COALESCE(ABS(#), i / (i - i))", ["7", "7", "NULL"]),
        ("ABS(IF(b, #, i))", ["7", "7", "NULL"]),
        ("ABS(CASE WHEN # > 0 THEN i END)", ["7", "NULL", "NULL"]),
        ("CASE # WHEN 7 THEN 7 WHEN 1 THEN 1 ELSE 0 END", ["7", "0", "0"]),
        ("IF(# BETWEEN 1 AND 9, i, 0)", ["7", "0", "0"]),
        ("IF(# BETWEEN SYMMETRIC 9 AND 1, i, 0)", ["7", "0", "0"]),
        ("IF(# > 0 AND 7 / i = 1, i, 0)", ["7", "0", "0"]),
    ] {
        assert_eq!(nested(template, 30, "i", "INT"), expected, "{template}");
    }
}

#[test]
fn nested_nullif_compares_floats_as_the_operator_does() {
    for levels in [1, 8, 30] {
        assert_eq!(nested("NULLIF(#, SQRT(d))", levels, "SQRT(d)", "DOUBLE"), ["NULL", "NaN", "NULL"]);
    }
}

#[test]
fn a_chain_of_ands_or_ors_can_be_longer_than_the_nesting_limit() {
    for (comparison, joint, expected) in
        [("=", " OR ", ["true", "false", "NULL"]), ("<", " AND ", ["false", "true", "NULL"])]
    {
        let operands: Vec<String> = (0..250).map(|value| format!("i {comparison} {value}")).collect();
        assert_eq!(nested("#", 0, &operands.join(joint), "BOOLEAN"), expected, "{joint}");
    }
}
