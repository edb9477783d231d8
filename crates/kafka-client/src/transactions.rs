//! Commits and aborts transactions from a process other than the one that wrote them.
//!
//! A producer prepares a transaction by waiting until all of its records are acknowledged. The resulting `Prepared`
//! handle lets any process end the transaction while it is open. The broker aborts it `transaction.timeout.ms` after it
//! began.
//!
//! The response to a repeated EndTxn request differs between broker versions, and is inconclusive once the id has been
//! reused. The client therefore first asks the coordinator for the transaction's state. If the coordinator no longer
//! knows it, the client consults the log, because a `read_committed` fetch lists the aborted transactions.

mod listing;
mod topics;

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use bytes::BytesMut;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{
    DescribeTransactionsRequest, EndTxnRequest, FetchRequest, InitProducerIdRequest, TransactionalId,
};
use kafka_protocol::protocol::{Encodable, StrBytes};
use serde_json::{Value, json};
use weir_types::{Code, Error, Result};

pub use self::listing::{OpenTransaction, Stage};
use crate::answers::{self, TransactionState};
use crate::client::{Client, each};
use crate::cluster::{Coordinated, To, topic_name};
use crate::failure::check;
use crate::records::Stamp;
use crate::topic::{TopicId, TopicPartition};

/// The last version of `EndTxn` that does not bump the producer epoch.
const OLDER_END: i16 = 4;

/// A small, serializable handle to a transaction whose records are all written and that awaits commit or abort.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prepared {
    /// The transactional id.
    pub transactional_id: String,
    /// The producer id assigned by the broker.
    pub producer_id: i64,
    /// The producer epoch.
    pub epoch: i16,
    /// One partition that the transaction wrote to, and its first offset there. Used to determine the outcome after the
    /// id has been reused.
    pub first: Option<(TopicPartition, i64)>,
    /// The known ids of the topics that the transaction wrote to, by topic name.
    pub topics: BTreeMap<String, TopicId>,
}

/// The outcome of committing or aborting a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// This call committed the transaction. `read_committed` consumers may see it only after a short delay.
    Committed,
    /// The transaction was already committed and is visible to `read_committed` consumers. An abort request can also
    /// return this.
    WasCommitted,
    /// The transaction was aborted as requested, by this call or earlier.
    Aborted,
    /// A commit was requested, but the transaction had been aborted because it timed out or its producer was fenced.
    /// `read_committed` consumers will never see its records.
    Lost,
    /// The outcome is unknown, because the id has been reused and the records are no longer in the log.
    Forgotten,
}

impl Prepared {
    /// Serializes the handle in a format that later releases can read.
    pub fn to_bytes(&self) -> Vec<u8> {
        let Self { transactional_id, producer_id, epoch, first, topics } = self;
        let topics: BTreeMap<_, _> = topics.iter().map(|(name, id)| (name, id.to_string())).collect();
        let first =
            first.as_ref().map(|(TopicPartition { topic, partition }, offset)| json!([&**topic, partition, offset]));
        json!({ "id": transactional_id, "producer": producer_id, "epoch": epoch, "first": first, "topics": topics })
            .to_string()
            .into_bytes()
    }

    /// Deserializes the output of [`Prepared::to_bytes`].
    ///
    /// # Errors
    /// `CORRUPT` if the bytes are not a valid handle.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self> {
        let read = || {
            let stored: Value = serde_json::from_slice(bytes).ok()?;
            let first = match &stored["first"] {
                Value::Null => None,
                first => {
                    let partition = i32::try_from(first[1].as_i64()?).ok()?;
                    Some((TopicPartition::new(first[0].as_str()?, partition), first[2].as_i64()?))
                }
            };
            // Earlier releases did not store the topics.
            let topics = stored["topics"].as_object().into_iter().flatten();
            let topics = topics.map(|(name, id)| Some((name.clone(), id.as_str()?.parse().ok()?)));
            Some(Self {
                transactional_id: stored["id"].as_str()?.to_owned(),
                producer_id: stored["producer"].as_i64()?,
                epoch: i16::try_from(stored["epoch"].as_i64()?).ok()?,
                first,
                topics: topics.collect::<Option<_>>()?,
            })
        };
        read().ok_or_else(|| Error::new(Code::Corrupt, "could not decode a prepared transaction"))
    }
}

