//! Sorts the rows of a table by key hash, one part at a time, using memory for only a fraction of the table.
//!
//! A scan lists rows in memory order, which is unrelated to their hashes. A first scan measures the distribution of the
//! hashes, and the hash space is then divided into ranges, called stretches. The table is scanned again for each
//! stretch. The rows in the stretch are distributed into parts of about one block each, as in the first pass of a radix
//! sort (Knuth, "The Art of Computer Programming", volume 3, section 5.2.5). Each part fits into a core's cache, where
//! it is sorted.
//!
//! The values of a stretch are also read in memory order and distributed in the same way. Reading them one part at a
//! time would cause a cache miss for nearly every value.
//!
//! The repeated scans are comparatively cheap, because they read hashes sequentially. Listing all rows at once would
//! need as much memory as a small table itself.

use weir_types::Result;

use crate::format::file::BLOCK_ROWS;
use crate::tables::frozen::{HashedRow, RowRef, Show};

/// The minimum average number of rows per bucket. Rows are counted in equal-width hash buckets, which are combined into
/// parts.
const BUCKET_ROWS: usize = 1024;
/// The base-2 logarithms of the minimum and maximum number of buckets.
const BUCKETS_BITS: (u32, u32) = (8, 20);
/// The base-2 logarithm of the bucket count for splitting an oversized bucket. It is high, to isolate the dominant
/// hash.
const AGAIN_BITS: u32 = 16;
/// The memory target for the rows of one stretch, including their values.
const STRETCH_BYTES: usize = 64 << 20;
/// The maximum number of stretches, and so of scans, for a large table. It takes precedence over `STRETCH_BYTES`.
const STRETCHES_MAX: usize = 16;
/// The memory that sorting needs per row of a stretch: the row reference, its hash and its position.
const ROW_BYTES: usize = size_of::<RowRef>() + size_of::<u64>() + size_of::<u32>();

/// A scan of all rows. Every call must yield the same rows in the same order.
type List<'a> = &'a dyn Fn(Show<'_>);

/// An inclusive range of hashes, with the number of rows in it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stretch {
    first: u64,
    last: u64,
    pub(crate) rows: usize,
}

impl Stretch {
    /// The empty stretch.
    const EMPTY: Self = Self { first: u64::MAX, last: 0, rows: 0 };

    #[inline]
    fn has(self, hash: u64) -> bool {
        hash.wrapping_sub(self.first) <= self.last - self.first
    }

    /// Counts a row, and extends the range to include its hash.
    #[inline]
    fn add(&mut self, hash: u64) {
        self.first = self.first.min(hash);
        self.last = self.last.max(hash);
        self.rows += 1;
    }
}

/// Rows with their target positions in a gathered column.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Placed<'a> {
    /// The rows, in memory order.
    pub(crate) rows: &'a [RowRef],
    /// The target position of each row. The rows that are gathered together fill the positions from 0 without gaps.
    pub(crate) places: &'a [u32],
}

/// A sorted part of a stretch, with at most one block's worth of rows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SortedBlock<'a> {
    /// The position in the stretch that the entries of `order` are relative to.
    pub(crate) from: usize,
    /// The hashes, in ascending order.
    pub(crate) hashes: &'a [u64],
    /// The position of the row for each entry of `hashes`.
    pub(crate) order: &'a [u32],
}

/// A consumer of rows in hash order. An error from any method aborts the sort.
pub(crate) trait Takes {
    /// Returns the memory target for a stretch, in bytes. With less memory, the table is scanned more often.
    fn allowance(&self) -> u64 {
        u64::MAX
    }

    /// Reports that the sort uses `bytes` of memory from now on.
    fn hold(&mut self, bytes: usize) -> Result<()>;

