//! Measures the cost of a savepoint for a running job.
//!
//! The results are the savepoint's write rate, the job's rows per second before, during and after it, the pause in
//! processing, and the restore time. One job runs at full load on a cluster of real processes, and keeps a count for
//! each of a given number of keys in one long window. The job is then restored from its last savepoint and saved again
//! without load, and that rate is compared with the disk's raw rate in the same minute.
//!
//! The harness reads the current counters of the TaskManagers from `/subtasks` every 25 ms. A savepoint lasts from the
//! commit of its reservation to the commit of its completion, by the JobManager's clock. The row counts at those two
//! instants are interpolated between the adjacent samples.

mod rows;

use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use clap::{Parser, ValueEnum};
use serde_json::Value;
use weir_benches::measure::median;
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::job_in_state;
use weir_proto::pb::client::v1::JobState;
use weir_sql_tests::nexmark::{BASE_TIME_MS, TABLES, Variables};
use weir_testkit::disk::write_rate;

use rows::Samples;

/// How long the job is watched before and after each savepoint.
const WATCHED: Duration = Duration::from_secs(2);
/// Events a second of event time: so many that no window ends while this runs.
const RATE: u64 = 10_000_000;
/// Events per second of the nearly idle job.
const QUIET_RATE: u32 = 1_000;
/// State is complete when it has grown by less than a thousandth in this time.
const SETTLED: Duration = Duration::from_secs(3);

/// Measure savepoints of a job at full load.
#[derive(Debug, Parser)]
struct Args {
    /// Keys of the job's state
    #[arg(long, default_value_t = 5_000_000)]
    keys: u64,
    /// In what order keys change
    #[arg(long, value_enum, default_value_t = Pattern::Recent)]
    pattern: Pattern,
    /// Savepoints
    #[arg(long, default_value_t = 15)]
    savepoints: u32,
    /// Parallelism, over as many TaskManagers of one slot
    #[arg(long, default_value_t = 2)]
    parallelism: u32,
    /// How long filling the state may take, in seconds
    #[arg(long, default_value_t = 600)]
    fill_seconds: u64,
}

/// In what order keys change.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Pattern {
    /// Adjacent keys change together, so few state pages change during a savepoint.
    Recent,
    /// Random keys change, so nearly every state page changes during a savepoint.
    Random,
}

/// The measurements of one savepoint.
struct Taken {
    seconds: f64,
    bytes: f64,
    rows: f64,
    sync_ms: f64,
    before: f64,
    during: f64,
    after: f64,
}

fn now_ms() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64() * 1e3
}

/// Returns the job's script, limited to `rate` events per second if given.
fn script(args: &Args, rate: Option<u32>) -> String {
    let key = match args.pattern {
        Pattern::Recent => "auction",
        Pattern::Random => "price * 1000003 + bidder",
    };
    let variables = Variables {
        events: 1_000_000_000_000,
        rate: RATE,
        base_time_ms: BASE_TIME_MS,
        parallelism: args.parallelism,
        push_down: true,
        output: String::new(),
        side_input: String::new(),
    };
    let tables = variables.fill(TABLES).replace("'10 s'", "'1 h'");
    let tables = match rate {
        Some(rate) => tables.replace("'push-down'", &format!("'emit.rate' = '{rate}', 'push-down'")),
        None => tables,
    };
    format!(
        "{tables}
         CREATE VIEW keyed AS SELECT MOD({key}, CAST({keys} AS BIGINT)) AS number, `dateTime` FROM bid;
         CREATE TABLE counts (number BIGINT, bids BIGINT) WITH ('connector' = 'blackhole');
         INSERT INTO counts SELECT number, COUNT(*)
         FROM TABLE(TUMBLE(TABLE keyed, DESCRIPTOR(`dateTime`), INTERVAL '30' DAY))
         GROUP BY number, window_start, window_end;",
        keys = args.keys
    )
}

#[tokio::main]
async fn main() -> Result<()> {
    let args = Args::parse();
    let cluster = Cluster::start(args.parallelism, 1);
    let path = cluster.write("job.sql", &script(&args, None));
    let job = submit(&cluster, &["run", "-d", &path])?;
    job_in_state(&cluster, &job, JobState::Running).await;
    let addresses = (1..=args.parallelism).map(|number| cluster.http_address(&format!("tm-{number}"))).collect();
    let samples = Samples::watch(addresses);
    fill(&samples, Duration::from_secs(args.fill_seconds)).await?;
    println!(
        "| savepoint | s | rows | MB | MB/s | ns a row | sync ms, most | rows/s before | during | after | during of before and after |"
    );
    println!("| --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: |");
    let mut all = Vec::new();
    let mut last = String::new();
    for number in 1..=args.savepoints {
        let (taken, directory) = savepoint(&cluster, &job, &samples).await?;
        println!("{}", row(&number.to_string(), &[&taken]));
        all.push(taken);
        last = directory;
    }
    println!("{}", row("medians", &all.iter().collect::<Vec<_>>()));
    println!("\n{}", together(&all));
    drop(samples);
    ensure!(cluster.weir(&["cancel", &job]).code == 0, "the job could not be cancelled");
    job_in_state(&cluster, &job, JobState::Cancelled).await;
    let asked = Instant::now();
    let quiet = cluster.write("quiet.sql", &script(&args, Some(QUIET_RATE)));
    let restored = submit(&cluster, &["run", "-d", "-s", &last, &quiet])?;
    job_in_state(&cluster, &restored, JobState::Running).await;
    println!("\nrestored and running {:.0} ms after it was asked for\n", asked.elapsed().as_secs_f64() * 1e3);
    in_peace(&cluster, &restored, args.savepoints)
}

