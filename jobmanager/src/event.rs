//! The events that the leader's event loop processes, as a single enum. [`crate::leader`] handles them.

use std::collections::BTreeSet;
use std::net::IpAddr;

use tokio::sync::{mpsc, oneshot, watch};
use weir_coordination::leader::{self, Draft, SessionId, Unprepared};
use weir_coordination::metadata::{AccessChange, ChangeIndexes, Command, Declare, NewJob, NewUpdate};
use weir_proto::pb::client::v1 as pb;
use weir_state::manifest::Manifest;
use weir_state::verify::Report;
use weir_types::Result;
use weir_types::access::Rights;
use weir_types::control::{Registration, ToTaskManager};
use weir_types::ids::{JobId, RequestId, SnapshotId};
use weir_types::input::ReplicationSlotId;

use crate::access::AccessScope;
use crate::changelogs::Changelogs;
use crate::disconnect::Disconnect;
use crate::inputs::slots::SlotReservation;
use crate::snapshots::import::Examined;

/// The capacity of the leader's event queue. Senders wait when it is full.
pub(crate) const QUEUE_MAX: usize = 4096;
/// The capacity of a TaskManager's outbound queue. A TaskManager whose queue is full is considered lost.
pub(crate) const SESSION_QUEUE_MAX: usize = 1024;

/// The channel for the response to a request.
pub(crate) type Answer<T> = oneshot::Sender<Result<T>>;

/// An input to the leader's event loop.
#[derive(Debug)]
pub(crate) enum Event {
    /// An event for the leader's pure state machine.
    Core(leader::Event),
    /// A TaskManager registers. `from` is the peer address of its connection.
    SessionOpened {
        registration: Registration,
        from: Option<IpAddr>,
        outbound: mpsc::Sender<ToTaskManager>,
        accepted: Answer<SessionId>,
    },
    /// A job that is being planned needs replication slots.
    ReserveSlots { slots: BTreeSet<ReplicationSlotId>, to: oneshot::Sender<SlotReservation> },
    /// A client request.
    Request(Request),
    /// An update has been planned and can be committed.
    UpdatePlanned { update: Box<NewUpdate>, warnings: Vec<String>, to: Answer<pb::JobUpdate> },
    /// The planning of an automatic resync has ended.
    ResyncPlanned(Box<crate::leader::PlannedResync>),
    /// The source of a replicated database has been examined.
    SourcePolled(Box<crate::leader::PolledSource>),
    /// Planning and source discovery for a script have finished.
    Planned { request: RequestId, answer: Answer<pb::SubmitReply>, planned: Result<(Box<NewJob>, Vec<String>)> },
    /// Planning of a dry-run restore has finished.
    RestorePlanned {
        snapshot: Option<SnapshotId>,
        planned: Result<pb::PlanRestoreReply, Unprepared>,
        to: Answer<pb::PlanRestoreReply>,
    },
    /// A restore cannot be planned.
    Unrestorable { snapshot: Option<SnapshotId>, why: Unprepared, refused: RefusedRestore },
    /// A snapshot's directory has been checked, before the snapshot is marked for deletion.
    Deletable { snapshot: SnapshotId, command: Result<Box<Command>>, to: Answer<pb::DeleteSnapshotReply> },
    /// Drafting the manifest of a snapshot whose files are all durable has succeeded or failed.
    Drafted { job: JobId, snapshot: SnapshotId, draft: Result<(Draft, Box<Manifest>)> },
    /// Reading and validating a savepoint for import has succeeded or failed.
    Examined { request: RequestId, wanted: Box<pb::ImportSnapshotRequest>, examined: Result<Box<Examined>> },
    /// A request has waited too long for the output of its savepoint to be committed.
    CommitOverdue { job: JobId, snapshot: SnapshotId },
    /// A snapshot's verification has finished. The result is an error if there is no manifest to verify against.
    Verified { snapshot: SnapshotId, report: Result<Box<Report>> },
}

