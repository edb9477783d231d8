//! The leader's event loop, which passes events to the core one at a time and executes the resulting effects.
//!
//! The core, [`weir_coordination::leader`], makes all decisions about jobs, snapshots and TaskManagers. This module
//! does the I/O: the replicated log, the stream store, snapshot storage, connections and client requests.
//!
//! Invariants:
//!
//! - The loop never waits for a peer, a disk or the planner. Such work runs in tasks that report back with events.
//! - Commands are committed in submission order. Those that arrive during a commit form the next group and share an
//!   fsync.
//! - State that must survive a failure is neither exposed nor acted on before it is committed.
//! - The replicated state can be ahead of the commits that the loop has processed, by the rest of the current group or
//!   by a whole group that was just applied. A follow-up action must therefore rely on its command's reply.

mod autoscaling;
mod catalogue;
mod clock;
mod commits;
mod confirmations;
mod context;
mod diagnosis;
mod drafts;
mod effects;
mod explain;
mod health;
mod imports;
mod input_views;
mod job_metrics;
mod jobs;
mod parking;
mod pending;
mod policies;
mod prepare;
mod quotas;
mod replications;
mod requests;
mod rescale;
mod restores;
mod resyncs;
mod sessions;
mod slots;
mod snapshots;
mod store_quotas;
mod submissions;
mod suspension;
mod takeover;
mod updates;
mod verifying;
mod views;
mod writers;

use tokio::sync::mpsc;
use weir_coordination::diagnosis::SAMPLE_INTERVAL_MS;
use weir_coordination::leader::{self};
use weir_coordination::metadata::{Command, Reply};
use weir_proto::pb::client::v1 as pb;
use weir_service::Shutdown;
use weir_types::Result;
use weir_types::ids::{JobId, RequestId, SnapshotId};
use weir_types::quota::QuotaLevel;

use crate::event::{Answer, Event};
use catalogue::Deletions;
use context::{Action, Context, Services};
use diagnosis::Samples;
use drafts::Drafts;
pub(crate) use health::clear_health;
use imports::Imports;
use jobs::JobRequests;
use pending::answer;
pub(crate) use replications::PolledSource;
use rescale::Rescales;
pub(crate) use resyncs::PlannedResync;
use resyncs::Resyncs;
use sessions::Sessions;
use slots::SlotRequests;
use snapshots::SnapshotRequests;
use submissions::Submissions;
use verifying::Verifications;

/// The action to take after a command has been committed.
enum Then {
    /// Passes the result to the core.
    Core(leader::Then),
    /// Schedules the new job and responds to its submission.
    Submitted(RequestId, JobId, Vec<String>, Answer<pb::SubmitReply>),
    /// Removes a snapshot that is now marked for deletion and can no longer be referenced, and responds.
    Marked(SnapshotId, Answer<pb::DeleteSnapshotReply>),
    /// Responds with the snapshot after its annotations have changed.
    Annotated(SnapshotId, Answer<pb::Snapshot>),
    PolicySet(RequestId, QuotaLevel, Answer<pb::Policy>),
    /// Responds with the policy that was removed from a level.
    PolicyRemoved(RequestId, QuotaLevel, Box<pb::Policy>, Answer<pb::Policy>),
    /// Responds after the limits of a level have been set.
    QuotaSet(RequestId, QuotaLevel, Answer<pb::SetQuotaReply>),
    /// The job no longer waits for its sinks, and is cancelled next.
    Detached(JobId, Answer<pb::JobDetail>),
    /// Removes the checkpoints of a job whose tables were dropped, and responds.
    TablesDropped(JobId, Answer<()>),
    /// Cancels the subtasks of a job that is now suspended, and responds.
    Suspended(JobId, Answer<pb::JobDetail>),
    /// Responds with the update that has been started or cancelled, and with the planner's warnings.
    Update(JobId, Vec<String>, Answer<pb::JobUpdate>),
    /// Drives a resync that the leader has started.
    Resync(JobId),
    /// Only responds to the client.
    Done(Answer<()>),
}

