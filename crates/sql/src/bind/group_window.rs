//! Binds the legacy group windows `GROUP BY TUMBLE(ts, size)`, `HOP(ts, slide, size)` and `SESSION(ts, gap)`, and their
//! auxiliary functions such as `TUMBLE_START(ts, size)`. They are translated to the same windows as the window table
//! functions.

use sqlparser::ast::{self, Spanned};
use sqlparser::tokenizer::Location;
use weir_functions::types;
use weir_types::Result;
use weir_types::graph::WindowSpec;
use weir_types::spelling::plural;

use super::context::{Context, Value};
use crate::error::{invalid, start};
use crate::relations::{Column, Role, column_index};
use crate::syntax::interval::interval_ms;

/// Returns the name and the call if a GROUP BY expression is `TUMBLE`, `HOP` or `SESSION`.
pub(crate) fn group_function(expr: &ast::Expr) -> Option<(&'static str, &ast::Function)> {
    let ast::Expr::Function(function) = expr else { return None };
    let name = function.name.to_string();
    let known = ["TUMBLE", "HOP", "SESSION"].into_iter().find(|known| name.eq_ignore_ascii_case(known))?;
    Some((known, function))
}

/// Whether an expression of GROUP BY is a group window.
pub(crate) fn is_group_window(expr: &ast::Expr) -> bool {
    group_function(expr).is_some()
}

/// Splits the name of an auxiliary function such as `TUMBLE_START` into the window function and the property.
pub(crate) fn border_function(name: &str) -> Option<(&'static str, &str)> {
    let (function, border) = name.split_once('_')?;
    let function = ["TUMBLE", "HOP", "SESSION"].into_iter().find(|known| *known == function)?;
    ["START", "END", "ROWTIME", "PROCTIME"].contains(&border).then_some((function, border))
}

pub(crate) fn example(name: &str) -> String {
    match name {
        "HOP" => "Write HOP(ts, INTERVAL '5' SECOND, INTERVAL '10' SECOND): slide, then size.".to_owned(),
        _ => format!("Write {name}(ts, INTERVAL '10' SECOND)."),
    }
}

impl Context<'_> {
    /// Binds the arguments of `TUMBLE`, `HOP` or `SESSION`. Returns the window and the index of its time column.
    pub(crate) fn window_of(self, name: &str, arguments: &[&ast::Expr]) -> Result<(WindowSpec, usize)> {
        let malformed = || {
            let message =
                format!("{name} takes a time attribute and intervals, not {}", plural(arguments.len(), "argument"));
            invalid(self.at, message).with_hint(example(name))
        };
        let (time, lengths) = arguments.split_first().ok_or_else(malformed)?;
        let place = start(time.span(), self.at);
        let bound = self.bind(time)?;
        let no_column = || invalid(place, format!("{time} is not a time attribute")).with_hint(example(name));
        let index = column_index(&bound.expr).ok_or_else(no_column)?;
        check_time(&self.scope.columns[index], place, false)?;
        let offset = |expr: Option<&&ast::Expr>| match expr {
            Some(expr) => interval_ms(expr, start(expr.span(), self.at)),
            None => Ok(0),
        };
        let window = match (name, lengths) {
            ("TUMBLE", [size, rest @ ..]) if rest.len() <= 1 => {
                WindowSpec::Tumble { size_ms: positive(size, "size", self.at)?, offset_ms: offset(rest.first())? }
            }
            ("HOP", [slide, size, rest @ ..]) if rest.len() <= 1 => {
                let slide_ms = positive(slide, "slide", self.at)?;
                let size_ms = positive(size, "size", self.at)?;
                without_gaps(size_ms, slide_ms, self.at)?;
                WindowSpec::Hop { size_ms, slide_ms, offset_ms: offset(rest.first())? }
            }
            ("SESSION", [gap]) => WindowSpec::Session { gap_ms: positive(gap, "gap", self.at)? },
            _ => return Err(malformed()),
        };
        Ok((window, index))
    }

    /// Binds an auxiliary function such as `TUMBLE_START(ts, size)`.
    pub(crate) fn window_border(self, (name, border): (&str, &str), arguments: &[&ast::Expr]) -> Result<Value> {
        let called = format!("{name}_{border}");
        let grouped = self.group_window.ok_or_else(|| {
            invalid(self.at, format!("{called} without GROUP BY {name}(…)"))
                .with_hint(format!("{called} is allowed in SELECT and HAVING of a query that groups by {name}(…)."))
        })?;
        if self.window_of(name, arguments)? != (grouped.window, grouped.time) {
            return Err(invalid(self.at, format!("{called} does not match the window in GROUP BY"))
                .with_hint(format!("Use the same arguments as {name} in GROUP BY.")));
        }
        let by_clock = self.scope.columns[grouped.first + 2].role == Role::WindowProctime;
        match border {
            "START" => Ok(self.column(grouped.first)),
            "END" => Ok(self.column(grouped.first + 1)),
            "ROWTIME" if !by_clock => Ok(self.column(grouped.first + 2)),
            "PROCTIME" if by_clock => self.call("proctime", Vec::new()),
            "ROWTIME" => Err(invalid(self.at, format!("{called} requires an event time window"))
                .with_hint(format!("Write {name}_PROCTIME."))),
            _ => Err(invalid(self.at, format!("{called} requires a processing time window"))
                .with_hint(format!("Write {name}_ROWTIME."))),
        }
    }
}

