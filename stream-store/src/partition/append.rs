//! Appends blocks to a partition with group commit: many blocks share one write and one fsync.
//!
//! An append checks producers, transactions and quotas, writes, fsyncs (unless the stream has `os` durability),
//! publishes to readers, and replies, in that order. A failed write, for example on a full disk, is truncated away and
//! the log remains usable. A failed fsync poisons the partition, which then rejects appends.
//!
//! Transaction markers take the same path but are always fsynced, because the log must hold a transaction's outcome
//! before the store may discard its own record of it.

use std::fs::File;
use std::io::IoSlice;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tracing::field::display;
use tracing::{error, warn};
use weir_types::store::{Appended, Durability, ProducerStamp};
use weir_types::stream::Offset;
use weir_types::time::Millis;
use weir_types::{Error, Result};

use super::producers::{ProducerState, Verdict};
use super::segment::{FILE_VERSION, log_path};
use super::{Partition, Writer};
use weir_store_client::block::RecordBlock;
use weir_store_client::frame::{FrameHeader, Marker};

/// A pending append of one block.
pub(crate) struct AppendJob {
    pub(crate) partition: Arc<Partition>,
    pub(crate) block: RecordBlock,
    pub(crate) producer: Option<ProducerStamp>,
    pub(crate) reply: oneshot::Sender<Result<Appended>>,
    /// The permit that bounds the bytes in flight. It is held until the append is done.
    pub(crate) budget: OwnedSemaphorePermit,
}

/// An append that has been assigned its offset.
struct Placed {
    job: AppendJob,
    result: Appended,
    /// The frame header, and the producer state to restore if the write fails. `None` for a duplicate.
    frame: Option<(FrameHeader, Option<ProducerState>)>,
}

const PADDING: [u8; 8] = [0; 8];

impl Partition {
    /// Appends the blocks in order and replies to each job.
    pub(crate) fn append(&self, now: Millis, jobs: Vec<AppendJob>) {
        let mut writer = self.writer.lock();
        let is_transactional = |job: &AppendJob| job.producer.as_ref().is_some_and(|stamp| stamp.transaction.is_some());
        let needs_version = if jobs.iter().any(is_transactional) { FILE_VERSION } else { 0 };
        let mut jobs = jobs.into_iter().peekable();
        while jobs.peek().is_some() {
            let ready = match &self.view.read().append_fault {
                Some(fault) => Err(fault.clone()),
                None => Ok(()),
            };
            let full = writer.position >= self.segment_bytes() && writer.next > writer.base;
            let ready = ready.and_then(|()| match () {
                () if full => self.roll(&mut writer),
                () if writer.version < needs_version => self.modernise(&mut writer),
                () => Ok(()),
            });
            if let Err(error) = ready {
                self.log_failed_append(&writer, &error);
                jobs.for_each(|job| answer(job, Err(error.clone())));
                return;
            }
            let placed = self.place(&mut writer, now, &mut jobs);
            self.commit(&mut writer, now, placed);
        }
    }

    /// Assigns offsets to jobs until the segment is full, and replies to the rejected ones.
    fn place(&self, writer: &mut Writer, now: Millis, jobs: &mut impl Iterator<Item = AppendJob>) -> Vec<Placed> {
        let mut placed = Vec::new();
        let mut next = writer.next;
        let mut position = writer.position;
        for job in jobs {
            let verdict: Result<Verdict> = job.producer.as_ref().map_or(Ok(Verdict::Append), |stamp| {
                self.setup.fences.check(&stamp.producer, stamp.epoch)?;
                // A duplicate is acknowledged even if its transaction has ended in the meantime.
                let verdict = writer.producers.check(stamp)?;
                if let (Verdict::Append, Some(number)) = (verdict, stamp.transaction) {
                    self.setup.transactions.check_open(number, stamp)?;
                }
                Ok(verdict)
            });
            match verdict {
                Err(error) => self.reject(job, next, error),
                Ok(Verdict::Duplicate(base_offset)) => {
                    placed.push(Placed { job, result: Appended { base_offset, duplicate: true }, frame: None });
                }
                Ok(Verdict::Append) => {
                    let mut header = FrameHeader::new(&job.block, next, now, job.producer.clone());
                    if let Err(error) = self.setup.account.try_charge(&self.setup.stream, header.frame_len() as u64) {
                        self.reject(job, next, error);
                        continue;
                    }
                    header.unsynced_before = writer.unsynced_before(position);
                    let before = job.producer.as_ref().and_then(|stamp| writer.producers.record(stamp, next, now));
                    let result = Appended { base_offset: next, duplicate: false };
                    next = header.end_offset();
                    position += header.frame_len() as u64;
                    placed.push(Placed { job, result, frame: Some((header, before)) });
                }
            }
            if position >= self.segment_bytes() {
                break;
            }
        }
        placed
    }

    fn reject(&self, job: AppendJob, offset: Offset, error: Error) {
        let producer = job.producer.as_ref().map(|stamp| display(&stamp.producer));
        warn!(stream = %self.setup.stream, partition = %self.setup.id, %offset, producer, code = %error.code, %error,
            "append refused");
        answer(job, Err(error));
    }