/// A JobManager's event loop during one term as leader. Each part owns the state of one kind of request.
pub(crate) struct Leader {
    cx: Context,
    sessions: Sessions,
    submissions: Submissions,
    job_requests: JobRequests,
    snapshot_requests: SnapshotRequests,
    rescales: Rescales,
    imports: Imports,
    verifications: Verifications,
    deletions: Deletions,
    drafts: Drafts,
    slots: SlotRequests,
    samples: Samples,
    resyncs: Resyncs,
}

impl Leader {
    fn new(cx: Context) -> Self {
        Self {
            cx,
            sessions: Sessions::default(),
            submissions: Submissions::default(),
            job_requests: JobRequests::default(),
            snapshot_requests: SnapshotRequests::default(),
            rescales: Rescales::default(),
            imports: Imports::default(),
            verifications: Verifications::default(),
            deletions: Deletions::default(),
            drafts: Drafts::default(),
            slots: SlotRequests::default(),
            samples: Samples::default(),
            resyncs: Resyncs::default(),
        }
    }

    /// Runs the event loop until `shutdown` is requested or the log fails.
    ///
    /// # Errors
    /// Fails if the log stops accepting commands, in which case this JobManager cannot remain the leader.
    pub(crate) async fn lead(mut self, mut inbox: mpsc::Receiver<Event>, shutdown: Shutdown) -> Result<()> {
        tracing::info!(cluster = %self.cx.services().cluster, term = %self.cx.services().term, jobs = self.cx.core().jobs().count(), "leading");
        let mut health_due = self.cx.clock().now();
        let mut sample_due = self.cx.clock().now();
        loop {
            self.run_actions();
            self.cx.start_commit();
            let deadline =
                self.imports.next_examination_deadline().into_iter().fold(self.cx.core().next_deadline(), Ord::min);
            let due = self.cx.clock().instant_of(deadline.min(sample_due));
            tokio::select! {
                biased;
                () = shutdown.requested() => break,
                committed = self.cx.next_commit() => {
                    let (then, reply) = committed?;
                    self.cx.read_clock();
                    self.on_committed(then, reply);
                }
                event = inbox.recv() => match event {
                    Some(event) => {
                        self.cx.read_clock();
                        self.on_event(event);
                    }
                    None => break,
                },
                () = tokio::time::sleep_until(due) => self.cx.read_clock(),
            }
            self.run_actions();
            if self.cx.core().next_deadline() <= self.cx.clock().now() {
                self.cx.dispatch(leader::Event::Tick);
            }
            self.imports.expire_examinations(self.cx.clock().now());
            if sample_due <= self.cx.clock().now() {
                sample_due = self.cx.clock().now().plus(SAMPLE_INTERVAL_MS);
                self.samples.sample_jobs(&self.cx);
                self.samples.autoscalers.request_rescales(&mut self.cx);
            }
            if health_due <= self.cx.clock().now() {
                health_due = self.cx.clock().now().plus(health::PUBLISH_INTERVAL_MS);
                health::publish_health(&self.cx, self.samples.autoscalers.gauges(&self.cx, &self.sessions));
                self.resyncs.resync_jobs(&mut self.cx);
            }
        }
        tracing::info!("no longer leading");
        Ok(())
    }

    /// Executes the queued effects and commands, and those that they cause.
    fn run_actions(&mut self) {
        while let Some(action) = self.cx.next_action() {
            match action {
                Action::Effect(effect) => self.carry_out(effect),
                Action::Commit(command, then) => self.cx.enqueue(command, then),
            }
        }
    }

