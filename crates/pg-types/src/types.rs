//! The types of values, and their modifiers.

use std::fmt;
use std::sync::Arc;

/// A type that has a fixed entry in `pg_type`, and is not an array.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(missing_docs, reason = "the variants have the names of PostgreSQL's types")]
pub enum Scalar {
    Unknown,
    Void,
    Bool,
    Bytea,
    Char,
    Name,
    Int2,
    Int4,
    Int8,
    Float4,
    Float8,
    Numeric,
    Text,
    Varchar,
    Bpchar,
    Uuid,
    Json,
    Jsonb,
    JsonPath,
    Date,
    Time,
    TimeTz,
    Timestamp,
    TimestampTz,
    Interval,
    Oid,
    Xid,
    Tid,
    RegClass,
    RegType,
    RegProc,
    RegProcedure,
    RegOper,
    RegOperator,
    RegNamespace,
    RegRole,
    Int2Vector,
    OidVector,
    AclItem,
    NodeTree,
}

/// A group of types among which implicit casts choose. The value is the letter in `pg_type.typcategory`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
#[expect(missing_docs, reason = "the variants have the names of PostgreSQL's categories")]
pub enum Category {
    Array = b'A',
    Boolean = b'B',
    DateTime = b'D',
    Numeric = b'N',
    Pseudo = b'P',
    String = b'S',
    Timespan = b'T',
    User = b'U',
    Unknown = b'X',
    Internal = b'Z',
}

/// The row of a scalar type in `pg_type`.
#[derive(Debug)]
pub struct TypeEntry {
    /// The type.
    pub scalar: Scalar,
    /// The id of the type.
    pub oid: u32,
    /// The id of its array type, or 0 if it has none.
    pub array_oid: u32,
    /// The internal name, such as `int4`.
    pub name: &'static str,
    /// The name that `format_type` returns, such as `integer`.
    pub standard_name: &'static str,
    /// The size of a value, which is negative if it varies.
    pub length: i16,
    /// The category.
    pub category: Category,
}

const fn entry(scalar: Scalar, oids: [u32; 2], names: [&'static str; 2], length: i16, category: Category) -> TypeEntry {
    TypeEntry { scalar, oid: oids[0], array_oid: oids[1], name: names[0], standard_name: names[1], length, category }
}

/// The entries in the order of the variants of [`Scalar`].
static ENTRIES: &[TypeEntry] = &[
    entry(Scalar::Unknown, [705, 0], ["unknown", "unknown"], -2, Category::Unknown),
    entry(Scalar::Void, [2278, 0], ["void", "void"], 4, Category::Pseudo),
    entry(Scalar::Bool, [16, 1000], ["bool", "boolean"], 1, Category::Boolean),
    entry(Scalar::Bytea, [17, 1001], ["bytea", "bytea"], -1, Category::User),
    entry(Scalar::Char, [18, 1002], ["char", "\"char\""], 1, Category::Internal),
    entry(Scalar::Name, [19, 1003], ["name", "name"], 64, Category::String),
    entry(Scalar::Int2, [21, 1005], ["int2", "smallint"], 2, Category::Numeric),
    entry(Scalar::Int4, [23, 1007], ["int4", "integer"], 4, Category::Numeric),
    entry(Scalar::Int8, [20, 1016], ["int8", "bigint"], 8, Category::Numeric),
    entry(Scalar::Float4, [700, 1021], ["float4", "real"], 4, Category::Numeric),
    entry(Scalar::Float8, [701, 1022], ["float8", "double precision"], 8, Category::Numeric),
    entry(Scalar::Numeric, [1700, 1231], ["numeric", "numeric"], -1, Category::Numeric),
    entry(Scalar::Text, [25, 1009], ["text", "text"], -1, Category::String),
    entry(Scalar::Varchar, [1043, 1015], ["varchar", "character varying"], -1, Category::String),
    entry(Scalar::Bpchar, [1042, 1014], ["bpchar", "character"], -1, Category::String),
    entry(Scalar::Uuid, [2950, 2951], ["uuid", "uuid"], 16, Category::User),
    entry(Scalar::Json, [114, 199], ["json", "json"], -1, Category::User),
    entry(Scalar::Jsonb, [3802, 3807], ["jsonb", "jsonb"], -1, Category::User),
    entry(Scalar::JsonPath, [4072, 4073], ["jsonpath", "jsonpath"], -1, Category::User),
    entry(Scalar::Date, [1082, 1182], ["date", "date"], 4, Category::DateTime),
    entry(Scalar::Time, [1083, 1183], ["time", "time without time zone"], 8, Category::DateTime),
    entry(Scalar::TimeTz, [1266, 1270], ["timetz", "time with time zone"], 12, Category::DateTime),
    entry(Scalar::Timestamp, [1114, 1115], ["timestamp", "timestamp without time zone"], 8, Category::DateTime),
    entry(Scalar::TimestampTz, [1184, 1185], ["timestamptz", "timestamp with time zone"], 8, Category::DateTime),
    entry(Scalar::Interval, [1186, 1187], ["interval", "interval"], 16, Category::Timespan),
    entry(Scalar::Oid, [26, 1028], ["oid", "oid"], 4, Category::Numeric),
    entry(Scalar::Xid, [28, 1011], ["xid", "xid"], 4, Category::User),
    entry(Scalar::Tid, [27, 1010], ["tid", "tid"], 6, Category::User),
    entry(Scalar::RegClass, [2205, 2210], ["regclass", "regclass"], 4, Category::Numeric),
    entry(Scalar::RegType, [2206, 2211], ["regtype", "regtype"], 4, Category::Numeric),
    entry(Scalar::RegProc, [24, 1008], ["regproc", "regproc"], 4, Category::Numeric),
    entry(Scalar::RegProcedure, [2202, 2207], ["regprocedure", "regprocedure"], 4, Category::Numeric),
    entry(Scalar::RegOper, [2203, 2208], ["regoper", "regoper"], 4, Category::Numeric),
    entry(Scalar::RegOperator, [2204, 2209], ["regoperator", "regoperator"], 4, Category::Numeric),
    entry(Scalar::RegNamespace, [4089, 4090], ["regnamespace", "regnamespace"], 4, Category::Numeric),
    entry(Scalar::RegRole, [4096, 4097], ["regrole", "regrole"], 4, Category::Numeric),
    entry(Scalar::Int2Vector, [22, 1006], ["int2vector", "int2vector"], -1, Category::Array),
    entry(Scalar::OidVector, [30, 1013], ["oidvector", "oidvector"], -1, Category::Array),
    entry(Scalar::AclItem, [1033, 1034], ["aclitem", "aclitem"], 16, Category::User),
    entry(Scalar::NodeTree, [194, 0], ["pg_node_tree", "pg_node_tree"], -1, Category::Internal),
];

const RECORD_OID: u32 = 2249;
const RECORD_ARRAY_OID: u32 = 2287;

impl Scalar {
    /// Returns all scalar types.
    pub fn all() -> impl Iterator<Item = Self> {
        ENTRIES.iter().map(|entry| entry.scalar)
    }

    /// Returns the type with an internal or a standard name.
    pub fn named(name: &str) -> Option<Self> {
        Self::all().find(|scalar| [scalar.entry().name, scalar.entry().standard_name].contains(&name))
    }

    /// Returns the type's row in `pg_type`.
    pub fn entry(self) -> &'static TypeEntry {
        &ENTRIES[self as usize]
    }

    /// Returns whether implicit casts prefer this type within its category.
    pub fn is_preferred(self) -> bool {
        matches!(self, Self::Bool | Self::Text | Self::Float8 | Self::Oid | Self::TimestampTz | Self::Interval)
    }

    /// Returns whether this is an alias of `oid` whose values are written as the names of objects.
    pub fn is_object_name(self) -> bool {
        (Self::RegClass..=Self::RegRole).contains(&self)
    }
}

