//! Resolves the names of types, and binds the casts to them.

use sqlparser::ast::{self, ArrayElemTypeDef, CastKind, DataType};
use weir_pg_types::{Call, Category, Error, Modifier, Result, Scalar, SqlState, Type, cast};

use super::coerce::{is_unknown, types_of};
use super::missing::missing_type;
use super::{Binder, build, intrinsics};
use crate::plan::{Expr, ExprKind};
use crate::syntax::name_parts;

const LENGTH_MAX: i64 = 10 << 20;
const DECIMAL_DIGITS_MAX: i64 = 1000;
/// PostgreSQL stops at microseconds. As an extension, a time can keep the nanoseconds of a column.
const SECOND_DIGITS_MAX: i64 = 9;
const INTERVAL_DIGITS_MAX: i64 = 6;

/// A type as a cast names it.
pub(super) struct TypeName<'a> {
    pub(super) data_type: Type,
    pub(super) modifier: Option<Modifier>,
    /// The fields of an interval, as in `day to second`.
    fields: Option<&'a str>,
}

/// Returns the type with an internal name, such as `int4` or `_text`.
pub(super) fn type_named(name: &str) -> Option<Type> {
    let scalar = |name: &str| Scalar::all().find(|scalar| scalar.entry().name == name);
    name.strip_prefix('_').map_or_else(|| scalar(name).map(Type::from), |element| scalar(element).map(Type::array))
}

/// Returns the name of a type, or of its elements, without the schema.
pub(super) fn base_name(data_type: &DataType) -> Option<String> {
    match data_type {
        DataType::Array(ArrayElemTypeDef::SquareBracket(element, _)) => base_name(element),
        DataType::Custom(name, _) => name_parts(name).pop(),
        _ => None,
    }
}

impl<'a> TypeName<'a> {
    pub(super) fn resolve(data_type: &'a DataType) -> Result<Self> {
        let (name, modifiers) = match data_type {
            DataType::Array(ArrayElemTypeDef::SquareBracket(element, _)) => {
                let element = Self::resolve(element)?;
                return Ok(Self { data_type: Type::array(element.data_type), ..element });
            }
            DataType::Custom(name, modifiers) => (name_parts(name), modifiers.as_slice()),
            other => return Err(Error::unsupported(format!("type {other}"))),
        };
        let data_type = find_type(&name)?;
        let fields = modifiers.first().map(String::as_str).filter(|first| first.starts_with(char::is_alphabetic));
        let numbers = modifiers.iter().skip(fields.iter().len()).map(|number| number.parse().ok());
        let Some(numbers) = numbers.collect::<Option<Vec<i64>>>() else {
            return Err(SqlState::SYNTAX_ERROR.error("type modifiers must be integers"));
        };
        Ok(Self { modifier: modifier(data_type.element().unwrap_or(&data_type), &numbers)?, data_type, fields })
    }
}

fn find_type(parts: &[String]) -> Result<Type> {
    let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
    let found = match parts[..] {
        [name] | ["pg_catalog", name] if let Some(error) = missing_type(name) => return Err(error),
        [name] | ["pg_catalog", name] => type_named(name),
        ["information_schema", "sql_identifier"] => Some(Type::NAME),
        ["information_schema", "cardinal_number"] => Some(Type::INT4),
        ["information_schema", "character_data" | "yes_or_no"] => Some(Scalar::Varchar.into()),
        _ => None,
    };
    found.ok_or_else(|| SqlState::UNDEFINED_OBJECT.error(format!("type \"{}\" does not exist", parts.join("."))))
}

fn modifier(data_type: &Type, numbers: &[i64]) -> Result<Option<Modifier>> {
    use Scalar::{Bpchar, Interval, Numeric, Time, TimeTz, Timestamp, TimestampTz, Varchar};
    let is_scale = |scale: &i64| scale.unsigned_abs() <= DECIMAL_DIGITS_MAX.unsigned_abs();
    Ok(Some(match (data_type.scalar(), numbers) {
        // Flink's `BINARY(n)` and `VARBINARY(n)` have a length, which queries have never enforced.
        (_, []) | (Some(Scalar::Bytea), [_]) => return Ok(None),
        (Some(Varchar | Bpchar), [length @ 1..=LENGTH_MAX]) => Modifier::Length(*length as u32),
        (Some(Numeric), [precision @ 1..=DECIMAL_DIGITS_MAX]) => Modifier::Decimal(*precision as u16, 0),
        (Some(Numeric), [precision @ 1..=DECIMAL_DIGITS_MAX, scale]) if is_scale(scale) => {
            Modifier::Decimal(*precision as u16, *scale as i16)
        }
        (Some(Interval), [digits @ (0..)]) => Modifier::Precision((*digits).min(INTERVAL_DIGITS_MAX) as u8),
        (Some(Time | TimeTz | Timestamp | TimestampTz), [digits @ (0..)]) => {
            Modifier::Precision((*digits).min(SECOND_DIGITS_MAX) as u8)
        }
        (Some(Varchar | Bpchar | Numeric | Interval | Time | TimeTz | Timestamp | TimestampTz), _) => {
            return Err(SqlState::INVALID_PARAMETER_VALUE.error(format!("invalid modifier for type {data_type}")));
        }
        _ => return Err(SqlState::SYNTAX_ERROR.error(format!("type modifier is not allowed for type \"{data_type}\""))),
    }))
}

