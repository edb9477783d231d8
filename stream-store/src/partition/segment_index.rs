//! The `.index` file of a segment, which holds its sparse index, its summary, and the producer and transaction state at
//! its end.
//!
//! The file only avoids a scan of the segment. Its contents can be derived from the frames, so a missing or damaged
//! file is rebuilt. The index of the active segment may lag behind the log, and covers only bytes that were already
//! fsynced when it was written.

use std::path::Path;

use prost::Message;
use tracing::warn;
use weir_types::Result;
use weir_types::ids::{Epoch, ProducerId, TransactionNumber};
use weir_types::stream::Offset;
use weir_types::time::Millis;

use super::producers::{ProducerState, Producers};
use super::{Decisions, Extent};
use crate::disk::{read_file, replace_file};

/// The format version. Version 1 predates transactions, so its files are read as having none.
const VERSION: u32 = 2;

/// A map from offsets to file positions, with one entry per interval of bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SparseIndex {
    entries: Vec<(Offset, u64)>,
}

impl SparseIndex {
    /// Adds an entry for a frame, unless the last entry is less than `interval` bytes before it.
    pub(crate) fn note(&mut self, offset: Offset, position: u64, interval: u64) {
        if self.entries.last().is_none_or(|(_, last)| position >= last + interval) {
            self.entries.push((offset, position));
        }
    }

    /// Returns the last entry at or before `offset`.
    pub(crate) fn floor(&self, offset: Offset) -> Option<(Offset, u64)> {
        let behind = self.entries.partition_point(|(entry, _)| *entry <= offset);
        behind.checked_sub(1).map(|index| self.entries[index])
    }
}

/// The contents of an index file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SegmentIndex {
    pub(crate) summary: SegmentSummary,
    pub(crate) offsets: SparseIndex,
    pub(crate) producers: Producers,
    pub(crate) decisions: Decisions,
}

/// The summary of a segment, or of the prefix that its index covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentSummary {
    pub(crate) base: Offset,
    pub(crate) end: Offset,
    /// The length in bytes, including the file header.
    pub(crate) len: u64,
    pub(crate) max_event_time_ms: Option<i64>,
    pub(crate) last_append: Millis,
}

#[derive(Clone, PartialEq, Message)]
struct Wire {
    #[prost(uint32, tag = "1")]
    version: u32,
    #[prost(uint64, tag = "2")]
    base: u64,
    #[prost(uint64, tag = "3")]
    end: u64,
    #[prost(uint64, tag = "4")]
    len: u64,
    #[prost(sint64, optional, tag = "5")]
    max_event_time_ms: Option<i64>,
    #[prost(uint64, tag = "6")]
    last_append_ms: u64,
    #[prost(uint64, repeated, tag = "7")]
    offsets: Vec<u64>,
    #[prost(uint64, repeated, tag = "8")]
    positions: Vec<u64>,
    #[prost(message, repeated, tag = "9")]
    producers: Vec<WireProducer>,
    #[prost(message, repeated, tag = "10")]
    undecided: Vec<WireExtent>,
    #[prost(message, repeated, tag = "11")]
    aborted: Vec<WireExtent>,
    #[prost(bool, tag = "12")]
    has_gaps: bool,
}

/// A transaction and the offset range of its records.
#[derive(Clone, PartialEq, Message)]
struct WireExtent {
    #[prost(uint64, tag = "1")]
    transaction: u64,
    #[prost(uint64, tag = "2")]
    first: u64,
    #[prost(uint64, tag = "3")]
    end: u64,
}

impl WireExtent {
    fn new(number: TransactionNumber, extent: Extent) -> Self {
        Self { transaction: number.0, first: extent.first.0, end: extent.end.0 }
    }

    fn read(self) -> (TransactionNumber, Extent) {
        let Self { transaction, first, end } = self;
        (TransactionNumber(transaction), Extent { first: Offset(first), end: Offset(end) })
    }
}

#[derive(Clone, PartialEq, Message)]
struct WireProducer {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(uint64, tag = "2")]
    epoch: u64,
    #[prost(uint64, tag = "3")]
    last_append_ms: u64,
    #[prost(uint64, repeated, tag = "4")]
    sequences: Vec<u64>,
    #[prost(uint64, repeated, tag = "5")]
    offsets: Vec<u64>,
}

impl SegmentIndex {
    /// Writes the file: checksum, then the encoded content.
    pub(crate) fn write(&self, path: &Path) -> Result<()> {
        let body = self.to_wire().encode_to_vec();
        let mut bytes = crc32c::crc32c(&body).to_le_bytes().to_vec();
        bytes.extend_from_slice(&body);
        replace_file(path, &bytes)
    }

