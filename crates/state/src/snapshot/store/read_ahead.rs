//! Fetches ranges of an object in the background, so that the round trips of many reads overlap.
//!
//! Invariant: the ranges that a process has fetched but not yet read take at most [`BYTES_MAX`]. Further ranges are not
//! fetched ahead, which only makes their reads slower.

use std::ops::Range;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::Bytes;
use weir_storage::Storage;
use weir_types::Result;
use weir_types::location::Location;

const BYTES_MAX: u64 = 128 << 20;
/// The minimum charge for a range, which limits the number of threads.
const CHARGE_MIN: u64 = 256 << 10;

static CHARGED: AtomicU64 = AtomicU64::new(0);

/// The ranges of one object that are being fetched or have not been read completely.
#[derive(Default)]
pub(super) struct ReadAhead(Mutex<Vec<Arc<Fetch>>>);

/// One ranged request. It is performed by its thread or by its first reader, whichever comes first.
struct Fetch {
    storage: Storage,
    object: Location,
    range: Range<u64>,
    charge: u64,
    /// The bytes of the range, and the length of the whole object.
    response: OnceLock<Result<(Bytes, u64)>>,
    bytes_read: AtomicU64,
}

impl Fetch {
    fn wait(&self) -> Result<(Bytes, u64)> {
        self.response.get_or_init(|| self.storage.read_range_with_size(&self.object, self.range.clone())).clone()
    }

    fn covers(&self, range: &Range<u64>) -> bool {
        self.range.start <= range.start && range.end <= self.range.end
    }
}

impl Drop for Fetch {
    fn drop(&mut self) {
        CHARGED.fetch_sub(self.charge, Relaxed);
    }
}

impl ReadAhead {
    /// Starts to fetch `range`, unless an earlier fetch covers it.
    pub(super) fn start(&self, storage: &Storage, object: &Location, range: Range<u64>) {
        let mut fetches = self.lock();
        if range.is_empty() || fetches.iter().any(|fetch| fetch.covers(&range)) {
            return;
        }
        let charge = (range.end - range.start).max(CHARGE_MIN);
        let add = |charged: u64| charged.checked_add(charge).filter(|total| *total <= BYTES_MAX);
        if CHARGED.try_update(Relaxed, Relaxed, add).is_err() {
            return;
        }
        let fetch = Arc::new(Fetch {
            storage: storage.clone(),
            object: object.clone(),
            range,
            charge,
            response: OnceLock::new(),
            bytes_read: AtomicU64::new(0),
        });
        fetches.push(Arc::clone(&fetch));
        // If no thread can be started, the reader performs the request.
        let _detached = std::thread::Builder::new().name("read-ahead".to_owned()).spawn(move || drop(fetch.wait()));
    }

    /// Waits for the first fetch and returns the object's length, or `None` if nothing is being fetched.
    pub(super) fn object_len(&self) -> Result<Option<u64>> {
        let first = self.lock().first().cloned();
        first.map(|fetch| Ok(fetch.wait()?.1)).transpose()
    }

    /// Returns the bytes of `range` if a fetch has them. A fetch is released once as many bytes have been read as it holds.
    pub(super) fn read(&self, range: &Range<u64>) -> Option<Vec<u8>> {
        let fetch = self.lock().iter().rfind(|fetch| fetch.covers(range)).cloned()?;
        // After a failure, which may be long past, the reader makes its own request.
        let (bytes, _) = fetch.wait().unwrap_or_default();
        let wanted = range.end - range.start;
        if fetch.bytes_read.fetch_add(wanted, Relaxed) + wanted >= bytes.len() as u64 {
            self.lock().retain(|other| !Arc::ptr_eq(other, &fetch));
        }
        let start = (range.start - fetch.range.start) as usize;
        bytes.get(start..start + wanted as usize).map(<[u8]>::to_vec)
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Arc<Fetch>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
