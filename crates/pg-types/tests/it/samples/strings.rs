//! Samples of strings.

use weir_pg_types::Scalar;

use super::Samples;

pub(super) const SAMPLES: Samples = Samples {
    values: &[
        (Scalar::Text, &["", "a", "b", "abcabc", " Hello, wörld ", "it's \\ \"q\"", "12", "ÄÖ ß"]),
        (Scalar::Varchar, &["", "ab ", "7"]),
        (Scalar::Bpchar, &["", "ab", "ab  ", " b"]),
        (Scalar::Name, &["", "a", "abcabc"]),
        (Scalar::Char, &["", "r", "rv"]),
        (Scalar::Bytea, &["", "abc", "\\x00ff41", "\\001\\\\", "\\x0", "\\9"]),
        (Scalar::Uuid, &["a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11", "{00000000000000000000000000000001}", "a0ee"]),
    ],
    arguments: &[],
};
