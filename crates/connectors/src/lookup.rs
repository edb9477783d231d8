//! Reads the tables of lookup joins.
//!
//! Each join reads and decodes its table on a dedicated thread, so that this work does not block row processing. The
//! connectors that are queried by key share [`matcher`] instead.

mod cache;
pub(crate) mod matcher;

use tokio::sync::mpsc;
use tracing::info;
use weir_dataflow::ConnectorFactory;
use weir_dataflow::batch_size::BatchSize;
use weir_dataflow::calc::{Calc, Rest};
use weir_dataflow::element::Batch;
use weir_dataflow::lookup::{Change, Changes, LookupContext, Table, TableLoader};
use weir_dataflow::read_schedule::ReadSchedule;
use weir_dataflow::source::{Source, SourceContext, SourceEvent};
use weir_dataflow::warnings::SourceWarnings;
use weir_types::Result;
use weir_types::snapshot::SplitPosition;

use crate::{Connectors, runtime, thread};

/// The capacity of the channel to the join, in changes.
const CHANGES_AHEAD: usize = 8;
const BATCH_ROWS: usize = 8192;

/// Sends the changes of a lookup table to its join.
pub(crate) type Sender = mpsc::Sender<Result<Change>>;

/// Starts reading a lookup table on a new thread.
///
/// # Errors
/// `IO` if the thread cannot be spawned.
pub(crate) fn open(context: LookupContext) -> Result<Changes> {
    let (sender, changes) = mpsc::channel(CHANGES_AHEAD);
    let io = context.io.clone();
    thread::spawn("lookup", move || {
        io.block_on(async {
            let follow = async { runtime(context.spec.table.connector.kind)?.look_up(&context, &sender).await };
            let followed = tokio::select! {
                // Stop as soon as the join ends: a partly loaded table is useless, and its store may never respond.
                () = sender.closed() => return,
                followed = follow => followed,
            };
            if let Err(mut error) = followed {
                error.message = format!("lookup table {}: {}", context.spec.table.table, error.message);
                // The receiver is gone if the subtask has been cancelled.
                let _ = sender.send(Err(error)).await;
            }
        });
    })?;
    Ok(changes)
}

/// Loads all rows of bounded splits, for the join that receives from `sender`. Blocks if the table goes to disk.
pub(crate) async fn load(context: &LookupContext, splits: Vec<SplitPosition>, sender: &Sender) -> Result<Table> {
    // The join first takes the previous version. Otherwise, versions would pile up while it is backpressured.
    drop(sender.reserve_many(sender.max_capacity()).await);
    let is_wanted = || !sender.is_closed();
    let mut loader = TableLoader::new(&context.spec, &context.space)?;
    let mut reader = Reader::new(context, splits)?;
    while let Some(rows) = reader.next().await? {
        loader.append(rows, &is_wanted)?;
    }
    let loaded = loader.finish(&is_wanted)?;
    info!(
        table = %context.spec.table.table, rows = loaded.row_count(), bytes = loaded.memory_bytes(),
        disk_bytes = loaded.disk_bytes(), "lookup table read"
    );
    Ok(loaded)
}

/// Reads a lookup table's rows, adds its computed columns, and drops the rows that the join condition excludes.
pub(crate) struct Reader {
    source: Option<Box<dyn Source>>,
    /// The table's computed columns, followed by the join's filter and projection.
    calcs: Vec<Calc>,
    /// The input that each calc has not processed yet. A batch of wide rows is computed in several parts.
    pending: Vec<Rest>,
    warnings: SourceWarnings,
}

impl Reader {
    pub(crate) fn new(context: &LookupContext, splits: Vec<SplitPosition>) -> Result<Self> {
        let LookupContext { spec, io, store_address, name, warnings, .. } = context;
        let table = &spec.table;
        let computed = table.calc.as_ref().map(|calc| Calc::from_spec(calc, &table.scan_schema, &spec.scanned));
        let kept = Calc::from_spec(&spec.calc, &spec.scanned, &spec.schema);
        let calcs = computed.into_iter().chain([kept]).collect::<Result<_>>()?;
        // A lookup table is loaded repeatedly and by every subtask, so it cannot have dead letters.
        let mut scan = table.clone();
        scan.connector.options.remove(weir_types::dead_letters::ERROR_MODE);
        // A directory without files is a table without rows.
        let source = match splits.is_empty() {
            true => None,
            false => Some(Connectors.source(SourceContext {
                spec: scan,
                splits,
                batch_size: BatchSize::fixed(BATCH_ROWS),
                schedule: ReadSchedule::default(),
                needs: Default::default(),
                io: io.clone(),
                store_address: store_address.clone(),
                name: name.clone(),
            })?),
        };
        Ok(Self { source, calcs, pending: Vec::new(), warnings: warnings.clone() })
    }

    /// Returns the next batch of rows, or `None` at the end of the input.
    pub(crate) async fn next(&mut self) -> Result<Option<arrow::array::RecordBatch>> {
        let Some(source) = &mut self.source else { return Ok(None) };
        loop {
            while let Some(stage) = self.pending.len().checked_sub(1) {
                if self.pending[stage].is_empty() {
                    self.pending.pop();
                } else if let Some(batch) = self.calcs[stage].apply_next(&mut self.pending[stage])? {
                    if stage + 1 == self.calcs.len() {
                        return Ok(Some(batch.rows));
                    }
                    self.pending.push(Rest::new(batch));
                }
            }
            let event = source.next().await?;
            if let Some(raised) = source.warnings() {
                self.warnings.copy_from(raised);
            }
            match event {
                SourceEvent::Rows { rows, .. } => self.pending.push(Rest::new(Batch::inserts(rows))),
                SourceEvent::Backlog { .. } | SourceEvent::Sample { .. } | SourceEvent::SplitFinished { .. } => {}
                SourceEvent::End => return Ok(None),
            }
        }
    }
}

#[cfg(test)]
mod tests;
