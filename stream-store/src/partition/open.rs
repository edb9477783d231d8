//! Opens a partition: finds its segments, recovers the end of the log, and rebuilds missing indexes.
//!
//! A torn write at the end is truncated with a warning. Any later writes that reached the disk are removed with it,
//! because the operating system flushes unsynced data in any order.
//!
//! Damage in synced data is never truncated. The records before it remain readable, reading further fails with
//! `CORRUPT`, and nothing is appended after it. The same applies to a log that is shorter than its synced length.

use std::collections::VecDeque;
use std::fs::{self, File, OpenOptions};
use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use tracing::{error, info, warn};
use weir_types::stream::Offset;
use weir_types::time::Millis;
use weir_types::{Error, Result};

use super::compaction::CompactionProgress;
use super::producers::Producers;
use super::segment::{self, FILE_HEADER_LEN, WalkEnd, base_of, check_header, index_path, log_path};
use super::segment_index::{SegmentIndex, SegmentSummary, SparseIndex};
use super::{Decisions, Partition, PartitionSetup, View, Writer, head_path};
use crate::disk::{corrupt, create_dir, io_error, read_file, remove, replace_file, sync_dir};
use weir_store_client::frame::{FrameHeader, FrameProblem};

/// The producer and transaction state derived from the log up to some position.
#[derive(Clone, Default)]
struct Told {
    producers: Producers,
    decisions: Decisions,
}

/// The number of bytes that are rewritten at a time.
const REWRITTEN_BYTES: u64 = 1 << 20;

/// The summary and sparse index that a scan of a segment builds.
struct Gathered {
    summary: SegmentSummary,
    offsets: SparseIndex,
    interval: u64,
}

impl Gathered {
    fn new(base: Offset, interval: u64) -> Self {
        let summary =
            SegmentSummary { base, end: base, len: FILE_HEADER_LEN, max_event_time_ms: None, last_append: Millis(0) };
        Self { summary, offsets: SparseIndex::default(), interval }
    }

    fn add(&mut self, header: &FrameHeader, position: u64, told: &mut Told) {
        self.offsets.note(header.base_offset, position, self.interval);
        self.summary.end = header.end_offset();
        self.summary.len = position + header.frame_len() as u64;
        self.summary.max_event_time_ms = self.summary.max_event_time_ms.max(header.max_event_time_ms);
        self.summary.last_append = header.appended_at;
        if let Some(stamp) = &header.producer {
            told.producers.record(stamp, header.base_offset, header.appended_at);
        }
        told.decisions.note(header);
    }
}

impl PartitionSetup {
    /// Creates the directory and the first segment of a new partition.
    pub(crate) fn create(&self) -> Result<()> {
        create_dir(&self.dir)?;
        segment::create(&*self.disk, &self.dir, self.id, Offset(0))?;
        sync_dir(&self.dir)
    }

    /// Opens the partition.
    ///
    /// # Errors
    /// An I/O error, or `CORRUPT` if no part of the partition is readable. Other damage does not prevent opening, and
    /// is reported by the operations that encounter it.
    pub(crate) fn open(self) -> Result<Partition> {
        let head = self.read_head()?;
        let bases = self.find_segments()?;
        let Some((active, sealed)) = bases.split_last() else {
            return Err(corrupt(&self.dir, 0, "the partition has no segment"));
        };
        let mut told = Told::default();
        let mut summaries = VecDeque::<SegmentSummary>::with_capacity(sealed.len());
        for (index, base) in sealed.iter().enumerate() {
            if summaries.back().is_some_and(|previous| previous.end > *base) {
                info!(stream = %self.stream, partition = %self.id, %base, "deleting a segment that compaction has merged");
                remove(&index_path(&self.dir, *base))?;
                remove(&log_path(&self.dir, *base))?;
            } else {
                summaries.push_back(self.open_sealed(*base, &bases[index + 1..], &mut told)?);
            }
        }
        self.open_active(*active, head, summaries, told)
    }

    fn read_head(&self) -> Result<Offset> {
        let path = head_path(&self.dir);
        let Some(bytes) = read_file(&path)? else { return Ok(Offset(0)) };
        let number = std::str::from_utf8(&bytes).ok().and_then(|text| text.parse().ok());
        number.map(Offset).ok_or_else(|| corrupt(&path, 0, "the head offset is not a number"))
    }

