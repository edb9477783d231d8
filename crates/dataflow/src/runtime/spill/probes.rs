//! Loads the appended rows of a join's input only for the keys that
//! [probe](weir_operators::partial_keys::PartialKeys::probing_keys) them.

use weir_operators::element::{Batch, Watermark};
use weir_types::Result;

use super::Spilling;
use super::phases::Fetched;

impl Spilling {
    /// The rest of [`Spilling::fetch`] for an input that needs the rows of the input `probed` only for some keys. The operator
    /// needs its other tables to name the probing keys, so those are loaded first.
    pub(super) fn fetch_selectively(
        &mut self,
        (input, probed): (usize, usize),
        batch: &Batch,
        passed: Watermark,
        may_load: bool,
    ) -> Result<usize> {
        // A fetch for the probed input omits exactly the rows that this input appends.
        let mut ready = self.disk.fetch(&self.share, probed, &self.hashes, |_| true, may_load);
        if ready > 0 && self.disk.summary.has_partial_keys {
            ready = self.fetch_items(input, &batch.slice(0, ready), passed)?;
        }
        let is_appended = self.operator.input_tables().is_some_and(|tables| tables[probed].1);
        let Some(operator) = self.operator.partial_keys().filter(|_| ready > 0 && is_appended) else {
            return Ok(ready);
        };
        let probing = operator.probing_keys(input, &batch.slice(0, ready))?;
        let may_load = std::mem::replace(&mut self.fetched, Fetched::RestOfKeys) < Fetched::RestOfKeys;
        Ok(self.disk.fetch(&self.share, 1 - probed, &self.hashes[..ready], |hash| probing.contains(&hash), may_load))
    }
}
