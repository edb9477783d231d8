//! Tells `SHOW MATERIALIZED TABLES` which tables have failed rows, are stale or are being built.
//!
//! The query server is asked, so that the list agrees with what a read of each table would report.

use std::collections::BTreeMap;
use std::time::Duration;

use weir_access::CallContext;
use weir_proto::pb::serving::v1::{ConditionsRequest, TableCondition};

use super::statements::Statements;
use crate::cluster::metadata::Machine;

/// How long the list waits for the query server. It is more useful without the conditions than not at all.
const TIMEOUT: Duration = Duration::from_secs(3);

impl Statements {
    /// Describes the condition of each table that the caller may read, unless it is simply current.
    pub(super) async fn table_conditions(&self, context: &CallContext, namespace: &str) -> BTreeMap<String, String> {
        if !self.node.read(|Machine(state)| state.table_jobs().any(|job| job.namespace == namespace)) {
            return BTreeMap::new();
        }
        let request = ConditionsRequest { namespace: namespace.to_owned(), grants: context.caller.rights.grants() };
        let Ok(Ok(conditions)) = tokio::time::timeout(TIMEOUT, self.query_server.conditions(request)).await else {
            return BTreeMap::new();
        };
        let describe = |(name, TableCondition { error, staleness, progress }): (String, TableCondition)| {
            let subject = format!("materialized table {name} ");
            let progress = progress.map(|progress| format!("is being built: {progress}"));
            let text = error.map(|error| error.message).or(progress).or(staleness)?;
            Some((name, text.strip_prefix(&subject).unwrap_or(&text).to_owned()))
        };
        conditions.tables.into_iter().filter_map(describe).collect()
    }
}
