//! Commits and aborts the transactions in which sinks write to streams.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_connector_kinds::stream_store::producers::decisions;
use weir_connector_kinds::stream_store::stream;
use weir_store_client::StoreClient;
use weir_types::ids::{Epoch, JobId, ProducerId};
use weir_types::output::{CommittedSink, Settlement};
use weir_types::store::{FamilyDecided, FamilyDecision, TransactionInfo, TransactionState};
use weir_types::stream::StreamName;
use weir_types::transaction::PreparedTransaction;
use weir_types::{Code, Error, Result};

use crate::{Handle, check_lost};

/// The timeout for a request to the store, after which the request is retried.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// Identifies a prepared transaction of a stream.
#[derive(Debug, Serialize, Deserialize)]
pub struct TransactionHandle {
    /// The name of the producer.
    pub producer: String,
    /// The epoch of the producer.
    pub epoch: u64,
    /// The number of the transaction in the stream.
    pub transaction: u64,
    /// The creation time of the stream, which distinguishes it from a later one of the same name. Earlier releases did not store it.
    #[serde(default)]
    pub stream_created_at_ms: Option<u64>,
}

impl Handle for TransactionHandle {}

impl TransactionHandle {
    fn identifies(&self, info: &TransactionInfo) -> bool {
        info.number.0 == self.transaction
            && info.spec.producer.as_str() == self.producer
            && info.spec.epoch.0 == self.epoch
    }
}

/// See [`crate::OutputCommitter::resolve_output`].
pub(super) async fn resolve_output(
    store: &StoreClient,
    job: &JobId,
    sink: &CommittedSink,
    settlement: &Settlement,
    transactions: &[PreparedTransaction],
) -> Result<()> {
    let stream = stream(&sink.table)?;
    let mut committed_now = 0;
    for decision in decisions(job, sink, settlement)? {
        let FamilyDecided { committed, aborted } = decide(store, &stream, &decision).await?;
        tracing::debug!(%job, %stream, family = %decision.family, committed, aborted, "output settled");
        committed_now += committed;
    }
    if committed_now >= transactions.len() as u64 {
        return Ok(());
    }
    // The others were committed by an earlier try, unless a user has aborted them or deleted the stream.
    let aborted = find_aborted(store, &stream, transactions).await?;
    let (Some(aborted), Some(info)) = (aborted, ask(store.describe_stream(&stream)).await?) else {
        return check_lost(sink, vec![format!("stream {stream} was deleted")]);
    };
    if creation_times(transactions).any(|created_at_ms| created_at_ms != info.created_at_ms) {
        return check_lost(sink, vec![format!("stream {stream} was deleted and created again")]);
    }
    check_lost(sink, aborted)
}

/// See [`crate::OutputCommitter::commit_restored`].
pub(super) async fn commit_restored(
    store: &StoreClient,
    sink: &CommittedSink,
    transactions: &[PreparedTransaction],
) -> Result<()> {
    let stream = stream(&sink.table)?;
    for transaction in transactions {
        let Some(handle) = TransactionHandle::decode(transaction) else { continue };
        let commit = Some((Epoch(handle.epoch), transaction.barrier.0));
        decide(store, &stream, &FamilyDecision { family: ProducerId::new(handle.producer)?, commit, below: None })
            .await?;
    }
    check_lost(sink, find_aborted(store, &stream, transactions).await?.unwrap_or_default())
}

/// See [`crate::OutputCommitter::restore_warning`].
pub(super) async fn restore_warning(
    store: &StoreClient,
    sink: &CommittedSink,
    transactions: &[PreparedTransaction],
) -> Option<String> {
    let written = creation_times(transactions).next()?;
    let current = ask(store.describe_stream(&stream(&sink.table).ok()?)).await.ok()?;
    current.is_none_or(|info| info.created_at_ms != written).then(|| crate::replaced_destination_warning(sink))
}

/// The creation times of the streams to which these transactions were written.
fn creation_times(transactions: &[PreparedTransaction]) -> impl Iterator<Item = u64> {
    transactions.iter().filter_map(|transaction| TransactionHandle::decode(transaction)?.stream_created_at_ms)
}

/// Describes those of `transactions` that are aborted. Returns `None` if the stream does not exist.
async fn find_aborted(
    store: &StoreClient,
    stream: &StreamName,
    transactions: &[PreparedTransaction],
) -> Result<Option<Vec<String>>> {
    let Some(known) = ask(store.transactions(stream)).await? else { return Ok(None) };
    let handles: Vec<_> = transactions.iter().filter_map(TransactionHandle::decode).collect();
    let describe = |info: &TransactionInfo| match &info.state {
        TransactionState::Aborted { reason } => Some(format!("transaction {} was aborted: {reason}", info.spec.id)),
        _ => None,
    };
    let own = known.iter().filter(|info| handles.iter().any(|handle| handle.identifies(info)));
    Ok(Some(own.filter_map(describe).collect()))
}

async fn decide(store: &StoreClient, stream: &StreamName, decision: &FamilyDecision) -> Result<FamilyDecided> {
    Ok(ask(store.decide_family(stream, decision)).await?.unwrap_or_default())
}

/// Waits for the store's response. Returns `None` if the stream does not exist.
async fn ask<T>(request: impl Future<Output = Result<T>>) -> Result<Option<T>> {
    match tokio::time::timeout(ANSWER_WITHIN, request).await {
        Ok(Err(error)) if error.code == Code::NotFound => Ok(None),
        Ok(response) => response.map(Some),
        Err(_) => Err(Error::unavailable("the stream store is not responding")),
    }
}

#[cfg(test)]
mod tests {
    use weir_types::ids::BarrierId;

    use super::*;

    #[test]
    fn a_handle_of_an_earlier_release_is_decoded() {
        let handle = r#"{"producer":"p","epoch":1,"transaction":7}"#.to_owned();
        let decoded = TransactionHandle::decode(&PreparedTransaction { barrier: BarrierId(1), handle }).unwrap();
        assert_eq!((decoded.transaction, decoded.stream_created_at_ms), (7, None));
    }
}
