//! Everything that can happen to the leader, in one closed enum; see [`crate::leader`] for what follows from it.

use std::net::IpAddr;

use tokio::sync::{mpsc, oneshot, watch};
use weir_coordination::leader::{self, Draft, SessionId, Unprepared};
use weir_coordination::metadata::{AccessChange, Command, Declare, NewJob};
use weir_proto::pb::client::v1 as pb;
use weir_state::manifest::Manifest;
use weir_state::verify::Report;
use weir_types::Result;
use weir_types::access::Rights;
use weir_types::control::{Registration, ToTaskManager};
use weir_types::ids::{JobId, RequestId, SnapshotId};

use crate::access::AccessScope;
use crate::snapshots::import::Examined;

/// Events that may wait for the leader; beyond this, whoever brings one waits.
pub(crate) const QUEUE_MAX: usize = 4096;
/// Messages that may wait for a TaskManager; one that takes no more is lost.
pub(crate) const SESSION_QUEUE_MAX: usize = 1024;

/// How a request is answered.
pub(crate) type Answer<T> = oneshot::Sender<Result<T>>;

/// What happens.
#[derive(Debug)]
pub(crate) enum Event {
    /// Something that the core decides about.
    Core(leader::Event),
    /// A TaskManager registers, from a machine that this process knows by this address.
    SessionOpened {
        registration: Registration,
        from: Option<IpAddr>,
        outbound: mpsc::Sender<ToTaskManager>,
        accepted: Answer<SessionId>,
    },
    /// A client wants something.
    Request(Request),
    /// A script was planned and its sources were looked at.
    Planned { request: RequestId, answer: Answer<pb::SubmitReply>, planned: Result<(Box<NewJob>, Vec<String>)> },
    /// A restore was planned that is only shown.
    RestorePlanned {
        snapshot: Option<SnapshotId>,
        planned: Result<pb::PlanRestoreReply, Unprepared>,
        to: Answer<pb::PlanRestoreReply>,
    },
    /// A restore cannot be planned.
    Unrestorable { snapshot: Option<SnapshotId>, why: Unprepared, refused: RefusedRestore },
    /// A snapshot's directory was looked at before it is marked for deletion.
    Deletable { snapshot: SnapshotId, command: Result<Box<Command>>, to: Answer<pb::DeleteSnapshotReply> },
    /// The manifest of a snapshot whose files are all durable, or why there is none.
    Drafted { job: JobId, snapshot: SnapshotId, draft: Result<(Draft, Box<Manifest>)> },
    /// A savepoint that is to be imported was read, or is none.
    Examined { request: RequestId, wanted: Box<pb::ImportSnapshotRequest>, examined: Result<Box<Examined>> },
    /// A request has waited too long for the output of its savepoint to be committed.
    CommitOverdue { job: JobId, snapshot: SnapshotId },
    /// Every byte of a snapshot was read, or there is no manifest to compare it with.
    Verified { snapshot: SnapshotId, report: Result<Box<Report>> },
}

/// Who is told that a snapshot cannot be restored.
#[derive(Debug)]
pub(crate) enum RefusedRestore {
    /// Who wanted to see the plan.
    Plan(Answer<pb::PlanRestoreReply>),
    /// Who submitted a job.
    Submission(RequestId, Answer<pb::SubmitReply>),
}

/// What clients want.
#[derive(Debug)]
pub(crate) enum Request {
    Status(Answer<pb::ClusterStatusReply>),
    Submit(Box<pb::SubmitRequest>, AccessScope, Answer<pb::SubmitReply>),
    PlanRestore(Box<pb::SubmitRequest>, AccessScope, Answer<pb::PlanRestoreReply>),
    Jobs(pb::ListJobsRequest, Answer<pb::ListJobsReply>),
    Job(pb::JobRequest, Answer<pb::JobDetail>),
    /// Subscribes to changes of a job; the number only says that something has changed.
    Watch(pb::JobRequest, Answer<(JobId, watch::Receiver<u64>)>),
    Cancel(pb::JobRequest, Answer<pb::JobDetail>),
    Trigger(pb::TriggerSnapshotRequest, Answer<pb::Snapshot>),
    Stop(pb::StopJobRequest, Answer<pb::Snapshot>),
    Rescale(pb::RescaleJobRequest, Answer<pb::RescaleJobReply>),
    /// Of the namespaces that these rights let see.
    Snapshots(pb::ListSnapshotsRequest, Rights, Answer<pb::ListSnapshotsReply>),
    Snapshot(pb::SnapshotRequest, Answer<pb::Snapshot>),
    CancelSnapshot(pb::SnapshotRequest, Answer<pb::Snapshot>),
    Progress(String, Answer<pb::SnapshotProgress>),
    SetQuota(pb::SetQuotaRequest, Answer<pb::SetQuotaReply>),
    Quotas(pb::ListQuotasRequest, Answer<pb::ListQuotasReply>),
    Explain(pb::SnapshotRequest, Answer<pb::SnapshotExplanation>),
    Verify(pb::SnapshotRequest, Answer<pb::VerifySnapshotReply>),
    Delete(pb::DeleteSnapshotRequest, Answer<pb::DeleteSnapshotReply>),
    Import(pb::ImportSnapshotRequest, Answer<pb::Snapshot>),
    Annotate(pb::AnnotateSnapshotRequest, Answer<pb::Snapshot>),
    Deleted(pb::ListDeletedRequest, Answer<pb::ListDeletedReply>),
    Collect(pb::CollectGarbageRequest, Answer<pb::CollectGarbageReply>),
    SetPolicy(pb::SetPolicyRequest, Answer<pb::Policy>),
    RemovePolicy(pb::RemovePolicyRequest, Answer<pb::Policy>),
    Policies(pb::ListPoliciesRequest, Answer<pb::ListPoliciesReply>),
    Declare(Box<Declare>, Answer<()>),
    Access(Box<AccessChange>, Answer<()>),
}
