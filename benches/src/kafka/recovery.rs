//! Measures the time from the `kill -9` of a TaskManager until readers of committed output see newer rows from every
//! input partition.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::Value;
use tokio::time::{interval, sleep, timeout};
use weir_benches::measure::median;
use weir_integration_tests::cluster::{Cluster, DEADLINE};
use weir_integration_tests::kafka::Topics;
use weir_kafka_client::{NewRecord, Producer, Reader, TopicPartition};

const PARTITIONS: u64 = 4;
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// Rows produced per tick.
const ROWS: u64 = 100;
/// The interval between ticks.
const PACE: Duration = Duration::from_millis(10);

/// Kills one of a job's two TaskManagers `kills` times, while a third has a free slot, and prints the result.
pub(crate) async fn measure(topics: &Topics, kills: u32) -> Result<()> {
    topics.create("numbers", PARTITIONS as i32).await;
    let sent = AtomicU64::new(0);
    let mut times = Vec::new();
    let feeding = feed(topics, &sent);
    tokio::select! {
        fed = feeding => fed?,
        measured = async {
            for kill in 0..kills {
                // A killed cluster leaves open transactions, which would block the next run's readers.
                let topic = format!("committed-{kill}");
                topics.create(&topic, 1).await;
                times.push(once(topics, &topic, &sent, CHECKPOINT_INTERVAL * kill / kills).await?.as_secs_f64() * 1000.0);
            }
            anyhow::Ok(())
        } => measured?,
    }
    let all: Vec<String> = times.iter().map(|time| format!("{time:.0}")).collect();
    println!("\nfrom a kill until new rows are committed: {:.0} ms ({})", median(times), all.join(", "));
    Ok(())
}

/// Appends numbered rows for ever.
async fn feed(topics: &Topics, sent: &AtomicU64) -> Result<()> {
    let mut producer = Producer::open(&topics.client).await?;
    let mut pace = interval(PACE);
    loop {
        pace.tick().await;
        let first = sent.fetch_add(ROWS, Ordering::Relaxed);
        for id in first..first + ROWS {
            let partition = Some((id % PARTITIONS) as i32);
            let value = format!("{{\"id\":{id}}}");
            let value = Some(value.as_bytes());
            producer.send(&NewRecord { topic: "numbers", partition, value, ..NewRecord::default() }).await?;
        }
    }
}

/// Measures one kill, delayed by `after` from a commit. Uses a new cluster so that restart backoff does not accumulate.
async fn once(topics: &Topics, topic: &str, sent: &AtomicU64, after: Duration) -> Result<Duration> {
    let mut cluster = Cluster::start(3, 1);
    let connector = topics.connector();
    let every = CHECKPOINT_INTERVAL.as_millis();
    let script = format!(
        "SET 'execution.checkpointing.interval' = '{every} ms';
         CREATE TABLE numbers (id BIGINT)
         WITH ({connector}, 'topic' = 'numbers', 'format' = 'json', 'scan.startup.mode' = 'latest-offset');
         CREATE TABLE copies (id BIGINT)
         WITH ({connector}, 'topic' = '{topic}', 'format' = 'json', 'sink.delivery-guarantee' = 'exactly-once');
         INSERT INTO copies SELECT id FROM numbers;"
    );
    cluster.weir_json(&["run", "-d", "-p", "2", &cluster.write("copy.sql", &script)]);
    let mut reader = Reader::new(&topics.client);
    reader.add(TopicPartition::new(topic, 0), 0);
    committed_from(&mut reader, sent.load(Ordering::Relaxed)).await?;
    let shown = cluster.weir_json(&["job", "show", "copy"]);
    committed_from(&mut reader, sent.load(Ordering::Relaxed)).await?;
    sleep(after).await;
    let killed = Instant::now();
    cluster.kill(shown["chains"][0]["subtasks"][0]["task_manager"].as_str().context("a TaskManager")?);
    committed_from(&mut reader, sent.load(Ordering::Relaxed)).await?;
    Ok(killed.elapsed())
}

/// Waits for a row of each partition with this number or a higher one.
async fn committed_from(reader: &mut Reader, first: u64) -> Result<()> {
    let mut seen = BTreeSet::new();
    let deadline = Instant::now() + DEADLINE;
    while (seen.len() as u64) < PARTITIONS {
        let left = deadline.saturating_duration_since(Instant::now());
        let Ok(batch) = timeout(left, reader.next()).await else { bail!("no new rows are committed") };
        for value in batch?.records().filter_map(|record| record.value) {
            let id = serde_json::from_slice::<Value>(value)?["id"].as_u64().context("a number")?;
            seen.extend((id >= first).then_some(id % PARTITIONS));
        }
    }
    Ok(())
}
