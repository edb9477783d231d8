//! Commits prepared part files, and detects files that have disappeared.
//!
//! A commit renames hidden files. On a retry, a missing hidden file may have been deleted, or it may have been
//! committed and then moved away by a consumer. To distinguish these cases, the first try counts the files and records
//! the barrier in the job's marker file before it renames any of them. Retries skip the count for that barrier.
//!
//! Files that could not be renamed are also recorded in the marker file. They are known to be uncommitted, so the next
//! retry must find them.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;

use serde::{Deserialize, Serialize};
use weir_storage::concurrently;
use weir_types::ids::{Attempt, BarrierId, ChainId, SubtaskIndex};
use weir_types::output::{CommitMark, END_OF_INPUT, Settlement, Writers};
use weir_types::spelling::{agreeing, plural};
use weir_types::transaction::PreparedTransaction;
use weir_types::{Code, Result};

use super::directory::Directory;
use super::marker::{self, CommitProgress};
use super::parts;
use super::staged::{self, Completion};
use crate::Handle;

/// The files that one subtask has prepared at one barrier. Their names follow from these fields and the barrier.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparedFiles {
    /// See [`parts::file_family`].
    pub family: String,
    /// The attempt that started the subtask.
    pub attempt: u32,
    /// The index of the subtask.
    pub subtask: u32,
    /// The number of files.
    pub files: usize,
    /// The number of [segments](super::segments) that the subtask has at the barrier, if it has any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub segments: Option<NonZeroUsize>,
    /// Whether the subtask has nothing to commit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_idle: bool,
    /// The reading of the partition-commit clock, if the table has one. It is negative if the clock has no time yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_ms: Option<i64>,
}

impl Handle for PreparedFiles {}

/// Commits and aborts files in a table's directory as `settlement` specifies. Returns a description of each transaction
/// whose files are missing.
pub(super) fn resolve_output(
    table: &Directory,
    family: &str,
    chain: ChainId,
    settlement: &Settlement,
    transactions: &[PreparedTransaction],
    completion: Completion,
) -> Result<Vec<String>> {
    let lost = commit_listed(table, family, transactions)?;
    // A result that is committed in one piece, such as that of a batch job, becomes visible completely or not at all.
    if let Some(commit) = settlement.commit.as_ref().filter(|commit| commit.barrier == END_OF_INPUT)
        && !lost.is_empty()
        && marker::progress(table, family)?.verified == BarrierId(0)
    {
        let abort = Settlement { commit: None, below: Some(commit.writers.attempt.next().into()) };
        return resolve_output(table, family, chain, &abort, &[], completion).map(|_| lost);
    }
    let barrier = settlement.commit.as_ref().map(|commit| commit.barrier);
    let newest = transactions.iter().filter(|transaction| Some(transaction.barrier) == barrier);
    let clocks_ms: Vec<i64> = newest.filter_map(|transaction| PreparedFiles::decode(transaction)?.clock_ms).collect();
    let unpartitioned = parts::resolve_directory(table, table, family, chain, settlement, Directory::sync)?;
    let staged = staged::resolve_with_clocks(table, family, chain, settlement, &clocks_ms, completion)?;
    tracing::debug!(directory = %table, ?unpartitioned, ?staged, "output settled");
    Ok(lost)
}

/// Returns whether committing these transactions would change nothing.
pub(super) fn are_idle(transactions: &[PreparedTransaction]) -> bool {
    transactions.iter().all(|transaction| PreparedFiles::decode(transaction).is_some_and(|handle| handle.is_idle))
}

/// Returns the family of the files in another job's snapshot, and the settlement that commits them for `chain`.
pub(super) fn of_restored(chain: ChainId, transactions: &[PreparedTransaction]) -> Option<(String, Settlement)> {
    let mut handles: Vec<_> = transactions.iter().filter_map(PreparedFiles::decode).collect();
    // Use the newest attempt of each subtask. The files of older attempts were committed before it began.
    handles.sort_by_key(|handle| handle.attempt);
    let writer = |handle: &PreparedFiles| ((chain, SubtaskIndex(handle.subtask)), Attempt(handle.attempt));
    let taken_over: BTreeMap<_, _> = handles.iter().map(writer).collect();
    let writers = Writers { attempt: *taken_over.values().max()?, taken_over };
    let barrier = transactions.iter().map(|transaction| transaction.barrier).max()?;
    // Validate the family, because it becomes part of a path and the snapshot is untrusted.
    let family = handles.into_iter().next().map(|handle| handle.family).filter(|family| !family.contains('/'))?;
    Some((family, Settlement { commit: Some(CommitMark { writers, barrier }), below: None }))
}

