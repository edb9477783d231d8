//! The Nexmark harness, which runs whole jobs on clusters of real processes. Every run uses a new cluster.
//!
//! For each query, it prints the medians of the event count, the elapsed seconds, the events per second, the CPU
//! seconds of the TaskManagers, and the peak memory of each process. It also writes every run to a JSON file that
//! `--compare` reads. Build with `--release` first.

mod flink;
mod run;
mod table;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::Parser;
use weir_benches::harness;
use weir_benches::peer::PeerArgs;
use weir_integration_tests::cluster::binary_path;

use flink::Figures;
use run::{Measured, Outcome, Setting};

/// Run Nexmark queries on local clusters and measure them.
#[derive(Debug, Parser)]
struct Args {
    /// Queries, by the names of the files in benches/nexmark; by default the whole suite
    queries: Vec<String>,
    /// Events of each run
    #[arg(long, default_value_t = 20_000_000)]
    events: u64,
    /// Events a second of event time
    #[arg(long, default_value_t = 100_000)]
    rate: u64,
    /// Parallelism
    #[arg(long, default_value_t = 2)]
    parallelism: u32,
    /// TaskManagers, among which the slots are divided
    #[arg(long, default_value_t = 1)]
    task_managers: u32,
    /// Runs of each query, after one to warm up
    #[arg(long, default_value_t = 3)]
    runs: u32,
    /// Generate every column, whether the query reads it or not
    #[arg(long)]
    no_push_down: bool,
    /// Set an option of the jobs, as SET does in a script
    #[arg(long = "set", value_name = "KEY=VALUE")]
    options: Vec<String>,
    /// Write all runs to this file, after every query
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Print ratios to an earlier results file
    #[arg(long, value_name = "FILE")]
    compare: Option<PathBuf>,
    /// Alternate with the binaries in this directory, and print ratios to them
    #[arg(long, value_name = "DIR", conflicts_with = "compare")]
    against: Option<PathBuf>,
    /// Alternate runs with and without TLS between all processes, and print the ratios
    #[arg(long, conflicts_with_all = ["compare", "against"])]
    tls: bool,
    /// Print ratios to Flink's figures, a Markdown table
    #[arg(long, value_name = "FILE", conflicts_with = "peer")]
    flink: Option<PathBuf>,
    #[command(flatten)]
    peer: PeerArgs,
}

fn main() -> ExitCode {
    harness::run(measure(Args::parse()))
}

async fn measure(args: Args) -> Result<()> {
    let setting = Setting {
        events: args.events,
        rate: args.rate,
        parallelism: args.parallelism,
        task_managers: args.task_managers.clamp(1, args.parallelism),
        push_down: !args.no_push_down,
        options: args.options.clone(),
    };
    let earlier: Vec<Measured> = match &args.compare {
        Some(path) => harness::read_results(path)?,
        None => Vec::new(),
    };
    let flink = args.flink.as_deref().map(flink::read).transpose()?.unwrap_or_default();
    let suite = || weir_sql_tests::nexmark::QUERIES.iter().map(|query| query.name.to_owned()).collect();
    let queries: Vec<String> = if args.queries.is_empty() { suite() } else { args.queries.clone() };
    let own = binary_path("");
    let peer = args.peer.peer();
    let mut all = Vec::new();
    let mut ratios = Vec::new();
    println!("{}", table::header(!flink.is_empty() || peer.is_some()));
    'queries: for query in &queries {
        let mut runs = Vec::new();
        let mut theirs = Vec::new();
        let mut before: Vec<Measured> = earlier.iter().filter(|run| run.query == *query).cloned().collect();
        for number in 0..=args.runs {
            let against = args.against.as_ref().or(args.tls.then_some(&own));
            for (binaries, tls, runs) in [(against, false, &mut before), (Some(&own), args.tls, &mut runs)] {
                let Some(binaries) = binaries else { continue };
                match run::run(query, &setting, binaries, tls).await.with_context(|| format!("query {query}"))? {
                    Outcome::Refused(why) => {
                        println!("| {query} | {why} |");
                        continue 'queries;
                    }
                    Outcome::Measured(measured) if number > 0 => runs.push(measured),
                    Outcome::Measured(_) => {}
                }
            }
            if let Some(peer) = &peer {
                let cost = run::run_in(peer, query, &setting).with_context(|| format!("query {query}"))?;
                theirs.extend((number > 0).then_some(cost));
            }
        }
        let theirs = Figures::of_runs(args.events, &theirs).or(flink.get(query).copied());
        ratios.extend(theirs.map(|theirs| table::events_per_cpu_second(&runs) / theirs.events_per_cpu_second));
        println!("{}", table::row(&runs, &before, theirs.as_ref()));
        all.extend(runs);
        if let Some(path) = &args.output {
            harness::write_results(path, &all)?;
        }
    }
    if !ratios.is_empty() {
        println!("\nevents per CPU second, of Flink's: {:.1} (geometric mean)", table::geometric_mean(&ratios));
    }
    Ok(())
}
