//! The emission of an `OVER` operator without aggregates, which sorts its rows by event time.
//!
//! All results of a window have the same time. No frame needs them together, so they can be divided into batches.

use weir_types::Result;

use super::inserts::{Ordered, emit_columns};
use crate::operator::{Collector, RowTimes};
use crate::portion::Room;
use crate::sorted::{Input, Picked};

impl Ordered {
    /// Emits and removes one batch of the rows whose sort prefix is at most `until`.
    pub(super) fn emit_sorted(&mut self, until: u64, out: &mut dyn Collector) -> Result<()> {
        let mut room = Room::default();
        let mut rows = Vec::new();
        let mut keys = Vec::new();
        while !room.is_full()
            && let Some(&key) = self.event_time.as_ref().and_then(|time| time.firing.front())
        {
            let count = self.fill(key, 0, until, &mut room);
            let list = &mut self.sorted.lists[key as usize];
            rows.extend(list.take_first(count).into_iter().map(|entry| entry.row));
            keys.extend((count > 0).then_some(key));
            if let Some(time) = &mut self.event_time
                && list.iter().next().is_none_or(|next| next.lead > until)
            {
                time.firing.pop_front();
            }
        }
        let Some(time) = self.event_time.as_ref().filter(|_| !rows.is_empty()) else { return Ok(()) };
        let kept = (&self.sorted.keys, &self.sorted.rows);
        let picked = Picked { plan: &self.sorted.plan, input: &Input::default(), kept, rows: &rows };
        let columns = picked.some_columns(&mut (0..self.width))?;
        out.set_times(RowTimes::Column(self.time_key.unwrap_or(time.column(&self.sorted.plan))));
        emit_columns(&self.output, columns, out)?;
        for row in rows {
            self.sorted.rows.remove(row, &self.sorted.keys)?;
        }
        for key in keys {
            if self.sorted.lists[key as usize].is_empty() {
                self.sorted.forget(key)?;
            }
        }
        Ok(())
    }
}
