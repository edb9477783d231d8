//! Holds back the changes that an operator emits along its seeded edges, until the stored rows have preceded them.
//!
//! The operator's other consumers receive the same changes at once. Barriers and watermarks are not held back.

use std::collections::VecDeque;

use weir_operators::element::Batch;
use weir_types::Result;
use weir_types::graph::Output;

use super::{Link, Node, OperatorChain};
use crate::runtime::handover::Injection;

/// The size of the changes at which a subtask stops reading input.
const HELD_BYTES_MAX: usize = 32 << 20;
/// The memory that each column of a batch takes beyond its values.
const COLUMN_OVERHEAD_BYTES: usize = 256;

/// The changes for the seeded links of a node. It is the last link of that node.
pub struct HeldChanges {
    /// The indexes of the seeded links.
    pub(super) links: Vec<usize>,
    batches: VecDeque<Batch>,
    bytes: usize,
}

impl HeldChanges {
    /// Returns the held changes of the node with these links, if it has any.
    pub(super) fn among(links: &mut [(Output, Link)]) -> Option<&mut Self> {
        match links.last_mut() {
            Some((_, Link::Held(held))) => Some(held),
            _ => None,
        }
    }

    pub(super) fn push(&mut self, batch: Batch) -> Result<()> {
        let batch = batch.compact()?;
        self.bytes += memory_of(&batch);
        self.batches.push_back(batch);
        Ok(())
    }

    fn pop(&mut self) -> Option<Batch> {
        self.batches.pop_front().inspect(|batch| self.bytes -= memory_of(batch))
    }
}

fn memory_of(batch: &Batch) -> usize {
    batch.bytes() + batch.rows.num_columns() * COLUMN_OVERHEAD_BYTES
}

impl Node {
    /// Holds back the changes for some of the node's links. It must have all of its links.
    pub(crate) fn hold_changes_for(&mut self, links: Vec<usize>) {
        self.links.push((Output::Main, Link::Held(HeldChanges { links, batches: VecDeque::new(), bytes: 0 })));
    }

    fn for_each_node(&mut self, action: &mut impl FnMut(&mut Self)) {
        action(self);
        for (_, link) in &mut self.links {
            if let Link::Node(node) = link {
                node.for_each_node(action);
            }
        }
    }
}

impl OperatorChain {
    /// Returns whether more changes may be held back.
    pub(crate) fn can_hold_changes(&mut self) -> bool {
        let mut bytes = 0;
        self.root.for_each_node(&mut |node| bytes += HeldChanges::among(&mut node.links).map_or(0, |held| held.bytes));
        bytes < HELD_BYTES_MAX
    }

    /// Removes the oldest held changes of a node. The caller must inject them before it removes further ones.
    pub(crate) fn take_held_changes(&mut self) -> Option<Injection> {
        let mut taken = None;
        self.root.for_each_node(&mut |node| {
            if taken.is_none()
                && let Some((operator, held)) = node.counters.operator.zip(HeldChanges::among(&mut node.links))
            {
                taken = held.pop().map(|batch| Injection { operator, links: held.links.clone(), batch });
            }
        });
        taken
    }

    /// Lets changes pass along all links again. None may be held.
    pub(crate) fn stop_holding_changes(&mut self) {
        self.root.for_each_node(&mut |node| node.links.retain(|(_, link)| !matches!(link, Link::Held(_))));
    }
}