/// A field of a record.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Field {
    /// The name. The fields of a row constructor are named `f1`, `f2` and so on.
    pub name: Arc<str>,
    /// The type.
    pub data_type: Type,
}

/// The type of a value.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Type {
    /// A type without parts.
    Scalar(Scalar),
    /// An array with any number of dimensions. The elements are arrays only in the nested arrays of Weir's tables.
    Array(Arc<Type>),
    /// A row constructor, a whole row of a table, or a `ROW` column of Weir.
    Record(Arc<[Field]>),
    /// A `MAP` or `MULTISET` column of Weir, with the types of its keys and values. PostgreSQL has no such type.
    Map(Arc<Type>, Arc<Type>),
}

#[expect(missing_docs, reason = "the constants abbreviate scalar types")]
impl Type {
    pub const UNKNOWN: Self = Self::Scalar(Scalar::Unknown);
    pub const BOOL: Self = Self::Scalar(Scalar::Bool);
    pub const BYTEA: Self = Self::Scalar(Scalar::Bytea);
    pub const NAME: Self = Self::Scalar(Scalar::Name);
    pub const INT2: Self = Self::Scalar(Scalar::Int2);
    pub const INT4: Self = Self::Scalar(Scalar::Int4);
    pub const INT8: Self = Self::Scalar(Scalar::Int8);
    pub const FLOAT4: Self = Self::Scalar(Scalar::Float4);
    pub const FLOAT8: Self = Self::Scalar(Scalar::Float8);
    pub const NUMERIC: Self = Self::Scalar(Scalar::Numeric);
    pub const TEXT: Self = Self::Scalar(Scalar::Text);
    pub const JSON: Self = Self::Scalar(Scalar::Json);
    pub const JSONB: Self = Self::Scalar(Scalar::Jsonb);
    pub const DATE: Self = Self::Scalar(Scalar::Date);
    pub const TIME: Self = Self::Scalar(Scalar::Time);
    pub const TIMESTAMP: Self = Self::Scalar(Scalar::Timestamp);
    pub const TIMESTAMPTZ: Self = Self::Scalar(Scalar::TimestampTz);
    pub const INTERVAL: Self = Self::Scalar(Scalar::Interval);
    pub const OID: Self = Self::Scalar(Scalar::Oid);
}

