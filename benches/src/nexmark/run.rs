//! Runs and measures one Nexmark query once.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use weir_benches::measure::{cpu_seconds, memory_mib};
use weir_benches::peer::{Cost, Peer};
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::job_until_within;
use weir_proto::pb::client::v1::{JobDetail, JobState, JobSummary};
use weir_sql_tests::nexmark::{BASE_TIME_MS, TABLES, Variables, side_input};

/// How long a run may take.
const PATIENCE: Duration = Duration::from_secs(900);

/// How every query is run.
#[derive(Debug)]
pub(crate) struct Setting {
    pub(crate) events: u64,
    pub(crate) rate: u64,
    pub(crate) parallelism: u32,
    pub(crate) task_managers: u32,
    pub(crate) push_down: bool,
    /// `KEY=VALUE`.
    pub(crate) options: Vec<String>,
}

/// The outcome of a run.
pub(crate) enum Outcome {
    /// The planner rejected the query or the job failed, for this reason.
    Refused(String),
    Measured(Measured),
}

/// The measurements of one run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Measured {
    pub(crate) query: String,
    pub(crate) push_down: bool,
    pub(crate) events: u64,
    /// From all subtasks running to the job finished.
    pub(crate) seconds: f64,
    /// From the submission to all subtasks running.
    pub(crate) start_seconds: f64,
    pub(crate) task_manager_cpu_seconds: f64,
    pub(crate) jobmanager_cpu_seconds: f64,
    pub(crate) rows_out: u64,
    /// The peak memory of each TaskManager.
    pub(crate) task_manager_peak_mib: Vec<f64>,
    pub(crate) jobmanager_peak_mib: f64,
    pub(crate) store_peak_mib: f64,
}

impl Setting {
    /// Returns a query's script, with the `output` and `side_input` paths filled in where it uses them.
    fn script(&self, query: &str, output: String, side_input: String) -> Result<String> {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("nexmark").join(format!("{query}.sql"));
        let text = std::fs::read_to_string(&path).with_context(|| format!("could not read {}", path.display()))?;
        let Self { events, rate, parallelism, push_down, .. } = *self;
        let variables =
            Variables { events, rate, base_time_ms: BASE_TIME_MS, parallelism, push_down, output, side_input };
        let options = self.options.iter().map(|option| {
            let (key, value) = option.split_once('=').with_context(|| format!("{option} is not KEY=VALUE"))?;
            Ok(format!("SET '{key}' = '{value}';\n"))
        });
        let options = options.collect::<Result<String>>()?;
        Ok(variables.fill(&format!("{TABLES}{options}{text}")))
    }
}

/// Runs a query in another engine, which has the generator of the public suite.
pub(crate) fn run_in(peer: &Peer, query: &str, setting: &Setting) -> Result<Cost> {
    let directory = tempfile::tempdir()?;
    let path = |name: &str| directory.path().join(name).display().to_string();
    std::fs::write(path("side_input.csv"), side_input())?;
    let script = setting.script(query, path("out"), path("side_input.csv"))?;
    // That generator does not support the remaining options, and varies its rate unless `next-event.rate` is set.
    let (before, own) = script.split_once("'base-time'").context("the tables have no base-time")?;
    let (_, behind) = own.split_once(");").context("the options of the tables do not end")?;
    std::fs::write(path("query.sql"), format!("{before}'next-event.rate' = '{}');{behind}", setting.rate))?;
    peer.run(Path::new(&path("query.sql")))
}

/// Runs a query on a new cluster started from `binaries`, with or without TLS.
pub(crate) async fn run(query: &str, setting: &Setting, binaries: &Path, tls: bool) -> Result<Outcome> {
    let slots = setting.parallelism.div_ceil(setting.task_managers);
    let start = if tls { Cluster::start_secured } else { Cluster::start_from };
    let cluster = start(binaries, setting.task_managers, slots, &[]);
    let script = setting.script(query, cluster.path("out"), cluster.write("side_input.csv", &side_input()))?;
    let path = cluster.write("query.sql", &script);
    let task_managers: Vec<u32> =
        (1..=setting.task_managers).map(|number| cluster.pid(&format!("tm-{number}"))).collect();
    let jobmanager = cluster.pid("jobmanager");
    let cpu = |pids: &[u32]| pids.iter().map(|pid| cpu_seconds(*pid)).sum::<Result<f64>>();
    let cpu_before = cpu(&task_managers)?;
    let jobmanager_before = cpu(&[jobmanager])?;
    let submitted = Instant::now();
    let ran = cluster.weir(&["--json", "run", "-d", &path]);
    if ran.code != 0 {
        return Ok(Outcome::Refused(ran.stderr.lines().next().unwrap_or("refused").to_owned()));
    }
    let job = serde_json::from_str::<Value>(&ran.stdout)?["id"].as_str().context("a job id")?.to_owned();
    let over = |detail: &JobDetail| {
        let state = detail.summary.as_ref().map(JobSummary::state);
        detail.failures_total > 0 || matches!(state, Some(JobState::Finished | JobState::Failed | JobState::Cancelled))
    };
    let ended = job_until_within(PATIENCE, &cluster, &job, "finished", over).await;
    if let Some(failure) = ended.failures.first() {
        let why = failure.error.as_ref().map(|error| error.message.clone()).unwrap_or_default();
        return Ok(Outcome::Refused(format!("failed: {why}")));
    }
    let detail = cluster.weir_json(&["job", "show", &job]);
    let total = submitted.elapsed().as_secs_f64();
    let ms = |name: &str| detail["job"][name].as_f64().context("a time");
    let seconds = (ms("ended_at_ms")? - ms("started_at_ms")?) / 1000.0;
    anyhow::ensure!(seconds <= total, "the job's times are wrong");
    Ok(Outcome::Measured(Measured {
        query: query.to_owned(),
        push_down: setting.push_down,
        events: setting.events,
        seconds,
        start_seconds: (ms("started_at_ms")? - ms("submitted_at_ms")?) / 1000.0,
        task_manager_cpu_seconds: cpu(&task_managers)? - cpu_before,
        jobmanager_cpu_seconds: cpu(&[jobmanager])? - jobmanager_before,
        rows_out: detail["rows_out"].as_u64().context("a count")?,
        task_manager_peak_mib: task_managers.iter().map(|pid| memory_mib(*pid, "VmHWM")).collect::<Result<_>>()?,
        jobmanager_peak_mib: memory_mib(jobmanager, "VmHWM")?,
        store_peak_mib: memory_mib(cluster.pid("store"), "VmHWM")?,
    }))
}
