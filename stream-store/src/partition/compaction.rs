//! Removes the records of closed segments that a later record with the same key has replaced.
//!
//! A pass finds the newest offset of each key among the records that no earlier pass has examined. It then rewrites the
//! segments from the oldest to the newest, and merges small ones. Records keep their offsets.
//!
//! Invariants:
//!
//! - Only a record before the pass's limit replaces another one, so the keys and values at every later offset are unchanged.
//! - A tombstone is removed only by a later pass than the one that has removed the older records of its key.
//! - A rewritten segment takes the name of its first original. The others are deleted afterwards, or when the partition
//!   is opened.

use std::collections::{HashMap, VecDeque};
use std::fs::{self, File};
use std::io::IoSlice;
use std::path::{Path, PathBuf};

use bytes::Buf;
use serde::{Deserialize, Serialize};
use tracing::debug;
use weir_store_client::block::Record;
use weir_store_client::frame::FrameHeader;
use weir_types::stream::Offset;
use weir_types::time::Millis;
use weir_types::{Error, Result};
use xxhash_rust::xxh3::xxh3_128;

use super::Partition;
use super::compacted_frames::{CompactedWriter, FrameRecords};
use super::read::{Readable, read_frames};
use super::segment::{self, FILE_HEADER_LEN, index_path, log_path};
use super::segment_index::{SegmentIndex, SegmentSummary, SparseIndex};
use crate::disk::{from_json, io_error, read_file, remove, replace_file, sync_dir, to_json};

/// The number of keys that one pass examines. Their table needs about 35 MB.
const KEYS_MAX: usize = 900_000;
/// How long a tombstone is kept, so that a reader without a pin still learns of the deletion.
const TOMBSTONE_MS: u64 = 24 * 60 * 60 * 1000;
const READ_BYTES: usize = 1 << 20;
const PROGRESS_FILE: &str = "compaction.json";

/// The extent to which a partition has been compacted.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct CompactionProgress {
    /// The offset before which records may have been removed.
    pub(super) begun_before: Offset,
    /// The offset before which no key occurs twice.
    clean_before: Offset,
}

impl CompactionProgress {
    pub(super) fn read(dir: &Path) -> Result<Self> {
        let path = dir.join(PROGRESS_FILE);
        read_file(&path)?.map_or(Ok(Self::default()), |bytes| from_json(&path, &bytes))
    }
}

/// One pass over the closed segments of a partition.
pub(crate) struct CompactionPass<'a> {
    partition: &'a Partition,
    /// The segments that have not been rewritten yet.
    segments: VecDeque<SegmentSummary>,
    /// The newest offset of each key in `from..until`, by the key's hash.
    newest: HashMap<[u8; 16], Offset>,
    from: Offset,
    until: Offset,
    now: Millis,
}

/// A temporary file that can replace some consecutive segments. It is deleted unless it does.
pub(crate) struct RewrittenSegment {
    path: PathBuf,
    originals: Vec<SegmentSummary>,
    summary: SegmentSummary,
    offsets: SparseIndex,
}

impl Drop for RewrittenSegment {
    fn drop(&mut self) {
        // Opening the partition deletes the file otherwise.
        let _renamed_or_left = fs::remove_file(&self.path);
    }
}

