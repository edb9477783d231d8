//! The ledger: the state machine of a stream's transactions, which defines their transitions and how long outcomes are
//! kept.
//!
//! A transaction goes from open to prepared to committed, and can be aborted while open or prepared. Committed and
//! aborted are final. Lease expiry and fencing abort only open transactions. A committed transaction is kept until it
//! is acknowledged. The latest few aborted ones are kept to report their reason. An unknown transaction is presumed
//! aborted.
//!
//! A committed transaction that was prepared with a mark serves as its producer's position, from which the producer
//! resumes after a restart. The producer may never restart, so positions have their own limits on count and age.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use weir_types::ids::{Epoch, ProducerId, TransactionId, TransactionNumber};
use weir_types::store::{FamilyDecision, TransactionSpec, TransactionState};
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

use crate::stream::producer_fences::covers;

/// The maximum number of open, prepared or unacknowledged transactions per stream.
pub(crate) const TRANSACTIONS_MAX: usize = 10_000;
/// The maximum number of producer positions that are kept in addition. The oldest are evicted first.
const POSITIONS_MAX: usize = 4_096;
/// How long a producer position is kept. This is long because a producer that restarts later appends everything again.
const POSITION_MS_MAX: u64 = 90 * 24 * 3_600_000;
/// The number of aborted transactions that are kept.
const ABORTED_MAX: usize = 64;
const LEASE_MS_MIN: u64 = 1_000;
const LEASE_MS_MAX: u64 = 7 * 24 * 3_600_000;

/// One transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Transaction {
    pub(crate) number: TransactionNumber,
    pub(crate) spec: TransactionSpec,
    pub(crate) state: TransactionState,
    /// The mark with which the producer prepared the transaction, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) mark: Option<u64>,
    pub(crate) began_at_ms: u64,
    /// When the lease of an open transaction expires. It is not persisted, so every transaction gets a full lease after
    /// a restart.
    #[serde(skip)]
    pub(crate) deadline: Option<Millis>,
    /// The number of in-flight prepare calls. While there are any, the transaction is still open, but rejects appends
    /// and does not expire.
    #[serde(skip)]
    pub(crate) preparing: u32,
}

/// The transactions that are known, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ledger {
    /// The number to assign to the next transaction.
    next: TransactionNumber,
    known: Vec<Transaction>,
}

/// Whether an operation changed state that must be persisted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Changed,
    Same,
}

/// The transactions that a decision for a producer family affects.
#[derive(Debug, Default)]
pub(crate) struct Decided {
    /// The transactions that the decision committed.
    pub(crate) committed: Vec<TransactionNumber>,
    /// The transactions that the decision aborted.
    pub(crate) aborted: Vec<TransactionNumber>,
    /// The transactions committed by this decision or an earlier try of it. The store acknowledges them itself, because
    /// the caller does not track them.
    pub(crate) outcomes: Vec<TransactionId>,
}

impl Ledger {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Transaction> {
        self.known.iter()
    }

    pub(crate) fn by_number(&self, number: TransactionNumber) -> Option<&Transaction> {
        let place = self.known.binary_search_by_key(&number, |transaction| transaction.number).ok()?;
        self.known.get(place)
    }

    pub(crate) fn by_id(&self, id: &TransactionId) -> Option<&Transaction> {
        self.known.iter().find(|transaction| transaction.spec.id == *id)
    }

    fn must_know(&mut self, id: &TransactionId) -> Result<&mut Transaction> {
        let found = self.known.iter_mut().find(|transaction| transaction.spec.id == *id);
        found.ok_or_else(|| {
            Error::not_found(format!("transaction {id} is not known"))
                .with_detail("It was never started, or it has ended and its outcome was acknowledged.")
        })
    }

    fn must_know_number(&mut self, number: TransactionNumber) -> Result<&mut Transaction> {
        let found = self.known.iter_mut().find(|transaction| transaction.number == number);
        found.ok_or_else(|| Error::not_found(format!("transaction number {number} is not known any more")))
    }

