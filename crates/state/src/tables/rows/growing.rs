//! Append-only storage for rows that are never removed. The only overhead per row is its start offset.
//!
//! Rows are stored in chunks in slot order, and each row encodes its own length. Bytes that a snapshot may read never
//! change.

use std::sync::Arc;

use weir_types::{Code, Error, Result};

use crate::tables::arena::{CHUNK_BYTES, extend, has_room};
use crate::tables::memory::Memory;
use crate::tables::pages::{FrozenPages, Handles, Page, Pages};

/// Rows among which the chunk of one is looked for.
const GROUP: usize = 64;

/// See the module's documentation.
#[derive(Debug, Default)]
pub(super) struct Growing {
    chunks: Vec<Page<u8>>,
    /// By chunk: the slot of its first row.
    firsts: Vec<u32>,
    /// By group: the chunk of its first row.
    groups: Pages<u32>,
    /// By slot: where the row begins in its chunk.
    offsets: Pages<u16>,
    bytes: usize,
}

/// The chunk that a row is in, which is that of the first row of its group or comes soon after.
#[inline]
fn chunk_of(group_chunk: u32, firsts: &[u32], slot: u32) -> usize {
    let mut chunk = group_chunk as usize;
    while firsts.get(chunk + 1).is_some_and(|first| *first <= slot) {
        chunk += 1;
    }
    chunk
}

impl Growing {
    /// The row in a slot, and what lies behind it.
    #[inline]
    pub(super) fn get(&self, slot: u32) -> &[u8] {
        let group_chunk = *self.groups.get(slot / GROUP as u32);
        let chunk = self.chunks[chunk_of(group_chunk, &self.firsts, slot)].values();
        &chunk[usize::from(*self.offsets.get(slot))..]
    }

    /// How long the row in a slot is.
    #[inline]
    pub(super) fn len_of(&self, slot: u32) -> usize {
        let next = slot + 1;
        let start = *self.offsets.get(slot);
        // Behind the last row of a chunk comes one that begins no later.
        let end = ((next as usize) < self.offsets.len()).then(|| *self.offsets.get(next)).filter(|end| *end > start);
        end.map_or_else(|| self.get(slot).len(), |end| usize::from(end - start))
    }

    /// Adds a row of this length, which `write` appends to what it is given.
    pub(super) fn push(&mut self, len: usize, write: impl FnOnce(&mut Vec<u8>)) -> Result<()> {
        if !self.chunks.last().is_some_and(|chunk| has_room(chunk, len)) {
            // What is left of the last chunk stays empty.
            self.bytes += self.chunks.last().map_or(0, |full| CHUNK_BYTES.saturating_sub(full.values().len()));
            let too_many = |_| Error::new(Code::Unsupported, "a state table has reached the limit of 2³² rows");
            self.firsts.push(u32::try_from(self.offsets.len()).map_err(too_many)?);
            // As in an arena: there may be very many small tables.
            let capacity = if self.chunks.is_empty() { 0 } else { len.max(CHUNK_BYTES) };
            self.chunks.push(Page::with_capacity(capacity));
        }
        if self.offsets.len().is_multiple_of(GROUP) {
            self.groups.push(self.chunks.len() as u32 - 1);
        }
        if let Some(chunk) = self.chunks.last_mut() {
            // What is longer than a chunk begins one.
            self.offsets.push(extend(chunk, len, write) as u16);
            self.bytes += len;
        }
        Ok(())
    }

    pub(super) fn slots(&self) -> usize {
        self.offsets.len()
    }

    pub(super) fn freeze(&mut self, memory: &Memory) -> FrozenGrowing {
        let chunks = Arc::new(Handles::new(&mut self.chunks, memory));
        let firsts = self.firsts.as_slice().into();
        FrozenGrowing { chunks, firsts, groups: self.groups.freeze(memory), offsets: self.offsets.freeze(memory) }
    }

    /// Bytes of all rows, and of what has stayed empty behind them.
    pub(super) fn row_bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.offsets.bytes() + self.groups.bytes() + self.firsts.len() * size_of::<u32>()
    }
}

/// The same as of a snapshot.
#[derive(Clone, Debug)]
pub(super) struct FrozenGrowing {
    chunks: Arc<Handles<u8>>,
    firsts: Arc<[u32]>,
    groups: FrozenPages<u32>,
    offsets: FrozenPages<u16>,
}

impl FrozenGrowing {
    pub(super) fn get(&self, slot: u32) -> &[u8] {
        let group_chunk = *self.groups.get(slot / GROUP as u32);
        let chunk = self.chunks.page(chunk_of(group_chunk, &self.firsts, slot));
        &chunk[usize::from(*self.offsets.get(slot))..]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_are_filled_however_often_snapshots_are_taken() {
        let mut rows = Growing::default();
        let mut snapshots = Vec::new();
        for i in 0..200u32 {
            rows.push(5000, |chunk| chunk.extend([i as u8; 5000])).unwrap();
            snapshots.push(rows.freeze(&crate::tables::memory::uncounted()));
        }
        let chunks = 200_usize.div_ceil(CHUNK_BYTES / 5000);
        assert_eq!(rows.chunks.len(), chunks);
        assert!(((chunks - 1) * CHUNK_BYTES..chunks * CHUNK_BYTES).contains(&rows.bytes()), "{}", rows.bytes());
        assert!(snapshots.iter().zip(0..).all(|(frozen, i)| frozen.get(i).starts_with(&[i as u8; 5000])));
    }

    #[test]
    fn rows_are_found_whatever_their_length_and_while_snapshots_hold_them() {
        let row = |i: u32| vec![i as u8; if i % 500 == 7 { 2 * CHUNK_BYTES } else { 1 + i as usize * 7919 % 300 }];
        let mut rows = Growing::default();
        let mut snapshots = Vec::new();
        for i in 0..3000 {
            if i % 700 == 0 {
                snapshots.push((i, rows.freeze(&crate::tables::memory::uncounted())));
            }
            rows.push(row(i).len(), |chunk| chunk.extend(row(i))).unwrap();
        }
        assert!((0..3000).all(|i| rows.get(i).starts_with(&row(i)) && rows.len_of(i) == row(i).len()));
        assert_eq!((rows.slots(), snapshots.len()), (3000, 5));
        for (len, frozen) in snapshots {
            assert!((0..len).all(|i| frozen.get(i).starts_with(&row(i))));
        }
    }
}
