//! The contract of a sink connector.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use arrow_schema::SchemaRef;
use async_trait::async_trait;
use weir_types::debloat::DebloatTarget;
use weir_types::graph::SinkSpec;
use weir_types::ids::{BarrierId, JobId};
use weir_types::snapshot::Barrier;
use weir_types::store::StoreAddress;
use weir_types::{Error, Result};

use crate::element::{Batch, Watermark};

/// What a sink connector is built from.
#[derive(Clone, Debug)]
pub struct SinkContext {
    /// The table.
    pub spec: SinkSpec,
    /// The rows' schema.
    pub schema: SchemaRef,
    /// Where connectors run network and file work.
    pub io: tokio::runtime::Handle,
    /// The stream store.
    pub store_address: StoreAddress,
    /// The job, for names that must not clash with another job's.
    pub job: JobId,
    /// The sink operator's uid.
    pub uid: String,
    /// Which subtask …
    pub subtask: u32,
    /// … of how many.
    pub parallelism: u32,
    /// The attempt that starts it. Later ones may take it over: what it writes bears this one.
    pub attempt: u32,
    /// Whether the attempt starts all subtasks of the sink; otherwise some run on that older ones have started.
    pub replaces_all: bool,
    /// Whether the attempt's marker file lies where the sink writes, if that is a directory: without seeing it, it must not write.
    pub has_marker: bool,
    /// Whether the job takes periodic checkpoints. Without them, one transaction lasts until the job ends.
    pub has_checkpoints: bool,
    /// Bounds the sink's buffers in time. A snapshot has to wait until they are flushed.
    pub debloat: DebloatTarget,
}

/// Resolves when everything written before the barrier is durable, to what the snapshot must remember.
pub type Prepared = Pin<Box<dyn Future<Output = Result<Option<Vec<u8>>>> + Send>>;

/// Writes rows. Runs on the compute thread; whatever blocks runs on [`SinkContext::io`].
#[async_trait(?Send)]
pub trait Sink {
    /// Encodes rows and queues them; never waits.
    ///
    /// # Errors
    /// For a failure of the job: a row that cannot be encoded, a sink that failed earlier.
    fn write(&mut self, batch: &Batch) -> Result<()>;

    /// Waits until the queue has room. Cancel safe.
    ///
    /// # Errors
    /// If the sink cannot go on.
    async fn ready(&mut self) -> Result<()>;

    /// Ready when the sink cannot go on, though nothing is to be written: for one whose other end may go away. It is polled while a subtask
    /// waits for input.
    fn poll_broken(&mut self, _cx: &mut Context<'_>) -> Poll<Error> {
        Poll::Pending
    }

    /// Event time has advanced: everything up to here has been written. Comes before the barrier that it belongs to.
    fn advance(&mut self, _watermark: Watermark) {}

    /// The barrier has come: starts making everything written so far durable. The returned future is awaited beside
    /// further processing. Output that is committed with snapshots is not visible to others by that: it waits until the
    /// snapshot, or a later one that it takes part in, is complete; then the JobManager commits it.
    ///
    /// # Errors
    /// If the sink cannot go on.
    fn prepare(&mut self, barrier: &Barrier) -> Result<Prepared>;

    /// The snapshot of this barrier is complete, and what was prepared until then is decided. The notice may be lost.
    fn committed(&mut self, _barrier: BarrierId) {}

    /// All input has ended: makes everything durable, under [`END_OF_INPUT`](weir_types::output::END_OF_INPUT). An exactly-once
    /// sink returns its uncommitted transactions, in the same encoding as [`Sink::prepare`].
    ///
    /// # Errors
    /// If that fails.
    async fn finish(&mut self) -> Result<Option<Vec<u8>>>;
}
