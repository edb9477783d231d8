//! The PostgreSQL types under which clients see Arrow's.

use arrow::datatypes::DataType;

/// A type that is not an array.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scalar {
    Bool,
    Bytea,
    Int2,
    Int4,
    Int8,
    Oid,
    Float4,
    Float8,
    Numeric,
    Text,
    Varchar,
    Name,
    Bpchar,
    Uuid,
    Json,
    Date,
    Time,
    Timestamp,
    TimestampTz,
    Interval,
}

/// The row of a scalar type in `pg_type`.
#[derive(Debug)]
pub(crate) struct TypeEntry {
    pub(crate) scalar: Scalar,
    pub(crate) oid: u32,
    pub(crate) array_oid: u32,
    pub(crate) name: &'static str,
    /// The name that `format_type` returns.
    pub(crate) standard_name: &'static str,
    /// The size of a value, or -1 if it varies.
    pub(crate) length: i16,
    pub(crate) category: &'static str,
    /// The type to which the query engine casts values of this type.
    pub(crate) engine_name: &'static str,
}

const fn entry(
    scalar: Scalar,
    [oid, array_oid]: [u32; 2],
    [name, standard_name, engine_name]: [&'static str; 3],
    length: i16,
    category: &'static str,
) -> TypeEntry {
    TypeEntry { scalar, oid, array_oid, name, standard_name, length, category, engine_name }
}

/// All scalar types, in the order of the variants of [`Scalar`].
pub(crate) static SCALARS: [TypeEntry; 20] = [
    entry(Scalar::Bool, [16, 1000], ["bool", "boolean", "BOOLEAN"], 1, "B"),
    entry(Scalar::Bytea, [17, 1001], ["bytea", "bytea", "BYTEA"], -1, "U"),
    entry(Scalar::Int2, [21, 1005], ["int2", "smallint", "SMALLINT"], 2, "N"),
    entry(Scalar::Int4, [23, 1007], ["int4", "integer", "INT"], 4, "N"),
    entry(Scalar::Int8, [20, 1016], ["int8", "bigint", "BIGINT"], 8, "N"),
    entry(Scalar::Oid, [26, 1028], ["oid", "oid", "BIGINT"], 4, "N"),
    entry(Scalar::Float4, [700, 1021], ["float4", "real", "REAL"], 4, "N"),
    entry(Scalar::Float8, [701, 1022], ["float8", "double precision", "DOUBLE PRECISION"], 8, "N"),
    entry(Scalar::Numeric, [1700, 1231], ["numeric", "numeric", "DECIMAL(38, 10)"], -1, "N"),
    entry(Scalar::Text, [25, 1009], ["text", "text", "TEXT"], -1, "S"),
    entry(Scalar::Varchar, [1043, 1015], ["varchar", "character varying", "TEXT"], -1, "S"),
    entry(Scalar::Name, [19, 1003], ["name", "name", "TEXT"], 64, "S"),
    entry(Scalar::Bpchar, [1042, 1014], ["bpchar", "character", "TEXT"], -1, "S"),
    entry(Scalar::Uuid, [2950, 2951], ["uuid", "uuid", "TEXT"], 16, "U"),
    entry(Scalar::Json, [114, 199], ["json", "json", "TEXT"], -1, "U"),
    entry(Scalar::Date, [1082, 1182], ["date", "date", "DATE"], 4, "D"),
    entry(Scalar::Time, [1083, 1183], ["time", "time without time zone", "TIME"], 8, "D"),
    entry(Scalar::Timestamp, [1114, 1115], ["timestamp", "timestamp without time zone", "TIMESTAMP(6)"], 8, "D"),
    entry(Scalar::TimestampTz, [1184, 1185], ["timestamptz", "timestamp with time zone", "TIMESTAMPTZ(6)"], 8, "D"),
    entry(Scalar::Interval, [1186, 1187], ["interval", "interval", "INTERVAL"], 16, "T"),
];

impl Scalar {
    pub(crate) fn entry(self) -> &'static TypeEntry {
        &SCALARS[self as usize]
    }

    /// Returns whether the values are character strings.
    pub(crate) fn is_string(self) -> bool {
        self.entry().engine_name == "TEXT"
    }

    pub(crate) fn is_integer(self) -> bool {
        matches!(self, Self::Int2 | Self::Int4 | Self::Int8 | Self::Oid)
    }

    /// Returns the type of a value. Rows, maps and arrays are JSON.
    fn of(data_type: &DataType) -> Self {
        match data_type {
            DataType::Boolean => Self::Bool,
            DataType::Int8 | DataType::Int16 | DataType::UInt8 => Self::Int2,
            DataType::Int32 | DataType::UInt16 => Self::Int4,
            DataType::Int64 | DataType::UInt32 | DataType::UInt64 => Self::Int8,
            DataType::Float16 | DataType::Float32 => Self::Float4,
            DataType::Float64 => Self::Float8,
            DataType::Date32 | DataType::Date64 => Self::Date,
            DataType::Time32(_) | DataType::Time64(_) => Self::Time,
            DataType::Timestamp(_, None) => Self::Timestamp,
            DataType::Timestamp(_, Some(_)) => Self::TimestampTz,
            DataType::Interval(_) | DataType::Duration(_) => Self::Interval,
            DataType::Binary | DataType::LargeBinary | DataType::BinaryView | DataType::FixedSizeBinary(_) => {
                Self::Bytea
            }
            DataType::Dictionary(_, values) => Self::of(values),
            other if other.is_decimal() => Self::Numeric,
            other if other.is_nested() => Self::Json,
            _ => Self::Text,
        }
    }
}