    /// Reads the file. Returns `None` if it is missing or damaged, in which case the segment must be scanned. Damage is
    /// logged as a warning.
    pub(crate) fn read(path: &Path, base: Offset) -> Result<Option<Self>> {
        let Some(bytes) = read_file(path)? else { return Ok(None) };
        let index = Self::decode(&bytes).filter(|index| index.summary.base == base);
        if index.is_none() {
            warn!(file = %path.display(), "index file is damaged and will be rebuilt");
        }
        Ok(index)
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (crc, body) = bytes.split_first_chunk::<4>()?;
        if crc32c::crc32c(body) != u32::from_le_bytes(*crc) {
            return None;
        }
        let wire = Wire::decode(body).ok().filter(|wire| (1..=VERSION).contains(&wire.version))?;
        let mut producers = Producers::default();
        for WireProducer { id, epoch, last_append_ms, sequences, offsets } in wire.producers {
            let recent = sequences.into_iter().zip(offsets.into_iter().map(Offset)).collect();
            let known = ProducerState { epoch: Epoch(epoch), recent, last_append: Millis(last_append_ms) };
            producers.insert(ProducerId::new(id).ok()?, known);
        }
        Some(Self {
            summary: SegmentSummary {
                base: Offset(wire.base),
                end: Offset(wire.end),
                len: wire.len,
                max_event_time_ms: wire.max_event_time_ms,
                last_append: Millis(wire.last_append_ms),
            },
            offsets: SparseIndex { entries: wire.offsets.into_iter().map(Offset).zip(wire.positions).collect() },
            producers,
            decisions: Decisions {
                undecided: wire.undecided.into_iter().map(WireExtent::read).collect(),
                aborted: wire.aborted.into_iter().map(WireExtent::read).collect(),
                has_gaps: wire.has_gaps,
            },
        })
    }

    fn to_wire(&self) -> Wire {
        let SegmentSummary { base, end, len, max_event_time_ms, last_append } = self.summary;
        let Decisions { undecided, aborted, has_gaps } = &self.decisions;
        let producers = self.producers.iter().map(|(id, known)| WireProducer {
            id: id.to_string(),
            epoch: known.epoch.0,
            last_append_ms: known.last_append.0,
            sequences: known.recent.iter().map(|(sequence, _)| *sequence).collect(),
            offsets: known.recent.iter().map(|(_, offset)| offset.0).collect(),
        });
        Wire {
            version: VERSION,
            base: base.0,
            end: end.0,
            len,
            max_event_time_ms,
            last_append_ms: last_append.0,
            offsets: self.offsets.entries.iter().map(|(offset, _)| offset.0).collect(),
            positions: self.offsets.entries.iter().map(|(_, position)| *position).collect(),
            producers: producers.collect(),
            undecided: undecided.iter().map(|(number, extent)| WireExtent::new(*number, *extent)).collect(),
            aborted: aborted.iter().map(|(number, extent)| WireExtent::new(*number, *extent)).collect(),
            has_gaps: *has_gaps,
        }
    }
}

#[cfg(test)]
mod tests {
    use weir_types::store::ProducerStamp;

    use super::*;

    #[test]
    fn a_segment_index_reads_back_and_damage_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x.index");
        let mut offsets = SparseIndex::default();
        offsets.note(Offset(5), 32, 100);
        offsets.note(Offset(6), 64, 100);
        offsets.note(Offset(9), 140, 100);
        let mut producers = Producers::default();
        let producer = ProducerId::new("p").unwrap();
        producers.record(
            &ProducerStamp { producer, epoch: Epoch(2), sequence: 7, transaction: None },
            Offset(5),
            Millis(3),
        );
        let summary = SegmentSummary {
            base: Offset(5),
            end: Offset(12),
            len: 300,
            max_event_time_ms: Some(-4),
            last_append: Millis(8),
        };
        let extent = |first, end| Extent { first: Offset(first), end: Offset(end) };
        let decisions = Decisions {
            undecided: [(TransactionNumber(4), extent(6, 9))].into(),
            aborted: vec![(TransactionNumber(3), extent(5, 6)), (TransactionNumber(1), extent(2, 7))],
            has_gaps: true,
        };
        let index = SegmentIndex { summary, offsets, producers, decisions };
        index.write(&path).unwrap();
        assert_eq!(SegmentIndex::read(&path, Offset(5)).unwrap(), Some(index.clone()));
        assert_eq!(SegmentIndex::read(&path, Offset(6)).unwrap(), None);
        assert_eq!(index.offsets.floor(Offset(8)), Some((Offset(5), 32)));
        assert_eq!(index.offsets.floor(Offset(9)), Some((Offset(9), 140)));
        assert_eq!(index.offsets.floor(Offset(4)), None);

        let mut bytes = std::fs::read(&path).unwrap();
        bytes[10] ^= 1;
        std::fs::write(&path, bytes).unwrap();
        assert_eq!(SegmentIndex::read(&path, Offset(5)).unwrap(), None);
    }
}
