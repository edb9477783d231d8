//! Loads the appended rows of a join's other input only for the keys that
//! [probe](crate::partial_keys::PartialKeys::probing_keys) them.

use weir_types::Result;

use super::Spilling;
use super::phases::Fetched;
use crate::element::{Batch, Watermark};

impl Spilling {
    /// The rest of [`Spilling::fetch`] for an input that probes selectively. The operator needs the state of the input itself to
    /// name the probing keys, so that is loaded first.
    pub(super) fn fetch_selectively(
        &mut self,
        input: usize,
        batch: &Batch,
        passed: Watermark,
        may_load: bool,
    ) -> Result<usize> {
        // A fetch for the other input omits exactly the rows that this other input appends.
        let mut ready = self.disk.fetch(&self.share, 1 - input, &self.hashes, |_| true, may_load);
        if ready > 0 && self.disk.summary.has_partial_keys {
            ready = self.fetch_items(input, &batch.slice(0, ready), passed)?;
        }
        let other_appends = self.operator.input_tables().is_some_and(|tables| tables[1 - input].1);
        let Some(operator) = self.operator.partial_keys().filter(|_| ready > 0 && other_appends) else {
            return Ok(ready);
        };
        let probing = operator.probing_keys(&batch.slice(0, ready))?;
        let may_load = std::mem::replace(&mut self.fetched, Fetched::RestOfKeys) < Fetched::RestOfKeys;
        Ok(self.disk.fetch(&self.share, input, &self.hashes[..ready], |hash| probing.contains(&hash), may_load))
    }
}