    /// Receives the rows of a stretch, which the following calls of `part` refer to.
    fn stretch(&mut self, rows: Placed<'_>) -> Result<()>;

    /// Receives the next rows in hash order.
    fn part(&mut self, part: SortedBlock<'_>) -> Result<()>;
}

/// Scans all rows and returns their hash range and count.
pub(crate) fn survey(list: List<'_>) -> Stretch {
    let mut all = Stretch::EMPTY;
    list(&mut |shown| shown.iter().for_each(|row| all.add(row.hash)));
    all
}

/// Passes all rows to `takes` in hash order, at most one block at a time. `all` is the result of [`survey`], and
/// `width` is the memory that `takes` needs per row of a stretch.
pub(crate) fn sort(list: List<'_>, (all, width): (Stretch, usize), takes: &mut dyn Takes) -> Result<()> {
    let stretch_bytes = takes.allowance().min(STRETCH_BYTES as u64) as usize;
    let stretch_rows = (stretch_bytes / (ROW_BYTES + width)).max(all.rows / STRETCHES_MAX);
    let rows = Vec::new();
    let places = Vec::new();
    let hashes = Vec::new();
    Sorting { list, takes, stretch_rows, rows, places, hashes, sorter: Sorter::default() }
        .stretch(all, (all.rows / BUCKET_ROWS).max(1).ilog2().clamp(BUCKETS_BITS.0, BUCKETS_BITS.1))
}

struct Sorting<'a> {
    list: List<'a>,
    takes: &'a mut dyn Takes,
    /// The maximum number of rows that are buffered at once.
    stretch_rows: usize,
    rows: Vec<RowRef>,
    /// The position of each of `rows`. The positions of one part are contiguous.
    places: Vec<u32>,
    /// The hashes, indexed by position.
    hashes: Vec<u64>,
    sorter: Sorter,
}

impl Sorting<'_> {
    /// Sorts and emits a stretch of any length, using up to `2^bits` buckets.
    fn stretch(&mut self, stretch: Stretch, bits: u32) -> Result<()> {
        if stretch.rows == 0 {
            return Ok(());
        }
        if stretch.first == stretch.last {
            return self.alike(stretch);
        }
        let buckets = Buckets::count(self.list, stretch, bits);
        for (stretch, parts) in buckets.stretches(self.stretch_rows) {
            if parts.is_empty() {
                // This bucket has more rows than can be buffered, so split it again.
                self.stretch(stretch, AGAIN_BITS)?;
            } else {
                self.deal(stretch, &buckets, &parts)?;
            }
        }
        Ok(())
    }

    /// Returns the memory needed to buffer `rows` rows.
    fn bytes(&self, rows: usize) -> usize {
        rows.max(self.rows.capacity()) * ROW_BYTES + self.sorter.bytes()
    }

    /// Emits a stretch whose rows all have the same hash, and so need no sorting.
    fn alike(&mut self, stretch: Stretch) -> Result<()> {
        let block = BLOCK_ROWS.min(stretch.rows);
        self.takes.hold(self.bytes(block) + block * ROW_BYTES)?;
        let hashes = vec![stretch.first; block];
        let order = (0..block as u32).collect::<Vec<_>>();
        let mut rows: Vec<RowRef> = Vec::with_capacity(block);
        let mut failed = Ok(());
        let takes = &mut self.takes;
        let mut hand_out = |rows: &mut Vec<RowRef>| {
            let hashes = &hashes[..rows.len()];
            let order = &order[..rows.len()];
            let taken = takes.stretch(Placed { rows, places: order });
            rows.clear();
            taken.and_then(|()| takes.part(SortedBlock { from: 0, hashes, order }))
        };
        (self.list)(&mut |shown| {
            for row in shown.iter().filter(|row| row.hash == stretch.first) {
                if failed.is_err() {
                    return;
                }
                rows.push(row.row);
                if rows.len() == block {
                    failed = hand_out(&mut rows);
                }
            }
        });
        failed?;
        if rows.is_empty() { Ok(()) } else { hand_out(&mut rows) }
    }

    /// Scans the rows of a stretch into its parts, then sorts and emits each part.
    fn deal(&mut self, stretch: Stretch, buckets: &Buckets, parts: &[Stretch]) -> Result<()> {
        let sorting = parts.iter().map(|part| Sorter::needs(part.rows)).max().unwrap_or_default();
        self.takes.hold(self.bytes(stretch.rows) + buckets.bytes() + sorting)?;
        self.rows.clear();
        self.rows.reserve_exact(stretch.rows);
        self.places.clear();
        self.places.reserve_exact(stretch.rows);
        if self.hashes.len() < stretch.rows {
            self.hashes.reserve_exact(stretch.rows - self.hashes.len());
            self.hashes.resize(stretch.rows, 0);
        }
        let mut next = Vec::with_capacity(parts.len());
        let mut part_of = vec![0_u32; buckets.list.len()];
        let mut start = 0;
        for (number, part) in (0..).zip(parts) {
            part_of[buckets.of(part.first)..=buckets.of(part.last)].fill(number);
            next.push(start);
            start += part.rows;
        }
        let rows = &mut self.rows;
        let places = &mut self.places;
        let hashes = &mut self.hashes;
        let mut kept = Vec::new();
        (self.list)(&mut |shown| {
            // Filter without a branch per row, because membership in the stretch is unpredictable.
            kept.resize(shown.len().max(kept.len()), HashedRow { hash: 0, row: RowRef { segment: 0, slot: 0 } });
            let mut count = 0;
            for row in shown {
                kept[count] = *row;
                count += usize::from(stretch.has(row.hash));
            }
            for row in &kept[..count] {
                let next = &mut next[part_of[buckets.of(row.hash)] as usize];
                hashes[*next] = row.hash;
                places.push(*next as u32);
                *next += 1;
            }
            rows.extend(kept[..count].iter().map(|row| row.row));
        });
        self.takes.stretch(Placed { rows: &self.rows, places: &self.places })?;
        let mut from = 0;
        for part in parts {
            let hashes = &self.hashes[from..from + part.rows];
            if part.rows > BLOCK_ROWS {
                hand_out_long(self.takes, from, hashes)?;
            } else {
                let (hashes, order) = self.sorter.sort(hashes, *part);
                self.takes.part(SortedBlock { from, hashes, order })?;
            }
            from += part.rows;
        }
        Ok(())
    }
}

