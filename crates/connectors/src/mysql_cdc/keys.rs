//! The keys that order an initial snapshot. Only the server compares key values, because only it knows the collations.

use std::cmp::Ordering;

use mysql_async::Value;
use weir_connector_control::mysql_cdc::column::ColumnClass;
use weir_connector_control::mysql_cdc::fingerprint;
use weir_connector_control::mysql_cdc::server::Connection;
use weir_connector_control::mysql_cdc::table::{CapturedColumn, TableSchema};
use weir_database_client::{Dialect, TableName};
use weir_types::{Code, Error, Result};

use super::rows::Row;
use super::unreadable;
use super::values::{ByteReader, big_endian, temporal_text};

/// The number of expressions that one query evaluates.
pub(super) const EXPRESSIONS_MAX: usize = 500;

/// A point in the initial snapshot, which copies the tables in the order of their names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CopyKey {
    pub(super) table: TableName,
    /// A hash of the key's definition, on which the order depends.
    definition: u32,
    /// The text or the bytes of each key column. There are none for the end of the table.
    parts: Vec<Vec<u8>>,
}

impl CopyKey {
    /// Creates a key from the values of the key columns.
    pub(super) fn new<'a>(table: &TableSchema, values: impl IntoIterator<Item = &'a Value>) -> Self {
        let part = |value: &Value| match value {
            Value::Bytes(bytes) => bytes.clone(),
            Value::Double(number) => format!("{number:e}").into_bytes(),
            Value::Float(number) => format!("{:e}", f64::from(*number)).into_bytes(),
            other => temporal_text(other).unwrap_or_else(|| other.as_sql(false)).into_bytes(),
        };
        Self { table: table.name.clone(), definition: definition(table), parts: values.into_iter().map(part).collect() }
    }

    pub(super) fn of_row(row: &Row) -> Self {
        Self::new(&row.table, row.table.key.iter().map(|index| &row.values[*index]))
    }

    /// Returns the point after all rows of a table.
    pub(super) fn end_of(table: &TableSchema) -> Self {
        Self::new(table, [])
    }

    pub(super) fn is_end(&self) -> bool {
        self.parts.is_empty()
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let names = [self.table.schema.as_deref().unwrap_or_default(), &self.table.name].map(str::as_bytes);
        let mut bytes = self.definition.to_le_bytes().to_vec();
        for field in names.into_iter().chain(self.parts.iter().map(Vec::as_slice)) {
            bytes.extend((field.len() as u32).to_le_bytes());
            bytes.extend(field);
        }
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self> {
        let decode = || {
            let mut input = ByteReader(bytes);
            let definition = input.integer(4)? as u32;
            let table =
                TableName::new(str::from_utf8(input.prefixed(4)?).ok()?, str::from_utf8(input.prefixed(4)?).ok()?);
            let mut parts = Vec::new();
            while !input.0.is_empty() {
                parts.push(input.prefixed(4)?.to_vec());
            }
            Some(Self { table, definition, parts })
        };
        decode().ok_or_else(|| Error::new(Code::Corrupt, "the stored key of a MySQL table is malformed"))
    }

    fn literals(&self, table: &TableSchema) -> Result<Vec<String>> {
        let literals: Option<Vec<_>> =
            key_columns(table).zip(&self.parts).map(|(column, part)| literal(column, part)).collect();
        match literals {
            Some(literals) if self.definition == definition(table) && literals.len() == table.key.len() => Ok(literals),
            _ => Err(unreadable(format!("the primary key of {} has changed during its initial snapshot", table.name))),
        }
    }

    /// Returns the key as a SQL row constructor.
    fn tuple(&self, table: &TableSchema) -> Result<String> {
        Ok(format!("({})", self.literals(table)?.join(", ")))
    }

    /// Returns the condition that a row has this key. An `IN` list of row constructors would compare an `ENUM` by its label.
    pub(super) fn equality(&self, table: &TableSchema) -> Result<String> {
        let pairs = key_names(table).into_iter().zip(self.literals(table)?);
        Ok(pairs.map(|(name, value)| format!("{name} = {value}")).collect::<Vec<_>>().join(" AND "))
    }

    /// Returns the condition that a row's key is `>` or `<=` this one. The server would not use the index for a
    /// comparison of row constructors.
    pub(super) fn condition(&self, table: &TableSchema, operator: &str) -> Result<String> {
        let strict = operator.trim_end_matches('=');
        let mut condition = String::new();
        for (name, value) in key_names(table).iter().zip(self.literals(table)?).rev() {
            condition = if condition.is_empty() {
                format!("{name} {operator} {value}")
            } else {
                format!("({name} {strict} {value} OR {name} = {value} AND {condition})")
            };
        }
        Ok(condition)
    }

    /// Returns for each row whether it is at or before this point.
    pub(super) async fn covers(&self, connection: &mut Connection, rows: &[&Row]) -> Result<Vec<bool>> {
        let mut results = Vec::with_capacity(rows.len());
        let mut undecided = Vec::new();
        for (index, row) in rows.iter().enumerate() {
            let order = row.table.name.cmp(&self.table);
            results.push(order.is_le());
            if order == Ordering::Equal && !self.is_end() {
                undecided.push(index);
            }
        }
        for indexes in undecided.chunks(EXPRESSIONS_MAX) {
            let mut comparisons = Vec::new();
            for index in indexes {
                let row = rows[*index];
                comparisons.push(format!("{} <= {}", Self::of_row(row).tuple(&row.table)?, self.tuple(&row.table)?));
            }
            let [flags] = connection.row(&format!("SELECT CONCAT({}) AS flags", comparisons.join(", "))).await?;
            if flags.len() != indexes.len() {
                return Err(unreadable(format!("the server could not compare the keys of {}", self.table)));
            }
            for (index, flag) in indexes.iter().zip(flags.bytes()) {
                results[*index] = flag == b'1';
            }
        }
        Ok(results)
    }
}

