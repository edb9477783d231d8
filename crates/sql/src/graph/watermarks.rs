//! Checks that `CURRENT_WATERMARK` is used only in calcs. Other operators do not pass the watermark to their
//! conditions.

use weir_functions::reads_watermark;
use weir_types::{Code, Error, Result};

use crate::lower::{EachKind, Node, NodeKind};

/// Rejects `CURRENT_WATERMARK` in the condition of a join, a lookup or UNNEST.
pub(super) fn check(node: &Node) -> Result<()> {
    let condition = match &node.kind {
        NodeKind::Join(join) => join.condition.as_ref(),
        NodeKind::Correlate(each) => match &each.what {
            EachKind::Unnest { condition, .. } | EachKind::Lookup { filter: condition, .. } => condition.as_ref(),
            EachKind::Windows { .. } => None,
        },
        _ => None,
    };
    if !condition.is_some_and(reads_watermark) {
        return Ok(());
    }
    Err(Error::new(Code::Unsupported, "CURRENT_WATERMARK in the condition of a join is not supported")
        .with_hint("Call it in a subquery before the join, or in the WHERE clause after it."))
}
