//! Runs a bound query.
//!
//! The executor is synchronous. Each batch is computed on a thread of low priority, so an idle cursor holds no thread, and
//! the kernel shares the cores among long and short queries.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use weir_pg_sql::execute::{Cancellation, Cursor, Resources};
use weir_pg_sql::optimize::{self, Plan};
use weir_pg_sql::plan::Query;
use weir_pg_sql::syntax::Explain;
use weir_pg_types::{Context, Datum, SqlState};
use weir_types::{Code, Error};

use super::rows::{Columns, RowBatch, RowSender, Rows, crashed};
use crate::error::{StatementError, StatementResult};

const BATCH_ROWS: usize = 4096;
/// The time for which a query may run on its session's thread, because the change of threads would cost more than most index
/// queries do. A query that needs longer starts again.
const TRIAL_TIME: Duration = Duration::from_micros(500);

/// A query with everything that it needs to run.
pub(super) struct BoundQuery {
    pub(super) query: Query,
    pub(super) explain: Option<Explain>,
    pub(super) context: Context,
    pub(super) resources: Arc<Resources>,
    pub(super) timeout: Duration,
}

impl BoundQuery {
    /// Begins to compute the rows on `runtime`. A short query is answered at once.
    pub(super) fn start(self, columns: Columns, parameters: Vec<Datum>, runtime: &Handle) -> Rows {
        let plan = optimize::is_simple(&self.query).then(|| Plan::new(&self.query, &parameters, &self.context));
        let short = plan.as_ref().filter(|plan| plan.may_be_short() && self.explain.is_none());
        match short.and_then(|plan| self.try_briefly(plan)) {
            Some(result) => Rows::ready(columns, result),
            None => Rows::spawn(columns, runtime, |output| self.run(plan, parameters, output)),
        }
    }

    fn cursor(&self, plan: &Plan, cancellation: Cancellation) -> StatementResult<Cursor> {
        Cursor::new(plan, self.context.clone(), Arc::clone(&self.resources), cancellation)
    }

    /// Returns the whole result if it is one batch, and can be computed within [`TRIAL_TIME`].
    fn try_briefly(&self, plan: &Plan) -> Option<StatementResult<RowBatch>> {
        let deadline = Cancellation::after(TRIAL_TIME);
        match self.cursor(plan, deadline.clone()).and_then(advance) {
            Ok((batch, None)) => Some(Ok(batch.unwrap_or_else(|| RowBatch::new(Vec::new(), 0)))),
            Err(error) if !deadline.is_cancelled() => Some(Err(error)),
            _ => None,
        }
    }

    async fn run(self, plan: Option<Plan>, parameters: Vec<Datum>, output: RowSender) -> StatementResult<()> {
        let mut computation = Computation::new(self.timeout);
        let cancellation = computation.cancellation.clone();
        let first_step = move || {
            let plan = plan.unwrap_or_else(|| Plan::new(&self.query, &parameters, &self.context));
            match self.explain {
                Some(explain) => Ok((Some(self.explanation(&plan, explain, cancellation)?), None)),
                None => advance(self.cursor(&plan, cancellation)?),
            }
        };
        let (mut batch, mut cursor) = computation.step(first_step).await?;
        loop {
            if let Some(batch) = batch {
                output.send(batch).await;
            }
            let Some(unfinished) = cursor else { return Ok(()) };
            (batch, cursor) = computation.step(move || advance(unfinished)).await?;
        }
    }

    fn explanation(&self, plan: &Plan, explain: Explain, cancellation: Cancellation) -> StatementResult<RowBatch> {
        let mut lines = plan.explain();
        if explain.is_analyze {
            let started = Instant::now();
            let mut cursor = self.cursor(plan, cancellation)?;
            let mut row_count = 0;
            while let Some(batch) = cursor.next_batch(BATCH_ROWS)? {
                row_count += batch.row_count();
            }
            lines.push(format!("Rows: {row_count}"));
            lines.push(format!("Execution Time: {:.3} ms", started.elapsed().as_secs_f64() * 1000.0));
        }
        let line_count = lines.len();
        Ok(RowBatch::new(lines.into_iter().map(Datum::from).collect(), line_count))
    }
}

/// Computes the next batch, and returns the cursor unless it has ended.
fn advance(mut cursor: Cursor) -> StatementResult<(Option<RowBatch>, Option<Cursor>)> {
    let Some(batch) = cursor.next_batch(BATCH_ROWS)? else { return Ok((None, None)) };
    let batch = RowBatch::new(batch.rows().flatten().cloned().collect(), batch.row_count());
    Ok((Some(batch), Some(cursor).filter(|cursor| !cursor.is_finished())))
}

/// The work of one statement on other threads. Dropping it stops that work.
pub(super) struct Computation {
    cancellation: Cancellation,
    timeout: Duration,
    /// The time of the steps so far. The time between them, in which the client reads rows, does not count.
    used: Duration,
}

impl Computation {
    pub(super) fn new(timeout: Duration) -> Self {
        Self { cancellation: Cancellation::default(), timeout, used: Duration::ZERO }
    }

    /// Runs `work` on a blocking thread of the current runtime.
    pub(super) async fn step<T: Send + 'static>(
        &mut self,
        work: impl FnOnce() -> StatementResult<T> + Send + 'static,
    ) -> StatementResult<T> {
        let started = Instant::now();
        let cancellation = self.cancellation.clone();
        let work = tokio::task::spawn_blocking(move || cancellation.check().and_then(|()| work()));
        let result = tokio::time::timeout(self.timeout.saturating_sub(self.used), work).await;
        self.used += started.elapsed();
        result.map_err(|_| timed_out(self.timeout))?.map_err(crashed)?
    }
}

impl Drop for Computation {
    fn drop(&mut self) {
        self.cancellation.cancel(SqlState::QUERY_CANCELED.error("the statement has ended"));
    }
}

fn timed_out(timeout: Duration) -> StatementError {
    let hint = "Filter by the table's key, create an index, or raise statement_timeout, up to materialized_tables.statement_timeout.";
    let error = Error::new(Code::Timeout, "canceling statement due to statement timeout");
    error.with_detail(format!("the limit is {} ms", timeout.as_millis())).with_hint(hint).into()
}
