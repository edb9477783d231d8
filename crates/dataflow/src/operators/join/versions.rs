//! Event-time temporal joins (`FOR SYSTEM_TIME AS OF`).

use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow_schema::SchemaRef;
use hashbrown::HashMap;
use weir_types::Result;

use super::Join;
use super::paired_columns::{GatherCache, Pairs, failed};
use super::pending::{PAIRS_MAX, Pending};
use super::plan::InputColumn;
use super::side::NONE;
use crate::element::Batch;
use crate::operator::{Collector, Progress};

/// The time of a version, its number, and where it is. One without a time is no row's.
type Version = (i64, i64, u32);

impl Join {
    /// Joins left rows whose time has come, then lets versions go that are no row's any more; some at a time.
    pub(super) fn join_versions(&mut self, watermark_ms: i64, out: &mut dyn Collector) -> Result<Progress> {
        let rows_max = self.sides[0].batch_rows();
        if let Some(due) = self.sides[0].ends.take(watermark_ms, rows_max) {
            let slots: Vec<u32> = due.iter().map(|(_, slot)| *slot).collect();
            let keys: Vec<u32> = slots.iter().map(|&slot| self.sides[0].rows.owner(slot)).collect();
            let mut known = HashMap::new();
            let version = |(&(due_ms, slot), &key): (&(i64, u32), &u32)| {
                let versions = known.entry(key).or_insert_with(|| self.versions(key));
                let time_ms = self.time_ms(0, slot);
                // Where all versions stay, a late row finds the one that will be found again when it is taken back.
                let due_ms = if self.plan.retracting[0] { time_ms } else { due_ms };
                self.version(versions, due_ms, time_ms)
            };
            let firsts = due.iter().zip(&keys).map(version).collect();
            let batch = Batch::inserts(self.left_rows(&slots)?);
            let mut pending = Pending::new(0, batch, keys, vec![NONE; slots.len()], firsts);
            while !pending.is_done() {
                self.pair(&mut pending)?;
            }
            self.emit_all(1, Some(&pending), out)?;
            slots.into_iter().try_for_each(|slot| self.sides[0].forget(&self.keys, slot))?;
            self.forget_keys(pending.keys)?;
            return Ok(Progress::More);
        }
        let Some(due) = self.sides[1].ends.take(watermark_ms, PAIRS_MAX) else { return Ok(Progress::Done) };
        if self.plan.retracting[0] {
            return Ok(Progress::More);
        }
        // No left row before these times is left: of each key, the last of them is the first that is of use.
        let rows = &self.sides[1].rows;
        let mut firsts = HashMap::new();
        // A late one may have gone before, and another row be in its place, whose time has not come.
        let is_due = |&(due_ms, slot): &(i64, u32)| {
            let passed = self.sides[1].passed.get(&slot).copied().unwrap_or(i64::MIN);
            rows.row_bytes(slot) > 0 && self.time_ms(1, slot).max(passed) == due_ms
        };
        for (_, slot) in due.into_iter().filter(is_due) {
            let first = firsts.entry(rows.owner(slot)).or_insert((i64::MIN, i64::MIN));
            *first = (*first).max((self.time_ms(1, slot), rows.number(slot)));
        }
        let mut ended = Vec::new();
        for (key, first) in firsts {
            for (at, number, version) in self.versions(key) {
                // Where nothing has followed the end of a version, its key may as well not be known.
                let is_over = (at, number) < first || ((at, number) == first && self.sides[1].is_deleted(version));
                if !is_over {
                    break;
                }
                self.sides[1].forget(&self.keys, version)?;
                ended.push(key);
            }
        }
        self.forget_keys(ended)?;
        Ok(Progress::More)
    }

    /// The version that a left row of this time was joined with.
    pub(super) fn version_at(&self, key: u32, time_ms: i64) -> u32 {
        self.version(&self.versions(key), time_ms, time_ms)
    }

    /// The last of a key's versions at the time of a left row, which is due at `due_ms`; of those of one instant, the one that came
    /// last.
    fn version(&self, versions: &[Version], due_ms: i64, time_ms: i64) -> u32 {
        let late = &self.sides[1].passed;
        // For a late version, rows of times that its partition had passed before it are joined already.
        let counts = |version: &&Version| late.get(&version.2).is_none_or(|passed| *passed < due_ms);
        let until = versions.partition_point(|(at, _, _)| *at <= due_ms);
        let last = versions[..until].iter().rfind(counts);
        // A late row finds what was there when it came: versions that later ones have replaced by then are gone.
        let last = last.filter(|(at, _, _)| *at > i64::MIN && *at <= time_ms);
        last.map(|(_, _, version)| *version).filter(|version| !self.sides[1].is_deleted(*version)).unwrap_or(NONE)
    }

    /// The versions of a key in their order.
    fn versions(&self, key: u32) -> Vec<Version> {
        let side = &self.sides[1];
        let mut versions = Vec::new();
        let mut version = side.first(key);
        while version != NONE {
            versions.push((self.time_ms(1, version), side.rows.number(version), version));
            version = side.next(version);
        }
        versions.sort_unstable();
        versions
    }

    /// The event time of a row that is kept, in ms.
    fn time_ms(&self, input: usize, slot: u32) -> i64 {
        let time = self.plan.bounds.as_ref().zip(self.time_of(input, slot));
        time.map_or(i64::MIN, |(bounds, time)| bounds.in_ms(input, time))
    }

    /// All columns of left rows that are kept.
    fn left_rows(&self, slots: &[u32]) -> Result<RecordBatch> {
        let schema = SchemaRef::clone(&self.plan.inputs[0].input);
        let plan = &self.plan;
        let keys = &self.keys;
        let side = &self.sides[0];
        let pairs = Pairs { plan, keys, kept: 0, side, batch: None, rows: slots, slots };
        let found = GatherCache::default();
        let columns = 0..schema.fields().len();
        let columns = columns.map(|column| pairs.column(&found, InputColumn { input: 0, column }));
        let columns = columns.collect::<Result<Vec<_>>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(slots.len()));
        RecordBatch::try_new_with_options(schema, columns, &options).map_err(|error| failed(&error))
    }
}
