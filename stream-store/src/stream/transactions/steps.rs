//! The transaction operations of a stream that involve both the ledger and the partitions.

use tracing::{info, warn};
use weir_service::failpoint;
use weir_types::ids::{Epoch, ProducerId, TransactionId, TransactionNumber};
use weir_types::store::{FamilyDecided, FamilyDecision, TransactionInfo, TransactionSpec, TransactionState};
use weir_types::stream::{Offset, StreamCut};
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

use super::ledger::{Step, Transaction};
use crate::stream::StreamState;
use weir_store_client::frame::Marker;

impl StreamState {
    /// Begins a transaction; see [`crate::Store::begin_transaction`].
    pub(crate) fn begin_transaction(&self, spec: TransactionSpec, now: Millis) -> Result<TransactionInfo> {
        let id = spec.id.clone();
        self.transactions.change(|ledger| {
            // This check runs under the ledger's lock, so a fence that is raised later finds the transaction and aborts
            // it.
            self.fences.check(&spec.producer, spec.epoch)?;
            ledger.begin(spec, now)
        })?;
        info!(stream = %self.name, transaction = %id, "transaction open");
        self.transaction(&id)
    }

    /// Renews the lease of an open transaction.
    pub(crate) fn renew_transaction(&self, id: &TransactionId, now: Millis) -> Result<()> {
        self.transactions.change(|ledger| Ok((ledger.renew(id, now)?, Step::Same)))
    }

    /// Prepares a transaction; see [`crate::Store::prepare_transaction`].
    pub(crate) fn prepare_transaction(&self, id: &TransactionId, ends: &StreamCut, mark: Option<u64>) -> Result<()> {
        let closed = self.transactions.change(|ledger| {
            let Some(known) = ledger.close(id)? else { return Ok((None, Step::Same)) };
            self.fences.check(&known.spec.producer, known.spec.epoch)?;
            Ok((Some((known.number, known.spec.clone())), Step::Same))
        })?;
        let Some((number, spec)) = closed else { return Ok(()) };
        // The transaction now rejects appends.
        let prepared = self.make_durable(id, number, ends).and_then(|()| {
            self.transactions.change(|ledger| {
                self.fences.check(&spec.producer, spec.epoch)?;
                Ok(((), ledger.prepare(number, mark)?))
            })
        });
        match &prepared {
            Ok(()) => {
                info!(stream = %self.name, transaction = %id, "transaction prepared");
                failpoint::reach("store.prepared");
            }
            Err(_) => self.transactions.change(|ledger| Ok((ledger.reopen(number)?, Step::Same)))?,
        }
        prepared
    }

    /// Waits for in-flight appends, fsyncs the transaction's records, and checks that none is missing.
    fn make_durable(&self, id: &TransactionId, number: TransactionNumber, ends: &StreamCut) -> Result<()> {
        for partition in self.open_partitions() {
            partition.wait_for_appends();
            if partition.undecided().0.contains_key(&number) {
                partition.wait_for_appends_and_sync()?;
            }
        }
        for (partition, end) in &ends.0 {
            let found = self.partition(*partition)?.undecided().0.get(&number).map_or(Offset(0), |extent| extent.end);
            if found != *end {
                return Err(Error::new(Code::FailedPrecondition, format!("records of transaction {id} are missing"))
                    .with_detail(format!("in partition {partition} they end at {found} instead of {end}"))
                    .with_hint(
                        "The machine lost records that were not yet synced (durability 'os'). Abort the \
                         transaction and write it again.",
                    ));
            }
        }
        Ok(())
    }

    /// Commits transactions; see [`crate::Store::commit_transactions`].
    pub(crate) fn commit_transactions(&self, ids: &[TransactionId], now: Millis) -> Result<()> {
        let numbers = self.transactions.change(|ledger| {
            let mut all = Step::Same;
            let mut numbers = Vec::with_capacity(ids.len());
            for id in ids {
                let (number, step) = ledger.commit(id)?;
                numbers.push(number);
                all = if step == Step::Changed { step } else { all };
            }
            Ok((numbers, all))
        })?;
        info!(stream = %self.name, transactions = ?names(ids), "transactions committed");
        self.mark(numbers, true, now)
    }

