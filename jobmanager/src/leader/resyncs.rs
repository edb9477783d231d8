//! Starts a resync when the sources of a job report that their tables are out of sync, or when a replicated database has
//! changed or one of its tables must be parked. It fails a job that needs a resync and cannot have one.

use std::collections::BTreeMap;

use weir_connector_kinds::cdc::RESYNC_HINT;
use weir_connector_kinds::replication::{Replication, SchemaChangeBehavior, parks_tables};
use weir_coordination::leader::Event as CoreEvent;
use weir_coordination::metadata::{Command, JobRecord};
use weir_coordination::scheduler;
use weir_coordination::update::{Drift, Resync, ResyncSchedule, is_inherent_rejection};
use weir_types::ids::{Attempt, JobId, RequestId};
use weir_types::job::JobState;
use weir_types::{Code, Error, Result};

use super::Then;
use super::context::Context;
use super::replications::{PolledSource, SourceStatus, SourceWatch};
use crate::event::Event;
use crate::planning::following::Followed;
use crate::planning::resyncs::ResyncOrder;

/// The outcome of planning an automatic resync.
#[derive(Debug)]
pub(crate) struct PlannedResync {
    job: JobId,
    attempt: Attempt,
    /// The reason why a table has halted, if the plan is only for halted tables.
    cause: Option<Error>,
    followed: Result<Followed>,
}

/// The schedules of the automatic resyncs of all jobs.
#[derive(Default)]
pub(super) struct Resyncs {
    schedules: BTreeMap<JobId, ResyncSchedule>,
    watches: BTreeMap<JobId, SourceWatch>,
}

impl Resyncs {
    /// Plans the resyncs that are due.
    pub(super) fn resync_jobs(&mut self, cx: &mut Context) {
        let now = cx.clock().now();
        for (ended, _) in
            self.schedules.extract_if(.., |job, _| cx.core().snapshots_of(job).is_none()).collect::<Vec<_>>()
        {
            self.watches.remove(&ended);
            cx.set_replication_problem(&ended, None);
        }
        let cx = &*cx;
        cx.state(|state| {
            for (id, _) in cx.core().jobs() {
                let schedule = self.schedules.entry(id.clone()).or_default();
                let Some((job, counters)) = state.jobs.get(id).zip(cx.core().counters(id)) else { continue };
                schedule.observe(now, job.update.as_ref().map(|update| (update.number, update.state)));
                let Some(number) =
                    job.next_update().ok().filter(|_| job.state == JobState::Running && job.pending_undo().is_none())
                else {
                    continue;
                };
                let watch = self.watches.entry(id.clone()).or_default();
                if watch.is_polling() {
                    continue;
                }
                watch.observe(now, job);
                let drift = Drift { has_schema_change: watch.has_changed(), ..Drift::of(job, counters) };
                let Ok(request) = RequestId::new(format!("resync-{}", uuid::Uuid::new_v4().simple())) else {
                    continue;
                };
                let Some(mut tables) = schedule.start(now, number, &drift) else {
                    if !schedule.is_running() {
                        watch.poll(cx, job);
                    }
                    continue;
                };
                let mut lost = drift.failed;
                // A table that cannot be parked is copied again. If it fails once more, it fails the job.
                let parked_max = if parks_tables(&job.graph) { job.sources.len().saturating_sub(1) } else { 0 };
                while lost.len() > parked_max {
                    tables.extend(lost.pop_last().map(|(table, _)| table));
                }
                let failures = watch.on_planning(now, job, &lost, schedule.failures());
                let cause = drift.cause.filter(|_| tables == drift.halted);
                let order = ResyncOrder {
                    id: request,
                    job: JobRecord::clone(job),
                    number,
                    tables,
                    resync: Resync::default(),
                    is_automatic: true,
                    is_plan_only: false,
                    time_index: cx.core().time_index(id).with_retained(state, job),
                    failures,
                };
                plan_resync(cx, order, cause);
            }
        });
    }

    pub(super) fn on_source_polled(&mut self, cx: &mut Context, polled: PolledSource) {
        let Some(watch) = self.watches.get_mut(&polled.job) else { return };
        watch.on_polled(cx.clock().now(), &polled);
        let PolledSource { job, attempt, status, .. } = polled;
        match status {
            Ok(SourceStatus::Current(problem)) => cx.set_replication_problem(&job, problem),
            Ok(SourceStatus::Changed | SourceStatus::Obstructed(_)) => {}
            Ok(SourceStatus::Forbidden(error)) => {
                cx.dispatch(CoreEvent::Schedule(scheduler::Event::Broken(job, attempt, error)))
            }
            Err(error) => cx.set_replication_problem(&job, Some(error)),
        }
    }

