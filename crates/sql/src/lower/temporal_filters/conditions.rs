//! Extracts the comparisons with the clock from a node's expressions, as conditions that change only from false to true.

use arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result as DataFusionResult, ScalarValue};
use datafusion::logical_expr::expr::InList;
use datafusion::logical_expr::{Between, BinaryExpr, Case, Expr, ExprSchemable, Operator, binary_expr};
use weir_functions::postgres::{self, PostgresExpression};
use weir_functions::reads_watermark;
use weir_types::Result;

use super::trend::Trend;
use crate::relations::simplify::{can_fail, conjunction, simplify};
use crate::relations::{Column, column, internal, numbered_schema};

/// The longest `IN` list that is expanded. Each value costs two conditions.
const LIST_VALUES_MAX: usize = 16;
/// The formats in which times sort as their strings do. Their prefixes qualify too.
const SORTABLE_FORMATS: [&str; 2] = ["yyyy-MM-dd HH:mm:ss.SSS", "yyyyMMddHHmmss"];

/// Returns whether a node is the current time. `PROCTIME()` is not: it stays the time at which a row arrived.
pub(super) fn is_clock(expr: &Expr) -> bool {
    let Expr::ScalarFunction(call) = expr else { return false };
    call.args.is_empty() && ["current_timestamp", "unix_timestamp"].contains(&call.func.name())
}

pub(super) fn reads_clock(expr: &Expr) -> bool {
    expr.exists(|node| Ok(is_clock(node))).unwrap_or(false)
}

/// Returns whether an expression has a comparison that reads the clock.
pub(super) fn compares_clock(expr: &Expr) -> bool {
    use Operator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    let compares = |node: &Expr| {
        matches!(
            node,
            Expr::BinaryExpr(BinaryExpr { op: Eq | NotEq | Lt | LtEq | Gt | GtEq, .. })
                | Expr::Between(_)
                | Expr::InList(_)
        )
    };
    expr.exists(|node| Ok(compares(node) && reads_clock(node))).unwrap_or(false)
}

/// Replaces the current time with the column `clock`.
pub(super) fn with_clock_column(condition: Expr, clock: usize) -> Result<Expr> {
    let replace = |node: Expr| match &node {
        _ if !is_clock(&node) => Ok(Transformed::no(node)),
        Expr::ScalarFunction(call) if call.func.name() == "unix_timestamp" => {
            Ok(Transformed::yes(weir_functions::registry().function("$epoch_seconds")?.call(vec![column(clock)])))
        }
        _ => Ok(Transformed::yes(column(clock))),
    };
    condition.transform_up(replace).data().map_err(internal)
}

pub(super) fn clock() -> Result<Expr> {
    Ok(weir_functions::registry().function("current_timestamp").map_err(internal)?.call(Vec::new()))
}

/// Returns the current time as a timestamp of this type.
pub(crate) fn clock_as(data_type: &DataType) -> Result<Expr> {
    Ok(datafusion::logical_expr::cast(clock()?, data_type.clone()))
}

/// Returns a function of the clock with its only column in the place of the clock, if it is a time, an integer or a string that
/// never decreases.
pub(crate) fn rising_with_clock(function: Expr) -> Result<Option<Expr>> {
    let conditions = ClockConditions::new(&[])?;
    let is_ordered = function
        .get_type(&conditions.schema)
        .is_ok_and(|it| it.is_temporal() || it.is_signed_integer() || it.is_string());
    (is_ordered && !adds_months(&function) && conditions.trend(&function) == Some(Trend::Rising))
        .then(|| with_clock_column(function, 0))
        .transpose()
}

/// Returns whether an expression may add months, which maps the last days of a month to one day, so that its times recur.
fn adds_months(expr: &Expr) -> bool {
    let is_months = |node: &Expr| match node {
        Expr::Literal(ScalarValue::IntervalYearMonth(_), _) => true,
        Expr::Literal(ScalarValue::IntervalMonthDayNano(interval), _) => interval.is_some_and(|it| it.months != 0),
        // Only the text tells which intervals it adds.
        Expr::ScalarFunction(call) if postgres::call_parts(call).is_some() => true,
        Expr::ScalarFunction(call) if ["$timestamp_add", "$instant_add"].contains(&call.func.name()) => {
            call.args.first().and_then(string_of).is_some_and(|unit| ["MONTH", "QUARTER", "YEAR"].contains(&unit))
        }
        _ => false,
    };
    expr.exists(|node| Ok(is_months(node))).unwrap_or(true)
}

/// Replaces the greatest parts of a condition that depend only on the row.
pub(super) fn replace_operands(condition: Expr, mut replace: impl FnMut(Expr) -> Expr) -> Result<Expr> {
    let visit = |node: Expr| match node.any_column_refs() && !reads_clock(&node) {
        true => Ok(Transformed::new(replace(node), true, TreeNodeRecursion::Jump)),
        false => Ok(Transformed::no(node)),
    };
    condition.transform_down(visit).data().map_err(internal)
}

