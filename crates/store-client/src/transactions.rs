//! The RPCs for transactions, and automatic lease renewal for open transactions.

use std::time::Duration;

use tokio::task::JoinHandle;
use tracing::warn;
use weir_proto::convert::store::cut_to_pb;
use weir_proto::convert::transaction::{decision_to_pb, spec_to_pb};
use weir_proto::pb::store::v1 as pb;
use weir_types::ids::{TransactionId, TransactionNumber};
use weir_types::store::{FamilyDecided, FamilyDecision, TransactionInfo, TransactionSpec, TransactionState};
use weir_types::stream::{StreamCut, StreamName};
use weir_types::{Code, Error, Result};

use crate::client::{StoreClient, call, listed, stream_ref};

impl StoreClient {
    /// Begins a transaction. If one with the same id is already open for the same producer and epoch, returns it and
    /// renews its lease.
    ///
    /// # Errors
    /// `ALREADY_EXISTS` if the id is taken; `FENCED`, `RESOURCE_EXHAUSTED`, `INVALID_ARGUMENT`, `NOT_FOUND`.
    pub async fn begin_transaction(&self, stream: &StreamName, spec: &TransactionSpec) -> Result<TransactionInfo> {
        call(self.streams().begin_transaction(spec_to_pb(stream, spec))).await?.try_into()
    }

    /// Renews the lease of an open transaction.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` with the reason if the transaction was aborted; `NOT_FOUND`.
    pub async fn renew_transaction(&self, stream: &StreamName, id: &TransactionId) -> Result<()> {
        let request = pb::TransactionRef { stream: stream.to_string(), id: id.to_string() };
        call(self.streams().renew_transaction(request)).await.map(drop)
    }

    /// Prepares a transaction. Afterwards it accepts no appends, its records are durable, and only an explicit commit
    /// or abort can end it. The call is idempotent.
    ///
    /// `ends` are the offsets after its last records, as returned by [`crate::Producer::flush`]. `mark` is the value by
    /// which a decision for the producer's family selects the transaction.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the transaction was aborted or has lost records; `FENCED`, `NOT_FOUND`.
    pub async fn prepare_transaction(
        &self,
        stream: &StreamName,
        id: &TransactionId,
        ends: &StreamCut,
        mark: Option<u64>,
    ) -> Result<()> {
        let stream = stream.to_string();
        let id = id.to_string();
        let request = pb::PrepareTransactionRequest { stream, id, ends: cut_to_pb(ends), mark };
        call(self.streams().prepare_transaction(request)).await.map(drop)
    }

    /// Commits the transactions that a producer family has prepared up to a mark, and aborts the remaining transactions
    /// of older epochs. The call is idempotent.
    ///
    /// # Errors
    /// `FENCED` if a fence with a higher epoch exists, in which case nothing is decided; `NOT_FOUND` if the stream does
    /// not exist.
    pub async fn decide_family(&self, stream: &StreamName, decision: &FamilyDecision) -> Result<FamilyDecided> {
        let reply = call(self.streams().decide_family(decision_to_pb(stream, decision))).await?;
        let pb::FamilyDecided { committed, aborted } = reply;
        Ok(FamilyDecided { committed, aborted })
    }

    /// Commits prepared transactions atomically. The call is idempotent until the transactions are acknowledged.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if a transaction is open or aborted; `NOT_FOUND` if one is unknown.
    pub async fn commit_transactions(&self, stream: &StreamName, ids: &[TransactionId]) -> Result<()> {
        self.decide(stream, ids, true, "").await
    }

    /// Aborts open and prepared transactions. Ignores transactions that are unknown or already aborted.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if a transaction is committed; `NOT_FOUND` if the stream does not exist.
    pub async fn abort_transactions(&self, stream: &StreamName, ids: &[TransactionId], reason: &str) -> Result<()> {
        self.decide(stream, ids, false, reason).await
    }

