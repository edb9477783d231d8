//! Stores strings and binary values by slot. The bytes are in append-only chunks, and each slot points into a chunk.
//!
//! Invariant: bytes that a snapshot may read never change, so a snapshot can share chunks with the running operator.
//!
//! The space of removed values is reclaimed by moving the remaining values out of the emptiest chunks. Dead space is
//! thereby limited to one fifth of the total, or to one byte per slot.

use std::hint::black_box;
use std::sync::Arc;

use weir_types::{Code, Error, Result};

use crate::tables::memory::Memory;
use crate::tables::pages::{Cell, FrozenPages, Handles, Page, Pages};

/// The size at which a chunk is full.
pub(crate) const CHUNK_BYTES: usize = u16::MAX as usize;

/// The location of a value in the chunks.
#[derive(Clone, Copy, Debug, Default)]
struct ValueLocation {
    chunk: u32,
    offset: u16,
    /// The value's length, capped at [`CHUNK_BYTES`]. A value of that length or more occupies a whole chunk.
    len: u16,
}

impl Cell for ValueLocation {}

impl ValueLocation {
    /// Returns the value's bytes in `chunk`.
    #[inline]
    fn of(self, chunk: &[u8]) -> &[u8] {
        if usize::from(self.len) == CHUNK_BYTES { chunk } else { &chunk[self.offset.into()..][..self.len.into()] }
    }
}

/// Returns whether a value of `len` bytes can be appended to `chunk`.
#[inline]
pub(crate) fn has_room(chunk: &Page<u8>, len: usize) -> bool {
    chunk.values().len() + len <= CHUNK_BYTES
}

/// Calls `write` to append a value of `len` bytes to `chunk`, and returns the value's offset. A chunk that is shared
/// with a snapshot is copied, because starting a new one would leave a half-empty chunk after every snapshot.
#[inline]
pub(crate) fn extend(chunk: &mut Page<u8>, len: usize, write: impl FnOnce(&mut Vec<u8>)) -> usize {
    let bytes = chunk.own();
    let start = bytes.len();
    if bytes.capacity() - start < len {
        // Double the capacity, up to the size of a full chunk.
        bytes.reserve_exact(len.max(start.min(CHUNK_BYTES.saturating_sub(start))));
    }
    write(bytes);
    debug_assert_eq!(bytes.len(), start + len);
    start
}

/// Variable-length values by slot, stored in chunks that snapshots can share.
#[derive(Debug, Default)]
pub(crate) struct Arena {
    chunks: Vec<Page<u8>>,
    /// For each chunk, the number of bytes that no slot refers to any more.
    dead_in: Vec<usize>,
    /// The indexes of empty chunks that can be reused.
    vacant: Vec<usize>,
    /// The index of the chunk that receives new values.
    open: usize,
    places: Pages<ValueLocation>,
    live: usize,
    dead: usize,
}

impl Arena {
    #[inline]
    pub(crate) fn get(&self, slot: u32) -> &[u8] {
        let place = *self.places.get(slot);
        if place.len == 0 {
            return &[];
        }
        place.of(self.chunks[place.chunk as usize].values())
    }

    /// Loads the locations of `slots` into the CPU cache, and then both ends of their values.
    pub(crate) fn prefetch(&self, slots: &[u32]) {
        black_box(slots.iter().fold(0, |all, &slot| all | self.places.get(slot).len));
        let ends = |value: &[u8]| value.first().unwrap_or(&0) | value.last().unwrap_or(&0);
        black_box(slots.iter().fold(0, |all, &slot| all | ends(self.get(slot))));
    }

    /// Returns the length of the value in `slot`.
    #[inline]
    pub(crate) fn len_of(&self, slot: u32) -> usize {
        let place = *self.places.get(slot);
        match usize::from(place.len) {
            CHUNK_BYTES => self.chunks[place.chunk as usize].values().len(),
            len => len,
        }
    }