impl Partition {
    /// Begins a pass over the segments that end at or before `limit`, if at least half of their bytes are new.
    pub(crate) fn begin_compaction(&self, limit: Offset, now: Millis) -> Result<Option<CompactionPass<'_>>> {
        let from = self.view.read().compaction.clean_before;
        let mut segments: VecDeque<_> = self.sealed().into_iter().take_while(|segment| segment.end <= limit).collect();
        let total_bytes: u64 = segments.iter().map(|segment| segment.len).sum();
        let new_bytes: u64 = segments.iter().filter(|segment| segment.end > from).map(|segment| segment.len).sum();
        let Some(mut until) = segments.back().map(|last| last.end).filter(|_| 2 * new_bytes >= total_bytes) else {
            return Ok(None);
        };
        // The markers that have decided these records must outlast them.
        self.wait_for_appends_and_sync()?;
        let mut newest = HashMap::new();
        for segment in &segments {
            if segment.end <= from || segment.base >= until {
                continue;
            }
            self.for_each_record(segment, |offset, record, _| {
                if newest.len() == KEYS_MAX {
                    until = until.min(offset);
                } else if offset >= from {
                    newest.extend(record.key.map(|key| (hash(key), offset)));
                }
                Ok(())
            })?;
        }
        segments.retain(|segment| segment.base < until);
        Ok(Some(CompactionPass { partition: self, segments, newest, from, until, now }))
    }

    /// Visits the readable records of a closed segment, except those of aborted transactions.
    fn for_each_record(
        &self,
        segment: &SegmentSummary,
        mut visit: impl FnMut(Offset, Record<'_>, Millis) -> Result<()>,
    ) -> Result<()> {
        let path = log_path(&self.setup.dir, segment.base);
        let file =
            File::open(&path).map_err(|error| io_error(format!("{} could not be opened", path.display()), &error))?;
        let (head, aborted) = {
            let view = self.view.read();
            (view.head, view.decisions.aborted_between(segment.base, segment.end))
        };
        let mut readable = Readable::from_start(segment);
        while readable.offset < segment.end {
            let (mut frames, position, next) = read_frames(&file, &path, &readable, readable.offset, READ_BYTES)?;
            (readable.position, readable.offset) = (position, next);
            while let Ok(header) = FrameHeader::parse(&frames) {
                if header.transaction().is_none_or(|number| !aborted.contains(&number)) {
                    let records = FrameRecords::decode(&header, &frames)?;
                    let mut visible = records.iter()?.filter(|(offset, _)| *offset >= head);
                    visible.try_for_each(|(offset, record)| visit(offset, record, header.appended_at))?;
                }
                frames.advance(header.frame_len());
            }
        }
        Ok(())
    }

    fn set_compaction_progress(&self, progress: CompactionProgress) -> Result<()> {
        replace_file(&self.setup.dir.join(PROGRESS_FILE), &to_json(&progress)?)?;
        self.view.write().compaction = progress;
        Ok(())
    }
}

