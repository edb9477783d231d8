//! The client API. A client that goes away aborts nothing: what it asked for is found again by its request id.

use std::pin::Pin;
use std::time::Duration;

use futures::Stream;
use prost::Message;
use tokio::sync::watch;
use tonic::{Request, Response, Status};
use weir_proto::pb::access::v1 as access;
use weir_proto::pb::client::v1 as pb;
use weir_proto::pb::client::v1::client_server::Client;
use weir_service::Shutdown;
use weir_types::job::JobState;
use weir_types::{Error, Result};

use super::statements::{Replies, Statements};
use super::{ask, status};
use crate::cluster::members;
use crate::event::{Answer, Event, Request as Asked};
use crate::handle::LeaderHandle;
use crate::identity::{self, Claim};
use crate::planning::Planner;

/// Changes of a watched job within this time are shown as one.
const COALESCE: Duration = Duration::from_millis(50);
/// A part of a listing ends behind the entry with which it has so many bytes.
const PART_BYTES: usize = 1 << 20;

pub(super) struct Service {
    leader: LeaderHandle,
    planner: Planner,
    members: members::Service,
    statements: Statements,
    shutdown: Shutdown,
}

impl Service {
    pub(super) fn new(
        leader: LeaderHandle,
        planner: Planner,
        members: members::Service,
        statements: Statements,
        shutdown: Shutdown,
    ) -> Self {
        Self { leader, planner, members, statements, shutdown }
    }

    async fn ask<T>(&self, asked: impl FnOnce(Answer<T>) -> Asked) -> Result<Response<T>, Status> {
        ask(&self.leader, |answer| Event::Request(asked(answer))).await.map(Response::new).map_err(status)
    }
}

type Listing = Pin<Box<dyn Stream<Item = Result<pb::ListSnapshotsReply, Status>> + Send>>;
type Details = Pin<Box<dyn Stream<Item = Result<pb::JobDetail, Status>> + Send>>;

#[tonic::async_trait]
impl Client for Service {
    async fn cluster_status(
        &self,
        _request: Request<pb::ClusterStatusRequest>,
    ) -> Result<Response<pb::ClusterStatusReply>, Status> {
        self.ask(Asked::Status).await
    }

    async fn explain(&self, request: Request<pb::SubmitRequest>) -> Result<Response<pb::ExplainReply>, Status> {
        let planned = self.planner.plan(request.get_ref()).await.map_err(status)?;
        Ok(Response::new(pb::ExplainReply {
            text: planned.shown + &planned.explain,
            json: planned.explain_json.to_string(),
            warnings: planned.warnings,
        }))
    }

    async fn submit(&self, request: Request<pb::SubmitRequest>) -> Result<Response<pb::SubmitReply>, Status> {
        let request = known(request)?;
        self.ask(|answer| Asked::Submit(Box::new(request), answer)).await
    }

    type ExecuteStream = Replies;

    async fn execute(&self, request: Request<pb::ExecuteRequest>) -> Result<Response<Replies>, Status> {
        let replies = self.statements.execute(known(request)?).await.map_err(status)?;
        let shutdown = self.shutdown.clone();
        let replies = futures::StreamExt::take_until(replies, async move { shutdown.requested().await });
        Ok(Response::new(Box::pin(replies)))
    }

    async fn plan_restore(
        &self,
        request: Request<pb::SubmitRequest>,
    ) -> Result<Response<pb::PlanRestoreReply>, Status> {
        let request = known(request)?;
        self.ask(|answer| Asked::PlanRestore(Box::new(request), answer)).await
    }

    async fn list_jobs(&self, request: Request<pb::ListJobsRequest>) -> Result<Response<pb::ListJobsReply>, Status> {
        let request = known(request)?;
        self.ask(|answer| Asked::Jobs(request, answer)).await
    }

    async fn describe_job(&self, request: Request<pb::JobRequest>) -> Result<Response<pb::JobDetail>, Status> {
        let request = known(request)?;
        self.ask(|answer| Asked::Job(request, answer)).await
    }

    type WatchJobStream = Details;

    async fn watch_job(&self, request: Request<pb::JobRequest>) -> Result<Response<Details>, Status> {
        let request = known(request)?;
        let (job, changes) =
            ask(&self.leader, |answer| Event::Request(Asked::Watch(request, answer))).await.map_err(status)?;
        let watched =
            Watched { leader: self.leader.clone(), job: job.to_string(), changes, shown: false, ended: false };
        let details = futures::stream::unfold(watched, Watched::next);
        let shutdown = self.shutdown.clone();
        let details = futures::StreamExt::take_until(details, async move { shutdown.requested().await });
        Ok(Response::new(Box::pin(details)))
    }

