//! Finds the ends of a window frame.

use weir_pg_types::time::Interval;
use weir_pg_types::{Context, Datum, Error, Result, SqlState, Type, cast};

use super::{Partition, Position};
use crate::execute::compiler::Compiler;
use crate::execute::expression::Expression;
use crate::execute::frame::Frame;
use crate::execute::sort::{Direction, Row};
use crate::plan::{FrameBound, FrameUnit};

/// The start of a frame, or the position after its end.
pub(super) struct Bound {
    kind: Kind,
    unit: FrameUnit,
    is_end: bool,
}

enum Kind {
    Unbounded,
    /// A distance in rows or peer groups. That of `CURRENT ROW` is zero.
    Offset {
        count: Expression,
        is_preceding: bool,
        distance: isize,
    },
    Value(Box<ValueBound>),
}

struct ValueBound {
    key: Expression,
    limit: Expression,
    offset: Expression,
    offset_type: Type,
    is_preceding: bool,
    direction: Direction,
    /// The position of the key in a row. The limit follows it.
    operand: usize,
    is_offset_valid: bool,
}

impl Compiler {
    pub(super) fn bound(
        &mut self,
        bound: &FrameBound,
        unit: FrameUnit,
        is_end: bool,
        direction: Direction,
        operand_count: &mut usize,
    ) -> Result<Bound> {
        let kind = match bound {
            FrameBound::Unbounded => Kind::Unbounded,
            FrameBound::CurrentRow => {
                Kind::Offset { count: Expression::Constant(Datum::Int(0)), is_preceding: false, distance: 0 }
            }
            FrameBound::Offset { count, is_preceding } => {
                Kind::Offset { count: self.expression(count)?, is_preceding: *is_preceding, distance: 0 }
            }
            FrameBound::Value { key, limit, offset, is_preceding } => Kind::Value(Box::new(ValueBound {
                key: self.expression(key)?,
                limit: self.expression(limit)?,
                offset: self.expression(offset)?,
                offset_type: offset.data_type.clone(),
                is_preceding: *is_preceding,
                direction,
                operand: std::mem::replace(operand_count, *operand_count + 2),
                is_offset_valid: false,
            })),
        };
        Ok(Bound { kind, unit, is_end })
    }
}

impl Bound {
    /// Evaluates and checks the offset.
    pub(super) fn open(&mut self, frame: &mut Frame) -> Result<()> {
        let name = if self.is_end { "ending" } else { "starting" };
        let null_error = || SqlState::NULL_VALUE_NOT_ALLOWED.error(format!("frame {name} offset must not be null"));
        match &mut self.kind {
            Kind::Unbounded => {}
            Kind::Offset { count, is_preceding, distance } => {
                let count = count.evaluate(frame)?.as_int().ok_or_else(null_error)?;
                if count < 0 {
                    return Err(offset_error(format!("frame {name} offset must not be negative")));
                }
                let count = isize::try_from(count).unwrap_or(isize::MAX);
                *distance = if *is_preceding { -count } else { count };
            }
            Kind::Value(bound) => {
                let offset = bound.offset.evaluate(frame)?;
                if offset.is_null() {
                    return Err(null_error());
                }
                bound.is_offset_valid = is_valid_offset(&offset, &bound.offset_type, &frame.context)?;
            }
        }
        Ok(())
    }

    /// Appends the key and the limit of a bound by value. The limit is NULL if it is beyond all values of its type.
    pub(super) fn append_operands(&self, frame: &mut Frame, row: &mut Row) -> Result<()> {
        const OVERFLOWS: [SqlState; 2] = [SqlState::NUMERIC_VALUE_OUT_OF_RANGE, SqlState::DATETIME_FIELD_OVERFLOW];
        let Kind::Value(bound) = &self.kind else { return Ok(()) };
        let key = bound.key.evaluate(frame)?;
        if !bound.is_offset_valid && !key.is_null() {
            return Err(offset_error("invalid preceding or following size in window function".into()));
        }
        let limit = match bound.limit.evaluate(frame) {
            Err(error) if OVERFLOWS.contains(&error.state()) => Datum::Null,
            limit => limit?,
        };
        row.extend([key, limit]);
        Ok(())
    }

    /// Returns the position of the bound for the current row.
    pub(super) fn locate(&self, partition: &Partition, current: Position) -> usize {
        let step = usize::from(self.is_end);
        match &self.kind {
            Kind::Unbounded => step * partition.rows.len(),
            Kind::Offset { distance, .. } if self.unit == FrameUnit::Rows => {
                (current.row + step).saturating_add_signed(*distance).min(partition.rows.len())
            }
            Kind::Offset { distance, .. } => {
                partition.group_start((current.group + step).saturating_add_signed(*distance))
            }
            Kind::Value(bound) => match &partition.rows[current.row][bound.operand..] {
                [key, limit, ..] if !key.is_null() => partition.rows.partition_point(|row| {
                    let other = &row[bound.operand];
                    if other.is_null() {
                        bound.direction.has_nulls_first
                    } else if limit.is_null() {
                        !bound.is_preceding
                    } else if is_nan(limit) && !is_nan(key) {
                        // An infinite offset from the opposite infinity includes every number.
                        if is_nan(other) { bound.direction.is_descending } else { self.is_end }
                    } else {
                        let order = bound.direction.compare(other, limit);
                        order.is_lt() || (order.is_eq() && self.is_end)
                    }
                }),
                _ => partition.group_start(current.group + step),
            },
        }
    }
}

fn is_nan(value: &Datum) -> bool {
    match value {
        Datum::Float(value) => value.is_nan(),
        Datum::Numeric(value) => value.is_nan(),
        _ => false,
    }
}

fn offset_error(message: String) -> Error {
    SqlState::INVALID_PRECEDING_OR_FOLLOWING_SIZE.error(message)
}

/// Returns whether an offset is neither negative nor NaN.
fn is_valid_offset(offset: &Datum, data_type: &Type, context: &Context) -> Result<bool> {
    Ok(match offset {
        Datum::Interval(offset) => *offset >= Interval::default(),
        _ => matches!(cast::convert(offset, data_type, &Type::FLOAT8, context)?, Datum::Float(offset) if offset >= 0.0),
    })
}
