//! Tests that local copies are used for restores, ignored when they are damaged, and deleted when they are no longer
//! needed.

use arrow::array::AsArray;
use arrow::datatypes::UInt64Type;
use weir_types::Code;
use weir_types::ids::{Attempt, ChainId, SnapshotId, SubtaskId, SubtaskIndex};
use weir_types::key_range::KeyRange;
use weir_types::snapshot::{OperatorSnapshot, SnapshotTimings, StateFile};

use super::*;
use crate::format::file::write_tables;
use crate::snapshot::restore::read_state;
use crate::tables::frozen::{FrozenTable, HashedRow, RowRef};
use crate::tables::memory::uncounted;

const JOB: &str = "job0";

/// A checkpoint directory, and local copies on the same or another file system.
struct Fixture {
    checkpoints: tempfile::TempDir,
    root: tempfile::TempDir,
    copies: Arc<LocalCopies>,
}

impl Fixture {
    fn with_root(root: tempfile::TempDir) -> Self {
        let copies = LocalCopies::open(root.path(), 1 << 20).unwrap();
        Self { checkpoints: tempfile::tempdir().unwrap(), root, copies }
    }

    fn new() -> Self {
        Self::with_root(tempfile::tempdir().unwrap())
    }

    fn directory(&self, barrier: u64) -> String {
        self.checkpoints.path().join(JOB).join(format!("chk-{barrier}")).display().to_string()
    }

    /// Writes the files of a checkpoint, and acknowledges them together with the `older` files.
    fn checkpoint(&self, barrier: u64, files: &[&str], older: &[&str]) {
        self.write(barrier, files);
        self.acknowledge(&format!("chk-{barrier}"), barrier, &[files, older].concat());
    }

    fn write(&self, barrier: u64, files: &[&str]) {
        let directory = self.directory(barrier);
        let store = self.copies.keeping(&directory, BarrierId(barrier), open_store(&directory).unwrap());
        store.prepare().unwrap();
        for name in files {
            let mut file = store.create(name).unwrap();
            file.write_all(name.as_bytes()).unwrap();
            file.finish().unwrap();
        }
    }

    fn acknowledge(&self, snapshot: &str, barrier: u64, files: &[&str]) {
        let file = |path: &&str| StateFile { path: (*path).to_owned(), ..StateFile::default() };
        let operator = OperatorSnapshot {
            uid: "u".to_owned(),
            files: files.iter().map(file).collect(),
            ..OperatorSnapshot::default()
        };
        let job = JobId::new(JOB).unwrap();
        let chain = ChainId(0);
        let index = SubtaskIndex(0);
        let attempt = Attempt(1);
        self.copies.acknowledged(&SubtaskSnapshot {
            subtask: SubtaskId { job, chain, index, attempt },
            barrier: BarrierId(barrier),
            snapshot: SnapshotId::new(snapshot).unwrap(),
            operators: vec![operator],
            timings: SnapshotTimings::default(),
        });
    }

    fn ended(&self, barrier: u64, completed: bool) {
        self.copies.ended(&JobId::new(JOB).unwrap(), BarrierId(barrier), completed);
    }

    /// Lists the job's local copies, excluding the lock file.
    fn kept(&self) -> Vec<String> {
        let job = self.root.path().join("0").join(JOB);
        let directories = fs::read_dir(&job).into_iter().flatten().flatten();
        let files = directories.flat_map(|directory| fs::read_dir(directory.path()).unwrap().flatten());
        let mut files: Vec<String> =
            files.map(|file| file.path().strip_prefix(&job).unwrap().display().to_string()).collect();
        files.sort();
        files
    }

    /// Reads a file that holds its own name.
    fn read(&self, barrier: u64, name: &str) -> Result<()> {
        self.copies.read(&self.directory(barrier), |store| {
            let file = store.open(name)?;
            let text = file.read(0, file.len()? as usize)?;
            if text == name.as_bytes() { Ok(()) } else { Err(Error::new(Code::Corrupt, "another text")) }
        })
    }
}

#[test]
fn state_is_read_from_copies_and_from_the_snapshot_where_these_are_missing_or_damaged() {
    let elsewhere = tempfile::tempdir_in("/dev/shm").into_iter();
    for root in elsewhere.chain([tempfile::tempdir().unwrap()]) {
        let all = Fixture::with_root(root);
        all.checkpoint(1, &["one", "../shared/two"], &[]);
        all.ended(1, true);
        assert_eq!(all.kept(), ["chk-1/one", "shared/two"]);
        // Delete the original, so that only the local copy remains.
        fs::remove_file(Path::new(&all.directory(1)).join("one")).unwrap();
        all.read(1, "one").unwrap();
        all.read(1, "../shared/two").unwrap();
        assert_eq!((all.copies.counts().read_here_bytes, all.copies.counts().read_store_bytes), (16, 0));
        let copy = all.root.path().join("0").join(JOB).join("shared/two");
        fs::remove_file(&copy).unwrap();
        fs::write(&copy, "../shared/2wo").unwrap();
        all.read(1, "../shared/two").unwrap();
        let counts = CopyCounts { kept_bytes: 0, read_here_bytes: 29, read_store_bytes: 13, damaged: 1 };
        assert_eq!(all.copies.counts(), counts);
        assert_eq!(all.kept(), Vec::<String>::new(), "who has one damaged copy is trusted no more");
        assert_eq!(all.read(1, "one").unwrap_err().code, Code::NotFound);
    }
}

