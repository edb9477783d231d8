//! Overlaps blocking requests by running them on short-lived threads.

use std::panic::resume_unwind;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, Builder, JoinHandle};

use weir_types::{Error, Result};

const CONCURRENT_REQUESTS: usize = 16;
const THREAD_NAME: &str = "object-request";

/// Calls `request` for several items at a time, and returns the results in the order of the items.
pub fn concurrently<T: Sync, R: Send>(items: &[T], request: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let next = AtomicUsize::new(0);
    let work = || {
        let indexes = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        indexes.map_while(|index| Some((index, request(items.get(index)?)))).collect::<Vec<_>>()
    };
    let mut results = thread::scope(|scope| {
        // The calling thread works too, so a failure to start a helper only costs time.
        let start = |_| Builder::new().name(THREAD_NAME.to_owned()).spawn_scoped(scope, work).ok();
        let helpers: Vec<_> = (1..items.len().min(CONCURRENT_REQUESTS)).filter_map(start).collect();
        let mut results = work();
        for helper in helpers {
            results.extend(helper.join().unwrap_or_else(|panic| resume_unwind(panic)));
        }
        results
    });
    results.sort_unstable_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}

/// A request in progress. It continues if this handle is dropped.
#[derive(Debug)]
pub(crate) struct BackgroundRequest<T>(JoinHandle<Result<T>>);

impl<T: Send + 'static> BackgroundRequest<T> {
    pub(crate) fn start(request: impl FnOnce() -> Result<T> + Send + 'static) -> Result<Self> {
        let thread = Builder::new().name(THREAD_NAME.to_owned()).spawn(request);
        thread.map(Self).map_err(|error| Error::io("could not start a thread for a request", &error))
    }

    pub(crate) fn wait(self) -> Result<T> {
        self.0.join().unwrap_or_else(|panic| resume_unwind(panic))
    }
}
