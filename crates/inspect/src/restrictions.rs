//! Rejects the forms of a query for which DataFusion returns wrong rows.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    self, Expr, GroupByExpr, Join, JoinConstraint, JoinOperator, OrderByKind, Select, SelectItem, SetExpr, SetOperator,
    SetQuantifier, TableFactor, Visitor,
};
use weir_sql_visit::SyntaxTree;
use weir_types::{Code, Error, Result};

/// Returns the error that rejects a form of a query.
fn unsupported(form: &str, hint: &str) -> Error {
    Error::new(Code::Unsupported, format!("{form} is not supported in queries of snapshots")).with_hint(hint)
}

/// Checks a statement with all of its subqueries.
///
/// # Errors
/// `UNSUPPORTED`, with another way to write the query.
pub(crate) fn check(statement: &ast::Statement) -> Result<()> {
    let mut checker = SyntaxChecker { result: Ok(()) };
    let _ended = statement.walk(&mut checker);
    checker.result
}

struct SyntaxChecker {
    result: Result<()>,
}

impl SyntaxChecker {
    fn record(&mut self, result: Result<()>) -> ControlFlow<()> {
        self.result = result;
        if self.result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }
}

impl Visitor for SyntaxChecker {
    type Break = ();

    fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<()> {
        let order = match query.order_by.as_ref().map(|order| &order.kind) {
            Some(OrderByKind::Expressions(keys)) => keys.iter().map(|key| &key.expr).collect(),
            _ => Vec::new(),
        };
        self.record(check_body(&query.body, &order))
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        self.record(match factor {
            TableFactor::NestedJoin { table_with_joins, .. } => {
                table_with_joins.joins.iter().try_for_each(|join| check_join(join, &|_| true))
            }
            TableFactor::Table { sample: Some(_), .. } => Err(unsupported("TABLESAMPLE", "Filter by random().")),
            _ => Ok(()),
        })
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        self.record(match expr {
            // DataFusion has no escape character in these patterns.
            Expr::SimilarTo { .. } => Err(unsupported("SIMILAR TO", "Use LIKE, or ~ with a regular expression.")),
            _ => Ok(()),
        })
    }
}

fn check_body(body: &SetExpr, order: &[&Expr]) -> Result<()> {
    match body {
        // DataFusion ignores the number of copies of a row.
        SetExpr::SetOperation { op, set_quantifier: SetQuantifier::All, .. } if *op != SetOperator::Union => {
            Err(unsupported(&format!("{op} ALL"), "Omit ALL. To compare duplicates, group and count the rows first."))
        }
        SetExpr::SetOperation { left, right, .. } => check_body(left, &[]).and_then(|()| check_body(right, &[])),
        SetExpr::Query(query) => check_body(&query.body, order),
        SetExpr::Select(select) => {
            let mut joins = select.from.iter().flat_map(|tables| &tables.joins);
            joins.try_for_each(|join| check_join(join, &|name| may_read_unqualified(select, order, name)))
        }
        _ => Ok(()),
    }
}

/// DataFusion takes a shared column from the left table, even if only the right table has the row.
fn check_join(join: &Join, is_read: &dyn Fn(&str) -> bool) -> Result<()> {
    let (JoinOperator::Right(constraint) | JoinOperator::RightOuter(constraint) | JoinOperator::FullOuter(constraint)) =
        &join.join_operator
    else {
        return Ok(());
    };
    let is_exact = match constraint {
        JoinConstraint::Using(names) => {
            !names.iter().filter_map(|name| name.0.last()?.as_ident()).any(|name| is_read(&name.value))
        }
        JoinConstraint::Natural => false,
        JoinConstraint::On(_) | JoinConstraint::None => true,
    };
    let form = "a shared column of a RIGHT or FULL join with USING or NATURAL";
    if is_exact { Ok(()) } else { Err(unsupported(form, "Join ON a.k = b.k, and select COALESCE(a.k, b.k).")) }
}

/// Returns false only if `select` joins two tables, and reads the column `name` at most with the name of its table.
fn may_read_unqualified(select: &Select, order: &[&Expr], name: &str) -> bool {
    let is_name = |expr: &Expr| matches!(expr, Expr::Identifier(column) if column.value == name);
    let is_alias = |item: &SelectItem| matches!(item, SelectItem::ExprWithAlias { alias, .. } if alias.value == name);
    let order = order.iter().copied().filter(|key| !(is_name(key) && select.projection.iter().any(is_alias)));
    let groups = if let GroupByExpr::Expressions(groups, _) = &select.group_by { &groups[..] } else { &[] };
    let conditions = [&select.selection, &select.having, &select.qualify].into_iter().flatten();
    !matches!(&select.from[..], [tables] if tables.joins.len() == 1)
        || !select.named_window.is_empty()
        || matches!(select.distinct, Some(ast::Distinct::On(_)))
        || select.projection.iter().any(|item| matches!(item, SelectItem::Wildcard(_)) || item.any_expression(is_name))
        || conditions.chain(groups).chain(order).any(|expr| expr.any_expression(is_name))
}
