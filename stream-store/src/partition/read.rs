//! Reads complete, verified frames from a given offset, in their on-disk encoding.
//!
//! Read-committed readers stop at the first undecided record. They also receive the offset ranges that were skipped as
//! aborted or compacted, so every gap is explicit.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tracing::{error, warn};
use weir_types::error::Facts;
use weir_types::ids::TransactionNumber;
use weir_types::store::Isolation;
use weir_types::stream::Offset;
use weir_types::{Code, Error, Result};

use super::Partition;
use super::compacted_frames::Expansion;
use super::segment::{self, FILE_HEADER_LEN, index_path, log_path};
use super::segment_index::{SegmentIndex, SegmentSummary};
use crate::disk::{corrupt, io_error};
use weir_store_client::frame::{FrameHeader, FrameProblem};

/// The position at which a read ended, which saves the next read an index lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cursor {
    base: Offset,
    position: u64,
    offset: Offset,
    generation: u64,
}

/// The result of a read.
#[derive(Clone, Debug)]
pub(crate) struct Slice {
    /// Complete frames. The first contains the requested offset, unless that was skipped. Empty at the end of the log.
    pub(crate) frames: Bytes,
    /// The offset ranges that were skipped as aborted or compacted, in order.
    pub(crate) skipped: Vec<Range<Offset>>,
    /// The offset after the frames and the skipped ranges.
    pub(crate) next: Offset,
    /// The readable end of the partition at the requested isolation level.
    pub(crate) end: Offset,
    pub(crate) cursor: Option<Cursor>,
}

/// The part of one segment that may be read.
pub(super) struct Readable {
    base: Offset,
    /// The offset after the segment's last record.
    end: Offset,
    limit: u64,
    /// The active segment's file; closed ones are opened for each read, so that few files are open at once.
    file: Option<Arc<File>>,
    /// The file position at which to start reading.
    pub(super) position: u64,
    pub(super) offset: Offset,
}

impl Readable {
    /// Returns the whole of a closed segment.
    pub(super) fn from_start(segment: &SegmentSummary) -> Self {
        let SegmentSummary { base, end, len, .. } = *segment;
        Self { base, end, limit: len, file: None, position: FILE_HEADER_LEN, offset: base }
    }
}

impl Partition {
    /// Reads about `max_bytes` of frames starting at `from`, and at least one frame if any is available. Does blocking
    /// I/O.
    pub(crate) fn read(
        &self,
        from: Offset,
        cursor: Option<Cursor>,
        max_bytes: usize,
        isolation: Isolation,
    ) -> Result<Slice> {
        let read = self.read_slice(from, cursor, max_bytes, isolation);
        read.inspect_err(|error| self.log_failed_read(from, error))
    }

    /// Logs a failed read. For damage, the error itself names the file and the position.
    fn log_failed_read(&self, from: Offset, error: &Error) {
        let stream = &self.setup.stream;
        let partition = self.setup.id;
        if error.code == Code::OffsetTruncated {
            return warn!(%stream, %partition, offset = %from, code = %error.code, %error, "read refused");
        }
        let base = {
            let view = self.view.read();
            let bases = view.sealed.iter().map(|segment| segment.base).chain([view.active.base]);
            bases.filter(|base| *base <= from).max().unwrap_or(view.active.base)
        };
        let file = log_path(&self.setup.dir, base);
        error!(%stream, %partition, file = %file.display(), offset = %from, code = %error.code, %error, "read failed");
    }

