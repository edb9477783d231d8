//! The materialized tables that a deployment will leave, against which its later scripts are planned in advance.

use std::collections::BTreeMap;

use weir_coordination::metadata::State;
use weir_types::materialized::MaterializedTable;

use super::Planner;

/// The materialized tables that some jobs will have, by the name of the job.
#[derive(Clone, Default)]
pub(super) struct AssumedTables(BTreeMap<String, Vec<MaterializedTable>>);

impl AssumedTables {
    /// Returns the tables that a namespace will have. A table may have moved from a job that keeps running.
    pub(super) fn applied_to(&self, state: &State, namespace: &str) -> Vec<MaterializedTable> {
        let assumed = || self.0.values().flatten();
        let jobs = state.table_jobs().filter(|job| job.namespace == namespace && !self.0.contains_key(&job.name));
        let existing = jobs.flat_map(|job| MaterializedTable::all(&job.graph));
        existing.filter(|table| assumed().all(|other| other.name != table.name)).chain(assumed().cloned()).collect()
    }
}

impl Planner {
    /// Lets later plans see `tables` instead of the materialized tables that the job with this name has now.
    pub(crate) fn assume_tables(&mut self, job_name: String, tables: Vec<MaterializedTable>) {
        self.assumed_tables.0.insert(job_name, tables);
    }
}