    pub(crate) fn push(&mut self, value: &[u8]) -> Result<()> {
        self.push_with(value.len(), |chunk| chunk.extend_from_slice(value))
    }

    /// Adds a slot for a value of `len` bytes. `write` must append the value to the buffer that it receives.
    pub(crate) fn push_with(&mut self, len: usize, write: impl FnOnce(&mut Vec<u8>)) -> Result<()> {
        let place = self.append_with(len, write)?;
        self.live += len;
        self.places.push(place);
        Ok(())
    }

    /// Stores a value in a slot whose previous value was removed.
    pub(crate) fn set(&mut self, slot: u32, value: &[u8]) -> Result<()> {
        *self.places.get_mut(slot) = self.append(value)?;
        self.live += value.len();
        Ok(())
    }

    /// Replaces the value in `slot`, in place if it fits and no snapshot shares the chunk. After an in-place write the
    /// slot keeps its old length, so bytes of the old value may follow the new one.
    pub(crate) fn overwrite(&mut self, slot: u32, value: &[u8]) -> Result<()> {
        let place = *self.places.get(slot);
        if !value.is_empty()
            && value.len() <= place.len.into()
            && let Some(bytes) = self.chunks[place.chunk as usize].own_if_alone()
        {
            bytes[place.offset as usize..][..value.len()].copy_from_slice(value);
            return Ok(());
        }
        self.remove(slot)?;
        self.set(slot, value)
    }

    /// Frees the value in `slot`. The slot reads as empty until it is set again.
    pub(crate) fn remove(&mut self, slot: u32) -> Result<()> {
        let place = *self.places.get(slot);
        if place.len == 0 {
            return Ok(());
        }
        let chunk = place.chunk as usize;
        let len = self.get(slot).len();
        *self.places.get_mut(slot) = ValueLocation::default();
        self.live -= len;
        self.dead += len;
        self.dead_in[chunk] += len;
        if chunk != self.open && self.dead_in[chunk] == self.chunks[chunk].values().len() {
            self.vacate(chunk);
        }
        // Compaction scans all slots, so it is worthwhile only if it can free at least one byte per slot.
        let bearable = CHUNK_BYTES.max(self.live / 4).max(self.places.len());
        if self.dead > bearable { self.compact() } else { Ok(()) }
    }

    fn append(&mut self, value: &[u8]) -> Result<ValueLocation> {
        self.append_with(value.len(), |chunk| chunk.extend_from_slice(value))
    }

    fn append_with(&mut self, len: usize, write: impl FnOnce(&mut Vec<u8>)) -> Result<ValueLocation> {
        if len == 0 {
            return Ok(ValueLocation::default());
        }
        let fits = self.chunks.get(self.open).is_some_and(|chunk| has_room(chunk, len));
        if !fits {
            self.open = self.vacant.pop().unwrap_or(self.chunks.len());
            // There can be many small arenas, so the first chunk grows on demand. Later chunks will fill up and are
            // preallocated.
            let capacity = if self.chunks.is_empty() { 0 } else { len.max(CHUNK_BYTES) };
            let chunk = Page::with_capacity(capacity);
            match self.chunks.get_mut(self.open) {
                Some(vacant) => *vacant = chunk,
                None => {
                    self.chunks.push(chunk);
                    self.dead_in.push(0);
                }
            }
        }
        let too_many = |_| Error::new(Code::Unsupported, "a column of state is larger than 256 TiB");
        let chunk = u32::try_from(self.open).map_err(too_many)?;
        // An oversized value starts a new chunk, so its offset also fits in 16 bits.
        let offset = extend(&mut self.chunks[self.open], len, write) as u16;
        Ok(ValueLocation { chunk, offset, len: len.min(CHUNK_BYTES) as u16 })
    }

