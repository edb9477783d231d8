//! Tests that a snapshot that is aborted while its files are being written leaves no files behind.

use std::path::Path;
use std::sync::mpsc as blocking;

use futures::FutureExt;
use weir_state::FrozenTable;
use weir_state::frozen::{HashedRow, RowRef, Show};
use weir_state::memory::{Memory, uncounted};

use super::*;
use crate::fixtures::barrier;
use crate::runtime::memory::{MemoryBudget, SnapshotAccount};
use weir_operators::element::Watermark;
use weir_operators::operator::Frozen;
use weir_types::ids::{Attempt, ChainId, JobId, SubtaskIndex};

pub(super) fn subtask() -> SubtaskId {
    SubtaskId { job: JobId::new("job").unwrap(), chain: ChainId(1), index: SubtaskIndex(0), attempt: Attempt(1) }
}

fn row(show: Show<'_>) {
    show(&[HashedRow { hash: 1, row: RowRef { segment: 0, slot: 0 } }]);
}

fn aligned(directory: &Path) -> AlignedBarrier {
    AlignedBarrier::at_source(Barrier { directory: directory.to_str().unwrap().to_owned(), ..barrier(1) })
}

pub(super) fn frozen(tables: Vec<FrozenTable>) -> FrozenOperator {
    FrozenOperator {
        uid: "window".to_owned(),
        watermark: Watermark::MIN,
        released: Vec::new(),
        state: Frozen::of(tables),
        prepared: None,
        splits: Vec::new(),
        written_keys: None,
        output_position: None,
        failed_rows: Vec::new(),
        latest_window_end_ms: None,
        expired_before_ms: Default::default(),
        ttl_time_ms: None,
        memory: None,
    }
}

/// Returns two tables. The second signals when the writer reaches it, then blocks until it is released.
fn halting() -> (Vec<FrozenTable>, blocking::Receiver<()>, blocking::Sender<()>) {
    let (reached, at_second) = blocking::channel();
    let (go, leave) = blocking::channel();
    let halted = std::cell::Cell::new(false);
    let second = FrozenTable::of_rows("second", move |show| {
        if !halted.replace(true) {
            reached.send(()).unwrap();
            leave.recv().unwrap();
        }
        row(show);
    });
    (vec![FrozenTable::of_rows("first", row), second], at_second, go)
}

/// Starts a snapshot, aborts it between two files, deletes its directory, and lets the writer finish.
fn give_up(how: impl FnOnce(Snapshots)) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("chk-1");
    let files = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let (events, mut reports) = mpsc::channel(1);
    let mut snapshots = Snapshots::new(subtask(), files.handle().clone(), SnapshotGrants::unlimited(), events, false);
    let (tables, at_second, go) = halting();
    snapshots.start(&aligned(&path), vec![frozen(tables)], Vec::new(), Duration::ZERO);
    assert!(snapshots.ended().now_or_never().is_none(), "it is being written");
    at_second.recv().unwrap();
    assert!(path.join("state-1-0-a1-o0-first.state.arrow").exists());
    std::fs::remove_dir_all(&path).unwrap();
    how(snapshots);
    go.send(()).unwrap();
    // Dropping the runtime waits for file operations in flight.
    drop(files);
    assert!(!path.exists(), "the directory does not come back");
    assert!(reports.try_recv().is_err(), "nobody is told");
}

#[test]
fn an_aborted_snapshot_does_not_recreate_its_directory() {
    give_up(|mut snapshots| {
        snapshots.abort(BarrierId(1));
        snapshots.ended().now_or_never().unwrap().unwrap();
        assert!(snapshots.is_empty());
    });
}

#[test]
fn a_snapshot_of_a_cancelled_subtask_does_not_recreate_its_directory() {
    give_up(drop);
}

async fn write_first(draft: &Draft) -> Vec<StateFile> {
    let tables = vec![FrozenTable::of_rows("first", row)];
    draft.write(|store, wanted| write_tables_while(tables, store, "a1", wanted)).await.unwrap()
}

