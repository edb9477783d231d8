//! The materialized tables that a deployment will leave, against which its later scripts are planned in advance.

use std::collections::BTreeMap;

use weir_coordination::metadata::State;
use weir_types::graph::JobGraph;
use weir_types::materialized::MaterializedTable;

/// The materialized tables that some jobs will have, by the name of the job.
#[derive(Clone, Default)]
pub(super) struct AssumedTables(BTreeMap<String, Vec<MaterializedTable>>);

impl AssumedTables {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Notes that a job will have the tables of `graph`, or none.
    pub(super) fn assume(&mut self, job: String, graph: Option<&JobGraph>) {
        self.0.insert(job, graph.into_iter().flat_map(MaterializedTable::all).collect());
    }

    /// Returns the tables that a namespace will have. A table may have moved from a job that keeps running.
    pub(super) fn applied_to(&self, state: &State, namespace: &str) -> Vec<MaterializedTable> {
        let assumed = || self.0.values().flatten();
        let jobs = state.table_jobs().filter(|job| job.namespace == namespace && !self.0.contains_key(&job.name));
        let existing = jobs.flat_map(|job| MaterializedTable::all(&job.graph));
        existing.filter(|table| assumed().all(|other| other.name != table.name)).chain(assumed().cloned()).collect()
    }
}
