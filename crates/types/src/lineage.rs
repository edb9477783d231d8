//! The lineage of operator state: the columns and conditions that an operator's input derives from.
//!
//! A uid does not cover these, so two queries can have the same uids and state schemas and still store different data.
//! The planner records the lineage, snapshots store it, and a restore compares it with that of the new job.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::OperatorUid;

/// The lineage of the stateful operators of a job, by uid.
pub type JobLineage = BTreeMap<OperatorUid, StateLineage>;

/// The lineage of one operator's state. Its fingerprints do not depend on aliases, views or subqueries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateLineage {
    /// The fingerprints of the stored columns that are identified by position. See [`positional_column_id`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<String>,
    /// The conditions that rows pass after the previous stateful operator or source: their SQL, by fingerprint.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub filters: BTreeMap<String, String>,
}

/// Returns the state column id of a stored row's column, given its position among the columns that are not keys.
pub fn positional_column_id(position: usize) -> String {
    format!("value{position}")
}
