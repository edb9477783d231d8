//! `weir run` and `weir explain`. A script runs as one job or, with `table.dml-sync`, as a sequence of jobs.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

use serde_json::{Value, json};
use tonic::Streaming;
use weir_api_json::jobs::{Job, SubmittedJob, source_warnings};
use weir_proto::from_status;
use weir_proto::pb::client::v1 as pb;
use weir_types::restore::RestorePlan;
use weir_types::spelling::plural;
use weir_types::{Code, Error, Result};

use crate::args::{Global, PlanArgs, RunArgs};
use crate::artifacts::Uploader;
use crate::cluster::file::ClusterFile;
use crate::commands::{restore_plan, show, snapshots};
use crate::connect::{self, JobManager, Once};
use crate::identity::Identity;
use crate::output::{self, Progress, count};

/// The setting that makes each statement wait for the job of the preceding INSERT to finish.
pub(crate) const DML_SYNC: &str = "table.dml-sync";

/// `weir run`.
pub(crate) async fn run(global: &Global, args: RunArgs) -> Result<()> {
    let once = Once::new(args.request_id);
    let mut request = request(global, &args.script, &args.plan).await?;
    request.request_id.clone_from(&once.id);
    request.restore_from = args.from_savepoint.map(snapshots::local_path).transpose()?;
    request.allow_non_restored_state = args.allow_non_restored_state;
    request.allow_duplicates = args.allow_duplicates;
    if let Some(mode) = args.claim_mode {
        request.options.insert("execution.state-recovery.claim-mode".to_owned(), mode);
    }
    let jobs = count_jobs(global, &request).await?;
    if jobs > 1 && request.restore_from.is_some() {
        return Err(Error::invalid(format!("the script runs as {jobs} jobs, but a snapshot restores one")).with_hint(format!(
            "Remove the INSERTs that have finished, or add --set {DML_SYNC}=false if the snapshot's job ran all of them."
        )));
    }
    if args.only_plan {
        return plan_restore(global, request).await;
    }
    let mut warned = Vec::new();
    for index in 0..jobs {
        let is_last = index + 1 == jobs;
        let once = if index == 0 { once.clone() } else { once.numbered(index) };
        let job_index = (jobs > 1).then_some(index);
        let request = pb::SubmitRequest { request_id: once.id.clone(), job_index, ..request.clone() };
        let submit = |mut jobmanager: JobManager, request| async move { jobmanager.submit(request).await };
        let job = connect::ask_once(global, &once, request, submit).await?;
        if !global.json {
            let new: Vec<String> = job.warnings.iter().filter(|warning| !warned.contains(*warning)).cloned().collect();
            output::warn(&new);
            warned.extend(new);
        }
        if args.detached && is_last {
            return if global.json {
                output::print_view(&SubmittedJob::from(&job))
            } else {
                output::print(&format!("Job {} ({}) submitted\n", job.job_id, job.name))
            };
        }
        match attend(global, &job).await? {
            Some(ended) if is_last => return report_end(global, &job, &ended),
            Some(ended) => check_finished(&ended)?,
            None if is_last => return Ok(()),
            None => {
                let what = format!("interrupted during job {} of {jobs}; the later ones were not submitted", index + 1);
                return Err(Error::new(Code::Cancelled, what));
            }
        }
    }
    Ok(())
}

/// Returns the number of jobs that the script runs as, which is at least one.
pub(super) async fn count_jobs(global: &Global, request: &pb::SubmitRequest) -> Result<u32> {
    // Avoid planning the script twice when it cannot be using `table.dml-sync`.
    if !request.sql.contains(DML_SYNC) && !request.options.contains_key(DML_SYNC) {
        return Ok(1);
    }
    planned_jobs(global, request).await
}

/// Plans a script, and returns the number of its jobs.
pub(super) async fn planned_jobs(global: &Global, request: &pb::SubmitRequest) -> Result<u32> {
    let explain = |mut jobmanager: JobManager, request| async move { jobmanager.explain(request).await };
    let request = pb::SubmitRequest { restore_from: None, ..request.clone() };
    Ok(connect::ask(global, request, explain).await?.jobs.max(1))
}

/// Follows a submitted job to its end. Returns `None` if the user interrupts, which leaves the job running.
async fn attend(global: &Global, job: &pb::SubmitReply) -> Result<Option<pb::JobDetail>> {
    if !global.json {
        output::print(&format!("Job {} ({}) submitted; Ctrl-C leaves it running\n", job.job_id, job.name))?;
    }
    tokio::select! {
        ended = follow(global, &job.job_id, global.json, |_| false) => ended.map(Some),
        _ = tokio::signal::ctrl_c() => {
            if global.json {
                output::print_view(&SubmittedJob::from(job))?;
            } else {
                output::print(&format!("\nJob {} keeps running; stop it with `weir stop {}`\n", job.job_id, job.job_id))?;
            }
            Ok(None)
        }
    }
}

