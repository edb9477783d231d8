//! The reference entries of the date and time functions.

use super::{Category, function};

pub(super) const TIME: Category = Category {
    title: "Date and time functions",
    input: None,
    functions: &[
        function(
            "CONVERT_TZ(s, from_zone, to_zone) → STRING",
            "Converts a timestamp string from one time zone to another.",
        )
        .example("CONVERT_TZ('2026-03-15 10:00:00', 'UTC', 'Asia/Tokyo')", "2026-03-15 19:00:00"),
        function("CURRENT_DATE → DATE", "Returns the current date in the session time zone.")
            .example("CURRENT_DATE > DATE '2020-01-01'", "TRUE"),
        function("CURRENT_TIME → TIME", "Returns the current time of day in the session time zone.")
            .aliases(&["LOCALTIME"])
            .example("HOUR(CURRENT_TIME) < 24", "TRUE"),
        function(
            "CURRENT_TIMESTAMP → TIMESTAMP_LTZ(3)",
            "Returns the current instant. The aliases need parentheses, as in `NOW()`.",
        )
        .aliases(&["NOW", "CURRENT_ROW_TIMESTAMP"])
        .example("YEAR(CURRENT_TIMESTAMP) > 2020", "TRUE"),
        function("DATE_FORMAT(timestamp, pattern) → STRING", "Formats a timestamp with a Java pattern.")
            .example("DATE_FORMAT(TIMESTAMP '2026-03-15 10:45:30', 'd MMM, HH:mm')", "15 Mar, 10:45"),
        function("DATE_TRUNC('unit', time)", "Rounds a date or timestamp down to a unit. Weeks start on Monday.")
            .example("DATE_TRUNC('month', DATE '2026-03-15')", "2026-03-01"),
        function("DAYOFMONTH(date) → BIGINT", "Returns the day of the month, from 1 to 31.")
            .example("DAYOFMONTH(DATE '2026-03-15')", "15"),
        function("DAYOFWEEK(date) → BIGINT", "Returns the day of the week, from 1 (Sunday) to 7 (Saturday).")
            .example("DAYOFWEEK(DATE '2026-03-15')", "1"),
        function("DAYOFYEAR(date) → BIGINT", "Returns the day of the year, from 1 to 366.")
            .example("DAYOFYEAR(DATE '2026-03-15')", "74"),
        function("EXTRACT(unit FROM x) → BIGINT", "Returns a field of a date, time, timestamp or interval.")
            .example("EXTRACT(DAY FROM DATE '2026-03-15')", "15"),
        function("FROM_UNIXTIME(seconds [, pattern]) → STRING", "Formats seconds since 1970 in the session time zone.")
            .example("FROM_UNIXTIME(86400)", "1970-01-02 00:00:00"),
        function("HOUR(time) → BIGINT", "Returns the hour, from 0 to 23.")
            .example("HOUR(TIMESTAMP '2026-03-15 10:45:30')", "10"),
        function("LOCALTIMESTAMP → TIMESTAMP(3)", "Returns the current date and time in the session time zone.")
            .example("YEAR(LOCALTIMESTAMP) > 2020", "TRUE"),
        function("MINUTE(time) → BIGINT", "Returns the minute, from 0 to 59.")
            .example("MINUTE(TIMESTAMP '2026-03-15 10:45:30')", "45"),
        function("MONTH(date) → BIGINT", "Returns the month, from 1 to 12.").example("MONTH(DATE '2026-03-15')", "3"),
        function(
            "PROCTIME() → TIMESTAMP_LTZ(3)",
            "Returns the current instant. As a computed column, it declares a processing-time attribute.",
        )
        .example("YEAR(PROCTIME()) > 2020", "TRUE"),
        function("QUARTER(date) → BIGINT", "Returns the quarter of the year, from 1 to 4.")
            .example("QUARTER(DATE '2026-03-15')", "1"),
        function("SECOND(time) → BIGINT", "Returns the second, from 0 to 59.")
            .example("SECOND(TIMESTAMP '2026-03-15 10:45:30')", "30"),
        function("TIMESTAMPADD(unit, n, time)", "Adds `n` units to a date, time or timestamp.")
            .example("TIMESTAMPADD(MONTH, 1, DATE '2026-01-31')", "2026-02-28"),
        function("TIMESTAMPDIFF(unit, start, end) → INT", "Returns the number of whole units from `start` to `end`.")
            .example("TIMESTAMPDIFF(DAY, DATE '2026-03-01', DATE '2026-03-15')", "14"),
        function(
            "TO_DATE(s [, pattern]) → DATE",
            "Parses a date, by default as `yyyy-MM-dd`. Returns NULL for invalid input.",
        )
        .example("TO_DATE('15.03.2026', 'dd.MM.yyyy')", "2026-03-15"),
        function("TO_TIMESTAMP(s [, pattern]) → TIMESTAMP(3)", "Parses a timestamp. Returns NULL for invalid input.")
            .example("TO_TIMESTAMP('2026-03-15 10:45:30')", "2026-03-15 10:45:30.000"),
        function(
            "TO_TIMESTAMP_LTZ(number [, precision]) → TIMESTAMP_LTZ(3)",
            "Converts seconds (precision 0) or milliseconds (precision 3, the default) since 1970 to an instant. \
             `TO_TIMESTAMP_LTZ(s [, pattern [, zone]])` parses a string, by default in UTC.",
        )
        .example("TO_TIMESTAMP_LTZ(1500, 3)", "1970-01-01 00:00:01.500"),
        function(
            "UNIX_TIMESTAMP([s [, pattern]]) → BIGINT",
            "Converts a timestamp string in the session time zone, or the current time, to seconds since 1970.",
        )
        .example("UNIX_TIMESTAMP('1970-01-02 00:00:00')", "86400"),
        function("WEEK(date) → BIGINT", "Returns the ISO week of the year, from 1 to 53.")
            .example("WEEK(DATE '2026-03-15')", "11"),
        function("YEAR(date) → BIGINT", "Returns the year.").example("YEAR(DATE '2026-03-15')", "2026"),
    ],
};
