//! The columns, types and keys of a table, as its database reports them.

use arrow::datatypes::{DataType, Field, FieldRef, TimeUnit};
use weir_types::{Error, Result};

use crate::{Dialect, TableName};

/// The scale that is proposed for a PostgreSQL `numeric` without one.
const UNCONSTRAINED_SCALE: u32 = 18;

/// A table or view in a database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableDescription {
    /// The qualified name.
    pub name: TableName,
    /// The columns, in the table's order.
    pub columns: Vec<ColumnDescription>,
    /// The columns of the primary key, in the key's order.
    pub primary_key: Vec<String>,
    /// The unique keys on which an upsert can detect a conflict, including the primary key.
    pub unique_keys: Vec<Vec<String>>,
    /// The columns by which a copy of the table finds the rows that the log changes, or none if there are no such columns.
    pub replication_key: Vec<String>,
    /// Whether the log has whole old rows, and the table can be read in a stable order without a key.
    pub is_replicable_without_key: bool,
    /// The number of rows according to the database's statistics.
    pub estimated_rows: Option<u64>,
    /// Whether this is a view, whose keys and defaults are unknown.
    pub is_view: bool,
    /// The OID of a PostgreSQL table, which a rename keeps.
    pub oid: Option<u32>,
}

/// A column of a table in a database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColumnDescription {
    /// The kind of database.
    pub dialect: Dialect,
    /// The exact name.
    pub name: String,
    /// The type in the database's syntax. A PostgreSQL domain is replaced by its base type.
    pub type_name: String,
    /// The kind of values.
    pub value_type: ValueType,
    /// Whether the column accepts NULL.
    pub is_nullable: bool,
    /// Whether the database supplies a value if an INSERT omits the column.
    pub has_default: bool,
    /// Whether the column is computed from other columns.
    pub is_generated: bool,
    /// Whether MySQL replaces NULL with the next number.
    pub is_auto_increment: bool,
    /// The OID of the PostgreSQL type, or 0.
    pub type_oid: u32,
    /// The MySQL character set.
    pub character_set: Option<String>,
    /// The collation in SQL syntax. For PostgreSQL it is `None` if it is the default of the type.
    pub collation: Option<String>,
    /// The zone in which points in time and local timestamps are converted to each other. `None` stands for UTC.
    pub time_zone: Option<String>,
}

/// The kinds of database values that are converted differently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueType {
    /// A truth value.
    Boolean,
    /// An integer that needs this many bits, including a sign bit.
    Integer(u32),
    /// A 32-bit floating-point number.
    Float,
    /// A 64-bit floating-point number.
    Double,
    /// An exact number, with its precision and scale if they are fixed.
    Decimal(Option<(u32, u32)>),
    /// A character string.
    Text,
    /// A binary string.
    Bytes,
    /// A MySQL bit field of this width.
    Bit(u32),
    /// A date.
    Date,
    /// A time of day with this many fractional digits.
    Time(u32),
    /// A date and time without a time zone, with this many fractional digits.
    Timestamp(u32),
    /// A point in time with this many fractional digits.
    Instant(u32),
    /// A PostgreSQL array.
    Array(Box<ValueType>),
    /// Any other type, which is exchanged in its text form.
    Other,
}

impl TableDescription {
    /// Returns the column with this name. Letter case is ignored if no name matches exactly.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if there is no such column.
    pub fn column(&self, name: &str) -> Result<&ColumnDescription> {
        let exact = self.columns.iter().find(|column| column.name == name);
        exact.or_else(|| self.columns.iter().find(|column| column.name.eq_ignore_ascii_case(name))).ok_or_else(|| {
            let names: Vec<&str> = self.columns.iter().map(|column| column.name.as_str()).collect();
            Error::invalid(format!("database table {} has no column {name}", self.name))
                .with_hint(format!("Its columns are {}.", names.join(", ")))
        })
    }

