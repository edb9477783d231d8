//! Computes the size, depth and type of an expression without taking time that is exponential in its depth.

use std::borrow::Cow;
use std::hash::{DefaultHasher, Hash, Hasher};

use arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::ExprSchemable;
use datafusion::prelude::Expr;

use crate::budget;

/// The maximum number of nodes in an operand that a rewrite duplicates. Nested rewrites would otherwise double an
/// expression at each level.
const DUPLICATED_NODES_MAX: usize = 64;

/// The depth up to which DataFusion's analysis of types and nullability is cheap. It visits the operands of a CASE
/// several times.
pub(crate) const ANALYSED_DEPTH_MAX: usize = 8;

/// The dimensions of an expression.
#[derive(Clone, Copy, Debug, Default)]
pub struct Shape {
    /// The number of nodes.
    pub nodes: usize,
    /// The number of nodes on the longest path from the root.
    pub depth: usize,
    /// The approximate memory of one copy.
    pub bytes: usize,
}

impl Shape {
    /// Measures an expression, without recursion.
    pub fn of(expr: &Expr) -> Self {
        let mut shape = Self::default();
        let mut waiting = Vec::new();
        let mut next = Some((expr, 1));
        while let Some((node, depth)) = next {
            shape.nodes += 1;
            shape.depth = shape.depth.max(depth);
            shape.bytes += size_of::<Expr>();
            match node {
                Expr::Literal(value, _) => shape.bytes += value.size().saturating_sub(size_of_val(value)),
                Expr::Column(column) => shape.bytes += column.name.len(),
                _ => {
                    // The closure never fails.
                    let _ = node.apply_children(|child| {
                        waiting.push((child, depth + 1));
                        Ok(TreeNodeRecursion::Continue)
                    });
                }
            }
            next = waiting.pop();
        }
        shape
    }
}

/// Returns whether an operand is too large for a rewrite to duplicate it.
pub fn is_large(expr: &Expr) -> bool {
    Shape::of(expr).nodes > DUPLICATED_NODES_MAX
}

/// Type inference that replaces DataFusion's [`ExprSchemable`], whose time doubles with each function around a CASE.
pub trait ExprType {
    /// Returns the type of the expression's values.
    ///
    /// # Errors
    /// If the expression does not match the schema.
    fn get_type(&self, schema: &DFSchema) -> Result<DataType>;

    /// Returns whether the expression can be NULL.
    ///
    /// # Errors
    /// If the expression does not match the schema.
    fn nullable(&self, schema: &DFSchema) -> Result<bool>;
}

impl ExprType for Expr {
    fn get_type(&self, schema: &DFSchema) -> Result<DataType> {
        ExprSchemable::get_type(&*collapsed(self, schema)?, schema)
    }

    fn nullable(&self, schema: &DFSchema) -> Result<bool> {
        ExprSchemable::nullable(&*collapsed(self, schema)?, schema)
    }
}

/// Replaces each call and CASE of a deep expression with a variable of the same type. Equal subexpressions become equal
/// variables, so that `WHEN x IS NOT NULL THEN x` is still recognised.
fn collapsed<'e>(expr: &'e Expr, schema: &DFSchema) -> Result<Cow<'e, Expr>> {
    budget::check();
    if Shape::of(expr).depth <= ANALYSED_DEPTH_MAX {
        return Ok(Cow::Borrowed(expr));
    }
    let collapsed = expr.clone().transform_up(|node| {
        if !matches!(node, Expr::ScalarFunction(_) | Expr::Case(_)) {
            return Ok(Transformed::no(node));
        }
        let (_, field) = node.to_field(schema)?;
        let mut hasher = DefaultHasher::new();
        node.hash(&mut hasher);
        Ok(Transformed::yes(Expr::ScalarVariable(field, vec![hasher.finish().to_string()])))
    });
    collapsed.data().map(Cow::Owned)
}