    /// Returns the base offsets of the segments in order. Removes temporary files, and the newest segment if its
    /// creation was interrupted.
    fn find_segments(&self) -> Result<Vec<Offset>> {
        let failed = |error| io_error(format!("{} could not be listed", self.dir.display()), &error);
        let mut bases = Vec::new();
        for entry in fs::read_dir(&self.dir).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            if path.extension().is_some_and(|extension| extension == "tmp") {
                remove(&path)?;
            }
            bases.extend(base_of(&path));
        }
        bases.sort_unstable();
        if let Some(newest) = bases.last().copied()
            && bases.len() > 1
        {
            let path = log_path(&self.dir, newest);
            let len = fs::metadata(&path).map_err(failed)?.len();
            // A segment with an index was in use and has been cut short since, which `open_active` reports.
            let headless = len <= FILE_HEADER_LEN
                && !index_path(&self.dir, newest).exists()
                && check_header(&File::open(&path).map_err(failed)?, &path, self.id, newest).is_err();
            if headless {
                warn!(file = %path.display(), "removed a partially created segment");
                remove(&path)?;
                sync_dir(&self.dir)?;
                bases.pop();
            }
        }
        Ok(bases)
    }

    fn open_file(&self, path: &Path) -> Result<(File, u64)> {
        let opened = OpenOptions::new().read(true).write(true).open(path);
        opened
            .and_then(|file| file.metadata().map(|metadata| (file, metadata.len())))
            .map_err(|error| io_error(format!("{} could not be opened", path.display()), &error))
    }

    /// Opens a closed segment. It ends at the first of the `later` ones, unless a compaction was interrupted.
    fn open_sealed(&self, base: Offset, later: &[Offset], told: &mut Told) -> Result<SegmentSummary> {
        let next = later.first().copied().unwrap_or(base);
        let log = log_path(&self.dir, base);
        let index = index_path(&self.dir, base);
        let (file, len) = self.open_file(&log)?;
        if let Err(damage) = check_header(&file, &log, self.id, base) {
            // The frames remain readable, because they carry their own checksums and offsets.
            error!(stream = %self.stream, partition = %self.id, error = %damage, "segment header is damaged");
        }
        let known = SegmentIndex::read(&index, base)?;
        if let Some(known) = known.filter(|known| later.contains(&known.summary.end) && known.summary.len == len) {
            *told = Told { producers: known.producers, decisions: known.decisions };
            return Ok(known.summary);
        }
        info!(file = %log.display(), "rebuilding the index of a segment");
        let mut gathered = Gathered::new(base, self.config.index_interval_bytes);
        let end = segment::walk(&file, &log, FILE_HEADER_LEN, base, len, |header, position| {
            gathered.add(header, position, told);
        })?;
        if end.problem.is_some() || !later.contains(&end.offset) {
            // A read of the damaged position reports the error. The records around it remain readable.
            error!(file = %log.display(), position = end.position, offset = %end.offset, "segment is damaged");
            told.decisions.has_gaps = true;
            return Ok(SegmentSummary { end: next, len, ..gathered.summary });
        }
        let Gathered { summary, offsets, .. } = gathered;
        let Told { producers, decisions } = told.clone();
        SegmentIndex { summary, offsets, producers, decisions }.write(&index)?;
        Ok(summary)
    }

    fn open_active(
        self,
        base: Offset,
        head: Offset,
        sealed: VecDeque<SegmentSummary>,
        mut told: Told,
    ) -> Result<Partition> {
        let path = log_path(&self.dir, base);
        let (mut file, mut len) = self.open_file(&path)?;
        if len < FILE_HEADER_LEN {
            warn!(file = %path.display(), "recreated a partially created segment");
            file = segment::create(&*self.disk, &self.dir, self.id, base)?;
            sync_dir(&self.dir)?;
            len = FILE_HEADER_LEN;
        }
        let version = check_header(&file, &path, self.id, base)?;
        let mut gathered = Gathered::new(base, self.config.index_interval_bytes);
        let mut lost = None;
        let mut covered = if sealed.is_empty() { FILE_HEADER_LEN } else { 0 };
        if let Some(known) = SegmentIndex::read(&index_path(&self.dir, base), base)? {
            let SegmentIndex { summary, offsets, producers, decisions } = known;
            if summary.len <= len {
                covered = summary.len;
                told = Told { producers, decisions };
                gathered.summary = summary;
                gathered.offsets = offsets;
            } else {
                lost = Some(summary);
            }
        }
        let SegmentSummary { len: from, end: start, .. } = gathered.summary;
        let mut synced = from;
        let end = segment::walk(&file, &path, from, start, len, |header, position| {
            gathered.add(header, position, &mut told);
            synced = synced.max(header.synced_before(position));
        })?;
        let fault = match lost {
            Some(synced) => Some(self.lost_tail(&path, &end, synced)),
            None => self.repair_tail(&file, &path, &end, len)?,
        };
        self.write_again(&file, &path, synced, end.position)?;
        let oldest = sealed.front().map_or(base, |segment| segment.base);
        let Gathered { summary, offsets, .. } = gathered;
        let Told { producers, mut decisions } = told;
        let known_head = head;
        let head = head.max(oldest).min(summary.end);
        if head < known_head && fault.is_none() {
            // The log has lost its tail and now ends before the stored head. Lower the head, so that new records at
            // these offsets do not count as truncated.
            replace_file(&head_path(&self.dir), head.0.to_string().as_bytes())?;
        }
        decisions.forget_before(head);
        decisions.has_gaps |= fault.is_some();
        let file = Arc::new(file);
        let writer = Writer {
            file: Arc::clone(&file),
            base,
            version,
            position: summary.len,
            next: summary.end,
            producers,
            kept_producers: 0,
            synced: summary.len,
            covered,
            cover_failed: false,
        };
        let view = View {
            sealed,
            active: summary,
            active_since: segment::first_append(&file, &path).unwrap_or(summary.last_append),
            active_file: file,
            active_index: offsets,
            head,
            decisions,
            append_fault: fault.clone(),
            read_fault: fault.map(|fault| (summary.end, fault)),
            compaction: CompactionProgress::read(&self.dir)?,
            generation: 0,
        };
        Ok(Partition {
            setup: self,
            writer: Mutex::new(writer),
            view: RwLock::new(view),
            syncing: Mutex::default(),
            truncating: Mutex::default(),
            reading: RwLock::default(),
        })
    }

    /// Rewrites and fsyncs the bytes between two frame boundaries. The previous process may have been killed before
    /// syncing them, or its fsync may have failed.
    fn write_again(&self, file: &File, path: &Path, from: u64, to: u64) -> Result<()> {
        let failed = |error| io_error(format!("{} could not be synced", path.display()), &error);
        let mut position = from;
        while position < to {
            let bytes = segment::read(file, path, position, (to - position).min(REWRITTEN_BYTES) as usize)?;
            self.disk.write_all_at(file, &mut [IoSlice::new(&bytes)], position).map_err(failed)?;
            position += bytes.len().max(1) as u64;
        }
        self.disk.sync(file).map_err(failed)?;
        if from < to && !segment::is_whole(file, path, from, to)? {
            // The unsynced bytes were evicted from the page cache before they could be rewritten.
            let what = format!("{} lost data while it was being opened", path.display());
            return Err(Error::unavailable(what).with_hint("Check the disk, then restart the store."));
        }
        Ok(())
    }

    /// Returns the error for a log that is shorter than its synced length. The lost offsets must not be reused, because
    /// readers and snapshots that are already past them would skip the new records.
    fn lost_tail(&self, path: &Path, end: &WalkEnd, synced: SegmentSummary) -> Error {
        let missing = synced.len - end.position;
        let offset = synced.end;
        let what =
            format!("{missing} synced bytes are missing from this position on, records {} to {offset}", end.offset);
        let fault = corrupt(path, end.position, &what);
        error!(stream = %self.stream, partition = %self.id, error = %fault, synced = synced.len, "partition is damaged");
        fault
    }

    /// Truncates a torn write at the end of the log. If the invalid bytes had been synced, returns the damage instead.
    fn repair_tail(&self, file: &File, path: &Path, end: &WalkEnd, len: u64) -> Result<Option<Error>> {
        let Some(problem) = &end.problem else { return Ok(None) };
        let was_synced = segment::had_been_synced(file, path, end.position, end.offset, len)?;
        let what = match problem {
            FrameProblem::Damaged(what) => what,
            FrameProblem::Incomplete(_) => "the frame is longer than the file",
        };
        if was_synced {
            let fault = corrupt(path, end.position, what);
            error!(stream = %self.stream, partition = %self.id, error = %fault, "partition is damaged");
            return Ok(Some(fault));
        }
        warn!(stream = %self.stream, partition = %self.id, file = %path.display(), position = end.position,
            bytes = len - end.position, offset = %end.offset, reason = what, "truncated a torn write at the end of the log");
        file.set_len(end.position)
            .map_err(|error| io_error(format!("{} could not be truncated", path.display()), &error))?;
        Ok(None)
    }
}
