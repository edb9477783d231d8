//! The Kafka harness, which runs jobs between topics of a real Kafka cluster and compares them with another engine that
//! runs the same scripts.
//!
//! It prints the cost of reading and copying JSON, the delay in committing new rows after a TaskManager is killed, and
//! the memory used for many partitions. Build with `--release` and run `.ci/servers` first.

mod recovery;
mod throughput;

use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::{Parser, ValueEnum};
use weir_benches::harness;
use weir_benches::peer::PeerArgs;
use weir_integration_tests::kafka::Topics;
use weir_testkit::kafka::{Kafka, Options};

use throughput::Job;

/// Measure jobs that read and write Kafka.
#[derive(Debug, Parser)]
struct Args {
    /// What to measure; by default everything
    scenarios: Vec<Scenario>,
    /// Bids in the topic that is read
    #[arg(long, default_value_t = 3_000_000)]
    records: u64,
    /// Runs per job, after one warm-up run of the other engine; for recovery, the number of kills
    #[arg(long, default_value_t = 3)]
    runs: u32,
    #[command(flatten)]
    peer: PeerArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Scenario {
    /// Read a topic and discard the rows
    Read,
    /// From a topic into another one, exactly once
    Copy,
    /// Read a topic of 1,000 partitions, and copy it to another such topic
    Partitions,
    /// From kill -9 of a TaskManager until new rows are committed
    Recovery,
}

fn main() -> ExitCode {
    harness::run(measure(Args::parse()))
}

async fn measure(args: Args) -> Result<()> {
    let is_wanted = |scenario| args.scenarios.is_empty() || args.scenarios.contains(&scenario);
    let kafka = Kafka::start(Options { optimised: true, ..Options::default() }).context("there is no Kafka")?;
    let topics = Topics::of(kafka, &[]).await;
    let peer = args.peer.peer();
    let few = [(Scenario::Read, Job::Read), (Scenario::Copy, Job::Copy)];
    let few: Vec<Job> = few.into_iter().filter(|(scenario, _)| is_wanted(*scenario)).map(|(_, job)| job).collect();
    if !few.is_empty() {
        throughput::measure(&topics, 4, &few, args.records, args.runs, peer.as_ref()).await?;
    }
    if is_wanted(Scenario::Recovery) {
        recovery::measure(&topics, args.runs).await?;
    }
    if is_wanted(Scenario::Partitions) {
        throughput::measure(&topics, 1000, &[Job::Read, Job::Copy], args.records, args.runs, None).await?;
    }
    Ok(())
}
