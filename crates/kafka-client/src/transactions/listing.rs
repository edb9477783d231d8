//! Lists the open transactions of a cluster.
//!
//! `ListTransactions` returns the transactions of those partitions of `__transaction_state` that a broker coordinates at that moment.
//! While a partition moves, neither broker lists it and neither reports an error. A listing is therefore accepted only if each
//! partition had a coordinator both before and after it. The client finds that out by describing one unused id for each partition.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ListTransactionsRequest;
use kafka_protocol::protocol::StrBytes;
use weir_types::{Error, Result};

use super::{Prepared, is_unknown};
use crate::answers::{self, TransactionState};
use crate::client::Client;
use crate::cluster::{Coordinated, To};
use crate::failure::check;
use crate::topic::TopicPartition;

/// The topic in which coordinators store the states of transactions.
const STATE_TOPIC: &str = "__transaction_state";

/// The number of probes if the client may not describe [`STATE_TOPIC`]. The topic has 50 partitions by default.
const PROBES_DEFAULT: usize = 256;

/// The stage of a listed transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Its producer has registered the id, and the coordinator knows of no record yet.
    Initialized,
    /// It has records, and is neither committed nor aborted.
    Open,
    /// It is being committed.
    Committing,
    /// It is being aborted.
    Aborting,
    /// It was aborted, and its id has not been used since. If it should have been committed, its records are lost.
    /// [`Client::fence`] clears this state.
    Aborted,
}

/// A transaction found by listing transactional ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The handle for committing or aborting the transaction.
    pub prepared: Prepared,
    /// The transaction's current stage.
    pub stage: Stage,
    /// The start time in milliseconds since the epoch.
    pub started_ms: i64,
    /// The timeout after which the broker aborts the transaction.
    pub timeout_ms: i32,
    /// The partitions in which the transaction blocks `read_committed` consumers.
    pub partitions: Vec<TopicPartition>,
}

impl Client {
    /// Returns the transactions whose ids begin with `prefix` and that are open, ending or aborted, in the order of their ids.
    ///
    /// # Errors
    /// `UNAVAILABLE` if a coordinator cannot be asked. `UNSUPPORTED` before Kafka 3.0.
    pub async fn open_transactions(&self, prefix: &str) -> Result<Vec<OpenTransaction>> {
        let mut found = self.unsettled_transactions(prefix).await?;
        found.retain(|transaction| transaction.stage != Stage::Initialized);
        Ok(found)
    }

    /// Like [`Client::open_transactions`], but includes ids that are registered and were never used or fenced. A delayed request of
    /// their producer could still open a transaction.
    ///
    /// # Errors
    /// As for [`Client::open_transactions`].
    pub async fn unsettled_transactions(&self, prefix: &str) -> Result<Vec<OpenTransaction>> {
        let mut retry = self.cluster.retry();
        loop {
            match self.list_once(prefix).await {
                Ok(found) => return Ok(found),
                Err(error) => retry.after(error).await?,
            }
        }
    }

