//! Tests the cancellation of a subtask that is in the middle of a computation.

use std::sync::Mutex;
use std::sync::mpsc::Receiver;

use tokio::sync::oneshot;
use weir_dataflow::ConnectorFactory;
use weir_dataflow::sink::{Sink, SinkContext};
use weir_dataflow::source::{Source, SourceContext};

use super::*;

/// Connectors whose first source signals that it has started, then blocks its thread until the test releases it.
struct Computing {
    connectors: TestConnectors,
    first: Mutex<Option<(oneshot::Sender<()>, Receiver<()>)>>,
}

impl ConnectorFactory for Computing {
    fn source(&self, context: SourceContext) -> Result<Box<dyn Source>> {
        let first = self.first.lock().unwrap().take();
        if let Some((begun, until)) = first {
            begun.send(()).unwrap();
            let _let_go = until.recv();
        }
        self.connectors.source(context)
    }

    fn sink(&self, context: SinkContext) -> Result<Box<dyn Sink>> {
        self.connectors.sink(context)
    }
}

#[tokio::test]
async fn the_slot_of_a_cancelled_subtask_that_still_computes_runs_the_next_one() {
    let mut jobmanager = FakeJobManager::start().await;
    let connectors = TestConnectors::default();
    connectors.split("t", "s0", rows(0..10), 1, false);
    let (begun, has_begun) = oneshot::channel();
    let (let_go, until) = std::sync::mpsc::channel();
    let first = Mutex::new(Some((begun, until)));
    let node = Node::with("tm-1", &jobmanager, Arc::new(Computing { connectors, first })).await;
    let mut session = jobmanager.registered().await;
    let graph = graph(Exchange::Chained, 1);
    session.command(deploy(&graph, 1, &[&session])).await;
    has_begun.await.unwrap();
    session.command(deploy(&graph, 2, &[&session])).await;
    let states = [(0, 0, 1, Starting), (0, 0, 1, Cancelled), (0, 0, 2, Starting), (0, 0, 2, Running)];
    assert_eq!(session.states(4).await, states);
    // The blocked computation finally ends, and its result is not reported.
    drop(let_go);
    node.stop().await;
}