    async fn cancel_job(&self, request: Request<pb::JobRequest>) -> Result<Response<pb::JobDetail>, Status> {
        let request = known(request)?;
        self.ask(|answer| Asked::Cancel(request, answer)).await
    }

    async fn trigger_snapshot(
        &self,
        request: Request<pb::TriggerSnapshotRequest>,
    ) -> Result<Response<pb::Snapshot>, Status> {
        let request = known(request)?;
        self.ask(|answer| Asked::Trigger(request, answer)).await
    }

    async fn stop_job(&self, request: Request<pb::StopJobRequest>) -> Result<Response<pb::Snapshot>, Status> {
        let request = known(request)?;
        self.ask(|answer| Asked::Stop(request, answer)).await
    }

    async fn rescale_job(
        &self,
        request: Request<pb::RescaleJobRequest>,
    ) -> Result<Response<pb::RescaleJobReply>, Status> {
        let request = known(request)?;
        self.ask(|answer| Asked::Rescale(request, answer)).await
    }

    async fn list_snapshots(
        &self,
        request: Request<pb::ListSnapshotsRequest>,
    ) -> Result<Response<pb::ListSnapshotsReply>, Status> {
        let request = known(request)?;
        self.ask(|answer| Asked::Snapshots(request, answer)).await
    }

    type StreamSnapshotsStream = Listing;

    async fn stream_snapshots(&self, request: Request<pb::ListSnapshotsRequest>) -> Result<Response<Listing>, Status> {
        let snapshots = self.list_snapshots(request).await?.into_inner().snapshots;
        Ok(Response::new(Box::pin(futures::stream::iter(parts(snapshots).map(Ok)))))
    }

    async fn describe_snapshot(&self, request: Request<pb::SnapshotRequest>) -> Result<Response<pb::Snapshot>, Status> {
        let request = known(request)?;
        self.ask(|answer| Asked::Snapshot(request, answer)).await
    }

    async fn explain_snapshot(
        &self,
        request: Request<pb::SnapshotRequest>,
    ) -> Result<Response<pb::SnapshotExplanation>, Status> {
        let request = known(request)?;
        self.ask(|answer| Asked::Explain(request, answer)).await
    }

    async fn cancel_snapshot(&self, request: Request<pb::SnapshotRequest>) -> Result<Response<pb::Snapshot>, Status> {
        let request = known(request)?;
        self.ask(|answer| Asked::CancelSnapshot(request, answer)).await
    }

    async fn describe_request(
        &self,
        request: Request<pb::RequestRef>,
    ) -> Result<Response<pb::SnapshotProgress>, Status> {
        self.ask(|answer| Asked::Progress(request.into_inner().request_id, answer)).await
    }

    async fn set_quota(&self, request: Request<pb::SetQuotaRequest>) -> Result<Response<pb::SetQuotaReply>, Status> {
        self.ask(|answer| Asked::SetQuota(request.into_inner(), answer)).await
    }

    async fn list_quotas(
        &self,
        request: Request<pb::ListQuotasRequest>,
    ) -> Result<Response<pb::ListQuotasReply>, Status> {
        let request = known(request)?;
        self.ask(|answer| Asked::Quotas(request, answer)).await
    }

    async fn verify_snapshot(
        &self,
        request: Request<pb::SnapshotRequest>,
    ) -> Result<Response<pb::VerifySnapshotReply>, Status> {
        let request = known(request)?;
        self.ask(|answer| Asked::Verify(request, answer)).await
    }

    async fn delete_snapshot(
        &self,
        request: Request<pb::DeleteSnapshotRequest>,
    ) -> Result<Response<pb::DeleteSnapshotReply>, Status> {
        let request = known(request)?;
        self.ask(|answer| Asked::Delete(request, answer)).await
    }

    async fn import_snapshot(
        &self,
        request: Request<pb::ImportSnapshotRequest>,
    ) -> Result<Response<pb::Snapshot>, Status> {
        let request = known(request)?;
        self.ask(|answer| Asked::Import(request, answer)).await
    }

    async fn annotate_snapshot(
        &self,
        request: Request<pb::AnnotateSnapshotRequest>,
    ) -> Result<Response<pb::Snapshot>, Status> {
        let request = known(request)?;
        self.ask(|answer| Asked::Annotate(request, answer)).await
    }

