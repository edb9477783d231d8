//! Extracts range predicates from a join condition. These are conjuncts of the form `left < right`, where each side is
//! an expression over one of the two rows. If there are none, each branch of an `OR` may have its own, including equalities.
//!
//! Range predicates only select candidate pairs; the full condition is then evaluated on each candidate. An expression
//! that fails for a row is therefore not an error here. That row becomes a candidate for all other rows, and the full
//! condition determines whether there is an error.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use arrow_schema::{DataType, SchemaRef};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::expr::InList;
use datafusion::logical_expr::{Between, BinaryExpr, Case, Expr as Logical, Operator, lit};
use weir_functions::{decode_expr, encode_expr};
use weir_state::values::{Data, Form, Values};
use weir_types::Result;

use super::paired_columns::failed;
use super::tree::{Cut, Point, Span};
use crate::calc::Expr;

/// The maximum precision of a decimal that fits in an `i64`.
const WORD_DIGITS: u8 = 18;

/// An expression over the rows of one input.
#[derive(Clone, Debug)]
pub(super) struct Term {
    logical: Logical,
    input: usize,
    data_type: DataType,
    expr: Expr,
    /// The columns of the input that it reads.
    pub(super) reads: Vec<usize>,
    schema: SchemaRef,
}

/// The value of a term for one row.
#[derive(Clone, Debug)]
pub(super) enum Value {
    Point(Point),
    /// NULL or NaN, for which no comparison is true.
    Unordered,
    /// The evaluation failed.
    Unknown,
}

/// A conjunct `less < more` or `less <= more` whose terms read different inputs.
#[derive(Debug)]
struct Comparison {
    less: Term,
    more: Term,
    strict: bool,
    /// The index of this conjunct in the condition.
    conjunct: usize,
}

/// A bound that a probing row sets on a value of the stored rows that it can match.
#[derive(Debug)]
struct Limit {
    term: Term,
    strict: bool,
}

/// The range predicates for searching the stored rows of one input. Each stored row has a start and an end. A row of
/// the other input sets an upper limit on the start and a lower limit on the end.
#[derive(Debug)]
pub(super) struct Ranges {
    pub(super) start: Term,
    /// `None` if each row's end equals its start.
    pub(super) end: Option<Term>,
    /// The upper limit on the start and the lower limit on the end.
    limits: [Option<Limit>; 2],
    /// The columns of the other input that the rest of the condition reads.
    pub(super) rest_reads: Vec<usize>,
}

impl Ranges {
    /// Extracts the alternative ranges for searching each input. `condition` refers to `joined`, whose first `width` columns
    /// are those of the left input.
    pub(super) fn of(condition: &Logical, joined: &SchemaRef, width: usize) -> [Vec<Self>; 2] {
        let mut all = Vec::new();
        add_conjuncts(condition, &mut all);
        if let [Some(left), Some(right)] = Self::of_conjuncts(&all, joined, width) {
            return [vec![left], vec![right]];
        }
        let of_branch = |branch: &Logical| {
            let mut conjuncts = Vec::new();
            add_conjuncts(without_guards(branch), &mut conjuncts);
            let conjuncts: Vec<Logical> = conjuncts.into_iter().flat_map(equality_as_range).collect();
            let [left, right] = Self::of_conjuncts(&conjuncts, joined, width);
            left.zip(right)
        };
        let of_branches = |conjunct: &Logical| -> Option<(Vec<Self>, Vec<Self>)> {
            let mut branches = Vec::new();
            add_branches(conjunct, &mut branches);
            Some(branches).filter(|branches| branches.len() > 1)?.iter().map(of_branch).collect()
        };
        all.iter().find_map(of_branches).unwrap_or_default().into()
    }

    /// Extracts the ranges of a conjunction. Either both inputs have them, or neither does.
    fn of_conjuncts(all: &[Logical], joined: &SchemaRef, width: usize) -> [Option<Self>; 2] {
        let comparison = |(conjunct, expr): (usize, &Logical)| {
            let Logical::BinaryExpr(BinaryExpr { left, op, right }) = expr else { return None };
            let (less, more) = match op {
                Operator::Lt | Operator::LtEq => (left, right),
                Operator::Gt | Operator::GtEq => (right, left),
                _ => return None,
            };
            let less = Term::new(less, joined, width)?;
            let more = Term::new(more, joined, width)?;
            let strict = matches!(op, Operator::Lt | Operator::Gt);
            let fits = less.input != more.input && less.data_type == more.data_type;
            fits.then_some(Comparison { less, more, strict, conjunct })
        };
        let comparisons: Vec<Comparison> = all.iter().enumerate().filter_map(comparison).collect();
        [0, 1].map(|kept| {
            let (upper, lower) = choose(&comparisons, kept);
            let start = upper.map(|upper| &upper.less).or(lower.map(|lower| &lower.more))?.clone();
            let end = lower.map(|lower| &lower.more).filter(|end| end.logical != start.logical).cloned();
            let is_rest = |place: &usize| ![upper, lower].iter().flatten().any(|used| used.conjunct == *place);
            let read = (0..all.len()).filter(is_rest).flat_map(|place| all[place].column_refs());
            let read = read.filter_map(|column| joined.index_of(&column.name).ok());
            let rest_reads = read.filter(|column| (*column < width) == (kept == 1));
            let rest_reads = rest_reads.map(|column| if kept == 1 { column } else { column - width }).collect();
            let limits = [
                upper.map(|upper| Limit { term: upper.more.clone(), strict: upper.strict }),
                lower.map(|lower| Limit { term: lower.less.clone(), strict: lower.strict }),
            ];
            Some(Self { start, end, limits, rest_reads })
        })
    }