/// Whether a transactional id may have been used for a later transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IdUse {
    Once,
    Repeated,
}

/// The status of a prepared transaction according to its coordinator.
enum PreparedStatus {
    Open,
    /// A commit or abort is in progress, or its markers are still being written.
    Ending,
    Ended {
        committed: bool,
    },
    /// The coordinator has no record of the transaction, because the id was reused or has expired.
    Nothing,
}

impl Client {
    /// Commits or aborts a transaction. Any process may call this, and repeating the call never changes an earlier
    /// decision.
    ///
    /// # Errors
    /// `UNAVAILABLE` if no broker reports the outcome. The caller should retry.
    pub async fn end(&self, prepared: &Prepared, commit: bool) -> Result<Outcome> {
        self.end_with(prepared, commit, IdUse::Repeated).await
    }

    /// Commits a transaction whose id is never used for another one, and waits until `read_committed` consumers can see it.
    ///
    /// The coordinator's record of the id is conclusive in that case, so the topic is read only after the id has expired.
    ///
    /// # Errors
    /// As for [`Client::end`].
    pub async fn commit_unique(&self, prepared: &Prepared) -> Result<Outcome> {
        let outcome = self.end_with(prepared, true, IdUse::Once).await?;
        if outcome != Outcome::Committed {
            return Ok(outcome);
        }
        // The commit markers usually take a few milliseconds, which is far less than the backoff between retries.
        for pause_ms in [2, 4, 8, 16, 32] {
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            if matches!(self.known(prepared, false, IdUse::Once).await, Ok(PreparedStatus::Ended { committed: true })) {
                return Ok(outcome);
            }
        }
        self.end_with(prepared, true, IdUse::Once).await.map(|_| outcome)
    }

    /// Returns whether a transaction that began `age` ago has timed out. The broker may take a few more seconds to
    /// abort it.
    ///
    /// # Errors
    /// `UNAVAILABLE` if its coordinator cannot be reached.
    pub async fn has_timed_out(&self, prepared: &Prepared, age: Duration) -> Result<bool> {
        let Some(state) = self.describe_transaction(&prepared.transactional_id).await? else { return Ok(true) };
        Ok(match state.state.as_str() {
            "PrepareCommit" | "CompleteCommit" => false,
            // With two-phase commit, the broker reports no limit.
            "Ongoing" => {
                state.timeout_ms != i32::MAX
                    && u128::try_from(state.timeout_ms).is_ok_and(|limit| age.as_millis() >= limit)
            }
            _ => true,
        })
    }

    async fn end_with(&self, prepared: &Prepared, commit: bool, id_use: IdUse) -> Result<Outcome> {
        let id = &prepared.transactional_id;
        let mut retry = self.cluster.retry();
        let mut is_asked = false;
        let mut is_refused = false;
        loop {
            let known = match self.known(prepared, is_refused, id_use).await {
                Ok(known) => known,
                Err(error) => {
                    retry.after(error).await?;
                    continue;
                }
            };
            let ended = match known {
                PreparedStatus::Open => {
                    is_asked = true;
                    self.ask_end(prepared, commit).await
                }
                PreparedStatus::Ending => Err(Error::unavailable(format!("transaction '{id}' is being ended"))),
                PreparedStatus::Ended { committed } => return Ok(outcome(committed, commit, is_asked)),
                PreparedStatus::Nothing => match self.read_end(prepared).await {
                    Ok(Some(committed)) => return Ok(outcome(committed, commit, is_asked)),
                    Ok(None) => return Ok(if commit { Outcome::Forgotten } else { Outcome::Aborted }),
                    Err(error) => Err(error),
                },
            };
            match ended {
                // The decision is final, but the broker may still be writing the markers to the partitions.
                Ok(true) => return Ok(outcome(commit, commit, is_asked)),
                // The next iteration determines how the transaction ended.
                Ok(false) => {
                    is_refused = true;
                    retry.after(Error::unavailable(format!("transaction '{id}' was ended concurrently"))).await?;
                }
                Err(error) => retry.after(error).await?,
            }
        }
    }

