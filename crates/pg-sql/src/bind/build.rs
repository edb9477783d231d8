//! Creates and compares the nodes of plans.

use std::sync::Arc;

use weir_pg_types::{Comparison, Datum, Function, Type};

use super::Binder;
use crate::plan::{ColumnId, Expr, ExprKind, FunctionCall, Node, Relation};

pub(super) fn typed(kind: ExprKind, data_type: Type) -> Expr {
    Expr { kind, data_type, modifier: None }
}

pub(super) fn constant(value: impl Into<Datum>, data_type: Type) -> Expr {
    typed(ExprKind::Constant(value.into()), data_type)
}

pub(super) fn null(data_type: Type) -> Expr {
    constant(Datum::Null, data_type)
}

/// Returns a string literal, whose type its context decides.
pub(super) fn literal(text: &str) -> Expr {
    constant(text, Type::UNKNOWN)
}

pub(super) fn boolean(value: bool) -> Expr {
    constant(value, Type::BOOL)
}

pub(super) fn call(function: Arc<Function>, arguments: Vec<Expr>, data_type: Type) -> Expr {
    typed(ExprKind::Call(FunctionCall { function, arguments }), data_type)
}

pub(super) fn is_null(operand: Expr) -> Expr {
    typed(ExprKind::IsNull(Box::new(operand)), Type::BOOL)
}

pub(super) fn not(operand: Expr) -> Expr {
    let kind = match operand.kind {
        ExprKind::Not(inner) => return *inner,
        ExprKind::Compare(Comparison::NotEqual, left, right) => ExprKind::Compare(Comparison::Equal, left, right),
        _ => ExprKind::Not(Box::new(operand)),
    };
    typed(kind, Type::BOOL)
}

pub(super) fn and(operands: Vec<Expr>) -> Expr {
    connect(operands, true)
}

pub(super) fn or(operands: Vec<Expr>) -> Expr {
    connect(operands, false)
}

fn connect(operands: Vec<Expr>, is_conjunction: bool) -> Expr {
    let mut flat = Vec::new();
    for operand in operands {
        match (operand.kind, is_conjunction) {
            (ExprKind::And(inner), true) | (ExprKind::Or(inner), false) => flat.extend(inner),
            (kind, _) => flat.push(typed(kind, Type::BOOL)),
        }
    }
    if flat.len() <= 1 {
        return flat.pop().unwrap_or_else(|| boolean(is_conjunction));
    }
    typed(if is_conjunction { ExprKind::And(flat) } else { ExprKind::Or(flat) }, Type::BOOL)
}

/// Returns an expression that is NULL if `condition` is true, and otherwise `value`.
pub(super) fn null_if(condition: Expr, value: Expr) -> Expr {
    let data_type = value.data_type.clone();
    let modifier = value.modifier;
    let branches = vec![(condition, null(data_type.clone()))];
    Expr { kind: ExprKind::Case { branches, otherwise: Box::new(value) }, data_type, modifier }
}

/// Returns the input of a SELECT without FROM.
pub(super) fn single_row() -> Relation {
    Relation::Values { columns: Vec::new(), rows: vec![Vec::new()] }
}

pub(super) fn filter(input: Relation, condition: Expr) -> Relation {
    Relation::Filter { input: Box::new(input), condition }
}

pub(super) fn project(input: Relation, columns: Vec<(ColumnId, Expr)>) -> Relation {
    if columns.is_empty() { input } else { Relation::Project { input: Box::new(input), columns } }
}

pub(super) fn column_id(expr: &Expr) -> Option<ColumnId> {
    if let ExprKind::Column(id) = expr.kind { Some(id) } else { None }
}

pub(super) fn node_count(expr: &Expr) -> usize {
    let mut count = 0;
    Node::Expr(expr).walk(&mut |_| count += 1);
    count
}

/// Returns whether two expressions are written alike, whichever variables they define.
pub(super) fn is_same(left: &Expr, right: &Expr) -> bool {
    if std::mem::discriminant(&left.kind) != std::mem::discriminant(&right.kind) || left.data_type != right.data_type {
        return false;
    }
    if let (ExprKind::Column(left), ExprKind::Column(right)) = (&left.kind, &right.kind) {
        return left == right;
    }
    let left_variables = variables(left);
    let renamed;
    let right = if left_variables.is_empty() {
        right
    } else {
        renamed = rename(right, &variables(right).into_iter().zip(left_variables).collect::<Vec<_>>());
        &renamed
    };
    // Equal constants can still give different results, as 1.0 and 1.00 do.
    left == right && format!("{left:?}") == format!("{right:?}")
}

pub(super) fn are_same<'a>(
    left: impl IntoIterator<Item = &'a Expr>,
    right: impl IntoIterator<Item = &'a Expr>,
) -> bool {
    let mut right = right.into_iter();
    left.into_iter().all(|left| right.next().is_some_and(|right| is_same(left, right))) && right.next().is_none()
}

pub(super) fn is_same_call(left: &FunctionCall, right: &FunctionCall) -> bool {
    left.function == right.function && are_same(&left.arguments, &right.arguments)
}

fn variables(expr: &Expr) -> Vec<ColumnId> {
    let mut found = Vec::new();
    Node::Expr(expr).walk(&mut |node| {
        if let Node::Expr(expr) = node
            && let ExprKind::Let { variable, .. } | ExprKind::AnyElement { element: variable, .. } = expr.kind
        {
            found.push(variable);
        }
    });
    found
}

fn rename(expr: &Expr, replacements: &[(ColumnId, ColumnId)]) -> Expr {
    let mut renamed = expr.clone();
    renamed.rewrite(&mut |expr| {
        if let ExprKind::Column(id) | ExprKind::Let { variable: id, .. } | ExprKind::AnyElement { element: id, .. } =
            &mut expr.kind
            && let Some((_, replacement)) = replacements.iter().find(|(replaced, _)| replaced == id)
        {
            *id = *replacement;
        }
    });
    renamed
}

/// Values that are evaluated once, although an expression uses them several times.
#[derive(Default)]
pub(super) struct Variables(Vec<(ColumnId, Expr)>);

impl Variables {
    /// Returns an expression for `value` that can be repeated within the body of [`Variables::around`].
    pub(super) fn share(&mut self, binder: &mut Binder<'_>, value: Expr) -> Expr {
        if is_simple(&value) { value } else { self.define(binder, value) }
    }

    /// Like [`Variables::share`], but even a column gets a variable, so that no key of `GROUP BY` matches a test of it.
    pub(super) fn define(&mut self, binder: &mut Binder<'_>, value: Expr) -> Expr {
        if matches!(value.kind, ExprKind::Constant(_) | ExprKind::Parameter(_)) {
            return value;
        }
        let (variable, reference) = binder.column_for(&value);
        self.0.push((variable, value));
        reference
    }

    pub(super) fn around(self, body: Expr) -> Expr {
        self.0.into_iter().rfold(body, |body, (variable, value)| Expr {
            data_type: body.data_type.clone(),
            modifier: body.modifier,
            kind: ExprKind::Let { variable, value: Box::new(value), body: Box::new(body) },
        })
    }
}

fn is_simple(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::Constant(_) | ExprKind::Parameter(_) | ExprKind::Column(_) => true,
        ExprKind::Cast(operand) => is_simple(operand),
        _ => false,
    }
}
