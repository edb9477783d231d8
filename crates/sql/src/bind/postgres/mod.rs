//! Binds expressions by PostgreSQL's rules, for materialized views.
//!
//! The binder of queries decides the type and the meaning of each operation. It receives the largest possible part of an
//! expression as SQL text, whose operands are bound here: columns, aggregates, subqueries and Flink's functions. An
//! operation that it rejects follows Flink's rules, which no query can contradict.
//!
//! Invariant: an operation becomes a native expression only where both dialects agree. The planner needs those to find join
//! keys, rank limits, time bounds and conditions on the clock.

mod aggregates;
mod agreement;
mod json;
mod lossy;
pub(crate) mod numerics;
mod storage;
mod term;
mod whole_rows;

use sqlparser::ast::{self, BinaryOperator, UnaryOperator};
use weir_functions::budget;
use weir_functions::postgres::library;
use weir_pg_sql::plan::{ExprKind, Node};
use weir_pg_types::arrow::contains_numeric_type;
use weir_pg_types::time::Timestamp;
use weir_pg_types::{Type, Volatility, registry};
use weir_sql_visit::SyntaxTree;
use weir_types::Result;

use super::context::{Context, Value};
use super::{is_subquery, listed};
use crate::error::{placed, refuse_if, unsupported};
use crate::reference;
use crate::relations::simplify::can_fail;
use crate::syntax::clauses::arguments;
use crate::syntax::dialect::Rules;
use term::{Fragment, Term, operand_index, take_operands, with_qualified_root};

pub(crate) use lossy::{check_comparable, common_lossy_type};
pub(crate) use storage::common_type;

/// The calls that PostgreSQL's binder resolves without its registry.
const SPECIAL_FORMS: [&str; 6] = ["coalesce", "greatest", "json", "least", "nullif", "row"];

/// The functions that read the clock of the job.
const CLOCKS: [&str; 6] = ["current_date", "current_time", "current_timestamp", "localtime", "localtimestamp", "now"];

/// A time on another day than the Unix epoch.
const LATER_TIME: Timestamp = Timestamp { microseconds: 1 << 50, nanoseconds: 0 };

