//! Produces the job's input: one row per key before the measurement, and then a steady flow of rows from this process.
//!
//! Half of the rows in the flow belong to a current window, whose result the job emits immediately. The other half
//! update a window that never ends, so that the state contains all keys and every checkpoint has changes to write.

use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};
use tokio::task::JoinHandle;
use weir_store_client::{Producer, ProducerOptions, StoreClient};
use weir_types::ids::PartitionId;
use weir_types::stream::StreamName;

/// The interval between sends, which limits the resolution of output measurements.
const STEP: Duration = Duration::from_millis(5);
/// 2100-01-01, in the window that never ends.
const FAR_MS: u64 = 4_102_444_800_000;

/// A producer that sends rows, numbered from 0, until it is dropped.
#[derive(Debug)]
pub(crate) struct Feed {
    sent: Arc<AtomicU64>,
    task: JoinHandle<Result<()>>,
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Feed {
    /// Starts sending `rate` rows per second, spread randomly over `keys` keys.
    pub(crate) async fn start(store: &StoreClient, stream: &StreamName, keys: u64, rate: u64) -> Result<Self> {
        let producer = Producer::open(store, stream, ProducerOptions::default()).await?;
        let sent = Arc::new(AtomicU64::new(0));
        let task = tokio::spawn(flow(producer, keys, rate, sent.clone()));
        Ok(Self { sent, task })
    }

    /// Returns the number of rows sent.
    ///
    /// # Errors
    /// The error that stopped the feed, if any.
    pub(crate) async fn sent(&mut self) -> Result<u64> {
        if self.task.is_finished() {
            (&mut self.task).await?.context("the flow of rows into the job has ended")?;
        }
        Ok(self.sent.load(Ordering::Acquire))
    }
}

/// Now, in milliseconds since the epoch.
pub(crate) fn now_ms() -> Result<u64> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).context("the clock is before 1970")?;
    Ok(u64::try_from(now.as_millis())?)
}

/// Puts one row of each key into the window that never ends; their number is −1.
pub(crate) async fn preload(store: &StoreClient, stream: &StreamName, keys: u64) -> Result<()> {
    let mut producer = Producer::open(store, stream, ProducerOptions::default()).await?;
    let now = now_ms()?;
    let mut row = Row::default();
    for key in 0..keys {
        row.send(&mut producer, -1, key, key, FAR_MS, now).await?;
    }
    producer.flush().await?;
    Ok(())
}

async fn flow(mut producer: Producer, keys: u64, rate: u64, sent: Arc<AtomicU64>) -> Result<()> {
    let started = Instant::now();
    let mut steps = tokio::time::interval(STEP);
    let mut number = 0_u64;
    let mut row = Row::default();
    loop {
        steps.tick().await;
        let due = (started.elapsed().as_secs_f64() * rate as f64) as u64;
        let now = now_ms()?;
        while number < due {
            let at = if number.is_multiple_of(2) { now } else { FAR_MS };
            row.send(&mut producer, i64::try_from(number)?, number, scattered(number) % keys, at, now).await?;
            number += 1;
        }
        sent.store(number, Ordering::Release);
    }
}

/// Scrambles a number with the SplitMix64 finaliser.
fn scattered(number: u64) -> u64 {
    let mut z = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// A reusable buffer for an encoded row.
#[derive(Default)]
struct Row(String);

impl Row {
    /// Sends row `number` to the partition that `turn` selects.
    async fn send(
        &mut self,
        producer: &mut Producer,
        number: i64,
        turn: u64,
        key: u64,
        at: u64,
        clock: u64,
    ) -> Result<()> {
        self.0.clear();
        write!(self.0, "{{\"seq\":{number},\"k\":{key},\"at\":{at},\"clock\":{clock}}}")?;
        let partition = PartitionId(u32::try_from(turn % u64::from(producer.partitions().get()))?);
        producer.send_to(partition, None, self.0.as_bytes(), None).await?;
        Ok(())
    }
}
