//! One output channel of an exchange, with the rows that are buffered for its next batch.

use std::task::{Context, Poll};

use tokio::time::Instant;
use weir_types::Result;

use super::BatchLimits;
use crate::element::{Batch, Element, Watermark};
use crate::runtime::channel::ChannelSender;

pub(super) struct Target {
    sender: ChannelSender,
    waiting: Vec<Batch>,
    /// The partition watermark that determines the lateness of the buffered rows.
    passed: Watermark,
    rows: usize,
    bytes: usize,
    since: Option<Instant>,
}

impl Target {
    pub(super) fn new(sender: ChannelSender) -> Self {
        Self { sender, waiting: Vec::new(), passed: Watermark::MIN, rows: 0, bytes: 0, since: None }
    }

    /// Returns the number of rows that the channel may currently hold.
    pub(super) fn capacity_rows(&self) -> usize {
        self.sender.batch_rows()
    }

    /// Returns the time at which the oldest buffered row was added, or `None` if the buffer is empty.
    pub(super) fn since(&self) -> Option<Instant> {
        self.since
    }

    /// Appends rows to the buffer, and flushes it when it is full. A batch that is at least half full and finds the
    /// buffer empty is sent without being concatenated with others.
    pub(super) fn add(
        &mut self,
        (batch, passed): (Batch, Watermark),
        limits: &BatchLimits,
        now: Instant,
    ) -> Result<()> {
        if passed != self.passed {
            self.flush()?;
            self.passed = passed;
        }
        let mut rest = batch;
        loop {
            let rows = rest.cut_within(limits.rows);
            if rows == rest.len() {
                return if rest.is_empty() { Ok(()) } else { self.add_piece(rest, limits, now) };
            }
            self.add_piece(rest.slice(0, rows), limits, now)?;
            rest = rest.slice(rows, rest.len() - rows);
        }
    }

    fn add_piece(&mut self, piece: Batch, limits: &BatchLimits, now: Instant) -> Result<()> {
        let rows = piece.len();
        let bytes = piece.bytes();
        // Buffered rows cause no backpressure, so they get the same row limit as the channel.
        let rows_max = limits.rows.min(self.sender.batch_rows());
        if self.rows + rows > rows_max || self.bytes + bytes > limits.bytes {
            self.flush()?;
        }
        self.waiting.push(piece);
        self.rows += rows;
        self.bytes += bytes;
        self.since.get_or_insert(now);
        let large = self.waiting.len() == 1 && (rows * 2 >= rows_max || bytes * 2 >= limits.bytes);
        if large || limits.timeout.is_zero() || self.rows >= rows_max || self.bytes >= limits.bytes {
            self.flush()?;
        }
        Ok(())
    }

    /// Sends the buffered rows.
    pub(super) fn flush(&mut self) -> Result<()> {
        let batch = match self.waiting.len() {
            0 => return Ok(()),
            1 => self.waiting.pop(),
            _ => Some(Batch::concat(&self.waiting)?),
        };
        self.waiting.clear();
        (self.rows, self.bytes, self.since) = (0, 0, None);
        match batch {
            Some(batch) => self.sender.push(Element::rows(batch.compact()?, self.passed)),
            None => Ok(()),
        }
    }

    /// Sends the buffered rows, followed by a control element.
    pub(super) fn send(&mut self, element: Element) -> Result<()> {
        self.flush()?;
        self.sender.push(element)
    }

    pub(super) fn poll_resumed(&self, cx: &Context<'_>) -> Poll<()> {
        self.sender.pause().poll_resumed(cx)
    }

    pub(super) fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<Result<()>> {
        self.sender.poll_room(cx)
    }
}