impl CompactionPass<'_> {
    /// Returns the offset before which the pass removes records.
    pub(crate) fn until(&self) -> Offset {
        self.until
    }

    /// Rewrites as many of the remaining segments as fit into one. Returns `None` once none remains.
    pub(crate) fn rewrite_next(&mut self) -> Result<Option<RewrittenSegment>> {
        let setup = &self.partition.setup;
        let Some(first) = self.segments.front().copied() else { return Ok(None) };
        let mut rewritten = RewrittenSegment {
            path: log_path(&setup.dir, first.base).with_extension("compacted.tmp"),
            originals: Vec::new(),
            summary: SegmentSummary { len: FILE_HEADER_LEN, max_event_time_ms: None, ..first },
            offsets: SparseIndex::default(),
        };
        let what = format!("{} could not be written", rewritten.path.display());
        let failed = |error| io_error(what.as_str(), &error);
        let file = File::create(&rewritten.path).map_err(failed)?;
        let write = |bytes: &[u8], position| setup.disk.write_all_at(&file, &mut [IoSlice::new(bytes)], position);
        write(&segment::header(segment::FILE_VERSION, setup.id, first.base), 0).map_err(failed)?;
        let flush = |writer: &mut CompactedWriter, rewritten: &mut RewrittenSegment| {
            for (header, frame) in writer.take_finished() {
                let summary = &mut rewritten.summary;
                write(&frame, summary.len).map_err(failed)?;
                rewritten.offsets.note(header.base_offset, summary.len, setup.config.index_interval_bytes);
                summary.len += frame.len() as u64;
                summary.max_event_time_ms = summary.max_event_time_ms.max(header.max_event_time_ms);
            }
            Ok(())
        };
        let mut writer = CompactedWriter::new(first.base);
        while let Some(original) = self.segments.pop_front() {
            self.partition.for_each_record(&original, |offset, record, appended_at| {
                if self.keeps(offset, record, appended_at) {
                    writer.push(offset, record, appended_at)?;
                }
                flush(&mut writer, &mut rewritten)
            })?;
            rewritten.originals.push(original);
            (rewritten.summary.end, rewritten.summary.last_append) = (original.end, original.last_append);
            if rewritten.summary.len >= setup.config.segment_bytes / 2 {
                break;
            }
        }
        writer.close_before(rewritten.summary.end);
        flush(&mut writer, &mut rewritten)?;
        setup.disk.sync(&file).map_err(failed)?;
        Ok(Some(rewritten))
    }

    fn keeps(&self, offset: Offset, record: Record<'_>, appended_at: Millis) -> bool {
        let Some(key) = record.key else { return true };
        let is_replaced = self.newest.get(&hash(key)).is_some_and(|newest| *newest > offset);
        let is_expired_tombstone =
            record.value.is_empty() && offset < self.from && self.now.since(appended_at) > TOMBSTONE_MS;
        !is_replaced && !is_expired_tombstone
    }

    /// Puts a rewritten segment in the place of its originals. The caller must exclude truncation and new pins.
    ///
    /// # Errors
    /// `UNAVAILABLE` if a truncation has deleted one of the originals, or an I/O error.
    pub(crate) fn replace(&self, rewritten: &RewrittenSegment) -> Result<()> {
        let partition = self.partition;
        let dir = &partition.setup.dir;
        let RewrittenSegment { path, originals, summary, offsets } = rewritten;
        let start = partition.sealed().windows(originals.len()).position(|found| found == originals);
        let (Some(start), Some(last)) = (start, originals.last()) else {
            return Err(Error::unavailable("a truncation has interrupted the compaction"));
        };
        let progress = partition.view.read().compaction;
        if progress.begun_before < summary.end {
            partition.set_compaction_progress(CompactionProgress { begun_before: summary.end, ..progress })?;
        }
        // Compacted frames have no producers, so only an index can keep their state.
        partition.cover_first(summary.end)?;
        let last_index = SegmentIndex::read(&index_path(dir, last.base), last.base)?;
        remove(&index_path(dir, summary.base))?;
        sync_dir(dir)?;
        {
            let _no_readers = partition.reading.write();
            fs::rename(path, log_path(dir, summary.base))
                .map_err(|error| io_error(format!("{} could not be renamed", path.display()), &error))?;
            let mut view = partition.view.write();
            view.sealed[start] = *summary;
            view.sealed.drain(start + 1..start + originals.len());
            view.generation += 1;
        }
        let original_bytes = originals.iter().map(|original| original.len).sum();
        partition.setup.account.charge(summary.len);
        partition.setup.account.release(original_bytes);
        sync_dir(dir)?;
        for merged in &originals[1..] {
            remove(&index_path(dir, merged.base))?;
            remove(&log_path(dir, merged.base))?;
        }
        debug!(stream = %partition.setup.stream, base = %summary.base, original_bytes, bytes = summary.len, "compacted");
        let Some(last_index) = last_index else { return sync_dir(dir) };
        SegmentIndex { summary: *summary, offsets: offsets.clone(), ..last_index }.write(&index_path(dir, summary.base))
    }

    /// Records that all segments have been replaced.
    pub(crate) fn finish(self) -> Result<()> {
        let progress = self.partition.view.read().compaction;
        self.partition.set_compaction_progress(CompactionProgress { clean_before: self.until, ..progress })
    }
}

fn hash(key: &[u8]) -> [u8; 16] {
    xxh3_128(key).to_le_bytes()
}