    /// Begins a transaction. If an open one with the same id, producer and epoch exists, renews its lease and returns
    /// it.
    pub(crate) fn begin(&mut self, spec: TransactionSpec, now: Millis) -> Result<(TransactionNumber, Step)> {
        if !(LEASE_MS_MIN..=LEASE_MS_MAX).contains(&spec.lease_ms) {
            return Err(Error::invalid(format!("a transaction cannot have a lease of {} ms", spec.lease_ms))
                .with_hint("Choose a lease between one second and seven days."));
        }
        let deadline = Some(now.plus(spec.lease_ms));
        if let Some(known) = self.known.iter_mut().find(|known| known.spec.id == spec.id) {
            let is_same = known.spec.producer == spec.producer && known.spec.epoch == spec.epoch;
            if is_same && known.takes_records() {
                known.deadline = deadline;
                return Ok((known.number, Step::Same));
            }
            let what = format!("transaction {} already exists and is {}", spec.id, known.state);
            return Err(Error::new(Code::AlreadyExists, what)
                .with_detail(format!("it belongs to producer {}, epoch {}", known.spec.producer, known.spec.epoch)));
        }
        let positions = self.positions().count().min(POSITIONS_MAX);
        if self.known.len() - positions >= TRANSACTIONS_MAX {
            let what = format!(
                "the stream has reached the limit of {TRANSACTIONS_MAX} pending or unacknowledged transactions"
            );
            return Err(Error::new(Code::ResourceExhausted, what).with_hint(
                "`weir stream transactions list` shows them; prepared transactions are waiting to be \
                     committed or aborted.",
            ));
        }
        let number = self.next;
        self.next = number.next();
        let state = TransactionState::Open;
        let mark = None;
        self.known.push(Transaction { number, spec, state, mark, began_at_ms: now.0, deadline, preparing: 0 });
        Ok((number, Step::Changed))
    }

    /// Renews the lease of an open transaction.
    pub(crate) fn renew(&mut self, id: &TransactionId, now: Millis) -> Result<()> {
        let known = self.must_know(id)?;
        match &known.state {
            TransactionState::Open => known.deadline = Some(now.plus(known.spec.lease_ms)),
            TransactionState::Prepared | TransactionState::Committed => {}
            TransactionState::Aborted { .. } => return Err(not_open(known)),
        }
        Ok(())
    }

    /// Makes an open transaction reject appends while it is being prepared. [`Ledger::reopen`] undoes this. Returns
    /// `None` if it is already prepared or committed.
    pub(crate) fn close(&mut self, id: &TransactionId) -> Result<Option<&Transaction>> {
        let known = self.must_know(id)?;
        match &known.state {
            TransactionState::Open => {
                known.preparing += 1;
                Ok(Some(known))
            }
            TransactionState::Prepared | TransactionState::Committed => Ok(None),
            TransactionState::Aborted { .. } => Err(not_open(known)),
        }
    }

    /// Undoes [`Ledger::close`] after a failed prepare. If the transaction was aborted in the meantime, returns that
    /// more informative error.
    pub(crate) fn reopen(&mut self, number: TransactionNumber) -> Result<()> {
        let known = self.must_know_number(number)?;
        known.preparing = known.preparing.saturating_sub(1);
        if matches!(known.state, TransactionState::Aborted { .. }) { Err(not_open(known)) } else { Ok(()) }
    }

    /// Marks a transaction as prepared, after which it no longer expires.
    pub(crate) fn prepare(&mut self, number: TransactionNumber, mark: Option<u64>) -> Result<Step> {
        let known = self.must_know_number(number)?;
        match &known.state {
            TransactionState::Open => {
                known.state = TransactionState::Prepared;
                known.mark = mark;
                known.deadline = None;
                Ok(Step::Changed)
            }
            TransactionState::Prepared | TransactionState::Committed => Ok(Step::Same),
            TransactionState::Aborted { .. } => Err(not_open(known)),
        }
    }

    /// Marks a prepared transaction as committed.
    pub(crate) fn commit(&mut self, id: &TransactionId) -> Result<(TransactionNumber, Step)> {
        let known = self.must_know(id)?;
        match &known.state {
            TransactionState::Prepared => {
                known.state = TransactionState::Committed;
                Ok((known.number, Step::Changed))
            }
            TransactionState::Committed => Ok((known.number, Step::Same)),
            TransactionState::Open => {
                let what = format!("transaction {id} is still open and cannot be committed");
                Err(Error::new(Code::FailedPrecondition, what).with_hint("Prepare it first."))
            }
            TransactionState::Aborted { .. } => Err(not_open(known)),
        }
    }

