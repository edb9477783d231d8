//! Decodes the batches of one partition in a fetch response, one batch at a time.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;

use super::{Ends, Position};
use crate::answers;
use crate::records::{DecodeError, Header, Records, is_abort_marker};

/// The fetched batches of a partition that have not yet been returned to the caller.
#[derive(Debug)]
pub(super) struct Chunk {
    batches: Bytes,
    /// The first offset and producer id of each aborted transaction, sorted by offset.
    aborted: VecDeque<(i64, i64)>,
    /// The producers that are within an aborted transaction at the current position.
    aborting: BTreeSet<i64>,
    /// The position after the last batch that was returned or skipped.
    pub(super) position: Position,
    pub(super) ends: Ends,
    /// The position after the last complete batch.
    end: Position,
    /// The full size of the first batch, if it was truncated.
    needs: Option<i32>,
}

impl Chunk {
    /// Creates a chunk from the result of a fetch at position `from`.
    pub(super) fn new(fetched: answers::Fetched, from: Position, read_committed: bool) -> Self {
        let answers::Fetched { high_watermark, last_stable, start, aborted, records: mut batches, .. } = fetched;
        let last_stable = if last_stable < 0 { high_watermark } else { last_stable };
        let readable = if read_committed { last_stable } else { high_watermark };
        let mut aborted: Vec<(i64, i64)> = aborted.into_iter().map(|(producer, first)| (first, producer)).collect();
        aborted.sort_unstable();
        let mut whole = 0;
        let mut end = from;
        // A decode error is reported later, when its batch is read.
        while let Ok(Some(header)) = Header::parse(&batches[whole..]) {
            whole += header.bytes;
            end = after(end, &header);
        }
        let mut needs = None;
        if let Ok(None) = Header::parse(&batches[whole..]) {
            if whole == 0 {
                needs = Header::bytes_needed(&batches);
            }
            batches.truncate(whole);
        }
        Self {
            batches,
            aborted: aborted.into(),
            aborting: BTreeSet::new(),
            position: from,
            ends: Ends { start, high_watermark, last_stable, readable },
            end,
            needs,
        }
    }

    /// Returns the number of unread bytes.
    pub(super) fn len(&self) -> usize {
        self.batches.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Returns the position for the next fetch.
    pub(super) fn end(&self) -> Position {
        self.end
    }

    /// Returns the required fetch size if this fetch was too small for a single batch.
    pub(super) fn needs(&self) -> Option<i32> {
        self.needs
    }

    /// Returns the next batch's records at or after offset `from`, or `None` at the end. Skips control batches and, if
    /// `read_committed`, aborted records.
    ///
    /// # Errors
    /// Returns the offset of a batch that cannot be decoded, and the reason.
    pub(super) fn next(
        &mut self,
        from: i64,
        read_committed: bool,
        check_crcs: bool,
    ) -> Result<Option<Records>, (i64, DecodeError)> {
        loop {
            let header = Header::parse(&self.batches).map_err(|flaw| (self.position.offset, flaw))?;
            let Some(header) = header else { return Ok(None) };
            let batch = self.batches.split_to(header.bytes);
            self.position = after(self.position, &header);
            while let Some((_, producer)) = self.aborted.pop_front_if(|(first, _)| *first < header.next_offset()) {
                self.aborting.insert(producer);
            }
            let is_aborted = read_committed && header.is_transactional() && self.aborting.contains(&header.producer_id);
            let is_marker = header.is_control();
            if header.next_offset() <= from || is_aborted && !is_marker || is_marker && !is_aborted {
                continue;
            }
            let records =
                Records::parse(&batch, header, from, check_crcs).map_err(|flaw| (header.base_offset, flaw))?;
            if is_marker {
                if is_abort_marker(&records) {
                    self.aborting.remove(&header.producer_id);
                }
            } else if records.len() > 0 {
                return Ok(Some(records));
            }
        }
    }
}

/// Returns the position after a batch. A position never moves back.
fn after(position: Position, batch: &Header) -> Position {
    if batch.next_offset() <= position.offset {
        return position;
    }
    let leader_epoch = Some(batch.leader_epoch).filter(|epoch| *epoch >= 0);
    Position { offset: batch.next_offset(), leader_epoch, is_epoch_inferred: false, ..position }
}