    /// Frees a chunk that no slot refers to.
    fn vacate(&mut self, chunk: usize) {
        self.dead -= std::mem::take(&mut self.dead_in[chunk]);
        self.chunks[chunk] = Page::with_capacity(0);
        self.vacant.push(chunk);
    }

    /// Moves the live values out of the emptiest chunks and frees these chunks. A chunk qualifies if its fraction of
    /// dead bytes is at least half that of the whole arena, so the chosen chunks contain most of the dead bytes.
    fn compact(&mut self) -> Result<()> {
        let all = self.live + self.dead;
        let sparse =
            |(chunk, dead): (&Page<u8>, &usize)| *dead > 0 && 2 * dead * all >= chunk.values().len() * self.dead;
        let sparse: Vec<bool> = self.chunks.iter().zip(&self.dead_in).map(sparse).collect();
        if sparse.get(self.open) == Some(&true) {
            self.open = usize::MAX;
        }
        let mut moved = Vec::new();
        for slot in 0..self.places.len() as u32 {
            let place = *self.places.get(slot);
            if place.len > 0 && sparse.get(place.chunk as usize) == Some(&true) {
                moved.clear();
                moved.extend_from_slice(self.get(slot));
                *self.places.get_mut(slot) = self.append(&moved)?;
            }
        }
        (0..sparse.len()).filter(|&chunk| sparse[chunk]).for_each(|chunk| self.vacate(chunk));
        Ok(())
    }

    pub(crate) fn slots(&self) -> usize {
        self.places.len()
    }

    pub(crate) fn freeze(&mut self, memory: &Memory) -> FrozenArena {
        let chunks = Arc::new(Handles::new(&mut self.chunks, memory));
        FrozenArena { chunks, places: self.places.freeze(memory) }
    }

    /// Returns the total size of the live values.
    pub(crate) fn value_bytes(&self) -> usize {
        self.live
    }

    pub(crate) fn bytes(&self) -> usize {
        self.live + self.dead + self.places.bytes()
    }
}

/// An arena as of a snapshot.
#[derive(Clone, Debug)]
pub(crate) struct FrozenArena {
    chunks: Arc<Handles<u8>>,
    places: FrozenPages<ValueLocation>,
}