    async fn list_deleted(
        &self,
        request: Request<pb::ListDeletedRequest>,
    ) -> Result<Response<pb::ListDeletedReply>, Status> {
        let request = known(request)?;
        self.ask(|answer| Asked::Deleted(request, answer)).await
    }

    async fn collect_garbage(
        &self,
        request: Request<pb::CollectGarbageRequest>,
    ) -> Result<Response<pb::CollectGarbageReply>, Status> {
        self.ask(|answer| Asked::Collect(request.into_inner(), answer)).await
    }

    async fn set_policy(&self, request: Request<pb::SetPolicyRequest>) -> Result<Response<pb::Policy>, Status> {
        let request = known(request)?;
        self.ask(|answer| Asked::SetPolicy(request, answer)).await
    }

    async fn remove_policy(&self, request: Request<pb::RemovePolicyRequest>) -> Result<Response<pb::Policy>, Status> {
        let request = known(request)?;
        self.ask(|answer| Asked::RemovePolicy(request, answer)).await
    }

    async fn list_policies(
        &self,
        request: Request<pb::ListPoliciesRequest>,
    ) -> Result<Response<pb::ListPoliciesReply>, Status> {
        let request = known(request)?;
        self.ask(|answer| Asked::Policies(request, answer)).await
    }

    async fn list_members(
        &self,
        _request: Request<pb::ListMembersRequest>,
    ) -> Result<Response<pb::ListMembersReply>, Status> {
        self.members.list().await.map(Response::new).map_err(status)
    }

    async fn add_member(
        &self,
        request: Request<pb::AddMemberRequest>,
    ) -> Result<Response<pb::ListMembersReply>, Status> {
        self.members.add(request.into_inner()).await.map(Response::new).map_err(status)
    }

    async fn remove_member(
        &self,
        request: Request<pb::RemoveMemberRequest>,
    ) -> Result<Response<pb::ListMembersReply>, Status> {
        self.members.remove(request.into_inner()).await.map(Response::new).map_err(status)
    }

    async fn who_am_i(&self, _request: Request<access::WhoAmIRequest>) -> Result<Response<access::Identity>, Status> {
        Err(no_logins())
    }

    async fn create_token(
        &self,
        _request: Request<access::CreateTokenRequest>,
    ) -> Result<Response<access::TokenReply>, Status> {
        Err(no_logins())
    }

    async fn list_tokens(
        &self,
        _request: Request<access::ListTokensRequest>,
    ) -> Result<Response<access::ListTokensReply>, Status> {
        Err(no_logins())
    }

    async fn revoke_token(
        &self,
        _request: Request<access::RevokeTokenRequest>,
    ) -> Result<Response<access::TokenReply>, Status> {
        Err(no_logins())
    }

    async fn list_audit(
        &self,
        _request: Request<access::ListAuditRequest>,
    ) -> Result<Response<access::ListAuditReply>, Status> {
        Err(no_logins())
    }
}

fn no_logins() -> Status {
    status(Error::new(weir_types::Code::FailedPrecondition, "nobody logs in to this cluster"))
}

/// A listing in messages that any client takes.
fn parts(snapshots: Vec<pb::Snapshot>) -> impl Iterator<Item = pb::ListSnapshotsReply> {
    let mut rest = snapshots.into_iter();
    std::iter::from_fn(move || {
        let (mut snapshots, mut bytes) = (Vec::new(), 0);
        while bytes < PART_BYTES
            && let Some(snapshot) = rest.next()
        {
            bytes += snapshot.encoded_len();
            snapshots.push(snapshot);
        }
        (!snapshots.is_empty()).then_some(pb::ListSnapshotsReply { snapshots })
    })
}

/// A request with the identity that it is carried out under.
fn known<T: Claim>(request: Request<T>) -> Result<T, Status> {
    identity::resolve(request.into_inner()).map_err(status)
}

/// A watched job: its detail at once, after changes, and a last time when it has ended.
struct Watched {
    leader: LeaderHandle,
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
            // An error says that the leader has let go of the job: it has ended, and this is its last detail.
            self.ended = self.changes.changed().await.is_err();
            tokio::time::sleep(COALESCE).await;
        }
        self.changes.mark_unchanged();
        self.shown = true;
        let job = pb::JobRequest { job: self.job.clone(), ..Default::default() };
        let detail = ask(&self.leader, |answer| Event::Request(Asked::Job(job, answer))).await;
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
