//! Tests which files the inventory queues, remembers and forgets.

use tokio::time::Instant;
use weir_types::listing::{FileKey, Skipped};

use super::*;

fn file(path: &str, modified_ms: i64) -> ListedFile {
    ListedFile { path: path.to_owned(), version: FileVersion::listed(10, modified_ms), identity: None }
}

fn end_ms(end: Option<FileEnd>) -> Option<i64> {
    end.map(|end| end.watermark_ms)
}

fn empty() -> Inventory {
    Inventory::new(FileTable::default(), &ListingState::start("/in/"))
}

const QUIET_MS: i64 = 10_000;

fn compare(inventory: &mut Inventory, files: &[ListedFile], now_ms: i64) -> Vec<Candidate> {
    inventory.compare(listing(files), |path| !path.starts_with("pruned"), now_ms).unwrap()
}

fn listing(files: &[ListedFile]) -> Listing {
    Listing {
        started_at: Instant::now(),
        files: files.to_vec(),
        inodes: Arc::new(files.iter().filter_map(|file| Some((file.path.clone(), file.identity?.inode))).collect()),
        incomplete: Arc::default(),
        is_table_empty: files.is_empty(),
        quiet_period: std::time::Duration::from_millis(QUIET_MS.cast_unsigned()),
    }
}

/// Applies a listing in which every file that is compared with an earlier one has the relation `change` to it. Any other
/// file equals its first lost predecessor.
fn list(inventory: &mut Inventory, files: &[ListedFile], change: FileChange, now_ms: i64) {
    let examined = compare(inventory, files, now_ms).into_iter().map(|Candidate { file, read, predecessors }| {
        let lost = predecessors.iter().find(|predecessor| predecessor.heir.is_none());
        let other = lost.map_or(FileChange::New, |lost| FileChange::Successor(lost.number, Extent::Equal));
        (file, read.map_or(other, |_| change))
    });
    inventory.on_examined(examined.collect()).unwrap();
}

/// Reads three records of each queued file, with its modification time as the watermark. Returns the paths.
fn read(inventory: &mut Inventory) -> Vec<String> {
    let mut paths = Vec::new();
    while let Some(id) = inventory.pop() {
        let watermark_ms = inventory.table.get(id).version.modified_ms;
        let end = SplitPosition { finished: true, watermark_ms, ..SplitPosition::new(String::new(), 3, None) };
        inventory.on_progress(id, &end, None);
        paths.push(inventory.table.path(id).to_owned());
    }
    paths
}

#[test]
fn a_name_is_read_again_only_for_other_contents_or_after_a_deletion() {
    let mut inventory = empty();
    let mut step = |files: &[ListedFile], change| {
        list(&mut inventory, files, change, 0);
        read(&mut inventory).len()
    };
    assert_eq!(step(&[file("a", 1)], FileChange::New), 1);
    assert_eq!(step(&[file("a", 1)], FileChange::New), 0);
    assert_eq!(step(&[file("a", 2)], FileChange::Unchanged), 0);
    assert_eq!(step(&[file("a", 3)], FileChange::Modified), 0);
    assert_eq!(step(&[file("a", 4)], FileChange::New), 1);
    assert_eq!(step(&[], FileChange::New) + step(&[file("a", 4)], FileChange::New), 0, "it was only moved away");
    assert_eq!(step(&[], FileChange::New) + step(&[file("a", 5)], FileChange::Unchanged), 1);
    assert_eq!((inventory.position(false).offset, end_ms(inventory.state.lost)), (9, Some(4)));
}

#[test]
fn a_file_that_returns_is_read_unless_its_contents_have_been_read() {
    let checked = FileVersion { checksum: Some(7), ..file("a", 1).version };
    let longer = ListedFile { version: FileVersion { bytes: 11, ..file("a", 2).version }, ..file("a", 2) };
    for (records, opened, returned, change, expected) in [
        // The file was gone when its turn came.
        (0, FileVersion::default(), file("a", 1), FileChange::Unchanged, 1),
        (3, checked, file("a", 2), FileChange::Unchanged, 0),
        (3, checked, file("a", 2), FileChange::New, 1),
        (3, checked, file("a", 1), FileChange::Unchanged, 0),
        (3, checked, file("a", 1), FileChange::New, 1),
        (3, checked, longer, FileChange::Modified, 1),
    ] {
        let mut inventory = empty();
        list(&mut inventory, &[file("a", 1)], FileChange::New, 0);
        let id = inventory.pop().unwrap();
        let end = SplitPosition { finished: true, ..SplitPosition::new(String::new(), records, None) };
        inventory.on_progress(id, &end, Some(opened));
        list(&mut inventory, &[], change, 0);
        list(&mut inventory, &[returned], change, 0);
        assert_eq!(read(&mut inventory).len(), expected, "{records} records, {change:?}");
    }
}

