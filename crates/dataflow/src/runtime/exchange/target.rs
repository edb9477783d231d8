//! One output channel of an exchange, with the rows that are buffered for its next batch.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::time::Instant;
use weir_operators::element::{Batch, Element, Watermark};
use weir_types::Result;

use super::BatchLimits;
use super::buffer::RowBuffer;
use crate::runtime::channel::{Acknowledgements, ChannelSender, Pause, SMALL_BATCH_BYTES, Urgency};

pub(super) struct Target {
    sender: ChannelSender,
    pause: Arc<Pause>,
    buffer: RowBuffer,
    /// Whether the channel had capacity after the last push.
    has_room: bool,
    /// The urgency of a small batch that has reached the row limit.
    burst_urgency: Urgency,
}

impl Target {
    pub(super) fn new(sender: ChannelSender, burst_urgency: Urgency) -> Self {
        Self { pause: Arc::clone(sender.pause()), sender, buffer: RowBuffer::new(), has_room: false, burst_urgency }
    }

    /// Returns the number of rows that the channel may currently hold.
    pub(super) fn capacity_rows(&self) -> usize {
        self.sender.batch_rows()
    }

    /// Returns the time at which the oldest buffered row was added, or `None` if the buffer is empty.
    pub(super) fn since(&self) -> Option<Instant> {
        self.buffer.since
    }

    /// Appends rows to the buffer, and flushes it when it is full. A batch that is at least half full and finds the
    /// buffer empty is sent without being concatenated with others.
    pub(super) fn add(
        &mut self,
        (batch, passed): (Batch, Watermark),
        limits: &BatchLimits,
        now: Instant,
    ) -> Result<()> {
        if passed != self.buffer.passed {
            self.flush(Urgency::Immediate)?;
            self.buffer.passed = passed;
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
        if self.buffer.rows + rows > rows_max || self.buffer.bytes + bytes > limits.bytes {
            self.flush_full()?;
        }
        let large = self.buffer.since.is_none() && (rows * 2 >= rows_max || bytes * 2 >= limits.bytes);
        self.buffer.push(piece, bytes, now);
        if large || limits.timeout.is_zero() || self.buffer.rows >= rows_max || self.buffer.bytes >= limits.bytes {
            self.flush_full()?;
        }
        Ok(())
    }

    fn flush_full(&mut self) -> Result<()> {
        self.flush(if self.buffer.bytes < SMALL_BATCH_BYTES { self.burst_urgency } else { Urgency::Immediate })
    }

    /// Sends the buffered rows.
    pub(super) fn flush(&mut self, urgency: Urgency) -> Result<()> {
        let Some(batch) = self.buffer.take()? else { return Ok(()) };
        self.push(Element::rows(batch.compact()?, self.buffer.passed), urgency)
    }

    /// Sends an element. The buffer must be empty.
    pub(super) fn push(&mut self, element: Element, urgency: Urgency) -> Result<()> {
        self.has_room = false;
        self.sender.push_with(element, urgency)
    }

    pub(super) fn acknowledgements(&self) -> Arc<Acknowledgements> {
        Arc::clone(self.sender.acknowledgements())
    }

    pub(super) fn poll_resumed(&self, cx: &Context<'_>) -> Poll<()> {
        self.pause.poll_resumed(cx)
    }

    pub(super) fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<Result<()>> {
        if !self.has_room {
            ready!(self.sender.poll_room(cx))?;
            self.has_room = true;
        }
        Poll::Ready(Ok(()))
    }
}