/// Measures savepoints of a nearly idle job, comparing each with a plain disk write of the same size right after it.
fn in_peace(cluster: &Cluster, job: &str, savepoints: u32) -> Result<()> {
    let mut seconds = Vec::new();
    let mut rates = Vec::new();
    let mut disks = Vec::new();
    let mut shares = Vec::new();
    for _ in 0..savepoints {
        let snapshot = cluster.weir_json(&["savepoint", job]);
        let number = |name: &str| snapshot[name].as_f64().with_context(|| format!("{name} of {snapshot}"));
        let took = (number("ended_at_ms")? - number("started_at_ms")?) / 1e3;
        let bytes = number("bytes")?;
        let disk = write_rate(Path::new(&cluster.path("savepoints")), bytes as u64)?;
        seconds.push(took);
        rates.push(bytes / took / 1e6);
        disks.push(disk / 1e6);
        shares.push(bytes / took / disk);
    }
    println!(
        "left in peace, medians of {savepoints}: {:.3} s, {:.0} MB/s; the disk itself {:.0} MB/s; share {:.2}",
        median(seconds),
        median(rates),
        median(disks),
        median(shares)
    );
    Ok(())
}

fn submit(cluster: &Cluster, arguments: &[&str]) -> Result<String> {
    Ok(cluster.weir_json(arguments)["id"].as_str().context("a job id")?.to_owned())
}

/// Waits until the state does not grow any more.
async fn fill(samples: &Samples, deadline: Duration) -> Result<()> {
    let started = Instant::now();
    let mut before = 0;
    loop {
        tokio::time::sleep(SETTLED).await;
        let bytes = samples.state_bytes()?;
        if bytes > 0 && bytes - before <= bytes / 1000 {
            println!("{:.1} s to fill {} MB of state", started.elapsed().as_secs_f64(), bytes / 1_000_000);
            return Ok(());
        }
        ensure!(started.elapsed() < deadline, "the state still grows after {deadline:?}; it has {bytes} bytes");
        before = bytes;
    }
}

async fn savepoint(cluster: &Cluster, job: &str, samples: &Samples) -> Result<(Taken, String)> {
    tokio::time::sleep(WATCHED).await;
    // The command blocks this thread until the savepoint completes. Sampling runs on another thread.
    let snapshot = tokio::task::block_in_place(|| cluster.weir_json(&["savepoint", job]));
    tokio::time::sleep(WATCHED + Duration::from_millis(100)).await;
    let number = |name: &str| snapshot[name].as_f64().with_context(|| format!("{name} of {snapshot}"));
    let shown = cluster.weir_json(&["snapshots", "show", snapshot["id"].as_str().context("an id")?]);
    let timings = shown["timings"].as_array().context("timings")?;
    let sync_ms = timings.iter().filter_map(|timing| Value::as_f64(&timing["sync_us"])).fold(0.0, f64::max) / 1e3;
    let started = number("started_at_ms")?;
    let ended = number("ended_at_ms")?;
    let watched = WATCHED.as_secs_f64() * 1e3;
    ensure!(ended > started && ended < now_ms(), "the savepoint's times are wrong: {snapshot}");
    let taken = Taken {
        seconds: (ended - started) / 1e3,
        bytes: number("bytes")?,
        rows: number("rows")?,
        sync_ms,
        before: samples.rate(started - watched, started)?,
        during: samples.rate(started, ended)?,
        after: samples.rate(ended, ended + watched)?,
    };
    Ok((taken, snapshot["directory"].as_str().context("a directory")?.to_owned()))
}

/// Reports throughput during savepoints relative to normal throughput, over all savepoints because each is short.
fn together(all: &[Taken]) -> String {
    let seconds: f64 = all.iter().map(|taken| taken.seconds).sum();
    let during: f64 = all.iter().map(|taken| taken.seconds * taken.during).sum();
    let without: f64 = all.iter().map(|taken| taken.seconds * (taken.before + taken.after) / 2.0).sum();
    let count = all.len();
    let share = during / without;
    format!(
        "{count} savepoints of {seconds:.1} s together: the job took in {share:.2} of the rows that it takes in without"
    )
}

/// Formats a table row with the medians of `taken`.
fn row(name: &str, taken: &[&Taken]) -> String {
    let median = |of: &dyn Fn(&Taken) -> f64| median(taken.iter().map(|taken| of(taken)).collect());
    format!(
        "| {name} | {:.3} | {:.0} | {:.1} | {:.0} | {:.0} | {:.2} | {:.0} | {:.0} | {:.0} | {:.2} |",
        median(&|taken| taken.seconds),
        median(&|taken| taken.rows),
        median(&|taken| taken.bytes / 1e6),
        median(&|taken| taken.bytes / taken.seconds / 1e6),
        median(&|taken| taken.seconds * 1e9 / taken.rows),
        median(&|taken| taken.sync_ms),
        median(&|taken| taken.before),
        median(&|taken| taken.during),
        median(&|taken| taken.after),
        median(&|taken| 2.0 * taken.during / (taken.before + taken.after)),
    )
}