    /// Sends EndTxn. Returns false if the transaction was no longer open.
    async fn ask_end(&self, prepared: &Prepared, commit: bool) -> Result<bool> {
        use ResponseError as E;
        let id = &prepared.transactional_id;
        let request = EndTxnRequest::default()
            .with_transactional_id(transactional(id))
            .with_producer_id(prepared.producer_id.into())
            .with_producer_epoch(prepared.epoch)
            .with_committed(commit);
        let to = self.cluster.coordinator(Coordinated::Transaction, id).await?;
        let (broker, mut connection) = self.cluster.connect(to).await?;
        let newest = if connection.epochs_grow() { OLDER_END + 1 } else { OLDER_END };
        let version = connection.version::<EndTxnRequest>((0, newest))?;
        let answer = connection.call(&request, version, self.config().patience.request, answers::code);
        let code = answer.await.inspect_err(|_| self.cluster.drop_idle(broker))?;
        self.cluster.give_back(broker, connection);
        match E::try_from_code(code) {
            Some(E::InvalidTxnState | E::InvalidProducerEpoch | E::ProducerFenced | E::InvalidProducerIdMapping) => {
                Ok(false)
            }
            _ => check(code, || format!("transaction '{id}' could not be ended")).map(|()| true),
        }
    }

    /// Asks the coordinator for the transaction's status. Brokers before Kafka 3.0 do not support this, so the
    /// transaction is assumed to be open until EndTxn is rejected.
    async fn known(&self, prepared: &Prepared, is_refused: bool, id_use: IdUse) -> Result<PreparedStatus> {
        let state = match self.describe_transaction(&prepared.transactional_id).await {
            Ok(Some(state)) => state,
            Ok(None) => return Ok(PreparedStatus::Nothing),
            Err(error) if error.code == Code::Unsupported => {
                return Ok(if is_refused { PreparedStatus::Nothing } else { PreparedStatus::Open });
            }
            Err(error) => return Err(error),
        };
        // The next epoch is ambiguous: it may result from ending this transaction or from beginning another. The log
        // decides, if possible.
        let is_next = state.producer_id == prepared.producer_id && state.epoch == prepared.epoch.wrapping_add(1);
        let is_same = state.producer_id == prepared.producer_id && state.epoch == prepared.epoch;
        let is_unique = id_use == IdUse::Once && state.producer_id == prepared.producer_id;
        let is_ours = is_same || is_unique || is_next && prepared.first.is_none();
        Ok(match state.state.as_str() {
            "Ongoing" if is_same => PreparedStatus::Open,
            "PrepareCommit" | "PrepareAbort" | "PrepareEpochFence" if is_ours || is_next => PreparedStatus::Ending,
            "CompleteCommit" if is_ours => PreparedStatus::Ended { committed: true },
            "CompleteAbort" if is_ours => PreparedStatus::Ended { committed: false },
            _ => PreparedStatus::Nothing,
        })
    }

    /// Asks the coordinator of a transactional id for its state. Returns `None` if the id is unknown or has expired.
    async fn describe_transaction(&self, id: &str) -> Result<Option<TransactionState>> {
        let to = self.cluster.coordinator(Coordinated::Transaction, id).await?;
        let state = self.states(to, &[id]).await?.into_iter().next();
        let state =
            state.ok_or_else(|| Error::unavailable(format!("the broker did not describe transaction '{id}'")))?;
        if is_unknown(&state) {
            self.check_coordinator(to, id).await?;
            return Ok(None);
        }
        check(state.code, || format!("transaction '{id}' could not be described"))?;
        Ok(Some(state))
    }

    /// Checks that no reachable broker reports a different coordinator for an id.
    ///
    /// A broker that is cut off from the controller still acts as the coordinator, but does not know ids created since
    /// then.
    async fn check_coordinator(&self, coordinator: To, id: &str) -> Result<()> {
        for broker in self.cluster.brokers().await?.into_iter().map(To::Broker) {
            let named = self.cluster.coordinator_according_to(broker, Coordinated::Transaction, id).await;
            if named.is_ok_and(|named| named != coordinator) {
                return Err(Error::unavailable(format!(
                    "the brokers disagree about the coordinator of transaction '{id}'"
                )));
            }
        }
        Ok(())
    }

