//! Eliminates the common subexpressions of a calc, so that each is evaluated once per batch.
//!
//! For example, a query may use `LOWER(channel)` in its filter and four times in a CASE.
//!
//! Invariant: a fallible expression is never evaluated for a row for which it would not be evaluated otherwise. A
//! subexpression on the right of an AND or in a CASE branch is therefore shared only if it also occurs unconditionally.
//! There are two exceptions:
//!
//! - A field of a ROW is extracted wherever it occurs, because that is free. A CASE copies the rows of each branch, and
//!   would otherwise copy all the other fields too.
//! - An infallible function on the right of an OR is shared. That side is evaluated for all rows anyway, unless nearly
//!   all of them satisfy the left side.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{BinaryExpr, CaseExpr, Column, LikeExpr, Literal};
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_expr_common::physical_expr::is_volatile;
use weir_functions::CoalesceExpr;

type Expr = Arc<dyn PhysicalExpr>;

/// How often an expression occurs.
#[derive(Clone, Copy, Debug, Default)]
struct Uses {
    all: usize,
    /// The number of occurrences that are evaluated for every row.
    always: usize,
}

/// The rows for which a subexpression is evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RowCoverage {
    Few,
    /// The right side of an OR.
    Most,
    All,
}

/// Extracts the subexpressions that `first` evaluates for every row and that occur again in `first` or `rest`, and
/// replaces them with column references. The caller must evaluate the returned expressions first, as columns starting
/// at index `width`.
pub(crate) fn share<'e>(
    first: &mut [&'e mut Expr],
    rest: &mut [&'e mut Expr],
    width: usize,
) -> datafusion::common::Result<Vec<Expr>> {
    let mut uses = HashMap::new();
    first.iter().for_each(|expr| count(expr, RowCoverage::All, &mut uses));
    rest.iter().for_each(|expr| count(expr, RowCoverage::Few, &mut uses));
    uses.retain(|expr, uses| if is_field(expr) { uses.all > uses.always } else { uses.all > 1 && uses.always > 0 });
    if uses.is_empty() {
        return Ok(Vec::new());
    }
    let mut shared: Vec<Expr> = Vec::new();
    for expr in first.iter_mut().chain(rest) {
        let replaced = Arc::clone(expr).transform_down(|node| {
            if !uses.contains_key(&node) {
                return Ok(Transformed::no(node));
            }
            let known = shared.iter().position(|known| known.eq(&node));
            let place = known.unwrap_or(shared.len());
            if known.is_none() {
                shared.push(node);
            }
            let column: Expr = Arc::new(Column::new(&format!("$shared{place}"), width + place));
            Ok(Transformed::new(column, true, TreeNodeRecursion::Jump))
        });
        **expr = replaced.data()?;
    }
    Ok(shared)
}

fn count(expr: &Expr, reach: RowCoverage, uses: &mut HashMap<Expr, Uses>) {
    if is_field(expr) || (is_costly(expr) && !is_volatile(expr)) {
        let uses = uses.entry(Arc::clone(expr)).or_default();
        uses.all += 1;
        uses.always += usize::from(reach == RowCoverage::All || (reach == RowCoverage::Most && is_harmless(expr)));
    }
    if let Some(case) = expr.downcast_ref::<CaseExpr>() {
        // The operand and the first condition are evaluated for every row that reaches the CASE.
        let mut first = reach;
        if let Some(operand) = case.expr() {
            count(operand, reach, uses);
        }
        for (when, then) in case.when_then_expr() {
            count(when, first, uses);
            count(then, RowCoverage::Few, uses);
            first = RowCoverage::Few;
        }
        if let Some(otherwise) = case.else_expr() {
            count(otherwise, RowCoverage::Few, uses);
        }
        return;
    }
    let behind_first = match expr.downcast_ref::<BinaryExpr>().map(BinaryExpr::op) {
        Some(Operator::And) => RowCoverage::Few,
        Some(Operator::Or) => RowCoverage::Most,
        _ if expr.downcast_ref::<CoalesceExpr>().is_some() => RowCoverage::Few,
        _ => RowCoverage::All,
    };
    let mut reach = reach;
    for child in expr.children() {
        count(child, reach, uses);
        reach = reach.min(behind_first);
    }
}

/// Returns whether `expr` is an infallible function call whose arguments are columns and constants.
fn is_harmless(expr: &Expr) -> bool {
    let Some(call) = expr.downcast_ref::<ScalarFunctionExpr>() else { return false };
    let constants: Vec<_> = call.args().iter().map(|arg| arg.downcast_ref::<Literal>().map(Literal::value)).collect();
    let is_plain = |arg: &Expr| arg.downcast_ref::<Column>().is_some() || arg.downcast_ref::<Literal>().is_some();
    call.args().iter().all(is_plain)
        && weir_functions::registry().lookup(call.name()).is_some_and(|function| !function.can_fail(&constants))
}

/// Returns whether `expr` accesses a field of a ROW column, at any depth.
fn is_field(expr: &Expr) -> bool {
    let call = expr.downcast_ref::<ScalarFunctionExpr>().filter(|call| call.name() == "$field");
    call.and_then(|call| call.args().first()).is_some_and(|row| row.downcast_ref::<Column>().is_some() || is_field(row))
}

/// Returns whether evaluating `expr` again costs more than passing its result as a column.
fn is_costly(expr: &Expr) -> bool {
    if let Some(call) = expr.downcast_ref::<ScalarFunctionExpr>() {
        return call.name() != "$field";
    }
    if let Some(binary) = expr.downcast_ref::<BinaryExpr>() {
        return matches!(
            binary.op(),
            Operator::Plus | Operator::Minus | Operator::Multiply | Operator::Divide | Operator::Modulo
        );
    }
    expr.downcast_ref::<CaseExpr>().is_some() || expr.downcast_ref::<LikeExpr>().is_some()
}

#[cfg(test)]
mod tests {
    use arrow_schema::{DataType, Field, Schema};
    use datafusion::logical_expr::{Expr as Logical, ident, lit as literal, when};
    use datafusion::physical_expr::expressions::{binary, case, col, lit};
    use weir_functions::{decode_expr, encode_expr};

    use super::*;
    use crate::testing::schema;

    fn of(left: Expr, op: Operator, right: Expr) -> Expr {
        binary(left, op, right, &schema()).unwrap()
    }

    /// `100 / key`
    fn divided() -> Expr {
        of(lit(100_i64), Operator::Divide, col("key", &schema()).unwrap())
    }

    /// Returns the shared subexpressions and the rewritten expressions. The first expression is the filter.
    fn shared(mut exprs: Vec<Expr>) -> (Vec<String>, Vec<String>) {
        let (first, rest) = exprs.split_at_mut(1);
        let mut first: Vec<&mut Expr> = first.iter_mut().collect();
        let mut rest: Vec<&mut Expr> = rest.iter_mut().collect();
        let shared = share(&mut first, &mut rest, 2).unwrap();
        (shared.iter().map(ToString::to_string).collect(), exprs.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn what_the_filter_computes_is_not_computed_again() {
        let equals = |value: i64| of(divided(), Operator::Eq, lit(value));
        let cases = case(None, vec![(equals(1), lit(1_i64)), (equals(2), lit(2_i64))], None).unwrap();
        let (shared, exprs) = shared(vec![of(divided(), Operator::NotEq, lit(5_i64)), cases]);
        assert_eq!(shared, ["100 / key@0"]);
        assert_eq!(exprs[0], "$shared0@2 != 5");
        assert_eq!(exprs[1], "CASE WHEN $shared0@2 = 1 THEN 1 WHEN $shared0@2 = 2 THEN 2 END");
    }

    /// Returns the shared subexpressions of expressions over a string `s` and a ROW `r` of strings `a` and `b`. The
    /// first expression is the filter.
    fn shared_of(exprs: &[Logical]) -> Vec<String> {
        let text = |name: &str| Field::new(name, DataType::Utf8, true);
        let input = Arc::new(Schema::new(vec![text("s"), Field::new_struct("r", vec![text("a"), text("b")], true)]));
        let decoded = |expr| decode_expr(&encode_expr(expr, String::new()).unwrap(), &input).unwrap();
        shared(exprs.iter().map(decoded).collect()).0
    }

    fn call(name: &str, arguments: Vec<Logical>) -> Logical {
        weir_functions::registry().function(name).unwrap().call(arguments)
    }

    #[test]
    fn fields_are_taken_out_of_their_row_before_a_case_copies_it() {
        let field = |name: &str| call("$field", vec![ident("r"), literal(name)]);
        let chosen = when(field("a").is_null(), field("b")).otherwise(ident("s")).unwrap();
        assert_eq!(shared_of(&[chosen]), ["$field(r@1, b)"]);
    }

    #[test]
    fn only_infallible_subexpressions_are_hoisted_from_the_right_of_an_or() {
        let lower = call("lower", vec![ident("s")]);
        let repeated = call("repeat", vec![ident("s"), literal(9)]);
        let known = ident("r").is_null();
        let is_x = |text: &Logical| text.clone().eq(literal("x"));
        assert_eq!(shared_of(&[known.clone().or(is_x(&lower)), lower.clone()]), ["lower(s@0)"]);
        assert_eq!(shared_of(&[known.clone().and(is_x(&lower)), lower]), [""; 0]);
        assert_eq!(shared_of(&[known.or(is_x(&repeated)), repeated]), [""; 0]);
    }

    #[test]
    fn guarded_subexpressions_are_not_computed_for_all_rows() {
        let known = || of(col("key", &schema()).unwrap(), Operator::NotEq, lit(0_i64));
        let guarded = || of(known(), Operator::And, of(divided(), Operator::Gt, lit(1_i64)));
        let (shared, _) = shared(vec![guarded(), guarded(), divided()]);
        assert_eq!(shared, Vec::<String>::new());
    }
}