/// The conditions that have been extracted from the expressions over one input.
pub(super) struct ClockConditions<'a> {
    input: &'a [Column],
    schema: DFSchema,
    pub(super) conditions: Vec<Expr>,
}

impl<'a> ClockConditions<'a> {
    pub(super) fn new(input: &'a [Column]) -> Result<Self> {
        Ok(Self { input, schema: numbered_schema(input)?, conditions: Vec::new() })
    }

    /// Simplifies an expression that reads the clock, and turns its `BETWEEN` and `IN` into plain comparisons.
    pub(super) fn normalized(&self, expr: &Expr) -> Result<Expr> {
        if !reads_clock(expr) {
            return Ok(expr.clone());
        }
        let visit = |node: Expr| Ok(self.expanded(&node).map_or_else(|| Transformed::no(node), Transformed::yes));
        simplify(expr.clone(), self.input)?.transform_up(visit).data().map_err(internal)
    }

    fn expanded(&self, expr: &Expr) -> Option<Expr> {
        let (Expr::Between(Between { expr: subject, negated, .. })
        | Expr::InList(InList { expr: subject, negated, .. })) = expr
        else {
            return None;
        };
        // A random subject must not be evaluated twice.
        self.trend(subject).filter(|_| reads_clock(expr))?;
        let subject = || Expr::clone(subject);
        let holds = match expr {
            Expr::Between(Between { low, high, .. }) => {
                subject().gt_eq(*low.clone()).and(subject().lt_eq(*high.clone()))
            }
            Expr::InList(InList { list, .. }) if list.len() <= LIST_VALUES_MAX => {
                list.iter().map(|value| subject().eq(value.clone())).reduce(Expr::or)?
            }
            _ => return None,
        };
        Some(if *negated { !holds } else { holds })
    }

