//! Runs `weir cutover`. It changes no metadata, so it does not involve the leader's state machine.

use weir_access::Caller;
use weir_connector_control::replication::{CutoverStep, cut_over};
use weir_connector_kinds::replication::{Replication, endpoints};
use weir_proto::pb::client::v1 as pb;
use weir_raft_log::Node;
use weir_types::{Code, Error, Result};

use crate::cluster::metadata::Machine;

pub(super) async fn run(node: &Node<Machine>, caller: &Caller, request: pb::CutOverRequest) -> Result<pb::Cutover> {
    let (id, graph) = node.read(|Machine(state)| {
        let job = state.find_job(&request.job, request.namespace.as_deref())?;
        // The statements use the job's logins.
        caller.check_own(&format!("job {}", job.id), Some(&job.owner))?;
        Ok::<_, Error>((job.id.to_string(), job.graph.clone()))
    })?;
    let plan = Replication::of(&graph).ok_or_else(|| {
        Error::new(Code::FailedPrecondition, format!("job {id} does not replicate a database"))
            .with_hint("A cutover needs a job of REPLICATE DATABASE.")
    })?;
    let step = |CutoverStep { object, statements, error, warnings }| {
        let outcome = match &error {
            Some(error) if error.code == Code::Unsupported && statements.is_empty() => "skipped",
            Some(_) => "failed",
            None if request.plan_only => "planned",
            None => "copied",
        };
        pb::CutoverStep {
            object,
            outcome: outcome.to_owned(),
            statements,
            warnings,
            error: error.as_ref().map(Into::into),
        }
    };
    let steps = Box::pin(cut_over(endpoints(&graph)?, &plan, request.plan_only)).await?;
    Ok(pb::Cutover { job_id: id, steps: steps.into_iter().map(step).collect() })
}
