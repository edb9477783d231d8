//! Visits the parts of a plan.

use super::{ColumnId, Expr, ExprKind, FrameBound, Relation, SubqueryKind};

/// A part of a plan.
#[derive(Clone, Copy, Debug)]
pub enum Node<'a> {
    /// An expression.
    Expr(&'a Expr),
    /// A relation.
    Relation(&'a Relation),
}

impl<'a> Node<'a> {
    /// Visits this node, and then all nodes below it, including those of subqueries.
    pub fn walk(self, visit: &mut dyn FnMut(Node<'a>)) {
        visit(self);
        match self {
            Self::Expr(expr) => {
                if let ExprKind::Subquery(subquery) = &expr.kind {
                    Self::Relation(&subquery.input).walk(visit);
                }
                expr.operands().into_iter().for_each(|operand| Self::Expr(operand).walk(visit));
            }
            Self::Relation(relation) => {
                relation.inputs().into_iter().for_each(|input| Self::Relation(input).walk(visit));
                relation.expressions().into_iter().for_each(|expr| Self::Expr(expr).walk(visit));
            }
        }
    }

    /// Returns whether `test` holds for this node or for one below it.
    pub fn contains(self, test: &dyn Fn(Node<'a>) -> bool) -> bool {
        let mut is_found = false;
        self.walk(&mut |node| is_found = is_found || test(node));
        is_found
    }
}

/// Defines the accessors of the direct parts of nodes, for shared or for mutable references.
macro_rules! accessors {
    ($operands:ident, $inputs:ident, $expressions:ident, $iter:ident $(, $mut:tt)?) => {
        impl Expr {
            /// Returns the direct operands. The relation of a subquery is not one of them.
            pub fn $operands(&$($mut)? self) -> Vec<&$($mut)? Expr> {
                use ExprKind::*;
                match &$($mut)? self.kind {
                    Constant(_) | Parameter(_) | Column(_) => Vec::new(),
                    Call(call) => call.arguments.$iter().collect(),
                    Cast(operand) | IsNull(operand) | Not(operand) | Field(operand, _) => vec![operand],
                    Compare(_, first, second)
                    | NotDistinct(first, second)
                    | Let { value: first, body: second, .. }
                    | AnyElement { array: first, test: second, .. } => vec![first, second],
                    And(list) | Or(list) | Coalesce(list) | Array(list) | Record(list) => list.$iter().collect(),
                    Case { branches, otherwise } => {
                        let branches = branches.$iter().flat_map(|(condition, result)| [condition, result]);
                        branches.chain([&$($mut)? **otherwise]).collect()
                    }
                    Subquery(subquery) => match &$($mut)? subquery.kind {
                        SubqueryKind::Exists => Vec::new(),
                        SubqueryKind::Scalar(value) | SubqueryKind::Array(value) | SubqueryKind::Any(value) => vec![value],
                    },
                }
            }
        }

        impl Relation {
            /// Returns the direct inputs. An input can refer only to those before it.
            pub fn $inputs(&$($mut)? self) -> Vec<&$($mut)? Relation> {
                use Relation::*;
                match self {
                    Scan { .. } | IndexScan { .. } | Values { .. } | CteScan { .. } => Vec::new(),
                    Filter { input, .. }
                    | Project { input, .. }
                    | ProjectSet { input, .. }
                    | Aggregate { input, .. }
                    | Window { input, .. }
                    | Distinct { input, .. }
                    | Sort { input, .. }
                    | TopSort { input, .. }
                    | Limit { input, .. }
                    | Cache { input, .. } => vec![input],
                    Join { left, right, .. } | HashJoin { left, right, .. } => vec![left, right],
                    SetOperation { operands, .. } => operands.$iter().map(|operand| &$($mut)? operand.input).collect(),
                    With { definition, input, .. } => vec![&$($mut)? definition.input, input],
                    RecursiveUnion { initial, step, .. } => vec![&$($mut)? initial.input, &$($mut)? step.input],
                }
            }

            /// Returns the expressions of this node, without those of its inputs.
            pub fn $expressions(&$($mut)? self) -> Vec<&$($mut)? Expr> {
                use Relation::*;
                let mut found = Vec::new();
                match self {
                    Scan { .. } | CteScan { .. } | SetOperation { .. } | With { .. } | RecursiveUnion { .. } => {}
                    Values { rows, .. } => found.extend(rows.$iter().flatten()),
                    IndexScan { access, .. } => {
                        for condition in access.conditions.$iter() {
                            found.extend(condition.prefix.$iter().flatten());
                            found.extend(condition.bounds.$iter().map(|(_, value)| value));
                        }
                    }
                    Filter { condition, .. } | Join { condition, .. } => found.push(condition),
                    Project { columns, .. } => found.extend(columns.$iter().map(|(_, value)| value)),
                    ProjectSet { calls, .. } => found.extend(calls.$iter().flat_map(|(_, call)| call.arguments.$iter())),
                    Distinct { keys, .. } => found.extend(keys),
                    Sort { keys, .. } | TopSort { keys, .. } => found.extend(keys.$iter().map(|key| &$($mut)? key.value)),
                    Limit { offset, count, ties, .. } => found.extend(offset.$iter().chain(count).chain(ties)),
                    Cache { keys, .. } => {
                        found.extend(keys.$iter().flat_map(|key| [&$($mut)? key.stored, &$($mut)? key.probe]));
                    }
                    HashJoin { keys, condition, .. } => {
                        found.extend(keys.$iter().flat_map(|key| [&$($mut)? key.stored, &$($mut)? key.probe]));
                        found.push(condition);
                    }
                    Aggregate { keys, calls, .. } => {
                        found.extend(keys.$iter().map(|(_, key)| key));
                        for (_, aggregate) in calls {
                            found.extend(aggregate.call.arguments.$iter().chain(aggregate.filter.$iter()));
                            found.extend(aggregate.order.$iter().map(|key| &$($mut)? key.value));
                        }
                    }
                    Window { partition, order, calls, .. } => {
                        found.extend(partition.$iter().chain(order.$iter().map(|key| &$($mut)? key.value)));
                        for (_, window) in calls {
                            found.extend(window.call.arguments.$iter().chain(window.filter.$iter()));
                            for bound in [&$($mut)? window.start, &$($mut)? window.end] {
                                match bound {
                                    FrameBound::Unbounded | FrameBound::CurrentRow => {}
                                    FrameBound::Offset { count, .. } => found.push(count),
                                    FrameBound::Value { key, limit, offset, .. } => found.extend([key, limit, offset]),
                                }
                            }
                        }
                    }
                }
                found
            }
        }
    };
}

accessors!(operands, inputs, expressions, iter);
accessors!(operands_mut, inputs_mut, expressions_mut, iter_mut, mut);

impl Expr {
    /// Applies `change` to all expressions below this one, including those of subqueries, and then to this one.
    pub fn rewrite(&mut self, change: &mut dyn FnMut(&mut Expr)) {
        if let ExprKind::Subquery(subquery) = &mut self.kind {
            subquery.input.rewrite(change);
        }
        self.operands_mut().into_iter().for_each(|operand| operand.rewrite(change));
        change(self);
    }
}

impl Relation {
    /// Applies [`Expr::rewrite`] to the expressions of this node and of all nodes below it.
    pub fn rewrite(&mut self, change: &mut dyn FnMut(&mut Expr)) {
        self.inputs_mut().into_iter().for_each(|input| input.rewrite(change));
        self.expressions_mut().into_iter().for_each(|expr| expr.rewrite(change));
    }

    /// Returns the columns that this node itself defines.
    pub fn defined_columns(&self) -> Vec<ColumnId> {
        fn ids<T>(columns: &[(ColumnId, T)]) -> impl Iterator<Item = ColumnId> {
            columns.iter().map(|(id, _)| *id)
        }
        match self {
            Self::Scan { columns, .. } | Self::IndexScan { columns, .. } => ids(columns).collect(),
            Self::Values { columns, .. }
            | Self::SetOperation { columns, .. }
            | Self::CteScan { columns, .. }
            | Self::RecursiveUnion { columns, .. } => columns.clone(),
            Self::Project { columns, .. } => ids(columns).collect(),
            Self::ProjectSet { calls, ordinality, .. } => ids(calls).chain(*ordinality).collect(),
            Self::Aggregate { keys, set_index, calls, .. } => ids(keys).chain(*set_index).chain(ids(calls)).collect(),
            Self::Window { calls, .. } => ids(calls).collect(),
            _ => Vec::new(),
        }
    }

    /// Returns the columns of the rows.
    pub fn output_columns(&self) -> super::ColumnSet {
        let mut columns = match self {
            Self::Aggregate { .. } | Self::SetOperation { .. } | Self::RecursiveUnion { .. } => Default::default(),
            Self::With { input, .. } => input.output_columns(),
            Self::Join { left, right, .. } | Self::HashJoin { left, right, .. } => {
                let mut columns = left.output_columns();
                columns.extend(right.output_columns());
                columns
            }
            _ => self.inputs().first().map(|input| input.output_columns()).unwrap_or_default(),
        };
        columns.extend(self.defined_columns());
        columns
    }
}
