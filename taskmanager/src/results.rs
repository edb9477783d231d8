//! The sink that sends the rows of a query to the JobManager, which forwards them to the waiting client.
//!
//! Invariant: until the client has consumed the rows already sent, the sink buffers at most the rows of one step and
//! backpressures the chain.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll};

use arrow::array::RecordBatch;
use arrow::ipc::writer::StreamWriter;
use async_trait::async_trait;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use weir_connector_kinds::client;
use weir_dataflow::ConnectorFactory;
use weir_dataflow::dead_letters::RepetitionCheck;
use weir_dataflow::element::Batch;
use weir_dataflow::lookup::{Changes, LookupClient, LookupContext};
use weir_dataflow::sink::{IsConfined, Prepared, Sink, SinkContext};
use weir_dataflow::source::{Source, SourceContext};
use weir_net::{Dial, Whom};
use weir_proto::from_status;
use weir_proto::pb::results::v1 as pb;
use weir_proto::pb::results::v1::results_client::ResultsClient;
use weir_types::connector::SinkStorage;
use weir_types::graph::{JobGraph, SinkSpec, SourceSpec};
use weir_types::snapshot::Barrier;
use weir_types::{Error, Result};

/// The maximum number of batches that are queued for the JobManager.
const QUEUE_MAX: usize = 2;

/// A connector factory that adds the result sink to the other connectors.
pub(crate) struct WithResults {
    pub(crate) others: Arc<dyn ConnectorFactory>,
    /// The address of the JobManager with which this TaskManager is registered.
    pub(crate) jobmanager: watch::Receiver<String>,
}

impl ConnectorFactory for WithResults {
    fn source(&self, context: SourceContext) -> Result<Box<dyn Source>> {
        self.others.source(context)
    }

    fn sink(&self, context: SinkContext) -> Result<Box<dyn Sink>> {
        if context.spec.connector.kind.descriptor().storage != SinkStorage::Returned {
            return self.others.sink(context);
        }
        Ok(Box::new(Results::new(&context, self.jobmanager.borrow().clone())?))
    }

    fn repetition_check(
        &self,
        new: &SourceSpec,
        old: &SourceSpec,
        io: &tokio::runtime::Handle,
    ) -> Result<RepetitionCheck> {
        self.others.repetition_check(new, old, io)
    }

    fn publishes_between_checkpoints(&self, sink: &SinkSpec) -> bool {
        self.others.publishes_between_checkpoints(sink)
    }

    fn confined_sink_errors(&self, graph: &JobGraph) -> Option<IsConfined> {
        self.others.confined_sink_errors(graph)
    }

    fn lookup_client(&self, context: LookupContext) -> Result<Option<Box<dyn LookupClient>>> {
        self.others.lookup_client(context)
    }

    fn lookup(&self, context: LookupContext) -> Result<Changes> {
        self.others.lookup(context)
    }
}

struct Results {
    query: String,
    parallelism: u32,
    waiting: VecDeque<pb::Delivery>,
    /// The queue to the delivery task, or `None` after the last delivery.
    queue: Option<mpsc::Sender<pb::Delivery>>,
    call: JoinHandle<Result<()>>,
}

impl Results {
    fn new(context: &SinkContext, jobmanager: String) -> Result<Self> {
        let (queue, deliveries) = mpsc::channel(QUEUE_MAX);
        let call = context.io.spawn(deliver(jobmanager, deliveries));
        let query = context.spec.connector.options.get(client::QUERY).cloned().unwrap_or_default();
        let parallelism = context.parallelism;
        let mut sink = Self { query, parallelism, waiting: VecDeque::new(), queue: Some(queue), call };
        // Send an empty batch, so that the client gets the schema even if there are no rows.
        sink.add(&RecordBatch::new_empty(Arc::clone(&context.schema)), None)?;
        Ok(sink)
    }

    fn add(&mut self, rows: &RecordBatch, changes: Option<&[u8]>) -> Result<()> {
        let failed = |error: arrow::error::ArrowError| {
            Error::internal("could not encode rows for a client").with_detail(error.to_string())
        };
        let mut stream = StreamWriter::try_new(Vec::new(), rows.schema_ref()).map_err(failed)?;
        stream.write(rows).map_err(failed)?;
        let arrow = stream.into_inner().map_err(failed)?.into();
        let changes = changes.map(|changes| changes.to_vec().into()).unwrap_or_default();
        self.waiting.push_back(pb::Delivery { arrow, changes, ..self.delivery() });
        Ok(())
    }

    fn delivery(&self) -> pb::Delivery {
        pb::Delivery { query: self.query.clone(), parallelism: self.parallelism, ..pb::Delivery::default() }
    }

    /// Waits for the call to end prematurely, and returns the error.
    async fn broken(&mut self) -> Error {
        match (&mut self.call).await {
            Ok(Err(error)) => error,
            Ok(Ok(())) => Error::unavailable("the JobManager no longer accepts the query's rows"),
            Err(error) => Error::internal("the delivery of a query's rows failed").with_detail(error.to_string()),
        }
    }
}

impl Drop for Results {
    fn drop(&mut self) {
        // A cancelled query delivers nothing more.
        self.call.abort();
    }
}

#[async_trait(?Send)]
impl Sink for Results {
    fn write(&mut self, batch: &Batch) -> Result<()> {
        let batch = batch.clone().compact()?;
        self.add(&batch.rows, batch.ops.as_deref())
    }

    async fn ready(&mut self) -> Result<()> {
        while !self.waiting.is_empty() {
            let Some(queue) = &self.queue else { return Ok(()) };
            let Ok(place) = queue.reserve().await else { return Err(self.broken().await) };
            if let Some(next) = self.waiting.pop_front() {
                place.send(next);
            }
        }
        Ok(())
    }

    fn poll_broken(&mut self, cx: &mut Context<'_>) -> Poll<Error> {
        std::pin::pin!(self.broken()).poll(cx)
    }

    fn prepare(&mut self, _barrier: &Barrier) -> Result<Prepared> {
        Ok(Box::pin(std::future::ready(Ok(None))))
    }

    async fn finish(&mut self) -> Result<Option<Vec<u8>>> {
        let last = pb::Delivery { is_last: true, ..self.delivery() };
        self.waiting.push_back(last);
        self.ready().await?;
        self.queue = None;
        match (&mut self.call).await {
            Ok(delivered) => delivered.map(|()| None),
            Err(error) => Err(Error::internal("the delivery of a query's rows failed").with_detail(error.to_string())),
        }
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }
}

/// Streams rows to the JobManager until the queue is closed.
async fn deliver(jobmanager: String, deliveries: mpsc::Receiver<pb::Delivery>) -> Result<()> {
    let unreachable = |error| Error {
        message: format!("could not deliver the query's rows to the JobManager at {jobmanager}"),
        ..error
    };
    let channel = Dial::new(Whom::JobManagers, &jobmanager)?.connect().await.map_err(unreachable)?;
    let delivered = ResultsClient::new(channel).deliver(ReceiverStream::new(deliveries)).await;
    delivered.map(drop).map_err(|status| from_status(&status))
}
