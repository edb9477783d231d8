//! Append-only storage for rows that are never removed. The only overhead per row is its start offset.
//!
//! Rows are stored in chunks in slot order, and each row encodes its own length. Bytes that a snapshot may read never
//! change.

use std::sync::Arc;

use weir_types::{Code, Error, Result};

use crate::tables::arena::{CHUNK_BYTES, extend, has_room};
use crate::tables::memory::Memory;
use crate::tables::pages::{FrozenPages, Handles, Page, Pages};

/// The number of consecutive rows that share one entry of the chunk index.
const GROUP: usize = 64;

/// Append-only storage for the bytes of rows, by slot.
#[derive(Debug, Default)]
pub(super) struct Growing {
    chunks: Vec<Page<u8>>,
    /// The slot of each chunk's first row.
    firsts: Vec<u32>,
    /// The chunk that contains each group's first row.
    groups: Pages<u32>,
    /// Each row's start offset in its chunk, by slot.
    offsets: Pages<u16>,
    bytes: usize,
}

/// Returns the chunk that contains `slot`. Searches forward from the chunk of the group's first row.
#[inline]
fn chunk_of(group_chunk: u32, firsts: &[u32], slot: u32) -> usize {
    let mut chunk = group_chunk as usize;
    while firsts.get(chunk + 1).is_some_and(|first| *first <= slot) {
        chunk += 1;
    }
    chunk
}

impl Growing {
    /// Returns the bytes from the start of the row in `slot` to the end of its chunk.
    #[inline]
    pub(super) fn get(&self, slot: u32) -> &[u8] {
        let group_chunk = *self.groups.get(slot / GROUP as u32);
        let chunk = self.chunks[chunk_of(group_chunk, &self.firsts, slot)].values();
        &chunk[usize::from(*self.offsets.get(slot))..]
    }

    /// Returns the length of the row in `slot`.
    #[inline]
    pub(super) fn len_of(&self, slot: u32) -> usize {
        let next = slot + 1;
        let start = *self.offsets.get(slot);
        // If the next row's offset is not greater, this row is the last one in its chunk.
        let end = ((next as usize) < self.offsets.len()).then(|| *self.offsets.get(next)).filter(|end| *end > start);
        end.map_or_else(|| self.get(slot).len(), |end| usize::from(end - start))
    }

    /// Adds a row of `len` bytes. `write` must append the row to the buffer that it receives.
    pub(super) fn push(&mut self, len: usize, write: impl FnOnce(&mut Vec<u8>)) -> Result<()> {
        if !self.chunks.last().is_some_and(|chunk| has_room(chunk, len)) {
            // The rest of the last chunk stays unused, but counts towards the memory usage.
            self.bytes += self.chunks.last().map_or(0, |full| CHUNK_BYTES.saturating_sub(full.values().len()));
            let too_many = |_| Error::new(Code::Unsupported, "a state table has reached the limit of 2³² rows");
            self.firsts.push(u32::try_from(self.offsets.len()).map_err(too_many)?);
            // As in an arena, the first chunk grows on demand, because there can be many small tables.
            let capacity = if self.chunks.is_empty() { 0 } else { len.max(CHUNK_BYTES) };
            self.chunks.push(Page::with_capacity(capacity));
        }
        if self.offsets.len().is_multiple_of(GROUP) {
            self.groups.push(self.chunks.len() as u32 - 1);
        }
        if let Some(chunk) = self.chunks.last_mut() {
            // An oversized row starts a new chunk, so its offset also fits in 16 bits.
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

    /// Returns the total size of all rows, including the unused space at the end of full chunks.
    pub(super) fn row_bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.offsets.bytes() + self.groups.bytes() + self.firsts.len() * size_of::<u32>()
    }
}

/// Append-only row storage as of a snapshot.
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
