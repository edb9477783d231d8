//! Relays query results from TaskManagers to the waiting clients.
//!
//! The JobManager to which a client is connected relays its rows, even if it is no longer the leader.
//!
//! Invariant: rows are buffered only in a short queue. A slow client backpressures the sink and thereby the job, and a
//! disconnected client fails the sink.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::mpsc;
use tonic::{Request, Response, Status, Streaming};
use weir_proto::pb::results::v1 as pb;
use weir_proto::pb::results::v1::results_server;
use weir_types::{Code, Error};

use super::status;

/// The maximum number of queued batches per client.
const QUEUE_MAX: usize = 4;
/// The time allowed for cancelling a query after its client has disconnected.
const CANCELLED_WITHIN: Duration = Duration::from_secs(5);

/// The registry of clients that are waiting for rows, by query id. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct Results(Arc<Mutex<BTreeMap<String, mpsc::Sender<pb::Delivery>>>>);

/// The receiver of one query's rows. Dropping it unregisters the query.
pub(crate) struct Waiting {
    results: Results,
    /// The id with which the sink addresses its deliveries.
    pub(crate) query: String,
    rows: mpsc::Receiver<pb::Delivery>,
    /// The number of sink subtasks that have not sent their last delivery, or `None` before the first delivery.
    missing: Option<u32>,
}

impl Results {
    /// Registers a new query and returns the receiver for its rows.
    pub(crate) fn wait(&self) -> Waiting {
        let query = uuid::Uuid::new_v4().simple().to_string();
        let (sender, rows) = mpsc::channel(QUEUE_MAX);
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(query.clone(), sender);
        Waiting { results: self.clone(), query, rows, missing: None }
    }

    fn find(&self, query: &str) -> Result<mpsc::Sender<pb::Delivery>, Status> {
        let found = self.0.lock().unwrap_or_else(PoisonError::into_inner).get(query).cloned();
        found.ok_or_else(gone)
    }
}

impl Waiting {
    /// Returns the next batch of rows, or `None` after the last one. Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<pb::Delivery> {
        while self.missing != Some(0) {
            let rows = self.rows.recv().await?;
            let missing = self.missing.get_or_insert(rows.parallelism.max(1));
            if !rows.is_last {
                return Some(rows);
            }
            *missing -= 1;
        }
        None
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.results.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.query);
    }
}

fn gone() -> Status {
    status(Error::new(Code::Cancelled, "the client of the query has disconnected"))
}

#[tonic::async_trait]
impl results_server::Results for Results {
    async fn deliver(&self, request: Request<Streaming<pb::Delivery>>) -> Result<Response<pb::Delivered>, Status> {
        let mut rows = request.into_inner();
        let Some(first) = rows.message().await? else { return Ok(Response::new(pb::Delivered {})) };
        let client = self.find(&first.query)?;
        let mut next = Some(first);
        while let Some(batch) = next {
            client.send(batch).await.map_err(|_| gone())?;
            next = tokio::select! {
                next = rows.message() => next?,
                () = client.closed() => {
                    // The query's cancellation normally ends this call. If it does not happen in time, report the
                    // disconnect to the sink.
                    tokio::time::sleep(CANCELLED_WITHIN).await;
                    return Err(gone());
                }
            };
        }
        Ok(Response::new(pb::Delivered {}))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delivery(is_last: bool) -> pb::Delivery {
        pb::Delivery { parallelism: 2, is_last, ..pb::Delivery::default() }
    }

    #[tokio::test]
    async fn rows_end_when_every_subtask_has_delivered_its_last() {
        let results = Results::default();
        let mut waiting = results.wait();
        let sink = results.find(&waiting.query).unwrap();
        for is_last in [false, true, false, true] {
            sink.send(delivery(is_last)).await.unwrap();
        }
        assert!(waiting.next().await.is_some() && waiting.next().await.is_some());
        assert_eq!(waiting.next().await, None);
    }

    #[tokio::test]
    async fn query_is_not_found_after_its_client_disconnects() {
        let results = Results::default();
        let waiting = results.wait();
        let query = waiting.query.clone();
        let sink = results.find(&waiting.query).unwrap();
        drop(waiting);
        assert!(results.find(&query).is_err() && sink.is_closed());
    }
}
