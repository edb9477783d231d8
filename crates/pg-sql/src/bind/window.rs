//! Binds the calls with `OVER`, and their windows and frames.

use std::mem;

use sqlparser::ast::{
    self, FunctionArgumentList, NamedWindowDefinition, NamedWindowExpr, NullTreatment, WindowFrameBound,
    WindowFrameUnits, WindowSpec, WindowType,
};
use weir_pg_types::{Body, CastContext, Error, Result, Scalar, SqlState, Type, cast};

use super::aggregate::{are_same_keys, sets_in_arguments};
use super::call::wrong_kind;
use super::coerce::{check_comparable, is_unknown};
use super::scope::{Clause, Role};
use super::{Binder, ForeignCall, build};
use crate::plan::{ColumnId, Expr, FrameBound, FrameUnit, SortKey, WindowCall};
use crate::syntax::base_and_exclusion;

/// A window, with the calls over it.
pub(super) struct Window {
    pub(super) partition: Vec<Expr>,
    pub(super) order: Vec<SortKey>,
    pub(super) calls: Vec<(ColumnId, WindowCall)>,
}

fn windowing_error(message: impl Into<String>) -> Error {
    SqlState::WINDOWING_ERROR.error(message)
}

/// Returns the position of a bound, from the start of the partition to its end.
fn rank(bound: &WindowFrameBound) -> u8 {
    match bound {
        WindowFrameBound::Preceding(None) => 0,
        WindowFrameBound::Preceding(Some(_)) => 1,
        WindowFrameBound::CurrentRow => 2,
        WindowFrameBound::Following(Some(_)) => 3,
        WindowFrameBound::Following(None) => 4,
    }
}

