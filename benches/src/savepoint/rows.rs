//! Samples the input row counts of a job's subtasks at short intervals.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use weir_benches::subtasks::subtasks;

use crate::now_ms;

/// Between two samples.
const INTERVAL: Duration = Duration::from_millis(25);

/// All TaskManagers at one moment.
#[derive(Clone, Copy, Debug)]
struct Sample {
    at_ms: f64,
    /// Rows received by stateful subtasks.
    rows_in: u64,
    state_bytes: u64,
}

/// Samples taken on a thread of their own until this is dropped.
pub(crate) struct Samples {
    taken: Arc<Mutex<Result<Vec<Sample>>>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Samples {
    /// Starts sampling the TaskManagers at `addresses`.
    pub(crate) fn watch(addresses: Vec<String>) -> Self {
        let taken = Arc::new(Mutex::new(Ok(Vec::new())));
        let stop = Arc::new(AtomicBool::new(false));
        let into = Arc::clone(&taken);
        let stopped = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                let sample = sample(&addresses);
                let mut taken = into.lock().unwrap_or_else(PoisonError::into_inner);
                match (&mut *taken, sample) {
                    (Ok(samples), Ok(sample)) => samples.push(sample),
                    (taken, Err(error)) => *taken = Err(error),
                    (Err(_), _) => return,
                }
                drop(taken);
                std::thread::sleep(INTERVAL);
            }
        });
        Self { taken, stop, thread: Some(thread) }
    }

    fn read<T>(&self, read: impl FnOnce(&[Sample]) -> Result<T>) -> Result<T> {
        match &*self.taken.lock().unwrap_or_else(PoisonError::into_inner) {
            Ok(samples) => read(samples),
            Err(error) => Err(anyhow!("a TaskManager could not be asked: {error:#}")),
        }
    }

    /// Bytes of state now.
    pub(crate) fn state_bytes(&self) -> Result<u64> {
        self.read(|samples| Ok(samples.last().map_or(0, |sample| sample.state_bytes)))
    }

    /// Rows a second between two moments.
    pub(crate) fn rate(&self, from_ms: f64, to_ms: f64) -> Result<f64> {
        self.read(|samples| Ok((rows_at(samples, to_ms)? - rows_at(samples, from_ms)?) * 1e3 / (to_ms - from_ms)))
    }
}

impl Drop for Samples {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // The thread's result is no longer needed.
            let _ended = thread.join();
        }
    }
}

/// Interpolates the row count at `at_ms` between two samples.
fn rows_at(samples: &[Sample], at_ms: f64) -> Result<f64> {
    let next = samples.partition_point(|sample| sample.at_ms < at_ms);
    let before = next.checked_sub(1).and_then(|before| samples.get(before));
    let after = samples.get(next);
    let (before, after) = before.zip(after).context("there are no samples around that moment")?;
    let share = (at_ms - before.at_ms) / (after.at_ms - before.at_ms);
    Ok(before.rows_in as f64 + share * (after.rows_in as f64 - before.rows_in as f64))
}

fn sample(addresses: &[String]) -> Result<Sample> {
    let asked = now_ms();
    let mut rows_in = 0;
    let mut state_bytes = 0;
    for address in addresses {
        for subtask in subtasks(address)?.iter().filter(|subtask| subtask.state_bytes > 0) {
            rows_in += subtask.rows_in;
            state_bytes += subtask.state_bytes;
        }
    }
    Ok(Sample { at_ms: (asked + now_ms()) / 2.0, rows_in, state_bytes })
}
