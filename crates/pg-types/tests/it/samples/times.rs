//! Samples of dates, times and intervals.

use weir_pg_types::Scalar;

use super::Samples;

pub(super) const SAMPLES: Samples = Samples {
    values: &[
        (Scalar::Date, DATE_TEXTS),
        (Scalar::Time, TIME_TEXTS),
        (Scalar::TimeTz, TIME_TZ_TEXTS),
        (Scalar::Timestamp, TIMESTAMP_TEXTS),
        (Scalar::TimestampTz, TIMESTAMP_TZ_TEXTS),
        (Scalar::Interval, INTERVAL_TEXTS),
    ],
    arguments: &[
        (
            &["extract", "date_part"],
            0,
            &[
                "microseconds",
                "ms",
                "second",
                "minute",
                "HOUR",
                "day",
                "week",
                "month",
                "quarter",
                "year",
                "decade",
                "century",
                "millennium",
                "epoch",
                "dow",
                "isodow",
                "doy",
                "isoyear",
                "julian",
                "timezone",
                "timezone_hour",
                "timezone_minute",
                "fortnight",
            ],
        ),
        (
            &["date_trunc"],
            0,
            &[
                "microseconds",
                "ms",
                "second",
                "minute",
                "HOUR",
                "day",
                "week",
                "month",
                "quarter",
                "year",
                "decade",
                "century",
                "millennium",
                "epoch",
            ],
        ),
        (&["timezone"], 0, ZONES),
        (&["date_trunc", "date_add", "date_subtract"], 2, ZONES),
        (&["generate_series"], 3, ZONES),
        (&["make_timestamptz"], 6, ZONES),
        (&["date_bin"], 0, &["15 minutes", "1 day", "7 days 1 hour", "0.3 seconds", "0", "-1 hour", "infinity"]),
        (&["make_date", "make_timestamp", "make_timestamptz"], 0, &["2024", "1999", "-44", "1", "0"]),
        (&["make_date", "make_timestamp", "make_timestamptz"], 1, &["1", "2", "3", "11", "13"]),
        (&["make_date", "make_timestamp", "make_timestamptz"], 2, &["1", "3", "10", "29", "31"]),
        (&["make_timestamp", "make_timestamptz"], 3, &["0", "1", "2", "23", "24"]),
        (&["make_timestamp", "make_timestamptz"], 4, &["0", "30", "59"]),
        (&["make_timestamp", "make_timestamptz"], 5, &["0", "1.5", "59.9999999", "60", "61"]),
        (&["make_time"], 0, &["0", "12", "24", "-1"]),
        (&["make_time"], 1, &["0", "59", "60"]),
        (&["make_time"], 2, &["0", "1.5", "60", "NaN", "-1"]),
        (&["to_timestamp"], 0, &["0", "1700000000.123456", "-1.5", "1e13", "Infinity", "NaN"]),
        (&["to_date", "to_timestamp"], 0, &["2024-03-10 02:30:15", "2024-02-30", "99/1/2", "20240105"]),
        (&["to_date", "to_timestamp"], 1, &["YYYY-MM-DD HH24:MI:SS", "YYYYMMDD", "YY MM DD", "YYYY DDD"]),
    ],
};

#[rustfmt::skip]
const ZONES: &[&str] = &[
    "UTC", "america/los_angeles", "Europe/London", "Asia/Kathmandu", "EST", "cest", "UTC+3", "+05:30", "-8", "Nowhere",
];

#[rustfmt::skip]
const DATE_TEXTS: &[&str] = &[
    "2024-03-10", "2024-02-29", "1999-12-31", "2021-01-03", "2000-01-01", "0044-03-15 BC", "0001-12-31 BC",
    "infinity", "-infinity", "epoch", "2023-02-29", "January 8, 1999", "1/8/1999", "1/18/99", "18/1/1999", "01/02/03",
    "1999-Jan-08", "08-Jan-1999", "Jan-08-99", "8 Sept 69", "19990108", "990108", "1999.008", "J2451187",
    "January 8, 99 BC", "2024-01-05T23:00:00Z", "0000-01-01", "2024-13-01", "2024-01", "2024", "", "5874898-01-01",
    "4714-11-23 BC", "garbage",
];

