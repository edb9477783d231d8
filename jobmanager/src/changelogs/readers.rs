//! Protects the jobs that read a materialized table from updates of that table.

use weir_coordination::metadata::{JobRecord, State};
use weir_types::graph::{JobGraph, OperatorSpec};
use weir_types::materialized::{MaterializedTable, TableChangelog};
use weir_types::{Code, Error, Result};

/// Rejects a new version `graph` of `job` that a running lookup join cannot follow, because it would join with old rows.
///
/// # Errors
/// `FAILED_PRECONDITION` in that case.
pub(crate) fn check_lookup_joins(state: &State, job: &JobRecord, graph: &JobGraph) -> Result<()> {
    let tables = MaterializedTable::all(graph);
    let is_stalled = |changelog: &TableChangelog| {
        MaterializedTable::names(&job.graph).any(|name| name == changelog.table)
            && !tables.iter().any(|table| table.name == changelog.table && changelog.columns_in(table).is_some())
    };
    for reader in state.jobs.values().filter(|reader| reader.namespace == job.namespace && !reader.state.is_terminal())
    {
        let mut lookups = reader.graph.operators.iter().filter_map(|operator| match &operator.spec {
            OperatorSpec::LookupJoin(join) => TableChangelog::of(&join.table),
            _ => None,
        });
        if let Some(TableChangelog { table, .. }) = lookups.find(is_stalled) {
            let JobRecord { id, name, .. } = reader;
            let message = format!(
                "job {id} ({name}) looks up rows in table {table}, and cannot follow this change of its columns"
            );
            return Err(Error::new(Code::FailedPrecondition, message).with_hint(format!(
                "Save the output of `weir job script {id}`, run `weir suspend {id}`, change the table, and run \
                     `weir resume {id} SCRIPT --from-now`."
            )));
        }
    }
    Ok(())
}
