//! Test fixture: a stream with one partition, access to its files, and a disk that injects faults.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender};

use bytes::Buf;
use weir_stream_store::clock::{Clock, SystemClock};
use weir_stream_store::disk::{Disk, RealDisk};
use weir_stream_store::frame::FrameHeader;
use weir_stream_store::{RecordBlock, RecordBlockBuilder, Store, StoreConfig};
use weir_types::Result;
use weir_types::ids::PartitionId;
use weir_types::store::{Durability, Isolation, StreamOptions};
use weir_types::stream::{Offset, StreamCut, StreamName};

pub(crate) const P0: PartitionId = PartitionId(0);

pub(crate) fn name() -> StreamName {
    "s/t".parse().unwrap()
}

pub(crate) fn config(dir: &Path) -> StoreConfig {
    // Maintenance happens when a test asks for it.
    StoreConfig { segment_bytes: 4096, maintenance_interval_ms: 3_600_000, ..StoreConfig::at(dir) }
}

pub(crate) fn block(values: &[String]) -> RecordBlock {
    let mut builder = RecordBlockBuilder::default();
    for value in values {
        builder.push(Some(b"k"), value.as_bytes(), Some(7)).unwrap();
    }
    builder.finish()
}

pub(crate) fn cut(offset: u64) -> StreamCut {
    StreamCut(BTreeMap::from([(P0, Offset(offset))]))
}

pub(crate) async fn append(store: &Store, from: u64, count: u64) -> Result<Offset> {
    let values: Vec<String> = (from..from + count).map(|i| format!("value-{i}")).collect();
    Ok(store.append(&name(), P0, block(&values), None).await?.base_offset)
}

pub(crate) async fn filled(dir: &Path, blocks: u64) -> Store {
    let store = Store::open(config(dir)).unwrap();
    store.create_stream(&name(), StreamOptions::new(1), true).await.unwrap();
    for i in 0..blocks {
        assert_eq!(append(&store, i * 3, 3).await.unwrap(), Offset(i * 3));
    }
    store
}

/// Reads from offset `from` to the end. Returns the values, and the error that stopped the read, if any.
pub(crate) async fn read(store: &Store, from: u64) -> (Vec<String>, Option<weir_types::Error>) {
    let mut values = Vec::new();
    let mut next = Offset(from);
    let mut previous = None;
    loop {
        let frames = match store.read(&name(), P0, next, 1000, Isolation::Uncommitted, previous.as_ref()).await {
            Ok(frames) if frames.bytes.is_empty() => return (values, None),
            Ok(frames) => frames,
            Err(error) => return (values, Some(error)),
        };
        let mut bytes = frames.bytes.clone();
        while !bytes.is_empty() {
            let header = FrameHeader::parse_frame(&bytes).unwrap();
            let skip = next.0.saturating_sub(header.base_offset.0) as usize;
            let block = header.block(&bytes);
            let records = block.records().unwrap().iter().skip(skip);
            values.extend(records.map(|record| String::from_utf8(record.value.to_vec()).unwrap()));
            next = header.end_offset();
            bytes.advance(header.frame_len());
        }
        assert_eq!(next, frames.next);
        previous = Some(frames);
    }
}

pub(crate) fn values(from: u64, to: u64) -> Vec<String> {
    (from..to).map(|i| format!("value-{i}")).collect()
}

pub(crate) fn partition_dir(dir: &Path) -> PathBuf {
    dir.join("streams/s/t/p-00000")
}

pub(crate) fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(partition_dir(dir)).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = entries.filter(|path| path.extension().is_some_and(|e| e == extension)).collect();
    files.sort();
    files
}

pub(crate) fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
}

/// A disk that injects faults on demand and counts syncs.
#[derive(Default)]
pub(crate) struct FaultyDisk {
    /// Bytes until it is full; 0 means never.
    pub(crate) full_after: AtomicU64,
    pub(crate) fail_sync: AtomicBool,
    pub(crate) syncs: AtomicUsize,
    pub(crate) hold: parking_lot::Mutex<()>,
    /// Pauses the next sync: it signals the sender when it starts, then waits on the receiver.
    pub(crate) held_sync: parking_lot::Mutex<Option<(Sender<()>, Receiver<()>)>>,
}

impl Disk for FaultyDisk {
    fn write_all_at(&self, file: &File, slices: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        let _held = self.hold.lock();
        let len: u64 = slices.iter().map(|slice| slice.len() as u64).sum();
        let left = self.full_after.load(Ordering::SeqCst);
        if left > 0 && len >= left {
            // Perform a partial write, as a real file system does.
            let half: Vec<u8> = slices.iter().flat_map(|slice| slice.to_vec()).take(left as usize / 2).collect();
            RealDisk.write_all_at(file, &mut [IoSlice::new(&half)], position)?;
            return Err(io::Error::from(io::ErrorKind::StorageFull));
        }
        RealDisk.write_all_at(file, slices, position)
    }

    fn sync(&self, file: &File) -> io::Result<()> {
        self.syncs.fetch_add(1, Ordering::SeqCst);
        let held = self.held_sync.lock().take();
        if let Some((begun, end)) = held {
            begun.send(()).unwrap();
            end.recv().unwrap();
        }
        if self.fail_sync.load(Ordering::SeqCst) {
            return Err(io::Error::other("the disk lost it"));
        }
        RealDisk.sync(file)
    }
}

pub(crate) async fn on_faulty_disk(dir: &Path, durability: Durability) -> (Store, Arc<FaultyDisk>) {
    let disk = Arc::new(FaultyDisk::default());
    let clock: Arc<dyn Clock> = Arc::new(SystemClock);
    let store = Store::open_with(config(dir), clock, Arc::clone(&disk) as Arc<dyn Disk>).unwrap();
    let options = StreamOptions { durability, ..StreamOptions::new(1) };
    store.create_stream(&name(), options, true).await.unwrap();
    (store, disk)
}
