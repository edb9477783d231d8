//! Samples of strings, patterns and formats.

use weir_pg_types::Scalar;

use super::Samples;

const REGULAR_EXPRESSION_FUNCTIONS: &[&str] = &[
    "~",
    "~*",
    "!~",
    "!~*",
    "substring",
    "regexp_like",
    "regexp_match",
    "regexp_matches",
    "regexp_replace",
    "regexp_count",
    "regexp_instr",
    "regexp_substr",
    "regexp_split_to_array",
    "regexp_split_to_table",
];
const LIKE_FUNCTIONS: &[&str] = &["~~", "~~*", "!~~", "!~~*", "like", "notlike"];

const SUBJECTS: &[&str] = &["", "abcabc", "aab", "Wörld 12, ab_c-3.5", "ab\nAB\n", "a]b{1}\\"];
const REGULAR_EXPRESSIONS: &[&str] = &[
    "",
    "a|ab|abc",
    "(a|ab)(c|bcd)?",
    "(a*?)(a*)b",
    ".*?(b+)(.*)",
    "(a|b)*",
    "(.){2,3}",
    "(x)?b",
    "b*",
    "^a.|B$",
    "[^a]+",
    r"(\d+)\.?(\d*)",
    r"\m\w",
    r"\W+\y",
    "(?i)Ö|[A-B]+",
    "[[:upper:][:punct:]]",
    "[]\\\\-]",
    "b{1",
    "b{",
    r"\x61\142",
    "a(?=b)",
    "(?<!a)b",
    "***=.",
    "a b # c",
    "(",
    "a**",
    "[b-a]",
    r"\q",
    r"\3",
    "[[:x:]]",
];
const FLAGS: &[&str] = &["", "", "i", "g", "gi", "n", "p", "w", "x", "q", "z"];
const POSITIONS: &[&str] = &["1", "1", "1", "2", "3", "7", "8", "0"];

const FORMATS: &[&str] = &[
    "",
    "%s and %s",
    "%I.%L",
    "%%%5s|",
    "%-5s|",
    "%2$s %s %1$s",
    "%*s|",
    "%*2$s|",
    "%1$-*3$L",
    "%0$s",
    "%",
    "%d",
    "%5",
    "%*1s",
    "%99999999999s",
];

const UUIDS: &[&str] = &[
    "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11",
    "{00000000000000000000000000000001}",
    "A0EE-BC99-9C0B-4EF8-BB6D-6BB9-BD38-0A11",
    "a0ee",
    "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11-",
    "+0eebc999c0b4ef8bb6d6bb9bd380a11",
    " a0eebc999c0b4ef8bb6d6bb9bd380a11",
];

const LONG: &str = "This text is longer than a name, and is cut within this letterä.";

pub(super) const SAMPLES: Samples = Samples {
    values: &[
        (
            Scalar::Text,
            &["", "a", "b", "abcabc", " Hello, wörld ", "it's \\ \"q\"", "12", "ÄÖ ß", "İǆᾳ 1a_b", "user", LONG],
        ),
        (Scalar::Varchar, &["", "ab ", "7"]),
        (Scalar::Bpchar, &["", "ab", "ab  ", " b"]),
        (Scalar::Name, &["", "a", "abcabc", LONG]),
        (Scalar::Char, &["", "r", "rv", "\\101"]),
        (Scalar::Bytea, &["", "a", "abc", "\\x00ff41", "\\xFF fe", "\\001\\\\", "\\x0", "\\xg0", "\\9", LONG]),
        (Scalar::Uuid, UUIDS),
    ],
    arguments: &[
        (REGULAR_EXPRESSION_FUNCTIONS, 0, SUBJECTS),
        (REGULAR_EXPRESSION_FUNCTIONS, 1, REGULAR_EXPRESSIONS),
        (
            &["regexp_like", "regexp_match", "regexp_matches", "regexp_split_to_array", "regexp_split_to_table"],
            2,
            FLAGS,
        ),
        (&["regexp_count", "regexp_instr", "regexp_substr"], 2, POSITIONS),
        (&["regexp_instr", "regexp_substr", "regexp_replace"], 3, POSITIONS),
        (&["regexp_count", "regexp_replace"], 3, FLAGS),
        (&["regexp_instr", "regexp_replace"], 4, &["0", "0", "1", "2"]),
        (&["regexp_substr"], 4, FLAGS),
        (&["regexp_instr", "regexp_replace"], 5, FLAGS),
        (&["regexp_substr"], 5, &["0", "1", "2", "-1"]),
        (&["regexp_instr"], 6, &["0", "1", "2", "-1"]),
        (&["regexp_replace"], 2, &["", "-", r"<\2|\1>", r"\&\\\x\"]),
        (LIKE_FUNCTIONS, 0, SUBJECTS),
        (LIKE_FUNCTIONS, 1, &["", "%", "a%", "%C", "%b%c", "%_b_", "w_r%", "%\\_%", "___", "%%a_", "%\\\\", "a\\"]),
        (
            &["like_escape", "similar_to_escape"],
            0,
            &["a#%\\_##", "(a|b)%.$^_", "[]%][^]_][[:alpha:]_]_", "%#\"a#\"%", "ä\\\"#"],
        ),
        (&["like_escape", "similar_to_escape"], 1, &["", "#", "\\", "ä", "##"]),
        (
            &["substr", "substring", "left", "right", "split_part", "get_byte", "get_bit", "set_byte", "set_bit"],
            1,
            &["-2147483648", "-2", "0", "1", "2", "9", "2147483647"],
        ),
        (&["repeat", "lpad", "rpad"], 1, &["-1", "0", "1", "3", "17"]),
        (&["split_part"], 2, &["-4", "-2", "-1", "0", "1", "2", "3"]),
        (&["chr"], 0, &["-1", "0", "65", "228", "55296", "128512", "1114112"]),
        (&["format"], 0, FORMATS),
        (&["format"], 1, &["-4", "3"]),
        (&["format"], 2, &["-4", "3"]),
        (&["format"], 3, &["-4", "3"]),
        (&["format"], 4, &["-4", "3"]),
        (&["decode"], 0, &["", "61 62", "YQ==", "YW\nJj", "YR==", "YQ", "a\\000\\\\", "\\"]),
        (&["encode", "decode"], 1, &["hex", "BASE64", "escape", "other"]),
        (&["convert_to", "convert_from"], 1, &["UTF8", "utf-8", "other"]),
        (&["parse_ident"], 0, &["Ab.\"C\"\"d\" . Ä$1", "f(int)", "a.", ".a", "\"\"", "\"a", "1a", ""]),
    ],
};
