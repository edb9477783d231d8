//! Reads the rows of a partial key in the order of their items, one part between two evictions. The key stays partial.

use weir_types::{Error, Result};

use super::run::Record;
use super::{Item, ItemStore, RemainingRows};
use crate::spill::tables::ScannedPart;

/// The position of a scan.
#[derive(Debug)]
pub(in crate::spill) struct ItemScan {
    rows: RemainingRows,
    /// The first item of the next part.
    next: Item,
}

impl ItemStore {
    /// Starts the scan of a partial key. Blocks.
    pub(in crate::spill) fn start_scan(&self, hash: u64) -> Result<ItemScan> {
        let rows = self.remaining_rows(hash)?.ok_or_else(|| Error::internal("a scanned key is not partial"))?;
        Ok(ItemScan { rows, next: Item::EAGER })
    }

    /// Calls `show` with about `bytes_max` of the next rows that the operator lacks. Blocks.
    pub(in crate::spill) fn scan_part(
        &mut self,
        scan: &mut ItemScan,
        bytes_max: usize,
        mut show: impl FnMut(Record<'_>) -> Result<()>,
    ) -> Result<ScannedPart> {
        let first = scan.next;
        let mut last = first;
        let mut bytes = 0;
        let mut loaded = std::mem::take(&mut self.loaded_records);
        let has_more = self.read_remaining(&mut scan.rows, |record| {
            let item = record.address.item;
            if bytes >= bytes_max as u64 && (item != last || self.spec.has_equal_rows) {
                scan.next = if item == last { last } else { Item(last.0 + 1) };
                return Ok(false);
            }
            last = item;
            bytes += record.bytes();
            loaded.push(record);
            show(record).map(|()| true)
        })?;
        self.loaded_records = loaded;
        Ok(ScannedPart { items: first..=if has_more { last } else { Item::LAST }, is_last: !has_more })
    }
}
