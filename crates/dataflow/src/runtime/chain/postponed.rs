//! Gives the task loop access to the rows that wait on disk in front of the chain's head.

use weir_operators::element::Batch;
use weir_types::{Error, Result};

use super::{OperatorChain, Stage, named};
use crate::runtime::spill::{NextRows, Reloads, Spilling};

impl OperatorChain {
    /// See [`Spilling::reloads`].
    pub(crate) fn reloads(&self) -> Option<Reloads> {
        self.root.stage.spilling()?.reloads()
    }

    /// See [`Spilling::try_postpone`].
    pub(crate) fn try_postpone(&mut self, batch: &Batch) -> Result<bool> {
        self.with_spilling_head(|spilling| spilling.try_postpone(batch))
    }

    /// See [`Spilling::next_postponed`].
    pub(crate) fn next_postponed(&mut self) -> Result<NextRows> {
        self.with_spilling_head(Spilling::next_postponed)
    }

    fn with_spilling_head<T>(&mut self, call: impl FnOnce(&mut Spilling) -> Result<T>) -> Result<T> {
        let Stage::Spilling(spilling) = &mut self.root.stage else {
            return Err(Error::internal("rows were postponed for an operator that does not spill"));
        };
        let result = call(spilling).map_err(|error| named(&self.root.name, error))?;
        self.root.account_state().map(|()| result)
    }
}