#[test]
fn a_file_that_has_grown_is_resumed_if_its_checksum_is_known() {
    for checksum in [Some(7), None] {
        let mut inventory = empty();
        list(&mut inventory, &[file("a", 1)], FileChange::New, 0);
        let id = inventory.pop().unwrap();
        let end = SplitPosition { finished: true, ..SplitPosition::new(String::new(), 3, None) };
        inventory.on_progress(id, &end, Some(FileVersion { checksum, ..file("a", 1).version }));
        inventory.state.barrier = 4;
        inventory.examined.insert("a".to_owned(), id);
        let grown = inventory.on_examined(vec![(file("a", 2), FileChange::Modified)]).unwrap();
        let can_replay = [None, Some(Skipped::BeforeBarrier(4)), Some(Skipped::BeforeBarrier(5))].map(|skipped| {
            let start = ListingState { skipped, ..ListingState::default() }.into_position();
            Inventory::new(FileTable::default(), &start).check_replay(&inventory.position(false)).is_ok()
        });
        if checksum.is_some() {
            assert_eq!(grown, GrownFiles { resumed: vec![id], unread: Vec::new() });
            assert_eq!((inventory.resume(), inventory.table.get(id).offset), (vec![id], 3));
            assert_eq!(can_replay, [true, false, true]);
        } else {
            assert_eq!(grown, GrownFiles { resumed: Vec::new(), unread: vec!["a".to_owned()] });
            assert_eq!(can_replay, [false, true, true]);
        }
    }
}

#[test]
fn a_deleted_file_is_forgotten_after_a_day_unless_the_directory_may_be_unmounted() {
    let mut inventory = empty();
    list(&mut inventory, &[file("a", 1), file("b", 2), file("pruned", 3)], FileChange::New, 0);
    read(&mut inventory);
    let mut step = |files: &[ListedFile], now_ms| {
        list(&mut inventory, files, FileChange::New, now_ms);
        (inventory.table.files().count(), end_ms(inventory.state.missing), end_ms(inventory.state.lost))
    };
    assert_eq!(step(&[], 0), (3, Some(2), None));
    assert_eq!(step(&[], 2 * RETENTION_MS), (3, Some(2), None));
    assert_eq!(step(&[file("a", 1), file("b", 2)], 2 * RETENTION_MS), (3, None, None));
    assert_eq!(step(&[file("b", 2)], 3 * RETENTION_MS), (3, Some(1), None));
    assert_eq!(step(&[file("b", 2)], 4 * RETENTION_MS - 1), (3, Some(1), None));
    assert_eq!(step(&[file("b", 2)], 4 * RETENTION_MS), (2, None, Some(1)));
}

#[test]
fn sampled_files_are_read_in_event_time_order_and_hold_the_watermark() {
    let mut inventory = empty();
    list(&mut inventory, &[file("a", 1), file("b", 1), file("c", 1)], FileChange::New, 0);
    for start_ms in [30, 10, 10] {
        assert_eq!(inventory.start_ms(), Some(i64::MIN));
        let id = inventory.pop().unwrap();
        inventory.on_sample(id, start_ms);
    }
    assert_eq!(inventory.start_ms(), Some(10));
    assert_eq!(read(&mut inventory), ["b", "c", "a"]);
    assert_eq!(inventory.start_ms(), None);
}