impl FrozenArena {
    pub(crate) fn get(&self, slot: u32) -> &[u8] {
        let place = *self.places.get(slot);
        if place.len == 0 {
            return &[];
        }
        place.of(self.chunks.page(place.chunk as usize))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_survive_snapshots_chunk_borders_and_removal() {
        let value = |i: u32| vec![i as u8; (i as usize * 7919) % 300];
        let mut arena = Arena::default();
        for i in 0..1000 {
            arena.push(&value(i)).unwrap();
        }
        arena.push(&vec![9; 3 * CHUNK_BYTES]).unwrap();
        let frozen = arena.freeze(&crate::tables::memory::uncounted());
        for slot in 0..900 {
            arena.remove(slot).unwrap();
        }
        arena.set(5, b"again").unwrap();
        assert!((0..1000).all(|i| frozen.get(i) == value(i)));
        assert_eq!(arena.get(5), b"again");
        assert!((900..1000).all(|i| arena.get(i) == value(i)));
        assert_eq!(arena.get(1000).len(), 3 * CHUNK_BYTES);
        assert!((0..=1000).all(|i| arena.len_of(i) == arena.get(i).len()));
    }

    #[test]
    fn dead_bytes_are_reclaimed() {
        let mut arena = Arena::default();
        arena.push(b"first").unwrap();
        for _ in 0..10_000 {
            arena.remove(0).unwrap();
            arena.set(0, &[1; 1000]).unwrap();
        }
        assert_eq!(arena.get(0), [1; 1000]);
        assert!(arena.bytes() < 3 * CHUNK_BYTES, "{}", arena.bytes());
    }

    #[test]
    fn many_slots_are_not_looked_through_for_a_few_dead_bytes() {
        let mut arena = Arena::default();
        let slots = 3 * CHUNK_BYTES;
        (0..slots).for_each(|_| arena.push(b"").unwrap());
        let value = [7; 100];
        let values = slots as u32..(slots + 3 * CHUNK_BYTES / 100) as u32;
        values.clone().for_each(|_| arena.push(&value).unwrap());
        // Every chunk keeps some of its values.
        let (gone, kept): (Vec<u32>, Vec<u32>) = values.partition(|slot| slot % 4 != 0);
        gone.iter().for_each(|&slot| arena.remove(slot).unwrap());
        assert_eq!(arena.dead, gone.len() * value.len());
        let before = arena.dead;
        let changes = (0..slots).take_while(|_| {
            arena.set(gone[0], &value).unwrap();
            arena.remove(gone[0]).unwrap();
            arena.dead > before
        });
        assert_eq!(changes.count(), (slots + gone.len() + kept.len() - before) / value.len());
        assert!(arena.dead < CHUNK_BYTES, "{}", arena.dead);
        assert!(kept.iter().all(|&slot| arena.get(slot) == value));
    }

    #[test]
    fn chunks_are_filled_however_often_snapshots_are_taken() {
        let mut arena = Arena::default();
        let mut snapshots = Vec::new();
        for i in 0..200u32 {
            arena.push(&[i as u8; 5000]).unwrap();
            snapshots.push(arena.freeze(&crate::tables::memory::uncounted()));
        }
        assert_eq!(arena.chunks.len(), 200_usize.div_ceil(CHUNK_BYTES / 5000));
        assert!(snapshots.iter().zip(0..).all(|(frozen, i)| frozen.get(i) == [i as u8; 5000]));
    }

    #[test]
    fn values_are_overwritten_in_place_unless_a_snapshot_holds_them() {
        let mut arena = Arena::default();
        (0..100).for_each(|_| arena.push(b"before").unwrap());
        let full = arena.bytes();
        arena.overwrite(7, b"after").unwrap();
        assert_eq!((&arena.get(7)[..5], arena.bytes()), (b"after".as_slice(), full));
        let frozen = arena.freeze(&crate::tables::memory::uncounted());
        arena.overwrite(7, b"later").unwrap();
        arena.overwrite(8, b"longer than before").unwrap();
        assert_eq!((&frozen.get(7)[..5], frozen.get(8)), (b"after".as_slice(), b"before".as_slice()));
        assert_eq!((&arena.get(7)[..5], arena.get(8)), (b"later".as_slice(), b"longer than before".as_slice()));
        drop(frozen);
        let full = arena.bytes();
        arena.overwrite(9, b"again").unwrap();
        assert_eq!((&arena.get(9)[..5], arena.bytes()), (b"again".as_slice(), full));
    }

    #[test]
    fn any_changes_leave_the_values_that_were_set_last() {
        let mut arena = Arena::default();
        let mut values: Vec<Vec<u8>> = Vec::new();
        let mut dice = 1u64;
        for round in 0..200_000u32 {
            dice = dice.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let value = vec![round as u8; (dice >> 33) as usize % 90];
            let slot = (dice >> 40) as usize % 4000;
            match values.get_mut(slot) {
                Some(kept) => {
                    arena.remove(slot as u32).unwrap();
                    if dice >> 62 != 0 {
                        arena.set(slot as u32, &value).unwrap();
                    }
                    *kept = if dice >> 62 != 0 { value } else { Vec::new() };
                }
                None => {
                    arena.push(&value).unwrap();
                    values.push(value);
                }
            }
        }
        assert!(values.iter().enumerate().all(|(slot, value)| arena.get(slot as u32) == value));
        let live: usize = values.iter().map(Vec::len).sum();
        assert_eq!(arena.live, live);
        assert!(arena.dead <= CHUNK_BYTES.max(live / 2), "{} of {live}", arena.dead);
    }
}
