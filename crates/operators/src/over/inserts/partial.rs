//! Requests the parts of large spilled keys that rows need when they enter their frames: on arrival in processing time, and with
//! the watermark in event time.
//!
//! The other rows of a sliding frame stay on disk as a [gap](super::super::gaps).

use hashbrown::{HashMap, HashSet};
use weir_state::spill::{EagerRows, ItemStore, ItemTable, Outline};
use weir_types::Result;

use super::Ordered;
use crate::element::{Batch, Watermark};
use crate::operator::Progress;
use crate::over::gaps::lacks_gap;
use crate::over::spilled_values::ValueArguments;
use crate::partial_keys::{LackingRows, PartialKeys, Requests};
use crate::sorted::{Input, ROWS, ROWS_TABLE};

/// The rows of some keys that a watermark releases, key after key.
#[derive(Default)]
struct DueRows {
    slots: Vec<u32>,
    hashes: Vec<u64>,
    /// Each due key with the number of its stored rows that have been emitted, and of those that are due.
    keys: Vec<(u32, usize, usize)>,
}

impl Ordered {
    pub(super) fn can_have_partial_keys(&self) -> bool {
        self.time_key.is_none() && self.running.is_some() && !self.only_sorts
    }

    /// Requests the rows that a batch in processing time needs of sliding frames.
    fn request_for_arrivals(&mut self, batch: &Batch, rows: Vec<usize>, requests: &mut Requests<'_>) -> Result<()> {
        let input = Input::new(&self.sorted.plan, batch, self.range)?;
        let arguments = ValueArguments::of_batch(&self.calls, batch)?;
        // The number of rows that each key has received, or `None` once it has been requested.
        let mut added_rows: HashMap<u64, Option<usize>> = HashMap::new();
        for row in rows {
            let hash = input.hashes[row];
            let added = added_rows.entry(hash).or_insert(Some(0));
            let Some(count) = added.map(|count| count + 1) else { continue };
            let mut suffices = false;
            if let Some((key, outline)) =
                self.sorted.keys.find(hash, &input.keys, row).zip(requests.outline(ROWS_TABLE, hash))
            {
                self.adopt_gap(key, outline)?;
                let list = &self.sorted.lists[key as usize];
                let emitted = list.len() + count;
                suffices = self.keeps_gap(key, emitted, list.last().map_or(0, |last| last.lead).max(input.leads[row]));
                if let Some(arguments) = arguments.as_ref().filter(|_| suffices) {
                    suffices = self.request_values((key, emitted), (arguments, row), requests)?;
                }
            }
            *added = suffices.then_some(count);
            if !suffices {
                requests.all_rows(ROWS_TABLE, row, hash);
            }
        }
        Ok(())
    }

    /// Returns the due rows of `keys`, whose sort prefixes are at most `lead`.
    fn due_rows(&self, keys: Vec<u32>, lead: u64) -> DueRows {
        let mut due = DueRows::default();
        for key in keys {
            let list = &self.sorted.lists[key as usize];
            let emitted = self.emitted_rows(key);
            let rows = list.iter_from(list.spot(emitted)).take_while(|entry| entry.lead <= lead);
            due.slots.extend(rows.map(|entry| entry.row));
            due.keys.push((key, emitted, due.slots.len() - due.hashes.len()));
            due.hashes.resize(due.slots.len(), self.sorted.keys.hash(key));
        }
        due
    }

    /// Requests the rows that sliding frames need to reach the sort prefix `lead`.
    fn request_for_due_rows(&mut self, due: &DueRows, lead: u64, requests: &mut Requests<'_>) -> Result<()> {
        let arguments = ValueArguments::of_stored(&self.calls, &self.sorted, &due.slots)?;
        let mut first_row = 0;
        for &(key, emitted, count) in &due.keys {
            let hash = self.sorted.keys.hash(key);
            requests.outline(ROWS_TABLE, hash).map(|outline| self.adopt_gap(key, outline)).transpose()?;
            let mut suffices = self.keeps_gap(key, emitted + count, lead);
            if let Some(arguments) = &arguments {
                for row in first_row..first_row + count {
                    suffices = suffices && self.request_values((key, emitted + count), (arguments, row), requests)?;
                }
            }
            if !suffices {
                requests.all_rows(ROWS_TABLE, first_row, hash);
            }
            first_row += count;
        }
        Ok(())
    }
}

impl PartialKeys for Ordered {
    fn item_tables(&self) -> Vec<ItemTable> {
        vec![ItemTable { name: ROWS.to_owned(), ..ItemTable::default() }]
    }

    fn request_rows(&mut self, _input: usize, batch: &Batch, requests: &mut Requests<'_>) -> Result<()> {
        if self.sorted.request_idle_partial_keys(requests) {
            return Ok(());
        }
        while self.expire_keys()? == Progress::More {}
        let rows = requests.partial_rows(ROWS_TABLE);
        if self.event_time.is_none() && !rows.is_empty() {
            return self.request_for_arrivals(batch, rows, requests);
        }
        for row in rows {
            let hash = requests.hashes()[row];
            if requests.outline(ROWS_TABLE, hash).is_some_and(lacks_gap) {
                requests.all_rows(ROWS_TABLE, row, hash);
            }
        }
        Ok(())
    }

    fn request_due_rows(&mut self, until_ms: i64, hashes: &HashSet<u64>, stores: &[&ItemStore]) -> Result<LackingRows> {
        let Some(time) = &self.event_time else { return Ok(LackingRows::default()) };
        let lead = time.last_lead(until_ms);
        let due = self.due_rows(time.due_keys(until_ms, |key| hashes.contains(&self.sorted.keys.hash(key))), lead);
        let mut requests = Requests::new(stores, &due.hashes, Watermark::MIN);
        let without_gap = hashes.iter().filter(|hash| stores[ROWS_TABLE].outline(**hash).is_some_and(lacks_gap));
        without_gap.for_each(|hash| requests.all_rows(ROWS_TABLE, 0, *hash));
        self.request_for_due_rows(&due, lead, &mut requests)?;
        Ok(requests.finish())
    }

    fn timer_of(&self, outline: &Outline) -> Option<i64> {
        lacks_gap(outline).then_some(i64::MIN)
    }

    fn prepare_eviction(&mut self, stores: &[&ItemStore]) -> Result<Progress> {
        self.rebuild_accumulators(stores[ROWS_TABLE])
    }

    fn eager_rows(&mut self, stores: &[&ItemStore]) -> Result<Vec<EagerRows>> {
        Ok(vec![self.rows_around_gaps(stores[ROWS_TABLE])?])
    }

    fn set_has_partial_keys(&mut self, has_partial_keys: bool) {
        self.is_expiry_paused = has_partial_keys;
    }
}
