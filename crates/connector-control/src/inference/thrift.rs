//! Decodes Thrift's compact protocol, in which Parquet stores its schema. No length in the input causes an allocation,
//! and every function returns `None` for invalid input.

/// The maximum nesting depth and number of fields of a struct. Those of Parquet's schema are much smaller.
const DEPTH_MAX: usize = 8;
const STRUCT_FIELDS_MAX: usize = 64;

const LIST: u8 = 9;
const STRUCT: u8 = 12;

/// A decoded value. Booleans are the integers 0 and 1.
#[derive(Debug)]
pub(super) enum Value<'b> {
    Integer(i64),
    Bytes(&'b [u8]),
    Struct(Vec<(i64, Value<'b>)>),
}

impl Value<'_> {
    /// Returns a field of a struct.
    pub(super) fn field(&self, id: i64) -> Option<&Self> {
        let Self::Struct(fields) = self else { return None };
        fields.iter().find(|(other, _)| *other == id).map(|(_, value)| value)
    }

    /// Returns an integer field of a struct.
    pub(super) fn integer(&self, id: i64) -> Option<i64> {
        if let Self::Integer(value) = self.field(id)? { Some(*value) } else { None }
    }

    /// Returns the id and the value of the variant of a union field.
    pub(super) fn variant(&self, id: i64) -> Option<(i64, &Self)> {
        let Self::Struct(variants) = self.field(id)? else { return None };
        variants.first().map(|(id, value)| (*id, value))
    }
}

/// A reader of the remaining bytes of a buffer.
pub(super) struct ByteReader<'b>(pub(super) &'b [u8]);

impl<'b> ByteReader<'b> {
    fn bytes(&mut self, length: u64) -> Option<&'b [u8]> {
        let (bytes, rest) = self.0.split_at_checked(length.try_into().ok()?)?;
        self.0 = rest;
        Some(bytes)
    }

    fn byte(&mut self) -> Option<u8> {
        self.bytes(1)?.first().copied()
    }

    fn unsigned(&mut self) -> Option<u64> {
        let mut value = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = self.byte()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    /// Reads a zigzag-encoded integer.
    fn signed(&mut self) -> Option<i64> {
        self.unsigned().map(|value| (value >> 1) as i64 ^ -((value & 1) as i64))
    }

    /// Skips the fields of a struct up to the elements of its list `id`, and returns the length of that list.
    pub(super) fn enter_list(&mut self, id: i64) -> Option<u64> {
        let mut current = 0;
        loop {
            let kind = self.field_header(&mut current)?;
            if current == id && kind == LIST {
                let short_length = self.byte()? >> 4;
                return if short_length == 0xf { self.unsigned() } else { Some(short_length.into()) };
            }
            self.value(kind, 0)?;
        }
    }

    /// Reads a struct that contains no collections or floating-point numbers.
    pub(super) fn read_struct(&mut self) -> Option<Value<'b>> {
        self.value(STRUCT, 0)
    }

    /// Advances `id` to the next field, and returns the field's type, or 0 at the end of the struct.
    fn field_header(&mut self, id: &mut i64) -> Option<u8> {
        let header = self.byte()?;
        *id = if matches!(header, 1..=0xf) { self.signed()? } else { id.checked_add((header >> 4).into())? };
        Some(header & 0xf)
    }

    fn value(&mut self, kind: u8, depth: usize) -> Option<Value<'b>> {
        match kind {
            1 | 2 => Some(Value::Integer((kind == 1).into())),
            3 => Some(Value::Integer(self.byte()?.into())),
            4..=6 => self.signed().map(Value::Integer),
            8 => self.unsigned().and_then(|length| self.bytes(length)).map(Value::Bytes),
            STRUCT if depth < DEPTH_MAX => {
                let mut fields = Vec::new();
                let mut id = 0;
                while fields.len() < STRUCT_FIELDS_MAX {
                    match self.field_header(&mut id)? {
                        0 => return Some(Value::Struct(fields)),
                        kind => fields.push((id, self.value(kind, depth + 1)?)),
                    }
                }
                None
            }
            _ => None,
        }
    }
}