    /// Marks a transaction as aborted. An unknown transaction counts as already aborted.
    pub(crate) fn abort(&mut self, id: &TransactionId, reason: &str) -> Result<(Option<TransactionNumber>, Step)> {
        let Ok(known) = self.must_know(id) else { return Ok((None, Step::Same)) };
        let number = known.number;
        match &known.state {
            TransactionState::Open | TransactionState::Prepared => {
                known.end(reason);
                self.forget_old();
                Ok((Some(number), Step::Changed))
            }
            TransactionState::Aborted { .. } => Ok((Some(number), Step::Same)),
            TransactionState::Committed => {
                Err(Error::new(Code::FailedPrecondition, format!("transaction {id} is already committed")))
            }
        }
    }

    /// Aborts the open transactions with lower epochs of the producers that `name` covers.
    pub(crate) fn fence(&mut self, name: &ProducerId, epoch: Epoch) -> Step {
        self.abort_open("a newer incarnation of its producer began", |known| {
            known.spec.epoch < epoch && covers(name, &known.spec.producer)
        })
    }

    /// Applies a decision to the transactions of a producer family, and returns the affected ones.
    pub(crate) fn decide(&mut self, decision: &FamilyDecision) -> (Decided, Step) {
        let mut decided = Decided::default();
        let mut step = Step::Same;
        let FamilyDecision { family, commit, below } = decision;
        for known in self.known.iter_mut().filter(|known| covers(family, &known.spec.producer)) {
            let epoch = known.spec.epoch;
            let is_covered = commit.is_some_and(|(of, up_to)| epoch <= of && known.mark.is_some_and(|at| at <= up_to));
            match &known.state {
                TransactionState::Prepared if is_covered => {
                    known.state = TransactionState::Committed;
                    decided.committed.push(known.number);
                    decided.outcomes.push(known.spec.id.clone());
                    step = Step::Changed;
                }
                TransactionState::Committed if is_covered => decided.outcomes.push(known.spec.id.clone()),
                TransactionState::Open | TransactionState::Prepared if below.is_some_and(|below| epoch < below) => {
                    known.end("its job went on without it");
                    decided.aborted.push(known.number);
                    step = Step::Changed;
                }
                _ => {}
            }
        }
        self.forget_old();
        (decided, step)
    }

    /// Aborts the open transactions whose leases have expired.
    pub(crate) fn expire(&mut self, now: Millis) -> Step {
        for known in self.known.iter_mut().filter(|known| known.state == TransactionState::Open) {
            known.deadline.get_or_insert(now.plus(known.spec.lease_ms));
        }
        let is_over = |known: &Transaction| known.deadline.is_some_and(|deadline| deadline < now);
        self.abort_open("its lease ran out", |known| known.takes_records() && is_over(known))
    }

    /// Extends all leases by `ms`, the time for which the store was paused.
    pub(crate) fn postpone(&mut self, ms: u64) {
        for deadline in self.known.iter_mut().filter_map(|known| known.deadline.as_mut()) {
            *deadline = deadline.plus(ms);
        }
    }

    fn positions(&self) -> impl Iterator<Item = &Transaction> {
        self.known.iter().filter(|known| known.state == TransactionState::Committed && known.mark.is_some())
    }

    /// Returns the producer positions to evict: the oldest ones beyond the count limit, and those past the age limit.
    pub(crate) fn outdated_positions(&self, now: Millis) -> impl Iterator<Item = &Transaction> {
        let surplus = self.positions().count().saturating_sub(POSITIONS_MAX);
        let is_old = move |known: &Transaction| now.0.saturating_sub(known.began_at_ms) > POSITION_MS_MAX;
        let numbered = self.positions().enumerate();
        numbered.filter(move |(place, known)| *place < surplus || is_old(known)).map(|(_, known)| known)
    }

    /// Removes the outcomes of decided transactions.
    pub(crate) fn acknowledge(&mut self, ids: &[TransactionId]) -> Result<Step> {
        let undecided = self.known.iter().find(|known| ids.contains(&known.spec.id) && !known.state.is_decided());
        if let Some(known) = undecided {
            let what = format!("transaction {} is {} and has no outcome yet", known.spec.id, known.state);
            return Err(Error::new(Code::FailedPrecondition, what));
        }
        let before = self.known.len();
        self.known.retain(|known| !ids.contains(&known.spec.id));
        Ok(if self.known.len() == before { Step::Same } else { Step::Changed })
    }