    fn read_slice(
        &self,
        from: Offset,
        cursor: Option<Cursor>,
        max_bytes: usize,
        isolation: Isolation,
    ) -> Result<Slice> {
        let _reading = self.reading.read();
        let generation = self.view.read().generation;
        let cursor = cursor.filter(|cursor| cursor.generation == generation);
        // The stable end only advances, so all records before it are still decided when the frames are read.
        let stable = self.readable_end(isolation);
        let (readable, end) = self.locate(from, cursor)?;
        let end = match isolation {
            Isolation::Committed => end.min(stable),
            Isolation::Uncommitted => end,
        };
        let Some(mut readable) = readable.filter(|_| from < end) else {
            return Ok(Slice { frames: Bytes::new(), skipped: Vec::new(), next: from, end, cursor });
        };
        if readable.file.is_none() && cursor.is_none() {
            self.seek_sealed(&mut readable, from)?;
        }
        let path = log_path(&self.setup.dir, readable.base);
        let file = match readable.file.take() {
            Some(file) => file,
            None => match File::open(&path) {
                Ok(file) => Arc::new(file),
                Err(error) if error.kind() == io::ErrorKind::NotFound && from < self.head() => {
                    return Err(truncated(from, self.head()));
                }
                Err(error) => return Err(io_error(format!("{} could not be opened", path.display()), &error)),
            },
        };
        let (mut frames, mut position, mut next) = read_frames(&file, &path, &readable, from, max_bytes)?;
        if next > end {
            let kept = len_before(&frames, end);
            position -= (frames.len() - kept) as u64;
            frames.truncate(kept);
            next = end;
        }
        let mut expansion = None;
        // A segment has only compacted frames or none.
        for (header, frame) in headers(&frames).take_while(|(header, _)| header.is_compacted) {
            let expansion = expansion.get_or_insert_with(|| Expansion::new(from));
            if expansion.next > from && expansion.frames.len() >= max_bytes {
                position -= frame.len() as u64;
            } else {
                expansion.add(&header, &frame)?;
                next = expansion.next;
            }
        }
        metrics::counter!("weir_store_read_bytes_total").increment(frames.len() as u64);
        let mut cursor = Cursor { base: readable.base, position, offset: next, generation };
        if next == readable.end && next < end {
            // The next segment begins after its header.
            cursor = Cursor { base: next, position: FILE_HEADER_LEN, offset: next, generation };
        }
        let (frames, skipped) = match (expansion, isolation) {
            (Some(expansion), _) => (expansion.frames.freeze(), expansion.skipped),
            (None, Isolation::Committed) => self.without_aborted(frames, from, next)?,
            (None, Isolation::Uncommitted) => (frames, Vec::new()),
        };
        Ok(Slice { frames, skipped, next, end, cursor: Some(cursor) })
    }

    /// Removes aborted transactions from the frames read in `from..next`. Returns the remaining frames and the skipped
    /// offset ranges.
    fn without_aborted(&self, frames: Bytes, from: Offset, next: Offset) -> Result<(Bytes, Vec<Range<Offset>>)> {
        let aborted = {
            let view = self.view.read();
            // The head may have advanced during the read, and aborted transactions before the head are no longer
            // tracked.
            if from < view.head {
                return Err(truncated(from, view.head));
            }
            view.decisions.aborted_between(from, next)
        };
        Ok(if aborted.is_empty() { (frames, Vec::new()) } else { leave_out(&frames, &aborted) })
    }

    /// Returns the segment that contains `from`, or `None` at the end of the log, together with the partition's end.
    fn locate(&self, from: Offset, cursor: Option<Cursor>) -> Result<(Option<Readable>, Offset)> {
        let view = self.view.read();
        let end = view.active.end;
        if from < view.head {
            return Err(truncated(from, view.head));
        }
        if let Some((at, fault)) = &view.read_fault
            && from >= *at
        {
            return Err(fault.clone());
        }
        if from > end {
            return Err(Error::invalid(format!("offset {from} is past the end of the partition, {end}"))
                .with_detail(format!("stream {}, partition {}", self.setup.stream, self.setup.id)));
        }
        if from == end {
            return Ok((None, end));
        }
        let sealed = view.sealed.partition_point(|segment| segment.end <= from);
        let (summary, file) = match view.sealed.get(sealed) {
            Some(summary) => (summary, None),
            None => (&view.active, Some(Arc::clone(&view.active_file))),
        };
        let start = match cursor {
            Some(cursor) if cursor.base == summary.base && cursor.offset == from => (cursor.offset, cursor.position),
            _ if file.is_some() => view.active_index.floor(from).unwrap_or((summary.base, FILE_HEADER_LEN)),
            _ => (summary.base, FILE_HEADER_LEN),
        };
        let readable = Readable {
            base: summary.base,
            end: summary.end,
            limit: summary.len,
            file,
            position: start.1,
            offset: start.0,
        };
        Ok((Some(readable), end))
    }

    /// Seeks towards `from` with the index file of a closed segment. Without an index, the segment is scanned from its
    /// start.
    fn seek_sealed(&self, readable: &mut Readable, from: Offset) -> Result<()> {
        let known = SegmentIndex::read(&index_path(&self.setup.dir, readable.base), readable.base)?;
        if let Some((offset, position)) = known.and_then(|known| known.offsets.floor(from)) {
            readable.offset = offset;
            readable.position = position;
        }
        Ok(())
    }
}

fn truncated(from: Offset, head: Offset) -> Error {
    Error::new(Code::OffsetTruncated, format!("offset {from} has been truncated: the oldest one is {head}"))
        .with_hint("Start from the head or a newer position, if losing the records in between is acceptable.")
        .with_facts(Facts::OffsetTruncated { head })
}

/// Iterates over the frames in bytes that have already been verified.
fn headers(frames: &Bytes) -> impl Iterator<Item = (FrameHeader, Bytes)> {
    let mut rest = frames.clone();
    std::iter::from_fn(move || {
        let header = FrameHeader::parse(&rest).ok()?;
        let frame = rest.split_to(header.frame_len().min(rest.len()));
        Some((header, frame))
    })
}