/// Adds the units to the literal of an interval that its fields imply.
fn with_units(text: &str, fields: &str, last_field: &str) -> String {
    let last_word = text.split_whitespace().next_back().unwrap_or_default();
    if last_word.ends_with(|last: char| last.is_ascii_digit()) && last_word.parse::<f64>().is_ok() {
        return format!("{text} {last_field}");
    }
    let digits = last_word.trim_start_matches(['+', '-']);
    if fields == "minute to second" && digits.matches(':').count() == 1 {
        return format!("{}0:{digits}", text.trim_end().strip_suffix(digits).unwrap_or_default());
    }
    text.to_owned()
}

impl Binder<'_> {
    pub(super) fn written_cast(&mut self, kind: &CastKind, operand: &ast::Expr, target: &DataType) -> Result<Expr> {
        let target = TypeName::resolve(target)?;
        let operand = match (operand, &target.data_type) {
            (ast::Expr::Array(array), Type::Array(element)) => self.array(&array.elem, Some(element))?,
            (_, data_type) if *data_type == Type::BYTEA => self.expr_or_bytes(operand)?,
            _ => self.expr(operand)?,
        };
        if *kind == CastKind::TryCast {
            return self.try_cast(operand, target);
        }
        if target.data_type == Type::INT8 && [Type::TIMESTAMP, Type::TIMESTAMPTZ].contains(&operand.data_type) {
            return Ok(build::call(intrinsics::epoch_units(operand.modifier), vec![operand], Type::INT8));
        }
        if [Type::INT2, Type::INT4, Type::INT8].contains(&operand.data_type)
            && let Some(function) = intrinsics::from_epoch_units(&target.data_type, target.modifier)
        {
            return Ok(Expr { modifier: target.modifier, ..build::call(function, vec![operand], target.data_type) });
        }
        match target.fields {
            Some(fields) => self.cast_to_fields(operand, &target, fields),
            None => self.cast(operand, &target.data_type, target.modifier),
        }
    }

    /// As an extension, `TRY_CAST` gives NULL for a value that cannot be converted.
    fn try_cast(&mut self, operand: Expr, target: TypeName<'_>) -> Result<Expr> {
        let operand = self.resolve_unknown(operand)?;
        if cast::context(&operand.data_type, &target.data_type).is_none() {
            return Err(cast::undefined(&operand.data_type, &target.data_type));
        }
        let call = build::call(intrinsics::try_cast(target.modifier), vec![operand], target.data_type);
        Ok(Expr { modifier: target.modifier, ..call })
    }

    /// Casts to a type such as `interval day`, which drops all smaller units.
    fn cast_to_fields(&mut self, mut operand: Expr, target: &TypeName<'_>, fields: &str) -> Result<Expr> {
        let last_field = fields.rsplit(' ').next().unwrap_or(fields);
        let is_literal = match &operand.kind {
            ExprKind::Constant(value) if is_unknown(&operand) => {
                operand = value
                    .as_text()
                    .map_or(operand.clone(), |text| build::literal(&with_units(text, fields, last_field)));
                true
            }
            _ => false,
        };
        if target.data_type != Type::INTERVAL || !is_literal && operand.data_type.category() != Category::Timespan {
            return Err(
                Error::unsupported(format!("this cast to interval {fields}")).with_hint("Multiply an interval.")
            );
        }
        let interval = self.cast(operand, &Type::INTERVAL, target.modifier)?;
        if matches!(last_field, "second" | "week") {
            return Ok(interval);
        }
        let truncated = self.builtin("date_trunc", vec![build::literal(last_field), interval])?;
        self.fold(truncated)
    }

    /// Evaluates a call whose arguments are constants, so that its result counts as a literal.
    fn fold(&self, expr: Expr) -> Result<Expr> {
        let ExprKind::Call(call) = &expr.kind else { return Ok(expr) };
        let value =
            |argument: &Expr| if let ExprKind::Constant(value) = &argument.kind { Some(value.clone()) } else { None };
        let Some(arguments) = call.arguments.iter().map(value).collect::<Option<Vec<_>>>() else { return Ok(expr) };
        let result = call.function.evaluate(&Call {
            arguments: &arguments,
            types: &types_of(&call.arguments),
            result_type: &expr.data_type,
            context: self.environment.context(),
        })?;
        Ok(build::constant(result, expr.data_type))
    }
}
