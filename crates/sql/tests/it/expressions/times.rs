//! Tests of time precision and of arithmetic across daylight saving transitions.

use super::{check, check_constant, check_failure, check_in};

const BERLIN: &str = "SET 'table.local-time-zone' = 'Europe/Berlin';\n";

/// Returns a constant `TIMESTAMP_LTZ` expression for a UTC time.
fn instant(utc: &str) -> String {
    format!("CAST('{utc}Z' AS TIMESTAMP_LTZ(3))")
}

#[test]
fn hours_are_counted_from_instant_to_instant_and_days_by_the_calendar() {
    // Clocks go from 03:00 back to 02:00 at 01:00 in UTC, on a day of 25 hours.
    let [before, first, second, after] =
        ["2026-10-24T10:00:00", "2026-10-25T00:30:00", "2026-10-25T01:30:00", "2026-10-25T11:00:00"].map(instant);
    let check = |expr: &str, sql_type: &str, expected: &str| check_in(BERLIN, expr, sql_type, [expected; 3]);
    check(&format!("TIMESTAMPDIFF(HOUR, {first}, {second})"), "INT", "1");
    check(&format!("TIMESTAMPDIFF(HOUR, {before}, {after})"), "INT", "25");
    check(&format!("TIMESTAMPDIFF(DAY, {before}, {after})"), "INT", "1");
    let ltz = "TIMESTAMP_LTZ(3)";
    check(&format!("TIMESTAMPADD(HOUR, 1, {first})"), ltz, "2026-10-25T01:30:00Z");
    check(&format!("TIMESTAMPADD(DAY, 1, {before})"), ltz, "2026-10-25T11:00:00Z");
    check(&format!("FLOOR({first} TO HOUR)"), ltz, "2026-10-25T00:00:00Z");
    check(&format!("FLOOR({second} TO HOUR)"), ltz, "2026-10-25T01:00:00Z");
    check(&format!("CEIL({first} TO HOUR)"), ltz, "2026-10-25T01:00:00Z");
    check(&format!("FLOOR({second} TO DAY)"), ltz, "2026-10-24T22:00:00Z");
    check(&format!("CEIL({second} TO DAY)"), ltz, "2026-10-25T23:00:00Z");
    // Clocks skip the hour from 02:00 to 03:00.
    let spring = instant("2026-03-29T00:30:00");
    check(&format!("CEIL({spring} TO HOUR)"), ltz, "2026-03-29T01:00:00Z");
    check(&format!("TIMESTAMPADD(HOUR, 1, {spring})"), ltz, "2026-03-29T01:30:00Z");
    // A TIMESTAMP that is combined with an instant is interpreted as local time.
    check(&format!("TIMESTAMPDIFF(HOUR, TIMESTAMP '2026-10-24 12:00:00', {after})"), "INT", "25");
}

#[test]
fn a_cast_truncates_fractional_seconds_to_the_target_precision() {
    check("CAST(ts AS TIMESTAMP(0))", "TIMESTAMP(3)", ["2020-03-02T13:30:45", "1969-12-31T23:59:59", "NULL"]);
    check("CAST(ts AS TIMESTAMP(1))", "TIMESTAMP(3)", ["2020-03-02T13:30:45.600", "1969-12-31T23:59:59.900", "NULL"]);
    check("CAST(lt AS TIMESTAMP_LTZ(0))", "TIMESTAMP_LTZ(3)", ["2020-03-02T13:30:45Z", "1969-12-31T23:59:59Z", "NULL"]);
    check("CAST(ts AS TIME)", "TIME(3)", ["13:30:45", "23:59:59", "NULL"]);
    check("CAST(ts AS TIME(3))", "TIME(3)", ["13:30:45.678", "23:59:59.999", "NULL"]);
    check("CAST(ts AS TIMESTAMP(3))", "TIMESTAMP(3)", ["2020-03-02T13:30:45.678", "1969-12-31T23:59:59.999", "NULL"]);
    check_constant("CAST('2026-01-02 03:04:05.123456' AS TIMESTAMP(4))", "TIMESTAMP(6)", "2026-01-02T03:04:05.123400");
    check_constant("CAST('10:11:12.987' AS TIME)", "TIME(3)", "10:11:12");
}

#[test]
fn a_date_has_the_year_that_is_written() {
    check_constant("CAST('2024-1-5' AS DATE)", "DATE", "2024-01-05");
    check_constant("CAST('2024' AS DATE)", "DATE", "2024-01-01");
    check_constant("CAST('2024-02' AS DATE)", "DATE", "2024-02-01");
    check_constant("CAST('123' AS DATE)", "DATE", "0123-01-01");
    check_constant("CAST('10' AS TIME)", "TIME(3)", "10:00:00");
    check_constant("TRY_CAST('24-01-05' AS DATE)", "DATE", "0024-01-05");
    check_failure("CAST('20240105' AS DATE)", "DATE", "'20240105' cannot be cast to DATE");
    check_failure("CAST('24-01-05 10:00:00' AS TIMESTAMP(3))", "TIMESTAMP(3)", "cannot be cast to TIMESTAMP(3)");
}

#[test]
fn rounding_a_time_up_wraps_at_midnight() {
    check_constant("CEIL(TIME '23:30:00' TO HOUR)", "TIME(3)", "00:00:00");
}

#[test]
fn intervals_are_written_as_in_flink() {
    check_constant("CAST(INTERVAL '1 02:03:04.567' DAY TO SECOND AS STRING)", "STRING", "+1 02:03:04.567");
    check_constant("CAST(INTERVAL '-1' MINUTE AS STRING)", "STRING", "-0 00:01:00.000");
    check_constant("CAST(INTERVAL '1-2' YEAR TO MONTH AS STRING)", "STRING", "+1-02");
    let moved = ["2020-03-04T13:30:45.678", "1969-12-19T23:59:59.999", "NULL"];
    check("ts + INTERVAL (i - 5) DAY", "TIMESTAMP(3)", moved);
}
