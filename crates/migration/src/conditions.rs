//! The conditions that rows have passed: whether one implies another, and whether stored columns suffice to evaluate it.

use std::cmp::Ordering;
use std::rc::Rc;

use datafusion::common::ScalarValue;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::{BinaryExpr, Case, Operator, cast, lit};
use datafusion::prelude::Expr;
use weir_functions::budget;
use weir_types::Result;

use crate::terms::{TermId, Terms, Value, VolatileCalls, column, column_index, internal, widens, widest};

/// One conjunct of a filter.
#[derive(Debug)]
pub(crate) struct Condition {
    pub(crate) id: TermId,
    pub(crate) sql: String,
    /// The condition over `columns`.
    pub(crate) expr: Expr,
    /// The values that `expr` reads, or `None` if it cannot be evaluated on stored rows.
    columns: Option<Rc<[Value]>>,
    /// The comparisons of which the condition is the disjunction, if it has that form.
    alternatives: Option<Vec<Comparison>>,
}

/// A comparison of a value with a literal.
#[derive(Debug)]
struct Comparison {
    value: TermId,
    operator: Operator,
    literal: ScalarValue,
}

impl Condition {
    /// Splits a predicate over numbered columns into its conjuncts, in order of evaluation.
    pub(crate) fn all_of(
        terms: &mut Terms,
        predicate: &Expr,
        columns: &[Value],
        calls: &mut VolatileCalls,
    ) -> Result<Vec<Rc<Self>>> {
        let columns: Rc<[Value]> = columns.into();
        let mut conditions = Vec::new();
        for expr in conjuncts(predicate) {
            let Value { id, sql, .. } = terms.value(expr, &columns, calls)?;
            let alternatives = if expr.is_volatile() { None } else { alternatives(terms, expr, &columns) };
            conditions.push(Rc::new(Self {
                id,
                sql,
                expr: expr.clone(),
                columns: Some(Rc::clone(&columns)),
                alternatives,
            }));
        }
        Ok(conditions)
    }

    /// Returns the condition that a value can be computed, which filters the rows if failed ones are skipped.
    pub(crate) fn of_success(terms: &mut Terms, value: &Value) -> Rc<Self> {
        let id = terms.named("succeeds", [value.id]);
        Rc::new(Self {
            id,
            sql: format!("that {} is valid", value.sql),
            expr: lit(true),
            columns: None,
            alternatives: None,
        })
    }

    /// Returns whether every row that satisfies this condition is known to satisfy `other`.
    pub(crate) fn implies(&self, other: &Self) -> bool {
        if self.id == other.id {
            return true;
        }
        let (Some(own), Some(others)) = (&self.alternatives, &other.alternatives) else { return false };
        own.iter().all(|own| {
            budget::check();
            others.iter().any(|other| own.implies(other))
        })
    }

    /// Rewrites the condition over the `available` ones of the `stored` columns. Returns `None` if it needs other
    /// values, or if evaluating it later can give another result.
    pub(crate) fn over(&self, terms: &mut Terms, stored: &[Value], available: &[usize]) -> Result<Option<Expr>> {
        let Some(columns) = self.columns.as_ref().filter(|_| !self.expr.is_volatile()) else { return Ok(None) };
        let mut is_complete = true;
        let rewritten = self.expr.clone().transform_down(|expr| {
            if matches!(expr, Expr::Literal(..)) {
                return Ok(Transformed::no(expr));
            }
            let (id, data_type) = terms.typed(expr.clone(), columns, &mut VolatileCalls::new())?;
            let fits = |index: &usize| stored[*index].id == id && widens(&stored[*index].data_type, &data_type);
            let Some(index) = available.iter().copied().find(fits) else {
                is_complete &= column_index(&expr).is_none();
                return Ok(Transformed::no(expr));
            };
            let read =
                if stored[index].data_type == data_type { column(index) } else { cast(column(index), data_type) };
            Ok(Transformed::new(read, true, TreeNodeRecursion::Jump))
        });
        let rewritten = rewritten.data().map_err(internal)?;
        Ok(is_complete.then_some(rewritten))
    }
}

fn conjuncts(predicate: &Expr) -> Vec<&Expr> {
    match predicate {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::And, right }) => [conjuncts(left), conjuncts(right)].concat(),
        // The planner guards a conjunct that can fail with `CASE WHEN earlier IS NOT TRUE THEN FALSE ELSE later END`.
        Expr::Case(Case { expr: None, when_then_expr, else_expr: Some(last) }) => {
            let mut all = Vec::new();
            for (when, then) in when_then_expr {
                match when.as_ref() {
                    Expr::IsNotTrue(earlier) if **then == lit(false) => all.extend(conjuncts(earlier)),
                    _ => return vec![predicate],
                }
            }
            [all, conjuncts(last)].concat()
        }
        _ if *predicate == lit(true) => Vec::new(),
        _ => vec![predicate],
    }
}

fn alternatives(terms: &mut Terms, expr: &Expr, columns: &[Value]) -> Option<Vec<Comparison>> {
    match expr {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
            let mut all = alternatives(terms, left, columns)?;
            all.extend(alternatives(terms, right, columns)?);
            Some(all)
        }
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => {
            let (value, _) = terms.typed(Expr::clone(left), columns, &mut VolatileCalls::new()).ok()?;
            Some(vec![Comparison::new(value, *op, right)?])
        }
        Expr::InList(list) if !list.negated => {
            let (value, _) = terms.typed(Expr::clone(&list.expr), columns, &mut VolatileCalls::new()).ok()?;
            list.list.iter().map(|item| Comparison::new(value, Operator::Eq, item)).collect()
        }
        _ => None,
    }
}

impl Comparison {
    /// Returns `None` unless `literal` is a literal that SQL and [`ScalarValue`] order in the same way.
    fn new(value: TermId, operator: Operator, literal: &Expr) -> Option<Self> {
        let Expr::Literal(literal, _) = literal else { return None };
        let is_plain = |number: f64| number.is_normal() || number.to_bits() == 0;
        let is_ordered = match literal {
            ScalarValue::Float32(number) => number.map(f64::from).is_some_and(is_plain),
            ScalarValue::Float64(number) => number.is_some_and(is_plain),
            literal => !literal.is_null() && !literal.data_type().is_nested(),
        };
        is_ordered.then(|| Self { value, operator, literal: widest(literal) })
    }

    fn implies(&self, other: &Self) -> bool {
        use Operator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
        self.value == other.value
            && match (self.literal.partial_cmp(&other.literal), self.operator, other.operator) {
                (Some(Ordering::Greater), Eq | Gt | GtEq, Gt | GtEq | NotEq)
                | (Some(Ordering::Less), Eq | Lt | LtEq, Lt | LtEq | NotEq)
                | (Some(Ordering::Equal), Eq | Gt, GtEq)
                | (Some(Ordering::Equal), Eq | Lt, LtEq) => true,
                (Some(Ordering::Equal), own, other) => own == other,
                _ => false,
            }
    }
}
