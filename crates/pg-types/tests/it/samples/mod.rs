//! The values with which definitions are called.

mod json;
mod numbers;
mod strings;
mod times;

use weir_pg_types::{Context, Function, Scalar, Type, io};

/// The samples of one family of types.
pub(crate) struct Samples {
    /// Texts for the input of a type. Those that are valid are also the arguments of calls.
    values: &'static [(Scalar, &'static [&'static str])],
    /// Texts that replace the `values` for the parameter at a position, in the named functions. They are ignored for an
    /// overload in which none of them is valid.
    arguments: &'static [(&'static [&'static str], usize, &'static [&'static str])],
}

const OBJECTS: Samples = Samples {
    values: &[
        (Scalar::Bool, &["t", "f", " Yes ", "of", "o", "1", "2", ""]),
        (Scalar::Oid, &["0", "26", "4294967295", "-1", "4294967296", "x"]),
        (Scalar::OidVector, &["", "23 25", "23"]),
        (Scalar::Int2Vector, &["1 3", "x"]),
    ],
    arguments: &[
        (
            &["array_length", "array_lower", "array_upper", "generate_subscripts", "trim_array"],
            1,
            &["0", "1", "2", "3"],
        ),
        (&["array_fill"], 1, &["{2}", "{2,3}", "{0}", "{}", "{NULL}", "{{1}}"]),
        (&["string_to_array"], 0, &["a,b,,c", "", "äb"]),
        (&["string_to_array"], 1, &[",", "", "b"]),
        (&["string_to_array"], 2, &["", "b"]),
    ],
};

const FAMILIES: [&Samples; 5] = [&OBJECTS, &numbers::SAMPLES, &strings::SAMPLES, &times::SAMPLES, &json::SAMPLES];

const INTEGER_ARRAYS: &[&str] = &[
    "{}",
    "{1}",
    "{2,1,NULL,2}",
    "{1,2}",
    "{{1,2},{3,0}}",
    "[0:1]={7,1}",
    "{{},{}}",
    "{{1},2}",
    "{1,{2}}",
    "{1,}",
    "{x}",
    "1",
    "{1} 2",
];
const STRING_ARRAYS: &[&str] = &[
    "{}",
    "{a}",
    "{b,a,NULL}",
    r#"{ a b ,"NULL","q\"\\,", "",\ }"#,
    "{{a,b},{c,d}}",
    "{a,0}",
    r#"{"a"b}"#,
    r#"{a"b"}"#,
];

/// Returns the texts for the input of a type, including invalid ones.
pub(crate) fn texts(data_type: &Type) -> Vec<String> {
    let listed: Vec<&str> = match data_type {
        Type::Array(element) if **element == Type::TEXT => STRING_ARRAYS.to_vec(),
        Type::Array(element) if **element == Type::INT4 => INTEGER_ARRAYS.to_vec(),
        Type::Array(element) => {
            let quoted = |text: &String| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
            let elements: Vec<String> = valid(texts(element), element).iter().take(9).map(quoted).collect();
            return elements.chunks(3).map(|chunk| format!("{{{}}}", chunk.join(","))).collect();
        }
        _ => {
            let entries = FAMILIES.iter().flat_map(|family| family.values);
            let own = entries.filter(|(scalar, _)| data_type.scalar() == Some(*scalar));
            own.flat_map(|(_, texts)| texts.iter().copied()).collect()
        }
    };
    listed.into_iter().map(str::to_owned).collect()
}

/// Returns the texts that Weir accepts for a type.
pub(crate) fn valid(mut texts: Vec<String>, data_type: &Type) -> Vec<String> {
    texts.retain(|text| io::input(text, data_type, &Context::default()).is_ok());
    texts
}

/// Returns the valid texts for an argument of a function.
pub(crate) fn arguments(function: &Function, position: usize, data_type: &Type) -> Vec<String> {
    let entries = FAMILIES.iter().flat_map(|family| family.arguments);
    let own = entries.filter(|(names, index, _)| names.contains(&&*function.name) && *index == position);
    let listed = valid(own.flat_map(|(_, _, texts)| texts.iter().map(|text| (*text).to_owned())).collect(), data_type);
    if listed.is_empty() { valid(texts(data_type), data_type) } else { listed }
}
