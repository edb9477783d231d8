//! Measures the cost for a TaskManager of reading a topic of Nexmark bids, and of copying it.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use weir_benches::measure::median;
use weir_benches::peer::{Cost, Peer};
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::kafka::Topics;
use weir_kafka_client::{OffsetAt, Reader, Topic, TopicPartition};
use weir_sql_tests::nexmark::{BASE_TIME_MS, TABLES, Variables};

const COLUMNS: &str =
    "auction BIGINT, bidder BIGINT, price BIGINT, channel STRING, url STRING, `dateTime` TIMESTAMP(3), extra STRING";

/// The kind of job to measure.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Job {
    Read,
    Copy,
}

/// A topic of bids.
struct Bids<'a> {
    topics: &'a Topics,
    name: String,
    partitions: i32,
    records: u64,
}

/// Fills a topic, runs the jobs over it, in turn with the other engine, and prints a table.
pub(crate) async fn measure(
    topics: &Topics,
    partitions: i32,
    jobs: &[Job],
    records: u64,
    runs: u32,
    peer: Option<&Peer>,
) -> Result<()> {
    let bids = Bids::fill(topics, partitions, records).await?;
    println!("\n{} bids of {} bytes in {partitions} partitions\n", bids.records, bids.record_bytes().await?);
    println!(
        "| job | engine | CPU s (least, most) | records per CPU s | peak MiB |\n| --- | --- | ---: | ---: | ---: |"
    );
    for job in jobs {
        let mut own = Vec::new();
        let mut theirs = Vec::new();
        if peer.is_some() {
            bids.run(*job, 0, peer).await?;
        }
        for number in 1..=runs {
            own.push(bids.run(*job, 2 * number, None).await?);
            if peer.is_some() {
                theirs.push(bids.run(*job, 2 * number + 1, peer).await?);
            }
        }
        for (engine, costs) in [("Weir", own), ("the other", theirs)].into_iter().filter(|(_, costs)| !costs.is_empty())
        {
            let all: Vec<f64> = costs.iter().map(|cost| cost.cpu_seconds).collect();
            let (least, most) = all.iter().fold((f64::MAX, 0.0_f64), |(a, b), cpu| (a.min(*cpu), b.max(*cpu)));
            let cpu = median(all);
            let peak = median(costs.iter().map(|cost| cost.peak_mib).collect());
            let rate = bids.records as f64 / cpu;
            println!("| {job:?} | {engine} | {cpu:.2} ({least:.2}, {most:.2}) | {rate:.0} | {peak:.0} |");
        }
    }
    Ok(())
}

impl<'a> Bids<'a> {
    async fn fill(topics: &'a Topics, partitions: i32, records: u64) -> Result<Self> {
        let mut bids = Self { topics, name: format!("bids-{partitions}"), partitions, records };
        topics.create(&bids.name, partitions).await;
        let cluster = Cluster::start(1, 2);
        let variables = Variables {
            // Of 50 events 46 are bids.
            events: records.div_ceil(46) * 50,
            rate: 100_000,
            base_time_ms: BASE_TIME_MS,
            parallelism: 2,
            push_down: true,
            output: String::new(),
            side_input: String::new(),
        };
        let connector = topics.connector();
        let name = &bids.name;
        let script = format!(
            "{TABLES} CREATE TABLE bids ({COLUMNS}) WITH ({connector}, 'topic' = '{name}', 'format' = 'json');
             INSERT INTO bids SELECT * FROM bid;"
        );
        run_to_its_end(&cluster, &cluster.write("fill.sql", &variables.fill(&script)))?;
        bids.records = bids.offsets(&bids.name).await?;
        Ok(bids)
    }

    /// Returns the mean size of the first records.
    async fn record_bytes(&self) -> Result<usize> {
        let mut reader = Reader::new(&self.topics.client);
        (0..self.partitions).for_each(|partition| reader.add(TopicPartition::new(self.name.as_str(), partition), 0));
        let mut bytes = 0;
        let mut records = 0;
        while (records as u64) < self.records.min(10_000) {
            let batch = reader.next().await?;
            bytes += batch.records().filter_map(|record| record.value).map(<[u8]>::len).sum::<usize>();
            records += batch.len();
        }
        Ok(bytes / records.max(1))
    }

    /// Counts the records of a topic, including transaction markers.
    async fn offsets(&self, topic: &str) -> Result<u64> {
        let partitions: Vec<_> =
            self.topics.client.describe(&[topic]).await?.iter().flat_map(Topic::partitions).collect();
        let ends = self.topics.client.offsets(&partitions, OffsetAt::Latest).await?;
        Ok(ends.values().map(|end| end.unsigned_abs()).sum())
    }

    /// Runs a job in a fresh cluster, or in the other engine.
    async fn run(&self, job: Job, number: u32, peer: Option<&Peer>) -> Result<Cost> {
        let connector = self.topics.connector();
        let name = &self.name;
        let copy = format!("{name}-copy-{number}");
        let sink = match job {
            Job::Read => "'connector' = 'blackhole'".to_owned(),
            Job::Copy => {
                self.topics.create(&copy, self.partitions).await;
                format!(
                    "{connector}, 'topic' = '{copy}', 'format' = 'json', 'sink.delivery-guarantee' = 'exactly-once',
                     'sink.transactional-id-prefix' = '{copy}', 'properties.transaction.timeout.ms' = '900000'"
                )
            }
        };
        let cluster = Cluster::start(1, 2);
        let script = format!(
            "SET 'parallelism.default' = '2';\nSET 'execution.checkpointing.interval' = '10 s';\nSET 'table.dml-sync' = 'true';
             CREATE TABLE bids ({COLUMNS}) WITH ({connector}, 'topic' = '{name}', 'format' = 'json',
                 'scan.startup.mode' = 'earliest-offset', 'scan.bounded.mode' = 'latest-offset');
             CREATE TABLE copies ({COLUMNS}) WITH ({sink});
             INSERT INTO copies SELECT * FROM bids;\n"
        );
        let file = cluster.write("job.sql", &script);
        let cost = match peer {
            Some(peer) => peer.run(Path::new(&file))?,
            None => Cost::of(cluster.pid("tm-1"), || {
                let rows = run_to_its_end(&cluster, &file)?;
                ensure!(rows == self.records, "{rows} rows were written, of {}", self.records);
                Ok(())
            })?,
        };
        if let Job::Copy = job {
            ensure!(self.offsets(&copy).await? >= self.records, "not all rows are committed to {copy}");
            self.topics.client.delete_topic(&copy).await?;
        }
        Ok(cost)
    }
}

/// Runs a job to completion and returns the number of rows written.
fn run_to_its_end(cluster: &Cluster, file: &str) -> Result<u64> {
    let ran = cluster.weir(&["run", "--name", "measured", file]);
    ensure!(ran.code == 0, "{}", ran.stderr);
    cluster.weir_json(&["job", "show", "measured"])["rows_out"].as_u64().context("a count")
}