#[test]
fn a_replay_reads_the_journal_without_the_files_that_it_skips_or_has_splits_for() {
    let mut old = empty();
    old.exclude(&file("split", 1)).unwrap();
    let mut files = vec![file("split", 1), file("early", 5), file("late", 9)];
    list(&mut old, &files, FileChange::Unchanged, 0);
    assert_eq!(read(&mut old), ["early", "late"]);
    old.start_journal();
    files.push(file("new", 12));
    files[1] = file("early", 20);
    list(&mut old, &files, FileChange::New, 0);
    assert_eq!(read(&mut old), ["new"], "a replaced file waits for the end of the rebuild");
    assert!(old.has_deferred());

    let start = ListingState { skipped: Some(Skipped::UntilMs(5)), ..ListingState::default() }.into_position();
    let mut shadow = Inventory::new(FileTable::default(), &start);
    for expected in [&["late", "new"][..], &[]] {
        for (path, record) in old.journal.as_ref().unwrap().lock().unwrap().iter() {
            shadow.follow(path, record).unwrap();
        }
        assert_eq!(read(&mut shadow), expected);
    }
    assert_eq!(shadow.table.files().count(), 4);
    let lost = |watermark_ms| {
        ListingState { lost: Some(FileEnd { watermark_ms, barrier: 0 }), ..ListingState::default() }.into_position()
    };
    assert_eq!([5, 6].map(|lost_ms| shadow.check_replay(&lost(lost_ms)).is_ok()), [true, false]);
}

