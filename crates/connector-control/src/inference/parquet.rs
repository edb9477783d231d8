//! Converts the schema in the footer of a Parquet file to SQL types. The numbers are those of `parquet.thrift`.

use weir_types::{Code, Error, Result};

use super::column_type::{
    ColumnType, DEPTH_MAX, FIELDS_MAX, Fields, OnConflict, in_field, too_deep, too_many_fields, unsupported,
};
use super::sample::SampledFile;
use super::thrift::{ByteReader, Value};

/// The number of leading bytes of the footer within which the schema must end.
const SCHEMA_BYTES_MAX: u64 = 1 << 20;
/// The size of the footer's length and the magic bytes, with which a file ends.
const TRAILER_BYTES: u64 = 8;

/// The field of `FileMetaData` that lists the schema elements in depth-first order.
const SCHEMA: i64 = 2;

// The fields of `SchemaElement`.
const PHYSICAL_TYPE: i64 = 1;
const REPETITION: i64 = 3;
const NAME: i64 = 4;
const CHILDREN: i64 = 5;
const CONVERTED_TYPE: i64 = 6;
const SCALE: i64 = 7;
const PRECISION: i64 = 8;
const LOGICAL_TYPE: i64 = 10;

const REPEATED: i64 = 2;

// The variants of `LogicalType` and the values of `ConvertedType` that annotate groups.
const LOGICAL_MAP: i64 = 2;
const LOGICAL_LIST: i64 = 3;
const CONVERTED_MAP: i64 = 1;
const CONVERTED_MAP_KEY_VALUE: i64 = 2;
const CONVERTED_LIST: i64 = 3;

pub(super) fn fields(file: &SampledFile) -> Result<Fields> {
    let end = file.reader.info().bytes.checked_sub(TRAILER_BYTES).ok_or_else(invalid)?;
    let trailer = file.reader.read_range(end..end + TRAILER_BYTES)?;
    let Some((length, b"PAR1")) = trailer.split_first_chunk() else { return Err(invalid()) };
    let start = end.checked_sub(u32::from_le_bytes(*length).into()).ok_or_else(invalid)?;
    fields_of_footer(&file.reader.read_range(start..end.min(start + SCHEMA_BYTES_MAX))?)
}

pub(super) fn fields_of_footer(footer: &[u8]) -> Result<Fields> {
    let mut reader = ByteReader(footer);
    let mut remaining = reader.enter_list(SCHEMA).ok_or_else(invalid)?;
    // A list or map takes several elements.
    if remaining > 4 * FIELDS_MAX as u64 {
        return Err(too_many_fields());
    }
    SchemaNode::read(&mut reader, &mut remaining, 0)?.fields()
}

fn invalid() -> Error {
    Error::new(Code::MalformedRecord, "the file does not end with a valid Parquet footer")
        .with_hint("It may be incomplete, corrupt or encrypted. If it has another format, set the option 'format'.")
}

/// A column or a group of the schema.
struct SchemaNode<'b> {
    name: &'b str,
    element: Value<'b>,
    children: Vec<SchemaNode<'b>>,
}

impl<'b> SchemaNode<'b> {
    fn read(reader: &mut ByteReader<'b>, remaining: &mut u64, depth: usize) -> Result<Self> {
        if depth > 2 * DEPTH_MAX {
            return Err(too_deep());
        }
        *remaining = remaining.checked_sub(1).ok_or_else(invalid)?;
        let element = reader.read_struct().ok_or_else(invalid)?;
        let Some(&Value::Bytes(name)) = element.field(NAME) else { return Err(invalid()) };
        let mut children = Vec::new();
        for _ in 0..element.integer(CHILDREN).unwrap_or(0) {
            children.push(Self::read(reader, remaining, depth + 1)?);
        }
        Ok(Self { name: std::str::from_utf8(name).map_err(|_| invalid())?, element, children })
    }

    fn fields(&self) -> Result<Fields> {
        let mut fields = Fields::default();
        for child in &self.children {
            if fields.contains(child.name) {
                return Err(in_field(child.name, unsupported("the name occurs twice")));
            }
            fields.add(
                child.name,
                child.column_type().map_err(|error| in_field(child.name, error))?,
                OnConflict::Fail,
            )?;
        }
        Ok(fields)
    }

    fn is_repeated(&self) -> bool {
        self.element.integer(REPETITION) == Some(REPEATED)
    }

    fn column_type(&self) -> Result<ColumnType> {
        let value = self.value_type()?;
        Ok(if self.is_repeated() { ColumnType::Array(Box::new(value)) } else { value })
    }

