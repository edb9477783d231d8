//! The properties of a MySQL column that are needed to interpret its values in the binlog.

use weir_database_client::ColumnDescription;
use weir_types::{Code, Error, Result};

/// A class of column types. Widening a column within its class changes none of its values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ColumnClass {
    /// A signed integer.
    Signed,
    /// An unsigned integer.
    Unsigned,
    /// `FLOAT`.
    Float,
    /// `DOUBLE`.
    Double,
    /// `DECIMAL`, with its scale.
    Decimal(u8),
    /// `BIT`, with its length in bytes.
    Bit(u8),
    /// `YEAR`.
    Year,
    /// `DATE`.
    Date,
    /// `TIME`, with its precision.
    Time(u8),
    /// `DATETIME`, with its precision.
    DateTime(u8),
    /// `TIMESTAMP`, with its precision.
    Timestamp(u8),
    /// A string, with its character set unless that is a subset of UTF-8.
    Text(Option<String>),
    /// Bytes, with the length to which `BINARY` pads them, or 0.
    Bytes(u8),
    /// `ENUM`, with its labels.
    Enum(Vec<String>),
    /// `SET`, with its labels.
    Set(Vec<String>),
    /// MySQL's binary `JSON`.
    Json,
}

impl ColumnClass {
    /// Classifies a column.
    ///
    /// # Errors
    /// `UNSUPPORTED` if its values cannot be read from the binlog.
    pub fn of(column: &ColumnDescription) -> Result<Self> {
        let full_name = column.type_name.as_str();
        let unsupported = || {
            Error::new(Code::Unsupported, format!("mysql-cdc cannot read column {} of type {full_name}", column.name))
                .with_hint("Omit the column from the table's declaration.")
        };
        let mut words = full_name.split(['(', ',', ')', ' ']);
        let name = words.next().unwrap_or_default();
        let mut argument = || words.next().and_then(|word| word.parse::<u8>().ok()).unwrap_or(0);
        let length = argument();
        let scale = argument();
        let character_set = column.character_set.as_deref().unwrap_or("binary");
        Ok(match name {
            "enum" | "set" if full_name.contains('?') && character_set == "utf8mb4" => {
                return Err(
                    unsupported().with_detail("The server reports four-byte characters of labels as question marks.")
                );
            }
            "enum" => Self::Enum(labels(full_name)),
            "set" => Self::Set(labels(full_name)),
            // MariaDB marks compressed columns and obsolete temporal formats with a comment.
            _ if full_name.contains("/*") => return Err(unsupported()),
            "tinyint" | "smallint" | "mediumint" | "int" | "bigint" => {
                if full_name.contains("unsigned") {
                    Self::Unsigned
                } else {
                    Self::Signed
                }
            }
            "float" => Self::Float,
            "double" => Self::Double,
            "decimal" => Self::Decimal(scale),
            "bit" => Self::Bit(length.div_ceil(8)),
            "year" => Self::Year,
            "date" => Self::Date,
            "time" => Self::Time(length),
            "datetime" => Self::DateTime(length),
            "timestamp" => Self::Timestamp(length),
            "char" | "varchar" | "tinytext" | "text" | "mediumtext" | "longtext" => match character_set {
                "utf8" | "utf8mb3" | "utf8mb4" | "ascii" => Self::Text(None),
                other => Self::Text(Some(other.to_owned())),
            },
            "binary" => Self::Bytes(length),
            "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" | "vector" | "geometry" | "point"
            | "linestring" | "polygon" | "multipoint" | "multilinestring" | "multipolygon" | "geomcollection"
            | "geometrycollection" => Self::Bytes(0),
            "json" => Self::Json,
            _ => return Err(unsupported()),
        })
    }

    /// Returns the labels of an `ENUM` or a `SET`.
    pub fn labels(&self) -> &[String] {
        match self {
            Self::Enum(labels) | Self::Set(labels) => labels,
            _ => &[],
        }
    }

    /// Describes the class without its labels. Savepoints contain hashes of this text, so it must not change.
    pub fn signature(&self) -> String {
        let (name, parameter) = match self {
            Self::Signed => ("signed", 0),
            Self::Unsigned => ("unsigned", 0),
            Self::Float => ("float", 0),
            Self::Double => ("double", 0),
            Self::Decimal(scale) => ("decimal", *scale),
            Self::Bit(length) => ("bit", *length),
            Self::Year => ("year", 0),
            Self::Date => ("date", 0),
            Self::Time(precision) => ("time", *precision),
            Self::DateTime(precision) => ("datetime", *precision),
            Self::Timestamp(precision) => ("timestamp", *precision),
            Self::Text(character_set) => (character_set.as_deref().unwrap_or("utf8"), 0),
            Self::Bytes(length) => ("bytes", *length),
            Self::Enum(_) => ("enum", 0),
            Self::Set(_) => ("set", 0),
            Self::Json => ("json", 0),
        };
        format!("{name} {parameter}")
    }
}

/// Extracts the labels from a type such as `enum('a','it''s')`.
fn labels(type_name: &str) -> Vec<String> {
    let mut labels = Vec::new();
    let mut characters = type_name.chars().peekable();
    while characters.any(|character| character == '\'') {
        let mut label = String::new();
        while let Some(character) = characters.next() {
            label.push(match character {
                '\'' if characters.next_if_eq(&'\'').is_none() => break,
                '\\' => match characters.next() {
                    Some('n') => '\n',
                    Some('r') => '\r',
                    Some('0') => '\0',
                    other => other.unwrap_or('\\'),
                },
                other => other,
            });
        }
        labels.push(label);
    }
    labels
}
