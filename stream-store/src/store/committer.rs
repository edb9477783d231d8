//! Group commit: a few threads that collect queued appends, and write and fsync them together.
//!
//! A partition always uses the same thread, which preserves arrival order. Adjacent partitions use different threads.
//! The bytes in flight are bounded by a budget, from which each append acquires its size before it is queued.

use std::collections::HashMap;
use std::sync::Arc;
use std::thread::JoinHandle;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot};
use weir_types::ids::PartitionId;
use weir_types::store::{Appended, ProducerStamp};
use weir_types::stream::StreamName;
use weir_types::{Error, Result};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::clock::Clock;
use crate::config::StoreConfig;
use crate::partition::{AppendJob, Partition};
use weir_store_client::block::RecordBlock;

const QUEUE_JOBS: usize = 1024;

pub(crate) struct Committers {
    senders: Mutex<Vec<mpsc::Sender<AppendJob>>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    budget: Arc<Semaphore>,
}

impl Committers {
    pub(crate) fn start(config: &StoreConfig, clock: &Arc<dyn Clock>) -> Result<Self> {
        let mut senders = Vec::new();
        let mut threads = Vec::new();
        for index in 0..config.committers {
            let (sender, receiver) = mpsc::channel(QUEUE_JOBS);
            let clock = Arc::clone(clock);
            let commit_bytes = config.commit_bytes;
            let thread = std::thread::Builder::new()
                .name(format!("commit-{index}"))
                .spawn(move || run(receiver, &*clock, commit_bytes))
                .map_err(|error| Error::io("a commit thread could not be started", &error))?;
            senders.push(sender);
            threads.push(thread);
        }
        let budget = Arc::new(Semaphore::new(config.append_queue_bytes));
        Ok(Self { senders: Mutex::new(senders), threads: Mutex::new(threads), budget })
    }

    /// Waits for capacity and queues a block for a partition of `stream`. The returned receiver resolves when the block
    /// is durable.
    pub(crate) async fn submit(
        &self,
        stream: &StreamName,
        partition: Arc<Partition>,
        block: RecordBlock,
        producer: Option<ProducerStamp>,
    ) -> Result<oneshot::Receiver<Result<Appended>>> {
        let closed = || Error::unavailable("the store is shutting down");
        let sender = {
            let senders = self.senders.lock();
            senders.get(lane(stream, partition.id(), senders.len().max(1))).cloned().ok_or_else(closed)?
        };
        let bytes = u32::try_from(block.payload().len()).unwrap_or(u32::MAX);
        let budget = Arc::clone(&self.budget).acquire_many_owned(bytes).await.map_err(|_| closed())?;
        let (reply, answer) = oneshot::channel();
        let job = AppendJob { partition, block, producer, reply, budget };
        sender.send(job).await.map_err(|_| closed())?;
        Ok(answer)
    }

    /// Lets the threads finish what is queued, and waits for them.
    pub(crate) fn stop(&self) {
        self.senders.lock().clear();
        for thread in self.threads.lock().drain(..) {
            if thread.join().is_err() {
                tracing::error!("a commit thread panicked");
            }
        }
    }
}

/// Returns the index of a partition's commit thread. The partitions of a stream are assigned round-robin. The first
/// thread depends on the stream's name, because most streams have few partitions.
fn lane(stream: &StreamName, partition: PartitionId, lanes: usize) -> usize {
    let name = xxh3_64_with_seed(stream.stream().as_bytes(), xxh3_64(stream.scope().as_bytes()));
    (name as usize % lanes + partition.0 as usize) % lanes
}

fn run(mut jobs: mpsc::Receiver<AppendJob>, clock: &dyn Clock, commit_bytes: usize) {
    while let Some(first) = jobs.blocking_recv() {
        let mut bytes = first.block.payload().len();
        // Group the jobs by partition, preserving the arrival order within each.
        let mut order: Vec<Vec<AppendJob>> = Vec::new();
        let mut places: HashMap<*const Partition, usize> = HashMap::new();
        let mut next = Some(first);
        while let Some(job) = next {
            let place = *places.entry(Arc::as_ptr(&job.partition)).or_insert_with(|| {
                order.push(Vec::new());
                order.len() - 1
            });
            order[place].push(job);
            next = if bytes < commit_bytes { jobs.try_recv().ok() } else { None };
            bytes += next.as_ref().map_or(0, |job| job.block.payload().len());
        }
        let now = clock.now();
        for jobs in order {
            if let Some(partition) = jobs.first().map(|job| Arc::clone(&job.partition)) {
                partition.append(now, jobs);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_of_a_stream_and_streams_of_one_partition_share_all_threads() {
        let lanes = |stream: &str, partitions: u32| {
            let stream = stream.parse().unwrap();
            (0..partitions).map(|partition| lane(&stream, PartitionId(partition), 3)).collect::<Vec<_>>()
        };
        let mut users = [0; 3];
        for stream in 0..300 {
            let mut of_one = lanes(&format!("s/{stream}"), 3);
            users[of_one[0]] += 1;
            of_one.sort_unstable();
            assert_eq!(of_one, [0, 1, 2]);
        }
        assert!(users.iter().all(|users| (70..130).contains(users)), "{users:?}");
    }
}