#[rustfmt::skip]
const TIME_TEXTS: &[&str] = &[
    "00:00", "02:30:00.5", "23:59:59.999999", "24:00", "12:00:00.0000005", "23:59:60", "04:05 PM", "12:30 am",
    "040506", "T0405", "04:05:06-08", "04:05 PST", "allballs", "10:20.5", "2003-04-12 04:05:06 America/New_York",
    "04:05 America/New_York", "25:00", "24:00:01", "13:00 pm", "12:60", "12", "2024-01-01",
];

#[rustfmt::skip]
const TIME_TZ_TEXTS: &[&str] = &[
    "02:30+05:30", "23:00-08", "07:00:00.25Z", "040506-0800", "12:00+01:02:03", "04:05 EDT", "24:00-15:59",
    "2003-07-12 04:05 Europe/Berlin", "2024-03-10 02:30", "1:00+16",
];

#[rustfmt::skip]
const TIMESTAMP_TEXTS: &[&str] = &[
    "2024-03-10 02:30", "2024-11-03 01:30:00.25", "1969-12-31 23:59:59.5", "2024-01-31 10:00", "2024-04-07 01:45",
    "2000-12-31 23:59:59.9999995", "2020-12-31T12:34:56.789012+09", "0101-06-15 08:00 BC", "1900-02-28 24:00",
    "12345-06-07 08:09", "-infinity", "infinity", "epoch", "Jan 8 1999 4:05 PM", "20240105T101112",
    "Mon Jan 15 10:00:00 2024", "2024/01/05 at 1:02", "2024-01-05 25:00", "2024-01-05 10", "10:00", "300000-01-01",
    "2024-01-05 10:00 10:00",
];

#[rustfmt::skip]
const TIMESTAMP_TZ_TEXTS: &[&str] = &[
    "2024-03-09 12:00+00", "2024-11-03 01:30", "2024-11-03 05:30Z", "2024-03-10 02:30", "2024-01-31T23:30:00Z",
    "2024-10-05 15:45:01.123456 UTC", "2024-04-06 14:45+00", "1999-12-31 23:59:59.5-0330", "2045-07-01 12:00",
    "2345-03-11 07:00Z", "1850-01-01 00:00", "0044-03-15 12:00 BC", "infinity", "-infinity", "epoch",
    "2024-07-01 12:00 europe/berlin", "2024-07-01 12:00 PST", "2024-07-01 12:00 IST", "2024-07-01 12:00 UTC+3",
    "2024-07-01 12:00 Japan", "2024-07-01 12:00 + 05:30", "Tue, 15 Nov 1994 08:12:31 GMT", "1800-01-01 00:00 LMT",
    "2024-07-01 12:00 Mars/Olympus", "2024-07-01 12:00 XYZ", "2024-07-01 12:00+16",
];

#[rustfmt::skip]
const INTERVAL_TEXTS: &[&str] = &[
    "0", "1 day", "24 hours", "1 month", "-1 year 2 days 03:04:05.6", "90 minutes", "-1 day +1:00", "1 mon -1 sec",
    "-14 mons -45 days -50:00:00.000001", "15 min", "1 week", "1.5 years", "1.75 months", "0.3 weeks",
    "@ 1 hour 1 sec ago", "1-2", "-1-2 3 4:05:06", "3 4:05", "1:02.5", "1d2h3m4s", "500ms",
    "2 decades 1 century 3 millennia", "1.0000005", "12 us", "P1Y2M3DT4H5M6.5S", "P0.5Y1.5W", "PT-90M",
    "P0001-02-03T04:05:06", "P00010203T040506", "infinity", "-infinity", "5000000 years", "1000000 hours",
    "179000000 years", "2147483648 days", "1 day 1 day", "1 2", "day", "1 fortnight", "1:60", "1-12", "P", "P1H",
    "ago", "",
];
