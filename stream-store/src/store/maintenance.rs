//! The store's periodic maintenance: retention, compaction, background syncs, lease expiry and storage metrics.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tracing::error;
use weir_types::{Error, Result};

use super::Inner;

impl Inner {
    pub(super) fn maintain(&self) -> Result<()> {
        let now = self.clock.now();
        let streams = self.opened();
        let mut outcome = self.groups.tick(now);
        let partitions = streams.iter().flat_map(|stream| stream.open_partitions());
        metrics::gauge!("weir_store_bytes").set(partitions.map(|partition| partition.bytes()).sum::<u64>() as f64);
        metrics::gauge!("weir_store_streams").set(streams.len() as f64);
        let undecided = streams.iter().map(|stream| stream.undecided_transactions()).sum::<usize>();
        metrics::gauge!("weir_store_undecided_transactions").set(undecided as f64);
        for stream in streams {
            let partitions = stream.open_partitions().map(|partition| partition.maintain());
            // Read the clock again, because the previous streams may have taken a long time.
            let now = self.clock.now();
            let transactions = stream.maintain_transactions(now, self.standstill.total_ms(now));
            let done = partitions.chain([stream.retain(now), transactions]).fold(Ok(()), Result::and);
            stream.note_maintenance(now, &done);
            outcome = outcome.and(done);
        }
        outcome
    }

    /// Compacts the streams. It takes long, and so has a thread of its own.
    pub(super) fn compact(&self) -> Result<()> {
        let is_stopping = || *self.maintenance.stop.0.lock();
        self.opened().iter().map(|stream| stream.compact(self.clock.now(), is_stopping)).fold(Ok(()), Result::and)
    }

    pub(super) fn start_maintenance(self: &Arc<Self>) -> Result<()> {
        let interval = Duration::from_millis(self.config.maintenance_interval_ms);
        let clock = Arc::clone(&self.clock);
        let standstill = Arc::clone(&self.standstill);
        self.maintenance.start("standstill", interval, move || {
            standstill.total_ms(clock.now());
        })?;
        let weak = Arc::downgrade(self);
        self.maintenance.start("compaction", interval, move || {
            let _logged = weak.upgrade().map(|inner| inner.compact());
        })?;
        let weak = Arc::downgrade(self);
        self.maintenance.start("maintenance", interval, move || {
            // Failures have already been logged, and are retried at the next interval.
            let _ = weak.upgrade().map(|inner| inner.maintain());
        })
    }
}

/// The background threads for retention, syncs and leases.
#[derive(Default)]
pub(super) struct Maintenance {
    stop: Arc<(Mutex<bool>, Condvar)>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Maintenance {
    /// Starts a thread that calls `round` at every interval until it is stopped.
    fn start(&self, name: &str, interval: Duration, round: impl Fn() + Send + 'static) -> Result<()> {
        let stop = Arc::clone(&self.stop);
        let run = move || {
            loop {
                let (stopped, signal) = &*stop;
                let mut stopped = stopped.lock();
                if !*stopped {
                    signal.wait_for(&mut stopped, interval);
                }
                if *stopped {
                    return;
                }
                drop(stopped);
                round();
            }
        };
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(run);
        let thread = thread.map_err(|error| Error::io(format!("the {name} thread could not be started"), &error))?;
        self.threads.lock().push(thread);
        Ok(())
    }

    pub(super) fn stop(&self) {
        let (stopped, signal) = &*self.stop;
        *stopped.lock() = true;
        signal.notify_all();
        let threads = std::mem::take(&mut *self.threads.lock());
        for thread in threads {
            // The last store handle may be dropped on a maintenance thread, which cannot join itself and exits on its
            // own.
            if thread.thread().id() != std::thread::current().id() && thread.join().is_err() {
                error!("a maintenance thread panicked");
            }
        }
    }
}
