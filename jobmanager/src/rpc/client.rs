//! The gRPC API for clients. A disconnect does not abort an operation, and the client can retrieve the result with the
//! same request id.

use std::pin::Pin;
use std::time::Duration;

use futures::Stream;
use prost::Message;
use tokio::sync::watch;
use tonic::{Request, Response, Status};
use weir_access::CallContext;
use weir_coordination::metadata::{slots_needed, written_sinks};
use weir_metadata_proto::writers::sinks_to_pb;
use weir_proto::pb::access::v1 as logins;
use weir_proto::pb::client::v1 as pb;
use weir_proto::pb::client::v1::client_server::Client;
use weir_service::Shutdown;
use weir_types::job::JobState;
use weir_types::quota::or_default;
use weir_types::{Code, Error, Result};

use super::statements::{Replies, Statements};
use super::{artifacts, ask, status, tokens};
use crate::access::{self, AccessScope, Authorizer, Made};
use crate::cluster::members;
use crate::disconnect::{self, Disconnect};
use crate::event::{Answer, Event, Request as Asked};
use crate::handle::LeaderHandle;
use crate::planning::{Planner, inputs_digest, versions};
use crate::tables::duplicates;

/// The period within which the changes of a watched job are coalesced into one update.
const COALESCE: Duration = Duration::from_millis(50);
/// The target size of one part of a streamed listing. A part ends after the entry that reaches this size.
const PART_BYTES: usize = 1 << 20;

/// The service that handles the requests of clients, whether they arrive over gRPC or HTTP.
pub(crate) struct Service {
    pub(super) authorizer: Authorizer,
    pub(super) leader: LeaderHandle,
    pub(super) planner: Planner,
    pub(super) members: members::Service,
    pub(super) statements: Statements,
    pub(super) shutdown: Shutdown,
}

impl Service {
    /// Authorises a request and forwards it to the leader.
    async fn ask<R: access::Request, T: Made>(
        &self,
        request: Request<R>,
        asked: impl FnOnce(R, Answer<T>) -> Asked + Send + 'static,
    ) -> Result<Response<T>, Status> {
        let (call_context, request) = visited(request)?;
        reply(self.authorizer.ask(&call_context, request, asked).await)
    }

    /// Authorises a request with a script, and forwards it to the leader with the caller's access scope.
    async fn ask_to_plan<T: Made>(
        &self,
        mut request: Request<pb::SubmitRequest>,
        asked: fn(Box<pb::SubmitRequest>, AccessScope, Disconnect, Answer<T>) -> Asked,
    ) -> Result<Response<T>, Status> {
        let authorizer = self.authorizer.clone();
        let call_context = CallContext::of(&request).map_err(status)?;
        Box::pin(self.statements.resolve_script_restore(&call_context, request.get_mut())).await.map_err(status)?;
        let (_connected, disconnect) = disconnect::signal();
        self.ask(request, move |request, answer| {
            let reach = authorizer.reach(&call_context, &request.namespace);
            asked(Box::new(request), reach, disconnect, answer)
        })
        .await
    }
}

/// Adds the alternative to the error of a stop that was blocked or over quota.
fn suggest_suspension(error: Error) -> Error {
    if !matches!(error.code, Code::Timeout | Code::QuotaExceeded | Code::ResourceExhausted) {
        return error;
    }
    let first = error.hint.as_deref().map(|hint| format!("{hint} ")).unwrap_or_default();
    error.with_hint(format!(
        "{first}`weir suspend` ends the job without a savepoint, and retains its latest checkpoint."
    ))
}

type Listing = Pin<Box<dyn Stream<Item = Result<pb::ListSnapshotsReply, Status>> + Send>>;
type Details = Pin<Box<dyn Stream<Item = Result<pb::JobDetail, Status>> + Send>>;

#[tonic::async_trait]
impl Client for Service {
    async fn cluster_status(
        &self,
        _request: Request<pb::ClusterStatusRequest>,
    ) -> Result<Response<pb::ClusterStatusReply>, Status> {
        reply(ask(&self.leader, |answer| Event::Request(Asked::Status(answer))).await)
    }