#[tokio::test]
async fn files_are_deleted_if_the_snapshot_is_aborted_between_writing_and_acknowledging() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("chk-1");
    let grants = SnapshotGrants::unlimited();
    let draft = || {
        let writer = grants.begin(&subtask(), &barrier(1)).unwrap();
        let barrier = Barrier { directory: path.to_str().unwrap().to_owned(), ..barrier(1) };
        let destination = Destination::new(Handle::current(), &barrier, LocalCopies::none(), Arc::default(), writer);
        Draft::new(destination, Arc::<Packer>::default().join(subtask()))
    };
    let deleted = draft();
    let written = write_first(&deleted).await;
    assert!(path.join(&written[0].path).exists());
    drop(deleted);
    // The deletion is a blocking task on the test's runtime, so poll until it finishes.
    while path.exists() {
        tokio::task::yield_now().await;
    }

    let kept = draft();
    let written = write_first(&kept).await;
    kept.keep();
    assert!(path.join(&written[0].path).exists());
}

#[tokio::test]
async fn an_acknowledged_snapshot_keeps_its_files_and_a_declined_one_has_none() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("chk-1");
    let (events, mut reports) = mpsc::channel(1);
    let mut snapshots = Snapshots::new(subtask(), Handle::current(), SnapshotGrants::unlimited(), events, false);
    let one = || frozen(vec![FrozenTable::of_rows("first", row)]);
    snapshots.start(&aligned(&path), vec![one()], Vec::new(), Duration::ZERO);
    snapshots.ended().await.unwrap();
    let Some(SubtaskEvent::SnapshotAcked(ack)) = reports.recv().await else { panic!("it was not acknowledged") };
    let name = &ack.operators[0].files[0].path;
    assert!(path.join(name).exists());

    // The file names already exist, so the second snapshot is declined and the files of the first are kept.
    snapshots.start(&aligned(&path), vec![one()], Vec::new(), Duration::ZERO);
    snapshots.ended().await.unwrap();
    let Some(SubtaskEvent::SnapshotDeclined(declined)) = reports.recv().await else { panic!("it was not declined") };
    assert_eq!(declined.error.code, Code::AlreadyExists);
    drop(snapshots);
    assert_eq!(std::fs::read_dir(&path).unwrap().count(), 1);
}

#[test]
fn a_writer_waits_for_a_grant_and_an_abort_deletes_what_it_has_written() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("chk-1");
    let files = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let (events, _reports) = mpsc::channel(1);
    let grants = SnapshotGrants::new();
    let mut snapshots = Snapshots::new(subtask(), files.handle().clone(), Arc::clone(&grants), events, false);
    snapshots.start(
        &aligned(&path),
        vec![frozen(vec![FrozenTable::of_rows("first", row)])],
        Vec::new(),
        Duration::ZERO,
    );
    assert!(snapshots.ended().now_or_never().is_none(), "it is being written");
    files.block_on(grants.changed());
    let asked = grants.messages(false);
    assert!(matches!(asked.as_slice(), [weir_types::control::FromTaskManager::GrantWanted(_)]), "{asked:?}");
    assert_eq!(std::fs::read_dir(&path).unwrap().map(|file| file.unwrap().metadata().unwrap().len()).sum::<u64>(), 0);
    let barrier = barrier(1);
    let error = Error::new(Code::QuotaExceeded, "no more");
    grants.end(&subtask().job, Attempt(1), barrier.id, &barrier.snapshot, Some(error));
    snapshots.abort(barrier.id);
    snapshots.ended().now_or_never().unwrap().unwrap();
    // Dropping the runtime waits for file operations in flight.
    drop(files);
    let stopped = grants.messages(false);
    assert!(matches!(stopped.as_slice(), [weir_types::control::FromTaskManager::WritersStopped(_)]), "{stopped:?}");
    assert!(!path.exists());
}

