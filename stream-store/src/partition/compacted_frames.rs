//! Compacted frames, which span a range of offsets and contain the records that compaction has kept from it.
//!
//! `docs/internals/stream-store-format.md` specifies the payload. A read expands such a frame into ordinary ones and
//! skipped ranges, so readers need not know the format.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use weir_store_client::block::{Record, RecordBlock, RecordBlockBuilder};
use weir_store_client::frame::FrameHeader;
use weir_types::store::RecordFormat;
use weir_types::stream::Offset;
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

/// The limits of a frame. They also bound its expansion, in which every record can have a header.
const RECORDS_MAX: usize = 4096;
const BYTES_MAX: usize = 256 << 10;
const SPAN_MAX: u64 = u32::MAX as u64;

/// The records of one frame of either kind.
pub(super) struct FrameRecords {
    base: Offset,
    /// The distance of each record from `base`, or `None` if the records are consecutive.
    distances: Option<Vec<u32>>,
    block: Option<RecordBlock>,
}

impl FrameRecords {
    /// Decodes a verified frame, which starts at the beginning of `bytes`.
    pub(super) fn decode(header: &FrameHeader, bytes: &Bytes) -> Result<Self> {
        let base = header.base_offset;
        if !header.is_compacted {
            return Ok(Self { base, distances: None, block: header.marker.is_none().then(|| header.block(bytes)) });
        }
        let malformed = || Error::new(Code::Corrupt, format!("the compacted frame at offset {base} is malformed"));
        let mut payload = header.block(bytes).payload().clone();
        let count = payload.try_get_u32_le().map_err(|_| malformed())?;
        let distances: Vec<u32> =
            (0..count).map(|_| payload.try_get_u32_le()).collect::<Result<_, _>>().map_err(|_| malformed())?;
        if !distances.iter().chain([&header.record_count]).is_sorted_by(|a, b| a < b) {
            return Err(malformed());
        }
        let crc = crc32c::crc32c(&payload);
        let block = (count > 0).then(|| RecordBlock::check(RecordFormat::Bytes, count, None, crc, payload));
        Ok(Self { base, distances: Some(distances), block: block.transpose()? })
    }

    /// Returns the records with their offsets.
    pub(super) fn iter(&self) -> Result<impl Iterator<Item = (Offset, Record<'_>)>> {
        let records = self.block.as_ref().map(RecordBlock::records).transpose()?;
        let distance =
            |index: usize| self.distances.as_ref().map_or(index as u64, |distances| u64::from(distances[index]));
        let numbered = records.into_iter().flat_map(|records| records.iter().enumerate());
        Ok(numbered.map(move |(index, record)| (self.base.plus(distance(index)), record)))
    }
}

/// Encodes the kept records of consecutive offset ranges as compacted frames.
pub(super) struct CompactedWriter {
    /// The first offset of the open frame.
    base: Offset,
    distances: Vec<u32>,
    records: RecordBlockBuilder,
    appended_at: Millis,
    finished: Vec<(FrameHeader, Bytes)>,
}

impl CompactedWriter {
    pub(super) fn new(base: Offset) -> Self {
        let records = RecordBlockBuilder::default();
        Self { base, distances: Vec::new(), records, appended_at: Millis(0), finished: Vec::new() }
    }

    /// Adds a record. Offsets must increase.
    pub(super) fn push(&mut self, offset: Offset, record: Record<'_>, appended_at: Millis) -> Result<()> {
        let bytes = self.records.encoded_len() + record.key.map_or(0, <[u8]>::len) + record.value.len();
        let is_full = self.distances.len() == RECORDS_MAX || (bytes > BYTES_MAX && !self.records.is_empty());
        if is_full || offset.0 - self.base.0 >= SPAN_MAX {
            self.close_before(offset);
        }
        self.distances.push((offset.0 - self.base.0) as u32);
        self.appended_at = self.appended_at.max(appended_at);
        self.records.push(record.key, record.value, record.event_time_ms)
    }