    async fn explain(&self, request: Request<pb::SubmitRequest>) -> Result<Response<pb::ExplainReply>, Status> {
        let (call_context, mut request) = visited(request)?;
        // A client may explain a script with the key of its submission.
        request.request_id.clear();
        let subject = self.authorizer.admit(&call_context, &mut request).await.map_err(status)?;
        let reach = self.authorizer.reach(&call_context, &request.namespace);
        let planned = async {
            let pb::SubmitRequest { earlier_scripts, owner, namespace, .. } = &request;
            self.planner.after(earlier_scripts, owner, namespace, &reach).await?.plan(&request, &reach).await
        };
        let planned = Box::pin(planned).await;
        let planned = self.authorizer.audit_denial(&call_context, &subject, planned).await.map_err(status)?;
        let new_streams = match &planned.graph {
            Some(graph) => self.planner.new_streams_view(graph).await,
            None => Default::default(),
        };
        let namespace = or_default(request.namespace.clone());
        let declarations = self.planner.node().read(|machine| inputs_digest::declarations(&machine.0, &namespace));
        let similar_jobs =
            |graph| self.planner.node().read(|machine| duplicates::similar_jobs(&machine.0, &namespace, graph));
        let similar_jobs = planned.graph.as_ref().map(similar_jobs).unwrap_or_default();
        let caller = &call_context.caller;
        let same_plans =
            |graph| self.planner.node().read(|machine| versions::with_plan(&machine.0, caller, &namespace, graph));
        let same_plans = planned.graph.as_ref().map(same_plans).unwrap_or_default().into_iter();
        let same_plans =
            same_plans.map(|(job, number)| pb::JobVersionRef { job_id: job.to_string(), number }).collect();
        let script = request.sql;
        let summarise = move || Ok((inputs_digest::digest(&script, &planned, declarations), planned));
        let (inputs_digest, planned) = self.planner.run(&request.owner, summarise).await.map_err(status)?;
        Ok(Response::new(pb::ExplainReply {
            new_streams,
            inputs_digest,
            tables_read: inputs_digest::tables_read(&planned),
            sinks: planned.graph.as_ref().map(written_sinks).map(sinks_to_pb).unwrap_or_default(),
            similar_jobs,
            same_plans,
            exclusive_inputs: planned.graph.as_ref().map(duplicates::exclusive_inputs).unwrap_or_default(),
            text: planned.shown + &planned.explain,
            json: planned.explain_json.to_string(),
            warnings: planned.warnings,
            jobs: planned.jobs as u32,
            slots: planned.graph.as_ref().map_or(0, |graph| slots_needed(graph, graph.options.parallelism)),
        }))
    }

    async fn list_writers(
        &self,
        request: Request<pb::ListWritersRequest>,
    ) -> Result<Response<pb::ListWritersReply>, Status> {
        self.ask(request, Asked::Writers).await
    }

    async fn forecast_quotas(
        &self,
        request: Request<pb::ForecastQuotasRequest>,
    ) -> Result<Response<pb::ForecastQuotasReply>, Status> {
        let (call_context, mut request) = visited(request)?;
        self.authorizer.admit(&call_context, &mut request).await.map_err(status)?;
        self.leader.events().await.map_err(status)?;
        let owner = request.owner.clone();
        let forecast = super::forecast::prepare(&self.planner, &call_context.caller, request).await;
        self.planner.run(&owner, forecast.map_err(status)?).await.map_err(status)?;
        Ok(Response::new(pb::ForecastQuotasReply {}))
    }

    async fn submit(&self, request: Request<pb::SubmitRequest>) -> Result<Response<pb::SubmitReply>, Status> {
        self.ask_to_plan(request, Asked::Submit).await
    }

    type ExecuteStream = Replies;

    async fn execute(&self, request: Request<pb::ExecuteRequest>) -> Result<Response<Replies>, Status> {
        let (call_context, request) = visited(request)?;
        let replies = self.statements.execute(call_context, request).await.map_err(status)?;
        let shutdown = self.shutdown.clone();
        let replies = futures::StreamExt::take_until(replies, async move { shutdown.requested().await });
        Ok(Response::new(Box::pin(replies)))
    }

    type OpenTablesStream = Pin<Box<dyn Stream<Item = Result<pb::OpenTablesReply, Status>> + Send>>;

