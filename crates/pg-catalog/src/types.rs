//! The entries of `pg_type`, and the names and the modifiers of types.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use weir_pg_types::{Category, Modifier, Param, Result, Scalar, SqlState, Type};

use crate::oids::{C_COLLATION_OID, DEFAULT_COLLATION_OID};

pub(crate) const RECORD_OID: u32 = 2249;
pub(crate) const CSTRING_OID: u32 = 2275;
pub(crate) const ANY_ARRAY_OID: u32 = 2277;
pub(crate) const INTERNAL_OID: u32 = 2281;
const RECORD_ARRAY_OID: u32 = 2287;
const ANY_OID: u32 = 2276;
const ANY_ELEMENT_OID: u32 = 2283;
const ANY_NON_ARRAY_OID: u32 = 2776;
const ANY_COMPATIBLE_OID: u32 = 5077;
const ANY_COMPATIBLE_ARRAY_OID: u32 = 5078;

/// The ids, names and lengths of the types that are not a [`Scalar`].
const PSEUDO_TYPES: [(u32, &str, i16); 13] = [
    (RECORD_OID, "record", -1),
    (CSTRING_OID, "cstring", -2),
    (ANY_OID, "any", 4),
    (ANY_ARRAY_OID, "anyarray", -1),
    (2279, "trigger", 4),
    (2280, "language_handler", 4),
    (INTERNAL_OID, "internal", 8),
    (ANY_ELEMENT_OID, "anyelement", 4),
    (ANY_NON_ARRAY_OID, "anynonarray", 4),
    (3115, "fdw_handler", 4),
    (3838, "event_trigger", 4),
    (ANY_COMPATIBLE_OID, "anycompatible", 4),
    (ANY_COMPATIBLE_ARRAY_OID, "anycompatiblearray", -1),
];

/// The spellings that are neither the internal nor the standard name of a type.
const ALIASES: [(&str, Scalar); 8] = [
    ("int", Scalar::Int4),
    ("dec", Scalar::Numeric),
    ("decimal", Scalar::Numeric),
    ("float", Scalar::Float8),
    ("char", Scalar::Bpchar),
    ("nchar", Scalar::Bpchar),
    ("char varying", Scalar::Varchar),
    ("national character varying", Scalar::Varchar),
];

/// The size that the modifiers of strings and numbers include.
const HEADER_BYTES: i32 = 4;

/// An entry of `pg_type`.
pub(crate) struct TypeDescription {
    pub(crate) oid: u32,
    pub(crate) name: String,
    pub(crate) standard_name: String,
    /// The type, unless it is an array or has no values.
    pub(crate) scalar: Option<Scalar>,
    pub(crate) length: i16,
    pub(crate) category: Category,
    pub(crate) element_oid: u32,
    pub(crate) array_oid: u32,
    pub(crate) collation_oid: u32,
    pub(crate) alignment: &'static str,
    /// The start of the names of the input and output functions, by which some drivers choose their decoders.
    pub(crate) routine_prefix: String,
}

static TYPES: LazyLock<BTreeMap<u32, TypeDescription>> = LazyLock::new(|| {
    let elements: Vec<_> =
        Scalar::all().map(TypeDescription::of_scalar).chain(PSEUDO_TYPES.map(TypeDescription::pseudo)).collect();
    let arrays: Vec<_> = elements.iter().filter(|element| element.array_oid != 0).map(TypeDescription::array).collect();
    elements.into_iter().chain(arrays).map(|description| (description.oid, description)).collect()
});

