//! Moves a common table expression that is read once to the place where it is read, so that conditions can reach it.

use weir_pg_types::Type;

use crate::plan::{ColumnId, CteId, Expr, ExprKind, Node, Relation};

/// Inlines the common table expressions of a relation, but not those of its subqueries.
pub(super) fn inline_ctes(relation: &mut Relation, column_types: &[Type]) {
    relation.inputs_mut().into_iter().for_each(|input| inline_ctes(input, column_types));
    let Relation::With { cte, definition, input } = relation else { return };
    let mut scan_count = 0;
    Node::Relation(input).walk(&mut |node| {
        scan_count += usize::from(matches!(node, Node::Relation(Relation::CteScan { cte: read, .. }) if read == cte));
    });
    if scan_count > 1 || definition.input.references().is_volatile {
        return;
    }
    if scan_count == 1 {
        let Some(scan) = find_scan(input, *cte) else { return };
        let value =
            |id: &ColumnId| Expr { kind: ExprKind::Column(*id), data_type: column_types[id.0].clone(), modifier: None };
        let columns = scan.defined_columns().into_iter().zip(definition.columns.iter().map(value)).collect();
        *scan = Relation::Project { input: Box::new(definition.input.take()), columns };
    }
    *relation = input.take();
}

/// Returns the scan, unless a subquery or a recursion would repeat it.
fn find_scan(relation: &mut Relation, cte: CteId) -> Option<&mut Relation> {
    match relation {
        Relation::CteScan { cte: read, .. } if *read == cte => Some(relation),
        Relation::RecursiveUnion { initial, .. } => find_scan(&mut initial.input, cte),
        _ => relation.inputs_mut().into_iter().find_map(|input| find_scan(input, cte)),
    }
}
