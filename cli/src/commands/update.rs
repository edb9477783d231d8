//! `weir update`: replaces the script of a running job and follows the progress.

use std::time::Duration;

use weir_api_json::jobs::JobUpdate;
use weir_proto::pb::client::v1 as pb;
use weir_types::spelling::plural;
use weir_types::{Code, Error, Result};

use crate::args::Global;
use crate::args::update::UpdateArgs;
use crate::artifacts::Uploader;
use crate::commands::run::{add_working_directory, read_script, settings};
use crate::connect::{self, JobManager, Once};
use crate::identity::Identity;
use crate::output;
use crate::time::moment;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) async fn run(global: &Global, args: UpdateArgs) -> Result<()> {
    let namespace = Identity::load(global)?.namespace(&args.namespace)?;
    if args.status || args.cancel {
        let request = pb::JobRequest { job: args.job, namespace, force: args.force, ..pb::JobRequest::default() };
        if args.cancel {
            let cancel = |mut jobmanager: JobManager, request| async move { jobmanager.cancel_update(request).await };
            let update = connect::ask(global, request, cancel).await?;
            if !global.json {
                output::warn(&update.warnings);
            }
            return print_state(global, &update);
        }
        let update = connect::ask(global, request, describe).await?;
        print_steps(global, &update)?;
        return print_state(global, &update);
    }
    let mut options = settings(&args.set)?;
    let mut sql = String::new();
    if let Some(script) = &args.script {
        add_working_directory(global, &mut options);
        sql = read_script(script)?;
        Uploader { global, owner: "", namespace: namespace.as_deref().unwrap_or_default() }
            .upload_all(&mut sql, &mut options)
            .await?;
    }
    let once = Once::new(args.request_id);
    let request = pb::UpdateJobRequest {
        skips_quotas: false,
        request_id: once.id.clone(),
        job: args.job,
        namespace,
        sql,
        options,
        rollback: args.rollback,
        plan_only: args.plan,
        from_now: args.from_now,
        keep_savepoint_ms: args.keep_savepoint.map(|span| u64::try_from(span.0.as_millis()).unwrap_or(u64::MAX)),
        resync: None,
        resumes: args.resume,
        earlier_scripts: Vec::new(),
        owner: String::new(),
    };
    let update = connect::ask_once(global, &once, request, start).await?;
    report(global, update, !args.plan && !args.detached).await
}

/// Prints the plan of an update and its state, which is the final one if the command `waits`.
pub(super) async fn report(global: &Global, mut update: pb::JobUpdate, waits: bool) -> Result<()> {
    print_steps(global, &update)?;
    if waits {
        update = follow(global, update).await?;
    }
    print_state(global, &update)
}

pub(super) async fn start(
    mut jobmanager: JobManager,
    request: pb::UpdateJobRequest,
) -> Result<tonic::Response<pb::JobUpdate>, tonic::Status> {
    jobmanager.update_job(request).await
}

pub(super) async fn describe(
    mut jobmanager: JobManager,
    request: pb::JobRequest,
) -> Result<tonic::Response<pb::JobUpdate>, tonic::Status> {
    jobmanager.describe_update(request).await
}

/// Waits until an update has completed.
pub(super) async fn follow(global: &Global, started: pb::JobUpdate) -> Result<pb::JobUpdate> {
    let request = pb::JobRequest { job: started.job_id.clone(), ..pb::JobRequest::default() };
    let name = format!("update {} of job {}", started.number, started.job_id);
    let mut line = output::Progress::new();
    let result = loop {
        let update = connect::ask(global, request.clone(), describe).await?;
        if update.number != started.number {
            break Err(Error::new(
                Code::FailedPrecondition,
                format!("{name} has ended, and another update has started"),
            ));
        }
        if let Some(error) = update.failure.clone().map(Error::from) {
            break Err(Error { message: format!("{name} has failed: {}", error.message), ..error });
        }
        match update.state.as_str() {
            "COMPLETED" => break Ok(pb::JobUpdate { warnings: started.warnings, ..update }),
            "CANCELLED" => break Err(Error::new(Code::Cancelled, format!("{name} was cancelled"))),
            _ => line.show(&state_text(&update)),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    line.clear();
    result
}

fn print_steps(global: &Global, update: &pb::JobUpdate) -> Result<()> {
    if global.json {
        return Ok(());
    }
    output::warn(&update.warnings);
    let rows = update.steps.iter().map(|step| vec![step.operator.clone(), step.action.clone(), step.detail.clone()]);
    output::print(&output::table(&["operator", "action", "detail"], &[], rows))
}

fn state_text(update: &pb::JobUpdate) -> String {
    let mut text = format!("Update {} of job {}: {}", update.number, update.job_id, update.state);
    if update.records_total > 0 {
        text += &format!(
            ", {} of {}",
            output::count(update.records_read),
            plural(output::count(update.records_total), "record")
        );
    }
    text
}

fn print_state(global: &Global, update: &pb::JobUpdate) -> Result<()> {
    if global.json {
        return output::print_view(&JobUpdate::from(update));
    }
    let mut text = state_text(update) + "\n";
    text.extend(update.failure.clone().map(|failure| format!("Failure: {}\n", Error::from(failure))));
    text.extend(update.savepoint.as_ref().map(|savepoint| format!("Savepoint of the old version: {savepoint}\n")));
    if let Some(at) = update.savepoint_expires_at_ms {
        text += &format!(
            "It expires at {}, unless you pin it. `weir snapshots show` reports the input that it retains.\n",
            moment(at)
        );
    }
    output::print(&text)
}