    /// Determines from the log whether the transaction was committed. Returns `None` if its records are gone or reading
    /// is not authorized.
    async fn read_end(&self, prepared: &Prepared) -> Result<Option<bool>> {
        let Some((partition, first)) = &prepared.first else { return Ok(None) };
        let leaders = match self.cluster.by_leader(&[partition]).await {
            Err(error) if error.code == Code::NotFound => return Ok(None),
            leaders => leaders?,
        };
        let leader = leaders.keys().next().copied().unwrap_or(-1);
        let wanted = FetchPartition::default()
            .with_partition(partition.partition)
            .with_fetch_offset(*first)
            .with_partition_max_bytes(1);
        let request =
            FetchRequest::default().with_replica_id((-1).into()).with_max_bytes(1).with_isolation_level(1).with_topics(
                vec![FetchTopic::default().with_topic(topic_name(&partition.topic)).with_partitions(vec![wanted])],
            );
        let (code, topics) = self.cluster.ask(To::Broker(leader), (4, 12), &request, answers::fetched).await?;
        check(code, || "records could not be fetched".to_owned())?;
        let found = each(topics, |fetched| fetched.partition).next();
        let (_, found) = found.ok_or_else(|| Error::unavailable(format!("the broker's response omits {partition}")))?;
        match check(found.code, || format!("{partition} could not be read at offset {first}")) {
            Err(error) if error.code == Code::OffsetTruncated => return Ok(None),
            Err(_) if found.code == ResponseError::TopicAuthorizationFailed.code() => return Ok(None),
            Err(error) => {
                self.cluster.forget_leaders(&partition.topic);
                return Err(error);
            }
            Ok(()) => {}
        }
        if found.high_watermark <= *first {
            // The topic was re-created under the same name.
            return Ok(None);
        }
        if found.last_stable <= *first {
            return Err(Error::unavailable(format!(
                "the outcome of transaction '{}' is not known yet",
                prepared.transactional_id
            )));
        }
        Ok(Some(!found.aborted.contains(&(prepared.producer_id, *first))))
    }

    async fn states(&self, to: To, ids: &[&str]) -> Result<Vec<TransactionState>> {
        let ids = ids.iter().map(|id| transactional(id)).collect();
        let request = DescribeTransactionsRequest::default().with_transactional_ids(ids);
        self.cluster.ask(to, (0, 0), &request, |fields, _| answers::transaction_states(fields)).await
    }

    /// Aborts any open transaction with this id and fences its producer.
    ///
    /// # Errors
    /// `UNAVAILABLE` if no broker responds, or `INVALID_ARGUMENT` if `transaction.timeout.ms` exceeds the broker's
    /// limit.
    pub async fn fence(&self, transactional_id: &str) -> Result<()> {
        self.init_producer(Some(transactional_id)).await.map(drop)
    }

    /// Obtains a producer id and epoch. With a transactional id, this also aborts any transaction that is open under
    /// it.
    pub(crate) async fn init_producer(&self, transactional_id: Option<&str>) -> Result<Stamp> {
        let timeout = self.config().transaction_timeout.as_millis().try_into().unwrap_or(i32::MAX);
        let request = InitProducerIdRequest::default()
            .with_transactional_id(transactional_id.map(transactional))
            .with_transaction_timeout_ms(timeout)
            .with_producer_id((-1).into())
            .with_producer_epoch(-1);
        let mut retry = self.cluster.retry();
        loop {
            let asked = async {
                let to = match transactional_id {
                    Some(id) => self.cluster.coordinator(Coordinated::Transaction, id).await?,
                    None => To::Anybody,
                };
                let may_try = transactional_id.is_some() && self.config().two_phase_commit != Some(false);
                let two_phase = if may_try { self.init_two_phase(to, &request).await? } else { None };
                let (code, producer_id, epoch) = match two_phase {
                    Some(answer) => answer,
                    None => self.cluster.ask(to, (0, 5), &request, |fields, _| answers::producer(fields)).await?,
                };
                check(code, || match transactional_id {
                    Some(id) => format!("could not begin transaction '{id}'"),
                    None => "could not obtain a producer id from the broker".to_owned(),
                })?;
                Ok(Stamp { producer_id, epoch, is_transactional: transactional_id.is_some() })
            };
            match asked.await {
                Ok(stamp) => return Ok(stamp),
                Err(error) => retry.after(error).await?,
            }
        }
    }
}

