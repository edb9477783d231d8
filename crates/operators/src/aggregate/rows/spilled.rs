//! The [positions](crate::aggregate::positions) of the values of long lists on disk.

use weir_state::keys::KeyValue;
use weir_state::rows::RowTable;
use weir_state::spill::{Direction, ITEMIZED_ROWS_MIN, WritePosition};
use weir_types::Result;

use super::Rows;
use crate::aggregate::positions::{append_filters, append_place, append_sample, place_of};

/// The number of values that are converted to samples at once.
const CONVERTED_VALUES_MAX: usize = 8192;

impl Rows {
    /// Returns whether a list is worth spilling value by value.
    pub(crate) fn is_long(&self, group: u32) -> bool {
        match &self.summaries {
            Some(summaries) => self.list_bytes(group) >= summaries.banded_bytes_min(),
            None => self.lists.of(group).nth(ITEMIZED_ROWS_MIN).is_some(),
        }
    }

    /// Returns the place of the value in memory at which a read of a list in a direction starts.
    pub(crate) fn end_place(&self, group: u32, direction: Direction) -> Option<Vec<u8>> {
        let slot = if direction == Direction::Forward { self.lists.first(group) } else { self.lists.last(group) }?;
        Some(place_of(KeyValue::Word(self.rows.number(slot))))
    }

    /// Returns the positions of the values of `groups`. The lists must not be used afterwards.
    pub(crate) fn take_positions(&mut self, groups: &[u32]) -> Result<WritePosition> {
        let mut samples = Vec::new();
        if let Some(summaries) = self.summaries.as_ref().filter(|_| !groups.is_empty()) {
            samples.resize(self.rows.slots(), (0, 0));
            let slots: Vec<u32> = groups.iter().flat_map(|group| self.lists.of(*group)).collect();
            for slots in slots.chunks(CONVERTED_VALUES_MAX) {
                for (slot, sample) in slots.iter().zip(self.samples(summaries, slots)?) {
                    samples[*slot as usize] = (sample.value, i64::try_from(sample.weight).unwrap_or(i64::MAX));
                }
            }
        }
        // The table shares its pages with the frozen state, so keeping it costs no memory.
        let rows = std::mem::replace(&mut self.rows, RowTable::new(&[], &[]));
        Ok(Box::new(move |slot, into| match samples.get(slot as usize) {
            Some((value, weight)) => append_sample(*value, rows.number(slot), *weight, into),
            None => {
                append_place(KeyValue::Word(rows.number(slot)), into);
                append_filters(1, |_| true, into);
            }
        }))
    }
}
