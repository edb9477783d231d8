//! The row images of a change event in JSON.

use std::borrow::Cow;

use super::{ChangeEvent, Content, Image, ImageField, is_zero_text};
use crate::format::DecodeError;
use crate::format::json::Objects;
use crate::format::json_text::Cursor;
use crate::format::rows::Rows;

/// An event whose images are JSON objects.
pub(super) struct JsonEvent<'a> {
    pub(super) before: Option<JsonImage<'a>>,
    pub(super) after: Option<JsonImage<'a>>,
    /// Debezium's description of the source.
    pub(super) source: Option<&'a str>,
    pub(super) objects: &'a mut Objects,
}

/// One version of a row.
#[derive(Clone, Copy)]
pub(super) enum JsonImage<'a> {
    Object(&'a str),
    /// An object that is already in the columns, because the envelope was read in one pass.
    Decoded {
        object: &'a str,
        has_all_columns: bool,
    },
    /// An object in which the members of `overrides` replace those of the same name.
    Merged {
        object: &'a str,
        overrides: &'a str,
    },
}

impl<'a> JsonImage<'a> {
    /// Returns the objects that make up the image, in increasing order of precedence.
    fn objects(self) -> impl DoubleEndedIterator<Item = &'a str> {
        let objects = match self {
            Self::Object(object) | Self::Decoded { object, .. } => [Some(object), None],
            Self::Merged { object, overrides } => [Some(object), Some(overrides)],
        };
        objects.into_iter().flatten()
    }
}

impl<'a> JsonEvent<'a> {
    fn image(&self, image: Image) -> Option<JsonImage<'a>> {
        match image {
            Image::Before => self.before,
            Image::After => self.after,
        }
    }

    /// Appends an image column by column, which is slow. Returns false if it lacks a column.
    fn decode_by_column(&mut self, image: Image, rows: &mut Rows) -> Result<bool, DecodeError> {
        let mut has_all_columns = true;
        for column in 0..rows.columns.all.len() {
            if !self.decode_column(image, column, rows)? {
                rows.columns.all[column].push_null()?;
                has_all_columns = false;
            }
        }
        Ok(has_all_columns)
    }

    /// Replaces the values of the current row with the members of an object.
    fn override_columns(&mut self, overrides: &str, rows: &mut Rows) -> Result<(), DecodeError> {
        let row = rows.len();
        let count = rows.columns.all.len();
        let mut cursor = at_object(overrides)?;
        let mut unescaped = String::new();
        // Members usually come in the order of the columns, so each search starts after the previous match.
        let mut next = 0;
        cursor.pass();
        while let Some(name) = cursor.name(&mut unescaped)? {
            let Some(index) = (next..count).chain(0..next).find(|index| rows.columns.all[*index].name() == name) else {
                cursor.pass_value()?;
                continue;
            };
            next = index + 1;
            let column = &mut rows.columns.all[index];
            column.truncate(row);
            self.objects.value(column, &mut cursor, &mut rows.misfits)?;
        }
        Ok(())
    }
}