    pub(super) fn on_resync_planned(&mut self, cx: &mut Context, planned: PlannedResync) {
        let PlannedResync { job, attempt, cause, followed } = planned;
        let error = match followed {
            Ok(followed) => return self.begin_resync(cx, job, followed),
            Err(error) => error,
        };
        let behavior = cx.state(|state| Some(Replication::of(&state.jobs.get(&job)?.graph)?.behavior));
        if behavior.is_some() {
            let message = format!("the job cannot follow the tables of its source: {}", error.message);
            cx.set_replication_problem(&job, Some(Error { message, ..error.clone() }));
        }
        let is_permanent = !error.code.is_retryable() && !matches!(error.code, Code::Io | Code::ResourceExhausted);
        // The other tables of a replication keep streaming until the obstacle, such as a view, has been removed.
        let waits = behavior.is_some_and(|it| it != SchemaChangeBehavior::Exception) && !is_inherent_rejection(&error);
        match cause {
            _ if !is_permanent => {}
            Some(_) if waits => {}
            Some(cause) => {
                let failure = Error { detail: Some(error.message.clone()), facts: None, ..cause };
                let failure = Error { hint: remedy(&error, &failure), ..failure };
                cx.dispatch(CoreEvent::Schedule(scheduler::Event::Broken(job.clone(), attempt, failure)));
            }
            None => {
                let now = cx.clock().now();
                self.schedules.get_mut(&job).into_iter().for_each(|schedule| schedule.postpone_suspects(now));
            }
        }
        self.on_resync_begun(cx, &job, Err(error));
    }

    fn begin_resync(&mut self, cx: &mut Context, job: JobId, followed: Followed) {
        let now = cx.clock().now();
        cx.state(|state| {
            if let Some((watch, record)) = self.watches.get_mut(&job).zip(state.jobs.get(&job)) {
                watch.on_planned(now, record, &followed);
            }
        });
        if let Some(report) = followed.withheld.report() {
            if cx.replication_problem(&job).is_none_or(|known| !known.message.contains(&report.message)) {
                for (table, error) in &followed.withheld.0 {
                    tracing::warn!(%job, table, %error, "a table is parked");
                }
            }
            cx.set_replication_problem(&job, Some(report));
        }
        match followed.update {
            Some((update, _)) => cx.commit(Command::BeginUpdate(Box::new(update)), Then::Resync(job)),
            None => self.schedules.get_mut(&job).into_iter().for_each(ResyncSchedule::withdraw),
        }
    }

    pub(super) fn on_resync_begun(&mut self, cx: &mut Context, job: &JobId, result: Result<()>) {
        self.schedules.get_mut(job).into_iter().for_each(ResyncSchedule::planned);
        match result {
            Ok(()) => cx.dispatch(CoreEvent::UpdateRequested(job.clone())),
            Err(error) => tracing::warn!(%job, code = %error.code, %error, "could not start a resync"),
        }
    }
}

fn plan_resync(cx: &Context, order: ResyncOrder, cause: Option<Error>) {
    let planner = cx.services().planner.clone();
    let job = order.job.id.clone();
    let attempt = order.job.attempt;
    if !order.tables.is_empty() {
        tracing::info!(%job, tables = ?order.tables, "planning a resync of tables that are out of sync");
    }
    cx.work(async move {
        let followed = Box::pin(planner.plan_resync(order)).await;
        Event::ResyncPlanned(Box::new(PlannedResync { job, attempt, cause, followed }))
    });
}

/// Returns the hint of a job that fails with `cause`, because its resync was rejected with `rejection`. Another resync
/// is suggested only if a change in the database can make it possible.
fn remedy(rejection: &Error, cause: &Error) -> Option<String> {
    let cause = cause.hint.as_deref().unwrap_or_default();
    let cause = if is_inherent_rejection(rejection) { cause.replace(RESYNC_HINT, "") } else { cause.to_owned() };
    Some(format!("{} {}", rejection.hint.as_deref().unwrap_or_default(), cause.trim()).trim().to_owned())
}
