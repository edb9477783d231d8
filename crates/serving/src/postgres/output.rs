//! Sends the rows of a result. The session stays cancellable while it waits for them.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures::future::OptionFuture;
use pgwire::messages::copy::{CopyDone, CopyOutResponse};
use tokio::sync::Notify;
use weir_types::{Code, Error};

use super::copy::{CopyOptions, CopyWriter};
use super::encode::{Formats, RowEncoder, column_count};
use super::session::Session;
use super::wire::Wire;
use crate::error::{StatementError, StatementResult};
use crate::sql::{Fetched, RowBatch, Rows};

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
        let columns = Arc::clone(rows.columns());
        let mut encoder = RowEncoder::new(&columns, self.engine.context(&self.scope));
        let write = |batch: &RowBatch, output: &mut BytesMut| match limit.discards_rows {
            true => Ok(()),
            false => encoder.write_data_rows(batch, formats, output),
        };
        self.send_batches(rows, limit, write).await
    }

    /// Sends a result as `COPY … TO STDOUT` does, and returns the number of its rows.
    pub(super) async fn copy_rows(&mut self, rows: &mut Rows, options: &CopyOptions) -> StatementResult<usize> {
        let columns = Arc::clone(rows.columns());
        let mut writer = CopyWriter::new(options, RowEncoder::new(&columns, self.engine.context(&self.scope)))?;
        let formats = vec![options.is_binary().into(); columns.len()];
        self.wire.send(&CopyOutResponse::new(options.is_binary().into(), column_count(&columns)?, formats));
        writer.begin(&mut self.wire.output)?;
        let sent = self.send_batches(rows, Limit::NONE, |batch, output| writer.write(batch, output)).await?;
        writer.finish(&mut self.wire.output)?;
        self.wire.send(&CopyDone::new());
        Ok(sent.rows)
    }

    async fn send_batches(
        &mut self,
        rows: &mut Rows,
        limit: Limit,
        mut write: impl FnMut(&RowBatch, &mut BytesMut) -> StatementResult<()>,
    ) -> StatementResult<Sent> {
        // One registration for the whole statement, so that a cancel request is not lost while rows are being written.
        let cancellation = Arc::clone(&self.cancellation);
        let mut cancellation = std::pin::pin!(cancellation.notified());
        let mut sent = Sent { rows: 0, is_complete: false };
        while sent.rows < limit.rows_max {
            let is_paused = rows.is_endless && rows.must_wait();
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
                next = rows.fetch() => next?,
                () = self.wire.disconnected() => return Err(disconnected(io::ErrorKind::UnexpectedEof.into())),
                Some(()) = OptionFuture::from(timeout.map(tokio::time::sleep)) => break,
            };
            let mut batch = match next {
                Fetched::Rows(batch) => batch,
                Fetched::Warning(warning) => {
                    self.warn(&warning);
                    continue;
                }
                Fetched::End => {
                    sent.is_complete = true;
                    break;
                }
            };
            rows.put_back(batch.split_off(limit.rows_max - sent.rows));
            write(&batch, &mut self.wire.output)?;
            sent.rows += batch.row_count();
            self.wire.flush_if_full().await.map_err(disconnected)?;
        }
        self.change_settings(&rows.take_setting_changes())?;
        Ok(sent)
    }
}

fn cancelled() -> StatementError {
    Error::new(Code::Cancelled, "canceling statement due to user request").into()
}

/// Returns the error that ends a statement whose client has gone. The session ends when it reads next.
pub(super) fn disconnected(error: io::Error) -> StatementError {
    Error::io("the client has disconnected", &error).into()
}