    /// Rewrites an expression over the input's columns, followed by the conditions. `guard` holds for the rows for which the
    /// expression is evaluated, and protects the operands that can fail, because the conditions are computed for all rows.
    pub(super) fn extract(&mut self, expr: Expr, guard: Option<&Expr>) -> DataFusionResult<Expr> {
        Ok(match expr {
            _ if !reads_clock(&expr) => expr,
            Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::And | Operator::Or), right }) => {
                let is_open = if op == Operator::And { Expr::IsNotFalse } else { Expr::IsNotTrue };
                let inner = narrowed(guard, is_open(left.clone()));
                binary_expr(self.extract(*left, guard)?, op, self.extract(*right, inner.as_ref())?)
            }
            Expr::Case(mut case) if !case.expr.as_deref().is_some_and(reads_clock) => {
                let mut guard = guard.cloned();
                for (test, result) in &mut case.when_then_expr {
                    let holds = case.expr.iter().fold(*test.clone(), |value, subject| Expr::clone(subject).eq(value));
                    **test = self.extract(*test.clone(), guard.as_ref())?;
                    **result = self.extract(*result.clone(), narrowed(guard.as_ref(), holds.clone()).as_ref())?;
                    guard = narrowed(guard.as_ref(), holds.is_not_true());
                }
                case.else_expr =
                    case.else_expr.map(|it| self.extract(*it, guard.as_ref()).map(Box::new)).transpose()?;
                Expr::Case(case)
            }
            _ => match self.extract_comparison(&expr, guard) {
                Some(replacement) => replacement,
                None => expr.map_children(|child| self.extract(child, guard).map(Transformed::yes))?.data,
            },
        })
    }

    fn extract_comparison(&mut self, expr: &Expr, guard: Option<&Expr>) -> Option<Expr> {
        use Operator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
        let Expr::BinaryExpr(BinaryExpr { left, op: op @ (Eq | NotEq | Lt | LtEq | Gt | GtEq), right }) = expr else {
            return None;
        };
        let (rising, op, other) = match self.trend(left)?.minus(self.trend(right)?)? {
            Trend::Rising if expr.any_column_refs() => (left, *op, right),
            Trend::Falling if expr.any_column_refs() => (right, op.swap()?, left),
            _ => return None,
        };
        let guarded = |operand: Expr| match guard.filter(|_| can_fail(&operand)) {
            Some(guard) => Expr::Case(Case::new(None, vec![(guard.clone().into(), operand.into())], None)),
            None => operand,
        };
        let rising = replace_operands(*rising.clone(), guarded).ok()?;
        let other = replace_operands(*other.clone(), guarded).ok()?;
        let mut holds = |op| {
            let condition = binary_expr(rising.clone(), op, other.clone());
            column(self.input.len() + position_in(&mut self.conditions, condition))
        };
        Some(match op {
            Lt => !holds(GtEq),
            LtEq => !holds(Gt),
            Eq => holds(GtEq).and(!holds(Gt)),
            NotEq => (!holds(GtEq)).or(holds(Gt)),
            _ => holds(op),
        })
    }

    /// Returns `None` unless an expression is known to move in one direction.
    fn trend(&self, expr: &Expr) -> Option<Trend> {
        match expr {
            _ if is_clock(expr) => Some(Trend::Rising),
            _ if !expr.is_volatile() && !reads_watermark(expr) => Some(Trend::Constant),
            Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
                Operator::Plus => self.trend(left)?.plus(self.trend(right)?),
                Operator::Minus => self.trend(left)?.minus(self.trend(right)?),
                // The search for the time of a change covers decades, in which a smaller unit than seconds overflows an INT.
                Operator::Multiply if expr.get_type(&self.schema).ok()?.primitive_width()? < size_of::<i64>() => None,
                Operator::Multiply | Operator::Divide if is_positive(right) => self.trend(left),
                Operator::Multiply if is_positive(left) => self.trend(right),
                _ => None,
            },
            Expr::Cast(cast) => self.trend_of_cast(expr, &cast.expr),
            Expr::ScalarFunction(call) => match (call.func.name(), call.args.as_slice()) {
                ("$cast", [value, ..]) => self.trend_of_cast(expr, value),
                ("$to_local" | "$from_local" | "$cut_time" | "$epoch_seconds", [time, ..])
                | ("floor" | "ceil" | "to_timestamp_ltz", [time, ..])
                | ("$floor_time" | "$ceil_time" | "$floor_instant" | "$ceil_instant", [_, time, ..]) => {
                    self.trend(time)
                }
                ("$timestamp_add" | "$instant_add", [_, count, time, ..]) => self.trend(time)?.plus(self.trend(count)?),
                ("$timestamp_diff" | "$instant_diff", [unit, ..]) if is_fraction_of_second(string_of(unit)?) => None,
                ("$timestamp_diff" | "$instant_diff", [_, from, to, ..]) => self.trend(to)?.minus(self.trend(from)?),
                ("$extract", [unit, time]) if ["YEAR", "EPOCH"].contains(&string_of(unit)?) => self.trend(time),
                ("date_format" | "$format_instant", [time, format, ..]) if is_sortable(string_of(format)?) => {
                    self.trend(time)
                }
                _ => self.trend_in_postgres(postgres::call_parts(call)?),
            },
            _ => None,
        }
    }

    fn trend_in_postgres(&self, (text, time_zone, operands): (&str, &str, &[Expr])) -> Option<Trend> {
        let operand_types =
            operands.iter().map(|operand| operand.get_type(&self.schema).ok()).collect::<Option<_>>()?;
        let trends = operands.iter().map(|operand| self.trend(operand)).collect::<Option<Vec<_>>>()?;
        let expression = PostgresExpression {
            text: text.to_owned(),
            time_zone: time_zone.to_owned(),
            operand_types,
            has_library: true,
        };
        Trend::of_postgres(&expression.bind().ok()?, &trends)
    }

    fn trend_of_cast(&self, cast: &Expr, value: &Expr) -> Option<Trend> {
        use DataType::{Date32, Decimal128, Float64, Int64, Timestamp};
        let keeps_order = match (value.get_type(&self.schema).ok()?, cast.get_type(&self.schema).ok()?) {
            (Date32 | Timestamp(..), to) => matches!(to, Date32 | Timestamp(..)) || to.is_string(),
            (from, Int64 | Float64 | Decimal128(..)) => from.is_numeric(),
            _ => false,
        };
        self.trend(value).filter(|_| keeps_order)
    }
}

/// Adds a test to a guard, unless its value could differ in a second evaluation.
fn narrowed(guard: Option<&Expr>, test: Expr) -> Option<Expr> {
    conjunction(guard.cloned().into_iter().chain(Some(test).filter(|test| !test.is_volatile())))
}

/// Returns the index of an expression in a list, to which it is added if necessary.
pub(super) fn position_in(list: &mut Vec<Expr>, expr: Expr) -> usize {
    list.iter().position(|known| *known == expr).unwrap_or_else(|| {
        list.push(expr);
        list.len() - 1
    })
}

fn is_positive(expr: &Expr) -> bool {
    expr.as_literal().and_then(|value| value.cast_to(&DataType::Float64).ok()).is_some_and(|value| value > 0.0.into())
}

fn is_fraction_of_second(unit: &str) -> bool {
    unit.ends_with("SECOND") && unit != "SECOND"
}

fn string_of(expr: &Expr) -> Option<&str> {
    expr.as_literal()?.try_as_str()?
}

/// A prefix must end with a whole field, because a shorter field is not padded.
fn is_sortable(format: &str) -> bool {
    let mut rests = SORTABLE_FORMATS.iter().filter_map(|sortable| sortable.strip_prefix(format));
    rests.any(|rest| rest.chars().next() != format.chars().next_back())
}
