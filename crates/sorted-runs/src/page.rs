//! A page, which is the unit in which runs are read, checked and cached.
//!
//! ```text
//! page = (key value)… (key_end:u32 value_end:u32)…
//! ```
//!
//! The offsets at the end allow a binary search, and steps in both directions.

use std::io;
use std::ops::Range;

const SLOT_BYTES: usize = 8;

/// A key with its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The value.
    pub value: &'a [u8],
}

/// The place of an entry in its page.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Slot {
    start: usize,
    key_end: usize,
    value_end: usize,
}

/// A page whose checksum has been verified.
#[derive(Debug)]
pub(crate) struct Page {
    bytes: Vec<u8>,
    entry_count: usize,
    slots_start: usize,
}

impl Page {
    /// Returns `None` if the bytes are too few for the entries.
    pub(crate) fn new(bytes: Vec<u8>, entry_count: usize) -> Option<Self> {
        let slots_start = bytes.len().checked_sub(entry_count.checked_mul(SLOT_BYTES)?)?;
        Some(Self { bytes, entry_count, slots_start })
    }

    pub(crate) fn entry_count(&self) -> usize {
        self.entry_count
    }

    pub(crate) fn size_bytes(&self) -> usize {
        size_of::<Self>() + self.bytes.len()
    }

    #[inline]
    pub(crate) fn slot(&self, index: usize) -> Slot {
        let offset = |at: usize| {
            let bytes = self.bytes.get(at..).and_then(<[u8]>::first_chunk);
            bytes.map_or(0, |bytes| u32::from_le_bytes(*bytes) as usize)
        };
        let at = self.slots_start + index * SLOT_BYTES;
        Slot { start: if index == 0 { 0 } else { offset(at - 4) }, key_end: offset(at), value_end: offset(at + 4) }
    }

    #[inline]
    pub(crate) fn key(&self, slot: Slot) -> &[u8] {
        self.part(slot.start..slot.key_end)
    }

    #[inline]
    pub(crate) fn entry(&self, slot: Slot) -> Entry<'_> {
        Entry { key: self.key(slot), value: self.part(slot.key_end..slot.value_end) }
    }

    #[inline]
    fn part(&self, range: Range<usize>) -> &[u8] {
        self.bytes.get(range).unwrap_or_default()
    }

    /// Returns the number of entries whose keys are less than `key`.
    pub(crate) fn count_below(&self, key: &[u8]) -> usize {
        let mut candidates = 0..self.entry_count;
        while !candidates.is_empty() {
            let middle = candidates.start.midpoint(candidates.end);
            if self.key(self.slot(middle)) < key {
                candidates.start = middle + 1;
            } else {
                candidates.end = middle;
            }
        }
        candidates.start
    }
}

/// The page that is being written.
#[derive(Debug, Default)]
pub(crate) struct PageBuilder {
    entries: Vec<u8>,
    slots: Vec<u8>,
}

impl PageBuilder {
    pub(crate) fn push(&mut self, entry: Entry<'_>) -> io::Result<()> {
        for part in [entry.key, entry.value] {
            let end = u32::try_from(self.entries.len() + part.len()).map_err(io::Error::other)?;
            self.entries.extend_from_slice(part);
            self.slots.extend_from_slice(&end.to_le_bytes());
        }
        Ok(())
    }

    pub(crate) fn entry_count(&self) -> usize {
        self.slots.len() / SLOT_BYTES
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.entries.len() + self.slots.len()
    }

    /// Writes the page and begins the next one. Returns the checksum.
    pub(crate) fn flush(&mut self, output: &mut impl io::Write) -> io::Result<u32> {
        self.entries.append(&mut self.slots);
        output.write_all(&self.entries)?;
        let checksum = crc32c::crc32c(&self.entries);
        self.entries.clear();
        Ok(checksum)
    }
}