    /// Returns the first unique key in which no column can be NULL, or no columns.
    pub(crate) fn required_unique_key(&self) -> Vec<String> {
        let is_required = |name: &String| self.column(name).is_ok_and(|column| !column.is_nullable);
        self.unique_keys.iter().find(|key| key.iter().all(is_required)).cloned().unwrap_or_default()
    }

    /// Returns the [warnings](ColumnDescription::rounding_warning) about the declared columns that this table has.
    pub fn rounding_warnings<'f>(&self, declared: impl IntoIterator<Item = &'f FieldRef>) -> Vec<String> {
        declared.into_iter().filter_map(|field| self.column(field.name()).ok()?.rounding_warning(field)).collect()
    }
}

impl ColumnDescription {
    /// Describes a nullable column without a default, from the name of its type.
    pub fn new(dialect: Dialect, name: &str, type_name: &str) -> Self {
        Self {
            dialect,
            name: name.to_owned(),
            type_name: type_name.to_owned(),
            value_type: match dialect {
                Dialect::Postgres => postgres_type(type_name),
                Dialect::MySql => mysql_type(type_name),
            },
            is_nullable: true,
            has_default: false,
            is_generated: false,
            is_auto_increment: false,
            type_oid: 0,
            character_set: None,
            collation: None,
            time_zone: None,
        }
    }

    /// Returns the type with which a script should declare the column.
    pub fn sql_type(&self) -> String {
        self.value_type.sql_type()
    }

    /// Returns the greatest length of a string or binary column, if it has one.
    pub fn length(&self) -> Option<u64> {
        let is_string = matches!(self.value_type, ValueType::Text | ValueType::Bytes);
        let (_, modifier) = self.type_name.split_once('(').filter(|_| is_string)?;
        modifier.split(')').next()?.parse().ok()
    }

    /// Returns the expression with which a query reads the exact value.
    pub fn select_expression(&self) -> String {
        let name = self.dialect.quote(&self.name);
        // MySQL prints only six digits of a FLOAT, and rounds a DOUBLE that has a scale.
        if self.dialect == Dialect::MySql && matches!(self.value_type, ValueType::Float | ValueType::Double) {
            format!("({name} * 1E0)")
        } else {
            name
        }
    }

    /// Returns a warning if reading the column with the declared type can round its numbers.
    pub fn rounding_warning(&self, declared: &Field) -> Option<String> {
        let remedy = match &self.value_type {
            ValueType::Decimal(None) => format!("{}, or as STRING if it needs more digits", self.sql_type()),
            _ => self.sql_type(),
        };
        let name = declared.name();
        let type_name = &self.type_name;
        let rounding = self.value_type.rounding(declared.data_type())?;
        Some(format!(
            "column {name} is {type_name} in the database, but its declared type {rounding}; declare it as {remedy}"
        ))
    }

    pub(crate) fn mismatch(&self, declared: &Field) -> Error {
        Error::invalid(format!(
            "the declared type of column {} does not match its type {} in the database",
            declared.name(),
            self.type_name
        ))
        .with_hint(format!("Declare it as {}.", self.sql_type()))
    }
}

impl ValueType {
    /// Returns whether the values are numbers.
    pub fn is_number(&self) -> bool {
        matches!(self, Self::Integer(_) | Self::Float | Self::Double | Self::Decimal(_))
    }

    /// Returns whether the values are dates or timestamps.
    pub fn has_date(&self) -> bool {
        matches!(self, Self::Date | Self::Timestamp(_) | Self::Instant(_))
    }

    /// Returns whether one of this type and the declared type is a point in time, and the other is a local time.
    pub fn depends_on_time_zone(&self, declared: &DataType) -> bool {
        self.has_date()
            && matches!(declared, DataType::Date32 | DataType::Timestamp(..))
            && matches!(self, Self::Instant(_)) != matches!(declared, DataType::Timestamp(_, Some(_)))
    }