    /// Returns the upper and the lower limit for each row of the other input.
    pub(super) fn limit_values(&self, rows: &RecordBatch) -> Result<[Vec<Value>; 2]> {
        let [upper, lower] = self.limits.each_ref().map(|limit| match limit {
            Some(Limit { term, .. }) => {
                term.values(term.reads.iter().map(|&column| ArrayRef::clone(rows.column(column))).collect())
            }
            None => Ok(Vec::new()),
        });
        Ok([upper?, lower?])
    }

    /// Returns the spans in which the starts and the ends of a row's matches must lie, or `None` if a limit is unknown.
    /// `values` has the limits for all rows of the batch.
    pub(super) fn spans<'a>(&self, values: &'a [Vec<Value>; 2], row: usize) -> Option<[Span<'a>; 2]> {
        let cut = |limit: usize| {
            let (upper, [open, closed]) =
                if limit == 0 { (true, [Cut::Last, Cut::First]) } else { (false, [Cut::First, Cut::Last]) };
            let Some(Limit { strict, .. }) = &self.limits[limit] else { return Some(open) };
            match &values[limit][row] {
                Value::Point(point) => Some(Cut::At { point, behind: upper != *strict }),
                Value::Unordered => Some(closed),
                Value::Unknown => None,
            }
        };
        Some([Span { from: Cut::First, to: cut(0)? }, Span { from: cut(1)?, to: Cut::Last }])
    }
}

/// Chooses the comparisons that bound input `kept` from above and from below. Prefers two that share a term of either
/// input, because they are the most selective.
fn choose(comparisons: &[Comparison], kept: usize) -> (Option<&Comparison>, Option<&Comparison>) {
    let uppers = || comparisons.iter().filter(|comparison| comparison.less.input == kept);
    let lowers = || comparisons.iter().filter(|comparison| comparison.more.input == kept);
    let mut pairs = uppers().flat_map(|upper| lowers().map(move |lower| (upper, lower)));
    match pairs
        .find(|(upper, lower)| upper.less.logical == lower.more.logical || upper.more.logical == lower.less.logical)
    {
        Some((upper, lower)) => (Some(upper), Some(lower)),
        None => (uppers().next(), lowers().next()),
    }
}

/// Appends the conjuncts of `condition` to `all`.
fn add_conjuncts(condition: &Logical, all: &mut Vec<Logical>) {
    match condition {
        Logical::BinaryExpr(BinaryExpr { left, op: Operator::And, right }) => {
            add_conjuncts(left, all);
            add_conjuncts(right, all);
        }
        Logical::Between(Between { expr, negated: false, low, high }) => {
            all.push(Logical::clone(expr).gt_eq(Logical::clone(low)));
            all.push(Logical::clone(expr).lt_eq(Logical::clone(high)));
        }
        // The planner encodes an AND as such a CASE, so that a fallible conjunct is evaluated only for rows that
        // satisfy the preceding ones.
        Logical::Case(Case { expr: None, when_then_expr, else_expr: Some(last) })
            if when_then_expr.iter().all(|(when, then)| guard(when, then).is_some()) =>
        {
            when_then_expr
                .iter()
                .filter_map(|(when, then)| guard(when, then))
                .for_each(|part| add_conjuncts(part, all));
            add_conjuncts(last, all);
        }
        other => all.push(other.clone()),
    }
}