fn report_end(global: &Global, job: &pb::SubmitReply, ended: &pb::JobDetail) -> Result<()> {
    let Some(summary) = &ended.summary else { return Ok(()) };
    if global.json {
        let of_sources = source_warnings(ended);
        let mut ended = json!(Job::from(summary));
        ended["warnings"] = json!([job.warnings.clone(), of_sources].concat());
        output::print_json(&ended)?;
    }
    match summary.state() {
        // Fail, so that a calling script does not treat the job's output as complete.
        pb::JobState::Cancelled | pb::JobState::Suspended => {
            let state = show::job_state(summary).to_lowercase();
            Err(Error::new(Code::Cancelled, format!("job {} ({}) was {state}", summary.id, summary.name)))
        }
        _ => Ok(()),
    }
}

/// Checks that a job has written all its rows, so that the statements after it may run.
///
/// # Errors
/// `CANCELLED` if it was stopped or cancelled.
pub(crate) fn check_finished(ended: &pb::JobDetail) -> Result<()> {
    let summary = ended.summary.clone().unwrap_or_default();
    if summary.state() == pb::JobState::Finished {
        return Ok(());
    }
    let state = summary.state().as_str_name();
    Err(Error::new(Code::Cancelled, format!("job {} ({}) is {state} and has not finished", summary.id, summary.name))
        .with_detail("The statements after its INSERT were not run."))
}

/// Prints the restore plan, and fails if the restore would be rejected.
async fn plan_restore(global: &Global, request: pb::SubmitRequest) -> Result<()> {
    let reply =
        connect::ask(global, request, |mut jobmanager, request| async move { jobmanager.plan_restore(request).await })
            .await?;
    let plan: RestorePlan = serde_json::from_str(&reply.json).map_err(|error| {
        Error::internal("could not decode the plan returned by the JobManager").with_detail(error.to_string())
    })?;
    if global.json {
        let json = serde_json::to_value(&plan);
        output::print_json(&json.map_err(|error| Error::internal(error.to_string()))?)?;
    } else {
        output::print(&restore_plan::text(&plan))?;
    }
    plan.check()
}

/// Follows a job across leader changes until it ends or `enough` returns `true`. Prints state changes and progress
/// unless `quiet` is set.
pub(crate) async fn follow(
    global: &Global,
    job: &str,
    quiet: bool,
    enough: impl Fn(&pb::JobDetail) -> bool,
) -> Result<pb::JobDetail> {
    loop {
        let request = pb::JobRequest { job: job.to_owned(), ..Default::default() };
        let watch = |mut jobmanager: JobManager, request| async move { jobmanager.watch_job(request).await };
        let updates = connect::ask(global, request, watch).await.map_err(|error| lost(job, error))?;
        if let Some(ended) = follow_while_led(updates, quiet, &enough).await? {
            return Ok(ended);
        }
    }
}

/// Follows a job on the current leader. Returns `None` if the leadership or the connection is lost.
async fn follow_while_led(
    mut updates: Streaming<pb::JobDetail>,
    quiet: bool,
    enough: &impl Fn(&pb::JobDetail) -> bool,
) -> Result<Option<pb::JobDetail>> {
    let mut progress = Progress::new();
    let mut shown = None;
    let mut warned = Vec::new();
    let mut restarted = String::new();
    let mut waiting = String::new();
    loop {
        let detail = match updates.message().await {
            Ok(Some(detail)) => detail,
            Ok(None) => break,
            // A status without details comes from a broken connection, not from a JobManager.
            Err(status) if status.details().is_empty() => break,
            Err(status) => {
                let error = from_status(&status);
                return if error.code == Code::NotLeader { Ok(None) } else { Err(error) };
            }
        };
        let Some(summary) = &detail.summary else { continue };
        let state = summary.state();
        if shown != Some(state) && !quiet {
            progress.clear();
            output::print(&format!("{}\n", state.as_str_name()))?;
        }
        shown = Some(state);
        let warnings = source_warnings(&detail);
        // A warning that persists changes its detail with every retry, so only additional ones are printed.
        if warnings.len() > warned.len() && !quiet {
            progress.clear();
            output::warn(&warnings.iter().filter(|warning| !warned.contains(*warning)).cloned().collect::<Vec<_>>());
        }
        warned = warnings;
        match summary.failure.clone().map(Error::from) {
            Some(error) if state == pb::JobState::Failed => return Err(error),
            Some(error) if state == pb::JobState::Restarting => {
                let why = error.to_string();
                if why != restarted && !quiet {
                    progress.clear();
                    output::print(&format!("  because of {why}\n"))?;
                }
                restarted = why;
            }
            _ if !detail.waiting_for.is_empty() => {
                let reasons = detail.waiting_for.join("; ");
                if reasons != waiting && !quiet {
                    progress.clear();
                    output::print(&format!("  waiting: {reasons}\n"))?;
                } else if reasons != waiting && reasons.contains(": ") {
                    // Only a wait that an error prolongs has a cause after the colon.
                    output::warn(&[format!("job {} is waiting for {reasons}", summary.id)]);
                }
                waiting = reasons;
            }
            _ if quiet => {}
            _ => progress.show(&format!(
                "{} read, {} written",
                plural(count(detail.rows_in), "row"),
                count(detail.rows_out)
            )),
        }
        if show::has_ended(state) || enough(&detail) {
            return Ok(Some(detail));
        }
    }
    Ok(None)
}