    async fn open_tables(
        &self,
        request: Request<pb::OpenTablesRequest>,
    ) -> Result<Response<Self::OpenTablesStream>, Status> {
        let (call_context, mut request) = visited(request)?;
        self.authorizer.admit(&call_context, &mut request).await.map_err(status)?;
        // Only the leader is certain to have applied every entry that any reader has seen.
        self.leader.events().await.map_err(status)?;
        let log_index = *self.planner.node().applied().borrow();
        let reply = futures::stream::iter([Ok(pb::OpenTablesReply {
            log_index,
            user: call_context.caller.user.clone(),
            grants: call_context.caller.rights.grants(),
            has_users: self.authorizer.has_users().map_err(status)?,
        })]);
        let replies = futures::StreamExt::chain(reply, futures::stream::pending());
        let shutdown = self.shutdown.clone();
        Ok(Response::new(Box::pin(futures::StreamExt::take_until(replies, async move { shutdown.requested().await }))))
    }

    async fn list_refreshes(
        &self,
        _request: Request<pb::ListRefreshesRequest>,
    ) -> Result<Response<pb::ListRefreshesReply>, Status> {
        reply(ask(&self.leader, |answer| Event::Request(Asked::Refreshes(answer))).await)
    }

    type WriteTableStream = super::writes::WriteReplies;

    async fn write_table(
        &self,
        request: Request<tonic::Streaming<pb::WriteTableRequest>>,
    ) -> Result<Response<Self::WriteTableStream>, Status> {
        let (call_context, requests) = visited(request)?;
        reply(Box::pin(self.statements.write_table(call_context, requests)).await)
    }

    async fn plan_restore(
        &self,
        request: Request<pb::SubmitRequest>,
    ) -> Result<Response<pb::PlanRestoreReply>, Status> {
        self.ask_to_plan(request, Asked::PlanRestore).await
    }

    async fn upload_artifact(
        &self,
        request: Request<pb::UploadArtifactRequest>,
    ) -> Result<Response<pb::UploadArtifactReply>, Status> {
        let (call_context, request) = visited(request)?;
        let upload = |request: pb::UploadArtifactRequest| {
            let scope = self.authorizer.reach(&call_context, &request.namespace);
            artifacts::upload(self.leader.clone(), self.planner.artifacts(), scope, request)
        };
        reply(self.authorizer.pass(&call_context, request, upload).await)
    }

    async fn list_jobs(&self, request: Request<pb::ListJobsRequest>) -> Result<Response<pb::ListJobsReply>, Status> {
        let (call_context, request) = visited(request)?;
        reply(self.authorizer.jobs(&call_context, request).await)
    }

    async fn describe_job(&self, request: Request<pb::JobRequest>) -> Result<Response<pb::JobDetail>, Status> {
        self.ask(request, Asked::Job).await
    }

    type WatchJobStream = Details;

    async fn watch_job(&self, request: Request<pb::JobRequest>) -> Result<Response<Details>, Status> {
        let call_context = CallContext::of(&request).map_err(status)?;
        let (job, changes) = self.ask(request, Asked::Watch).await?.into_inner();
        let watched = Watched {
            authorizer: self.authorizer.clone(),
            call_context,
            job: job.to_string(),
            changes,
            shown: false,
            ended: false,
        };
        let details = futures::stream::unfold(watched, Watched::next);
        let shutdown = self.shutdown.clone();
        let details = futures::StreamExt::take_until(details, async move { shutdown.requested().await });
        Ok(Response::new(Box::pin(details)))
    }

    async fn cancel_job(&self, request: Request<pb::JobRequest>) -> Result<Response<pb::JobDetail>, Status> {
        let (call_context, request) = visited(request)?;
        reply(Box::pin(self.statements.cancel_job(&call_context, request)).await)
    }

    async fn suspend_job(&self, request: Request<pb::JobRequest>) -> Result<Response<pb::JobDetail>, Status> {
        let (call_context, request) = visited(request)?;
        reply(Box::pin(self.statements.suspend_job(&call_context, request)).await)
    }

    async fn resume_job(&self, request: Request<pb::ResumeJobRequest>) -> Result<Response<pb::SubmitReply>, Status> {
        let (call_context, request) = visited(request)?;
        reply(Box::pin(self.statements.resume_job(&call_context, request)).await)
    }