/// Returns the total length of the frames whose records are all before `end`.
fn len_before(frames: &Bytes, end: Offset) -> usize {
    headers(frames).take_while(|(header, _)| header.end_offset() <= end).map(|(_, frame)| frame.len()).sum()
}

/// Removes the frames of aborted transactions. Returns the remaining frames and the skipped offset ranges.
fn leave_out(frames: &Bytes, aborted: &[TransactionNumber]) -> (Bytes, Vec<Range<Offset>>) {
    let mut kept = BytesMut::with_capacity(frames.len());
    let mut skipped: Vec<Range<Offset>> = Vec::new();
    for (header, frame) in headers(frames) {
        if header.transaction().is_none_or(|number| !aborted.contains(&number)) {
            kept.extend_from_slice(&frame);
            continue;
        }
        match skipped.last_mut() {
            Some(last) if last.end == header.base_offset => last.end = header.end_offset(),
            _ => skipped.push(header.base_offset..header.end_offset()),
        }
    }
    (kept.freeze(), skipped)
}

/// Reads complete frames, starting with the one that contains `from`. Returns them with the file position and the
/// offset after the last one.
pub(super) fn read_frames(
    file: &File,
    path: &std::path::Path,
    readable: &Readable,
    from: Offset,
    max_bytes: usize,
) -> Result<(Bytes, u64, Offset)> {
    let mut position = readable.position;
    let mut offset = readable.offset;
    let mut wanted = max_bytes;
    loop {
        let left = usize::try_from(readable.limit.saturating_sub(position)).unwrap_or(usize::MAX);
        let bytes = segment::read(file, path, position, wanted.min(left))?;
        let mut start = 0;
        let mut at = 0;
        let problem = loop {
            match FrameHeader::parse_frame(&bytes[at..]) {
                Ok(header) if header.base_offset != offset => {
                    break FrameProblem::Damaged("the frame's offset does not follow its predecessor's");
                }
                Ok(header) => {
                    at += header.frame_len();
                    offset = header.end_offset();
                    if offset <= from {
                        start = at;
                    }
                }
                Err(problem) => break problem,
            }
        };
        if at > start {
            // If damage follows these frames, the next read reports it.
            let frames = Bytes::from(bytes).slice(start..at);
            return Ok((frames, position + at as u64, offset));
        }
        position += at as u64;
        match problem {
            FrameProblem::Damaged(what) => return Err(corrupt(path, position, what)),
            FrameProblem::Incomplete(needed) if (needed as u64) <= readable.limit.saturating_sub(position) => {
                wanted = max_bytes.max(needed);
            }
            FrameProblem::Incomplete(_) => return Err(corrupt(path, position, "the frame is longer than the file")),
        }
    }
}

#[cfg(test)]
mod tests {
    use weir_types::ids::{Epoch, PartitionId, ProducerId, TransactionId};
    use weir_types::store::{ProducerStamp, StreamOptions, TransactionSpec};
    use weir_types::stream::StreamName;

    use super::*;
    use crate::{RecordBlockBuilder, Store, StoreConfig};

    #[tokio::test]
    async fn aborted_records_that_are_truncated_while_they_are_read_are_not_taken_for_committed_ones() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(StoreConfig::at(dir.path())).unwrap();
        let name: StreamName = "s/t".parse().unwrap();
        store.create_stream(&name, StreamOptions::new(1), false).await.unwrap();
        let id = TransactionId::new("t").unwrap();
        let producer = ProducerId::new("p").unwrap();
        let epoch = Epoch(1);
        let spec = TransactionSpec { id: id.clone(), producer: producer.clone(), epoch, lease_ms: 3_600_000 };
        let transaction = Some(store.begin_transaction(&name, spec).await.unwrap().number);
        let mut builder = RecordBlockBuilder::default();
        builder.push(None, b"never", None).unwrap();
        let stamp = ProducerStamp { producer, epoch, sequence: 0, transaction };
        store.append(&name, PartitionId(0), builder.finish(), Some(stamp)).await.unwrap();
        store.abort_transactions(&name, vec![id], "by hand").await.unwrap();

        let stream = store.inner.stream(&name).unwrap();
        let partition = stream.partition(PartitionId(0)).unwrap();
        let read = partition.read(Offset(0), None, 1000, Isolation::Uncommitted).unwrap();
        let (_, skipped) = partition.without_aborted(read.frames.clone(), Offset(0), read.next).unwrap();
        assert_eq!(skipped.first(), Some(&(Offset(0)..Offset(1))));
        partition.truncate(Offset(1)).unwrap();
        let error = partition.without_aborted(read.frames, Offset(0), read.next).unwrap_err();
        assert_eq!(error.facts.as_deref(), Some(&Facts::OffsetTruncated { head: Offset(1) }));
    }
}
