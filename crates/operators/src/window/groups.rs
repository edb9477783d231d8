//! Groups the rows of a batch by time slice.

use hashbrown::HashMap;

/// The rows of a batch by slice.
#[derive(Debug, Default)]
pub(crate) struct Groups {
    by_start: HashMap<i64, usize>,
    /// The first `by_start.len()` are in use; the others keep their memory for the next batch.
    list: Vec<(i64, Vec<u32>)>,
}

impl Groups {
    /// Groups rows by the slices of their times. Optimised for consecutive rows in the same slice, which is the common
    /// case. `slice_of` returns the start and the end of the slice that contains a time.
    pub(crate) fn fill(&mut self, slice_of: impl Fn(i64) -> (i64, i64), times: &[i64]) {
        self.by_start.clear();
        let mut current = 0;
        let mut start = 0;
        let mut end = 0;
        for (row, &time) in times.iter().enumerate() {
            if time < start || time >= end {
                (start, end) = slice_of(time);
                current = self.group(start);
            }
            self.list[current].1.push(row as u32);
        }
    }

    fn group(&mut self, start: i64) -> usize {
        let next = self.by_start.len();
        let group = *self.by_start.entry(start).or_insert(next);
        if group == next {
            match self.list.get_mut(next) {
                Some((kept, rows)) => {
                    *kept = start;
                    rows.clear();
                }
                None => self.list.push((start, Vec::new())),
            }
        }
        group
    }

    /// Returns the start and the rows of each slice.
    pub(crate) fn used(&self) -> &[(i64, Vec<u32>)] {
        &self.list[..self.by_start.len()]
    }
}
