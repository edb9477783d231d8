//! Benchmarks producing and consuming against a local Kafka broker, compared with Kafka's own tools. Reports records
//! per second of elapsed time and per second of client CPU time.
//!
//! Run `.ci/servers`, then `cargo run --release --package weir-kafka-client --example speed -- [RECORDS] [BYTES]`.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::{Duration, Instant};
use std::{env, fs};

use weir_kafka_client::{Client, Config, NewRecord, NewTopic, Producer, Reader, TopicPartition};
use weir_testkit::kafka::{Kafka, Listener, Options};
use weir_types::{Error, Result};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let mut numbers = env::args().skip(1).filter_map(|number| number.parse::<u64>().ok());
    let records = numbers.next().unwrap_or(2_000_000);
    let bytes = numbers.next().unwrap_or(100);
    let Some(kafka) = Kafka::start(Options { optimised: true, ..Options::default() }) else { return Ok(()) };
    let bootstrap = kafka.bootstrap(Listener::Plaintext);
    let client =
        Client::new(Config::from_properties(&BTreeMap::from([("bootstrap.servers".to_owned(), bootstrap.clone())]))?);
    client.create_topic(&NewTopic::new("speed", 1)).await?;
    println!("{records} records of {bytes} bytes, one partition\n");
    println!("| Client | Work | Records/s | Records per CPU second | Broker's CPU |\n|---|---|---|---|---|");

    let measure = Measure::begin(&kafka, false)?;
    let value = vec![b'x'; usize::try_from(bytes).unwrap_or(100)];
    let mut producer = Producer::open(&client).await?;
    for _ in 0..records {
        producer.send(&NewRecord { topic: "speed", value: Some(&value), ..NewRecord::default() }).await?;
    }
    producer.flush().await?;
    measure.end("Weir", "write", records)?;

    let measure = Measure::begin(&kafka, false)?;
    let mut reader = Reader::new(&client);
    reader.add(TopicPartition::new("speed", 0), 0);
    let mut read = 0;
    let mut read_bytes = 0;
    while read < records {
        let batch = reader.next().await?;
        read += batch.len() as u64;
        read_bytes += batch.records().filter_map(|record| record.value).map(<[u8]>::len).sum::<usize>() as u64;
    }
    measure.end("Weir", "read", records)?;
    assert_eq!(read_bytes, records * bytes);

    let count = records.to_string();
    let size = bytes.to_string();
    let server = format!("bootstrap.servers={bootstrap}");
    let write = [
        "--topic",
        "java",
        "--num-records",
        &count,
        "--record-size",
        &size,
        "--throughput",
        "-1",
        "--producer-props",
        &server,
    ];
    let write = [&write[..], &["acks=all", "batch.size=65536", "linger.ms=5"]].concat();
    let read = ["--bootstrap-server", &bootstrap, "--topic", "java", "--messages", &count];
    client.create_topic(&NewTopic::new("java", 1)).await?;
    for (work, class, arguments) in
        [("write", "ProducerPerformance", write.as_slice()), ("read", "ConsumerPerformance", read.as_slice())]
    {
        let measure = Measure::begin(&kafka, true)?;
        let mut tool = kafka.tool(&format!("org.apache.kafka.tools.{class}"));
        let done = tool
            .args(arguments)
            .stdout(Stdio::null())
            .status()
            .map_err(|error| Error::io("java does not run", &error))?;
        if !done.success() {
            return Err(Error::internal(format!("{class} has failed")));
        }
        measure.end("Java", work, records)?;
    }
    Ok(())
}

struct Measure<'a> {
    kafka: &'a Kafka,
    of_children: bool,
    started: Instant,
    cpu: Duration,
    broker: Duration,
}

impl<'a> Measure<'a> {
    fn begin(kafka: &'a Kafka, of_children: bool) -> Result<Self> {
        let cpu = cpu_time(of_children)?;
        let broker = broker_time(kafka)?;
        Ok(Self { kafka, of_children, started: Instant::now(), cpu, broker })
    }

    fn end(self, client: &str, work: &str, records: u64) -> Result<()> {
        let taken = self.started.elapsed().as_secs_f64();
        let cpu = (cpu_time(self.of_children)? - self.cpu).as_secs_f64();
        let broker = (broker_time(self.kafka)? - self.broker).as_secs_f64();
        let records = records as f64;
        println!("| {client} | {work} | {:.0} | {:.0} | {broker:.1} s |", records / taken, records / cpu.max(0.01));
        Ok(())
    }
}

fn broker_time(kafka: &Kafka) -> Result<Duration> {
    kafka.cpu_time().map_err(|error| Error::io("the broker's CPU time is not known", &error))
}

/// Returns the CPU time of this process, or of its terminated children.
fn cpu_time(of_children: bool) -> Result<Duration> {
    let stat = fs::read_to_string("/proc/self/stat").map_err(|error| Error::io("CPU time is not known", &error))?;
    let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields).split_whitespace();
    let ticks = fields.skip(if of_children { 13 } else { 11 }).take(2).filter_map(|field| field.parse::<u64>().ok());
    Ok(Duration::from_millis(ticks.sum::<u64>() * 10))
}
