//! Lets a window aggregate add values to large spilled keys, which are loaded as a whole or [scanned](super::passes) only when a
//! window fires.

use weir_state::spill::{EagerRows, ItemStore, ItemTable};
use weir_types::Result;

use super::WindowAggregate;
use super::snapshot::table_name;
use crate::aggregate::chunks::chunk_table;
use crate::aggregate::items::{request_values, value_tables};
use crate::element::Batch;
use crate::partial_keys::{PartialKeys, Requests};

impl PartialKeys for WindowAggregate {
    fn item_tables(&self) -> Vec<ItemTable> {
        let sets = value_tables(&self.plan, 1, |set| table_name(false, Some(set)));
        sets.into_iter().chain(chunk_table(&self.plan)).collect()
    }

    fn request_rows(&mut self, _input: usize, batch: &Batch, requests: &mut Requests<'_>) -> Result<()> {
        request_values(&self.plan, batch, requests)
    }

    fn begin_eviction(&mut self, number: i64) {
        self.chunks.eviction = Some(number);
    }

    fn eager_rows(&mut self, _stores: &[&ItemStore]) -> Result<Vec<EagerRows>> {
        Ok(vec![self.chunks.eager_rows()])
    }

    fn due_keys(&mut self, until_ms: i64, show: &mut dyn FnMut(u64)) {
        for (_, slice) in self.slices_by_timer().filter(|(due_ms, _)| *due_ms <= until_ms) {
            slice.keys.held().for_each(|slot| show(slice.keys.hash(slot)));
        }
    }
}