impl Context<'_> {
    /// Binds an expression by PostgreSQL's rules.
    pub(super) fn bind_postgres(self, expr: &ast::Expr) -> Result<Value> {
        let term = Self { is_flink_argument: false, ..self }.term(expr)?;
        if self.is_flink_argument { self.at(expr).rounded_for_flink(&term) } else { self.at(expr).stored(&term) }
    }

    fn term(self, expr: &ast::Expr) -> Result<Term> {
        let cx = self.enter(expr)?;
        if let Some(operand) = operand_index(expr).and_then(|index| cx.operands.get(index)) {
            return Ok(Term::Native(operand.clone()));
        }
        if let Some(literal) = Term::of_literal(expr) {
            return Ok(literal);
        }
        if let Some(subscripted) = with_qualified_root(expr) {
            return cx.operation(&subscripted);
        }
        if let ast::Expr::Function(call) = expr
            && !cx.is_user_call(call)
            && let Some(term) = cx.aggregate_term(call)?
        {
            return Ok(term);
        }
        match expr {
            ast::Expr::Nested(inner) => cx.term(inner).map(Term::parenthesized),
            ast::Expr::Function(_) if cx.is_native(expr) => cx.flink_call(expr).map(Term::Native),
            ast::Expr::Case { .. } if cx.is_native(expr) => {
                Self { is_flink_argument: true, ..cx }.bind_flink(expr).map(Term::Native)
            }
            _ if cx.is_native(expr) => cx.bind_flink(expr).map(Term::Native),
            _ => cx.operation(expr),
        }
    }

    /// Binds a call by Flink's rules. Such a function reads and returns the stored types.
    fn flink_call(self, expr: &ast::Expr) -> Result<Value> {
        Ok(Value { lossy_type: None, ..Self { is_flink_argument: true, ..self }.bind_flink(expr)? })
    }

    fn is_user_call(self, call: &ast::Function) -> bool {
        self.functions.is_some_and(|functions| functions.find(&call.name).is_some())
    }

    /// Returns whether Flink's rules apply to a node, whatever its operands are.
    fn is_native(self, expr: &ast::Expr) -> bool {
        use ast::Expr::{IsFalse, IsNotFalse, IsNotTrue, IsNotUnknown, IsTrue, IsUnknown};
        match expr {
            ast::Expr::Identifier(_)
            | ast::Expr::CompoundIdentifier(_)
            | ast::Expr::BinaryOp { op: BinaryOperator::And | BinaryOperator::Or, .. }
            | ast::Expr::UnaryOp { op: UnaryOperator::Not, .. } => true,
            IsTrue(_) | IsNotTrue(_) | IsFalse(_) | IsNotFalse(_) | IsUnknown(_) | IsNotUnknown(_) => true,
            ast::Expr::CompoundFieldAccess { access_chain, .. } => {
                access_chain.iter().any(|part| matches!(part, ast::AccessExpr::Dot(_)))
            }
            ast::Expr::Case { conditions, .. } => conditions.iter().any(|when| listed(&when.condition).is_some()),
            // Only Flink's dialect has a sign before the literal.
            ast::Expr::Interval(interval) => matches!(*interval.value, ast::Expr::UnaryOp { .. }),
            ast::Expr::Function(call) if self.rules == Rules::Postgres && has_java_pattern(call) => true,
            ast::Expr::Function(call) => {
                let name = call.name.to_string().to_lowercase();
                let is_of_flink = name.starts_with('$') || reference::lookup(&name).is_some();
                let is_of_postgres = SPECIAL_FORMS.contains(&&*name)
                    || json::FUNCTIONS.contains(&&*name)
                    || !registry().overloads(&name).is_empty()
                    || (self.rules == Rules::Postgres && library::has_immutable(&name));
                self.is_user_call(call) || CLOCKS.contains(&&*name) || (is_of_flink && !is_of_postgres)
            }
            _ => is_subquery(expr),
        }
    }

    /// Binds an operator, a cast or a call of a scalar function.
    fn operation(self, expr: &ast::Expr) -> Result<Term> {
        let (node, operands) = take_operands(expr);
        let terms = operands.iter().map(|operand| self.term(operand)).collect::<Result<Vec<_>>>()?;
        if let Some(value) = self.agreed(&node, &terms)? {
            return Ok(Term::Native(value));
        }
        let fragment = match self.fused(&node, &terms) {
            Ok(fragment) => fragment,
            // The clauses of these functions are not operands to Flink's rules.
            Err(error) if json::standard_text(expr).is_some() => {
                let value = self.natively(&node, &terms).or_else(|_| self.flink_call(expr));
                return value.map(Term::Native).map_err(|_| error);
            }
            Err(error) => return self.natively(&node, &terms).map(Term::Native).map_err(|_| error),
        };
        self.check_repeatable(&fragment, expr, &terms)?;
        refuse_if(
            self.rules == Rules::Postgres && library::has_strftime_pattern(&fragment.plan),
            self.at,
            "a pattern of strftime in a materialized view",
            "Write one of PostgreSQL's patterns, such as 'YYYY-MM-DD HH24:MI'.",
        )?;
        self.check_days_are_known(&node, &terms, &fragment.plan.data_type)?;
        let is_key =
            |value: &Value| self.grouping.iter().flat_map(|it| &it.keys).any(|key| key.value.expr == value.expr);
        let value = match self.lazily(&node, &terms, &fragment) {
            // Only as an operand is a grouping key recognised.
            None if self.calls.is_some() => self.stored_fragment(&fragment).ok().filter(is_key),
            value => value,
        };
        Ok(value.map_or_else(|| Term::Text(Box::new(fragment)), Term::Native))
    }

    /// Binds a node, whose operands are placeholders for `terms`, by PostgreSQL's rules.
    fn fused(self, node: &ast::Expr, terms: &[Term]) -> Result<Fragment> {
        let (syntax, operands) = term::substitute(node, terms);
        let expression = self.expression(&syntax, &operands);
        budget::charge(expression.text.len());
        let plan = expression.bind().map_err(|error| placed(self.at, error.into_report()))?;
        Ok(Fragment { syntax, operands, plan })
    }

    /// Binds a node, whose operands are placeholders for `terms`, by Flink's rules.
    fn natively(self, node: &ast::Expr, terms: &[Term]) -> Result<Value> {
        let operands = terms.iter().map(|term| self.rounded_for_flink(term)).collect::<Result<Vec<_>>>()?;
        self.natively_over(node, terms, &operands)
    }

    /// Like [`Self::natively`], with the values of the terms.
    fn natively_over(self, node: &ast::Expr, terms: &[Term], operands: &[Value]) -> Result<Value> {
        let mut node = node.clone();
        node.rewrite_expressions(|part| {
            if let Some(Term::Literal(literal)) = operand_index(part).and_then(|index| terms.get(index)) {
                *part = ast::Expr::value(literal.clone());
            }
        });
        Ok(Value { lossy_type: None, ..Context { operands, ..self }.bind_flink(&node)? })
    }

    /// Binds a CASE or COALESCE natively if it guards an operand that can fail, because a fragment evaluates all its
    /// operands for every row.
    fn lazily(self, node: &ast::Expr, terms: &[Term], whole: &Fragment) -> Option<Value> {
        let results: Vec<usize> = match node {
            ast::Expr::Case { conditions, else_result, .. } => conditions
                .iter()
                .map(|when| &when.result)
                .chain(else_result.as_deref())
                .filter_map(operand_index)
                .collect(),
            ast::Expr::Function(call) if call.name.to_string() == "coalesce" => (0..terms.len()).collect(),
            _ => return None,
        };
        if !terms.iter().skip(1).flat_map(Term::operands).any(|operand| can_fail(&operand.expr)) {
            return None;
        }
        let column_type = self.column_type(whole).ok()?;
        let mut terms = terms.to_vec();
        for &index in &results {
            let result = self.converted(&terms[index], &whole.plan.data_type).ok()?;
            terms[index] = Term::Native(self.stored_as(&result, column_type.clone()).ok()?);
        }
        let operands = terms.iter().map(|term| self.stored(term).ok()).collect::<Option<Vec<_>>>()?;
        let mut compared = operands.iter().enumerate().filter(|(index, _)| !results.contains(index));
        if compared.any(|(_, operand)| contains_numeric_type(&operand.data_type)) {
            return None;
        }
        Some(Value { lossy_type: self.lossy_type(whole).ok()?, ..self.natively_over(node, &terms, &operands).ok()? })
    }

    /// Rejects an expression whose value depends on when or where it is evaluated.
    fn check_repeatable(self, fragment: &Fragment, written: &ast::Expr, terms: &[Term]) -> Result<()> {
        let varies = |node: Node<'_>| {
            let Node::Expr(expr) = node else { return false };
            matches!(&expr.kind, ExprKind::Call(call) if call.function.volatility != Volatility::Immutable)
        };
        let has_literal = terms.is_empty() || terms.iter().any(|term| term.data_type() == Type::UNKNOWN);
        let later = has_literal.then(|| self.expression(&fragment.syntax, &fragment.operands).bind_at(LATER_TIME));
        if Node::Expr(&fragment.plan).contains(&varies)
            || later.is_some_and(|later| !later.is_ok_and(|it| it == fragment.plan))
        {
            let hint = "Its value can change without a change of the rows. Use now() or current_date for the time.";
            return Err(unsupported(self.at, format!("{written} in a materialized view"), hint));
        }
        Ok(())
    }
}

/// Returns whether a call parses a time by a pattern such as `yyyy-MM-dd HH:mm`. To PostgreSQL, that names the month twice.
fn has_java_pattern(call: &ast::Function) -> bool {
    let [_, ast::Expr::Value(pattern)] = arguments(call)[..] else { return false };
    let pattern = pattern.to_string();
    ["to_date", "to_timestamp"].contains(&&*call.name.to_string())
        && (pattern.contains("MMM") || (pattern.contains("MM") && pattern.contains("mm")))
}
