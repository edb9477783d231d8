//! Measures the throughput of bounded jobs that run at full speed.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use weir_benches::measure::{cpu_seconds, memory_mib};
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::job_until_within;
use weir_proto::pb::client::v1::{JobDetail, JobState};
use weir_sql_tests::nexmark::{BASE_TIME_MS, TABLES, Variables};

use crate::{Args, FULL_SPEED, TASK_MANAGER, discarded, keyed, numbers};

const PATIENCE: Duration = Duration::from_secs(3600);
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
const HEADER: &str = "| job | rows | s | rows per CPU second | peak memory, MiB | peak disk, MB | misses |\n\
    | --- | ---: | ---: | ---: | ---: | ---: | ---: |";

/// Runs a script on a new cluster and prints a line per phase. A phase has a name and the number of rows that reach
/// stateful operators.
async fn run(args: &Args, script: &str, phases: &[(&str, u64)]) -> Result<()> {
    let cluster = args.cluster()?;
    let pid = cluster.pid(TASK_MANAGER);
    let mut began = (Instant::now(), cpu_seconds(pid)?, 0);
    let job = args.submit(&cluster, script, &["-p", "2"])?;
    let mut ended = std::pin::pin!(ended(&cluster, &job));
    let mut end = 0;
    let mut disk = 0;
    let mut misses = 0;
    for (place, (name, rows)) in phases.iter().enumerate() {
        let is_last = place + 1 == phases.len();
        end += rows;
        let taken = loop {
            if let Ok(detail) = tokio::time::timeout(LOOK_INTERVAL, &mut ended).await {
                ensure!(detail.failures.is_empty(), "{name} has failed: {:?}", detail.failures);
                ensure!(is_last, "the job has ended before it was looked at");
                break end;
            }
            let subtasks = keyed(&cluster)?;
            disk = subtasks.iter().map(|subtask| subtask.disk_bytes).sum::<u64>().max(disk);
            misses = subtasks.iter().map(|subtask| subtask.disk_misses).sum::<u64>().max(misses);
            let taken: u64 = subtasks.iter().map(|subtask| subtask.rows_in).sum();
            if !is_last && taken >= end {
                break taken;
            }
        };
        let now = (Instant::now(), cpu_seconds(pid)?, taken);
        let seconds = (now.0 - began.0).as_secs_f64();
        let rate = (now.2 - began.2) as f64 / (now.1 - began.1);
        let peak = memory_mib(pid, "VmHWM")?;
        let disk = disk / 1_000_000;
        println!("| {name} | {rows} | {seconds:.1} | {rate:.0} | {peak:.0} | {disk} | {misses} |");
        began = now;
    }
    Ok(())
}

async fn ended(cluster: &Cluster, job: &str) -> JobDetail {
    let is_over = |detail: &JobDetail| {
        detail.failures_total > 0 || detail.summary.as_ref().is_some_and(|job| job.state() == JobState::Finished)
    };
    job_until_within(PATIENCE, cluster, job, "finished", is_over).await
}

pub(crate) async fn nexmark(args: &Args, queries: &[String], events: u64) -> Result<()> {
    let (output, side_input) = Default::default();
    let variables = Variables {
        events,
        rate: 100_000,
        base_time_ms: BASE_TIME_MS,
        parallelism: 2,
        push_down: true,
        output,
        side_input,
    };
    println!("{HEADER}");
    for query in queries {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("nexmark").join(format!("{query}.sql"));
        let text = std::fs::read_to_string(&path).with_context(|| format!("could not read {}", path.display()))?;
        // In the order of the script q23 keeps each bid twice, as it does in Flink.
        let order = "SET 'table.optimizer.join-reorder-enabled' = 'false';";
        let script =
            variables.fill(&format!("{TABLES}{order}{text}")).replace("'10 s'", &format!("'{}'", args.checkpoints));
        run(args, &script, &[(query, events)]).await?;
    }
    Ok(())
}

pub(crate) async fn operators(args: &Args, keys: u64) -> Result<()> {
    let tables = format!(
        "{} CREATE VIEW a AS SELECT MOD(n, CAST({keys} AS BIGINT)) AS k, n, CAST(r AS STRING) AS s, t FROM numbers;",
        numbers("numbers", Some(2 * keys), FULL_SPEED)
    );
    // Longer than the time span of the input, so that no state expires early.
    let long = "INTERVAL '30' DAY";
    let window =
        |window: String| format!("SELECT k, MAX(s) AS s FROM TABLE({window}) GROUP BY k, window_start, window_end");
    let ranked = |last| {
        format!(
            "SELECT k, s FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY s) AS place FROM a) WHERE place <= {last}"
        )
    };
    let halves =
        format!("(SELECT * FROM a WHERE n < {keys}) l LEFT JOIN (SELECT * FROM a WHERE n >= {keys}) r ON l.k = r.k");
    let queries = [
        ("aggregate", "SELECT k, COUNT(*) AS c, MAX(s) AS s FROM a GROUP BY k".to_owned()),
        ("DISTINCT", "SELECT k, COUNT(DISTINCT s) AS c FROM a GROUP BY k".to_owned()),
        (
            "retracted MAX",
            "SELECT k / 2 AS half, MAX(s) AS s FROM (SELECT k, MIN(s) AS s FROM a GROUP BY k) GROUP BY k / 2"
                .to_owned(),
        ),
        ("TUMBLE", window(format!("TUMBLE(TABLE a, DESCRIPTOR(t), {long})"))),
        ("HOP", window(format!("HOP(TABLE a, DESCRIPTOR(t), INTERVAL '15' DAY, {long})"))),
        ("SESSION", window(format!("SESSION(TABLE a PARTITION BY k, DESCRIPTOR(t), {long})"))),
        ("join", format!("SELECT l.s, r.s AS other FROM {halves}")),
        ("interval join", format!("SELECT l.s, r.s AS other FROM {halves} AND r.t BETWEEN l.t AND l.t + {long}")),
        ("Top-N", ranked(2)),
        ("deduplication", ranked(1)),
        ("OVER", "SELECT k, MAX(s) OVER (PARTITION BY k ORDER BY t ROWS 2 PRECEDING) AS s FROM a".to_owned()),
    ];
    println!("{HEADER}");
    for (name, query) in queries {
        run(args, &format!("{tables}{}", discarded(&query)), &[(name, 2 * keys)]).await?;
    }
    Ok(())
}

pub(crate) async fn updates(args: &Args, keys: u64, updates: u64) -> Result<()> {
    // The logarithm of a key that follows Zipf's law is spread evenly.
    let random = format!("CASE WHEN n < {} THEN r * {keys} ELSE POWER({keys}, r) - 1 END", keys + updates);
    let key = format!("CASE WHEN n < {keys} THEN n ELSE CAST({random} AS BIGINT) END");
    let query = discarded(&format!(
        "SELECT k, COUNT(*) AS c, SUM(n) AS total FROM (SELECT {key} AS k, n FROM numbers) GROUP BY k"
    ));
    let numbers = numbers("numbers", Some(keys + 2 * updates), FULL_SPEED);
    let script = format!("SET 'table.optimizer.agg-phase-strategy' = 'ONE_PHASE'; {numbers}{query}");
    println!("{HEADER}");
    run(args, &script, &[("new keys", keys), ("uniform", updates), ("Zipf", updates)]).await
}