    /// Returns the services that outlast a single event.
    pub(crate) fn services(&self) -> &Services {
        self.cx.services()
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Core(event) => self.cx.dispatch(event),
            Event::SessionOpened { registration, from, outbound, accepted } => {
                self.sessions.open_session(&mut self.cx, registration, from, outbound, accepted);
            }
            Event::ReserveSlots { slots, to } => self.slots.reserve(&mut self.cx, slots, to),
            Event::Request(request) => self.on_request(request),
            Event::Planned { request, answer, planned } => {
                self.submissions.on_planned(&mut self.cx, request, answer, planned)
            }
            Event::UpdatePlanned { update, warnings, to } => {
                let then = Then::Update(update.job.clone(), warnings, to);
                self.cx.commit(Command::BeginUpdate(update), then);
            }
            Event::SourcePolled(polled) => self.resyncs.on_source_polled(&mut self.cx, *polled),
            Event::ResyncPlanned(planned) => self.resyncs.on_resync_planned(&mut self.cx, *planned),
            Event::RestorePlanned { snapshot, planned, to } => {
                self.submissions.on_restore_planned(&mut self.cx, snapshot, planned, to)
            }
            Event::Unrestorable { snapshot, why, refused } => {
                self.submissions.refuse_restore(&mut self.cx, snapshot, why, refused)
            }
            Event::Deletable { snapshot, command, to } => catalogue::on_deletable(&mut self.cx, snapshot, command, to),
            Event::Drafted { job, snapshot, draft } => self.drafts.on_drafted(&mut self.cx, job, snapshot, draft),
            Event::Examined { request, wanted, examined } => {
                self.imports.on_examined(&mut self.cx, &mut self.snapshot_requests, request, *wanted, examined)
            }
            Event::CommitOverdue { job, snapshot } => {
                self.snapshot_requests.confirmations().on_commit_overdue(&self.cx, &job, &snapshot)
            }
            Event::Verified { snapshot, report } => self.verifications.on_verified(&mut self.cx, snapshot, report),
        }
    }

    fn on_committed(&mut self, then: Then, reply: Reply) {
        let then = match then {
            Then::Core(then) => return self.cx.dispatch(leader::Event::Committed(then, reply)),
            then => then,
        };
        let admitted = reply.as_ref().map(|applied| applied.admitted.clone()).unwrap_or_default();
        self.follow(then, reply);
        if !admitted.is_empty() {
            self.cx.dispatch(leader::Event::Admitted(admitted));
        }
    }

    fn follow(&mut self, then: Then, reply: Reply) {
        match then {
            Then::Core(then) => self.cx.dispatch(leader::Event::Committed(then, reply)),
            Then::Submitted(request, job, warnings, to) => {
                self.submissions.on_submitted(&mut self.cx, &request, &job, warnings, reply, to)
            }
            Then::QuotaSet(_, level, to) => quotas::on_quota_set(&self.cx, level, reply, to),
            Then::Suspended(job, to) => suspension::on_suspended(&mut self.cx, &self.samples, &job, reply, to),
            Then::Detached(job, to) => self.job_requests.on_detached(&mut self.cx, &self.samples, job, reply, to),
            Then::TablesDropped(job, to) => jobs::on_tables_dropped(&mut self.cx, job, reply, to),
            Then::Update(job, warnings, to) => updates::on_update_committed(&mut self.cx, &job, warnings, reply, to),
            Then::Resync(job) => self.resyncs.on_resync_begun(&mut self.cx, &job, reply.map(drop)),
            Then::Done(to) => answer(to, reply.map(drop)),
            Then::Marked(snapshot, answer) => self.deletions.on_marked_deleted(&mut self.cx, snapshot, reply, answer),
            Then::Annotated(snapshot, to) => answer(to, reply.and_then(|_| views::snapshot_view(&self.cx, &snapshot))),
            Then::PolicySet(_, level, to) => policies::on_policy_set(&mut self.cx, &level, reply, to),
            Then::PolicyRemoved(_, _, policy, to) => answer(to, reply.map(|_| *policy)),
        }
    }
}
