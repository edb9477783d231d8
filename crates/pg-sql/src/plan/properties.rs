//! Derives what a part of a plan depends on.

use std::collections::BTreeSet;

use weir_pg_types::Volatility;

use super::{ColumnId, CteId, Expr, ExprKind, FunctionCall, Node, Operand, Relation};

/// A set of columns.
pub type ColumnSet = BTreeSet<ColumnId>;

/// What a part of a plan uses without defining it.
#[derive(Clone, Debug, Default)]
pub struct References {
    /// The columns and variables.
    pub columns: ColumnSet,
    /// The common table expressions and working tables.
    pub ctes: BTreeSet<CteId>,
    /// Whether a volatile function is called.
    pub is_volatile: bool,
}

impl References {
    /// Returns the references of several nodes together.
    pub fn of(nodes: &[Node<'_>]) -> Self {
        let mut found = Self::default();
        let mut defined = Self::default();
        for node in nodes {
            node.walk(&mut |node| match node {
                Node::Expr(expr) => found.add_expr(expr, &mut defined),
                Node::Relation(relation) => found.add_relation(relation, &mut defined),
            });
        }
        found.columns.retain(|column| !defined.columns.contains(column));
        found.ctes.retain(|cte| !defined.ctes.contains(cte));
        found
    }

    /// Returns whether neither a column nor a common table expression is used.
    pub fn is_empty(&self) -> bool {
        self.columns.is_empty() && self.ctes.is_empty()
    }

    fn add_call(&mut self, call: &FunctionCall) {
        self.is_volatile |= call.function.volatility == Volatility::Volatile;
    }

    fn add_expr(&mut self, expr: &Expr, defined: &mut Self) {
        match &expr.kind {
            ExprKind::Column(column) => self.columns.extend([column]),
            ExprKind::Let { variable, .. } | ExprKind::AnyElement { element: variable, .. } => {
                defined.columns.insert(*variable);
            }
            ExprKind::Call(call) => self.add_call(call),
            _ => {}
        }
    }

    fn add_relation(&mut self, relation: &Relation, defined: &mut Self) {
        defined.columns.extend(relation.defined_columns());
        self.columns.extend(relation.operands().into_iter().flat_map(|operand| &operand.columns));
        match relation {
            Relation::CteScan { cte, .. } => self.ctes.extend([cte]),
            Relation::With { cte, .. } | Relation::RecursiveUnion { working_table: cte, .. } => {
                defined.ctes.insert(*cte);
            }
            Relation::ProjectSet { calls, .. } => calls.iter().for_each(|(_, call)| self.add_call(call)),
            _ => {}
        }
    }
}

impl Expr {
    /// Returns what the expression uses without defining it.
    pub fn references(&self) -> References {
        References::of(&[Node::Expr(self)])
    }

    /// Returns whether the expression is or contains a subquery.
    pub fn has_subquery(&self) -> bool {
        matches!(self.kind, ExprKind::Subquery(_)) || self.operands().into_iter().any(Self::has_subquery)
    }
}

impl Relation {
    /// Returns what the relation uses without defining it.
    pub fn references(&self) -> References {
        References::of(&[Node::Relation(self)])
    }

    /// Returns the inputs whose columns are taken by position.
    pub fn operands(&self) -> Vec<&Operand> {
        match self {
            Self::SetOperation { operands, .. } => operands.iter().collect(),
            Self::With { definition, .. } => vec![definition],
            Self::RecursiveUnion { initial, step, .. } => vec![initial, step],
            _ => Vec::new(),
        }
    }
}

impl Operand {
    /// Returns what the operand uses without defining it.
    pub fn references(&self) -> References {
        let mut references = self.input.references();
        let own_columns = self.input.output_columns();
        references.columns.extend(self.columns.iter().filter(|column| !own_columns.contains(column)));
        references
    }
}
