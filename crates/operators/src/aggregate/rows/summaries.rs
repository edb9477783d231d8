//! The results of lists that only `PERCENTILE` reads. A short list is [summarized](super::super::summary) from its values, and a
//! long one has [bands](super::super::bands).

use arrow::array::ArrayRef;
use hashbrown::HashMap;
use weir_types::{Error, Result};

use super::Rows;
use crate::aggregate::bands::{Bands, Forecast};
use crate::aggregate::summary::{Sample, Summarizer, SummaryColumn};

/// The size per fraction from which a list has bands.
const BANDED_BYTES_MIN: usize = 1 << 10;

/// The state from which the summaries of one call are computed.
#[derive(Debug)]
pub(super) struct Summaries {
    summarizer: Summarizer,
    by_group: HashMap<u32, Bands>,
    /// The changes that the bands lack so far.
    changes: Vec<ListChange>,
    /// The memory usage of the bands.
    bytes: usize,
}

#[derive(Clone, Copy, Debug)]
struct ListChange {
    group: u32,
    slot: u32,
    is_added: bool,
}

impl Summaries {
    /// Records a change of a group's list. The slot must keep its value until [`Rows::renew_summaries`].
    pub(super) fn record(&mut self, group: u32, slot: u32, is_added: bool) {
        if self.by_group.contains_key(&group) {
            self.changes.push(ListChange { group, slot, is_added });
        }
    }

    /// Removes the bands of a group.
    pub(super) fn take(&mut self, group: u32) -> Option<Bands> {
        self.by_group.remove(&group).inspect(|bands| self.bytes -= bands.bytes())
    }

    fn put(&mut self, group: u32, bands: Bands) {
        self.bytes += bands.bytes();
        self.by_group.insert(group, bands);
    }

    /// Returns the size from which a list has bands, and is no longer read for each result.
    pub(super) fn banded_bytes_min(&self) -> usize {
        BANDED_BYTES_MIN * self.summarizer.fractions.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.by_group.allocation_size()
    }
}

impl Rows {
    /// Makes the results summaries instead of lists. There must be no values yet.
    pub(crate) fn summarize_with(&mut self, summarizer: Summarizer) {
        self.summaries = Some(Summaries { summarizer, by_group: HashMap::new(), changes: Vec::new(), bytes: 0 });
    }

    pub(crate) fn summarizer(&self) -> Option<&Summarizer> {
        self.summaries.as_ref().map(|summaries| &summaries.summarizer)
    }

    fn samples(&self, summaries: &Summaries, slots: &[u32]) -> Result<Vec<Sample>> {
        summaries.summarizer.samples(&self.column_of(slots, summaries.summarizer.element_type())?)
    }

    /// Updates the bands of `groups`, which must include all groups that have changed.
    pub(crate) fn renew_summaries(&mut self, groups: &[u32]) -> Result<()> {
        let Some(mut summaries) = self.summaries.take() else { return Ok(()) };
        let renewed = self.apply_changes(&mut summaries);
        let renewed =
            renewed.and_then(|()| groups.iter().try_for_each(|&group| self.renew_bands(&mut summaries, group)));
        self.summaries = Some(summaries);
        renewed
    }

    fn apply_changes(&self, summaries: &mut Summaries) -> Result<()> {
        let changes = std::mem::take(&mut summaries.changes);
        let slots: Vec<u32> = changes.iter().map(|change| change.slot).collect();
        for (change, sample) in changes.iter().zip(self.samples(summaries, &slots)?) {
            if let Some(bands) = summaries.by_group.get_mut(&change.group) {
                summaries.bytes -= bands.bytes();
                bands.change(sample, change.is_added);
                summaries.bytes += bands.bytes();
            }
        }
        Ok(())
    }

    fn renew_bands(&self, summaries: &mut Summaries, group: u32) -> Result<()> {
        let mut elements = None;
        if let Some(mut bands) = summaries.take(group) {
            if bands.refresh(&summaries.summarizer.fractions) {
                summaries.put(group, bands);
                return Ok(());
            }
            elements = Some(bands.elements());
        } else if self.list_bytes(group) < summaries.banded_bytes_min() {
            return Ok(());
        }
        let slots: Vec<u32> = self.lists.of(group).collect();
        let mut bands = Bands::new(self.samples(summaries, &slots)?, &summaries.summarizer.fractions);
        if elements.is_some_and(|elements| elements != slots.len()) || !bands.refresh(&summaries.summarizer.fractions) {
            return Err(Error::internal("a percentile needs values that have not been loaded"));
        }
        summaries.put(group, bands);
        Ok(())
    }

    /// Returns the summaries of `groups`, or `None` if the results are lists.
    pub(crate) fn summary_column(&self, groups: impl Iterator<Item = u32>) -> Result<Option<ArrayRef>> {
        let Some(summaries) = &self.summaries else { return Ok(None) };
        let mut slots = Vec::new();
        let mut parts = Vec::new();
        for group in groups {
            let start = slots.len();
            let bands = summaries.by_group.get(&group);
            if bands.is_none() {
                slots.extend(self.lists.of(group));
            }
            parts.push((bands, start..slots.len()));
        }
        let samples = self.samples(summaries, &slots)?;
        let mut column = SummaryColumn::default();
        for (bands, range) in parts {
            match bands {
                Some(bands) => column.push(bands.summary()),
                None => column.push(&summaries.summarizer.summarize(&samples[range])),
            }
        }
        column.finish().map(Some)
    }

    /// Returns the bands of a group in the form that [`Rows::forecast`] accepts, if the group has any.
    pub(crate) fn encoded_bands(&self, group: u32) -> Option<Vec<u8>> {
        self.summaries.as_ref()?.by_group.get(&group).map(Bands::encode)
    }

    /// Starts a forecast for a group whose values are spilled. If it has no bands yet, it gets the `encoded` ones.
    pub(crate) fn forecast(&mut self, group: u32, encoded: &[u8]) -> Option<Forecast> {
        let summaries = self.summaries.as_mut()?;
        let bands = summaries.take(group).or_else(|| Bands::decode(encoded, &summaries.summarizer.fractions))?;
        let forecast = bands.forecast(&summaries.summarizer.fractions);
        summaries.put(group, bands);
        Some(forecast)
    }
}
