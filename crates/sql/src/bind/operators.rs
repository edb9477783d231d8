//! Binds arithmetic, comparison, logical and LIKE operators. Result types follow Flink's rules and are determined
//! before evaluation.

use arrow::datatypes::{DataType, IntervalUnit, TimeUnit};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{BinaryExpr, Like, Operator, lit};
use datafusion::prelude::Expr;
use sqlparser::ast::{self, BinaryOperator, UnaryOperator};
use weir_functions::like_pattern;
use weir_functions::types::{self, Arithmetic};
use weir_types::Result;

use super::context::{Context, Value};
use crate::advice::equivalents;
use crate::error::{invalid, unsupported};

/// The number of operands in a chain of ANDs or ORs that count as one level of nesting. A job evaluates a long chain in
/// groups, so only the planner recurses over its whole length.
const OPERANDS_PER_LEVEL: usize = 5;

fn binary(left: Expr, op: Operator, right: Expr) -> Expr {
    Expr::BinaryExpr(BinaryExpr::new(Box::new(left), op, Box::new(right)))
}

impl Context<'_> {
    pub(super) fn binary(self, left: &ast::Expr, op: &BinaryOperator, right: &ast::Expr) -> Result<Value> {
        match op {
            BinaryOperator::Plus => self.arithmetic(Arithmetic::Add, left, right),
            BinaryOperator::Minus => self.arithmetic(Arithmetic::Subtract, left, right),
            BinaryOperator::Multiply => self.arithmetic(Arithmetic::Multiply, left, right),
            BinaryOperator::Divide => self.arithmetic(Arithmetic::Divide, left, right),
            BinaryOperator::Modulo => self.arithmetic(Arithmetic::Modulo, left, right),
            BinaryOperator::And | BinaryOperator::Or => self.logical_chain(left, op, right),
            BinaryOperator::StringConcat => self.concat(left, right),
            BinaryOperator::Overlaps => self.overlaps(left, right),
            BinaryOperator::Eq
            | BinaryOperator::NotEq
            | BinaryOperator::Lt
            | BinaryOperator::LtEq
            | BinaryOperator::Gt
            | BinaryOperator::GtEq => self.comparison(left, op, right),
            other => {
                let hint = equivalents::for_operator(left, other, right);
                let hint = hint.as_deref().unwrap_or("See docs/sql/functions.md for operators.");
                Err(unsupported(self.at, format!("the operator {other}"), hint))
            }
        }
    }

    /// Binds a chain of ANDs or of ORs. The result stays left-associative, because operator uids depend on its shape.
    fn logical_chain(self, left: &ast::Expr, op: &BinaryOperator, right: &ast::Expr) -> Result<Value> {
        let mut first = left;
        let mut others = vec![right];
        while let ast::Expr::BinaryOp { left, op: inner, right } = first
            && inner == op
        {
            others.push(right.as_ref());
            first = left.as_ref();
        }
        let bind = |operand: &ast::Expr, following: usize| {
            let levels = u16::try_from(following / OPERANDS_PER_LEVEL).unwrap_or(u16::MAX);
            Self { depth: self.depth.saturating_add(levels), ..self }.condition(operand)
        };
        let op = if *op == BinaryOperator::And { Operator::And } else { Operator::Or };
        let mut chain = bind(first, others.len())?;
        while let Some(operand) = others.pop() {
            let next = bind(operand, others.len())?;
            chain = Value::bool(binary(chain.expr, op, next.expr), chain.nullable || next.nullable);
        }
        Ok(chain)
    }

    pub(super) fn unary(self, op: &UnaryOperator, expr: &ast::Expr) -> Result<Value> {
        match op {
            UnaryOperator::Not => {
                let value = self.condition(expr)?;
                Ok(Value::bool(Expr::Not(Box::new(value.expr)), value.nullable))
            }
            UnaryOperator::Minus => self.negate(expr),
            UnaryOperator::Plus => self.number(expr),
            other => {
                Err(unsupported(self.at, format!("the operator {other}"), "See docs/sql/functions.md for operators."))
            }
        }
    }

    fn number(self, expr: &ast::Expr) -> Result<Value> {
        let value = self.bind(expr)?;
        if types::is_numeric(&value.data_type)
            || matches!(value.data_type, DataType::Duration(_) | DataType::Interval(_))
        {
            return Ok(value);
        }
        Err(invalid(self.at, format!("expected a number, found {}", value.type_name())))
    }

    fn negate(self, expr: &ast::Expr) -> Result<Value> {
        // The smallest BIGINT has no positive counterpart: it must be read with its sign.
        if let ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Number(text, false), .. }) = expr {
            for parse in [
                |text: &str| text.parse().ok().map(|v| ScalarValue::Int32(Some(v))),
                |text: &str| text.parse().ok().map(|v| ScalarValue::Int64(Some(v))),
            ] {
                if let Some(value) = parse(&format!("-{text}")) {
                    return Ok(Value::literal(value));
                }
            }
        }
        let value = self.number(expr)?;
        if let Some(negated) = value.as_literal().and_then(weir_functions::negated) {
            return Ok(Value::literal(negated));
        }
        if let DataType::Duration(_) = value.data_type {
            return self.scaled(value, Value::literal(ScalarValue::Int32(Some(-1))));
        }
        Ok(Value { expr: Expr::Negative(Box::new(value.expr)), ..value })
    }

    fn concat(self, left: &ast::Expr, right: &ast::Expr) -> Result<Value> {
        let left = self.bind(left)?;
        let right = self.bind(right)?;
        for side in [&left, &right] {
            if !matches!(side.data_type, DataType::Utf8 | DataType::Null) {
                return Err(invalid(self.at, format!("|| joins STRINGs, not {}", side.type_name()))
                    .with_hint("CAST it to STRING."));
            }
        }
        let left = self.cast(left, &DataType::Utf8)?;
        let right = self.cast(right, &DataType::Utf8)?;
        let nullable = left.nullable || right.nullable;
        Ok(Value::new(binary(left.expr, Operator::StringConcat, right.expr), DataType::Utf8, nullable))
    }

    fn arithmetic(self, op: Arithmetic, left: &ast::Expr, right: &ast::Expr) -> Result<Value> {
        let left = self.bind(left)?;
        let right = self.bind(right)?;
        self.arithmetic_of(op, left, right)
    }

    /// Applies an arithmetic operator to bound values.
    pub(super) fn arithmetic_of(self, op: Arithmetic, left: Value, right: Value) -> Result<Value> {
        // A bare NULL takes the type of the other side.
        let left = if left.data_type == DataType::Null { self.cast(left, &right.data_type)? } else { left };
        let right = if right.data_type == DataType::Null { self.cast(right, &left.data_type)? } else { right };
        if types::is_numeric(&left.data_type) && types::is_numeric(&right.data_type) {
            let is_decimal = |value: &Value| matches!(value.data_type, DataType::Decimal128(..));
            let exact = types::is_exact(&left.data_type) && types::is_exact(&right.data_type);
            if !exact || !(is_decimal(&left) || is_decimal(&right)) {
                return self.plain_arithmetic(op, left, right);
            }
            let divisor = right.data_type.clone();
            let result = self.decimal_arithmetic(op, left, right)?;
            // A decimal remainder with scale 0 has the divisor's type, like an integer remainder.
            let is_whole = op == Arithmetic::Modulo && matches!(result.data_type, DataType::Decimal128(_, 0));
            return if is_whole { self.cast(result, &divisor) } else { Ok(result) };
        }
        match (op, &left.data_type, &right.data_type) {
            (Arithmetic::Add | Arithmetic::Subtract, from, DataType::Duration(_) | DataType::Interval(_))
                if types::is_temporal(from) =>
            {
                self.shift(op, left, right)
            }
            (Arithmetic::Add, DataType::Duration(_) | DataType::Interval(_), to) if types::is_temporal(to) => {
                self.shift(op, right, left)
            }
            (Arithmetic::Add | Arithmetic::Subtract, DataType::Duration(_), DataType::Duration(_))
            | (Arithmetic::Add | Arithmetic::Subtract, DataType::Interval(_), DataType::Interval(_)) => {
                self.plain_arithmetic(op, left, right)
            }
            (Arithmetic::Multiply, DataType::Duration(_), number) if number.is_signed_integer() => {
                self.scaled(left, right)
            }
            (Arithmetic::Multiply, number, DataType::Duration(_)) if number.is_signed_integer() => {
                self.scaled(right, left)
            }
            (Arithmetic::Multiply, DataType::Interval(_), number) if number.is_signed_integer() => {
                self.months(left, right)
            }
            (Arithmetic::Multiply, number, DataType::Interval(_)) if number.is_signed_integer() => {
                self.months(right, left)
            }
            // As in other databases, an integer added to a date counts days, and dates and timestamps can be
            // subtracted.
            (Arithmetic::Add | Arithmetic::Subtract, DataType::Date32, days) if days.is_signed_integer() => {
                let days = self.scaled(Value::literal(ScalarValue::DurationMillisecond(Some(86_400_000))), right)?;
                self.shift(op, left, days)
            }
            (Arithmetic::Subtract, DataType::Date32, DataType::Date32) => {
                self.call("$timestamp_diff", vec![Value::literal(ScalarValue::from("DAY")), right, left])
            }
            (Arithmetic::Subtract, DataType::Timestamp(..) | DataType::Date32, DataType::Timestamp(..))
            | (Arithmetic::Subtract, DataType::Timestamp(..), DataType::Date32) => {
                let (later, earlier) = self.comparable(left, right)?;
                self.time_between(later, earlier)
            }
            _ => {
                let symbol = operator(op);
                let error =
                    invalid(self.at, format!("{} {symbol} {} does not exist", left.type_name(), right.type_name()));
                Err(match (op, types::is_temporal(&left.data_type) && types::is_temporal(&right.data_type)) {
                    (Arithmetic::Subtract, true) => error.with_hint("Use TIMESTAMPDIFF(SECOND, earlier, later)."),
                    _ if left.data_type == DataType::Utf8 || right.data_type == DataType::Utf8 => {
                        error.with_hint("CAST the STRING to a number, or concatenate strings with ||.")
                    }
                    (Arithmetic::Add | Arithmetic::Subtract, _)
                        if types::is_temporal(&left.data_type) && right.data_type.is_numeric() =>
                    {
                        error.with_hint("Give the number a unit, as in INTERVAL '1' DAY.")
                    }
                    _ => error,
                })
            }
        }
    }

    fn plain_arithmetic(self, op: Arithmetic, left: Value, right: Value) -> Result<Value> {
        let remainder_type = right.data_type.clone();
        let (mut values, data_type) = self.unify(vec![left, right], operator(op).to_string().as_str())?;
        let nullable = values.iter().any(|value| value.nullable);
        let (Some(right), Some(left)) = (values.pop(), values.pop()) else {
            return Err(invalid(self.at, "arithmetic takes two operands"));
        };
        let result = Value::new(binary(left.expr, operator(op), right.expr), data_type, nullable);
        // An integer remainder has the divisor's type: it always fits.
        if op == Arithmetic::Modulo && result.data_type.is_signed_integer() && result.data_type != remainder_type {
            return self.convert_remainder(result, &remainder_type);
        }
        Ok(result)
    }

    fn convert_remainder(self, value: Value, target: &DataType) -> Result<Value> {
        let expr = Expr::Cast(datafusion::logical_expr::Cast::new(Box::new(value.expr), target.clone()));
        Ok(Value::new(expr, target.clone(), value.nullable))
    }

    pub(super) fn decimal_arithmetic(self, op: Arithmetic, left: Value, right: Value) -> Result<Value> {
        let as_decimal = |value: Value| match types::decimal_of(&value.data_type) {
            Some((precision, scale)) => self.cast(value, &DataType::Decimal128(precision, scale)),
            None => Ok(value),
        };
        let left = as_decimal(left)?;
        let right = as_decimal(right)?;
        let Some(data_type) = types::decimal_result(op, &left.data_type, &right.data_type) else {
            return Err(invalid(self.at, "decimal arithmetic takes exact numbers"));
        };
        let nullable = left.nullable || right.nullable;
        let fits = matches!(data_type, DataType::Decimal128(precision, _) if precision < types::DECIMAL_PRECISION_MAX);
        if fits && matches!(op, Arithmetic::Add | Arithmetic::Subtract | Arithmetic::Multiply) {
            // Use Arrow's operator, which gives the same value and type here and cannot overflow.
            return Ok(Value::new(binary(left.expr, operator(op), right.expr), data_type, nullable));
        }
        let name = match op {
            Arithmetic::Add => "$decimal_add",
            Arithmetic::Subtract => "$decimal_subtract",
            Arithmetic::Multiply => "$decimal_multiply",
            Arithmetic::Divide => "$decimal_divide",
            Arithmetic::Modulo => "$decimal_modulo",
        };
        let expr = self.udf(name, vec![left.expr, right.expr])?;
        Ok(Value::new(expr, data_type, true))
    }

    /// Adds an interval to a date or time, or subtracts it.
    fn shift(self, op: Arithmetic, time: Value, interval: Value) -> Result<Value> {
        let nullable = time.nullable || interval.nullable;
        match (&time.data_type, &interval.data_type) {
            (DataType::Timestamp(unit, _), DataType::Duration(_)) => {
                let interval = self.cast(interval, &DataType::Duration(*unit))?;
                Ok(Value::new(binary(time.expr, operator(op), interval.expr), time.data_type, nullable))
            }
            (DataType::Timestamp(..) | DataType::Date32, DataType::Interval(IntervalUnit::YearMonth)) => {
                Ok(Value::new(binary(time.expr, operator(op), interval.expr), time.data_type, nullable))
            }
            (DataType::Date32, DataType::Duration(_)) => {
                let whole_days = match interval.as_literal() {
                    Some(ScalarValue::DurationMillisecond(Some(millis))) => millis % 86_400_000 == 0,
                    _ => true,
                };
                let start = self.cast(time, &DataType::Timestamp(TimeUnit::Millisecond, None))?;
                let moved = self.shift(op, start, interval)?;
                if whole_days { self.cast(moved, &DataType::Date32) } else { Ok(moved) }
            }
            (DataType::Time32(_) | DataType::Time64(_), DataType::Duration(_)) => {
                let ms = self.cast(interval, &DataType::Duration(TimeUnit::Millisecond))?.expr;
                let ms = Expr::Cast(datafusion::logical_expr::Cast::new(Box::new(ms), DataType::Int64));
                let ms = if op == Arithmetic::Subtract { Expr::Negative(Box::new(ms)) } else { ms };
                let unit = Value::literal(ScalarValue::from("MILLISECOND"));
                self.call("$timestamp_add", vec![unit, Value::new(ms, DataType::Int64, nullable), time])
            }
            _ => Err(unsupported(
                self.at,
                format!("{} {} {}", time.type_name(), operator(op), interval.type_name()),
                "Apply the interval to a TIMESTAMP instead.",
            )),
        }
    }

    /// Multiplies a day-time interval by an integer.
    fn scaled(self, interval: Value, factor: Value) -> Result<Value> {
        let data_type = interval.data_type.clone();
        let nullable = interval.nullable || factor.nullable;
        let cast = |expr: Expr, to: DataType| Expr::Cast(datafusion::logical_expr::Cast::new(Box::new(expr), to));
        let factor = self.cast(factor, &DataType::Int64)?;
        let product = binary(cast(interval.expr, DataType::Int64), Operator::Multiply, factor.expr);
        Ok(Value::new(cast(product, data_type.clone()), data_type, nullable))
    }

    /// Multiplies a year-month interval by an integer.
    fn months(self, interval: Value, factor: Value) -> Result<Value> {
        let months = match interval.as_literal() {
            Some(ScalarValue::IntervalYearMonth(months)) => Value::literal(ScalarValue::Int32(*months)),
            _ => self.call("$month_count", vec![interval])?,
        };
        let product = self.arithmetic_of(Arithmetic::Multiply, factor, months)?;
        self.call("$months", vec![self.cast(product, &DataType::Int32)?])
    }

    /// Binds `(later - earlier) DAY` and similar forms. The result is an interval in milliseconds or whole months,
    /// depending on the unit.
    pub(super) fn difference(self, later: &ast::Expr, earlier: &ast::Expr, unit: &ast::Expr) -> Result<Value> {
        let later = self.bind(later)?;
        let earlier = self.bind(earlier)?;
        if types::is_numeric(&later.data_type) && types::is_numeric(&earlier.data_type) {
            // For numbers, the apparent unit is a column alias, as in `SELECT (a - b) day`.
            return self.arithmetic_of(Arithmetic::Subtract, later, earlier);
        }
        let (later, earlier) = self.comparable(later, earlier)?;
        if !matches!(later.data_type, DataType::Timestamp(..) | DataType::Date32) {
            return Err(invalid(
                self.at,
                format!("cannot compute an interval between values of type {}", later.type_name()),
            )
            .with_hint("Write AS before a column alias: (a - b) AS day."));
        }
        let unit = self.bind(unit)?;
        let in_months = |unit: &str| ["YEAR", "QUARTER", "MONTH"].iter().any(|known| unit.eq_ignore_ascii_case(known));
        if matches!(unit.as_literal(), Some(ScalarValue::Utf8(Some(unit))) if in_months(unit)) {
            let unit = Value::literal(ScalarValue::from("MONTH"));
            let months = match types::is_instant(&later.data_type) {
                true => self.call("$instant_diff", vec![unit, earlier, later, self.zone()])?,
                false => self.call("$timestamp_diff", vec![unit, earlier, later])?,
            };
            return self.call("$months", vec![months]);
        }
        self.time_between(later, earlier)
    }

    /// Returns the interval between two dates or timestamps in milliseconds, ignoring finer digits.
    fn time_between(self, later: Value, earlier: Value) -> Result<Value> {
        let target = match types::is_instant(&later.data_type) {
            true => types::ltz(TimeUnit::Millisecond),
            false => DataType::Timestamp(TimeUnit::Millisecond, None),
        };
        let later = self.cast(later, &target)?;
        let earlier = self.cast(earlier, &target)?;
        let nullable = later.nullable || earlier.nullable;
        let between = binary(later.expr, Operator::Minus, earlier.expr);
        Ok(Value::new(between, DataType::Duration(TimeUnit::Millisecond), nullable))
    }

    /// Casts two operands to comparable types. A string literal compared with a date or time is parsed as that type.
    pub(super) fn comparable(self, left: Value, right: Value) -> Result<(Value, Value)> {
        // If a constant is outside the nanosecond range, compare in microseconds, which cannot change the result.
        let beside = |value: Value, other: &Value| match self.beyond_nanoseconds(other, &value.data_type) {
            Some(coarser) => self.cast(value, &coarser),
            None => Ok(value),
        };
        let left = beside(left, &right)?;
        let right = beside(right, &left)?;
        let parse = |text: Value, target: &DataType| {
            let shown = text.as_literal().map(ToString::to_string).unwrap_or_default();
            self.constant_cast(text, target)
                .ok_or_else(|| invalid(self.at, format!("'{shown}' is not a {}", types::name(target))))
        };
        let is_text = |value: &Value| value.data_type == DataType::Utf8 && value.as_literal().is_some();
        if is_text(&left) && types::is_temporal(&right.data_type) {
            return Ok((parse(left, &right.data_type)?, right));
        }
        if is_text(&right) && types::is_temporal(&left.data_type) {
            let right = parse(right, &left.data_type)?;
            return Ok((left, right));
        }
        // A string compared with a number, a time or a BOOLEAN is cast to that type.
        let reads_text = |Value { data_type, .. }: &Value| {
            types::is_numeric(data_type) || types::is_temporal(data_type) || *data_type == DataType::Boolean
        };
        if left.data_type == DataType::Utf8 && reads_text(&right) {
            return Ok((self.cast(left, &right.data_type)?, right));
        }
        if right.data_type == DataType::Utf8 && reads_text(&left) {
            let right = self.cast(right, &left.data_type)?;
            return Ok((left, right));
        }
        let Some(common) = types::common(&left.data_type, &right.data_type) else {
            return Err(invalid(self.at, format!("{} and {} cannot be compared", left.type_name(), right.type_name()))
                .with_hint("CAST one side to the other's type."));
        };
        if let Some(scale) = types::wide_scale(&[&left.data_type, &right.data_type]) {
            return Ok((self.sortable(left, scale)?, self.sortable(right, scale)?));
        }
        Ok((self.cast(left, &common)?, self.cast(right, &common)?))
    }

    /// Rejects ordering comparisons of nested types, which support only equality.
    pub(super) fn ordered(self, value: &Value) -> Result<()> {
        if !value.data_type.is_nested() {
            return Ok(());
        }
        Err(unsupported(self.at, format!("ordering values of type {}", value.type_name()), "Compare their fields."))
    }

    /// Encodes an exact number as order-preserving bytes, for comparison with another number encoded at the same scale.
    pub(super) fn sortable(self, value: Value, scale: u8) -> Result<Value> {
        self.call("$sortable", vec![value, Value::literal(ScalarValue::Int32(Some(i32::from(scale))))])
    }

    /// Binds `left = right`.
    pub(crate) fn equal(self, left: Value, right: Value) -> Result<Value> {
        if let (Some(left), Some(right)) = (written_out(&left), written_out(&right)) {
            // As in Flink, ROW constructors are compared field by field, so a NULL field can make the result NULL.
            return self.all_equal(left, right);
        }
        self.compared(left, Operator::Eq, right)
    }

    pub(crate) fn compared(self, left: Value, op: Operator, right: Value) -> Result<Value> {
        if !matches!(op, Operator::Eq | Operator::NotEq) {
            self.ordered(&left)?;
        }
        let (left, right) = self.comparable(left, right)?;
        Ok(Value::bool(binary(left.expr, op, right.expr), left.nullable || right.nullable))
    }

    pub(super) fn comparison(self, left: &ast::Expr, op: &BinaryOperator, right: &ast::Expr) -> Result<Value> {
        if let Some(value) = self.row_comparison(left, op, right)? {
            return Ok(value);
        }
        let left = self.bind(left)?;
        let right = self.bind(right)?;
        let op = match op {
            BinaryOperator::Eq => return self.equal(left, right),
            BinaryOperator::NotEq if written_out(&left).is_some() && written_out(&right).is_some() => {
                let equal = self.equal(left, right)?;
                return Ok(Value { expr: Expr::Not(Box::new(equal.expr)), ..equal });
            }
            BinaryOperator::NotEq => Operator::NotEq,
            BinaryOperator::Lt => Operator::Lt,
            BinaryOperator::LtEq => Operator::LtEq,
            BinaryOperator::Gt => Operator::Gt,
            BinaryOperator::GtEq => Operator::GtEq,
            other => {
                return Err(unsupported(
                    self.at,
                    format!("the operator {other}"),
                    "See docs/sql/functions.md for operators.",
                ));
            }
        };
        self.compared(left, op, right)
    }

    pub(super) fn distinct_from(self, left: &ast::Expr, right: &ast::Expr, distinct: bool) -> Result<Value> {
        let (left, right) = self.comparable(self.bind(left)?, self.bind(right)?)?;
        let op = if distinct { Operator::IsDistinctFrom } else { Operator::IsNotDistinctFrom };
        Ok(Value::bool(binary(left.expr, op, right.expr), false))
    }

    pub(super) fn like(
        self,
        expr: &ast::Expr,
        pattern: &ast::Expr,
        escape: Option<&ast::Expr>,
        negated: bool,
    ) -> Result<Value> {
        let subject = self.bind(expr)?;
        let pattern = self.bind(pattern)?;
        for side in [&subject, &pattern] {
            if !matches!(side.data_type, DataType::Utf8 | DataType::Null) {
                return Err(invalid(self.at, format!("LIKE takes STRINGs, not {}", side.type_name())));
            }
        }
        let subject = self.cast(subject, &DataType::Utf8)?;
        let pattern = self.cast(pattern, &DataType::Utf8)?;
        let nullable = subject.nullable || pattern.nullable;
        let escape = self.escape(escape)?;
        // Arrow always uses the backslash as the escape character, while Flink uses only the one given by ESCAPE.
        let pattern = match pattern.as_literal() {
            Some(ScalarValue::Utf8(Some(text))) => {
                let mut escaped = String::with_capacity(text.len());
                like_pattern(text, escape, &mut escaped);
                lit(escaped)
            }
            Some(_) => pattern.expr,
            None if escape.is_some() => {
                self.udf("$like_pattern", vec![pattern.expr, lit(escape.map(String::from).unwrap_or_default())])?
            }
            None => self.udf("replace", vec![pattern.expr, lit("\\"), lit("\\\\")])?,
        };
        let like = Like::new(negated, Box::new(subject.expr), Box::new(pattern), None, false);
        Ok(Value::bool(Expr::Like(like), nullable))
    }
}

/// Returns the arguments if the value is a `ROW(…)` constructor.
fn written_out(value: &Value) -> Option<Vec<Value>> {
    let (Expr::ScalarFunction(call), DataType::Struct(fields)) = (&value.expr, &value.data_type) else { return None };
    let parts = call.args.iter().zip(fields);
    let parts = parts.map(|(expr, field)| Value::new(expr.clone(), field.data_type().clone(), field.is_nullable()));
    (call.func.name() == "$row").then(|| parts.collect())
}

fn operator(op: Arithmetic) -> Operator {
    match op {
        Arithmetic::Add => Operator::Plus,
        Arithmetic::Subtract => Operator::Minus,
        Arithmetic::Multiply => Operator::Multiply,
        Arithmetic::Divide => Operator::Divide,
        Arithmetic::Modulo => Operator::Modulo,
    }
}