impl Binder<'_> {
    pub(super) fn define_windows(&mut self, definitions: &[NamedWindowDefinition]) -> Result<()> {
        for NamedWindowDefinition(name, definition) in definitions {
            if self.named_window(&name.value).is_ok() {
                return Err(windowing_error(format!("window \"{}\" is already defined", name.value)));
            }
            let window = match definition {
                NamedWindowExpr::NamedWindow(other) => self.named_window(&other.value)?,
                NamedWindowExpr::WindowSpec(window) => self.complete_window(window)?,
            };
            self.level.named_windows.push((name.value.clone(), window));
        }
        Ok(())
    }

    fn named_window(&self, name: &str) -> Result<WindowSpec> {
        let found = self.level.named_windows.iter().find(|(defined, _)| defined == name);
        let undefined = || SqlState::UNDEFINED_OBJECT.error(format!("window \"{name}\" does not exist"));
        found.map(|(_, window)| window.clone()).ok_or_else(undefined)
    }

    /// Adds the clauses of the window that a definition copies.
    fn complete_window(&self, window: &WindowSpec) -> Result<WindowSpec> {
        let (name, _) = base_and_exclusion(window);
        if name.is_empty() {
            return Ok(window.clone());
        }
        let mut base = self.named_window(name)?;
        if !window.partition_by.is_empty() {
            return Err(windowing_error(format!("cannot override PARTITION BY clause of window \"{name}\"")));
        } else if !window.order_by.is_empty() && !base.order_by.is_empty() {
            return Err(windowing_error(format!("cannot override ORDER BY clause of window \"{name}\"")));
        } else if base.window_frame.is_some() {
            return Err(windowing_error(format!("cannot copy window \"{name}\" because it has a frame clause")));
        }
        base.order_by.extend_from_slice(&window.order_by);
        Ok(WindowSpec { partition_by: base.partition_by, order_by: base.order_by, ..window.clone() })
    }

    pub(super) fn window_call(
        &mut self,
        resolved: ForeignCall,
        function: &ast::Function,
        list: &FunctionArgumentList,
        window: &WindowType,
    ) -> Result<Expr> {
        self.check_window_call(&resolved, function, list)?;
        let written = match window {
            WindowType::NamedWindow(name) => self.named_window(&name.value)?,
            WindowType::WindowSpec(window) => self.complete_window(window)?,
        };
        let filter = self.filter_clause(function)?;
        let enclosing = mem::replace(&mut self.level.clause, Clause::Window);
        let partition = self.exprs(&written.partition_by)?;
        let partition = partition.into_iter().map(|key| self.resolve_unknown(key)).collect::<Result<Vec<_>>>()?;
        partition.iter().try_for_each(|key| check_comparable(&key.data_type, "equality"))?;
        let order = self.sort_keys(&written.order_by)?;
        let (unit, start, end) = self.frame(written.window_frame.as_ref(), &order)?;
        self.level.clause = enclosing;
        // DISTINCT and IGNORE NULLS are extensions.
        let is_distinct = list.duplicate_treatment.is_some();
        let ignores_nulls = function.null_treatment == Some(NullTreatment::IgnoreNulls);
        let (_, exclusion) = base_and_exclusion(&written);
        let call = WindowCall { call: resolved.call, filter, is_distinct, ignores_nulls, unit, start, end, exclusion };
        Ok(self.add_window_call(Window { partition, order, calls: Vec::new() }, call, &resolved.result_type))
    }

    fn check_window_call(
        &self,
        resolved: &ForeignCall,
        function: &ast::Function,
        list: &FunctionArgumentList,
    ) -> Result<()> {
        let name = &resolved.call.function.name;
        let is_distinct = list.duplicate_treatment.is_some();
        match resolved.call.function.body {
            Body::OrderedSet(_) => {
                return Err(Error::unsupported(format!("OVER for the ordered-set aggregate {name}")));
            }
            Body::Window(_) if function.filter.is_some() || is_distinct => {
                return Err(Error::unsupported(format!("FILTER or DISTINCT for the window function {name}")));
            }
            Body::Aggregate(_) if function.null_treatment.is_some() => {
                return Err(
                    Error::unsupported(format!("a treatment of NULL for {name} with OVER")).with_hint("Use FILTER.")
                );
            }
            Body::Window(_) | Body::Aggregate(_) if function.within_group.is_empty() => {}
            _ => {
                return Err(wrong_kind(format!(
                    "OVER specified, but {name} is not a window function nor an aggregate function"
                )));
            }
        }
        if !list.clauses.is_empty() {
            return Err(Error::unsupported("ORDER BY among the arguments of a call with OVER"));
        }
        for argument in &resolved.call.arguments {
            if self.uses(argument, self.depth(), |role| *role == Role::Window) {
                return Err(windowing_error("window function calls cannot be nested"));
            } else if self.uses(argument, self.depth(), |role| *role == Role::Set) {
                return Err(sets_in_arguments("window"));
            } else if is_distinct {
                check_comparable(&argument.data_type, "equality")?;
            }
        }
        self.level.clause.check(&Role::Window)
    }

    fn add_window_call(&mut self, window: Window, call: WindowCall, result_type: &Type) -> Expr {
        let is_same = |other: &Window| {
            build::are_same(&other.partition, &window.partition) && are_same_keys(&other.order, &window.order)
        };
        let position = self.level.windows.iter().position(is_same).unwrap_or(self.level.windows.len());
        if position == self.level.windows.len() {
            self.level.windows.push(window);
        }
        let mut calls = self.level.windows[position].calls.iter();
        if let Some((id, _)) = calls.find(|(_, other)| *other == call && build::is_same_call(&other.call, &call.call)) {
            return self.reference(*id);
        }
        let id = self.new_column(result_type, Role::Window);
        self.level.windows[position].calls.push((id, call));
        self.reference(id)
    }

    fn frame(
        &mut self,
        frame: Option<&ast::WindowFrame>,
        order: &[SortKey],
    ) -> Result<(FrameUnit, FrameBound, FrameBound)> {
        let Some(frame) = frame else { return Ok((FrameUnit::Range, FrameBound::Unbounded, FrameBound::CurrentRow)) };
        let start = &frame.start_bound;
        let end = frame.end_bound.as_ref().unwrap_or(&WindowFrameBound::CurrentRow);
        if rank(start) > rank(end)
            || *start == WindowFrameBound::Following(None)
            || *end == WindowFrameBound::Preceding(None)
        {
            return Err(windowing_error(format!("a frame cannot start at {start} and end at {end}")));
        }
        let unit = match frame.units {
            WindowFrameUnits::Rows => FrameUnit::Rows,
            WindowFrameUnits::Range => FrameUnit::Range,
            WindowFrameUnits::Groups if order.is_empty() => {
                return Err(windowing_error("GROUPS mode requires an ORDER BY clause"));
            }
            WindowFrameUnits::Groups => FrameUnit::Groups,
        };
        Ok((unit, self.frame_bound(start, unit, order)?, self.frame_bound(end, unit, order)?))
    }

    fn frame_bound(&mut self, bound: &WindowFrameBound, unit: FrameUnit, order: &[SortKey]) -> Result<FrameBound> {
        let (offset, is_preceding) = match bound {
            WindowFrameBound::CurrentRow => return Ok(FrameBound::CurrentRow),
            WindowFrameBound::Preceding(None) | WindowFrameBound::Following(None) => return Ok(FrameBound::Unbounded),
            WindowFrameBound::Preceding(Some(offset)) => (offset, true),
            WindowFrameBound::Following(Some(offset)) => (offset, false),
        };
        let offset = self.row_independent(offset, "a window frame")?;
        match (unit, order) {
            (FrameUnit::Range, [key]) => self.value_bound(key, offset, is_preceding),
            (FrameUnit::Range, _) => {
                Err(windowing_error("RANGE with offset PRECEDING/FOLLOWING requires exactly one ORDER BY column"))
            }
            _ => Ok(FrameBound::Offset { count: self.require(offset, &Type::INT8, "a window frame")?, is_preceding }),
        }
    }

    fn value_bound(&mut self, key: &SortKey, offset: Expr, is_preceding: bool) -> Result<FrameBound> {
        use Scalar::{Date, Float4, Float8, Int2, Int4, Int8, Interval, Numeric, Time, Timestamp, TimestampTz};
        let key_type = &key.value.data_type;
        let unsupported = || {
            Error::unsupported(format!(
                "RANGE with an offset of type {} for a column of type {key_type}",
                offset.data_type
            ))
        };
        // The limit is computed in a type that neither overflows nor wraps around at midnight.
        let (offset_type, limit_type) = match key_type.scalar() {
            Some(Int2 | Int4) if offset.data_type == Type::INT4 || is_unknown(&offset) => (Int4, Int8),
            Some(Int2 | Int4 | Int8) => (Int8, Numeric),
            Some(Numeric) => (Numeric, Numeric),
            Some(Float4 | Float8) => (Float8, Float8),
            Some(Date | Timestamp) => (Interval, Timestamp),
            Some(TimestampTz) => (Interval, TimestampTz),
            Some(Time | Interval) => (Interval, Interval),
            _ => return Err(unsupported()),
        };
        if cast::context(&offset.data_type, &offset_type.into()) != Some(CastContext::Implicit) {
            return Err(unsupported());
        }
        let offset = self.coerce(offset, &offset_type.into())?;
        let symbol = if is_preceding == key.is_descending { "+" } else { "-" };
        let key = self.coerce(key.value.clone(), &limit_type.into())?;
        let limit = self.operator(symbol, key.clone(), offset.clone())?;
        Ok(FrameBound::Value { key, limit, offset, is_preceding })
    }

    /// Binds the argument of a `construct` that is evaluated once for all rows of the level.
    pub(super) fn row_independent(&mut self, expr: &ast::Expr, construct: &str) -> Result<Expr> {
        let bound = self.expr_in(Clause::Limit, expr)?;
        if self.uses(&bound, self.depth(), |role| *role != Role::Internal) {
            return Err(
                SqlState::INVALID_COLUMN_REFERENCE.error(format!("argument of {construct} must not contain variables"))
            );
        }
        Ok(bound)
    }
}