impl ChangeEvent for JsonEvent<'_> {
    fn has(&self, image: Image) -> bool {
        self.image(image).is_some()
    }

    #[inline]
    fn decode(&mut self, image: Image, rows: &mut Rows) -> Result<bool, DecodeError> {
        let row = rows.len();
        match self.image(image) {
            None => Err(DecodeError::of("the event does not contain the row")),
            Some(JsonImage::Decoded { has_all_columns, .. }) => Ok(has_all_columns),
            Some(JsonImage::Object(object)) => decode_object(self.objects, &mut at_object(object)?, row, rows),
            Some(JsonImage::Merged { object, overrides }) => {
                let Ok(has_all_columns) = decode_object(self.objects, &mut at_object(object)?, row, rows) else {
                    // The overrides may provide the value that the object lacks for a NOT NULL column.
                    rows.columns.truncate(row);
                    return self.decode_by_column(image, rows);
                };
                self.override_columns(overrides, rows)?;
                Ok(has_all_columns)
            }
        }
    }

    fn decode_column(&mut self, image: Image, column: usize, rows: &mut Rows) -> Result<bool, DecodeError> {
        let column = &mut rows.columns.all[column];
        for object in self.image(image).into_iter().flat_map(JsonImage::objects).rev() {
            let mut found = None;
            all_members(object, |name, value| {
                if name == column.name() {
                    found = Some(value);
                }
                true
            })?;
            if let Some(value) = found {
                self.objects.value(column, &mut Cursor::new(value), &mut rows.misfits)?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn all_fields(&self, image: Image, mut test: impl FnMut(ImageField<'_>) -> bool) -> bool {
        let mut visit =
            |name: &str, value: &str| test(ImageField { name, content: content(value), encoded: value.as_bytes() });
        let all = match self.image(image) {
            None => Ok(true),
            Some(JsonImage::Object(object) | JsonImage::Decoded { object, .. }) => all_members(object, visit),
            Some(JsonImage::Merged { object, overrides }) => {
                let mut overridden = Vec::new();
                let visit_override = |name: &str, value| {
                    overridden.push(name.to_owned());
                    visit(name, value)
                };
                if all_members(overrides, visit_override) != Ok(true) {
                    return false;
                }
                all_members(object, |name, value| overridden.iter().any(|other| other == name) || visit(name, value))
            }
        };
        all.unwrap_or(false)
    }

    fn is_from_postgresql(&self) -> bool {
        let connector = self.source.and_then(|source| Cursor::new(source).members(["connector"]).ok());
        connector.and_then(|[connector]| connector).is_some_and(|connector| unquoted(connector) == "postgresql")
    }
}

/// Appends the object at the cursor to columns that have `row` values each. Returns false if it may lack a column.
#[inline]
pub(super) fn decode_object(
    objects: &mut Objects,
    cursor: &mut Cursor<'_>,
    row: usize,
    rows: &mut Rows,
) -> Result<bool, DecodeError> {
    objects.lacked_column = false;
    objects.object(&mut rows.columns, row, cursor, &mut rows.misfits)?;
    Ok(!objects.lacked_column)
}

/// Returns the content of a JSON string, or any other JSON value verbatim.
pub(super) fn unquoted(value: &str) -> Cow<'_, str> {
    match value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(content) if content.contains('\\') => {
            serde_json::from_str::<String>(value).map_or(content.into(), Cow::Owned)
        }
        Some(content) => content.into(),
        None => value.into(),
    }
}

fn at_object(text: &str) -> Result<Cursor<'_>, DecodeError> {
    let mut cursor = Cursor::new(text);
    if cursor.peek() == Some(b'{') {
        Ok(cursor)
    } else {
        Err(DecodeError::of("a row of the event is not a JSON object"))
    }
}

/// Returns whether `test` holds for the name and raw JSON value of every member of an object.
pub(super) fn all_members<'a>(
    object: &'a str,
    mut test: impl FnMut(&str, &'a str) -> bool,
) -> Result<bool, DecodeError> {
    let mut cursor = at_object(object)?;
    let mut unescaped = String::new();
    cursor.pass();
    while let Some(name) = cursor.name(&mut unescaped)? {
        if !test(name, cursor.skip()?) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn content(value: &str) -> Content {
    match value {
        "null" => Content::Null,
        "false" | "[]" => Content::Zero,
        _ if is_zero_text(value.trim_matches('"').as_bytes()) => Content::Zero,
        _ if value.starts_with('{') && is_variable_scale_zero(value) => Content::Zero,
        _ => Content::Other,
    }
}

/// Returns whether an object is a Debezium `VariableScaleDecimal` with the value zero.
fn is_variable_scale_zero(object: &str) -> bool {
    let is_of_zero = |name: &str, value: &str| name == "scale" || (name == "value" && unquoted(value) == "AA==");
    all_members(object, is_of_zero) == Ok(true)
}
