//! Samples of dates, times and intervals.

use weir_pg_types::Scalar;

use super::Samples;

pub(super) const SAMPLES: Samples = Samples {
    values: &[
        (Scalar::Date, &["2024-03-10", "2024-02-29", "1999-12-31", "infinity", "2023-02-29"]),
        (Scalar::Time, &["00:00", "02:30:00.5", "23:59:59.999999", "25:00"]),
        (Scalar::TimeTz, &["02:30+05:30", "23:00-08"]),
        (Scalar::Timestamp, &["2024-03-10 02:30", "2024-11-03 01:30:00.25", "1969-12-31 23:59:59.5", "-infinity"]),
        (Scalar::TimestampTz, &["2024-03-09 12:00+00", "2024-11-03 01:30", "2024-01-31T23:30:00Z", "infinity"]),
        (Scalar::Interval, &["0", "1 day", "24 hours", "1 month", "-1 year 2 days 03:04:05.6", "90 minutes"]),
    ],
    arguments: &[],
};