/// Sorts and emits a bucket that is larger than a block, one block at a time. Most of its rows share one hash, so a
/// comparison sort is fast.
fn hand_out_long(takes: &mut dyn Takes, from: usize, hashes: &[u64]) -> Result<()> {
    let mut order: Vec<u32> = (0..hashes.len() as u32).collect();
    order.sort_by_key(|&row| hashes[row as usize]);
    let mut sorted = Vec::with_capacity(BLOCK_ROWS);
    for order in order.chunks(BLOCK_ROWS) {
        sorted.clear();
        sorted.extend(order.iter().map(|&row| hashes[row as usize]));
        takes.part(SortedBlock { from, hashes: &sorted, order })?;
    }
    Ok(())
}

/// A histogram of rows over equal-width hash ranges.
struct Buckets {
    first: u64,
    last: u64,
    shift: u32,
    /// The row count of each bucket, with the lowest and highest hash that occur in it.
    list: Vec<Stretch>,
}

impl Buckets {
    fn count(list: List<'_>, stretch: Stretch, bits: u32) -> Self {
        let span = stretch.last - stretch.first;
        let shift = (u64::BITS - span.leading_zeros()).saturating_sub(bits);
        let empty = vec![Stretch::EMPTY; (span >> shift) as usize + 1];
        let mut buckets = Self { first: stretch.first, last: stretch.last, shift, list: empty };
        list(&mut |shown| {
            for row in shown {
                if stretch.has(row.hash) {
                    let bucket = buckets.of(row.hash);
                    buckets.list[bucket].add(row.hash);
                }
            }
        });
        buckets
    }

    /// Returns the memory that the buckets and the parts derived from them take.
    fn bytes(&self) -> usize {
        self.list.capacity() * (2 * size_of::<Stretch>() + size_of::<u32>())
    }

    #[inline]
    fn of(&self, hash: u64) -> usize {
        ((hash - self.first) >> self.shift) as usize
    }

    /// Combines the buckets `from..to` into one stretch.
    fn join(&self, from: usize, to: usize, rows: usize) -> Stretch {
        let first = self.first.saturating_add((from as u64) << self.shift);
        let last = self.first.saturating_add(((to as u64) << self.shift).saturating_sub(1));
        Stretch { first, last: if to >= self.list.len() { self.last } else { last }, rows }
    }

    /// Groups the buckets into stretches of at most `stretch_rows` rows, each with its parts. A part exceeds a block
    /// only if a single bucket does. A bucket that also exceeds `stretch_rows` becomes a stretch without parts.
    fn stretches(&self, stretch_rows: usize) -> Vec<(Stretch, Vec<Stretch>)> {
        let mut stretches: Vec<(Stretch, Vec<Stretch>)> = Vec::new();
        let mut add = |part: Stretch, whole: bool| match stretches.last_mut() {
            _ if part.rows == 0 => {}
            Some((stretch, parts)) if whole && !parts.is_empty() && stretch.rows + part.rows <= stretch_rows => {
                *stretch = Stretch { first: stretch.first, last: part.last, rows: stretch.rows + part.rows };
                parts.push(part);
            }
            _ => stretches.push((part, if whole { vec![part] } else { Vec::new() })),
        };
        let mut from = 0;
        let mut gathered = 0;
        for (bucket, &Stretch { rows, .. }) in self.list.iter().enumerate() {
            if gathered + rows > BLOCK_ROWS {
                add(self.join(from, bucket, gathered), true);
                (from, gathered) = (bucket, 0);
            }
            gathered += rows;
            if gathered > BLOCK_ROWS {
                add(self.list[bucket], gathered <= stretch_rows);
                (from, gathered) = (bucket + 1, 0);
            }
        }
        add(self.join(from, self.list.len(), gathered), true);
        stretches
    }
}

