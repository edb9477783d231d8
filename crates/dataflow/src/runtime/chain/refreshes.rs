//! Separates [refreshes](weir_operators::element::RowOp::Refresh) from changes, so that an operator receives them in batches of their
//! own, and only if it has a use for them.

use weir_types::Result;

use super::{Arrival, Flow, Node};

impl Node {
    /// Sets whether the operator receives refreshes. By default they are dropped in front of it.
    pub(crate) fn set_accepts_refreshes(&mut self, accepts_refreshes: bool) {
        self.accepts_refreshes = accepts_refreshes;
    }

    /// Processes the changes of a batch, and then its refreshes, which may refer to these changes.
    pub(super) fn process(&mut self, Arrival { input, batch, passed }: Arrival, flow: &mut Flow<'_>) -> Result<()> {
        let (changes, refreshes) = batch.split_refreshes()?;
        let mut batches = changes.into_iter().chain(refreshes.filter(|_| self.accepts_refreshes));
        batches.try_for_each(|batch| self.give_or_queue(Arrival { input, batch, passed }, flow))
    }
}