/// Appends the branches of an `OR` or the equalities of an `IN` list to `all`.
fn add_branches(condition: &Logical, all: &mut Vec<Logical>) {
    match condition {
        Logical::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
            add_branches(left, all);
            add_branches(right, all);
        }
        Logical::InList(InList { expr, list, negated: false }) => {
            all.extend(list.iter().map(|item| Logical::clone(expr).eq(item.clone())));
        }
        // The planner encodes an OR with fallible branches as such a CASE, whose last result repeats all branches.
        Logical::Case(Case { expr: None, when_then_expr, else_expr: Some(last) }) => {
            let mut branches = Vec::new();
            add_branches(last, &mut branches);
            let is_repeated = |when: &Logical| {
                let Logical::IsTrue(tested) = when else { return false };
                let mut earlier = Vec::new();
                add_branches(tested, &mut earlier);
                earlier.iter().all(|branch| branches.contains(branch))
            };
            if when_then_expr.iter().all(|(when, _)| is_repeated(when)) {
                all.append(&mut branches);
            } else {
                all.push(condition.clone());
            }
        }
        other => all.push(other.clone()),
    }
}

/// Returns the last result of a CASE whose other results are FALSE, which is the planner's form of a fallible AND in a branch.
fn without_guards(branch: &Logical) -> &Logical {
    match branch {
        Logical::Case(Case { when_then_expr, else_expr: Some(last), .. })
            if when_then_expr.iter().all(|(_, then)| **then == lit(false)) =>
        {
            last
        }
        other => other,
    }
}

/// Rewrites `a = b` as `a <= b` and `a >= b`, and returns any other conjunct unchanged.
fn equality_as_range(conjunct: Logical) -> Vec<Logical> {
    match conjunct {
        Logical::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) => {
            vec![Logical::clone(&left).lt_eq(Logical::clone(&right)), left.gt_eq(*right)]
        }
        other => vec![other],
    }
}

/// Returns `condition` if the branch has the form `WHEN condition IS NOT TRUE THEN FALSE`.
fn guard<'a>(when: &'a Logical, then: &Logical) -> Option<&'a Logical> {
    match (when, then) {
        (Logical::IsNotTrue(condition), Logical::Literal(ScalarValue::Boolean(Some(false)), _)) => Some(condition),
        _ => None,
    }
}

impl Term {
    /// Returns `None` unless the expression reads exactly one input, is deterministic, and has an ordered type.
    fn new(logical: &Logical, joined: &SchemaRef, width: usize) -> Option<Self> {
        let physical = decode_expr(&encode_expr(logical, String::new()).ok()?, joined).ok()?;
        let data_type = physical.data_type(joined).ok()?;
        let (reads, expr) = Expr::new(physical, "").over_what_it_reads().ok()?;
        let input = usize::from(*reads.first()? >= width);
        let is_ordered = Form::of(&data_type).is_ok() && !data_type.is_nested() && data_type != DataType::UInt64;
        if !is_ordered || logical.is_volatile() || usize::from(*reads.last()? >= width) != input {
            return None;
        }
        let schema = Arc::new(joined.project(&reads).ok()?);
        let reads = reads.into_iter().map(|column| column - input * width).collect();
        Some(Self { logical: logical.clone(), input, data_type, expr, reads, schema })
    }

    /// Evaluates the term for each row. `columns` are the columns that it reads.
    pub(super) fn values(&self, columns: Vec<ArrayRef>) -> Result<Vec<Value>> {
        let rows = RecordBatch::try_new(SchemaRef::clone(&self.schema), columns).map_err(|error| failed(&error))?;
        let mut values = Vec::with_capacity(rows.num_rows());
        self.add_values(&rows, &mut values)?;
        Ok(values)
    }

    fn add_values(&self, rows: &RecordBatch, into: &mut Vec<Value>) -> Result<()> {
        let count = rows.num_rows();
        match self.expr.evaluate_array(rows) {
            Ok(array) => {
                let values = Values::new(&array)?;
                into.extend((0..count).map(|row| self.value(&values, row)));
            }
            Err(_) if count > 1 => {
                self.add_values(&rows.slice(0, count / 2), into)?;
                self.add_values(&rows.slice(count / 2, count - count / 2), into)?;
            }
            Err(_) => into.push(Value::Unknown),
        }
        Ok(())
    }

    fn value(&self, values: &Values, row: usize) -> Value {
        if values.is_null(row) {
            return Value::Unordered;
        }
        Value::Point(match &values.data {
            Data::Words(words) => Point::Word(words[row]),
            Data::Floats(floats) if floats[row].is_nan() => return Value::Unordered,
            Data::Floats(floats) => {
                // Positive and negative zero map to the same point.
                let size = floats[row].abs().to_bits() as i64;
                Point::Word(if floats[row] < 0.0 { -size } else { size })
            }
            Data::Wides(wides) if matches!(self.data_type, DataType::Decimal128(..=WORD_DIGITS, _)) => {
                return i64::try_from(wides[row]).map_or(Value::Unknown, |word| Value::Point(Point::Word(word)));
            }
            Data::Wides(wides) => Point::Bytes((wides[row] ^ i128::MIN).to_be_bytes().into()),
            Data::Bytes(bytes) => Point::Bytes(bytes.value(row).into()),
        })
    }
}
