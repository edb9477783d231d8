//! Samples of numbers.

use weir_pg_types::Scalar;

use super::Samples;

pub(super) const SAMPLES: Samples = Samples {
    values: &[
        (Scalar::Int2, &["0", "1", "-3", "7", "32767", "-32768", "32768", "1.5", ""]),
        (Scalar::Int4, &["0", "1", "2", "3", "-1", "-2", " 12 ", "2147483647", "-2147483648", "1_000", "0x1F", "x"]),
        (Scalar::Int8, &["0", "1", "-5", "10", "4000000000", "9223372036854775807", "-9223372036854775808"]),
        (Scalar::Float4, &["0", "1.5", "-2.5", "0.1", "3e38", "NaN", "-inf", "1e39"]),
        (Scalar::Float8, &["0", "-0", "0.5", "1", "2.5", "-1.5", "0.1", "1e15", "1e308", "1e-7", "NaN", "Infinity", "1e309"]),
        (Scalar::Numeric, &["0", "1", "0.50", "2.5", "-1.5", "10", "123.456", "1e-20", "1e40", "NaN", "-Infinity", "1.2.3"]),
    ],
    arguments: &[],
};
