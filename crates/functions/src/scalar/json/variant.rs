//! Subscripts on a VARIANT, which is stored as JSON text.
//!
//! An item is an ordinary string, so its value cannot depend on whether a cast or a subquery surrounds the subscript.

use arrow::array::{Array, AsArray};
use arrow::datatypes::{DataType, Int64Type};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;

use super::value::Json;
use crate::definition::Arguments;
use crate::scalar::temporal::column;
use crate::scalar::write::TextWriter;

/// Returns the item to which a series of subscripts leads. A string has no quotes, and `null` is NULL.
pub(super) fn item(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let documents = arguments.text(0)?;
    let path = (1..arguments.values.len()).map(|index| column(arguments, index)).collect::<Result<Vec<_>>>()?;
    let rows = arguments.rows_to_compute();
    let mut items = TextWriter::with_capacity(rows, rows * 16);
    for row in 0..rows {
        let document = match documents.get(row).map(|text| Json::parse(text).ok_or(text)).transpose() {
            Ok(document) => document,
            Err(text) => {
                return exec_err!("a subscript needs an ARRAY, a MAP or a VARIANT, but '{text}' is not valid JSON");
            }
        };
        let found = document.as_ref().and_then(|root| path.iter().try_fold(root, |json, step| child(json, step, row)));
        items.write(|out| {
            match found? {
                Json::Null => return None,
                Json::Text(text) => out.push_str(text),
                other => other.write(out),
            }
            Some(())
        });
    }
    arguments.finish(items.finish()?)
}

/// Returns the member of an object with a name, or the element of an array at a position that starts at 1.
fn child<'j, 'a>(json: &'j Json<'a>, subscripts: &dyn Array, row: usize) -> Option<&'j Json<'a>> {
    match (json, subscripts.data_type()) {
        _ if subscripts.is_null(row) => None,
        (Json::Object(members), DataType::Utf8) => {
            let wanted = subscripts.as_string::<i32>().value(row);
            members.iter().rfind(|(name, _)| name == wanted).map(|(_, value)| value)
        }
        (Json::List(elements), DataType::Int64) => {
            let position = usize::try_from(subscripts.as_primitive::<Int64Type>().value(row)).ok()?;
            elements.get(position.checked_sub(1)?)
        }
        _ => None,
    }
}