    /// Aborts transactions at a user's request.
    ///
    /// # Errors
    /// `NOT_FOUND`; `FAILED_PRECONDITION` for a committed transaction, or for a prepared one without `force`.
    pub async fn abort_manually(&self, stream: &StreamName, ids: &[TransactionId], force: bool) -> Result<()> {
        let known = self.transactions(stream).await?;
        ids.iter().try_for_each(|id| check_abortable(&known, id, force))?;
        self.abort_transactions(stream, ids, "by hand").await
    }

    async fn decide(&self, stream: &StreamName, ids: &[TransactionId], commit: bool, reason: &str) -> Result<()> {
        let request = pb::DecideTransactionsRequest {
            stream: stream.to_string(),
            ids: ids.iter().map(ToString::to_string).collect(),
            commit,
            reason: reason.to_owned(),
        };
        call(self.streams().decide_transactions(request)).await.map(drop)
    }

    /// Allows the store to discard the outcomes of these transactions.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if a transaction is undecided; `NOT_FOUND` if the stream does not exist.
    pub async fn acknowledge_transactions(&self, stream: &StreamName, ids: &[TransactionId]) -> Result<()> {
        let ids = ids.iter().map(ToString::to_string).collect();
        let request = pb::AcknowledgeTransactionsRequest { stream: stream.to_string(), ids };
        call(self.streams().acknowledge_transactions(request)).await.map(drop)
    }

    /// Lists the stream's undecided transactions and those whose outcome is still retained, oldest first.
    ///
    /// # Errors
    /// `NOT_FOUND` if the stream does not exist.
    pub async fn transactions(&self, stream: &StreamName) -> Result<Vec<TransactionInfo>> {
        let reply = listed(
            self.streams().list_transactions_in_parts(stream_ref(stream)),
            self.streams().list_transactions(stream_ref(stream)),
        )
        .await?;
        reply.transactions.into_iter().map(TryInto::try_into).collect()
    }
}

fn check_abortable(known: &[TransactionInfo], id: &TransactionId, force: bool) -> Result<()> {
    let Some(info) = known.iter().find(|info| info.spec.id == *id) else {
        return Err(Error::not_found(format!("transaction {id} is not known"))
            .with_hint("`weir stream transactions list` shows all of them."));
    };
    if info.state == TransactionState::Prepared && !force {
        let what = format!("transaction {id} is prepared and may be about to be committed");
        return Err(Error::new(Code::FailedPrecondition, what).with_hint(
            "A job commits or aborts its own transactions. If the job is permanently gone, abort with \
                 --force.",
        ));
    }
    Ok(())
}

/// An open transaction whose lease is renewed until this handle is dropped.
#[derive(Debug)]
pub struct LiveTransaction {
    id: TransactionId,
    number: TransactionNumber,
    renewal: JoinHandle<()>,
}

impl LiveTransaction {
    /// Begins a transaction and renews its lease in the background until the handle is dropped. Requires a tokio
    /// runtime.
    ///
    /// # Errors
    /// Same as [`StoreClient::begin_transaction`].
    pub async fn begin(client: &StoreClient, stream: &StreamName, spec: &TransactionSpec) -> Result<Self> {
        let info = client.begin_transaction(stream, spec).await?;
        let client = client.clone();
        let stream = stream.clone();
        let id = spec.id.clone();
        // At this interval, the lease survives two lost renewals.
        let pause = Duration::from_millis(spec.lease_ms / 4);
        let renewal = tokio::spawn(async move {
            loop {
                tokio::time::sleep(pause).await;
                match client.renew_transaction(&stream, &id).await {
                    Ok(()) => {}
                    // Leases do not expire while the store is down.
                    Err(error) if error.code.is_retryable() => {}
                    Err(error) => {
                        warn!(%stream, transaction = %id, %error, "could not renew the transaction's lease");
                        return;
                    }
                }
            }
        });
        Ok(Self { id: spec.id.clone(), number: info.number, renewal })
    }

    /// Returns the transaction's id.
    pub fn id(&self) -> &TransactionId {
        &self.id
    }

    /// Returns the number with which the transaction's appends are tagged.
    pub fn number(&self) -> TransactionNumber {
        self.number
    }
}

impl Drop for LiveTransaction {
    fn drop(&mut self) {
        self.renewal.abort();
    }
}