    async fn list_job_versions(
        &self,
        request: Request<pb::JobRequest>,
    ) -> Result<Response<pb::ListJobVersionsReply>, Status> {
        self.ask(request, Asked::Versions).await
    }

    async fn read_job_log(&self, request: Request<pb::JobRequest>) -> Result<Response<pb::JobLog>, Status> {
        self.ask(request, Asked::Log).await
    }

    async fn cut_over(&self, request: Request<pb::CutOverRequest>) -> Result<Response<pb::Cutover>, Status> {
        let (call_context, request) = visited(request)?;
        self.leader.events().await.map_err(status)?;
        let (statements, context) = (self.statements.clone(), call_context.clone());
        let run = move |request| async move { super::cutover::run(&statements, &context, request).await };
        reply(self.authorizer.pass(&call_context, request, run).await)
    }

    async fn import_jobs(
        &self,
        request: Request<pb::ImportJobsRequest>,
    ) -> Result<Response<pb::ImportJobsReply>, Status> {
        self.ask(request, Asked::ImportJobs).await
    }

    async fn trigger_snapshot(
        &self,
        request: Request<pb::TriggerSnapshotRequest>,
    ) -> Result<Response<pb::Snapshot>, Status> {
        self.ask(request, Asked::Trigger).await
    }

    async fn stop_job(&self, request: Request<pb::StopJobRequest>) -> Result<Response<pb::Snapshot>, Status> {
        let (call_context, request) = visited(request)?;
        reply(Box::pin(self.statements.stop_job(&call_context, request)).await.map_err(suggest_suspension))
    }

    async fn update_job(&self, request: Request<pb::UpdateJobRequest>) -> Result<Response<pb::JobUpdate>, Status> {
        let (call_context, request) = visited(request)?;
        reply(Box::pin(self.statements.update_job(&call_context, request)).await)
    }

    async fn describe_update(&self, request: Request<pb::JobRequest>) -> Result<Response<pb::JobUpdate>, Status> {
        self.ask(request, Asked::DescribeUpdate).await
    }

    async fn cancel_update(&self, request: Request<pb::JobRequest>) -> Result<Response<pb::JobUpdate>, Status> {
        self.ask(request, Asked::CancelUpdate).await
    }

    async fn rescale_job(
        &self,
        request: Request<pb::RescaleJobRequest>,
    ) -> Result<Response<pb::RescaleJobReply>, Status> {
        self.ask(request, Asked::Rescale).await
    }

    async fn list_snapshots(
        &self,
        request: Request<pb::ListSnapshotsRequest>,
    ) -> Result<Response<pb::ListSnapshotsReply>, Status> {
        let (call_context, request) = visited(request)?;
        reply(self.authorizer.snapshots(&call_context, request).await)
    }

    type StreamSnapshotsStream = Listing;

    async fn stream_snapshots(&self, request: Request<pb::ListSnapshotsRequest>) -> Result<Response<Listing>, Status> {
        let snapshots = self.list_snapshots(request).await?.into_inner().snapshots;
        Ok(Response::new(Box::pin(futures::stream::iter(parts(snapshots).map(Ok)))))
    }

    async fn describe_snapshot(&self, request: Request<pb::SnapshotRequest>) -> Result<Response<pb::Snapshot>, Status> {
        self.ask(request, Asked::Snapshot).await
    }

    async fn open_snapshot(&self, request: Request<pb::SnapshotRequest>) -> Result<Response<pb::Snapshot>, Status> {
        self.ask(request, Asked::Snapshot).await
    }

    async fn explain_snapshot(
        &self,
        request: Request<pb::SnapshotRequest>,
    ) -> Result<Response<pb::SnapshotExplanation>, Status> {
        self.ask(request, Asked::Explain).await
    }

    async fn cancel_snapshot(&self, request: Request<pb::SnapshotRequest>) -> Result<Response<pb::Snapshot>, Status> {
        self.ask(request, Asked::CancelSnapshot).await
    }

    async fn describe_request(
        &self,
        request: Request<pb::RequestRef>,
    ) -> Result<Response<pb::SnapshotProgress>, Status> {
        self.ask(request, |request, answer| Asked::Progress(request.request_id, answer)).await
    }

    async fn set_quota(&self, request: Request<pb::SetQuotaRequest>) -> Result<Response<pb::SetQuotaReply>, Status> {
        self.ask(request, Asked::SetQuota).await
    }