/// Takes a checkpoint based on an earlier one, and returns the reported result.
async fn checkpoint(
    snapshots: &mut Snapshots,
    reports: &mut mpsc::Receiver<SubtaskEvent>,
    root: &Path,
    number: u64,
    base: Option<u64>,
) -> (Since, SubtaskEvent) {
    let id = |number: u64| SnapshotId::new(format!("chk-{number}")).unwrap();
    let directory = root.join(format!("chk-{number}")).to_str().unwrap().to_owned();
    let kind = SnapshotKind::Checkpoint;
    let barrier = Barrier { snapshot: id(number), base: base.map(id), directory, kind, ..barrier(number) };
    let since = snapshots.since(&barrier);
    let table = FrozenTable::of_keys("t", &Arc::new(vec![keys(since, &uncounted())]));
    snapshots.start(&AlignedBarrier::at_source(barrier), vec![frozen(vec![table])], Vec::new(), Duration::ZERO);
    snapshots.ended().await.unwrap();
    (since, reports.recv().await.unwrap())
}

/// Returns the frozen keys of 100 rows, one of which has changed.
fn keys(since: Since, memory: &Memory) -> weir_state::keys::FrozenKeys {
    use weir_state::values::{Form, Values};
    let numbers: arrow::array::ArrayRef = Arc::new(arrow::array::Int64Array::from_iter_values(0..100));
    let values = [Values::for_key(&numbers).unwrap()];
    let mut hashes = Vec::new();
    let mut slots = Vec::new();
    weir_state::key_hash::hash_values(&values, 100, &mut hashes);
    let mut table = weir_state::keys::KeyTable::new(&[Form::Word], 0);
    table.lookup_or_insert(&hashes, &values, &(0..100).collect::<Vec<_>>(), &mut slots).unwrap();
    table.mark(&slots[..1]);
    table.freeze(since, memory)
}

pub(super) fn shared(root: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(root.join("shared")).into_iter().flatten().flatten();
    let mut names: Vec<String> = entries.map(|entry| entry.file_name().into_string().unwrap()).collect();
    names.sort_unstable();
    names
}

#[tokio::test]
async fn an_incremental_checkpoint_names_the_files_of_its_base_and_an_aborted_one_deletes_only_its_own() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    let (events, mut reports) = mpsc::channel(1);
    let mut snapshots = Snapshots::new(subtask(), Handle::current(), SnapshotGrants::unlimited(), events, true);
    let rows = |event: SubtaskEvent| match event {
        SubtaskEvent::SnapshotAcked(ack) => {
            let files = &ack.operators[0].files;
            files.iter().map(|file| (file.shared_name().unwrap().to_owned(), file.rows)).collect::<Vec<_>>()
        }
        other => panic!("{other:?}"),
    };
    let name = |number: u64| {
        let pack = number - 1;
        format!("chk-{number}+pack-1-0-a1-{pack}.state.pack")
    };

    let (since, first) = checkpoint(&mut snapshots, &mut reports, root, 1, None).await;
    assert_eq!((since, rows(first)), (Since::Start, vec![(name(1), 100)]));
    let (since, second) = checkpoint(&mut snapshots, &mut reports, root, 2, Some(1)).await;
    assert_eq!((since, rows(second)), (Since::LastFreeze, vec![(name(1), 100), (name(2), 1)]));
    // Checkpoint 2 failed in another subtask, so its file is deleted.
    std::fs::remove_file(root.join("shared").join(name(2))).unwrap();
    let (since, third) = checkpoint(&mut snapshots, &mut reports, root, 3, Some(1)).await;
    assert_eq!((since, rows(third)), (Since::SameAsLast, vec![(name(1), 100), (name(3), 1)]));

    // The subtask is cancelled before it acknowledges this checkpoint.
    let grants = SnapshotGrants::unlimited();
    let writer = grants.begin(&subtask(), &barrier(4)).unwrap();
    let barrier = Barrier { directory: root.join("chk-4").to_str().unwrap().to_owned(), ..barrier(4) };
    let destination = Destination::new(Handle::current(), &barrier, LocalCopies::none(), Arc::default(), writer);
    let draft = Draft::new(destination, Arc::<Packer>::default().join(subtask()));
    let tables = vec![FrozenTable::of_keys("t", &Arc::new(vec![keys(Since::Start, &uncounted())]))];
    let prefix = shared_path(&SnapshotId::new("chk-4").unwrap(), "x");
    let write = draft.write(move |store, wanted| write_increment(tables, &Runs::default(), store, &prefix, wanted));
    assert_eq!(write.await.unwrap().written.len(), 1);
    draft.seal(Vec::new()).await.unwrap();
    assert_eq!(shared(root).len(), 3);
    drop(draft);
    while shared(root).len() > 2 {
        tokio::task::yield_now().await;
    }
    assert_eq!(shared(root), [name(1), name(3)]);
}

