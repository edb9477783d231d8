//! Reads the tables that lookup joins ask.
//!
//! Reading and decoding happen in a thread of the join's own, so that no row waits for them.

use tokio::sync::mpsc;
use weir_dataflow::ConnectorFactory;
use weir_dataflow::batch_size::BatchSize;
use weir_dataflow::calc::Calc;
use weir_dataflow::element::Batch;
use weir_dataflow::lookup::{Change, Changes, Index, LookupContext};
use weir_dataflow::source::{Source, SourceContext, SourceEvent};
use weir_dataflow::warnings::SourceWarnings;
use weir_types::Result;
use weir_types::snapshot::SplitPosition;

use crate::{Connectors, runtime, thread};

/// Changes that wait for the join.
const CHANGES_AHEAD: usize = 8;
const BATCH_ROWS: usize = 8192;

/// Tells a join what happens to its table.
pub(crate) type Sender = mpsc::Sender<Result<Change>>;

/// Begins to read a table.
///
/// # Errors
/// `IO` if there are no threads left.
pub(crate) fn open(context: LookupContext) -> Result<Changes> {
    let (sender, changes) = mpsc::channel(CHANGES_AHEAD);
    let io = context.io.clone();
    thread::spawn("lookup", move || {
        io.block_on(async {
            let follow = async { runtime(context.spec.table.connector.kind)?.look_up(&context, &sender).await };
            let followed = tokio::select! {
                // Half a table in memory is of no use to anybody, and its store may never answer.
                () = sender.closed() => return,
                followed = follow => followed,
            };
            if let Err(mut error) = followed {
                error.message = format!("lookup table {}: {}", context.spec.table.table, error.message);
                // Nobody listens if the subtask was cancelled meanwhile.
                let _ = sender.send(Err(error)).await;
            }
        });
    })?;
    Ok(changes)
}

/// All rows of some splits, which end.
pub(crate) async fn load(context: &LookupContext, splits: Vec<SplitPosition>) -> Result<Index> {
    let mut index = Index::new(&context.spec)?;
    let mut reader = Reader::new(context, splits)?;
    while let Some(rows) = reader.next().await? {
        index.append(rows)?;
    }
    index.build_index();
    Ok(index)
}

/// A table's rows with its computed columns, less those that the join's condition leaves out.
pub(crate) struct Reader {
    source: Option<Box<dyn Source>>,
    /// What the table computes, and then what the join keeps of it.
    calcs: Vec<Calc>,
    warnings: SourceWarnings,
}

impl Reader {
    pub(crate) fn new(context: &LookupContext, splits: Vec<SplitPosition>) -> Result<Self> {
        let LookupContext { spec, io, store_address, name, warnings } = context;
        let table = &spec.table;
        let computed = table.calc.as_ref().map(|calc| Calc::from_spec(calc, &table.scan_schema, &spec.scanned));
        let kept = Calc::from_spec(&spec.calc, &spec.scanned, &spec.schema);
        let calcs = computed.into_iter().chain([kept]).collect::<Result<_>>()?;
        // A directory without files is a table without rows.
        let source = match splits.is_empty() {
            true => None,
            false => Some(Connectors.source(SourceContext {
                spec: table.clone(),
                splits,
                batch_size: BatchSize::fixed(BATCH_ROWS),
                io: io.clone(),
                store_address: store_address.clone(),
                name: name.clone(),
            })?),
        };
        Ok(Self { source, calcs, warnings: warnings.clone() })
    }

    /// The next rows; none at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<arrow::array::RecordBatch>> {
        let Some(source) = &mut self.source else { return Ok(None) };
        loop {
            let event = source.next().await?;
            if let Some(raised) = source.warnings() {
                self.warnings.copy_from(raised);
            }
            let rows = match event {
                SourceEvent::Rows { rows, .. } => rows,
                SourceEvent::Backlog { .. } | SourceEvent::SplitFinished { .. } => continue,
                SourceEvent::End => return Ok(None),
            };
            if rows.num_rows() == 0 {
                continue;
            }
            let mut batch = Some(Batch::inserts(rows));
            for calc in &self.calcs {
                batch = match batch {
                    Some(batch) => calc.apply(batch)?,
                    None => None,
                };
            }
            if let Some(batch) = batch {
                return Ok(Some(batch.rows));
            }
        }
    }
}

#[cfg(test)]
mod tests;
