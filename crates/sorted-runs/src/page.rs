//! A page, which is the unit in which runs are checked and cached.
//!
//! ```text
//! page = length:u32 crc32c:u32 (key_length:varint key value)… start:u16… count:u16
//! ```
//!
//! Numbers are little-endian. The length and the checksum cover the bytes after them, so pages can be read in sequence without an
//! index. The offsets at the end allow a binary search, and steps in both directions.

use std::io;
use std::ops::Range;

use bytes::Bytes;

use crate::key::compare_keys;

pub(crate) const HEADER_BYTES: usize = 8;
const SLOT_BYTES: usize = size_of::<u16>();

/// A key with its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The value.
    pub value: &'a [u8],
}

/// The place of an entry in its page.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Slot {
    key_start: usize,
    key_end: usize,
    value_end: usize,
}

/// A page whose checksum has been verified. It has at least one entry.
#[derive(Clone, Debug)]
pub(crate) struct Page {
    bytes: Bytes,
    offset: u64,
    entry_count: usize,
    slots_start: usize,
}

impl Page {
    /// Returns the size of the page that begins with `header`, which has not been verified.
    pub(crate) fn size_from(header: &[u8]) -> usize {
        HEADER_BYTES + header.first_chunk().map_or(0, |length| u32::from_le_bytes(*length) as usize)
    }

    /// Verifies the page at an offset of its run. Returns `None` if it is damaged.
    pub(crate) fn new(bytes: Bytes, offset: u64) -> Option<Self> {
        let (header, contents) = bytes.split_first_chunk::<HEADER_BYTES>()?;
        let entry_count = usize::from(u16::from_le_bytes(*contents.last_chunk()?));
        let slots_start = bytes.len().checked_sub((entry_count + 1) * SLOT_BYTES)?;
        let is_intact = entry_count > 0 && header[4..] == crc32c::crc32c(contents).to_le_bytes();
        is_intact.then_some(Self { bytes, offset, entry_count, slots_start })
    }

    /// Returns a copy that does not share the buffer of a larger read.
    pub(crate) fn detached(&self) -> Self {
        Self { bytes: Bytes::copy_from_slice(&self.bytes), ..*self }
    }

    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    pub(crate) fn end(&self) -> u64 {
        self.offset + self.bytes.len() as u64
    }

    pub(crate) fn entry_count(&self) -> usize {
        self.entry_count
    }

    pub(crate) fn size_bytes(&self) -> usize {
        size_of::<Self>() + self.bytes.len()
    }

    #[inline]
    pub(crate) fn slot(&self, index: usize) -> Slot {
        let start_of = |index: usize| {
            let bytes = self.bytes.get(self.slots_start + index * SLOT_BYTES..).and_then(<[u8]>::first_chunk);
            bytes.map_or(0, |bytes| usize::from(u16::from_le_bytes(*bytes)))
        };
        let mut key_start = start_of(index);
        let mut key_bytes = 0;
        for shift in (0..u32::BITS).step_by(7) {
            let byte = self.bytes.get(key_start).copied().unwrap_or_default();
            key_start += 1;
            key_bytes |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                break;
            }
        }
        let value_end = if index + 1 < self.entry_count { start_of(index + 1) } else { self.slots_start };
        Slot { key_start, key_end: key_start + key_bytes, value_end }
    }

    #[inline]
    pub(crate) fn key(&self, slot: Slot) -> &[u8] {
        self.part(slot.key_start..slot.key_end)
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
            if compare_keys(self.key(self.slot(middle)), key).is_lt() {
                candidates.start = middle + 1;
            } else {
                candidates.end = middle;
            }
        }
        candidates.start
    }
}

/// The completed pages that have not been written yet, followed by the open page.
#[derive(Debug, Default)]
pub(crate) struct PageBuffer {
    bytes: Vec<u8>,
    /// The size of the completed pages.
    completed_bytes: usize,
    slots: Vec<u8>,
}

impl PageBuffer {
    /// Adds an entry to the open page, which must be smaller than 64 KiB before that.
    #[inline]
    pub(crate) fn push(&mut self, entry: Entry<'_>) {
        if self.slots.is_empty() {
            self.bytes.extend_from_slice(&[0; HEADER_BYTES]);
        }
        self.slots.extend_from_slice(&((self.bytes.len() - self.completed_bytes) as u16).to_le_bytes());
        let mut key_bytes = entry.key.len();
        while key_bytes >= 0x80 {
            self.bytes.push(key_bytes as u8 | 0x80);
            key_bytes >>= 7;
        }
        self.bytes.push(key_bytes as u8);
        self.bytes.extend_from_slice(entry.key);
        self.bytes.extend_from_slice(entry.value);
    }

    pub(crate) fn open_bytes(&self) -> usize {
        self.bytes.len() - self.completed_bytes + self.slots.len()
    }

    pub(crate) fn completed_bytes(&self) -> usize {
        self.completed_bytes
    }

    /// Completes the open page, and returns its size.
    pub(crate) fn end_page(&mut self) -> io::Result<u64> {
        let count = (self.slots.len() / SLOT_BYTES) as u16;
        self.bytes.append(&mut self.slots);
        self.bytes.extend_from_slice(&count.to_le_bytes());
        let (header, contents) = self.bytes[self.completed_bytes..].split_at_mut(HEADER_BYTES);
        let length = u32::try_from(contents.len())
            .map_err(|_| io::Error::new(io::ErrorKind::FileTooLarge, "an entry exceeds 4 GiB"))?;
        header[..4].copy_from_slice(&length.to_le_bytes());
        header[4..].copy_from_slice(&crc32c::crc32c(contents).to_le_bytes());
        self.completed_bytes = self.bytes.len();
        Ok(HEADER_BYTES as u64 + u64::from(length))
    }

    /// Moves all pages to the output. No page may be open.
    pub(crate) fn flush(&mut self, output: &mut impl io::Write) -> io::Result<()> {
        output.write_all(&self.bytes)?;
        self.bytes.clear();
        self.completed_bytes = 0;
        Ok(())
    }
}