/// The request that must be told that a snapshot cannot be restored.
#[derive(Debug)]
pub(crate) enum RefusedRestore {
    /// A request for a restore plan.
    Plan(Answer<pb::PlanRestoreReply>),
    /// A job submission.
    Submission(RequestId, Answer<pb::SubmitReply>),
}

/// A client request, with the channel for its response.
#[derive(Debug)]
pub(crate) enum Request {
    Status(Answer<pb::ClusterStatusReply>),
    Refreshes(Answer<pb::ListRefreshesReply>),
    Submit(Box<pb::SubmitRequest>, AccessScope, Disconnect, Answer<pb::SubmitReply>),
    PlanRestore(Box<pb::SubmitRequest>, AccessScope, Disconnect, Answer<pb::PlanRestoreReply>),
    Jobs(pb::ListJobsRequest, Answer<pb::ListJobsReply>),
    Job(pb::JobRequest, Answer<pb::JobDetail>),
    /// Subscribes to the changes of a job. The watched number only signals that a change has occurred.
    Watch(pb::JobRequest, Answer<(JobId, watch::Receiver<u64>)>),
    Cancel(pb::JobRequest, Answer<pb::JobDetail>),
    Suspend(pb::JobRequest, Answer<pb::JobDetail>),
    Resume(Box<pb::ResumeJobRequest>, UpdateCaller, Answer<pb::SubmitReply>),
    Versions(pb::JobRequest, Answer<pb::ListJobVersionsReply>),
    Log(pb::JobRequest, Answer<pb::JobLog>),
    Writers(pb::ListWritersRequest, Answer<pb::ListWritersReply>),
    ImportJobs(pb::ImportJobsRequest, Answer<pb::ImportJobsReply>),
    Trigger(pb::TriggerSnapshotRequest, Answer<pb::Snapshot>),
    Stop(pb::StopJobRequest, Answer<pb::Snapshot>),
    Update(Box<pb::UpdateJobRequest>, UpdateCaller, Answer<pb::JobUpdate>),
    DescribeUpdate(pb::JobRequest, Answer<pb::JobUpdate>),
    CancelUpdate(pb::JobRequest, Answer<pb::JobUpdate>),
    Rescale(pb::RescaleJobRequest, Answer<pb::RescaleJobReply>),
    /// Lists the snapshots in the namespaces that are visible with the given rights.
    Snapshots(pb::ListSnapshotsRequest, Rights, Answer<pb::ListSnapshotsReply>),
    Snapshot(pb::SnapshotRequest, Answer<pb::Snapshot>),
    CancelSnapshot(pb::SnapshotRequest, Answer<pb::Snapshot>),
    Progress(String, Answer<pb::SnapshotProgress>),
    SetQuota(pb::SetQuotaRequest, Answer<pb::SetQuotaReply>),
    Quotas(pb::ListQuotasRequest, std::sync::Arc<weir_access::Caller>, Answer<pb::ListQuotasReply>),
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
    ReplicationSlots(pb::ListReplicationSlotsRequest, Answer<pb::ListReplicationSlotsReply>),
    Declare(Box<Declare>, Answer<()>),
    ChangeIndexes(Box<ChangeIndexes>, Answer<()>),
    /// Drops the materialized tables of a job that has ended.
    DropTables(JobId, Answer<()>),
    /// Suspends or resumes one table of a group.
    SuspendTable {
        job: JobId,
        table_id: String,
        is_suspended: bool,
        to: Answer<()>,
    },
    /// Makes the next periodic checkpoint of a job due now.
    HastenCheckpoint(JobId, Answer<()>),
    /// Returns the leader's changelogs and write logs.
    Changelogs(Answer<Changelogs>),
    Access(Box<AccessChange>, Answer<()>),
}

/// The client that updates or resumes a job.
#[derive(Debug)]
pub(crate) struct UpdateCaller {
    pub(crate) caller: std::sync::Arc<weir_access::Caller>,
    pub(crate) disconnect: Disconnect,
}