    fn commit(&self, writer: &mut Writer, now: Millis, placed: Vec<Placed>) {
        let first_new = writer.next;
        let new = || placed.iter().filter_map(|placed| Some((&placed.frame.as_ref()?.0, placed.job.block.payload())));
        let outcome = self.write(writer, new()).and_then(|written| {
            writer.position += written;
            if self.setup.durability == Durability::Fsync {
                self.sync(writer)?;
            }
            Ok(())
        });
        match outcome {
            Ok(()) => {
                self.publish(writer, now, new().map(|(header, _)| header));
                for Placed { job, result, .. } in placed {
                    answer(job, Ok(result));
                }
            }
            Err(error) => {
                metrics::counter!("weir_store_failed_writes_total").increment(1);
                self.log_failed_append(writer, &error);
                self.setup.account.release(new().map(|(header, _)| header.frame_len() as u64).sum());
                for Placed { job, frame, .. } in placed.iter().rev() {
                    if let (Some((_, before)), Some(stamp)) = (frame, &job.producer) {
                        writer.producers.restore(&stamp.producer, before.clone());
                    }
                }
                for Placed { job, result, .. } in placed {
                    // The original of this duplicate was written earlier, so it is in the log even though this write
                    // failed.
                    let older = result.base_offset < first_new;
                    answer(job, if older { Ok(result) } else { Err(error.clone()) });
                }
            }
        }
    }

    /// Writes the commit or abort markers of those transactions that have undecided records in this partition.
    pub(crate) fn mark(&self, now: Millis, decided: &[Marker]) -> Result<()> {
        let mut writer = self.writer.lock();
        let mut markers: Vec<FrameHeader> = {
            let view = self.view.read();
            let here = decided.iter().filter(|marker| view.decisions.undecided.contains_key(&marker.transaction));
            here.map(|marker| FrameHeader::of_marker(*marker, writer.next, now)).collect()
        };
        let mut position = writer.position;
        for header in &mut markers {
            header.unsynced_before = writer.unsynced_before(position);
            position += header.frame_len() as u64;
        }
        if markers.is_empty() {
            return Ok(());
        }
        if let Some(fault) = &self.view.read().append_fault {
            return Err(fault.clone());
        }
        let nothing = Bytes::new();
        let written = self.write(&mut writer, markers.iter().map(|header| (header, &nothing)))?;
        writer.position += written;
        self.sync(&mut writer)?;
        self.setup.account.charge(written);
        self.publish(&mut writer, now, markers.iter());
        Ok(())
    }

    fn log_failed_append(&self, writer: &Writer, error: &Error) {
        let file = log_path(&self.setup.dir, writer.base);
        error!(stream = %self.setup.stream, partition = %self.setup.id, file = %file.display(), offset = %writer.next,
            position = writer.position, code = %error.code, %error, "append failed");
    }

    /// Writes frames at the end of the log and returns the number of bytes written.
    fn write<'a>(
        &self,
        writer: &mut Writer,
        frames: impl Iterator<Item = (&'a FrameHeader, &'a Bytes)> + Clone,
    ) -> Result<u64> {
        let mut headers = BytesMut::new();
        frames.clone().for_each(|(header, _)| header.encode(&mut headers));
        let mut rest = &headers[..];
        let mut slices = Vec::with_capacity(frames.size_hint().1.unwrap_or(0) * 3);
        let mut total = 0;
        for (header, payload) in frames {
            let (own, behind) = rest.split_at(header.header_len());
            rest = behind;
            slices.push(IoSlice::new(own));
            slices.push(IoSlice::new(payload));
            if header.padding_len() > 0 {
                slices.push(IoSlice::new(&PADDING[..header.padding_len()]));
            }
            total += header.frame_len() as u64;
        }
        if slices.is_empty() {
            return Ok(0);
        }
        let file: &File = &writer.file;
        self.setup.disk.write_all_at(file, &mut slices, writer.position).map_err(|error| {
            let path = log_path(&self.setup.dir, writer.base);
            let failed = Error::io(format!("could not append to {}", path.display()), &error);
            // Remove the partial frame, which would otherwise occupy the position of the next frame.
            if let Err(error) = file.set_len(writer.position) {
                self.poison(
                    Error::io(format!("{} could not be truncated after a failed write", path.display()), &error)
                        .with_hint("Restart the store; it truncates the file on startup."),
                );
            }
            failed
        })?;
        Ok(total)
    }

    /// Makes the written frames visible to readers.
    fn publish<'a>(&self, writer: &mut Writer, now: Millis, headers: impl Iterator<Item = &'a FrameHeader>) {
        let mut view = self.view.write();
        let mut position = view.active.len;
        let mut end = Offset(0);
        for header in headers {
            view.decisions.note(header);
            view.active_index.note(header.base_offset, position, self.setup.config.index_interval_bytes);
            view.active.max_event_time_ms = view.active.max_event_time_ms.max(header.max_event_time_ms);
            position += header.frame_len() as u64;
            end = header.end_offset();
        }
        if position == view.active.len {
            return;
        }
        metrics::counter!("weir_store_appended_bytes_total").increment(position - view.active.len);
        metrics::counter!("weir_store_appended_records_total").increment(end.0 - view.active.end.0);
        if view.active.end == view.active.base {
            view.active_since = now;
        }
        view.active.len = position;
        view.active.end = end;
        view.active.last_append = now;
        writer.next = end;
        drop(view);
        self.setup.tail.send_modify(|growth| *growth += 1);
    }
}

/// Sends the reply. The append stands even if the caller is no longer waiting.
fn answer(job: AppendJob, result: Result<Appended>) {
    let AppendJob { reply, budget, block, .. } = job;
    drop(block);
    drop(budget);
    let _ = reply.send(result);
}