/// Makes an error that occurred while following a job non-retryable. The job already exists, so rerunning the script
/// would submit a duplicate.
fn lost(job: &str, error: Error) -> Error {
    if !error.code.is_retryable() {
        return error;
    }
    Error { code: Code::Io, ..error }
        .with_hint(format!("Job {job} continues if the JobManager comes back; check it with `weir job show {job}`."))
}

/// `weir explain`.
pub(crate) async fn explain(global: &Global, script: &Path, plan: &PlanArgs) -> Result<()> {
    let request = request(global, script, plan).await?;
    let reply =
        connect::ask(global, request, |mut jobmanager, request| async move { jobmanager.explain(request).await })
            .await?;
    if !global.json {
        output::warn(&reply.warnings);
        return output::print(&format!("{}\n", reply.text.trim_end()));
    }
    match serde_json::from_str(&reply.json) {
        // A script's plan is a JSON object, whereas multiple EXPLAIN statements produce an array.
        Ok(Value::Object(mut plan)) => {
            plan.insert("warnings".to_owned(), json!(reply.warnings));
            output::print(&format!("{}\n", Value::Object(plan)))
        }
        _ => {
            output::warn(&reply.warnings);
            output::print(&format!("{}\n", reply.json.trim_end()))
        }
    }
}

/// Builds the submit request for the script at `path`, and uploads the files that the script names.
pub(super) async fn request(global: &Global, path: &Path, plan: &PlanArgs) -> Result<pb::SubmitRequest> {
    let identity = Identity::load(global)?;
    let mut sql = read_script(path)?;
    let stem = path.file_stem().and_then(|stem| stem.to_str()).filter(|stem| *stem != "-");
    let mut options = settings(&plan.set)?;
    add_working_directory(global, &mut options);
    if let Some(parallelism) = plan.parallelism {
        options.insert("parallelism.default".to_owned(), parallelism.to_string());
    }
    if let Some(least) = plan.min_parallelism {
        options.insert("parallelism.min".to_owned(), least.to_string());
    }
    if let Some(name) = &plan.name {
        options.insert("pipeline.name".to_owned(), name.clone());
    }
    let owner = identity.owner(&plan.owner)?;
    let namespace = identity.namespace(&plan.namespace)?.unwrap_or_default();
    Uploader { global, owner: &owner, namespace: &namespace }.upload_all(&mut sql, &mut options).await?;
    Ok(pb::SubmitRequest {
        request_id: connect::request_id(),
        sql,
        name: stem.map(str::to_owned),
        options,
        owner,
        namespace,
        ..pb::SubmitRequest::default()
    })
}

/// Makes `FROM 'file'` relative to the current directory, if the command addresses the local cluster.
pub(crate) fn add_working_directory(global: &Global, options: &mut BTreeMap<String, String>) {
    if let Ok(Some(local)) = ClusterFile::read(&global.dir)
        && global.jobmanager.as_ref().is_none_or(|address| *address == local.jobmanager)
        && let Ok(directory) = std::env::current_dir()
    {
        options.entry(weir_sql::WORKING_DIRECTORY.to_owned()).or_insert_with(|| directory.display().to_string());
    }
}

/// Parses the `--set KEY=VALUE` arguments.
///
/// # Errors
/// `INVALID_ARGUMENT` if an argument has no `=`.
pub(crate) fn settings(set: &[String]) -> Result<BTreeMap<String, String>> {
    let setting = |setting: &String| {
        let (key, value) = setting.split_once('=').ok_or_else(|| {
            Error::invalid(format!("{setting:?} is not a setting")).with_hint("Write --set KEY=VALUE.")
        })?;
        Ok((key.trim().to_owned(), value.trim().to_owned()))
    };
    set.iter().map(setting).collect()
}

