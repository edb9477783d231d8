//! Limits the nesting of relations, because planning and even dropping a relation recurse over its inputs.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use weir_types::Result;

use super::Rel;
use crate::error::too_deep;

/// The maximum number of relations on a path from a view or common table expression to a table.
const DEPTH_MAX: usize = 2_500;

/// The depths of the relations that were checked, by address. The weak references keep the addresses from being reused.
#[derive(Debug, Default)]
pub(crate) struct RelDepths(HashMap<*const Rel, (Weak<Rel>, usize)>);

impl RelDepths {
    /// Fails if a query must not be built on top of `rel`.
    pub(crate) fn check(&mut self, rel: &Arc<Rel>) -> Result<()> {
        if self.of(rel) > DEPTH_MAX { Err(too_deep()) } else { Ok(()) }
    }

    fn of(&mut self, rel: &Arc<Rel>) -> usize {
        if let Some((_, depth)) = self.0.get(&Arc::as_ptr(rel)) {
            return *depth;
        }
        let depth = 1 + rel.inputs().into_iter().map(|input| self.of(input)).max().unwrap_or(0);
        self.0.insert(Arc::as_ptr(rel), (Arc::downgrade(rel), depth));
        depth
    }
}