    /// Aborts transactions; see [`crate::Store::abort_transactions`].
    pub(crate) fn abort_transactions(&self, ids: &[TransactionId], reason: &str, now: Millis) -> Result<()> {
        let numbers = self.transactions.change(|ledger| {
            let mut all = Step::Same;
            let mut numbers = Vec::with_capacity(ids.len());
            for id in ids {
                let (number, step) = ledger.abort(id, reason)?;
                numbers.extend(number);
                all = if step == Step::Changed { step } else { all };
            }
            Ok((numbers, all))
        })?;
        info!(stream = %self.name, transactions = ?names(ids), reason, "transactions aborted");
        self.mark(numbers, false, now)
    }

    /// Applies a decision to a producer family; see [`crate::Store::decide_family`].
    pub(crate) fn decide_family(&self, decision: &FamilyDecision, now: Millis) -> Result<FamilyDecided> {
        let family = &decision.family;
        if let Some(below) = decision.below {
            // Fence first, so that lower epochs can no longer begin or prepare transactions.
            self.fences.raise(family, below, now)?;
            self.open_partitions().for_each(|partition| partition.wait_for_appends());
        }
        let decided = self.transactions.change(|ledger| Ok(ledger.decide(decision)))?;
        let done = FamilyDecided { committed: decided.committed.len() as u64, aborted: decided.aborted.len() as u64 };
        if done != FamilyDecided::default() {
            let FamilyDecided { committed, aborted } = done;
            info!(stream = %self.name, %family, committed, aborted, "committed or aborted the transactions of a producer family");
            failpoint::reach("store.decided");
        }
        let committed = self.mark(decided.committed, true, now);
        committed.and(self.mark(decided.aborted, false, now))?;
        if !decided.outcomes.is_empty()
            && let Err(error) = self.acknowledge_transactions(&decided.outcomes, now)
        {
            // The transactions are committed regardless, and stay in the ledger until the next decision.
            warn!(stream = %self.name, %family, %error, "transaction outcomes have not been written to every partition yet");
        }
        Ok(done)
    }

    /// Writes commit or abort markers to every partition, continuing if some partitions fail.
    fn mark(&self, numbers: Vec<TransactionNumber>, committed: bool, now: Millis) -> Result<()> {
        let markers: Vec<Marker> = numbers.into_iter().map(|transaction| Marker { transaction, committed }).collect();
        self.open_partitions().map(|partition| partition.mark(now, &markers)).fold(Ok(()), Result::and)
    }

    /// Aborts the open transactions with lower epochs of the producers that `name` covers.
    pub(crate) fn abort_fenced(&self, name: &ProducerId, epoch: Epoch, now: Millis) -> Result<()> {
        self.transactions.change(|ledger| Ok(((), ledger.fence(name, epoch))))?;
        self.write_missing_markers(now)
    }

    /// Discards the outcomes of transactions; see [`crate::Store::acknowledge_transactions`].
    pub(crate) fn acknowledge_transactions(&self, ids: &[TransactionId], now: Millis) -> Result<()> {
        self.write_missing_markers(now)?;
        self.transactions.change(|ledger| {
            for known in ids.iter().filter_map(|id| ledger.by_id(id)) {
                self.check_marked(known)?;
            }
            Ok(((), ledger.acknowledge(ids)?))
        })
    }

    /// Fails if a partition may still lack the marker of a decided transaction, whose outcome must then be kept.
    fn check_marked(&self, known: &Transaction) -> Result<()> {
        let is_marked = self.open_partitions().all(|p| !p.undecided().0.contains_key(&known.number))
            && self.open_partitions().count() == self.options().partitions as usize;
        if is_marked || !known.state.is_decided() {
            return Ok(());
        }
        let what = format!("the outcome of transaction {} has not been written to every partition yet", known.spec.id);
        Err(Error::new(Code::FailedPrecondition, what)
            .with_hint("A partition of the stream is damaged: repair it first."))
    }