impl TypeDescription {
    pub(crate) fn all() -> impl Iterator<Item = &'static Self> {
        TYPES.values()
    }

    pub(crate) fn with_oid(oid: u32) -> Option<&'static Self> {
        TYPES.get(&oid)
    }

    fn of_scalar(scalar: Scalar) -> Self {
        let entry = scalar.entry();
        let has_separator = matches!(entry.category, Category::DateTime | Category::Timespan | Category::Pseudo)
            || (Scalar::Uuid..=Scalar::JsonPath).contains(&scalar)
            || matches!(scalar, Scalar::Numeric | Scalar::NodeTree);
        Self {
            oid: entry.oid,
            name: entry.name.to_owned(),
            standard_name: entry.standard_name.to_owned(),
            scalar: Some(scalar),
            length: entry.length,
            category: entry.category,
            element_oid: match scalar {
                Scalar::Name => Scalar::Char.entry().oid,
                _ => Type::from(scalar).element().map_or(0, Type::oid),
            },
            array_oid: entry.array_oid,
            collation_oid: match scalar {
                Scalar::Name => C_COLLATION_OID,
                Scalar::Text | Scalar::Varchar | Scalar::Bpchar | Scalar::NodeTree => DEFAULT_COLLATION_OID,
                _ => 0,
            },
            alignment: if scalar == Scalar::Uuid { "c" } else { alignment(entry.length) },
            routine_prefix: format!("{}{}", entry.name, if has_separator { "_" } else { "" }),
        }
    }

    fn pseudo((oid, name, length): (u32, &str, i16)) -> Self {
        Self {
            oid,
            name: name.to_owned(),
            standard_name: if oid == ANY_OID { "\"any\"" } else { name }.to_owned(),
            scalar: None,
            length,
            category: Category::Pseudo,
            element_oid: 0,
            array_oid: if oid == RECORD_OID { RECORD_ARRAY_OID } else { 0 },
            collation_oid: 0,
            alignment: if length == -1 { "d" } else { alignment(length) },
            routine_prefix: format!("{name}_"),
        }
    }

    fn array(&self) -> Self {
        Self {
            oid: self.array_oid,
            name: format!("_{}", self.name),
            standard_name: format!("{}[]", self.standard_name),
            scalar: None,
            length: -1,
            category: if self.category == Category::Pseudo { Category::Pseudo } else { Category::Array },
            element_oid: self.oid,
            array_oid: 0,
            collation_oid: self.collation_oid,
            alignment: if self.alignment == "d" { "d" } else { "i" },
            routine_prefix: "array_".to_owned(),
        }
    }

    pub(crate) fn is_array(&self) -> bool {
        self.scalar.is_none() && self.element_oid != 0
    }

    /// Returns whether the input functions also receive a type and a modifier.
    pub(crate) fn has_input_arguments(&self) -> bool {
        let has_modifier = self.scalar.is_some_and(|scalar| decode_modifier(scalar, HEADER_BYTES).is_some());
        has_modifier || self.is_array() || self.oid == RECORD_OID
    }

    pub(crate) fn is_passed_by_value(&self) -> bool {
        matches!(self.length, 1 | 2 | 4 | 8)
    }

    /// Returns the letter in `typstorage`.
    pub(crate) fn storage(&self) -> &'static str {
        match self.scalar {
            Some(Scalar::Numeric) => "m",
            Some(Scalar::Int2Vector | Scalar::OidVector) => "p",
            _ if self.length == -1 => "x",
            _ => "p",
        }
    }

    /// Returns the name as `format_type` does. A `modifier` of -1 states that there is none, rather than an unknown one.
    pub(crate) fn format(&self, modifier: Option<i32>) -> String {
        if let Some(element) = Self::with_oid(self.element_oid).filter(|_| self.is_array()) {
            return format!("{}[]", element.format(modifier));
        }
        let name = &self.standard_name;
        match modifier.and_then(|modifier| decode_modifier(self.scalar?, modifier)) {
            Some(Modifier::Length(length)) => format!("{name}({length})"),
            Some(Modifier::Decimal(precision, scale)) => format!("{name}({precision},{scale})"),
            Some(Modifier::Precision(digits)) => match name.split_once(' ') {
                Some((first_word, zone)) => format!("{first_word}({digits}) {zone}"),
                None => format!("{name}({digits})"),
            },
            // `character` alone would mean `character(1)`.
            None if modifier.is_some() && self.scalar == Some(Scalar::Bpchar) => self.name.clone(),
            None => name.clone(),
        }
    }

    /// Returns the type that SQL calls `text`. The arguments of the type are ignored.
    pub(crate) fn named(text: &str) -> Result<&'static Self> {
        let lower_case = text.trim().to_ascii_lowercase();
        let (element, is_array) = match lower_case.split_once('[') {
            Some((element, bounds)) if bounds.ends_with(']') => (element, true),
            _ => lower_case.strip_suffix(" array").map_or((&*lower_case, false), |element| (element, true)),
        };
        let (start, rest) = element.split_once('(').unwrap_or((element, ")"));
        let Some((arguments, end)) = rest.split_once(')').filter(|_| !start.is_empty()) else {
            return Err(SqlState::SYNTAX_ERROR.error(format!("invalid type name \"{text}\"")));
        };
        let words = start.split_whitespace().chain(end.split_whitespace()).collect::<Vec<_>>().join(" ");
        let is_real = words == "float" && arguments.trim().parse().is_ok_and(|bits: u8| bits <= 24);
        let found = Self::with_plain_name(if is_real { "real" } else { &words });
        found
            .and_then(|found| if is_array && !found.is_array() { Self::with_oid(found.array_oid) } else { Some(found) })
            .ok_or_else(|| SqlState::UNDEFINED_OBJECT.error(format!("type \"{}\" does not exist", text.trim())))
    }

    fn with_plain_name(words: &str) -> Option<&'static Self> {
        if let Some((_, scalar)) = ALIASES.iter().find(|(alias, _)| *alias == words) {
            return Self::with_oid(scalar.entry().oid);
        }
        let unquoted = words.replace('"', "");
        let name = unquoted.strip_prefix("pg_catalog.").unwrap_or(&unquoted);
        Self::all().find(|description| description.name == name || description.standard_name == words)
    }
}