    /// Returns whether a column of this type may round a value of the declared type, instead of keeping or rejecting it.
    pub fn may_round(&self, declared: &DataType) -> bool {
        match (self, declared) {
            (_, DataType::List(item)) => self.may_round(item.data_type()),
            (Self::Array(element), _) => element.may_round(declared),
            (Self::Decimal(Some((_, scale))), DataType::Decimal128(_, digits)) => {
                i64::from(*digits) > i64::from(*scale)
            }
            (Self::Integer(_) | Self::Decimal(Some(_)), _) => !declared.is_integer() && *declared != DataType::Boolean,
            (Self::Float, _) => *declared != DataType::Float32,
            (Self::Date, _) => *declared != DataType::Date32,
            (Self::Time(digits) | Self::Timestamp(digits) | Self::Instant(digits), _) => match declared {
                DataType::Timestamp(TimeUnit::Second, _) | DataType::Time32(TimeUnit::Second) => false,
                DataType::Timestamp(TimeUnit::Millisecond, _) | DataType::Time32(_) => *digits < 3,
                _ => *digits < 6,
            },
            _ => false,
        }
    }

    /// Describes how the declared type rounds numbers of this type, if it keeps fewer digits than [`Self::sql_type`].
    fn rounding(&self, declared: &DataType) -> Option<String> {
        let scale = match (self, declared) {
            (_, DataType::List(item)) => return self.rounding(item.data_type()),
            (Self::Array(element), _) => return element.rounding(declared),
            (Self::Double | Self::Decimal(_), DataType::Float32) => {
                return Some("keeps only about 7 digits".to_owned());
            }
            (Self::Decimal(Some((_, scale))), _) => *scale,
            (Self::Decimal(None) | Self::Float | Self::Double, _) => UNCONSTRAINED_SCALE,
            _ => return None,
        };
        match *declared {
            DataType::Decimal128(_, kept) if i64::from(kept) >= i64::from(scale) => None,
            DataType::Decimal128(_, 0) => Some("rounds its values to integers".to_owned()),
            DataType::Decimal128(_, kept) => Some(format!("rounds its values to a scale of {kept}")),
            _ => None,
        }
    }

    /// Returns whether values can be read into a column of the declared type.
    pub(crate) fn converts_to(&self, declared: &DataType) -> bool {
        match declared {
            DataType::Utf8 => true,
            DataType::Binary => matches!(self, Self::Bytes | Self::Bit(_) | Self::Text | Self::Other),
            DataType::Boolean => matches!(self, Self::Boolean | Self::Integer(_) | Self::Bit(_)),
            DataType::Int8 | DataType::Int16 | DataType::Int32 | DataType::Int64 => {
                matches!(self, Self::Integer(_) | Self::Decimal(_) | Self::Bit(_))
            }
            DataType::Float32 | DataType::Float64 | DataType::Decimal128(..) => self.is_number(),
            DataType::Date32 | DataType::Timestamp(..) => self.has_date(),
            DataType::Time32(_) | DataType::Time64(_) => matches!(self, Self::Time(_)),
            // The type of a PostgreSQL array does not specify its dimensions.
            DataType::List(item) => {
                matches!(self, Self::Array(element) if element.converts_to(item.data_type()) || self.converts_to(item.data_type()))
            }
            _ => false,
        }
    }

    fn sql_type(&self) -> String {
        match self {
            Self::Boolean | Self::Bit(1) => "BOOLEAN".to_owned(),
            Self::Integer(..=8) => "TINYINT".to_owned(),
            Self::Integer(9..=16) => "SMALLINT".to_owned(),
            Self::Integer(17..=32) => "INT".to_owned(),
            Self::Integer(33..=64) => "BIGINT".to_owned(),
            Self::Integer(_) => "DECIMAL(20, 0)".to_owned(),
            Self::Float => "FLOAT".to_owned(),
            Self::Double => "DOUBLE".to_owned(),
            Self::Decimal(None) => format!("DECIMAL(38, {UNCONSTRAINED_SCALE})"),
            Self::Decimal(Some((precision @ ..=38, scale))) if scale <= precision => {
                format!("DECIMAL({precision}, {scale})")
            }
            Self::Decimal(_) | Self::Text | Self::Other => "STRING".to_owned(),
            Self::Bytes | Self::Bit(_) => "BYTES".to_owned(),
            Self::Date => "DATE".to_owned(),
            Self::Time(digits) => format!("TIME({digits})"),
            Self::Timestamp(digits) => format!("TIMESTAMP({digits})"),
            Self::Instant(digits) => format!("TIMESTAMP_LTZ({digits})"),
            Self::Array(element) => format!("ARRAY<{}>", element.sql_type()),
        }
    }
}

