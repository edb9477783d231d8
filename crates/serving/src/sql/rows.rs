//! The result of a statement, which is computed while its client reads it.

use std::ops::Range;
use std::sync::Arc;

use arrow::datatypes::DataType;
use futures::future::OptionFuture;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use weir_pg_types::{Datum, Modifier, Type};
use weir_types::Error;

use super::conditions::StalenessWatch;
use super::description::SessionDescription;
use super::session_settings::SettingChange;
use crate::error::StatementResult;

/// The number of batches that are computed ahead of the client.
const QUEUE_MAX: usize = 2;
/// The approximate size above which a batch is split, so that it fits into one message.
const BATCH_BYTES_MAX: usize = 2 << 20;

/// A column of a result.
#[derive(Clone, Debug)]
pub(crate) struct ResultColumn {
    pub(crate) name: Arc<str>,
    pub(crate) data_type: Type,
    pub(crate) modifier: Option<Modifier>,
    /// Whether PostgreSQL lacks the type, so that its clients receive the values as `json`.
    pub(crate) is_sent_as_json: bool,
    /// The type of the table's column, if the values are passed on unchanged.
    pub(super) stored_type: Option<DataType>,
}

impl ResultColumn {
    pub(crate) fn text(name: &str) -> Self {
        Self { name: name.into(), data_type: Type::TEXT, modifier: None, is_sent_as_json: false, stored_type: None }
    }

    /// Returns the type that PostgreSQL clients see.
    pub(crate) fn client_type(&self) -> &Type {
        if self.is_sent_as_json { const { &Type::JSON } } else { &self.data_type }
    }
}

/// The columns of a result.
pub(crate) type Columns = Arc<[ResultColumn]>;

/// Consecutive rows of a result. Clones are cheap.
#[derive(Clone, Debug)]
pub(crate) struct RowBatch {
    /// The values, row after row.
    values: Arc<Vec<Datum>>,
    width: usize,
    rows: Range<usize>,
}

impl RowBatch {
    pub(super) fn new(values: Vec<Datum>, row_count: usize) -> Self {
        Self { width: values.len().checked_div(row_count).unwrap_or(0), values: Arc::new(values), rows: 0..row_count }
    }

    pub(crate) fn row_count(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn rows(&self) -> impl ExactSizeIterator<Item = &[Datum]> + Clone {
        self.rows.clone().map(|row| &self.values[row * self.width..][..self.width])
    }

    /// Keeps at most `count` rows, and returns the others.
    pub(crate) fn split_off(&mut self, count: usize) -> Self {
        let end = self.rows.end;
        self.rows.end = self.rows.start + count.min(self.rows.len());
        Self { rows: self.rows.end..end, ..self.clone() }
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.rows().flatten().map(Datum::size_bytes).sum()
    }
}

/// The rows of a result. Dropping them cancels their computation.
#[derive(Debug)]
pub(crate) struct Rows {
    columns: Columns,
    /// The rows that are returned next.
    pending: Option<StatementResult<RowBatch>>,
    producer: Option<Producer>,
    /// Whether this is the result of a subscription.
    pub(crate) is_endless: bool,
    /// The session as the query sees it, which records the calls of `set_config`.
    pub(super) session: Option<Arc<SessionDescription>>,
    /// Present for a subscription.
    pub(super) staleness: Option<Box<StalenessWatch>>,
}

/// The next part of a result.
#[derive(Debug)]
pub(crate) enum Fetched {
    Rows(RowBatch),
    /// The table of a subscription has become stale.
    Warning(String),
    End,
}

#[derive(Debug)]
struct Producer {
    batches: mpsc::Receiver<RowBatch>,
    task: AbortOnDropHandle<StatementResult<()>>,
}

/// The end of the queue to which a result is sent.
#[derive(Debug)]
pub(super) struct RowSender(mpsc::Sender<RowBatch>);

impl RowSender {
    pub(super) async fn send(&self, mut batch: RowBatch) {
        let step = batch.row_count().div_ceil(batch.size_bytes().div_ceil(BATCH_BYTES_MAX).max(1));
        while batch.row_count() > 0 {
            let rest = batch.split_off(step);
            // The task is aborted when its receiver is dropped.
            let _closed = self.0.send(std::mem::replace(&mut batch, rest)).await;
        }
        tokio::task::yield_now().await;
    }
}

impl Rows {
    /// Returns a result that has already been computed.
    pub(super) fn ready(columns: Columns, batch: StatementResult<RowBatch>) -> Self {
        Self { columns, pending: Some(batch), producer: None, is_endless: false, session: None, staleness: None }
    }

