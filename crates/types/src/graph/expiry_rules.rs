//! The planner's instructions to the operators of a job in which state expires. They do not affect the layout of state.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{JobGraph, Operator, ScalarExpr};
use crate::ids::OperatorUid;
use crate::{Error, Result};

/// How an operator frees its state, and how it keeps keys unique although it or an earlier operator forgets rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiryRules {
    /// The rules of each input.
    pub inputs: [InputRules; 2],
    /// Whether the TTL applies to the versions of a temporal join. It does not in the jobs of earlier releases.
    pub expires_versions: bool,
    /// Set if the watermark frees keys.
    pub key_bound: Option<KeyBound>,
    /// Whether the operator has no TTL, but continues state from which one has removed rows.
    #[serde(default)]
    pub had_ttl: bool,
}

/// The part of [`ExpiryRules`] that concerns one input.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputRules {
    /// The columns by which a change replaces or deletes a stored row. The changes of each such key arrive in order.
    pub row_key: Option<Vec<usize>>,
    /// Whether a delete is passed on even if the state that it needs has expired. Its other columns are then arbitrary, so
    /// all consumers must delete by key.
    pub forwards_deletes: bool,
    /// The columns outside the row key by which consumers find a result. If deletes are forwarded, so is the retraction of an
    /// update that changes one of them.
    #[serde(default)]
    pub consumer_keys: Vec<usize>,
}

/// A key column that never decreases with event time, so that the watermark shows which keys get no more rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyBound {
    /// The index of the column among the operator's keys.
    pub key: usize,
    /// The column as a function of event time, over [`TemporalFilterSpec::with_clock`](super::TemporalFilterSpec::with_clock)
    /// of an empty schema.
    pub of_time: ScalarExpr,
}

impl JobGraph {
    /// Returns the rules of an operator, if it has any.
    pub fn expiry_rules(&self, operator: &Operator) -> Option<&ExpiryRules> {
        self.options.expiry_rules.get(operator.uid.as_ref()?)
    }

    /// Returns the TTL of the versions of a temporal join.
    pub fn version_ttl_ms(&self, operator: &Operator) -> Option<u64> {
        let [_, ttl_ms] = self.options.join_ttls_ms(operator.uid.as_ref()?);
        ttl_ms.filter(|_| self.expiry_rules(operator).is_some_and(|rules| rules.expires_versions))
    }

    /// Returns the shortest TTL of any state of an operator.
    pub fn shortest_ttl_ms(&self, operator: &Operator) -> Option<u64> {
        self.input_ttls_ms(operator).into_iter().flatten().chain(self.version_ttl_ms(operator)).min()
    }

    /// Returns the operators whose state may lack rows because of a present or a former TTL.
    pub fn expired_operators(&self) -> BTreeSet<OperatorUid> {
        let has_expired = |operator: &&Operator| {
            self.shortest_ttl_ms(operator).is_some() || self.expiry_rules(operator).is_some_and(|rules| rules.had_ttl)
        };
        self.operators.iter().filter(has_expired).filter_map(|operator| operator.uid.clone()).collect()
    }

    /// Returns whether this plan knows of the expired rows in all of its operators among `expired`.
    pub fn allows_for_expired(&self, expired: &BTreeSet<OperatorUid>) -> bool {
        let known = self.expired_operators();
        let mut uids = self.operators.iter().filter_map(|operator| operator.uid.as_ref());
        uids.all(|uid| known.contains(uid) || !expired.contains(uid))
    }

    /// Returns the key column by which the watermark frees an operator's state, if there is one.
    pub fn key_bound(&self, operator: &Operator) -> Option<&KeyBound> {
        self.expiry_rules(operator)?.key_bound.as_ref()
    }
}

impl InputRules {
    /// Checks the rules against an input with `width` columns.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if a column does not exist.
    pub fn validate(&self, width: usize) -> Result<()> {
        match self.row_key.iter().flatten().chain(&self.consumer_keys).find(|column| **column >= width) {
            Some(column) => Err(Error::invalid(format!("key column {column} does not exist"))),
            None => Ok(()),
        }
    }
}
