//! Binds function calls: aggregates, functions that expand to other expressions, and functions from the registry.

use arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{Expr, lit};
use sqlparser::ast::{self, DuplicateTreatment, FunctionArg, FunctionArgExpr, FunctionArguments};
use weir_functions::pattern::Pattern;
use weir_functions::types::{self, Arithmetic};
use weir_types::Result;

use super::aggregates::{Aggregate, Arguments};
use super::context::{Context, Value};
use super::group_window::border_function;
use super::over::needs_over;
use crate::advice::equivalents;
use crate::error::{invalid, refuse_if, unsupported};
use crate::relations::Role;

impl Context<'_> {
    pub(super) fn function(self, function: &ast::Function) -> Result<Value> {
        let ast::Function {
            name,
            uses_odbc_syntax: _,
            parameters,
            args,
            filter,
            null_treatment: _,
            over,
            within_group,
        } = function;
        if let Some(value) = self.user_function(function)? {
            return Ok(value);
        }
        let name = match name.0.as_slice() {
            [part] => match part.as_ident() {
                // Names starting with `$` are internal. `crate::syntax::clauses` generates them unquoted, so a quoted
                // one comes from the user.
                Some(ident) if ident.value.starts_with('$') && ident.quote_style.is_some() => {
                    return Err(invalid(self.at, format!("function {} does not exist", ident.value)));
                }
                Some(ident) => ident.value.to_uppercase(),
                None => return Err(unsupported(self.at, "this function name", "Use a plain name.")),
            },
            _ => return Err(unsupported(self.at, format!("the qualified function name {name}"), "Use a plain name.")),
        };
        if let Some(value) = self.respelled(&name, function)? {
            return Ok(value);
        }
        refuse_if(*parameters != FunctionArguments::None, self.at, "a function with parameters", "Remove them.")?;
        let order = self.order_within(&name, args, within_group)?;
        let (distinct, args) = self.arguments(args)?;
        let arguments = Arguments { distinct, values: &args, order, filter: filter.as_deref() };
        if let Some(over) = over {
            return self.over(&name, arguments, over);
        }
        if needs_over(&name) {
            return Err(invalid(self.at, format!("{name} without OVER"))
                .with_hint(format!("Write {name}() OVER (PARTITION BY … ORDER BY …).")));
        }
        if let Some(value) = self.navigated(&name, &args)? {
            return Ok(value);
        }
        if let Some(aggregate) = Aggregate::named(&name) {
            return self.aggregate(aggregate, &name, arguments);
        }
        refuse_if(filter.is_some(), self.at, &format!("FILTER on {name}"), "Only aggregates accept it; use CASE.")?;
        refuse_if(distinct, self.at, &format!("DISTINCT in {name}"), "Only aggregates accept it.")?;
        if ["TUMBLE", "HOP", "SESSION", "CUMULATE"].contains(&name.as_str()) {
            return Err(invalid(self.at, format!("the window {name} cannot be used here")).with_hint(
                "Write GROUP BY TUMBLE(ts, INTERVAL '10' SECOND), or FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), \
                INTERVAL '10' SECOND)) GROUP BY window_start, window_end.",
            ));
        }
        let args = args.into_iter().map(|arg| self.scalar_argument(&name, arg)).collect::<Result<Vec<_>>>()?;
        if let Some(border) = border_function(&name) {
            return self.window_border(border, &args);
        }
        if ["GROUPING", "GROUPING_ID", "GROUP_ID"].contains(&name.as_str()) {
            return self.grouping_call(&name, &args);
        }
        self.scalar(&name, &args)
    }

    /// Returns whether DISTINCT was specified, and the arguments.
    pub(super) fn arguments(self, args: &FunctionArguments) -> Result<(bool, Vec<&FunctionArgExpr>)> {
        let list = match args {
            FunctionArguments::None => return Ok((false, Vec::new())),
            FunctionArguments::Subquery(_) => {
                return Err(unsupported(self.at, "a subquery as an argument", "Enclose it in its own parentheses."));
            }
            FunctionArguments::List(list) => list,
        };
        let ast::FunctionArgumentList { duplicate_treatment, args, clauses } = list;
        if clauses.iter().any(|clause| matches!(clause, ast::FunctionArgumentClause::Where(_))) {
            return Err(unsupported(self.at, "WHERE within the arguments", "Write FILTER (WHERE …) after the call."));
        }
        let args = args
            .iter()
            .map(|arg| match arg {
                FunctionArg::Unnamed(arg) => Ok(arg),
                FunctionArg::Named { .. } | FunctionArg::ExprNamed { .. } => {
                    Err(unsupported(self.at, "a named argument", "Pass the arguments by position."))
                }
            })
            .collect::<Result<_>>()?;
        Ok((*duplicate_treatment == Some(DuplicateTreatment::Distinct), args))
    }

    pub(super) fn scalar_argument<'e>(self, name: &str, arg: &'e FunctionArgExpr) -> Result<&'e ast::Expr> {
        match arg {
            FunctionArgExpr::Expr(expr) => Ok(expr),
            _ => Err(invalid(self.at, format!("{name} does not take *"))),
        }
    }

    fn scalar(self, name: &str, args: &[&ast::Expr]) -> Result<Value> {
        if let ("$LEGACY", [expr]) = (name, args) {
            return self.legacy(expr);
        }
        if let Some(hint) = equivalents::for_function(name, args) {
            return Err(invalid(self.at, format!("function {name} does not exist")).with_hint(hint));
        }
        self.check_pattern(name, args)?;
        if let Some(value) = self.timed(name, args)? {
            return Ok(value);
        }
        if let Some(value) = self.json(name, args)? {
            return Ok(value);
        }
        if let ("TYPEOF", [value, rest @ ..]) = (name, args) {
            return self.type_of(value, rest.iter().any(|in_full| in_full.to_string().eq_ignore_ascii_case("TRUE")));
        }
        let values = args.iter().map(|arg| self.bind(arg)).collect::<Result<Vec<_>>>()?;
        if let Some(value) = self.collection(name, &values)? {
            return Ok(value);
        }
        match (name, values.as_slice()) {
            ("$BETWEEN_SYMMETRIC", [subject, low, high]) => self.between_symmetric(subject, low, high),
            ("COALESCE" | "IFNULL", [_, ..]) => self.coalesce(values),
            ("IF", [condition, then, otherwise]) => {
                self.boolean(condition)?;
                self.case_of(vec![condition.expr.clone()], vec![then.clone(), otherwise.clone()])
            }
            ("NULLIF", [left, right]) => {
                let (a, b) = self.comparable(left.clone(), right.clone())?;
                if left.expr.is_volatile() && a.data_type == left.data_type {
                    return Ok(Value::new(self.udf("$null_if", vec![a.expr, b.expr])?, a.data_type, true));
                }
                let is_widened = types::is_exact(&left.data_type) && types::is_exact(&a.data_type);
                if self.avoids_copies && !a.data_type.is_nested() && (is_widened || a.data_type == left.data_type) {
                    let value = Value::new(self.udf("$null_if", vec![a.expr, b.expr])?, a.data_type, true);
                    return self.cast(value, &left.data_type);
                }
                let null = Value::literal(ScalarValue::Null);
                self.case_of(vec![a.expr.eq(b.expr)], vec![null, left.clone()])
            }
            ("GREATEST" | "LEAST", [_, ..]) => {
                if let Some(nested) = values.iter().find(|value| value.data_type.is_nested()) {
                    return Err(invalid(
                        self.at,
                        format!("{name} cannot compare values of type {}", nested.type_name()),
                    ));
                }
                let (values, _) = self.unify(values, name)?;
                self.call(name, values)
            }
            ("ROUND" | "TRUNCATE", [number, places @ ..]) if places.len() < 2 => {
                self.rounded(name, number, places.first())
            }
            ("MOD", [left, right]) => self.arithmetic_of(Arithmetic::Modulo, left.clone(), right.clone()),
            ("CEIL" | "CEILING" | "FLOOR", [number]) => self.whole(name, number.clone()),
            ("RAND", [_]) => self.call("$rand", values),
            ("RAND_INTEGER", [_, _]) => self.call("$rand_integer", values),
            ("CURRENT_WATERMARK", _) => self.current_watermark(values),
            ("SOURCE_WATERMARK", _) => Err(invalid(self.at, "SOURCE_WATERMARK cannot be used here")
                .with_hint("It must be the whole watermark expression: WATERMARK FOR ts AS SOURCE_WATERMARK().")),
            ("UCASE", [_]) => self.call("upper", values),
            ("LCASE", [_]) => self.call("lower", values),
            ("ROW", _) => self.row_of(values),
            // There is only one database, and it has Flink's default name.
            ("CURRENT_DATABASE", []) => Ok(text("default_database")),
            ("ISNULL" | "ISNOTNULL", _) => Err(unsupported(self.at, name, "Write x IS NULL or x IS NOT NULL.")),
            ("CHARACTER_LENGTH" | "CHAR_LENGTH" | "LENGTH", [_]) => self.call("char_length", values),
            ("NVL", [_, _]) => self.coalesce(values),
            ("SPLIT_INDEX", [_, code, _]) if code.data_type.is_signed_integer() => self.call("$split_index", values),
            ("ARRAY_SLICE", [_, _, _]) => self.call("$array_slice", values),
            ("TO_DATE", [_]) => self.call("$to_date", values),
            ("ENCODE", [_, _]) => self.call("$encode", values),
            ("MAP_UNION", [_, ..]) => self.call("$map_union", values),
            ("PRINTF", _) => {
                // TIMESTAMP_LTZ values are formatted in the session time zone.
                let local = |value: Value| match value.data_type {
                    DataType::Timestamp(unit, Some(_)) => self.cast(value, &DataType::Timestamp(unit, None)),
                    _ => Ok(value),
                };
                self.call(name, values.into_iter().map(local).collect::<Result<_>>()?)
            }
            ("TRANSLATE3", [_, _, _]) => self.call("translate", values),
            _ => self.call(name, values),
        }
    }

    fn current_watermark(self, values: Vec<Value>) -> Result<Value> {
        refuse_if(
            self.navigation.is_some(),
            self.at,
            "CURRENT_WATERMARK in MATCH_RECOGNIZE",
            "Compute it in a subquery.",
        )?;
        if !matches!(values.as_slice(), [time] if Role::of(&time.expr, self.scope.columns).is_event_time()) {
            return Err(invalid(self.at, "CURRENT_WATERMARK requires an event time column")
                .with_hint("Use an unmodified column that has a WATERMARK, or window_time."));
        }
        self.call("$current_watermark", values)
    }

    fn boolean(self, value: &Value) -> Result<()> {
        if value.data_type == DataType::Boolean {
            return Ok(());
        }
        Err(invalid(self.at, format!("expected a BOOLEAN condition, found {}", value.type_name())))
    }

    pub(crate) fn coalesce(self, values: Vec<Value>) -> Result<Value> {
        let nullable = values.iter().all(|value| value.nullable);
        let (values, data_type) = self.unify(values, "COALESCE")?;
        let expr = self.udf("coalesce", values.into_iter().map(|value| value.expr).collect())?;
        Ok(Value::new(expr, data_type, nullable))
    }

    /// Binds ROUND or TRUNCATE. For a DECIMAL and a constant number of places, the result's scale is reduced to that
    /// number.
    fn rounded(self, name: &str, number: &Value, places: Option<&Value>) -> Result<Value> {
        let all = || std::iter::once(number).chain(places).cloned().collect();
        let DataType::Decimal128(precision, scale) = number.data_type else { return self.call(name, all()) };
        let places = match places.map(Value::as_literal) {
            None => 0,
            Some(Some(ScalarValue::Int32(Some(places)))) => *places,
            Some(_) => {
                let mut all: Vec<Value> = all();
                if name == "ROUND" {
                    // Add a digit for a possible carry.
                    let wider = DataType::Decimal128((precision + 1).min(types::DECIMAL_PRECISION_MAX), scale);
                    all[0] = self.cast(all[0].clone(), &wider)?;
                }
                return self.call(name, all);
            }
        };
        let target = types::rounded(precision, scale, places);
        if places >= i32::from(scale) {
            return Ok(number.clone());
        }
        if name == "ROUND" && places >= 0 {
            return self.cast(number.clone(), &target);
        }
        // Truncate first. Fractional digits cannot affect rounding to negative places, and dropping them frees a digit
        // for a carry.
        let whole = self.call("TRUNCATE", vec![number.clone(), literal_int(places.max(0))])?;
        let whole = self.cast(whole, &target)?;
        if name == "TRUNCATE" && places >= 0 {
            return Ok(whole);
        }
        let rounded = self.call(name, vec![whole, literal_int(places)])?;
        self.cast(rounded, &target)
    }

    /// Binds the functions that take a time unit or depend on the session time zone. Returns `None` for other
    /// functions.
    fn timed(self, name: &str, args: &[&ast::Expr]) -> Result<Option<Value>> {
        let local_ms = DataType::Timestamp(TimeUnit::Millisecond, None);
        let value = match (name, args) {
            ("$DIFFERENCE", [later, earlier, unit]) => self.difference(later, earlier, unit)?,
            ("TIMESTAMPADD", [unit, count, time]) => {
                let unit = self.unit(&unit.to_string())?;
                let count = self.bind(count)?;
                let mut time = self.bind(time)?;
                if time.data_type == DataType::Date32 && is_within_a_day(&unit) {
                    time = self.cast(time, &local_ms)?;
                }
                match types::is_instant(&time.data_type) {
                    true => self.call("$instant_add", vec![unit, count, time, self.zone()])?,
                    false => self.call("$timestamp_add", vec![unit, count, time])?,
                }
            }
            ("DATE_TRUNC", [unit, time]) => self.truncated(unit, time)?,
            ("TIMESTAMPDIFF", [unit, from, to]) => {
                let unit = self.unit(&unit.to_string())?;
                let from = self.bind(from)?;
                let to = self.bind(to)?;
                if types::is_instant(&from.data_type) || types::is_instant(&to.data_type) {
                    let from = self.instant(from)?;
                    let to = self.instant(to)?;
                    self.call("$instant_diff", vec![unit, from, to, self.zone()])?
                } else {
                    self.call("$timestamp_diff", vec![unit, from, to])?
                }
            }
            ("YEAR" | "QUARTER" | "MONTH" | "WEEK" | "HOUR" | "MINUTE" | "SECOND", [time]) => self.part(name, time)?,
            ("DAYOFMONTH", [time]) => self.part("DAY", time)?,
            ("DAYOFYEAR", [time]) => self.part("DOY", time)?,
            ("DAYOFWEEK", [time]) => self.part("DOW", time)?,
            ("DATE_FORMAT", [time, format]) => {
                let time = self.bind(time)?;
                let format = self.bind(format)?;
                let time = if time.data_type == DataType::Utf8 { self.call("to_timestamp", vec![time])? } else { time };
                self.formatted(time, format)?
            }
            ("FROM_UNIXTIME", [seconds, format @ ..]) if format.len() <= 1 => {
                let instant = self.call("to_timestamp_ltz", vec![self.bind(seconds)?, literal_int(0)])?;
                let format = match format {
                    [format] => self.with_weekday(self.bind(format)?)?,
                    _ => text("yyyy-MM-dd HH:mm:ss"),
                };
                self.formatted(instant, format)?
            }
            ("UNIX_TIMESTAMP", [time, format]) => {
                self.call("$unix_timestamp", vec![self.bind(time)?, self.bind(format)?, self.zone()])?
            }
            ("UNIX_TIMESTAMP", [time]) => {
                let local = self.call("to_timestamp", vec![self.bind(time)?])?;
                let instant = self.cast(local, &types::ltz(TimeUnit::Millisecond))?;
                self.call("$epoch_seconds", vec![instant])?
            }
            ("LOCALTIMESTAMP", []) => self.cast(self.call("current_timestamp", Vec::new())?, &local_ms)?,
            ("CURRENT_DATE", []) => {
                let now = self.cast(self.call("current_timestamp", Vec::new())?, &local_ms)?;
                self.cast(now, &DataType::Date32)?
            }
            ("LOCALTIME" | "CURRENT_TIME", []) => {
                let now = self.cast(self.call("current_timestamp", Vec::new())?, &local_ms)?;
                self.cast(now, &DataType::Time32(TimeUnit::Millisecond))?
            }
            ("CONVERT_TZ", [time, from, to]) => {
                self.call("convert_tz", vec![self.bind(time)?, self.bind(from)?, self.bind(to)?])?
            }
            ("TO_TIMESTAMP_LTZ", [_, ..]) => {
                let mut arguments = args.iter().map(|arg| self.bind(arg)).collect::<Result<Vec<_>>>()?;
                if arguments[0].data_type != DataType::Utf8 {
                    return Ok(Some(self.call("to_timestamp_ltz", arguments)?));
                }
                if arguments.len() < 2 {
                    arguments.push(text("yyyy-MM-dd HH:mm:ss.SSS"));
                }
                // The default is UTC, regardless of the session time zone.
                if arguments.len() < 3 {
                    arguments.push(text("UTC"));
                }
                self.call("$text_to_instant", arguments)?
            }
            _ => return Ok(None),
        };
        Ok(Some(value))
    }

    /// Binds `DATE_TRUNC('month', ts)`. As in other databases, weeks start on Monday.
    fn truncated(self, unit: &ast::Expr, time: &ast::Expr) -> Result<Value> {
        let unit = self.bind(unit)?;
        let time = self.bind(time)?;
        let Some(ScalarValue::Utf8(Some(name))) = unit.as_literal() else {
            return Err(invalid(self.at, "DATE_TRUNC requires the unit as a string")
                .with_hint("Write DATE_TRUNC('month', ts)."));
        };
        let unit = self.unit(name)?;
        let floor = |time: Value| match types::is_instant(&time.data_type) {
            true => self.call("$floor_instant", vec![unit.clone(), time, self.zone()]),
            false => self.call("$floor_time", vec![unit.clone(), time]),
        };
        if !matches!(unit.as_literal(), Some(ScalarValue::Utf8(Some(unit))) if unit == "WEEK") {
            return floor(time);
        }
        let day = Value::literal(ScalarValue::DurationMillisecond(Some(86_400_000)));
        let sunday = floor(self.arithmetic_of(Arithmetic::Subtract, time, day.clone())?)?;
        self.arithmetic_of(Arithmetic::Add, sunday, day)
    }

    /// Adapts a FROM_UNIXTIME pattern, in which a single `u` means the day of the week.
    fn with_weekday(self, pattern: Value) -> Result<Value> {
        match pattern.as_literal() {
            Some(ScalarValue::Utf8(Some(text))) if text.contains('u') => self.call("$weekday_pattern", vec![pattern]),
            _ => Ok(pattern),
        }
    }

    /// Formats a time as a string. A TIMESTAMP_LTZ is shown in the session time zone.
    fn formatted(self, time: Value, format: Value) -> Result<Value> {
        if types::is_instant(&time.data_type) && may_show_offset(&format.expr) {
            return self.call("$format_instant", vec![time, format, self.zone()]);
        }
        self.call("date_format", vec![self.local(time)?, format])
    }

    fn part(self, unit: &str, time: &ast::Expr) -> Result<Value> {
        self.extract(&ast::DateTimeField::Custom(unit.into()), time)
    }
}

fn is_within_a_day(unit: &Value) -> bool {
    let units = ["HOUR", "MINUTE", "SECOND", "MILLISECOND", "MICROSECOND", "NANOSECOND"];
    matches!(unit.as_literal(), Some(ScalarValue::Utf8(Some(unit))) if units.contains(&unit.as_str()))
}

/// Returns whether a pattern may print the UTC offset. A non-literal pattern is assumed to.
fn may_show_offset(pattern: &Expr) -> bool {
    match pattern {
        Expr::Literal(ScalarValue::Utf8(Some(text)), _) => {
            Pattern::compile(text).is_ok_and(|pattern| pattern.shows_offset())
        }
        Expr::Literal(..) => false,
        Expr::ScalarFunction(call) if call.func.name() == "$weekday_pattern" => call.args.iter().any(may_show_offset),
        _ => true,
    }
}

fn text(value: &str) -> Value {
    Value::new(lit(value), DataType::Utf8, false)
}

fn literal_int(value: i32) -> Value {
    Value::literal(ScalarValue::Int32(Some(value)))
}