    /// Finishes frames that span all offsets before `end`.
    pub(super) fn close_before(&mut self, end: Offset) {
        while self.base < end {
            let span = (end.0 - self.base.0).min(SPAN_MAX);
            let block = self.records.finish();
            let mut payload = BytesMut::new();
            payload.put_u32_le(self.distances.len() as u32);
            if !self.distances.is_empty() {
                self.distances.drain(..).for_each(|distance| payload.put_u32_le(distance));
                payload.put_slice(block.payload());
            }
            let header = FrameHeader {
                record_count: span as u32,
                payload_len: payload.len() as u32,
                payload_crc: crc32c::crc32c(&payload),
                is_compacted: true,
                ..FrameHeader::new(&block, self.base, self.appended_at, None)
            };
            let mut frame = BytesMut::with_capacity(header.frame_len());
            encode(&header, &payload, &mut frame);
            self.base = header.end_offset();
            self.finished.push((header, frame.freeze()));
        }
    }

    /// Removes and returns the finished frames.
    pub(super) fn take_finished(&mut self) -> Vec<(FrameHeader, Bytes)> {
        std::mem::take(&mut self.finished)
    }
}

/// The ordinary frames and the gaps that stand for some compacted frames.
pub(super) struct Expansion {
    pub(super) frames: BytesMut,
    pub(super) skipped: Vec<Range<Offset>>,
    /// The offset after the frames and the gaps.
    pub(super) next: Offset,
}

impl Expansion {
    /// Creates an expansion that omits the records before `from`.
    pub(super) fn new(from: Offset) -> Self {
        Self { frames: BytesMut::new(), skipped: Vec::new(), next: from }
    }

    /// Adds the next compacted frame.
    pub(super) fn add(&mut self, header: &FrameHeader, bytes: &Bytes) -> Result<()> {
        let from = self.next;
        let mut run = RecordBlockBuilder::default();
        for (offset, record) in FrameRecords::decode(header, bytes)?.iter()?.filter(|(offset, _)| *offset >= from) {
            if offset > self.next.plus(run.len() as u64) {
                self.skip_to(offset, &mut run, header.appended_at);
            }
            run.push(record.key, record.value, record.event_time_ms)?;
        }
        self.skip_to(header.end_offset(), &mut run, header.appended_at);
        Ok(())
    }

    /// Adds a run of consecutive records, and the gap between it and `offset`.
    fn skip_to(&mut self, offset: Offset, run: &mut RecordBlockBuilder, appended_at: Millis) {
        if !run.is_empty() {
            let block = run.finish();
            let header = FrameHeader::new(&block, self.next, appended_at, None);
            encode(&header, block.payload(), &mut self.frames);
            self.next = header.end_offset();
        }
        if self.next < offset {
            self.skipped.push(self.next..offset);
            self.next = offset;
        }
    }
}

fn encode(header: &FrameHeader, payload: &[u8], out: &mut BytesMut) {
    header.encode(out);
    out.put_slice(payload);
    out.put_bytes(0, header.padding_len());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_of_any_length_are_expanded_as_skipped_ranges() {
        let offsets = [3, 4, 9, SPAN_MAX, 3 * SPAN_MAX].map(Offset);
        let end = Offset(3 * SPAN_MAX + 2);
        let mut writer = CompactedWriter::new(Offset(1));
        for offset in offsets {
            writer.push(offset, Record { key: Some(b"k"), value: b"v", event_time_ms: None }, Millis(1)).unwrap();
        }
        writer.close_before(end);
        let mut expansion = Expansion::new(Offset(4));
        for (header, frame) in writer.take_finished() {
            assert_eq!(FrameHeader::parse_frame(&frame).as_ref(), Ok(&header));
            expansion.add(&header, &frame).unwrap();
        }
        let mut frames = expansion.frames.freeze();
        let mut found = Vec::new();
        while let Ok(header) = FrameHeader::parse_frame(&frames) {
            found.push((header.base_offset, header.record_count));
            frames.advance(header.frame_len());
        }
        assert_eq!(found, Vec::from_iter(offsets[1..].iter().map(|offset| (*offset, 1))));
        let skipped: u64 = expansion.skipped.iter().map(|gap| gap.end.0 - gap.start.0).sum();
        assert_eq!((expansion.next, skipped), (end, end.0 - 4 - 4));
    }
}