/// The paths of prepared files, relative to the table's directory, by attempt, subtask and barrier.
type FilesByWriter = BTreeMap<(Attempt, u32, BarrierId), Vec<String>>;

/// Renames the files of these transactions. Returns a description of each loss.
fn commit_listed(table: &Directory, family: &str, transactions: &[PreparedTransaction]) -> Result<Vec<String>> {
    let Some(newest) = transactions.iter().map(|transaction| transaction.barrier).max() else { return Ok(Vec::new()) };
    let mut found = list_prepared(table, family)?;
    // Read the progress after listing, because a concurrent commit records the barrier before it renames files.
    let mut progress = marker::progress(table, family)?;
    let mut lost = Vec::new();
    let mut waiting = Vec::new();
    for transaction in transactions {
        let Some(PreparedFiles { attempt, subtask, files, .. }) = PreparedFiles::decode(transaction) else { continue };
        let present = found.remove(&(Attempt(attempt), subtask, transaction.barrier)).unwrap_or_default();
        if transaction.barrier > progress.verified && present.len() < files {
            let pattern = format!(".part-{family}-{attempt}-{subtask}-*.prepared-{}", transaction.barrier);
            let deleted = files - present.len();
            let were = agreeing(deleted, "was", "were");
            lost.push(format!("{deleted} of {} named {pattern} {were} deleted", plural(files, "file")));
        }
        waiting.extend(present);
    }
    if !lost.is_empty() {
        return Ok(lost);
    }
    if newest > progress.verified {
        progress.verified = newest;
        let at_newest = transactions.iter().filter(|transaction| transaction.barrier == newest);
        let counts = at_newest.filter_map(|transaction| PreparedFiles::decode(transaction)?.segments);
        progress.segments = counts.map(NonZeroUsize::get).fold(0, usize::saturating_add);
        marker::set_progress(table, family, &progress)?;
    }
    rename_all(table, family, waiting, &progress)
}

/// Renames prepared files, and records those for which that fails. Returns a description of each file that is gone.
fn rename_all(table: &Directory, family: &str, files: Vec<String>, progress: &CommitProgress) -> Result<Vec<String>> {
    let mut unrenamed = Vec::new();
    for hidden in &progress.unrenamed {
        let Some(visible) = committed_path(family, hidden) else { continue };
        if !table.has_file(hidden)? && !table.has_file(&visible)? {
            unrenamed.push(hidden.clone());
        }
    }
    let describe = |hidden: &String| format!("file {hidden} was deleted");
    let mut lost: Vec<String> = unrenamed.iter().map(describe).collect();
    let mut failure = None;
    let commit = |hidden: &String| rename(table, family, hidden);
    let outcomes =
        if table.location.is_local() { files.iter().map(commit).collect() } else { concurrently(&files, commit) };
    for (hidden, outcome) in files.into_iter().zip(outcomes) {
        match outcome {
            Ok(true) => continue,
            Ok(false) => lost.push(describe(&hidden)),
            Err(error) => failure = failure.or(Some(error)),
        }
        unrenamed.push(hidden);
    }
    let mut recorded = Ok(());
    if unrenamed != progress.unrenamed {
        recorded = marker::set_progress(table, family, &CommitProgress { unrenamed, ..progress.clone() });
    }
    failure.map_or(recorded, Err).map(|()| lost)
}

/// Renames a hidden file, tolerating a concurrent commit that already did so. Returns `false` if neither file exists.
fn rename(table: &Directory, family: &str, hidden: &str) -> Result<bool> {
    let Some(visible) = committed_path(family, hidden) else { return Ok(true) };
    table.child(split_name(&visible).0).create()?;
    match table.storage.rename(&table.file(hidden), &table.file(&visible)) {
        Err(error) if error.code == Code::NotFound && !table.has_file(hidden)? => table.has_file(&visible),
        renamed => renamed.map(|()| true),
    }
}

