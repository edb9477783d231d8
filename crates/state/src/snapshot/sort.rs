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

/// Rows of a bucket on average, at least: rows are counted by equally long ranges of hashes, some of which make a part.
const BUCKET_ROWS: usize = 1024;
/// Buckets, at least and at most, as powers of two.
const BUCKETS_BITS: (u32, u32) = (8, 20);
/// The same where a bucket is cut again: one hash has most of its rows, and should have one to itself.
const AGAIN_BITS: u32 = 16;
/// What the rows of a stretch may take, with their values, …
const STRETCH_BYTES: usize = 64 << 20;
/// … unless there would be more stretches than this: so often a large table is listed.
const STRETCHES_MAX: usize = 16;
/// What sorting holds for each row of a stretch: the row, its hash, and its place.
const ROW_BYTES: usize = size_of::<RowRef>() + size_of::<u64>() + size_of::<u32>();

/// Shows all rows, the same ones in the same order as often as it is called.
type List<'a> = &'a dyn Fn(Show<'_>);

/// Rows whose hashes lie between two, both included.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stretch {
    first: u64,
    last: u64,
    pub(crate) rows: usize,
}

impl Stretch {
    /// No rows yet.
    const EMPTY: Self = Self { first: u64::MAX, last: 0, rows: 0 };

    #[inline]
    fn has(self, hash: u64) -> bool {
        hash.wrapping_sub(self.first) <= self.last - self.first
    }

    /// One more row, which it begins or ends with if need be.
    #[inline]
    fn add(&mut self, hash: u64) {
        self.first = self.first.min(hash);
        self.last = self.last.max(hash);
        self.rows += 1;
    }
}

/// Rows with the places that they take in a column.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Placed<'a> {
    /// In the order in which they lie in memory.
    pub(crate) rows: &'a [RowRef],
    /// Where each of them goes: every place up to their number once.
    pub(crate) places: &'a [u32],
}

/// Some of the places of a stretch, one block at most.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SortedBlock<'a> {
    /// The place that others are counted from.
    pub(crate) from: usize,
    /// Hashes in ascending order, …
    pub(crate) hashes: &'a [u64],
    /// … and the place of each.
    pub(crate) order: &'a [u32],
}

/// Who is given rows in the order of their hashes. What is answered with an error ends it.
pub(crate) trait Takes {
    /// The bytes that a stretch should stay within. With less memory, the table is listed more often.
    fn allowance(&self) -> u64 {
        u64::MAX
    }

    /// So many bytes are held for sorting from now on.
    fn hold(&mut self, bytes: usize) -> Result<()>;

    /// The rows of which the next parts are.
    fn stretch(&mut self, rows: Placed<'_>) -> Result<()>;

    /// The next rows.
    fn part(&mut self, part: SortedBlock<'_>) -> Result<()>;
}

/// The range that the hashes of all rows lie in, and how many there are.
pub(crate) fn survey(list: List<'_>) -> Stretch {
    let mut all = Stretch::EMPTY;
    list(&mut |shown| shown.iter().for_each(|row| all.add(row.hash)));
    all
}

/// Hands out all rows in the order of their hashes, a block at most at a time. `all` is what [`survey`] said, `width` what
/// whoever is given a stretch holds for each of its rows.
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
    /// Rows that are kept at once.
    stretch_rows: usize,
    rows: Vec<RowRef>,
    /// The places of these rows, part after part …
    places: Vec<u32>,
    /// … and the hashes in their places.
    hashes: Vec<u64>,
    sorter: Sorter,
}

impl Sorting<'_> {
    /// Hands out a stretch of any length, cut into so many buckets, as a power of two.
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
                // One range of hashes with more rows than are kept at once: it is cut again.
                self.stretch(stretch, AGAIN_BITS)?;
            } else {
                self.deal(stretch, &buckets, &parts)?;
            }
        }
        Ok(())
    }

    /// Bytes held for so many rows at once.
    fn bytes(&self, rows: usize) -> usize {
        rows.max(self.rows.capacity()) * ROW_BYTES + self.sorter.bytes()
    }

    /// Rows of equal hashes need no order.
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

    /// Lists the rows of a stretch into parts, and hands these out.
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
            // Without a branch per row: a stretch has some of the rows only, and which ones nobody can predict.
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

/// Hands out the rows of one bucket, block by block: there are so many since most of them have the same hash, and such are sorted
/// in no time.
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

/// Which rows fall into each of equally long ranges of hashes.
struct Buckets {
    first: u64,
    last: u64,
    shift: u32,
    /// From the least hash that there is in the range to the greatest.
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

    /// Bytes that these, and what parts they make, take.
    fn bytes(&self) -> usize {
        self.list.capacity() * (2 * size_of::<Stretch>() + size_of::<u32>())
    }

    #[inline]
    fn of(&self, hash: u64) -> usize {
        ((hash - self.first) >> self.shift) as usize
    }

    /// The buckets `from..to` as one stretch.
    fn join(&self, from: usize, to: usize, rows: usize) -> Stretch {
        let first = self.first.saturating_add((from as u64) << self.shift);
        let last = self.first.saturating_add(((to as u64) << self.shift).saturating_sub(1));
        Stretch { first, last: if to >= self.list.len() { self.last } else { last }, rows }
    }

    /// Stretches of at most so many rows, with the parts of each. Of these none has more rows than a block, unless one bucket has.
    /// One that has more than a stretch is a stretch without parts.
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

/// Puts a part in order; keeps its memory from one to the next.
#[derive(Debug, Default)]
struct Sorter {
    /// Upper bits of a hash and, below, the row's number.
    keys: Vec<u64>,
    dealt: Vec<u64>,
    hashes: Vec<u64>,
    order: Vec<u32>,
}

/// Rows of a part have numbers of so many bits.
const NUMBER_BITS: u32 = BLOCK_ROWS.trailing_zeros();
/// Rows are dealt out twice by so many bits of their hashes: hardly two of a part have all of them in common.
const DIGIT_BITS: u32 = 11;
const DIGITS: usize = 1 << DIGIT_BITS;

impl Sorter {
    /// What it holds for each row of a part.
    const ROW_BYTES: usize = 3 * size_of::<u64>() + size_of::<u32>();

    /// What sorting a part of so many rows takes.
    fn needs(rows: usize) -> usize {
        if rows > BLOCK_ROWS {
            // The order, as much again to sort it, and the hashes of a block.
            return 2 * rows * size_of::<u32>() + BLOCK_ROWS * size_of::<u64>();
        }
        rows * Self::ROW_BYTES
    }

    /// Bytes held.
    fn bytes(&self) -> usize {
        self.keys.capacity() * Self::ROW_BYTES
    }

    /// The hashes in ascending order, and the row in each place; rows of equal hashes keep their order.
    fn sort(&mut self, hashes: &[u64], part: Stretch) -> (&[u64], &[u32]) {
        // The hashes of a part have their first bits in common.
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
            // The lowest bits, which the numbers are in the place of, decide.
            self.order.sort_by_key(|&row| hashes[row as usize]);
            self.hashes.clear();
            self.hashes.extend(self.order.iter().map(|&row| hashes[row as usize]));
        }
        (&self.hashes, &self.order)
    }

    /// Orders the keys by the digit that begins at a bit; those that are equal in it keep their order.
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

/// Sorts keys that are in the order of their two first digits already.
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
