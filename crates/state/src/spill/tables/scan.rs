//! Reads a key that does not fit in memory part by part, with an eviction after each part.
//!
//! A scan reads the runs that existed at its start, so it returns every row once, whatever the evictions write meanwhile.
//!
//! - The parts of an item table count as loaded items. Each eviction therefore writes only the rows that have changed.
//! - Appended entries are all written again. The first eviction replaces the key, and the others append to it.
//!
//! Invariant: no snapshot is taken during a scan, because the runs then lack the appended rows that have not been read.

use std::ops::RangeInclusive;

use weir_types::{Error, Result};

use super::load::{Extent, KeyReader, Loaded, LoadedEntries};
use super::partial::unknown_table;
use super::{Limits, SpilledTables};
use crate::spill::items::{Item, ItemScan};
use crate::spill::rows::Decoder;

/// The memory that an operator needs for a value of an appended row, with its share of the row's links.
const VALUE_OVERHEAD_BYTES: u64 = 12;

/// The position of some loaded rows in a scan.
#[derive(Clone, Debug)]
pub struct ScannedPart {
    /// The items that the part covers. The ranges of a scan's parts include every item. They overlap only if the table has
    /// [equal rows](crate::spill::ItemTable::has_equal_rows), or no items.
    pub items: RangeInclusive<Item>,
    /// Whether the scan has ended.
    pub is_last: bool,
}

/// A scan that has further parts.
#[derive(Debug)]
pub(super) enum KeyScan {
    Entries(KeyReader),
    Items { store: usize, scan: ItemScan },
}

impl SpilledTables {
    /// Returns whether [`SpilledTables::load`] has found that the appended rows of a key must be scanned.
    #[inline]
    pub fn has_oversized_entries(&self, hash: u64) -> bool {
        !self.oversized.is_empty() && self.oversized.contains(&hash)
    }

    /// Returns whether the rows that a partial key has in an item store should be scanned instead of loaded.
    pub fn has_oversized_items(&self, store: usize, hash: u64, limits: Limits) -> bool {
        let columns = self.table_of_store(store).map_or(0, |table| self.tables[table].schema.fields().len());
        let bytes = self.items[store].outline(hash).map_or(0, |outline| outline.memory_bytes(columns));
        self.layout.scans_keys && bytes > (limits.whole_key / self.items.len()) as u64
    }

    /// Returns whether the appended rows of a key must be scanned. Its first entry is the sample for their size in memory. Blocks.
    pub(super) fn exceeds_whole_key(&self, hash: u64, limits: Limits) -> Result<bool> {
        if !self.layout.appends || !self.layout.scans_keys {
            return Ok(false);
        }
        let mut reader = self.key_reader(hash, Extent::WithoutItems)?;
        let mut sample = LoadedEntries::default();
        let mut has_more = reader.read(&mut sample, 1)?;
        let mut decoded = Loaded::default();
        self.decode(&sample, &mut decoded)?;
        let sample_memory = sample.disk_bytes() + decoded.values() as u64 * VALUE_OVERHEAD_BYTES;
        let disk_bytes_max = (limits.whole_key as u64 / sample_memory.max(1)).saturating_mul(sample.disk_bytes());
        let runs = self.runs.iter().filter(|run| run.may_have(hash));
        if runs.map(|run| run.entries.largest_key_bytes).sum::<u64>() <= disk_bytes_max {
            return Ok(false);
        }
        let mut disk_bytes = sample.disk_bytes();
        while has_more && disk_bytes <= disk_bytes_max {
            let mut entries = LoadedEntries::default();
            has_more = reader.read(&mut entries, limits.load)?;
            disk_bytes += entries.disk_bytes();
        }
        Ok(disk_bytes > disk_bytes_max)
    }

    /// Loads the next part of a key, and starts its scan if none is in progress. The rows are those of an item `store`, in which the key
    /// must be partial, or else the appended ones. The operator must be evicted before the next part is loaded. Blocks.
    ///
    /// # Errors
    /// `IO`.
    pub fn scan_part(&mut self, hash: u64, store: Option<usize>, limits: Limits) -> Result<Loaded> {
        let mut scan = match (self.scan.take(), store) {
            (Some(scan), _) => scan,
            (None, Some(store)) => KeyScan::Items { store, scan: self.items[store].start_scan(hash)? },
            (None, None) if self.layout.appends => {
                self.replaced.push(hash);
                KeyScan::Entries(self.key_reader(hash, Extent::WithoutItems)?)
            }
            (None, None) => return Err(Error::internal("only appended rows and items can be scanned")),
        };
        let mut loaded = Loaded { keys: 1, ..Loaded::default() };
        let part = match &mut scan {
            KeyScan::Entries(reader) => self.scan_entries(reader, limits, &mut loaded)?,
            KeyScan::Items { store, scan } => self.scan_items(*store, scan, limits, &mut loaded)?,
        };
        self.scan = (!part.is_last).then_some(scan);
        Ok(Loaded { read_bytes: loaded.row_bytes, part: Some(part), ..loaded })
    }

    fn scan_entries(&mut self, reader: &mut KeyReader, limits: Limits, loaded: &mut Loaded) -> Result<ScannedPart> {
        let mut found = LoadedEntries::default();
        let has_more = reader.read(&mut found, limits.load)?;
        self.decode(&found, loaded)?;
        self.replaced_bytes += found.disk_bytes();
        Ok(ScannedPart { items: Item::EAGER..=Item::LAST, is_last: !has_more })
    }

    fn scan_items(
        &mut self,
        store: usize,
        scan: &mut ItemScan,
        limits: Limits,
        loaded: &mut Loaded,
    ) -> Result<ScannedPart> {
        let table = self.table_of_store(store).ok_or_else(unknown_table)?;
        let mut decoder = Decoder::new(&self.tables);
        let part = self.items[store].scan_part(scan, limits.load, |record| {
            loaded.row_bytes += record.bytes();
            decoder.add_record(table, record, &mut loaded.receiver(&self.tables))
        })?;
        decoder.finish(&mut loaded.receiver(&self.tables))?;
        Ok(part)
    }
}