/// Returns the path that a prepared file has after its commit.
fn committed_path(family: &str, hidden: &str) -> Option<String> {
    let (directory, name) = split_name(hidden);
    let (part, _) = parts::PartName::parse_prepared(family, name)?;
    let partition = directory.strip_prefix(staged::STAGED).unwrap_or(directory).trim_start_matches('/');
    Some(format!("{partition}{part}"))
}

/// Splits a relative path after its last slash.
fn split_name(path: &str) -> (&str, &str) {
    path.split_at(path.rfind('/').map_or(0, |slash| slash + 1))
}

fn list_prepared(table: &Directory, family: &str) -> Result<FilesByWriter> {
    let mut paths = table.names(&parts::hidden_prefix(family))?;
    for (partition, files) in staged::tree(table)? {
        paths.extend(files.iter().map(|file| format!("{}/{partition}{}", staged::STAGED, file.name)));
    }
    let mut files = FilesByWriter::new();
    for path in paths {
        if let Some((part, barrier)) = parts::PartName::parse_prepared(family, split_name(&path).1) {
            files.entry((part.attempt, part.subtask, barrier)).or_default().push(path);
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;
    use crate::bounds::Bounds;
    use crate::filesystem::segments::{self, Segment};

    const FAMILY: &str = "j-u";
    const CHAIN: ChainId = ChainId(0);

    fn part(number: u64) -> parts::PartName {
        parts::PartName {
            family: FAMILY.to_owned(),
            attempt: Attempt(1),
            subtask: 0,
            number,
            extension: "json".to_owned(),
        }
    }

    /// Prepares one file in the table's directory and one in a partition.
    fn prepare(table: &Path) -> [PreparedTransaction; 1] {
        marker::put(&Directory::local(table), FAMILY, Attempt(1)).unwrap();
        let partition = table.join(staged::STAGED).join("dt=1");
        fs::create_dir_all(&partition).unwrap();
        fs::write(table.join(part(0).prepared(BarrierId(4))), "").unwrap();
        fs::write(partition.join(part(1).prepared(BarrierId(4))), "").unwrap();
        let handle = PreparedFiles { family: FAMILY.to_owned(), attempt: 1, files: 2, ..PreparedFiles::default() };
        [PreparedTransaction { barrier: BarrierId(4), handle: handle.encode().unwrap() }]
    }

    fn commit(table: &Path, transactions: &[PreparedTransaction]) -> Vec<String> {
        let (family, settlement) = of_restored(CHAIN, transactions).unwrap();
        resolve_output(&Directory::local(table), &family, CHAIN, &settlement, transactions, Completion::WhenDue)
            .unwrap()
    }

    #[test]
    fn a_file_that_is_deleted_before_its_commit_is_reported_by_every_try() {
        let table = tempfile::tempdir().unwrap();
        let transactions = prepare(table.path());
        fs::remove_file(table.path().join(part(0).prepared(BarrierId(4)))).unwrap();
        assert_eq!(commit(table.path(), &transactions), ["1 of 2 files named .part-j-u-1-0-*.prepared-4 was deleted"]);
        assert!(table.path().join("dt=1").join(part(1).to_string()).exists());
        assert_eq!(commit(table.path(), &transactions).len(), 1);
    }

    fn segment(number: u64) -> Segment {
        Segment { layout: "a".to_owned(), partition: String::new(), part: part(number) }
    }

    /// Commits the segments with these numbers, from a subtask that still counts all earlier ones.
    fn commit_segments(table: &Path, numbers: std::ops::Range<u64>, barrier: BarrierId) -> [PreparedTransaction; 1] {
        let staging = table.join(staged::STAGED).join(segment(0).directory());
        fs::create_dir_all(&staging).unwrap();
        for number in numbers.clone() {
            fs::write(staging.join(segment(number).name().prepared(barrier)), "").unwrap();
        }
        let handle = PreparedFiles {
            family: FAMILY.to_owned(),
            attempt: 1,
            segments: NonZeroUsize::new(numbers.end as usize),
            files: numbers.count(),
            ..PreparedFiles::default()
        };
        let transactions = [PreparedTransaction { barrier, handle: handle.encode().unwrap() }];
        assert_eq!(commit(table, &transactions), Vec::<String>::new());
        transactions
    }

    #[test]
    fn a_running_job_has_not_lost_the_segments_that_a_restore_has_published() {
        for is_deleted in [false, true] {
            let directory = tempfile::tempdir().unwrap();
            let table = Directory::local(directory.path());
            let bounds = Bounds::default();
            marker::put(&table, FAMILY, Attempt(1)).unwrap();
            let (_, restored) = of_restored(CHAIN, &commit_segments(directory.path(), 0..2, BarrierId(4))).unwrap();
            assert_eq!(segments::publish_restored(&table, FAMILY, &bounds, restored.commit.as_ref()).unwrap(), None);
            let (_, last) = of_restored(CHAIN, &commit_segments(directory.path(), 2..3, BarrierId(5))).unwrap();
            if is_deleted {
                fs::remove_file(directory.path().join(segment(2).path())).unwrap();
            }
            let lost = segments::publish(&table, FAMILY, &bounds, last.commit.as_ref(), |_| true).unwrap();
            assert_eq!(lost.map(|loss| loss.starts_with("1 of 3 segments")), is_deleted.then_some(true));
            let is_visible = [0, 1, 2].map(|number| directory.path().join(part(number).to_string()).exists());
            assert_eq!(is_visible, [true, true, !is_deleted]);
        }
    }

    #[test]
    fn a_deleted_segment_is_reported_once_but_a_published_one_is_not() {
        for is_deleted in [false, true] {
            let directory = tempfile::tempdir().unwrap();
            let table = Directory::local(directory.path());
            marker::put(&table, FAMILY, Attempt(1)).unwrap();
            let transactions = commit_segments(directory.path(), 0..2, BarrierId(4));
            marker::put(&table, FAMILY, Attempt(2)).unwrap();
            if is_deleted {
                fs::remove_file(directory.path().join(segment(0).path())).unwrap();
            }
            let (_, settlement) = of_restored(CHAIN, &transactions).unwrap();
            for is_reported in [is_deleted, false] {
                let lost = segments::publish(&table, FAMILY, &Bounds::default(), settlement.commit.as_ref(), |_| true);
                assert_eq!(lost.unwrap().is_some(), is_reported);
                assert!(directory.path().join(part(1).to_string()).exists());
            }
        }
    }

    /// Makes one commit attempt, whose rename into the partition fails because a file has the partition's name.
    fn fail_once(table: &Path, transactions: &[PreparedTransaction]) {
        let (family, settlement) = of_restored(CHAIN, transactions).unwrap();
        fs::write(table.join("dt=1"), "").unwrap();
        resolve_output(&Directory::local(table), &family, CHAIN, &settlement, transactions, Completion::WhenDue)
            .unwrap_err();
        fs::remove_file(table.join("dt=1")).unwrap();
    }

    #[test]
    fn a_file_that_is_deleted_between_two_tries_of_its_rename_is_reported_by_every_later_try() {
        let table = tempfile::tempdir().unwrap();
        let transactions = prepare(table.path());
        fail_once(table.path(), &transactions);
        fail_once(table.path(), &transactions);
        fs::remove_dir_all(table.path().join(staged::STAGED)).unwrap();
        for _ in 0..2 {
            let expected = "file .staged/dt=1/.part-j-u-1-0-1.json.prepared-4 was deleted";
            assert_eq!(commit(table.path(), &transactions), [expected]);
        }
    }

    #[test]
    fn files_that_a_consumer_moves_between_and_after_the_tries_of_a_commit_are_not_lost() {
        let table = tempfile::tempdir().unwrap();
        let transactions = prepare(table.path());
        fail_once(table.path(), &transactions);
        fs::remove_file(table.path().join(part(0).to_string())).unwrap();
        assert_eq!(commit(table.path(), &transactions), Vec::<String>::new());
        fs::remove_file(table.path().join("dt=1").join(part(1).to_string())).unwrap();
        assert_eq!(commit(table.path(), &transactions), Vec::<String>::new());
    }

    #[test]
    fn a_file_that_a_consumer_moves_after_its_commit_is_not_lost_even_after_a_restart() {
        let table = tempfile::tempdir().unwrap();
        let transactions = prepare(table.path());
        assert_eq!(commit(table.path(), &transactions), Vec::<String>::new());
        fs::remove_file(table.path().join(part(0).to_string())).unwrap();
        assert_eq!(commit(table.path(), &transactions), Vec::<String>::new());
        marker::put(&Directory::local(table.path()), FAMILY, Attempt(2)).unwrap();
        assert_eq!(commit(table.path(), &transactions), Vec::<String>::new());
    }
}