    /// Returns the type of one value, ignoring the node's own repetition.
    fn value_type(&self) -> Result<ColumnType> {
        let logical = self.element.variant(LOGICAL_TYPE).map(|(id, _)| id);
        let converted = self.element.integer(CONVERTED_TYPE);
        let is_map = logical == Some(LOGICAL_MAP) || matches!(converted, Some(CONVERTED_MAP | CONVERTED_MAP_KEY_VALUE));
        let is_list = logical == Some(LOGICAL_LIST) || converted == Some(CONVERTED_LIST);
        match self.children.as_slice() {
            [] => scalar(&self.element).ok_or_else(|| unsupported("its Parquet type has no equivalent in SQL")),
            [entries] if is_map || is_list => {
                // In the two-level lists of older writers, the repeated group is itself the element.
                let is_two_level = entries.name == "array" || entries.name.strip_suffix("_tuple") == Some(self.name);
                Ok(match entries.children.as_slice() {
                    [key, value] if is_map => ColumnType::Map(Box::new([key.column_type()?, value.column_type()?])),
                    [element] if !is_two_level => ColumnType::Array(Box::new(element.column_type()?)),
                    _ => ColumnType::Array(Box::new(entries.value_type()?)),
                })
            }
            _ => Ok(ColumnType::Row(Box::new(self.fields()?))),
        }
    }
}

fn scalar(element: &Value<'_>) -> Option<ColumnType> {
    if let Some((id, parameters)) = element.variant(LOGICAL_TYPE) {
        return logical_type(id, parameters);
    }
    if let Some(id) = element.integer(CONVERTED_TYPE) {
        return converted_type(id, element);
    }
    Some(match element.integer(PHYSICAL_TYPE)? {
        0 => ColumnType::Boolean,
        1 => ColumnType::Integer { bits: 32 },
        2 => ColumnType::Integer { bits: 64 },
        // INT96. Nanoseconds would not cover the years 1 to 9999.
        3 => ColumnType::Timestamp { precision: 6, has_zone: false },
        4 => ColumnType::Float,
        5 => ColumnType::Double,
        6 | 7 => ColumnType::Bytes,
        _ => return None,
    })
}

fn logical_type(id: i64, parameters: &Value<'_>) -> Option<ColumnType> {
    let precision = || match parameters.variant(2)? {
        (unit @ 1..=3, _) => Some(3 * unit as u8),
        _ => None,
    };
    Some(match id {
        // STRING, ENUM, JSON and UUID.
        1 | 4 | 12 | 14 => ColumnType::String,
        5 => ColumnType::decimal(parameters.integer(2)?, parameters.integer(1)?)?,
        6 => ColumnType::Date,
        7 => ColumnType::Time { precision: precision()? },
        8 => ColumnType::Timestamp { precision: precision()?, has_zone: parameters.integer(1)? == 1 },
        10 if parameters.integer(2)? == 1 => ColumnType::Integer { bits: parameters.integer(1)?.try_into().ok()? },
        10 => unsigned(parameters.integer(1)?.try_into().ok()?),
        11 => ColumnType::Unknown,
        // BSON, GEOMETRY and GEOGRAPHY.
        13 | 17 | 18 => ColumnType::Bytes,
        // FLOAT16.
        15 => ColumnType::Float,
        _ => return None,
    })
}

fn converted_type(id: i64, element: &Value<'_>) -> Option<ColumnType> {
    Some(match id {
        // UTF8, ENUM and JSON.
        0 | 4 | 19 => ColumnType::String,
        5 => ColumnType::decimal(element.integer(PRECISION)?, element.integer(SCALE).unwrap_or(0))?,
        6 => ColumnType::Date,
        7 => ColumnType::Time { precision: 3 },
        8 => ColumnType::Time { precision: 6 },
        9 => ColumnType::Timestamp { precision: 3, has_zone: true },
        10 => ColumnType::Timestamp { precision: 6, has_zone: true },
        // UINT_8 to UINT_64, and INT_8 to INT_64.
        11..=14 => unsigned(8 << (id - 11)),
        15..=18 => ColumnType::Integer { bits: 8 << (id - 15) },
        // BSON.
        20 => ColumnType::Bytes,
        _ => return None,
    })
}

fn unsigned(bits: u8) -> ColumnType {
    if bits < 64 { ColumnType::Integer { bits: bits + 1 } } else { ColumnType::Decimal { precision: 20, scale: 0 } }
}
