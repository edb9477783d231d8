//! Sends the rows of a result. The session stays cancellable while it waits for them.

use std::io;
use std::time::Duration;

use arrow::array::RecordBatch;
use futures::future::OptionFuture;
use pgwire::messages::copy::{CopyDone, CopyOutResponse};
use tokio::sync::Notify;
use weir_types::{Code, Error};

use super::encode::{BatchEncoder, CopyFormat, Formats, column_count};
use super::session::Session;
use super::wire::Wire;
use crate::error::{StatementError, StatementResult};
use crate::sql::Rows;

/// The conditions under which a statement stops before the end of its result.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limit {
    pub(super) rows_max: usize,
    /// Whether a subscription stops when it has sent rows and has no more at hand.
    pub(super) ends_at_pause: bool,
    /// How long a subscription waits for its first row.
    pub(super) timeout: Option<Duration>,
    pub(super) discards_rows: bool,
}

impl Limit {
    pub(super) const NONE: Self =
        Self { rows_max: usize::MAX, ends_at_pause: false, timeout: None, discards_rows: false };
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Sent {
    pub(super) rows: usize,
    pub(super) is_complete: bool,
}

/// Runs `work` until the client cancels it or disconnects.
pub(super) async fn interruptible<T>(
    wire: &mut Wire,
    cancellation: &Notify,
    work: impl Future<Output = StatementResult<T>>,
) -> StatementResult<T> {
    tokio::select! {
        biased;
        result = work => result,
        () = cancellation.notified() => Err(cancelled()),
        () = wire.disconnected() => Err(disconnected(io::ErrorKind::UnexpectedEof.into())),
    }
}

impl Session<'_> {
    pub(super) async fn send_rows(
        &mut self,
        rows: &mut Rows,
        formats: &Formats,
        limit: Limit,
    ) -> StatementResult<Sent> {
        let zone = self.scope.time_zone.clone();
        let write = |batch: &RecordBatch, wire: &mut Wire| {
            if limit.discards_rows {
                Ok(())
            } else {
                BatchEncoder::new(batch, zone.as_deref())?.write_data_rows(formats, &mut wire.output)
            }
        };
        self.send_batches(rows, limit, write).await
    }

    /// Sends a result as `COPY … TO STDOUT` does, and returns the number of its rows.
    pub(super) async fn copy_rows(&mut self, rows: &mut Rows, format: CopyFormat) -> StatementResult<usize> {
        let columns = column_count(rows.schema())?;
        self.wire.send(&CopyOutResponse::new(0, columns, vec![0; rows.schema().fields().len()]));
        format.write_header(rows.schema(), &mut self.wire.output);
        let zone = self.scope.time_zone.clone();
        let write = |batch: &RecordBatch, wire: &mut Wire| {
            BatchEncoder::new(batch, zone.as_deref())?.write_copy_rows(format, &mut wire.output)
        };
        let sent = self.send_batches(rows, Limit::NONE, write).await?;
        self.wire.send(&CopyDone::new());
        Ok(sent.rows)
    }

    async fn send_batches(
        &mut self,
        rows: &mut Rows,
        limit: Limit,
        write: impl Fn(&RecordBatch, &mut Wire) -> StatementResult<()>,
    ) -> StatementResult<Sent> {
        // One registration for the whole statement, so that a cancel request is not lost while rows are being written.
        let mut cancellation = std::pin::pin!(self.cancellation.notified());
        let mut sent = Sent { rows: 0, is_complete: false };
        while sent.rows < limit.rows_max {
            let is_paused = rows.is_endless() && rows.must_wait();
            if is_paused && limit.ends_at_pause && sent.rows > 0 {
                break;
            }
            if is_paused {
                self.wire.flush().await.map_err(disconnected)?;
            }
            let timeout = limit.timeout.filter(|_| is_paused);
            let next = tokio::select! {
                biased;
                () = &mut cancellation => return Err(cancelled()),
                next = rows.next() => next?,
                () = self.wire.disconnected() => return Err(disconnected(io::ErrorKind::UnexpectedEof.into())),
                Some(()) = OptionFuture::from(timeout.map(tokio::time::sleep)) => break,
            };
            let Some(mut batch) = next else {
                sent.is_complete = true;
                break;
            };
            let wanted = limit.rows_max - sent.rows;
            if batch.num_rows() > wanted {
                rows.put_back(batch.slice(wanted, batch.num_rows() - wanted));
                batch = batch.slice(0, wanted);
            }
            write(&batch, self.wire)?;
            sent.rows += batch.num_rows();
            self.wire.flush_if_full().await.map_err(disconnected)?;
        }
        Ok(sent)
    }
}

fn cancelled() -> StatementError {
    Error::new(Code::Cancelled, "canceling statement due to user request").into()
}

/// Returns the error that ends a statement whose client has gone. The session ends when it reads next.
fn disconnected(error: io::Error) -> StatementError {
    Error::io("the client has disconnected", &error).into()
}
