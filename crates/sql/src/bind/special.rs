//! Binds expressions with special syntax: EXTRACT, CEIL, FLOOR, TRIM, ROW, ARRAY and time units.

use arrow::datatypes::{DataType, Field, TimeUnit};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::lit;
use sqlparser::ast::{self, CeilFloorKind, DateTimeField, TrimWhereField};
use weir_functions::types;
use weir_types::Result;

use super::context::{Context, Value};
use crate::error::{invalid, unsupported};

/// The time units that functions accept, such as `SECOND` in `TIMESTAMPADD(SECOND, 1, ts)`.
const UNITS: [&str; 19] = [
    "YEAR",
    "QUARTER",
    "MONTH",
    "WEEK",
    "DAY",
    "HOUR",
    "MINUTE",
    "SECOND",
    "MILLISECOND",
    "MICROSECOND",
    "NANOSECOND",
    "DOW",
    "DOY",
    "ISODOW",
    "ISOYEAR",
    "EPOCH",
    "DECADE",
    "CENTURY",
    "MILLENNIUM",
];

const VARIANT_ITEM: &str = "$variant_item";

impl Context<'_> {
    /// Validates a time unit and returns its canonical name as a literal.
    pub(super) fn unit(self, text: &str) -> Result<Value> {
        let name = text.to_uppercase();
        let name = match name.strip_prefix("SQL_TSI_").unwrap_or(&name) {
            "DAYOFWEEK" => "DOW",
            "DAYOFYEAR" => "DOY",
            name => name,
        };
        let name = UNITS.into_iter().find(|unit| *unit == name || name.strip_suffix('S') == Some(*unit));
        match name {
            Some(name) => Ok(Value::literal(ScalarValue::from(name))),
            None => Err(invalid(self.at, format!("{text} is not a time unit"))
                .with_hint(format!("Units are {}.", UNITS.join(", ")))),
        }
    }

    /// Converts a TIMESTAMP_LTZ to a TIMESTAMP in the session time zone. Other values are unchanged.
    pub(crate) fn local(self, value: Value) -> Result<Value> {
        match value.data_type {
            DataType::Timestamp(unit, Some(_)) => self.cast(value, &DataType::Timestamp(unit, None)),
            _ => Ok(value),
        }
    }

    /// Converts a DATE or TIMESTAMP to a TIMESTAMP_LTZ, interpreting it in the session time zone.
    pub(super) fn instant(self, value: Value) -> Result<Value> {
        match value.data_type {
            DataType::Timestamp(unit, None) => self.cast(value, &types::ltz(unit)),
            DataType::Date32 => self.cast(value, &types::ltz(TimeUnit::Millisecond)),
            _ => Ok(value),
        }
    }

    pub(super) fn extract(self, field: &DateTimeField, expr: &ast::Expr) -> Result<Value> {
        let unit = self.unit(&field.to_string())?;
        let value = self.local(self.bind(expr)?)?;
        let known: &[&str] = match value.data_type {
            DataType::Duration(_) => &["DAY", "HOUR", "MINUTE", "SECOND", "MILLISECOND"],
            DataType::Interval(_) => &["YEAR", "QUARTER", "MONTH"],
            _ => return self.call("$extract", vec![unit, value]),
        };
        match unit.as_literal() {
            Some(ScalarValue::Utf8(Some(unit))) if known.contains(&unit.as_str()) => {}
            _ => {
                return Err(invalid(self.at, format!("{field} is not a field of this interval"))
                    .with_hint(format!("It has {}.", known.join(", "))));
            }
        }
        self.call("$extract_interval", vec![unit, value])
    }

    pub(super) fn ceil_or_floor(self, name: &str, expr: &ast::Expr, field: &CeilFloorKind) -> Result<Value> {
        let value = self.bind(expr)?;
        match field {
            CeilFloorKind::DateTimeField(DateTimeField::NoDateTime) => self.whole(name, value),
            CeilFloorKind::DateTimeField(unit) => {
                let unit = self.unit(&unit.to_string())?;
                if types::is_instant(&value.data_type) {
                    return self.call(&format!("${name}_instant"), vec![unit, value, self.zone()]);
                }
                self.call(&format!("${name}_time"), vec![unit, value])
            }
            CeilFloorKind::Scale(_) => {
                Err(unsupported(self.at, format!("{name} with a scale"), "Use ROUND or TRUNCATE."))
            }
        }
    }

    /// Binds CEIL or FLOOR of a number. A DECIMAL result keeps the argument's precision and has scale 0.
    pub(super) fn whole(self, name: &str, number: Value) -> Result<Value> {
        let DataType::Decimal128(precision, _) = number.data_type else { return self.call(name, vec![number]) };
        self.cast(self.call(name, vec![number])?, &DataType::Decimal128(precision, 0))
    }

    pub(super) fn trim(
        self,
        side: Option<&TrimWhereField>,
        what: Option<&ast::Expr>,
        expr: &ast::Expr,
    ) -> Result<Value> {
        let name = match side {
            None | Some(TrimWhereField::Both) => "btrim",
            Some(TrimWhereField::Leading) => "ltrim",
            Some(TrimWhereField::Trailing) => "rtrim",
        };
        let mut arguments = vec![self.bind(expr)?];
        if let Some(what) = what {
            arguments.push(self.bind(what)?);
        }
        self.call(name, arguments)
    }

    /// Binds `ROW(a, b)` or `(a, b)`.
    pub(super) fn row(self, parts: &[ast::Expr]) -> Result<Value> {
        let values = parts.iter().map(|part| self.bind(part)).collect::<Result<Vec<_>>>()?;
        self.row_of(values)
    }

    pub(super) fn row_of(self, values: Vec<Value>) -> Result<Value> {
        let mut fields = Vec::with_capacity(values.len());
        let mut arguments = Vec::with_capacity(values.len());
        for (index, value) in values.into_iter().enumerate() {
            let value = if value.data_type == DataType::Null { self.cast(value, &DataType::Utf8)? } else { value };
            // The fields of a row constructor are always nullable, because its arguments may be null.
            fields.push(Field::new(format!("EXPR${index}"), value.data_type.clone(), true));
            arguments.push(value.expr);
        }
        let data_type = DataType::Struct(fields.into());
        Ok(Value::new(self.udf("$row", arguments)?, data_type, false))
    }

    /// Binds `ARRAY[a, b]`.
    pub(super) fn array(self, elements: &[ast::Expr]) -> Result<Value> {
        let values = elements.iter().map(|element| self.bind(element)).collect::<Result<Vec<_>>>()?;
        if values.is_empty() {
            return Err(unsupported(self.at, "an empty ARRAY", "Add an element so that its type can be inferred."));
        }
        let (values, element) = self.unify(values, "ARRAY")?;
        let data_type = DataType::List(Field::new("element", element, true).into());
        let arguments = values.into_iter().map(|value| value.expr).collect();
        Ok(Value::new(self.udf("$array", arguments)?, data_type, false))
    }

    /// Binds a subscript such as `array[1]` or `map['key']`.
    pub(super) fn element(self, value: Value, index: &ast::Expr) -> Result<Value> {
        let index = self.bind(index)?;
        match &value.data_type {
            DataType::List(element) => {
                let data_type = element.data_type().clone();
                let index = self.call_argument(index, &DataType::Int64)?;
                Ok(Value::new(self.udf("$element", vec![value.expr, index.expr])?, data_type, true))
            }
            DataType::Map(entries, _) => {
                let DataType::Struct(fields) = entries.data_type() else {
                    return Err(invalid(self.at, "invalid map entry type"));
                };
                let key = fields[0].data_type().clone();
                let data_type = fields[1].data_type().clone();
                let index = self.call_argument(index, &key)?;
                Ok(Value::new(self.udf("$map_value", vec![value.expr, index.expr])?, data_type, true))
            }
            DataType::Struct(fields) => match index.as_literal() {
                Some(ScalarValue::Int32(Some(place @ 1..))) if *place as usize <= fields.len() => {
                    let name = fields[*place as usize - 1].name().clone();
                    self.field(value, &name)
                }
                Some(ScalarValue::Utf8(Some(name))) => self.field(value, &name.clone()),
                _ => Err(invalid(self.at, "a ROW field must be accessed by name").with_hint("Write row.field.")),
            },
            // A VARIANT is stored as a string.
            DataType::Utf8 => {
                let index = if index.data_type == DataType::Utf8 {
                    index
                } else {
                    self.call_argument(index, &DataType::Int64)?
                };
                // One call takes all subscripts, because an item that is a string is no longer JSON.
                let mut arguments = match value.expr {
                    datafusion::prelude::Expr::ScalarFunction(call) if call.func.name() == VARIANT_ITEM => call.args,
                    document => vec![document],
                };
                arguments.push(index.expr);
                Ok(Value::new(self.udf(VARIANT_ITEM, arguments)?, DataType::Utf8, true))
            }
            other => Err(invalid(self.at, format!("{} has no elements", types::name(other)))),
        }
    }

    fn call_argument(self, value: Value, target: &DataType) -> Result<Value> {
        if types::casts_implicitly(&value.data_type, target) {
            return self.cast(value, target);
        }
        Err(invalid(self.at, format!("expected {}, found {}", types::name(target), value.type_name())))
    }

    /// Returns the session time zone as a literal function argument.
    pub(super) fn zone(self) -> Value {
        Value::new(lit(self.time_zone), DataType::Utf8, false)
    }
}
