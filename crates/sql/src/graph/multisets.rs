//! Lets a group aggregate count the values of `COLLECT`, instead of storing an array from which a calc counts them.

use arrow::datatypes::DataType;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::prelude::Expr;
use weir_functions::multiset_type;
use weir_types::graph::AggregateFunction;

use crate::lower::{Node, NodeKind};
use crate::relations::column_index;

/// Replaces each `ARRAY_AGG` whose result is only converted to a multiset.
pub(super) fn count_in_aggregates(nodes: &mut [Node]) {
    for index in 0..nodes.len() {
        let NodeKind::Group(group) = &nodes[index].kind else { continue };
        let first = group.keys.len();
        let is_counted = |call: &usize| {
            let spec = &group.calls[*call];
            // A multiset distinguishes floats by their bits, whereas state compares their values.
            let has_exact_elements = matches!(&nodes[index].columns[first + call].data_type, DataType::List(element) if !element.data_type().is_floating());
            spec.function == AggregateFunction::ArrayAgg
                && !spec.distinct
                && has_exact_elements
                && is_only_counted(nodes, index, first + call)
        };
        let counted: Vec<usize> = (0..group.calls.len()).filter(is_counted).collect();
        let Node { kind: NodeKind::Group(group), columns, .. } = &mut nodes[index] else { continue };
        for call in counted {
            let column = &mut columns[first + call];
            if let Some(multiset) = multiset_type(&column.data_type) {
                group.calls[call].function = AggregateFunction::Collect;
                column.data_type = multiset;
            }
        }
    }
}

/// Returns whether a column of a node is read, and only as the argument of `$multiset`.
fn is_only_counted(nodes: &[Node], node: usize, column: usize) -> bool {
    let mut is_counted = false;
    let mut has_other_use = false;
    for reader in nodes.iter().filter(|reader| reader.inputs.iter().any(|input| input.from == node)) {
        let (NodeKind::Calc { predicate, exprs }, [_]) = (&reader.kind, reader.inputs.as_slice()) else { return false };
        for expr in exprs.iter().chain(predicate) {
            let _infallible = expr.apply(|expr| {
                if let Expr::ScalarFunction(call) = expr
                    && call.func.name() == "$multiset"
                    && call.args.first().and_then(column_index) == Some(column)
                {
                    is_counted = true;
                    return Ok(TreeNodeRecursion::Jump);
                }
                has_other_use |= column_index(expr) == Some(column);
                Ok(TreeNodeRecursion::Continue)
            });
        }
    }
    is_counted && !has_other_use
}