/// A fixture with a limited memory budget and a window operator's snapshot, whose writer waits for a grant.
struct Crowded {
    _directory: tempfile::TempDir,
    files: tokio::runtime::Runtime,
    budget: Arc<MemoryBudget>,
    snapshots: Snapshots,
    grants: Arc<SnapshotGrants>,
    reports: mpsc::Receiver<SubtaskEvent>,
    path: std::path::PathBuf,
}

impl Crowded {
    fn start(limit: u64) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("chk-1");
        let files = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let (events, reports) = mpsc::channel(1);
        let grants = SnapshotGrants::new();
        let mut snapshots = Snapshots::new(subtask(), files.handle().clone(), Arc::clone(&grants), events, false);
        let budget = MemoryBudget::new(limit);
        let account = SnapshotAccount::new(Arc::clone(&budget), "TumbleWindow(ts)");
        let memory: Memory = Arc::clone(&account) as _;
        let table = FrozenTable::of_keys("t", &Arc::new(vec![keys(Since::Start, &memory)]));
        let operator = FrozenOperator { memory: Some(account), ..frozen(vec![table.with_memory(&memory)]) };
        snapshots.start(&aligned(&path), vec![operator], Vec::new(), Duration::ZERO);
        Self { _directory: directory, files, budget, snapshots, grants, reports, path }
    }

    /// Waits for the snapshot to end, and asserts that it was declined for lack of memory and fully cleaned up.
    fn declined(mut self) {
        self.files.block_on(self.snapshots.ended()).unwrap();
        let Ok(SubtaskEvent::SnapshotDeclined(declined)) = self.reports.try_recv() else {
            panic!("it was not declined")
        };
        assert_eq!(declined.error.code, Code::ResourceExhausted);
        assert!(declined.error.message.contains("TumbleWindow(ts)"), "{}", declined.error);
        assert!(self.snapshots.is_empty(), "the subtask goes on");
        drop(self.snapshots);
        // The report confirms that the writer has stopped.
        let barrier = barrier(1);
        self.grants.end(&subtask().job, Attempt(1), barrier.id, &barrier.snapshot, Some(declined.error));
        while self.grants.messages(false).is_empty() {
            self.files.block_on(self.grants.changed());
        }
        drop(self.files);
        assert_eq!(self.budget.used_by_snapshots(), 0);
        assert!(!self.path.exists());
    }
}

#[test]
fn a_snapshot_that_does_not_fit_into_memory_is_declined_and_the_job_goes_on() {
    Crowded::start(100).declined();
}

#[test]
fn a_snapshot_waiting_for_a_grant_is_declined_if_state_needs_its_memory() {
    let mut crowded = Crowded::start(10 << 20);
    assert!(crowded.snapshots.ended().now_or_never().is_none(), "it is being written");
    crowded.files.block_on(crowded.grants.changed());
    assert_eq!(crowded.grants.messages(false).len(), 1, "it waits");
    assert!(crowded.budget.used_by_snapshots() > 1600);
    let mut state = crate::runtime::memory::MemoryAccount::new(Arc::clone(&crowded.budget), "TumbleWindow(ts)");
    state.set(10 << 20).unwrap();
    crowded.declined();
}
