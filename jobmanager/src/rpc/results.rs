//! The rows of queries, on their way from TaskManagers to the clients that wait for them.
//!
//! Whichever JobManager a client is connected with passes them on, whether or not it leads by then. Invariant: nothing is kept here
//! but what a short queue holds. A slow client makes the sink wait, and through it the job; one that has gone away fails it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::mpsc;
use tonic::{Request, Response, Status, Streaming};
use weir_proto::pb::results::v1 as pb;
use weir_proto::pb::results::v1::results_server;
use weir_types::{Code, Error};

use super::status;

/// Batches that may wait for a client.
const QUEUE_MAX: usize = 4;
/// How long the cancellation of a query may take whose client has gone away.
const CANCELLED_WITHIN: Duration = Duration::from_secs(5);

/// Who waits for rows; clones know the same ones.
#[derive(Clone, Default)]
pub(crate) struct Results(Arc<Mutex<BTreeMap<String, mpsc::Sender<pb::Delivery>>>>);

/// Rows that are waited for, as long as this is there.
pub(crate) struct Waiting {
    results: Results,
    /// The name under which they are waited for.
    pub(crate) query: String,
    rows: mpsc::Receiver<pb::Delivery>,
    /// Subtasks of the sink that have not delivered their last rows; none: it has not begun.
    missing: Option<u32>,
}

impl Results {
    /// Waits for the rows of a new query.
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
    /// The next rows; none: there are no more. Cancel safe.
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
                    // The query is being cancelled, which ends this call. If nobody does that, the sink is to hear of it.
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
    async fn nobody_is_found_who_has_gone_away() {
        let results = Results::default();
        let waiting = results.wait();
        let query = waiting.query.clone();
        let sink = results.find(&waiting.query).unwrap();
        drop(waiting);
        assert!(results.find(&query).is_err() && sink.is_closed());
    }
}