    /// Writes the markers that are missing because of a crash after a decision or a full disk. A failure in one
    /// partition does not affect the others.
    pub(crate) fn write_missing_markers(&self, now: Millis) -> Result<()> {
        let mut outcome = Ok(());
        for partition in self.open_partitions() {
            let (undecided, has_gaps) = partition.undecided();
            if undecided.is_empty() {
                continue;
            }
            let states = self.transactions.ledger.read().states();
            let decided = undecided.keys().filter_map(|number| {
                let committed = match states.get(number) {
                    Some(TransactionState::Open | TransactionState::Prepared) => return None,
                    Some(TransactionState::Committed) => true,
                    Some(TransactionState::Aborted { .. }) => false,
                    // Do not presume an abort: a commit marker may be in the damaged part of the log.
                    None if has_gaps => return None,
                    None => false,
                };
                Some(Marker { transaction: *number, committed })
            });
            outcome = outcome.and(partition.mark(now, &decided.collect::<Vec<_>>()));
        }
        outcome
    }

    /// Expires leases, writes missing markers, and evicts outdated producer positions.
    pub(crate) fn maintain_transactions(&self, now: Millis, standstill_ms: u64) -> Result<()> {
        let expired = self.transactions.expire(now, standstill_ms);
        expired.and(self.write_missing_markers(now)).and(self.forget_positions(now))
    }

    /// Evicts the outdated producer positions whose markers are in every partition.
    fn forget_positions(&self, now: Millis) -> Result<()> {
        let outdated: Vec<TransactionId> = {
            let ledger = self.transactions.ledger.read();
            let outdated = ledger.outdated_positions(now).filter(|known| self.check_marked(known).is_ok());
            outdated.map(|known| known.spec.id.clone()).collect()
        };
        if outdated.is_empty() {
            return Ok(());
        }
        info!(stream = %self.name, transactions = ?names(&outdated), "evicted old producer positions");
        self.acknowledge_transactions(&outdated, now)
    }

    /// Returns the id and first offset of the earliest transaction that is undecided in `partition` and has a record
    /// before `offset`.
    pub(crate) fn undecided_before(
        &self,
        partition: &crate::partition::Partition,
        offset: Offset,
    ) -> Option<(TransactionId, Offset)> {
        let ledger = self.transactions.ledger.read();
        let (undecided, _) = partition.undecided();
        let known = undecided.iter().filter_map(|(number, extent)| Some((ledger.by_number(*number)?, extent.first)));
        let before = known.filter(|(_, first)| *first < offset);
        before.min_by_key(|(_, first)| *first).map(|(known, first)| (known.spec.id.clone(), first))
    }

    /// Returns an open or prepared transaction, if there is one.
    pub(crate) fn pending_transaction(&self) -> Option<TransactionId> {
        let ledger = self.transactions.ledger.read();
        ledger.iter().find(|known| !known.state.is_decided()).map(|known| known.spec.id.clone())
    }

    /// Returns the number of open or prepared transactions.
    pub(crate) fn undecided_transactions(&self) -> usize {
        self.transactions.ledger.read().iter().filter(|known| !known.state.is_decided()).count()
    }

    /// Describes the transaction with the given id.
    fn transaction(&self, id: &TransactionId) -> Result<TransactionInfo> {
        let known = self.transactions.ledger.read().by_id(id).cloned();
        let known = known.ok_or_else(|| Error::not_found(format!("transaction {id} is not known")))?;
        Ok(self.describe_transaction(known))
    }

    /// Lists all transactions in the ledger, oldest first.
    pub(crate) fn list_transactions(&self) -> Vec<TransactionInfo> {
        let known: Vec<Transaction> = self.transactions.ledger.read().iter().cloned().collect();
        known.into_iter().map(|known| self.describe_transaction(known)).collect()
    }

    fn describe_transaction(&self, known: Transaction) -> TransactionInfo {
        let Transaction { number, spec, state, mark, began_at_ms, deadline: _, preparing: _ } = known;
        let begins = self.open_partitions().filter_map(|partition| {
            let (undecided, _) = partition.undecided();
            Some((partition.id(), undecided.get(&number)?.first))
        });
        TransactionInfo { spec, number, state, mark, began_at_ms, begins: StreamCut(begins.collect()) }
    }

    /// Writes the markers that a crash left missing. Called when the store opens. Failures are retried in every
    /// maintenance run.
    pub(crate) fn resume_transactions(&self, now: Millis) {
        if let Err(error) = self.write_missing_markers(now) {
            warn!(stream = %self.name, %error, "outcomes of transactions could not be written yet");
        }
    }
}

fn names(ids: &[TransactionId]) -> Vec<&str> {
    ids.iter().map(TransactionId::as_str).collect()
}
