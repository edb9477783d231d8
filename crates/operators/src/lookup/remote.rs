//! Lookup joins with a table that is queried by key instead of being held in memory.
//!
//! The rows that were fetched for a batch form a small table, which is filtered and joined like one in memory. The
//! result therefore does not depend on how the external system compares values.

use std::rc::Rc;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use arrow_schema::SchemaRef;
use futures::future::LocalBoxFuture;
use weir_types::Result;
use weir_types::graph::LookupJoinSpec;

use super::{Index, Probe};
use crate::asynchronous::{AsyncFunction, AsyncOperator, PendingBatches, Results};
use crate::calc::{Calc, Rest};
use crate::element::Batch;

const BATCHES_IN_FLIGHT: usize = 4;

/// Fetches the rows of a lookup table by key. All methods run on the compute thread.
pub trait LookupClient {
    /// Starts fetching the rows for `keys`, which has one array for each key of the join. The result has the scan's
    /// schema and contains each matching row once. It may contain other rows as well.
    ///
    /// # Errors
    /// An error that fails the job.
    fn fetch(&mut self, keys: &[ArrayRef]) -> Result<LocalBoxFuture<'static, Result<RecordBatch>>>;

    /// Returns the number of keys that must be in flight to use the client's capacity, however small the batches are.
    fn concurrent_keys(&self) -> usize {
        0
    }

    /// Returns the size of the cache.
    fn memory_bytes(&self) -> u64;
}

/// Creates the operator of a lookup join that uses `client`.
pub fn operator(
    spec: &LookupJoinSpec,
    schema: SchemaRef,
    client: Box<dyn LookupClient>,
    batch_rows: usize,
) -> Result<AsyncOperator> {
    let computed = spec.table.calc.as_ref().map(|calc| Calc::from_spec(calc, &spec.table.scan_schema, &spec.scanned));
    let kept = Calc::from_spec(&spec.calc, &spec.scanned, &spec.schema);
    let calcs = computed.into_iter().chain([kept]).collect::<Result<_>>()?;
    let spec = Rc::new(spec.clone());
    Ok(AsyncOperator::new(RemoteLookup { spec, schema, calcs, client, batch_rows }, BATCHES_IN_FLIGHT))
}

struct RemoteLookup {
    spec: Rc<LookupJoinSpec>,
    schema: SchemaRef,
    /// The table's computed columns, followed by the join's filter and projection.
    calcs: Rc<[Calc]>,
    client: Box<dyn LookupClient>,
    batch_rows: usize,
}

impl AsyncFunction for RemoteLookup {
    fn start(&mut self, batch: Batch) -> Result<PendingBatches> {
        let mut probe =
            Probe::new(Rc::clone(&self.spec), Arc::clone(&self.schema), Index::new(&self.spec)?, self.batch_rows);
        let fetching = self.client.fetch(&probe.keys(&batch))?;
        let calcs = Rc::clone(&self.calcs);
        Ok(Box::pin(async move {
            let rows = fetching.await?;
            if rows.num_rows() > 0 {
                add_rows(&mut probe.index, &calcs, Batch::inserts(rows))?;
            }
            probe.start(batch, true)?;
            Ok(Box::new(std::iter::from_fn(move || probe.next_batch().transpose())) as Results)
        }))
    }

    fn concurrent_rows(&self) -> usize {
        self.client.concurrent_keys()
    }

    fn memory_bytes(&self) -> u64 {
        self.client.memory_bytes()
    }
}

fn add_rows(index: &mut Index, calcs: &[Calc], batch: Batch) -> Result<()> {
    let Some((calc, later)) = calcs.split_first() else { return index.append(batch.rows) };
    let mut rest = Rest::new(batch);
    while !rest.is_empty() {
        if let Some(computed) = calc.apply_next(&mut rest)? {
            add_rows(index, later, computed)?;
        }
    }
    Ok(())
}