/// Version 6 of `InitProducerId` has two more flags before its tagged fields, which `kafka-protocol` does not write yet.
const TWO_PHASE: i16 = 6;

impl Client {
    /// Initializes a producer with two-phase commit, so that its transactions stay open until explicitly ended
    /// (KIP-939). Returns `None` if the broker does not support or permit this, unless the configuration requires it.
    async fn init_two_phase(&self, to: To, request: &InitProducerIdRequest) -> Result<Option<(i16, i64, i16)>> {
        let is_demanded = self.config().two_phase_commit == Some(true);
        let (broker, mut connection) = self.cluster.connect(to).await?;
        let version = match connection.version::<InitProducerIdRequest>((TWO_PHASE, TWO_PHASE)) {
            Ok(version) => version,
            Err(error) if is_demanded => {
                let hint = "This broker does not support two-phase commit: remove transaction.two.phase.commit.enable.";
                return Err(error.with_hint(hint));
            }
            Err(_) => {
                self.cluster.give_back(broker, connection);
                return Ok(None);
            }
        };
        let body = |frame: &mut BytesMut| {
            request.encode(frame, version - 1).map_err(io::Error::other)?;
            // Insert the flags `Enable2Pc = 1` and `KeepPreparedTxn = 0` before the tagged field count, which is 0.
            frame.extend_from_slice(&[0, 0]);
            let flag = frame.len() - 3;
            frame[flag] = 1;
            Ok(())
        };
        let patience = self.config().patience.request;
        let answer = connection.call_with::<InitProducerIdRequest, _>(version, patience, body, answers::producer);
        let answer = answer.await.inspect_err(|_| self.cluster.drop_idle(broker))?;
        self.cluster.give_back(broker, connection);
        // The broker returns this error if two-phase commit is disabled or its ACLs do not grant it.
        let is_refused =
            ResponseError::try_from_code(answer.0) == Some(ResponseError::TransactionalIdAuthorizationFailed);
        Ok((is_demanded || !is_refused).then_some(answer))
    }
}

pub(crate) fn transactional(id: &str) -> TransactionalId {
    TransactionalId(StrBytes::from_string(id.to_owned()))
}

/// Derives the outcome from whether the transaction committed, whether a commit was requested, and whether this call
/// sent EndTxn.
fn outcome(is_committed: bool, commit: bool, is_asked: bool) -> Outcome {
    match (is_committed, commit) {
        (true, true) if is_asked => Outcome::Committed,
        (true, _) => Outcome::WasCommitted,
        (false, true) => Outcome::Lost,
        (false, false) => Outcome::Aborted,
    }
}

fn is_unknown(state: &TransactionState) -> bool {
    state.code == ResponseError::TransactionalIdNotFound.code()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prepared_transactions_are_stored_and_read_again() {
        let topics = BTreeMap::from([("clicks".to_owned(), TopicId::new([1; 16]).unwrap())]);
        let mut prepared =
            Prepared { transactional_id: "a\"b".to_owned(), producer_id: i64::MAX, epoch: -1, first: None, topics };
        for first in [None, Some((TopicPartition::new("clicks", 7), 1 << 40))] {
            prepared.first = first;
            assert_eq!(Prepared::from_bytes(&prepared.to_bytes()).unwrap(), prepared);
        }
        // The format that the first release wrote.
        let stored = br#"{"epoch":2,"first":["t",1,5],"id":"x","producer":3}"#;
        assert_eq!(Prepared::from_bytes(stored).unwrap().first, Some((TopicPartition::new("t", 1), 5)));
        for broken in ["", "{}", r#"{"id":"x","producer":3,"epoch":70000}"#] {
            assert_eq!(Prepared::from_bytes(broken.as_bytes()).unwrap_err().code, Code::Corrupt);
        }
    }
}