impl Type {
    /// Returns the type of arrays of `element`.
    pub fn array(element: impl Into<Self>) -> Self {
        Self::Array(Arc::new(element.into()))
    }

    /// Returns the type of the records in a map with these types of keys and values.
    pub fn entry_of(key: &Self, value: &Self) -> Self {
        let field = |name: &str, data_type: &Self| Field { name: name.into(), data_type: data_type.clone() };
        Self::Record([field("key", key), field("value", value)].into())
    }

    /// Returns the type with an id. The fields of an anonymous record are unknown, so it is not found.
    pub fn with_oid(oid: u32) -> Option<Self> {
        let entry = ENTRIES.iter().find(|entry| oid != 0 && [entry.oid, entry.array_oid].contains(&oid))?;
        Some(if entry.oid == oid { entry.scalar.into() } else { Self::array(entry.scalar) })
    }

    /// Returns the type, if it is a scalar one.
    pub fn scalar(&self) -> Option<Scalar> {
        if let Self::Scalar(scalar) = self { Some(*scalar) } else { None }
    }

    /// Returns the type of the elements of an array, an `int2vector` or an `oidvector`.
    pub fn element(&self) -> Option<&Self> {
        match self {
            Self::Array(element) => Some(element),
            Self::Scalar(Scalar::Int2Vector) => Some(const { &Self::INT2 }),
            Self::Scalar(Scalar::OidVector) => Some(const { &Self::OID }),
            _ => None,
        }
    }

    /// Returns the id of the type. Maps and nested arrays count as `json`.
    pub fn oid(&self) -> u32 {
        match self {
            Self::Scalar(scalar) => scalar.entry().oid,
            Self::Record(_) => RECORD_OID,
            Self::Array(element) => match &**element {
                Self::Scalar(scalar) => scalar.entry().array_oid,
                Self::Record(_) => RECORD_ARRAY_OID,
                Self::Array(_) | Self::Map(..) => Self::JSON.oid(),
            },
            Self::Map(..) => Self::JSON.oid(),
        }
    }

    /// Returns the category of the type.
    pub fn category(&self) -> Category {
        match self {
            Self::Scalar(scalar) => scalar.entry().category,
            Self::Array(_) => Category::Array,
            Self::Record(_) => Category::Pseudo,
            Self::Map(..) => Category::User,
        }
    }

    /// Returns whether values can be compared, sorted and grouped.
    pub fn is_comparable(&self) -> bool {
        match self {
            Self::Scalar(scalar) => !matches!(scalar, Scalar::Json | Scalar::JsonPath | Scalar::Void),
            Self::Array(element) => element.is_comparable(),
            Self::Record(fields) => fields.iter().all(|field| field.data_type.is_comparable()),
            Self::Map(key, value) => key.is_comparable() && value.is_comparable(),
        }
    }
}

impl From<Scalar> for Type {
    fn from(scalar: Scalar) -> Self {
        Self::Scalar(scalar)
    }
}

impl fmt::Display for Type {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Scalar(scalar) => formatter.write_str(scalar.entry().standard_name),
            Self::Array(element) => write!(formatter, "{element}[]"),
            Self::Record(_) => formatter.write_str("record"),
            Self::Map(key, value) => write!(formatter, "map<{key}, {value}>"),
        }
    }
}

/// The arguments of a type, as in `numeric(10, 2)`. The modifier of an array applies to its elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Modifier {
    /// The number of characters of a `varchar` or a `character`.
    Length(u32),
    /// The precision and the scale of a `numeric`.
    Decimal(u16, i16),
    /// The fractional digits of the seconds of a time, a timestamp or an interval.
    Precision(u8),
}

impl Modifier {
    /// Returns the number that stands for a modifier in the protocol and in `pg_attribute.atttypmod`.
    pub fn encode(modifier: Option<Self>, data_type: &Type) -> i32 {
        const HEADER_BYTES: i32 = 4;
        const ALL_INTERVAL_FIELDS: i32 = 0x7fff << 16;
        match modifier {
            None => -1,
            Some(Self::Length(length)) => HEADER_BYTES.saturating_add_unsigned(length),
            Some(Self::Decimal(precision, scale)) => {
                (i32::from(precision) << 16 | i32::from(scale) & 0x7ff) + HEADER_BYTES
            }
            Some(Self::Precision(digits)) if *data_type.element().unwrap_or(data_type) == Type::INTERVAL => {
                ALL_INTERVAL_FIELDS | i32::from(digits)
            }
            Some(Self::Precision(digits)) => digits.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_type_is_found_by_its_oid_and_its_name() {
        for scalar in Scalar::all() {
            assert_eq!(scalar.entry().scalar, scalar);
            assert_eq!(Type::with_oid(scalar.entry().oid), Some(scalar.into()));
            assert_eq!(Scalar::named(scalar.entry().name), Some(scalar));
        }
    }
}