    /// Returns whether a coordinator remembers a transactional id that begins with `prefix`, in any state.
    ///
    /// # Errors
    /// As for [`Client::open_transactions`]. The request is not retried.
    pub async fn knows_transactions(&self, prefix: &str) -> Result<bool> {
        for broker in self.cluster.brokers().await? {
            if !self.ids_at(To::Broker(broker), prefix, &[]).await?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the transactional ids with a prefix that a broker coordinates. An empty list of `states` matches all.
    async fn ids_at(&self, to: To, prefix: &str, states: &[&'static str]) -> Result<Vec<String>> {
        let filters = states.iter().copied().map(StrBytes::from_static_str).collect();
        let request = ListTransactionsRequest::default().with_state_filters(filters);
        let (code, listed) = self.cluster.ask(to, (0, 1), &request, |fields, _| answers::transactions(fields)).await?;
        check(code, || "transactions could not be listed".to_owned())?;
        Ok(listed.into_iter().map(|(id, _)| id).filter(|id| id.starts_with(prefix)).collect())
    }

    async fn list_once(&self, prefix: &str) -> Result<Vec<OpenTransaction>> {
        // A deposed coordinator still answers the probes, and may not know the broker that has replaced it.
        self.try_avoid_fenced_brokers().await?;
        let topic = self.cluster.refresh(Some(&[STATE_TOPIC]), false).await?.into_iter().next();
        let is_missing =
            topic.as_ref().is_some_and(|topic| topic.code == ResponseError::UnknownTopicOrPartition.code());
        let partitions = topic.map_or(0, |topic| topic.partitions.len());
        let probes = match partitions {
            // The topic is created for the first transaction, so there has not been one yet.
            0 if is_missing => Vec::new(),
            0 => probe_ids(prefix, PROBES_DEFAULT),
            count => probe_ids(prefix, count),
        };
        if partitions == 0 && !is_missing {
            // The topic may not exist yet. Looking up a coordinator creates it.
            self.cluster.coordinator(Coordinated::Transaction, prefix).await?;
        }
        let probes: Vec<&str> = probes.iter().map(String::as_str).collect();
        let mut covered = BTreeSet::new();
        let mut found = BTreeMap::new();
        for broker in self.cluster.brokers().await? {
            let to = To::Broker(broker);
            let before = self.coordinated_probes(to, &probes).await?;
            for transaction in self.list_at(to, prefix).await? {
                found.insert(transaction.prepared.transactional_id.clone(), transaction);
            }
            covered.extend(before.intersection(&self.coordinated_probes(to, &probes).await?).cloned());
        }
        if covered.len() < probes.len() {
            return Err(Error::unavailable(format!("a partition of {STATE_TOPIC} has no coordinator at the moment")));
        }
        Ok(found.into_values().collect())
    }

    /// Returns those of the probe ids that a broker coordinates.
    async fn coordinated_probes(&self, to: To, probes: &[&str]) -> Result<BTreeSet<String>> {
        let mut coordinated = BTreeSet::new();
        for state in self.states(to, probes).await? {
            if is_unknown(&state) {
                coordinated.insert(state.id);
            } else if state.code != ResponseError::NotCoordinator.code() {
                check(state.code, || "transactions could not be listed".to_owned())?;
            }
        }
        Ok(coordinated)
    }

    async fn list_at(&self, to: To, prefix: &str) -> Result<Vec<OpenTransaction>> {
        let states = ["Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence", "CompleteAbort"];
        let listed = self.ids_at(to, prefix, &states).await?;
        let ids: Vec<&str> = listed.iter().map(String::as_str).collect();
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let mut found = Vec::new();
        for state in self.states(to, &ids).await?.into_iter().filter(|state| !is_unknown(state)) {
            check(state.code, || format!("transaction '{}' could not be described", state.id))?;
            found.extend(open(state));
        }
        Ok(found)
    }
}

/// Returns `count` ids whose Java hash codes are consecutive, so that they fall into `count` different partitions.
///
/// They begin with `prefix`, because access control lists usually grant transactional ids by their prefix.
fn probe_ids(prefix: &str, count: usize) -> Vec<String> {
    // `String.hashCode` reads the characters as the digits of a number in base 31.
    let digit = |value: usize| char::from(b'A' + (value % 31) as u8);
    (0..count).map(|n| format!("{prefix}probe-{}{}{}", digit(n / 961), digit(n / 31), digit(n))).collect()
}

fn open(state: TransactionState) -> Option<OpenTransaction> {
    let stage = match state.state.as_str() {
        // Fencing also leaves an id empty, but with a higher epoch.
        "Empty" if state.epoch == 0 => Stage::Initialized,
        "Ongoing" => Stage::Open,
        "PrepareCommit" => Stage::Committing,
        "PrepareAbort" | "PrepareEpochFence" => Stage::Aborting,
        "CompleteAbort" => Stage::Aborted,
        _ => return None,
    };
    let partitions = state.topics.into_iter().flat_map(|(topic, partitions)| {
        let topic: std::sync::Arc<str> = topic.into();
        partitions.into_iter().map(move |partition| TopicPartition { topic: std::sync::Arc::clone(&topic), partition })
    });
    Some(OpenTransaction {
        stage,
        started_ms: state.started_ms,
        timeout_ms: state.timeout_ms,
        partitions: partitions.collect(),
        prepared: Prepared {
            transactional_id: state.id,
            producer_id: state.producer_id,
            epoch: state.epoch,
            first: None,
            topics: BTreeMap::new(),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_is_one_probe_for_each_partition() {
        let hash = |id: &String| id.bytes().fold(0_i32, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
        for count in [1, 4, 50, 1000] {
            let partitions: BTreeSet<_> =
                probe_ids("weir-j.u.", count).iter().map(|id| hash(id).unsigned_abs() as usize % count).collect();
            assert_eq!(partitions.len(), count);
        }
    }
}
