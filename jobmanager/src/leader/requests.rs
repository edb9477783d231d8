//! Passes each client request to its handler.

use weir_coordination::metadata::Command;
use weir_coordination::{checkpoint, leader};

use super::pending::answer;
use super::{
    Leader, Then, catalogue, explain, imports, jobs, policies, quotas, restores, snapshots, suspension, updates, views,
};
use crate::event::Request;
use crate::planning::JobOrigin;

impl Leader {
    pub(super) fn on_request(&mut self, request: Request) {
        match request {
            Request::Status(to) => answer(to, Ok(views::status_view(&self.cx, &self.sessions))),
            Request::Refreshes(to) => answer(to, Ok(self.samples.refreshes_view(&self.cx))),
            Request::Submit(request, reach, disconnect, to) => {
                self.submissions.submit(&self.cx, *request, JobOrigin::Script, reach, disconnect, to)
            }
            Request::PlanRestore(request, reach, disconnect, to) => {
                restores::plan_restore(&self.cx, *request, reach, disconnect, to)
            }
            Request::Jobs(request, to) => answer(to, Ok(views::jobs_view(&self.cx, &self.samples, &request))),
            Request::Job(wanted, to) => answer(
                to,
                jobs::requested_job(&mut self.cx, &wanted)
                    .and_then(|job| views::job_view(&self.cx, &self.samples, &job, wanted.history_since_ms)),
            ),
            Request::Watch(wanted, to) => {
                answer(to, jobs::requested_job(&mut self.cx, &wanted).map(|job| self.job_requests.watch(&self.cx, job)))
            }
            Request::Cancel(wanted, to) => self.job_requests.request_cancel(&mut self.cx, &self.samples, &wanted, to),
            Request::Suspend(request, to) => suspension::suspend(&mut self.cx, &request, to),
            Request::Resume(request, client, to) => self.submissions.resume(&self.cx, *request, client, to),
            Request::Versions(wanted, to) => answer(
                to,
                jobs::requested_job(&mut self.cx, &wanted).and_then(|job| updates::versions_view(&self.cx, &job)),
            ),
            Request::Log(wanted, to) => explain::job_log(&mut self.cx, &self.sessions, &wanted, to),
            Request::Writers(request, to) => super::writers::list(&self.cx, request, to),
            Request::ImportJobs(request, to) => imports::import_jobs(&self.cx, request, to),
            Request::Trigger(request, to) => self.snapshot_requests.trigger(&mut self.cx, request, to),
            Request::Stop(request, to) => self.snapshot_requests.stop(&mut self.cx, request, to),
            Request::Update(request, caller, to) => updates::update(&mut self.cx, *request, caller, to),
            Request::DescribeUpdate(wanted, to) => answer(
                to,
                jobs::requested_job(&mut self.cx, &wanted).and_then(|job| updates::update_view(&self.cx, &job)),
            ),
            Request::CancelUpdate(wanted, to) => updates::cancel_update(&mut self.cx, &wanted, to),
            Request::Rescale(request, to) => {
                self.rescales.rescale(&mut self.cx, &mut self.snapshot_requests, &request, to)
            }
            Request::Snapshots(request, rights, to) => {
                answer(to, catalogue::snapshots_view(&self.cx, &request, &rights))
            }
            Request::Explain(wanted, to) => explain::explain(&self.cx, &self.sessions, &wanted, to),
            Request::Snapshot(wanted, to) => catalogue::describe_snapshot(&self.cx, &wanted, to),
            Request::CancelSnapshot(wanted, to) => {
                let cancelled = snapshots::cancel_snapshot(&mut self.cx, &self.imports, &wanted);
                answer(to, cancelled);
            }
            Request::Progress(request, to) => answer(to, self.snapshot_requests.request_view(&self.cx, &request)),
            Request::SetQuota(request, to) => quotas::set_quota(&mut self.cx, request, to),
            Request::Quotas(request, caller, to) => quotas::list_quotas(&self.cx, request, caller, to),
            Request::Verify(wanted, to) => self.verifications.verify(&mut self.cx, &wanted, to),
            Request::Delete(request, to) => catalogue::delete(&self.cx, request, to),
            Request::Import(request, to) => self.imports.import(&mut self.cx, &mut self.snapshot_requests, request, to),
            Request::Annotate(request, to) => catalogue::annotate(&mut self.cx, request, to),
            Request::Deleted(request, to) => answer(to, catalogue::deleted_view(&self.cx, &request)),
            Request::Collect(request, to) => {
                let collector = self.cx.services().collector();
                tokio::spawn(async move { answer(to, collector.asked(request).await) });
            }
            Request::SetPolicy(request, to) => policies::set_policy(&mut self.cx, request, to),
            Request::RemovePolicy(request, to) => policies::remove_policy(&mut self.cx, request, to),
            Request::Policies(request, to) => answer(to, policies::policies_view(&self.cx, &request)),
            Request::ReplicationSlots(request, to) => {
                answer(to, Ok(super::input_views::list_slots(&self.cx, &request)))
            }
            Request::ChangeIndexes(command, to) => self.cx.commit(Command::ChangeIndexes(command), Then::Done(to)),
            Request::Declare(declare, to) => self.cx.commit(Command::Declare(declare), Then::Done(to)),
            Request::SuspendTable { job, table_id, is_suspended, to } => {
                self.cx.commit(Command::SuspendTable { job, table_id, is_suspended }, Then::Done(to))
            }
            Request::DropTables(job, to) => {
                self.cx.commit(Command::DropTables { job: job.clone() }, Then::TablesDropped(job, to))
            }
            Request::HastenCheckpoint(job, to) => {
                self.cx.dispatch(leader::Event::Step(job, checkpoint::Event::Hastened));
                answer(to, Ok(()));
            }
            Request::Changelogs(to) => answer(to, Ok(self.cx.services().changelogs.clone())),
            Request::Access(change, to) => self.cx.commit(Command::Access(change), Then::Done(to)),
        }
    }
}
