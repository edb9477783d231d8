//! Tests of syntax from other databases that users are likely to paste.

use super::{check, check_constant};

#[test]
fn types_have_the_names_that_other_databases_give_them() {
    check("i::text", "STRING", ["7", "-7", "NULL"]);
    check("i::float8 / 2::int2", "DOUBLE", ["3.5", "-3.5", "NULL"]);
    check("CAST(i AS INT8)", "BIGINT", ["7", "-7", "NULL"]);
}

#[test]
fn days_are_added_to_dates_as_integers_or_interval_strings() {
    check("dt + i", "DATE", ["2020-03-09", "1969-12-24", "NULL"]);
    check("dt - 1", "DATE", ["2020-03-01", "1969-12-30", "NULL"]);
    check("dt + '90 days'::interval", "DATE", ["2020-05-31", "1970-03-31", "NULL"]);
    check_constant("INTERVAL '2 mins 5 sec' = INTERVAL '125' SECOND", "BOOLEAN", "true");
}

#[test]
fn ilike_takes_an_escape_character() {
    check_constant("'A%' ILIKE 'aX%' ESCAPE 'X'", "BOOLEAN", "true");
    check_constant("'AB' ILIKE 'aX%' ESCAPE 'X'", "BOOLEAN", "false");
}

#[test]
fn an_escape_clause_ends_after_its_literal() {
    check_constant("'a%' LIKE 'a!%' ESCAPE '!' = FALSE", "BOOLEAN", "false");
    check_constant("'ab' NOT SIMILAR TO 'a!%' ESCAPE '!' = TRUE", "BOOLEAN", "true");
}
