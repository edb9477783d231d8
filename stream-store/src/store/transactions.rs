//! The transaction API of the embedded store.
//!
//! A transaction groups one producer's appends to the partitions of one stream. Read-committed readers see all of them
//! or none. The steps are: begin, append with the transaction number in the producer stamps, prepare, commit or abort,
//! and acknowledge. Each step is durable when it returns, and can be retried.

use weir_types::Result;
use weir_types::ids::{NAME_BYTES_MAX, TransactionId, truncated};
use weir_types::store::{FamilyDecided, FamilyDecision, TransactionInfo, TransactionSpec};
use weir_types::stream::{StreamCut, StreamName};

use super::{Store, blocking};

impl Store {
    /// Begins a transaction. If an open one with the same id, producer and epoch exists, renews its lease and returns
    /// it.
    ///
    /// # Errors
    /// - `ALREADY_EXISTS` if the id is taken.
    /// - `FENCED` if the producer is fenced.
    /// - `RESOURCE_EXHAUSTED` if the stream has too many transactions.
    /// - `INVALID_ARGUMENT` if the lease is out of range.
    /// - `NOT_FOUND` if the stream does not exist.
    /// - I/O errors.
    pub async fn begin_transaction(&self, name: &StreamName, spec: TransactionSpec) -> Result<TransactionInfo> {
        let stream = self.inner.stream(name)?;
        let now = self.inner.clock.now();
        blocking(move || stream.begin_transaction(spec, now)).await
    }

    /// Renews the lease of an open transaction. Does nothing for a prepared or committed one, which needs no lease.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION`, with the reason, if the transaction was aborted, or `NOT_FOUND`.
    pub async fn renew_transaction(&self, name: &StreamName, id: TransactionId) -> Result<()> {
        let stream = self.inner.stream(name)?;
        let now = self.inner.clock.now();
        blocking(move || stream.renew_transaction(&id, now)).await
    }

    /// Prepares a transaction. It then accepts no more appends, its records are fsynced regardless of the stream's
    /// durability level, and only an explicit commit or abort can end it.
    ///
    /// `ends` holds the offsets after its last records, as far as the caller knows them, and is used to detect lost
    /// records. A decision for the producer's family can select the transaction by its `mark`.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the transaction was aborted or has lost records, `FENCED`, or `NOT_FOUND`. After an I/O
    /// error, the transaction may or may not be prepared.
    pub async fn prepare_transaction(
        &self,
        name: &StreamName,
        id: TransactionId,
        ends: StreamCut,
        mark: Option<u64>,
    ) -> Result<()> {
        let stream = self.inner.stream(name)?;
        blocking(move || stream.prepare_transaction(&id, &ends, mark)).await
    }

    /// Commits the transactions that a producer family (the producers that share a name prefix) has prepared up to a
    /// mark, and aborts the remaining ones of older epochs, in one durable step. The committed transactions are removed
    /// from the ledger immediately, so repeating the decision has no effect.
    ///
    /// # Errors
    /// - `FENCED` if a fence has a higher epoch than the one that is to continue. Nothing is decided in that case.
    /// - `NOT_FOUND` if the stream does not exist.
    /// - I/O errors, after which the call should be retried. Decisions that were already made stand.
    pub async fn decide_family(&self, name: &StreamName, decision: FamilyDecision) -> Result<FamilyDecided> {
        let stream = self.inner.stream(name)?;
        let now = self.inner.clock.now();
        blocking(move || stream.decide_family(&decision, now)).await
    }

    /// Commits prepared transactions in one durable step, and makes them visible to read-committed readers.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if a transaction is open or aborted, or `NOT_FOUND` if one is unknown. None is committed
    /// in these cases. Retry after an I/O error; decisions that were already made stand.
    pub async fn commit_transactions(&self, name: &StreamName, ids: Vec<TransactionId>) -> Result<()> {
        let stream = self.inner.stream(name)?;
        let now = self.inner.clock.now();
        blocking(move || stream.commit_transactions(&ids, now)).await
    }

    /// Aborts open and prepared transactions. Ignores those that are unknown or already aborted.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if a transaction is committed, in which case none is aborted. Retry after an I/O error.
    pub async fn abort_transactions(&self, name: &StreamName, ids: Vec<TransactionId>, reason: &str) -> Result<()> {
        let stream = self.inner.stream(name)?;
        let now = self.inner.clock.now();
        // A long reason is truncated instead of rejected, so that the abort still takes effect.
        let reason = truncated(reason, NAME_BYTES_MAX).to_owned();
        blocking(move || stream.abort_transactions(&ids, &reason, now)).await
    }

    /// Allows the store to discard the outcomes of transactions. Until then, a commit can be retried.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if a transaction is undecided or a damaged partition lacks its marker, or an I/O error.
    pub async fn acknowledge_transactions(&self, name: &StreamName, ids: Vec<TransactionId>) -> Result<()> {
        let stream = self.inner.stream(name)?;
        let now = self.inner.clock.now();
        blocking(move || stream.acknowledge_transactions(&ids, now)).await
    }

    /// Lists the stream's undecided transactions and those whose outcome is still recorded, oldest first.
    ///
    /// # Errors
    /// `NOT_FOUND` if the stream does not exist.
    pub fn transactions(&self, name: &StreamName) -> Result<Vec<TransactionInfo>> {
        Ok(self.inner.stream(name)?.list_transactions())
    }
}
