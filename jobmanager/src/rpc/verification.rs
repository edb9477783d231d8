//! Plans the queries of `weir resync --check`.

use weir_access::Caller;
use weir_connector_control::jdbc::parking;
use weir_connector_kinds::replication::Replication;
use weir_coordination::update::{checked_targets, target_query};
use weir_proto::pb::client::v1 as pb;
use weir_raft_log::Node;
use weir_sql::Planned;
use weir_types::Result;
use weir_types::graph::OperatorSpec;

use crate::cluster::metadata::Machine;

/// The statement whose plan is the frame of such a query.
pub(super) const FRAME: &str = "SELECT 'weir resync --check'";

/// Replaces the job in the plan of [`FRAME`] with a query of a target, or with the list of the targets.
pub(super) fn plan_target_query(
    node: &Node<Machine>,
    caller: &Caller,
    query: &pb::TargetQuery,
    submission: &pb::SubmitRequest,
    mut planned: Planned,
) -> Result<Planned> {
    let namespace = weir_types::quota::or_default(submission.namespace.clone());
    let graph = node.read(|machine| {
        let job = machine.0.find_job(&query.job, Some(&namespace))?;
        // The query uses the job's logins.
        caller.check_own(&format!("job {}", job.id), Some(&job.owner))?;
        if weir_types::quota::or_default(job.namespace.clone()) != namespace {
            return Err(weir_types::Error::invalid(format!("job {} is in another namespace", job.id))
                .with_hint("Name it with --namespace."));
        }
        Ok(job.graph.clone())
    })?;
    planned.graph = None;
    if query.table.is_empty() {
        planned.shown_rows = checked_targets(&graph).iter().map(|target| serde_json::json!(target)).collect();
    } else {
        let client = weir_connector_kinds::to_client(&submission.client);
        let mut graph = target_query(&graph, &query.table, query.is_stored, client)?;
        if Replication::is_in(&graph) {
            // The digest of a cutover has no keys, so the counts of a table without a key must retract their old values.
            for operator in &mut graph.operators {
                match &mut operator.spec {
                    OperatorSpec::GroupAggregate(counts) => counts.update_before = true,
                    // The check reads a target as its users see it, without its parked changes.
                    OperatorSpec::Source(scan) => parking::disable(&mut scan.connector),
                    _ => {}
                }
            }
        }
        Replication::remove_from(&mut graph.options);
        planned.graph = Some(graph);
    }
    Ok(planned)
}