    /// Returns a result whose columns are strings. The `values` are in the order of the rows.
    pub(crate) fn of_text(names: &[&str], values: Vec<Datum>) -> Self {
        let row_count = values.len().checked_div(names.len()).unwrap_or(0);
        Self::ready(names.iter().copied().map(ResultColumn::text).collect(), Ok(RowBatch::new(values, row_count)))
    }

    /// Returns the result that `produce` computes on `runtime`.
    pub(super) fn spawn<F: Future<Output = StatementResult<()>> + Send + 'static>(
        columns: Columns,
        runtime: &Handle,
        produce: impl FnOnce(RowSender) -> F,
    ) -> Self {
        let (sender, batches) = mpsc::channel(QUEUE_MAX);
        let task = AbortOnDropHandle::new(runtime.spawn(produce(RowSender(sender))));
        Self {
            columns,
            pending: None,
            producer: Some(Producer { batches, task }),
            is_endless: false,
            session: None,
            staleness: None,
        }
    }

    pub(crate) fn columns(&self) -> &Columns {
        &self.columns
    }

    /// Returns whether [`Rows::next`] would have to wait.
    pub(crate) fn must_wait(&self) -> bool {
        self.pending.is_none() && self.producer.as_ref().is_some_and(|producer| producer.batches.is_empty())
    }

    /// Returns the next batch, which is not empty, or a warning. Cancel safe.
    pub(crate) async fn fetch(&mut self) -> StatementResult<Fetched> {
        if let Some(pending) = self.pending.take() {
            return pending.map(|batch| if batch.row_count() > 0 { Fetched::Rows(batch) } else { Fetched::End });
        }
        let Some(producer) = &mut self.producer else { return Ok(Fetched::End) };
        let warning = OptionFuture::from(self.staleness.as_deref_mut().map(StalenessWatch::next_warning));
        tokio::select! {
            biased;
            Some(warning) = warning => return warning.map(Fetched::Warning),
            batch = producer.batches.recv() => if let Some(batch) = batch {
                return Ok(Fetched::Rows(batch));
            },
        }
        let ended = (&mut producer.task).await;
        self.producer = None;
        ended.map_err(crashed)?.map(|()| Fetched::End)
    }

    /// Like [`Rows::fetch`], without the warnings.
    pub(crate) async fn next(&mut self) -> StatementResult<Option<RowBatch>> {
        loop {
            match self.fetch().await? {
                Fetched::Rows(batch) => return Ok(Some(batch)),
                Fetched::Warning(_) => {}
                Fetched::End => return Ok(None),
            }
        }
    }

    /// Makes `batch` the next one.
    pub(crate) fn put_back(&mut self, batch: RowBatch) {
        self.pending = (batch.row_count() > 0).then_some(Ok(batch));
    }

    /// Returns the changes that the query has asked for since the last call.
    pub(crate) fn take_setting_changes(&self) -> Vec<SettingChange> {
        self.session.as_ref().map(|session| session.take_changes()).unwrap_or_default()
    }
}

pub(super) fn crashed(error: tokio::task::JoinError) -> Error {
    Error::internal("the query failed").with_detail(error.to_string())
}
