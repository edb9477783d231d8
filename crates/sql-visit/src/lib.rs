//! Traverses sqlparser's syntax trees through dynamic visitors.
//!
//! Sqlparser's own traversal is generic, so each visitor and each closure compiles it again for hundreds of node types.
//! This crate compiles it once for reading and once for rewriting. `clippy.toml` rejects the generic functions elsewhere.

#![expect(clippy::disallowed_methods, reason = "this crate has the only instances of the generic traversal")]

use std::ops::ControlFlow;

use sqlparser::ast::{
    Expr, GroupByExpr, Ident, LimitClause, ObjectName, OrderBy, OrderByExpr, Query, Select, SelectItem, Statement,
    TableFactor, ValueWithSpan, Visit, VisitMut, Visitor, VisitorMut,
};

/// A node of a syntax tree, with its descendants.
pub trait SyntaxTree {
    /// Calls `visitor` for each node, until it breaks.
    fn walk(&self, visitor: &mut dyn Visitor<Break = ()>) -> ControlFlow<()>;

    /// Like [`SyntaxTree::walk`], for a visitor that changes the nodes.
    fn walk_mut(&mut self, visitor: &mut dyn VisitorMut<Break = ()>) -> ControlFlow<()>;

    /// Returns the first result of `find`, which receives each expression before its operands.
    fn find_expression<T>(&self, mut find: impl FnMut(&Expr) -> Option<T>) -> Option<T> {
        let mut found = None;
        self.any_expression(|expr| {
            found = find(expr);
            found.is_some()
        });
        found
    }

    /// Returns whether any expression satisfies `predicate`, including those in subqueries.
    fn any_expression(&self, mut predicate: impl FnMut(&Expr) -> bool) -> bool {
        self.walk(&mut ExpressionSearch(&mut predicate)).is_break()
    }

    /// Calls `rewrite` for each expression after its operands.
    fn rewrite_expressions(&mut self, mut rewrite: impl FnMut(&mut Expr)) {
        let _never_breaks = self.walk_mut(&mut ExpressionRewriter(&mut rewrite));
    }
}

macro_rules! syntax_trees {
    ($($node:ty),+) => {$(
        // An inlined method would compile the traversal in the calling crate.
        impl SyntaxTree for $node {
            #[inline(never)]
            fn walk(&self, visitor: &mut dyn Visitor<Break = ()>) -> ControlFlow<()> {
                Visit::visit(self, &mut DynamicVisitor(visitor))
            }

            #[inline(never)]
            fn walk_mut(&mut self, visitor: &mut dyn VisitorMut<Break = ()>) -> ControlFlow<()> {
                VisitMut::visit(self, &mut DynamicVisitorMut(visitor))
            }
        }
    )+};
}

syntax_trees!(Expr, Option<LimitClause>, OrderByExpr, Query, SelectItem, Statement, TableFactor, Vec<SelectItem>);

struct DynamicVisitor<'a>(&'a mut dyn Visitor<Break = ()>);

struct DynamicVisitorMut<'a>(&'a mut dyn VisitorMut<Break = ()>);

macro_rules! forward_hooks {
    ($($node:ty: $($hook:ident),+;)+) => {
        #[warn(clippy::missing_trait_methods)]
        impl Visitor for DynamicVisitor<'_> {
            type Break = ();

            $($(fn $hook(&mut self, node: &$node) -> ControlFlow<()> {
                self.0.$hook(node)
            })+)+
        }

        #[warn(clippy::missing_trait_methods)]
        impl VisitorMut for DynamicVisitorMut<'_> {
            type Break = ();

            $($(fn $hook(&mut self, node: &mut $node) -> ControlFlow<()> {
                self.0.$hook(node)
            })+)+
        }
    };
}

forward_hooks! {
    Expr: pre_visit_expr, post_visit_expr;
    GroupByExpr: pre_visit_group_by, post_visit_group_by;
    Ident: pre_visit_ident, post_visit_ident;
    ObjectName: pre_visit_relation, post_visit_relation;
    OrderBy: pre_visit_order_by, post_visit_order_by;
    OrderByExpr: pre_visit_order_by_expr, post_visit_order_by_expr;
    Query: pre_visit_query, post_visit_query;
    Select: pre_visit_select, post_visit_select;
    Statement: pre_visit_statement, post_visit_statement;
    TableFactor: pre_visit_table_factor, post_visit_table_factor;
    ValueWithSpan: pre_visit_value, post_visit_value;
}

struct ExpressionSearch<'a>(&'a mut dyn FnMut(&Expr) -> bool);

impl Visitor for ExpressionSearch<'_> {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        if self.0(expr) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}

struct ExpressionRewriter<'a>(&'a mut dyn FnMut(&mut Expr));

impl VisitorMut for ExpressionRewriter<'_> {
    type Break = ();

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        self.0(expr);
        ControlFlow::Continue(())
    }
}
