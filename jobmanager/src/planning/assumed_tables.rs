//! The materialized tables that a deployment will leave, against which its later scripts are planned in advance.

use std::collections::BTreeMap;

use weir_coordination::metadata::State;
use weir_proto::pb::client::v1 as pb;
use weir_types::Result;
use weir_types::materialized::MaterializedTable;

use super::Planner;
use crate::access::AccessScope;

/// The materialized tables that some jobs will have, by the name of the job.
#[derive(Clone, Default)]
pub(super) struct AssumedTables(BTreeMap<String, Vec<MaterializedTable>>);

impl AssumedTables {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the tables that a namespace will have. A table may have moved from a job that keeps running.
    pub(super) fn applied_to(&self, state: &State, namespace: &str) -> Vec<MaterializedTable> {
        let assumed = || self.0.values().flatten();
        let jobs = state.table_jobs().filter(|job| job.namespace == namespace && !self.0.contains_key(&job.name));
        let existing = jobs.flat_map(|job| MaterializedTable::all(&job.graph));
        existing.filter(|table| assumed().all(|other| other.name != table.name)).chain(assumed().cloned()).collect()
    }
}

impl Planner {
    /// Returns a planner that sees the materialized tables of `scripts` instead of those that their jobs have now. The
    /// scripts are planned with the caller's rights.
    pub(crate) async fn after(
        &self,
        scripts: &[pb::EarlierScript],
        owner: &str,
        namespace: &str,
        reach: &AccessScope,
    ) -> Result<Self> {
        let mut planner = self.clone();
        for pb::EarlierScript { name, sql, options } in scripts.iter().cloned() {
            let earlier = pb::SubmitRequest {
                name: Some(name.clone()),
                sql,
                options,
                owner: owner.to_owned(),
                namespace: namespace.to_owned(),
                ..Default::default()
            };
            let graph =
                if earlier.sql.is_empty() { None } else { Box::pin(planner.plan(&earlier, reach)).await?.graph };
            planner.assumed_tables.0.insert(name, graph.iter().flat_map(MaterializedTable::all).collect());
        }
        Ok(planner)
    }
}