    async fn list_quotas(
        &self,
        request: Request<pb::ListQuotasRequest>,
    ) -> Result<Response<pb::ListQuotasReply>, Status> {
        let (call_context, request) = visited(request)?;
        reply(self.authorizer.quotas(&call_context, request).await)
    }

    async fn verify_snapshot(
        &self,
        request: Request<pb::SnapshotRequest>,
    ) -> Result<Response<pb::VerifySnapshotReply>, Status> {
        self.ask(request, Asked::Verify).await
    }

    async fn delete_snapshot(
        &self,
        request: Request<pb::DeleteSnapshotRequest>,
    ) -> Result<Response<pb::DeleteSnapshotReply>, Status> {
        self.ask(request, Asked::Delete).await
    }

    async fn import_snapshot(
        &self,
        request: Request<pb::ImportSnapshotRequest>,
    ) -> Result<Response<pb::Snapshot>, Status> {
        self.ask(request, Asked::Import).await
    }

    async fn annotate_snapshot(
        &self,
        request: Request<pb::AnnotateSnapshotRequest>,
    ) -> Result<Response<pb::Snapshot>, Status> {
        self.ask(request, Asked::Annotate).await
    }

    async fn list_replication_slots(
        &self,
        request: Request<pb::ListReplicationSlotsRequest>,
    ) -> Result<Response<pb::ListReplicationSlotsReply>, Status> {
        let (call_context, request) = visited(request)?;
        reply(self.authorizer.replication_slots(&call_context, request).await)
    }

    async fn list_deleted(
        &self,
        request: Request<pb::ListDeletedRequest>,
    ) -> Result<Response<pb::ListDeletedReply>, Status> {
        let (call_context, request) = visited(request)?;
        reply(self.authorizer.deleted(&call_context, request).await)
    }

    async fn collect_garbage(
        &self,
        request: Request<pb::CollectGarbageRequest>,
    ) -> Result<Response<pb::CollectGarbageReply>, Status> {
        self.ask(request, Asked::Collect).await
    }

    async fn set_policy(&self, request: Request<pb::SetPolicyRequest>) -> Result<Response<pb::Policy>, Status> {
        self.ask(request, Asked::SetPolicy).await
    }

    async fn remove_policy(&self, request: Request<pb::RemovePolicyRequest>) -> Result<Response<pb::Policy>, Status> {
        self.ask(request, Asked::RemovePolicy).await
    }

    async fn list_policies(
        &self,
        request: Request<pb::ListPoliciesRequest>,
    ) -> Result<Response<pb::ListPoliciesReply>, Status> {
        let (call_context, request) = visited(request)?;
        reply(self.authorizer.policies(&call_context, request).await)
    }

    async fn list_members(
        &self,
        _request: Request<pb::ListMembersRequest>,
    ) -> Result<Response<pb::ListMembersReply>, Status> {
        reply(self.members.list().await)
    }

    async fn add_member(
        &self,
        request: Request<pb::AddMemberRequest>,
    ) -> Result<Response<pb::ListMembersReply>, Status> {
        let (call_context, request) = visited(request)?;
        let members = self.members.clone();
        reply(self.authorizer.pass(&call_context, request, |request| async move { members.add(request).await }).await)
    }

    async fn remove_member(
        &self,
        request: Request<pb::RemoveMemberRequest>,
    ) -> Result<Response<pb::ListMembersReply>, Status> {
        let (call_context, request) = visited(request)?;
        let members = self.members.clone();
        reply(
            self.authorizer.pass(&call_context, request, |request| async move { members.remove(request).await }).await,
        )
    }

    async fn who_am_i(&self, request: Request<logins::WhoAmIRequest>) -> Result<Response<logins::Identity>, Status> {
        Ok(Response::new(tokens::identity(&visited(request)?.0.caller)))
    }

    async fn create_token(
        &self,
        request: Request<logins::CreateTokenRequest>,
    ) -> Result<Response<logins::TokenReply>, Status> {
        let (call_context, request) = visited(request)?;
        reply(
            self.authorizer
                .pass(&call_context, request, |request| {
                    tokens::create(self.authorizer.clone(), call_context.clone(), request)
                })
                .await,
        )
    }

