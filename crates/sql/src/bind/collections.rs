//! Binds array and map functions, casting their arguments to a common element type.

mod type_of;

use arrow::datatypes::{DataType, Field};
use weir_functions::types;
use weir_types::Result;

use super::context::{Context, Value};
use crate::error::{invalid, unsupported};

impl Context<'_> {
    /// Binds a call to an array or map function. Returns `None` for other functions.
    pub(super) fn collection(self, name: &str, values: &[Value]) -> Result<Option<Value>> {
        let value = match (name, values) {
            (
                "ARRAY_CONTAINS" | "ARRAY_POSITION" | "ARRAY_REMOVE" | "ARRAY_APPEND" | "ARRAY_PREPEND",
                [array, element],
            ) => {
                let elements = self.element_type(name, array)?;
                let (array, element) = match types::common(elements, &element.data_type) {
                    Some(common) => (self.with_elements(array.clone(), &common)?, self.cast(element.clone(), &common)?),
                    None => {
                        let what = format!("{name} cannot combine {} and {}", array.type_name(), element.type_name());
                        return Err(invalid(self.at, what).with_hint("CAST the element to the array's type."));
                    }
                };
                self.call(name, vec![array, element])?
            }
            ("ARRAY_UNION" | "ARRAY_EXCEPT" | "ARRAY_INTERSECT", [_, _]) | ("ARRAY_CONCAT", [_, ..]) => {
                let elements =
                    values.iter().map(|array| self.element_type(name, array).cloned()).collect::<Result<Vec<_>>>()?;
                let Some(common) = types::common_all(elements.iter()) else {
                    return Err(invalid(
                        self.at,
                        format!("{name} cannot combine arrays of {}", types::list(&elements)),
                    )
                    .with_hint("CAST them to a common type."));
                };
                let arrays = values.iter().map(|array| self.with_elements(array.clone(), &common));
                self.call(name, arrays.collect::<Result<_>>()?)?
            }
            ("$MAP", []) => {
                return Err(unsupported(self.at, "an empty MAP", "Add an entry so that its type can be inferred."));
            }
            ("$MAP", _) => self.map(values)?,
            _ => return Ok(None),
        };
        Ok(Some(value))
    }

    fn element_type<'v>(self, name: &str, array: &'v Value) -> Result<&'v DataType> {
        match &array.data_type {
            DataType::List(element) => Ok(element.data_type()),
            _ => Err(invalid(self.at, format!("{name} takes an ARRAY, not {}", array.type_name()))),
        }
    }

    fn with_elements(self, array: Value, element: &DataType) -> Result<Value> {
        match &array.data_type {
            DataType::List(found) if found.data_type() == element => Ok(array),
            _ => self.cast(array, &DataType::List(Field::new("element", element.clone(), true).into())),
        }
    }

    /// Binds `MAP[key, value, …]`.
    fn map(self, values: &[Value]) -> Result<Value> {
        if !values.len().is_multiple_of(2) {
            return Err(
                invalid(self.at, "a MAP requires a value for every key").with_hint("Write MAP['a', 1, 'b', 2].")
            );
        }
        let every_other = |from: usize| values.iter().skip(from).step_by(2).cloned().collect::<Vec<Value>>();
        let (keys, key) = self.unify(every_other(0), "MAP")?;
        let (mut values, mut value) = self.unify(every_other(1), "MAP")?;
        // As in Flink, if the keys are strings and all values are NULL, the value type is STRING.
        if (&key, &value) == (&DataType::Utf8, &DataType::Null) {
            value = DataType::Utf8;
            values = values.into_iter().map(|null| self.cast(null, &value)).collect::<Result<_>>()?;
        }
        if key == DataType::Null {
            return Err(invalid(self.at, "a MAP key cannot be NULL"));
        }
        let entries = keys.into_iter().zip(values).flat_map(|(key, value)| [key.expr, value.expr]).collect();
        let fields = vec![Field::new("keys", key, false), Field::new("values", value, true)];
        let data_type = DataType::Map(Field::new("entries", DataType::Struct(fields.into()), false).into(), false);
        Ok(Value::new(self.udf("$map", entries)?, data_type, false))
    }
}
