//! Runs `weir cutover`. It changes no metadata, so it does not involve the leader's state machine.

use arrow::ipc::reader::StreamReader;
use futures::StreamExt;
use weir_access::CallContext;
use weir_connector_control::replication::{
    CutoverOptions, CutoverStep, check_plan_is_current, cut_over, incomplete_targets,
};
use weir_connector_kinds::replication::{ExistingRows, Replication, endpoints};
use weir_coordination::update::checked_targets;
use weir_inspect::row_hashes::RowHashes;
use weir_proto::from_status;
use weir_proto::pb::client::v1 as pb;
use weir_proto::pb::client::v1::execute_reply::Event;
use weir_types::graph::JobGraph;
use weir_types::{Code, Error, Result};

use super::statements::Statements;
use crate::cluster::metadata::Machine;

/// The codes of the changes that retract a row.
const RETRACTIONS: [u8; 2] = [1, 3];

pub(super) async fn run(
    statements: &Statements,
    call_context: &CallContext,
    request: pb::CutOverRequest,
) -> Result<pb::Cutover> {
    let (id, namespace, graph) = statements.node.read(|Machine(state)| {
        let job = state.find_job(&request.job, request.namespace.as_deref())?;
        // The statements use the job's logins.
        call_context.caller.check_own(&format!("job {}", job.id), Some(&job.owner))?;
        Ok::<_, Error>((job.id.to_string(), job.namespace.clone(), job.graph.clone()))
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
    let (source, target) = endpoints(&graph)?;
    if !request.plan_only {
        Box::pin(check_plan_is_current(source, &plan)).await?;
        if !request.skip_comparison {
            Comparison { statements, call_context, job: &id, namespace: &namespace }.check(&graph, &plan).await?;
        }
    }
    let options = CutoverOptions { is_plan_only: request.plan_only, allows_differences: request.allow_differences };
    let steps = Box::pin(cut_over((source, target), &plan, options)).await?;
    Ok(pb::Cutover { job_id: id, steps: steps.into_iter().map(step).collect() })
}

/// A summary of rows that does not depend on their order. The source no longer changes, so it needs no memory per row.
#[derive(Default, PartialEq)]
struct Digest {
    rows: i64,
    sum_of_hashes: u64,
}

impl Digest {
    fn add(&mut self, rows: &pb::ResultRows) -> Result<()> {
        let malformed = |error| Error::internal(format!("could not decode the rows of a comparison: {error}"));
        for batch in StreamReader::try_new(rows.arrow.as_ref(), None).map_err(malformed)? {
            let batch = batch.map_err(malformed)?;
            let hashes = RowHashes::new(&batch)?;
            for row in 0..batch.num_rows() {
                let is_retraction = rows.changes.get(row).is_some_and(|change| RETRACTIONS.contains(change));
                let hash = hashes.hash(row);
                self.rows += if is_retraction { -1 } else { 1 };
                self.sum_of_hashes =
                    self.sum_of_hashes.wrapping_add(if is_retraction { hash.wrapping_neg() } else { hash });
            }
        }
        Ok(())
    }
}

/// Compares targets with their sources through the queries of `weir resync --check`.
struct Comparison<'a> {
    statements: &'a Statements,
    call_context: &'a CallContext,
    job: &'a str,
    namespace: &'a str,
}

impl Comparison<'_> {
    async fn check(&self, graph: &JobGraph, plan: &Replication) -> Result<()> {
        let mut differing = Vec::new();
        for target in checked_targets(graph) {
            let expected = self.digest(&target.table, false).await?;
            let stored = self.digest(&target.table, true).await?;
            if stored != expected {
                differing.extend(target.sources);
            }
        }
        if differing.is_empty() {
            return Ok(());
        }
        let error = incomplete_targets("these tables differ from their targets", &differing);
        if plan.existing_rows != ExistingRows::Keep {
            return Err(error);
        }
        // A digest cannot tell the rows of other sources from missing ones.
        Err(error.with_hint(
            "`weir resync JOB --check` lists the rows. If they are only those of other sources, repeat the command with \
             --skip-comparison.",
        ))
    }

    async fn digest(&self, table: &str, is_stored: bool) -> Result<Digest> {
        let request = pb::ExecuteRequest {
            namespace: self.namespace.to_owned(),
            target_query: Some(pb::TargetQuery { job: self.job.to_owned(), table: table.to_owned(), is_stored }),
            ..pb::ExecuteRequest::default()
        };
        let mut replies = Box::pin(self.statements.execute(self.call_context.clone(), request)).await?;
        let mut digest = Digest::default();
        while let Some(reply) = replies.next().await {
            match reply.map_err(|status| from_status(&status))?.event {
                Some(Event::Rows(rows)) => digest.add(&rows)?,
                Some(Event::Done(_)) => return Ok(digest),
                Some(Event::Job(_)) | None => {}
            }
        }
        Err(Error::unavailable(format!("the comparison of {table} was interrupted")))
    }
}