#[test]
fn falling_back_from_a_damaged_copy_does_not_repeat_rows() {
    let all = Fixture::new();
    let rows = 100_000;
    let directory = all.directory(1);
    let hashed: Vec<_> = (0..rows).map(|hash| HashedRow { hash, row: RowRef { segment: 0, slot: 0 } }).collect();
    let store = all.copies.keeping(&directory, BarrierId(1), open_store(&directory).unwrap());
    let table = FrozenTable::of_rows("t", move |show| show(&hashed));
    let files = write_tables(vec![table], store.as_ref(), "s").unwrap();
    let copy = all.root.path().join("0").join(JOB).join("chk-1").join(&files[0].path);
    let mut bytes = fs::read(&copy).unwrap();
    bytes[files[0].blocks[2].offset as usize + 100] ^= 1;
    // The copy may be a hard link to the original, so unlink it first.
    fs::remove_file(&copy).unwrap();
    fs::write(&copy, bytes).unwrap();
    let part = OperatorSnapshot { uid: "u".to_owned(), files, ..OperatorSnapshot::default() };
    let mut taken: Vec<u64> = Vec::new();
    read_state(&all.copies, &directory, &[part], KeyRange::FULL, &uncounted(), |state| {
        taken.extend_from_slice(state.rows.column(0).as_primitive::<UInt64Type>().values());
        true
    })
    .unwrap();
    assert_eq!(all.copies.counts().damaged, 1);
    assert!(taken.into_iter().eq(0..rows));
}

#[test]
fn only_what_the_newest_completed_checkpoint_needs_is_kept() {
    let all = Fixture::new();
    all.checkpoint(1, &["../shared/a", "../shared/b"], &[]);
    all.ended(1, true);
    all.checkpoint(2, &["../shared/c"], &["../shared/a"]);
    assert_eq!(all.kept(), ["shared/a", "shared/b", "shared/c"], "nobody knows yet which of them will count");
    all.ended(2, false);
    assert_eq!(all.kept(), ["shared/a", "shared/b"]);
    all.checkpoint(3, &["../shared/d"], &["../shared/a"]);
    all.checkpoint(4, &["../shared/e"], &["../shared/a"]);
    all.ended(3, true);
    assert_eq!(all.kept(), ["shared/a", "shared/d", "shared/e"]);
    // A savepoint neither creates nor evicts local copies.
    all.acknowledge("sp-5", 5, &["f"]);
    all.ended(5, true);
    assert_eq!(all.copies.counts().kept_bytes, 3 * 11);
    assert!(!all.copies.note_running(|job| job == JOB));
    // The local subtasks no longer have state.
    all.checkpoint(6, &[], &[]);
    all.ended(6, true);
    assert_eq!(all.kept(), Vec::<String>::new());
}

#[test]
fn processes_share_a_root_and_clean_up_after_dead_ones() {
    let all = Fixture::new();
    all.checkpoint(1, &["one"], &[]);
    let other = LocalCopies::open(all.root.path(), 1).unwrap();
    assert!(all.root.path().join("1").is_dir());
    assert_eq!(all.kept(), ["chk-1/one"]);
    let Fixture { root, copies, .. } = all;
    drop(copies);
    let _next = LocalCopies::open(root.path(), 1).unwrap();
    assert!(!root.path().join("0").join(JOB).exists());
    drop(other);
}

#[test]
fn no_copy_is_begun_beyond_the_limit_and_the_snapshot_does_not_suffer() {
    let mut all = Fixture::new();
    drop(std::mem::take(&mut all.copies));
    all.copies = LocalCopies::open(all.root.path(), 3).unwrap();
    all.checkpoint(1, &["one", "two"], &[]);
    assert_eq!(all.kept(), ["chk-1/one"]);
    all.read(1, "two").unwrap();
}

#[test]
fn reading_the_counts_does_not_block_on_disk_io() {
    let all = Fixture::new();
    let place = all.copies.place(&all.directory(1)).unwrap();
    let to = place.directory.join(place.path("one"));
    fs::create_dir_all(to.parent().unwrap()).unwrap();
    // Opening a FIFO for writing blocks until it is opened for reading.
    rustix::fs::mknodat(rustix::fs::CWD, &to, rustix::fs::FileType::Fifo, rustix::fs::Mode::RWXU, 0).unwrap();
    let (begins, begun) = std::sync::mpsc::channel();
    let (answered, answer) = std::sync::mpsc::channel();
    std::thread::scope(|scope| {
        let copying = scope.spawn(|| {
            begins.send(rustix::thread::gettid()).unwrap();
            all.copies.begin(&place, "one", BarrierId(1), "/nonexistent").is_some()
        });
        let stat = format!("/proc/self/task/{}/stat", begun.recv().unwrap().as_raw_nonzero());
        // Once the thread sleeps, it is blocked on the FIFO.
        while !fs::read_to_string(&stat).unwrap().contains(") S ") {
            std::thread::yield_now();
        }
        scope.spawn(|| answered.send(all.copies.counts()).unwrap());
        let answer = answer.recv_timeout(Duration::from_secs(60));
        let _reads = File::open(&to).unwrap();
        assert!(copying.join().unwrap());
        answer.expect("an answer before the disk's");
    });
}
