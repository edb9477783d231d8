//! Looks up many keys of one run with few reads.
//!
//! Nearby spans are read together. Those that the operating system has cached come first, while it fetches the others.

use std::io;
use std::ops::Range;

use crate::index::Index;
use crate::page::Entry;
use crate::reader::{Access, PageReader, TRANSFER_BYTES};
use crate::run::Run;

/// The largest gap between spans that are still fetched with one read.
const GAP_BYTES_MAX: u64 = 2048;
/// The most bytes of one key that a read passes to reach the next key. The end of larger spans may not be needed.
const PASSED_BYTES_MAX: u64 = 8192;

/// Bytes of a run, and the prefixes whose entries can only be there.
struct Stretch<'a, const N: usize> {
    bytes: Range<u64>,
    prefixes: &'a [[u8; N]],
}

impl Run {
    /// Calls `show` with the entries whose keys begin with one of the ascending `prefixes`, until it returns false. The entries of
    /// one prefix are shown together and in order. Returns the number of bytes that were read.
    ///
    /// # Errors
    /// `InvalidInput` unless `N` is the run's [`crate::Geometry::indexed_key_bytes`], and if a page cannot be read.
    pub fn find<const N: usize>(
        &self,
        prefixes: &[[u8; N]],
        show: &mut dyn FnMut(Entry<'_>) -> bool,
    ) -> io::Result<u64> {
        if N != self.index.key_bytes() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "a run is not indexed by prefixes of this length"));
        }
        let mut reader = PageReader::new(TRANSFER_BYTES);
        let mut uncached = Vec::new();
        for stretch in stretches(&self.index, prefixes) {
            reader.restart(stretch.prefixes.len());
            if !reader.try_read(self, &stretch.bytes) {
                uncached.push(stretch);
            } else if !stretch.read(self, &mut reader, show)? {
                return Ok(reader.read_bytes());
            }
        }
        for stretch in uncached {
            reader.restart(stretch.prefixes.len());
            if !stretch.read(self, &mut reader, show)? {
                break;
            }
        }
        Ok(reader.read_bytes())
    }
}

fn stretches<'a, const N: usize>(index: &Index, prefixes: &'a [[u8; N]]) -> Vec<Stretch<'a, N>> {
    let mut stretches: Vec<Stretch<'a, N>> = Vec::new();
    let mut spans = 0..0;
    let mut previous_start = 0;
    for (position, prefix) in prefixes.iter().enumerate() {
        spans = index.spans_of_prefix(prefix, spans.start);
        if spans.is_empty() {
            break;
        }
        let bytes = index.start_of(spans.start).offset..index.start_of(spans.end).offset;
        let is_near = |last: &Range<u64>| {
            bytes.start <= last.end + GAP_BYTES_MAX
                && last.end - previous_start <= PASSED_BYTES_MAX
                && bytes.end - last.start <= TRANSFER_BYTES as u64
        };
        match stretches.last_mut() {
            Some(last) if bytes.end == last.bytes.end || is_near(&last.bytes) => {
                last.bytes.end = bytes.end;
                last.prefixes = &prefixes[position - last.prefixes.len()..=position];
            }
            _ => stretches.push(Stretch { bytes: bytes.clone(), prefixes: &prefixes[position..=position] }),
        }
        previous_start = bytes.start;
    }
    stretches
}

impl<const N: usize> Stretch<'_, N> {
    /// Shows the wanted entries. Returns false if `show` has ended the lookup.
    fn read(mut self, run: &Run, reader: &mut PageReader, show: &mut dyn FnMut(Entry<'_>) -> bool) -> io::Result<bool> {
        while !self.bytes.is_empty() && !self.prefixes.is_empty() {
            let page = reader.page(run, self.bytes.clone(), Access::Scan)?;
            self.bytes.start = page.end();
            while let Some((prefix, later)) = self.prefixes.split_first() {
                let entries = (page.count_below(prefix)..page.entry_count()).map(|index| page.entry(page.slot(index)));
                let mut entries = entries.peekable();
                while let Some(entry) = entries.next_if(|entry| entry.key.first_chunk() == Some(prefix)) {
                    if !show(entry) {
                        return Ok(false);
                    }
                }
                // The next page can have further entries of this prefix.
                if entries.peek().is_none() {
                    break;
                }
                self.prefixes = later;
            }
        }
        Ok(true)
    }
}