#[test]
fn a_file_counts_once_under_any_path_and_a_copy_counts_again() {
    // Each step lists paths with their fingerprints and inodes. Files with one fingerprint have equal contents.
    type Step<'a> = (&'a [(&'a str, u64, u64)], &'a [&'a str]);
    let steps: [Step<'_>; 11] = [
        (&[("a", 1, 1), ("b", 1, 2)], &["a", "b"]),
        (&[("sub/a", 1, 1), ("b", 1, 2)], &[]),
        (&[("sub/a", 1, 2), ("b", 1, 1)], &[]),
        // Rotation, with a listing that misses the renamed file.
        (&[("sub/a", 1, 2), ("b", 2, 3)], &["b"]),
        (&[("sub/a", 1, 2), ("b", 2, 3), ("c", 1, 1)], &[]),
        // A replacement, and then a copy that is followed by a truncation.
        (&[("b", 2, 4)], &[]),
        (&[("b.1", 2, 5), ("b", 3, 4)], &["b"]),
        // Earlier contents are new when they overwrite other ones.
        (&[("b.1", 2, 5), ("b", 4, 4)], &["b"]),
        (&[("b.1", 2, 5), ("b", 3, 4)], &["b"]),
        (&[("b", 3, 4)], &[]),
        (&[("b", 3, 4), ("d", 2, 6)], &["d"]),
    ];
    let mut inventory = empty();
    for ((files, expected), now_ms) in steps.into_iter().zip((0..).map(|step| step * 2 * QUIET_MS)) {
        let listed = |&(path, fingerprint, inode): &(&str, u64, u64)| ListedFile {
            identity: Some(FileIdentity { key: FileKey::Line, fingerprint, inode }),
            ..file(path, if path == "d" { now_ms } else { 1 })
        };
        list(&mut inventory, &Vec::from_iter(files.iter().map(listed)), FileChange::Unchanged, now_ms);
        assert_eq!(read(&mut inventory), expected, "{files:?}");
        for id in inventory.in_order(|_| true) {
            inventory.table.get_mut(id).version.checksum = Some(7);
        }
    }
}

/// Returns a file with the fingerprint that all such files share.
fn log(path: &str, inode: u64, modified_ms: i64) -> ListedFile {
    ListedFile { identity: Some(FileIdentity { key: FileKey::Line, fingerprint: 1, inode }), ..file(path, modified_ms) }
}

/// Returns an inventory that has read `a.log` with inode 1.
fn with_read_log() -> Inventory {
    let mut inventory = empty();
    list(&mut inventory, &[log("a.log", 1, 1)], FileChange::New, 1);
    read(&mut inventory);
    let id = inventory.in_order(|_| true)[0];
    inventory.table.get_mut(id).version.checksum = Some(7);
    inventory
}

#[test]
fn equal_contents_are_read_again_unless_they_appear_when_the_original_is_lost() {
    for (path, inode) in [("old/b.gz", 2), ("b", 1), ("a.log", 1)] {
        for (delay_ms, expected) in [(QUIET_MS, 0), (QUIET_MS + 1, 1)] {
            let mut inventory = with_read_log();
            list(&mut inventory, &[], FileChange::Unchanged, 5);
            list(&mut inventory, &[log(path, inode, 5 + delay_ms)], FileChange::Unchanged, 5 + delay_ms);
            assert_eq!(read(&mut inventory).len(), expected, "{path} with inode {inode} after {delay_ms} ms");
        }
    }
    let mut inventory = with_read_log();
    list(&mut inventory, &[log("a.log", 1, 1), log("a.log.1", 2, 5)], FileChange::Unchanged, 5);
    assert_eq!(read(&mut inventory), ["a.log.1"]);
}

#[test]
fn a_deleted_file_is_read_again_under_its_name_unless_it_returns_with_its_time() {
    for (modified_ms, expected) in [(1, 0), (6, 1)] {
        let mut inventory = with_read_log();
        list(&mut inventory, &[], FileChange::Unchanged, 5);
        list(&mut inventory, &[log("a.log", 2, modified_ms)], FileChange::Unchanged, 6);
        assert_eq!(read(&mut inventory).len(), expected, "modified at {modified_ms} ms");
    }
}

/// Returns the inventory that a restart creates.
fn restarted(inventory: Inventory) -> Inventory {
    let position = inventory.position(false);
    Inventory::new(inventory.table, &position)
}

#[test]
fn an_overwrite_with_equal_contents_is_not_read_however_long_it_takes() {
    for (inode, is_abandoned) in [(1, false), (2, false), (1, true)] {
        let mut inventory = with_read_log();
        for now_ms in [5, 5 * QUIET_MS] {
            let incomplete = Arc::new(BTreeSet::from(["a.log".to_owned()]));
            assert_eq!(inventory.compare(Listing { incomplete, ..listing(&[]) }, |_| true, now_ms).unwrap(), []);
        }
        if is_abandoned {
            list(&mut inventory, &[], FileChange::Unchanged, 6 * QUIET_MS);
        }
        let mut inventory = restarted(inventory);
        list(&mut inventory, &[log("a.log", inode, 9 * QUIET_MS)], FileChange::Unchanged, 9 * QUIET_MS);
        assert_eq!(read(&mut inventory).len(), usize::from(is_abandoned), "inode {inode}");
    }
}

#[test]
fn a_successor_that_has_waited_before_a_restart_keeps_its_predecessor() {
    for (modified_ms, predecessors) in [(6, 1), (2 * QUIET_MS, 0)] {
        let mut inventory = with_read_log();
        list(&mut inventory, &[], FileChange::Unchanged, 5);
        let candidates = compare(&mut restarted(inventory), &[log("b.gz", 2, modified_ms)], 9 * QUIET_MS);
        assert_eq!(candidates[0].predecessors.len(), predecessors, "modified at {modified_ms} ms");
    }
}

#[test]
fn a_successor_keeps_its_predecessor_while_it_waits() {
    let mut inventory = with_read_log();
    for now_ms in [5, 5 * QUIET_MS] {
        assert_eq!(compare(&mut inventory, &[log("b.gz", 2, now_ms)], now_ms)[0].predecessors.len(), 1);
        inventory.on_examined(Vec::new()).unwrap();
    }
}

#[test]
fn a_shorter_successor_is_read_only_if_it_grows_and_the_truncated_file_is_new() {
    let mut inventory = with_read_log();
    let files = [log("a.log", 1, 5), log("copy", 2, 4)];
    let number = compare(&mut inventory, &files, 5)[1].predecessors[0].number;
    let changes = [FileChange::New, FileChange::Successor(number, Extent::Shorter)];
    inventory.on_examined(files.into_iter().zip(changes).collect()).unwrap();
    assert_eq!((read(&mut inventory), end_ms(inventory.state.lost)), (vec!["a.log".to_owned()], Some(1)));
    list(&mut inventory, &[log("a.log", 1, 5), log("copy", 2, 6)], FileChange::Modified, 6);
    let id = inventory.pop().unwrap();
    assert_eq!((inventory.table.path(id), inventory.table.get(id).offset), ("copy", 0));
}