/// A radix sorter for one part, which reuses its buffers between parts.
#[derive(Debug, Default)]
struct Sorter {
    /// The sort keys: the high bits of a hash, with the row's index in the low bits.
    keys: Vec<u64>,
    dealt: Vec<u64>,
    hashes: Vec<u64>,
    order: Vec<u32>,
}

/// The number of bits in the index of a row within a part.
const NUMBER_BITS: u32 = BLOCK_ROWS.trailing_zeros();
/// The bits per radix digit. Two passes suffice, because two hashes of a part rarely share both digits.
const DIGIT_BITS: u32 = 11;
const DIGITS: usize = 1 << DIGIT_BITS;

impl Sorter {
    /// The sorter's memory per row of a part.
    const ROW_BYTES: usize = 3 * size_of::<u64>() + size_of::<u32>();

    /// Returns the memory needed to sort a part with `rows` rows.
    fn needs(rows: usize) -> usize {
        if rows > BLOCK_ROWS {
            // The permutation, scratch space of the same size to sort it, and the hashes of one block.
            return 2 * rows * size_of::<u32>() + BLOCK_ROWS * size_of::<u64>();
        }
        rows * Self::ROW_BYTES
    }

    /// Returns the sorter's current memory use.
    fn bytes(&self) -> usize {
        self.keys.capacity() * Self::ROW_BYTES
    }

    /// Returns the hashes in ascending order, and the original index of each. The sort is stable.
    fn sort(&mut self, hashes: &[u64], part: Stretch) -> (&[u64], &[u32]) {
        // Shift out the leading bits that all hashes of the part share.
        let shift = (part.last - part.first).leading_zeros().min(u64::BITS - 1);
        let number_of = |key: u64| (key & ((1 << NUMBER_BITS) - 1)) as u32;
        let key_of =
            |(number, &hash): (u64, &u64)| ((hash - part.first) << shift) >> NUMBER_BITS << NUMBER_BITS | number;
        self.keys.clear();
        self.keys.extend((0..).zip(hashes).map(key_of));
        self.deal(u64::BITS - 2 * DIGIT_BITS);
        self.deal(u64::BITS - DIGIT_BITS);
        sort_alike(&mut self.keys);
        self.order.clear();
        self.order.extend(self.keys.iter().map(|&key| number_of(key)));
        self.hashes.clear();
        self.hashes.extend(self.order.iter().map(|&row| hashes[row as usize]));
        if !self.hashes.is_sorted() {
            // Some hashes differ only in the low bits that the row index replaced, so fall back to a comparison sort.
            self.order.sort_by_key(|&row| hashes[row as usize]);
            self.hashes.clear();
            self.hashes.extend(self.order.iter().map(|&row| hashes[row as usize]));
        }
        (&self.hashes, &self.order)
    }

    /// Performs one stable radix pass on the digit that starts at `bit`.
    fn deal(&mut self, bit: u32) {
        let digit = |key: u64| (key >> bit) as usize % DIGITS;
        let mut next = [0_u32; DIGITS];
        self.keys.iter().for_each(|&key| next[digit(key)] += 1);
        let mut start = 0;
        for next in &mut next {
            start += std::mem::replace(next, start);
        }
        self.dealt.resize(self.keys.len(), 0);
        for &key in &self.keys {
            let next = &mut next[digit(key)];
            self.dealt[*next as usize] = key;
            *next += 1;
        }
        std::mem::swap(&mut self.keys, &mut self.dealt);
    }
}

/// Finishes sorting keys that are already ordered by their two most significant digits.
fn sort_alike(keys: &mut [u64]) {
    let digits = |key: u64| key >> (u64::BITS - 2 * DIGIT_BITS);
    let mut sorted = 1;
    while sorted < keys.len() {
        if keys[sorted - 1] <= keys[sorted] {
            sorted += 1;
            continue;
        }
        let alike = digits(keys[sorted]);
        let start = keys[..sorted].partition_point(|&key| digits(key) < alike);
        let end = sorted + keys[sorted..].partition_point(|&key| digits(key) == alike);
        keys[start..end].sort_unstable();
        sorted = end;
    }
}

#[cfg(test)]
mod tests;