/// A scalar type, or a one-dimensional array of one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PgType {
    pub(crate) scalar: Scalar,
    pub(crate) is_array: bool,
}

impl PgType {
    pub(crate) const TEXT: Self = Self { scalar: Scalar::Text, is_array: false };

    pub(crate) fn of(data_type: &DataType) -> Self {
        match data_type {
            DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _)
                if !item.data_type().is_nested() =>
            {
                Self { scalar: Scalar::of(item.data_type()), is_array: true }
            }
            other => Self { scalar: Scalar::of(other), is_array: false },
        }
    }

    pub(crate) fn with_oid(oid: u32) -> Option<Self> {
        let entry = SCALARS.iter().find(|entry| entry.oid == oid || entry.array_oid == oid)?;
        Some(Self { scalar: entry.scalar, is_array: entry.array_oid == oid })
    }

    /// Returns the type with a name such as `int4`, `pg_catalog.text[]` or `NUMERIC(10, 2)`.
    pub(crate) fn named(name: &str) -> Option<Self> {
        let name = name.to_lowercase().replace('"', "");
        let element = name.trim_start_matches("pg_catalog.").trim_end_matches("[]");
        let bare = match element.split_once('(').zip(element.split_once(')')) {
            Some(((before, _), (_, after))) => format!("{before}{after}"),
            None => element.to_owned(),
        };
        let scalar = match bare.as_str() {
            "int" => Scalar::Int4,
            "decimal" => Scalar::Numeric,
            "char" | "string" | "unknown" => Scalar::Text,
            "jsonb" => Scalar::Json,
            // The HTTP API casts its parameters to these types of Flink.
            "timestamp_ltz" => Scalar::TimestampTz,
            "bytes" => Scalar::Bytea,
            bare => SCALARS.iter().find(|entry| entry.name == bare || entry.standard_name == bare)?.scalar,
        };
        Some(Self { scalar, is_array: name.ends_with("[]") })
    }

    pub(crate) fn oid(self) -> u32 {
        if self.is_array { self.scalar.entry().array_oid } else { self.scalar.entry().oid }
    }

    pub(crate) fn length(self) -> i16 {
        if self.is_array { -1 } else { self.scalar.entry().length }
    }

    /// Returns the name with the type modifier, as in `numeric(10,2)[]`.
    pub(crate) fn format(self, modifier: i64) -> String {
        let name = self.scalar.entry().standard_name;
        let brackets = if self.is_array { "[]" } else { "" };
        match self.scalar {
            Scalar::Numeric if modifier >= 4 => {
                format!("{name}({},{}){brackets}", (modifier - 4) >> 16, (modifier - 4) & 0xffff)
            }
            _ => format!("{name}{brackets}"),
        }
    }
}

/// Returns PostgreSQL's type modifier, which is -1 for all types but decimals.
pub(crate) fn modifier(data_type: &DataType) -> i32 {
    match data_type {
        DataType::Decimal128(precision, scale) if *scale >= 0 => (i32::from(*precision) << 16 | i32::from(*scale)) + 4,
        DataType::List(item) if !item.data_type().is_nested() => modifier(item.data_type()),
        _ => -1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_type_is_found_by_its_oid_and_its_names() {
        for entry in &SCALARS {
            assert_eq!(entry.scalar.entry().oid, entry.oid);
            for is_array in [false, true] {
                let kind = PgType { scalar: entry.scalar, is_array };
                assert_eq!(PgType::with_oid(kind.oid()), Some(kind));
                assert_eq!(PgType::named(&kind.format(modifier(&DataType::Decimal128(10, 2)).into())), Some(kind));
            }
        }
        assert_eq!(PgType::named("TIMESTAMP(3) WITH TIME ZONE").map(|kind| kind.scalar), Some(Scalar::TimestampTz));
    }
}
