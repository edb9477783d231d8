//! The results of lists that only `PERCENTILE` reads. A short list is [summarized](super::super::summary) from its values, and a
//! long one has [bands](super::super::bands).

use arrow::array::ArrayRef;
use hashbrown::HashMap;
use weir_state::spill::Direction;
use weir_types::{Error, Result};

use super::Rows;
use crate::aggregate::bands::Bands;
use crate::aggregate::summary::{Sample, Summarizer, SummaryColumn};

/// The size per fraction from which a list has bands.
const BANDED_BYTES_MIN: usize = 1 << 10;

/// A function that passes the spilled samples of a list to a callback until that returns false. It starts at a value, and continues in
/// a direction.
pub(crate) type ScanSamples<'a> = &'a dyn Fn(i64, Direction, &mut dyn FnMut(Sample) -> bool) -> Result<()>;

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

    pub(super) fn samples(&self, summaries: &Summaries, slots: &[u32]) -> Result<Vec<Sample>> {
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

    /// Updates the bands of a group that has further values on disk. Call this before [`Rows::renew_summaries`].
    pub(crate) fn renew_partial_summary(&mut self, group: u32, scan: ScanSamples<'_>) -> Result<()> {
        let Some(mut summaries) = self.summaries.take() else { return Ok(()) };
        let renewed = self.apply_changes(&mut summaries).and_then(|()| self.move_bands(&mut summaries, group, scan));
        self.summaries = Some(summaries);
        renewed
    }

    fn move_bands(&self, summaries: &mut Summaries, group: u32, scan: ScanSamples<'_>) -> Result<()> {
        let mut bands = summaries.take(group);
        let fractions = &summaries.summarizer.fractions;
        if !bands.as_mut().is_some_and(|bands| bands.refresh(fractions)) {
            let mut in_memory = self.samples(summaries, &Vec::from_iter(self.lists.of(group)))?;
            Sample::sort(&mut in_memory);
            let bands = match &mut bands {
                Some(bands) => bands,
                none => none.insert(Bands::before_values(total_weight(&in_memory, scan)?, fractions)),
            };
            bands.follow(fractions, in_memory.len(), |value, direction, count| {
                nearest_samples(&in_memory, scan, value, direction, count)
            })?;
            if !bands.refresh(fractions) {
                return Err(Error::internal("the spilled values of a percentile differ from their description"));
            }
        }
        bands.into_iter().for_each(|bands| summaries.put(group, bands));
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

    /// Removes the bands of a group whose values are being spilled, and returns them if it has any.
    pub(crate) fn take_bands(&mut self, group: u32) -> Option<Bands> {
        let summaries = self.summaries.as_mut()?;
        Some(summaries.take(group)?.into_spilled(&summaries.summarizer.fractions))
    }

    /// Gives a group the result of [`Rows::take_bands`].
    pub(crate) fn restore_bands(&mut self, group: u32, bands: Bands) {
        if let Some(summaries) = &mut self.summaries {
            summaries.put(group, bands);
        }
    }
}

fn total_weight(in_memory: &[Sample], scan: ScanSamples<'_>) -> Result<i128> {
    let mut total = in_memory.iter().map(|sample| sample.weight).sum();
    scan(i64::MIN, Direction::Forward, &mut |sample| {
        total += sample.weight;
        true
    })?;
    Ok(total)
}

/// Like [`Sample::nearest`], for the sorted samples in memory together with those on disk.
fn nearest_samples(
    in_memory: &[Sample],
    scan: ScanSamples<'_>,
    value: i64,
    direction: Direction,
    count: usize,
) -> Result<Vec<Sample>> {
    let mut samples: Vec<Sample> = Vec::new();
    scan(value, direction, &mut |sample| {
        match samples.last_mut().filter(|last| last.value == sample.value) {
            Some(last) => last.weight += sample.weight,
            None => samples.extend(Some(sample).filter(|sample| sample.weight > 0)),
        }
        samples.len() <= count
    })?;
    samples.extend(Sample::nearest(in_memory, value, direction, count));
    Sample::sort(&mut samples);
    Ok(Sample::nearest(&samples, value, direction, count))
}