fn alignment(length: i16) -> &'static str {
    match length {
        -2 | 1 | 64 => "c",
        2 | 6 => "s",
        8.. => "d",
        _ => "i",
    }
}

/// Reverses [`Modifier::encode`].
pub(crate) fn decode_modifier(scalar: Scalar, modifier: i32) -> Option<Modifier> {
    let payload = u32::try_from(modifier.saturating_sub(HEADER_BYTES)).ok();
    match scalar {
        Scalar::Varchar | Scalar::Bpchar => payload.map(Modifier::Length),
        // The scale is a signed number of 11 bits.
        Scalar::Numeric => payload.map(|bits| Modifier::Decimal((bits >> 16) as u16, ((bits << 5) as i16) >> 5)),
        Scalar::Time | Scalar::TimeTz | Scalar::Timestamp | Scalar::TimestampTz | Scalar::Interval => {
            u8::try_from(modifier & 0xffff).ok().map(Modifier::Precision)
        }
        _ => None,
    }
}

/// Returns the id of the declared type of a parameter or a result.
pub(crate) fn parameter_oid(parameter: Param) -> u32 {
    match parameter {
        Param::Scalar(scalar) => scalar.entry().oid,
        Param::Array(element) => element.entry().array_oid,
        Param::Any => ANY_OID,
        Param::Record => RECORD_OID,
        Param::AnyElement => ANY_ELEMENT_OID,
        Param::AnyArray => ANY_ARRAY_OID,
        Param::AnyNonArray => ANY_NON_ARRAY_OID,
        Param::AnyCompatible => ANY_COMPATIBLE_OID,
        Param::AnyCompatibleArray => ANY_COMPATIBLE_ARRAY_OID,
    }
}

/// Returns the standard name of the type with an id.
pub(crate) fn type_name(oid: u32) -> &'static str {
    TypeDescription::with_oid(oid).map_or("???", |description| &description.standard_name)
}

/// The sizes with which the information schema describes a type.
#[derive(Default)]
pub(crate) struct Limits {
    pub(crate) characters: Option<i64>,
    pub(crate) octets: Option<i64>,
    pub(crate) precision: Option<i64>,
    pub(crate) radix: Option<i64>,
    pub(crate) scale: Option<i64>,
    pub(crate) fractional_digits: Option<i64>,
}

impl Limits {
    pub(crate) fn of(data_type: &Type, modifier: Option<Modifier>) -> Self {
        const CHARACTER_BYTES_MAX: i64 = 4;
        const STRING_BYTES_MAX: i64 = 1 << 30;
        let none = Self::default;
        let binary = |bits, scale| Self { precision: Some(bits), radix: Some(2), scale, ..none() };
        let Some(scalar) = data_type.scalar() else { return none() };
        match (scalar, modifier) {
            (Scalar::Int2 | Scalar::Int4 | Scalar::Int8, _) => binary(8 * i64::from(scalar.entry().length), Some(0)),
            (Scalar::Float4, _) => binary(f32::MANTISSA_DIGITS.into(), None),
            (Scalar::Float8, _) => binary(f64::MANTISSA_DIGITS.into(), None),
            (_, Some(Modifier::Decimal(precision, scale))) => {
                Self { precision: Some(precision.into()), radix: Some(10), scale: Some(scale.into()), ..none() }
            }
            (Scalar::Numeric, _) => Self { radix: Some(10), ..none() },
            (_, Some(Modifier::Length(length))) => Self {
                characters: Some(length.into()),
                octets: Some(CHARACTER_BYTES_MAX * i64::from(length)),
                ..none()
            },
            (Scalar::Text | Scalar::Varchar | Scalar::Bpchar, _) => Self { octets: Some(STRING_BYTES_MAX), ..none() },
            (_, Some(Modifier::Precision(digits))) => Self { fractional_digits: Some(digits.into()), ..none() },
            (Scalar::Date, _) => Self { fractional_digits: Some(0), ..none() },
            _ if (Scalar::Time..=Scalar::Interval).contains(&scalar) => Self { fractional_digits: Some(6), ..none() },
            _ => none(),
        }
    }
}