    fn abort_open(&mut self, reason: &str, which: impl Fn(&Transaction) -> bool) -> Step {
        let mut step = Step::Same;
        for known in self.known.iter_mut().filter(|known| known.state == TransactionState::Open && which(known)) {
            known.end(reason);
            step = Step::Changed;
        }
        self.forget_old();
        step
    }

    fn forget_old(&mut self) {
        let is_aborted = |known: &Transaction| matches!(known.state, TransactionState::Aborted { .. });
        let mut surplus = self.known.iter().filter(|known| is_aborted(known)).count().saturating_sub(ABORTED_MAX);
        self.known.retain(|known| {
            let goes = surplus > 0 && is_aborted(known);
            surplus -= usize::from(goes);
            !goes
        });
    }

    /// Returns the state of each transaction by number, for comparison with a log.
    pub(crate) fn states(&self) -> BTreeMap<TransactionNumber, TransactionState> {
        self.known.iter().map(|known| (known.number, known.state.clone())).collect()
    }

    /// Returns whether the transaction numbers are ascending and below `next`. Lookups rely on this order, so a loaded
    /// ledger must be checked.
    pub(crate) fn is_sound(&self) -> bool {
        self.known.is_sorted_by(|one, other| one.number < other.number)
            && self.known.last().is_none_or(|last| last.number < self.next)
    }
}

impl Transaction {
    pub(crate) fn takes_records(&self) -> bool {
        self.state == TransactionState::Open && self.preparing == 0
    }

    fn end(&mut self, reason: &str) {
        self.state = TransactionState::Aborted { reason: reason.to_owned() };
        self.deadline = None;
    }
}

/// Returns the error that explains why a transaction cannot be appended to, prepared or committed.
pub(crate) fn not_open(known: &Transaction) -> Error {
    let id = &known.spec.id;
    match &known.state {
        TransactionState::Aborted { reason } => {
            Error::new(Code::FailedPrecondition, format!("transaction {id} was aborted: {reason}"))
        }
        TransactionState::Open => {
            let what = format!("transaction {id} is being prepared and accepts no more records");
            Error::new(Code::FailedPrecondition, what)
        }
        state => {
            Error::new(Code::FailedPrecondition, format!("transaction {id} is {state} and accepts no more records"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(number: u64) -> TransactionSpec {
        let id = format!("feed-{number}.1.0");
        let producer = format!("feed-{number}");
        let id = TransactionId::new(id).unwrap();
        let producer = ProducerId::new(producer).unwrap();
        TransactionSpec { id, producer, epoch: Epoch(1), lease_ms: LEASE_MS_MIN }
    }

    /// Returns a ledger of `count` committed transactions from distinct producers, begun one millisecond apart.
    fn committed(count: usize, mark: Option<u64>) -> Ledger {
        let transaction = |number| Transaction {
            number: TransactionNumber(number),
            spec: spec(number),
            state: TransactionState::Committed,
            mark,
            began_at_ms: number,
            deadline: None,
            preparing: 0,
        };
        let count = count as u64;
        Ledger { next: TransactionNumber(count), known: (0..count).map(transaction).collect() }
    }

    #[test]
    fn positions_of_departed_producers_do_not_block_new_transactions() {
        let new = spec(u64::MAX);
        let mut ledger = committed(TRANSACTIONS_MAX, Some(7));
        ledger.begin(new.clone(), Millis(0)).unwrap();
        let outdated: Vec<_> = ledger.outdated_positions(Millis(0)).map(|known| known.number.0).collect();
        assert_eq!(outdated, (0..(TRANSACTIONS_MAX - POSITIONS_MAX) as u64).collect::<Vec<_>>(), "the oldest ones");
        // Transactions and positions are both bounded, even when none can be evicted.
        for mut full in [committed(TRANSACTIONS_MAX + POSITIONS_MAX, Some(7)), committed(TRANSACTIONS_MAX, None)] {
            assert_eq!(full.begin(new.clone(), Millis(0)).unwrap_err().code, Code::ResourceExhausted);
        }
    }
}