/// Reads a script. The path `-` means standard input.
///
/// # Errors
/// `NOT_FOUND` or `IO`; `INVALID_SQL` if the script is neither UTF-8 nor UTF-16.
pub(crate) fn read_script(path: &Path) -> Result<String> {
    if path.extension().is_some_and(|extension| extension == "jar") {
        return Err(Error::new(
            Code::InvalidSql,
            format!("{} is a Java archive, but Weir runs SQL scripts", path.display()),
        )
        .with_hint("Write the job in SQL. A script can call the functions of a jar after ADD JAR."));
    }
    let read = if path == Path::new("-") {
        let mut bytes = Vec::new();
        std::io::stdin().read_to_end(&mut bytes).map(|_| bytes)
    } else {
        std::fs::read(path)
    };
    let bytes = read.map_err(|error| {
        let message = format!("could not read the script {}", path.display());
        if error.kind() == std::io::ErrorKind::NotFound {
            let is_statement = path.to_string_lossy().contains(' ') && path.extension().is_none_or(|end| end != "sql");
            let hint = is_statement.then(|| "The argument must be a file. `weir sql -e` runs a statement.".to_owned());
            return Error { hint, ..Error::not_found(message).with_detail(error.to_string()) };
        }
        Error::io(message, &error)
    })?;
    script_text(bytes).map_err(|line| {
        Error::new(Code::InvalidSql, format!("the script {} is not valid UTF-8 or UTF-16", path.display()))
            .with_detail(format!("line {line} contains an invalid byte sequence"))
            .with_hint("Save it as UTF-8.")
    })
}

/// Decodes a script as UTF-8 or as UTF-16, which PowerShell and some editors write. On failure, returns the number of
/// the invalid line.
///
/// A script starts with an ASCII character, so UTF-16 without a byte order mark is detected by a zero byte in the first
/// code unit.
fn script_text(bytes: Vec<u8>) -> Result<String, usize> {
    let unit = match bytes[..] {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => u16::from_be_bytes,
        _ => {
            return String::from_utf8(bytes).map_err(|error| {
                let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
                1 + valid.iter().filter(|byte| **byte == b'\n').count()
            });
        }
    };
    let (units, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(units.len());
    for character in char::decode_utf16(units.iter().map(|pair| unit(*pair))) {
        text.push(character.map_err(|_| 1 + text.matches('\n').count())?);
    }
    if rest.is_empty() { Ok(text) } else { Err(1 + text.matches('\n').count()) }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use tonic::codegen::http::{Request, Response};
    use tonic::codegen::{BoxFuture, Context, Poll, Service};
    use tonic::transport::server::TcpIncoming;
    use weir_proto::to_status;

    use super::*;

    /// A JobManager that loses its leadership when it is first asked to watch a job, and then has no such job.
    #[derive(Clone, Default)]
    struct Deposed(Arc<AtomicBool>);

    impl tonic::server::NamedService for Deposed {
        const NAME: &'static str = "weir.client.v1.Client";
    }

    impl Service<Request<tonic::body::Body>> for Deposed {
        type Response = Response<tonic::body::Body>;
        type Error = Infallible;
        type Future = BoxFuture<Self::Response, Infallible>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, request: Request<tonic::body::Body>) -> Self::Future {
            let watches = request.uri().path().ends_with("/WatchJob");
            let code = if watches && !self.0.swap(true, Ordering::Relaxed) { Code::NotLeader } else { Code::NotFound };
            let refused = to_status(&Error::new(code, "refused")).into_http();
            Box::pin(async move { Ok(refused) })
        }
    }

    #[test]
    fn scripts_are_decoded_from_utf8_and_utf16() {
        let script = "-- Größe\nSELECT '😀';";
        let in_utf16 = |mark: &str, to_bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            format!("{mark}{script}").encode_utf16().flat_map(to_bytes).collect()
        };
        for bytes in [
            script.into(),
            in_utf16("", u16::to_le_bytes),
            in_utf16("\u{feff}", u16::to_le_bytes),
            in_utf16("", u16::to_be_bytes),
            in_utf16("\u{feff}", u16::to_be_bytes),
        ] {
            assert_eq!(script_text(bytes).unwrap().trim_start_matches('\u{feff}'), script);
        }
        assert_eq!(script_text(b"SELECT 1;\n-- Gr\xf6\xdfe".to_vec()), Err(2));
        assert_eq!(script_text(b"S\0E\0\n\0\x00\xd8".to_vec()), Err(2));
        assert_eq!(script_text(b"S\0E".to_vec()), Err(1));
    }

    #[tokio::test]
    async fn a_job_is_followed_to_the_next_leader_also_before_anything_was_heard_of_it() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let jobmanager = Deposed::default();
        let server = tonic::transport::Server::builder().add_service(jobmanager.clone());
        tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
        let global = Global {
            jobmanager: Some(address),
            store: None,
            ca: None,
            dir: "nowhere".into(),
            config: None,
            token_file: None,
            json: false,
        };
        assert_eq!(follow(&global, "clicks", true, |_| false).await.unwrap_err().code, Code::NotFound);
        assert!(jobmanager.0.load(Ordering::Relaxed));
    }
}