fn key_columns(table: &TableSchema) -> impl Iterator<Item = &CapturedColumn> {
    table.key.iter().map(|index| &table.columns[*index])
}

/// Returns the quoted names of the key columns.
pub(super) fn key_names(table: &TableSchema) -> Vec<String> {
    key_columns(table).map(|column| Dialect::MySql.quote(&column.description.name)).collect()
}

fn definition(table: &TableSchema) -> u32 {
    let descriptions = key_columns(table).map(|column| &column.description);
    descriptions
        .flat_map(|column| [&column.name, column.collation.as_deref().unwrap_or_default()])
        .fold(0, fingerprint::hash)
}

/// Returns a constant that compares with the column and with other such constants in the order of `ORDER BY`.
fn literal(column: &CapturedColumn, part: &[u8]) -> Option<String> {
    let plain = || str::from_utf8(part).ok().filter(|text| text.bytes().all(|byte| b"0123456789 -.:e".contains(&byte)));
    let label_index = |name: &[u8]| column.class.labels().iter().position(|label| label.as_bytes() == name);
    Some(match &column.class {
        ColumnClass::Text(_) => {
            let character_set = column.description.character_set.as_deref()?;
            let collation = column.description.collation.as_deref()?;
            format!("CONVERT(_utf8mb4 {} USING {character_set}) COLLATE {collation}", hex_literal(part))
        }
        ColumnClass::Bytes(_) | ColumnClass::Json => hex_literal(part),
        ColumnClass::Bit(_) => big_endian(part).to_string(),
        ColumnClass::Enum(_) => label_index(part).map_or(0, |index| index + 1).to_string(),
        ColumnClass::Set(_) => {
            let indexes = part.split(|byte| *byte == b',').filter_map(label_index);
            indexes.fold(0_u64, |members, index| members | (1 << (index % 64))).to_string()
        }
        ColumnClass::Date | ColumnClass::DateTime(_) | ColumnClass::Timestamp(_) => format!("'{}'", plain()?),
        ColumnClass::Time(_) => format!("CAST('{}' AS TIME(6))", plain()?),
        ColumnClass::Signed
        | ColumnClass::Unsigned
        | ColumnClass::Float
        | ColumnClass::Double
        | ColumnClass::Year
        | ColumnClass::Decimal(_) => plain()?.to_owned(),
    })
}

pub(super) fn hex_literal(bytes: &[u8]) -> String {
    let digits =
        bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]).filter_map(|digit| char::from_digit(digit.into(), 16));
    "X'".chars().chain(digits).chain(['\'']).collect()
}