    async fn list_tokens(
        &self,
        _request: Request<logins::ListTokensRequest>,
    ) -> Result<Response<logins::ListTokensReply>, Status> {
        reply(tokens::list(&self.authorizer, &self.leader).await)
    }

    async fn revoke_token(
        &self,
        request: Request<logins::RevokeTokenRequest>,
    ) -> Result<Response<logins::TokenReply>, Status> {
        let (call_context, request) = visited(request)?;
        reply(
            self.authorizer
                .pass(&call_context, request, |request| {
                    tokens::revoke(self.authorizer.clone(), call_context.clone(), request)
                })
                .await,
        )
    }

    async fn rotate_job_key(
        &self,
        request: Request<logins::RotateJobKeyRequest>,
    ) -> Result<Response<logins::RotateJobKeyReply>, Status> {
        let (call_context, request) = visited(request)?;
        let rotate = |request| tokens::rotate_job_key(self.authorizer.clone(), call_context.clone(), request);
        reply(self.authorizer.pass(&call_context, request, rotate).await)
    }

    async fn list_audit(
        &self,
        request: Request<logins::ListAuditRequest>,
    ) -> Result<Response<logins::ListAuditReply>, Status> {
        reply(tokens::audit(&self.authorizer, &self.leader, request.into_inner()).await)
    }
}

/// Splits a listing into messages that fit any client's message size limit.
fn parts(snapshots: Vec<pb::Snapshot>) -> impl Iterator<Item = pb::ListSnapshotsReply> {
    let mut rest = snapshots.into_iter();
    std::iter::from_fn(move || {
        let mut snapshots = Vec::new();
        let mut bytes = 0;
        while bytes < PART_BYTES
            && let Some(snapshot) = rest.next()
        {
            bytes += snapshot.encoded_len();
            snapshots.push(snapshot);
        }
        (!snapshots.is_empty()).then_some(pb::ListSnapshotsReply { snapshots, total: 0 })
    })
}

/// Splits a gRPC request into its call context and its message.
fn visited<T>(request: Request<T>) -> Result<(CallContext, T), Status> {
    Ok((CallContext::of(&request).map_err(status)?, request.into_inner()))
}

fn reply<T>(result: Result<T>) -> Result<Response<T>, Status> {
    result.map(Response::new).map_err(status)
}

/// A watch that yields a job's details immediately, after every change, and one last time when the job has ended.
struct Watched {
    authorizer: Authorizer,
    call_context: CallContext,
    job: String,
    changes: watch::Receiver<u64>,
    shown: bool,
    ended: bool,
}

impl Watched {
    async fn next(mut self) -> Option<(Result<pb::JobDetail, Status>, Self)> {
        if self.ended {
            return None;
        }
        if self.shown {
            // A closed channel means that the leader has dropped the watch because the job has ended, so this is the
            // last update.
            self.ended = self.changes.changed().await.is_err();
            tokio::time::sleep(COALESCE).await;
        }
        self.changes.mark_unchanged();
        self.shown = true;
        let job = pb::JobRequest { job: self.job.clone(), ..Default::default() };
        let detail = self.authorizer.ask(&self.call_context, job, Asked::Job).await;
        self.ended |= detail.as_ref().map_or(true, has_ended);
        Some((detail.map_err(status), self))
    }
}

fn has_ended(detail: &pb::JobDetail) -> bool {
    let state = detail.summary.as_ref().map(pb::JobSummary::state).unwrap_or_default();
    JobState::try_from(state).map_err(|_: Error| ()).is_ok_and(JobState::is_terminal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_goes_in_parts_of_about_a_megabyte_and_in_its_order() {
        let snapshot = |id: u32| pb::Snapshot { id: id.to_string(), note: "x".repeat(600_000), ..Default::default() };
        let snapshots: Vec<pb::Snapshot> = (0..5).map(snapshot).collect();
        let parts: Vec<Vec<pb::Snapshot>> = parts(snapshots.clone()).map(|part| part.snapshots).collect();
        assert_eq!(parts.iter().map(Vec::len).collect::<Vec<_>>(), [2, 2, 1]);
        assert_eq!(parts.concat(), snapshots);
        assert_eq!(super::parts(Vec::new()).next(), None);
    }
}
