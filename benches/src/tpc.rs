//! Measures each query of TPC-H and the CH-benCHmark over changing tables, at several scale factors.
//!
//! Every run uses a new cluster of real processes. `benches/README.md` explains the output.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use weir_benches::harness;
use weir_benches::measure::{cpu_seconds, memory_mib};
use weir_benches::peer::PeerArgs;
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::job_until_within;
use weir_proto::pb::client::v1::{JobDetail, JobState};
use weir_sql_tests::tpc::{Query, Suite};

/// How long a run may take.
const PATIENCE: Duration = Duration::from_secs(900);

/// Runs the queries of TPC-H and of the CH-benCHmark over tables that change.
#[derive(Parser)]
struct Arguments {
    /// Such as tpch9 or ch21; all if there are none
    queries: Vec<String>,
    /// Sizes of the tables; 1 is some 7,000 rows
    #[arg(long, value_delimiter = ',', default_value = "1,10,100")]
    scales: Vec<u32>,
    /// Declare the tables without their primary keys
    #[arg(long)]
    no_keys: bool,
    /// An option of the job, KEY=VALUE
    #[arg(long)]
    set: Vec<String>,
    #[command(flatten)]
    peer: PeerArgs,
    /// Run the scripts in that engine alone
    #[arg(long, requires = "peer")]
    peer_only: bool,
}

struct Measured {
    changes: u64,
    handed_on: u64,
    /// The final state size.
    state_bytes: u64,
    cpu_seconds: f64,
    peak_mib: f64,
}

fn main() -> ExitCode {
    harness::run(all(Arguments::parse()))
}

async fn all(arguments: Arguments) -> Result<()> {
    println!("| query | scale | changes read | rows handed on | state, KiB | CPU s | peak MiB | CPU s of the peer |");
    println!("| --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: |");
    for scale in &arguments.scales {
        for suite in Suite::all(*scale) {
            let tables = tempfile::tempdir()?;
            suite.write(tables.path())?;
            for (number, query) in (1..).zip(&suite.queries) {
                let name = format!("{}{number}", suite.name);
                if !arguments.queries.is_empty() && !arguments.queries.contains(&name) {
                    continue;
                }
                let file = tables.path().join("job.sql");
                std::fs::write(&file, suite.in_files(!arguments.no_keys, tables.path()) + &into_nothing(query))?;
                let own = if arguments.peer_only {
                    "| | | |".to_owned()
                } else {
                    let Measured { changes, handed_on, state_bytes, cpu_seconds, peak_mib } =
                        measured(&file, &arguments.set).await?;
                    format!("{changes} | {handed_on} | {} | {cpu_seconds:.2} | {peak_mib:.0}", state_bytes >> 10)
                };
                // The cell is empty if the other engine fails.
                let peer = arguments.peer.peer().and_then(|peer| peer.run(&file).ok());
                let peer = peer.map(|cost| format!("{:.2}", cost.cpu_seconds)).unwrap_or_default();
                println!("| {name} | {scale} | {own} | {peer} |");
            }
        }
    }
    Ok(())
}

/// Writes a query to a blackhole sink without its ORDER BY: tables are unordered, and Flink rejects sorting a stream.
fn into_nothing(Query { views, text }: &Query) -> String {
    let unordered = &text[..text.to_lowercase().rfind("order by").unwrap_or(text.len())];
    format!("{views}\nCREATE TABLE answer WITH ('connector' = 'blackhole') AS {unordered};\n")
}

async fn measured(script: &Path, options: &[String]) -> Result<Measured> {
    let cluster = Cluster::start(1, 1);
    let pid = cluster.pid("tm-1");
    let before = cpu_seconds(pid)?;
    let options: Vec<String> = options.iter().map(|option| format!("-D{option}")).collect();
    let script = script.to_str().context("a path that is no text")?;
    let run: Vec<&str> = ["run", "-d"].into_iter().chain(options.iter().map(String::as_str)).chain([script]).collect();
    let job = cluster.weir_json(&run)["id"].as_str().context("a job id")?.to_owned();
    let is_over = |detail: &JobDetail| {
        detail.failures_total > 0 || detail.summary.as_ref().is_some_and(|job| job.state() == JobState::Finished)
    };
    let ended = job_until_within(PATIENCE, &cluster, &job, "finished", is_over).await;
    ensure!(ended.failures.is_empty(), "the job has failed: {:?}", ended.failures);
    let subtasks = |of_sources: bool| {
        let chains = ended.chains.iter().filter(move |chain| !of_sources || chain.name.starts_with("Source"));
        chains.flat_map(|chain| &chain.subtasks)
    };
    Ok(Measured {
        changes: subtasks(true).map(|subtask| subtask.rows_in).sum(),
        handed_on: subtasks(false).map(|subtask| subtask.rows_out).sum(),
        state_bytes: subtasks(false).map(|subtask| subtask.state_bytes).sum(),
        cpu_seconds: cpu_seconds(pid)? - before,
        peak_mib: memory_mib(pid, "VmHWM")?,
    })
}
