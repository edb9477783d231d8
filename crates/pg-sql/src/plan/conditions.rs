//! Recognises the forms of conditions.

use weir_pg_types::{Comparison, cast};

use super::{ColumnId, ColumnSet, Expr, ExprKind, HashKey, JoinKind, Node, References, Relation};

impl Expr {
    /// Returns the operands of `AND`, or else the condition itself.
    pub fn conjuncts(&self) -> &[Self] {
        if let ExprKind::And(operands) = &self.kind { operands } else { std::slice::from_ref(self) }
    }

    /// Returns the expression without the enclosing casts that leave its value unchanged.
    pub fn without_relabelling(&self) -> &Self {
        match &self.kind {
            ExprKind::Cast(operand)
                if self.modifier.is_none() && cast::is_relabelling(&operand.data_type, &self.data_type) =>
            {
                operand.without_relabelling()
            }
            _ => self,
        }
    }

    /// Returns the column whose value the expression has.
    pub fn as_column(&self) -> Option<ColumnId> {
        if let ExprKind::Column(column) = self.without_relabelling().kind { Some(column) } else { None }
    }

    /// Returns the other side of an equality with a column, unless it is volatile or also depends on the column.
    pub fn value_equated_with(&self, column: ColumnId) -> Option<&Self> {
        let ExprKind::Compare(Comparison::Equal, left, right) = &self.kind else { return None };
        let (_, value) =
            [(left, right), (right, left)].into_iter().find(|(side, _)| side.as_column() == Some(column))?;
        let references = value.references();
        (!references.is_volatile && !references.columns.contains(&column)).then_some(value)
    }
}

impl HashKey {
    /// Recognises an equality of which one side depends only on the stored rows, and the other not on them.
    pub fn new(condition: &Expr, stored_columns: &ColumnSet) -> Option<Self> {
        let (left, right, matches_null) = match &condition.kind {
            ExprKind::Compare(Comparison::Equal, left, right) => (left, right, false),
            ExprKind::NotDistinct(left, right) => (left, right, true),
            _ => return None,
        };
        let sides = [(left, left.references()), (right, right.references())];
        if sides.iter().any(|(_, references)| references.is_volatile) {
            return None;
        }
        let (probe, _) = sides.iter().find(|(_, references)| references.columns.is_disjoint(stored_columns))?;
        let (stored, _) = sides
            .iter()
            .find(|(_, references)| !references.columns.is_empty() && references.columns.is_subset(stored_columns))?;
        Some(Self { stored: Expr::clone(stored), probe: Expr::clone(probe), matches_null })
    }

    /// Returns the references of a hash table's content.
    pub fn stored_references(input: &Relation, keys: &[Self]) -> References {
        let nodes: Vec<_> = keys.iter().map(|key| Node::Expr(&key.stored)).chain([Node::Relation(input)]).collect();
        References::of(&nodes)
    }
}

impl JoinKind {
    /// Returns the kind that keeps the unmatched rows of these sides.
    pub fn keeping(keeps_left: bool, keeps_right: bool) -> Self {
        match (keeps_left, keeps_right) {
            (false, false) => Self::Inner,
            (true, false) => Self::Left,
            (false, true) => Self::Right,
            (true, true) => Self::Full,
        }
    }

    /// Returns whether a left row without a match is kept.
    pub fn keeps_left(self) -> bool {
        matches!(self, Self::Left | Self::Full)
    }

    /// Returns whether a right row without a match is kept.
    pub fn keeps_right(self) -> bool {
        matches!(self, Self::Right | Self::Full)
    }
}