/// Rejects a column that is not a time attribute. `is_bounded` says whether batch mode could read its table.
pub(crate) fn check_time(time: &Column, place: Location, is_bounded: bool) -> Result<()> {
    if time.role.is_event_time() || time.role.is_processing_time() {
        return Ok(());
    }
    let error = invalid(place, format!("column {} is not a time attribute", time.name));
    let type_name = types::name(&time.data_type);
    if !matches!(time.data_type, arrow::datatypes::DataType::Timestamp(..)) {
        return Err(error.with_detail(format!("It is {type_name}, but must be a timestamp.")).with_hint(
            "Compute a timestamp with CAST(… AS TIMESTAMP(3)), or with TO_TIMESTAMP_LTZ(…, 3) from epoch milliseconds. \
             Outside batch mode, do so in a computed column of the table, and declare a WATERMARK FOR it.",
        ));
    }
    let hint = match is_bounded {
        true => {
            "The input is bounded, so SET 'execution.runtime-mode' = 'batch' first. Otherwise, declare a WATERMARK FOR the column on the table."
        }
        false => "Declare a WATERMARK FOR it on the table and select it unmodified, or use a column AS PROCTIME().",
    };
    Err(error.with_detail(format!("It is {type_name}, but has no watermark.")).with_hint(hint))
}

/// Returns the length of an interval in milliseconds, which must be positive.
pub(crate) fn positive(expr: &ast::Expr, what: &str, at: Location) -> Result<i64> {
    let place = start(expr.span(), at);
    let ms = interval_ms(expr, place)?;
    if ms <= 0 {
        return Err(invalid(place, format!("the {what} of a window must be positive")));
    }
    Ok(ms)
}

/// Rejects a hopping window whose slide exceeds its size, which would leave gaps.
pub(crate) fn without_gaps(size_ms: i64, slide_ms: i64, at: Location) -> Result<()> {
    if slide_ms <= size_ms {
        return Ok(());
    }
    Err(invalid(at, format!("the slide of {slide_ms} ms is longer than the size of {size_ms} ms"))
        .with_hint("The order is slide, then size."))
}

/// Rejects a window size that is not a multiple of the step.
pub(crate) fn multiple(size_ms: i64, step_ms: i64, at: Location) -> Result<()> {
    if size_ms % step_ms == 0 {
        return Ok(());
    }
    Err(invalid(at, format!("the size of {size_ms} ms is not a multiple of the step of {step_ms} ms"))
        .with_hint("Flink has the same requirement; the order is step, then size."))
}