/// Separates a type from the numbers in its parentheses.
fn split_modifiers(type_name: &str) -> (String, Vec<u32>) {
    let (before, rest) = type_name.split_once('(').unwrap_or((type_name, ""));
    let (modifiers, after) = rest.rsplit_once(')').unwrap_or_default();
    (format!("{before}{after}"), modifiers.split(',').filter_map(|number| number.trim().parse().ok()).collect())
}

fn postgres_type(type_name: &str) -> ValueType {
    if let Some(element) = type_name.strip_suffix("[]") {
        // The elements of this type are not separated by commas.
        return if element == "box" { ValueType::Other } else { ValueType::Array(Box::new(postgres_type(element))) };
    }
    let (name, modifiers) = split_modifiers(type_name);
    let first = modifiers.first().copied();
    match name.as_str() {
        "boolean" => ValueType::Boolean,
        "smallint" => ValueType::Integer(16),
        "integer" => ValueType::Integer(32),
        "bigint" => ValueType::Integer(64),
        "oid" => ValueType::Integer(33),
        "real" => ValueType::Float,
        "double precision" => ValueType::Double,
        "numeric" => ValueType::Decimal(first.zip(modifiers.get(1).copied())),
        "text" | "character varying" | "character" | "bpchar" | "name" | "citext" => ValueType::Text,
        "bytea" => ValueType::Bytes,
        "date" => ValueType::Date,
        "time without time zone" => ValueType::Time(first.unwrap_or(6)),
        "timestamp without time zone" => ValueType::Timestamp(first.unwrap_or(6)),
        "timestamp with time zone" => ValueType::Instant(first.unwrap_or(6)),
        _ => ValueType::Other,
    }
}

fn mysql_type(type_name: &str) -> ValueType {
    let (name, modifiers) = split_modifiers(&type_name.to_ascii_lowercase());
    let first = modifiers.first().copied();
    let integer = |bits| ValueType::Integer(bits + u32::from(name.contains("unsigned")));
    match name.split(' ').next().unwrap_or_default() {
        "tinyint" => integer(8),
        "smallint" => integer(16),
        "mediumint" | "year" => integer(24),
        "int" => integer(32),
        "bigint" => integer(64),
        "float" => ValueType::Float,
        "double" => ValueType::Double,
        "decimal" => ValueType::Decimal(first.zip(modifiers.get(1).copied())),
        "char" | "varchar" | "tinytext" | "text" | "mediumtext" | "longtext" => ValueType::Text,
        "binary" | "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" | "vector" | "geometry" | "point"
        | "linestring" | "polygon" | "multipoint" | "multilinestring" | "multipolygon" | "geomcollection"
        | "geometrycollection" => ValueType::Bytes,
        "bit" => ValueType::Bit(first.unwrap_or(1)),
        "date" => ValueType::Date,
        "time" => ValueType::Time(first.unwrap_or(0)),
        "datetime" => ValueType::Timestamp(first.unwrap_or(0)),
        "timestamp" => ValueType::Instant(first.unwrap_or(0)),
        _ => ValueType::Other,
    }
}

pub(crate) fn table_not_found(table: &TableName) -> Error {
    Error::not_found(format!("table {table} does not exist in the database"))
        .with_hint("Check the name and the user's privileges, or create the table in the database.")
}
