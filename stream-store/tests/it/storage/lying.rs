//! Tests with a disk that behaves like Linux after a failed fsync: the bytes remain readable and count as written, but
//! are gone after a reboot.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, IoSlice};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tempfile::TempDir;
use weir_stream_store::Store;
use weir_stream_store::clock::{Clock, SystemClock};
use weir_stream_store::disk::{Disk, RealDisk};
use weir_types::Code;
use weir_types::store::{Durability, StreamOptions};
use weir_types::stream::Offset;

use crate::storage::fixture::{append, config, files, name, read, runtime, values};

/// The durable contents of a file, and its unsynced writes.
#[derive(Default)]
struct Image {
    written: Vec<u8>,
    dirty: Vec<(usize, Vec<u8>)>,
}

#[derive(Default)]
struct LyingDisk {
    fails: AtomicBool,
    /// By inode.
    images: Mutex<BTreeMap<u64, Image>>,
}

impl Disk for LyingDisk {
    fn write_all_at(&self, file: &File, slices: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        let bytes: Vec<u8> = slices.iter().flat_map(|slice| slice.to_vec()).collect();
        file.write_all_at(&bytes, position)?;
        let inode = file.metadata()?.ino();
        self.images.lock().entry(inode).or_default().dirty.push((position as usize, bytes));
        Ok(())
    }

    fn sync(&self, file: &File) -> io::Result<()> {
        let mut images = self.images.lock();
        let Image { written, dirty } = images.entry(file.metadata()?.ino()).or_default();
        let dirty = std::mem::take(dirty);
        if self.fails.load(Ordering::SeqCst) {
            return Err(io::Error::other("the disk did not take it"));
        }
        for (position, bytes) in dirty {
            let end = position + bytes.len();
            written.resize(written.len().max(end), 0);
            written[position..end].copy_from_slice(&bytes);
        }
        RealDisk.sync(file)
    }
}

impl LyingDisk {
    fn open(self: &Arc<Self>, dir: &Path) -> Store {
        let clock: Arc<dyn Clock> = Arc::new(SystemClock);
        Store::open_with(config(dir), clock, Arc::clone(self) as Arc<dyn Disk>).unwrap()
    }

    /// Reduces the log files to the data that would survive a reboot.
    fn restart_machine(&self, dir: &Path) {
        let images = self.images.lock();
        for path in files(dir, "log") {
            let metadata = fs::metadata(&path).unwrap();
            let written = &images[&metadata.ino()].written;
            fs::write(&path, &written[..written.len().min(metadata.len() as usize)]).unwrap();
        }
    }
}

#[test]
fn data_lost_by_a_failed_fsync_is_rewritten_before_it_is_relied_on() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let disk = Arc::new(LyingDisk::default());
        let store = disk.open(dir.path());
        let options = StreamOptions { durability: Durability::Os, ..StreamOptions::new(1) };
        store.create_stream(&name(), options, true).await.unwrap();
        append(&store, 0, 3).await.unwrap();
        store.maintain().await.unwrap();
        append(&store, 3, 2).await.unwrap();
        append(&store, 5, 1).await.unwrap();
        disk.fails.store(true, Ordering::SeqCst);
        assert_eq!(store.maintain().await.unwrap_err().code, Code::Io);
        disk.fails.store(false, Ordering::SeqCst);
        drop(store);

        let store = disk.open(dir.path());
        assert_eq!(read(&store, 0).await, (values(0, 6), None), "readers have seen them");
        assert_eq!(append(&store, 6, 1).await.unwrap(), Offset(6));
        store.maintain().await.unwrap();
        drop(store);
        disk.restart_machine(dir.path());

        let store = disk.open(dir.path());
        assert_eq!(read(&store, 0).await, (values(0, 7), None));
        assert_eq!(append(&store, 7, 1).await.unwrap(), Offset(7));
    });
}
