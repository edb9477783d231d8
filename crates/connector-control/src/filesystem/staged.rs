//! Stages the files of a partitioned table, and writes the success file that marks a partition as complete.
//!
//! ```text
//! .staged/dt=…/.part-FAMILY-….prepared-MARK            a part file that waits for its decision, see super::parts
//! .staged/dt=…/due-UID-MS-NAME                         an open partition: complete when the sink's clock shows MS
//! .staged/clock-FAMILY-ATTEMPT-SUBTASK-MARK-MS         what the clock of a subtask showed at the barrier MARK
//! dt=…/part-FAMILY-…                                   committed
//! dt=…/NAME                                            the partition is complete, `_SUCCESS` for example
//! ```
//!
//! Invariant: when a partition is marked complete, every row that the sink had written to it by then is committed.
//!
//! Open partitions are tracked by sink uid and not by job, so a job restored from a savepoint completes the partitions
//! that its predecessor opened. Only the staging tree is scanned, and its empty directories are removed.

use std::collections::BTreeMap;

use weir_storage::FileInfo;
use weir_types::ids::{Attempt, BarrierId, ChainId, SubtaskIndex};
use weir_types::output::{Decision, Settlement};
use weir_types::{Code, Result};

use super::directory::Directory;
use super::parts::{Settled, gone_is_fine, hidden_prefix, resolve_directory};
use super::segments;
use crate::bounds::Bounds;

/// The subdirectory of a table that holds the uncommitted files of its partitions.
pub const STAGED: &str = ".staged";

const DUE: &str = "due-";
const CLOCK: &str = "clock-";
/// The placeholder for a clock that has no time yet.
const NO_TIME: &str = "none";

/// When a settlement marks partitions as complete.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Completion {
    WhenDue,
    /// The caller repeats the settlement for that.
    Deferred,
}

/// Returns the name of the file that tracks an open partition. `uid` comes from [`weir_types::output::name_of`].
pub fn due_name(uid: &str, due_ms: i64, mark: &str) -> String {
    format!("{DUE}{uid}-{}-{mark}", due_ms.max(0))
}

/// Returns the name of the file that records a subtask's clock at a barrier. `None` or a time before 1970 means that no
/// partition is complete yet.
pub fn clock_name(family: &str, attempt: Attempt, subtask: u32, at: BarrierId, shown_ms: Option<i64>) -> String {
    let shown = shown_ms.filter(|ms| *ms >= 0).map_or(NO_TIME.to_owned(), |ms| ms.to_string());
    format!("{CLOCK}{family}-{attempt}-{subtask}-{at}-{shown}")
}

/// Creates `directory` in the staging tree and then runs `create`. Retries if a concurrent cleanup removes the
/// directory in between.
///
/// # Errors
/// Any I/O error.
pub fn create_in<T>(directory: &Directory, create: impl Fn() -> Result<T>) -> Result<T> {
    const TRIES: u32 = 16;
    for _ in 1..TRIES {
        directory.create().or_else(gone_is_fine)?;
        match create() {
            Err(error) if error.code == Code::NotFound => {}
            created => return created,
        }
    }
    directory.create()?;
    create()
}

/// Checks that every path that a commit may write to is under the table's permitted roots.
pub(crate) fn check_within(bounds: &Bounds, table: &Directory, family: &str) -> Result<()> {
    bounds.check_location(&table.location)?;
    // A bucket has no symbolic links.
    if bounds.is_everywhere() || !table.location.is_local() {
        return Ok(());
    }
    bounds.check_location(&table.file(STAGED))?;
    for (partition, files) in tree(table)? {
        let target = table.child(&partition);
        bounds.check_location(&target.location)?;
        let mut due = files.iter().filter_map(|file| parse_due(uid_of(family), &file.name));
        due.try_for_each(|(_, mark)| bounds.check_location(&target.file(mark)))?;
    }
    Ok(())
}

/// Commits and aborts the staged files of a table, and marks due partitions as complete. This is idempotent.
pub(crate) fn resolve_output(
    table: &Directory,
    family: &str,
    chain: ChainId,
    settlement: &Settlement,
) -> Result<Settled> {
    resolve_with_clocks(table, family, chain, settlement, &[], Completion::WhenDue)
}

/// Like [`resolve_output`], with the clock readings that subtasks have reported in their handles. An idle subtask writes
/// no clock file.
pub(super) fn resolve_with_clocks(
    table: &Directory,
    family: &str,
    chain: ChainId,
    settlement: &Settlement,
    reported_ms: &[i64],
    completion: Completion,
) -> Result<Settled> {
    let root = table.child(STAGED);
    let tree = tree(table)?;
    let hidden = hidden_prefix(family);
    let mut settled = Settled::default();
    let mut due = Vec::new();
    for (partition, files) in &tree {
        // A local directory must be synced even if it has no pending files.
        if table.location.is_local() || files.iter().any(|file| file.name.starts_with(&hidden)) {
            let here = resolve_directory(
                &root.child(partition),
                &table.child(partition),
                family,
                chain,
                settlement,
                Directory::sync,
            )?;
            settled.committed += here.committed;
            settled.removed += here.removed;
        }
        for file in files {
            if let Some((due_ms, mark)) = parse_due(uid_of(family), &file.name) {
                due.push((due_ms, partition, &file.name, mark));
            }
        }
    }
    segments::delete_replaced(table, family)?;
    if completion == Completion::Deferred {
        return Ok(settled);
    }
    let in_root = tree.get("").into_iter().flatten();
    let clocks: Vec<_> = in_root.filter_map(|file| Some((&file.name, Clock::parse(family, &file.name)?))).collect();
    let decision = |clock: &Clock| settlement.decision((chain, clock.subtask), clock.attempt, Some(clock.at));
    if let Some(commit) = &settlement.commit {
        let at =
            clocks.iter().filter(|(_, clock)| clock.at == commit.barrier && decision(clock) == Decision::Committed);
        // Use the slowest subtask's clock. A clock without a time holds back all partitions.
        let shown_ms = at.map(|(_, clock)| clock.shown_ms).chain(reported_ms.iter().copied().map(Some)).min().flatten();
        for (_, partition, name, mark) in due.iter().filter(|(due_ms, ..)| Some(*due_ms) <= shown_ms) {
            complete(&table.child(partition), mark)?;
            root.child(partition).delete_file(name)?;
        }
    }
    for (name, _) in clocks.iter().filter(|(_, clock)| decision(clock) != Decision::Undecided) {
        root.delete_file(name)?;
    }
    tree.keys().rev().for_each(|partition| root.child(partition).remove_if_empty());
    Ok(settled)
}

/// Deletes the tracking files of a sink's open partitions, because no job will complete them.
///
/// # Errors
/// Any I/O error, after which the call can be retried.
pub fn forget(table: &Directory, family: &str) -> Result<()> {
    for (partition, files) in tree(table)?.iter().rev() {
        let directory = table.child(STAGED).child(partition);
        for file in files.iter().filter(|file| parse_due(uid_of(family), &file.name).is_some()) {
            directory.delete_file(&file.name)?;
        }
        directory.remove_if_empty();
    }
    Ok(())
}

/// Extracts the sink's uid from a family (`JOB-UID`). The job id may contain `-`, but the uid cannot.
fn uid_of(family: &str) -> &str {
    family.rsplit_once('-').map_or(family, |(_, uid)| uid)
}

/// Creates a partition's success file, unless nothing was ever committed to the partition.
fn complete(partition: &Directory, mark: &str) -> Result<()> {
    if !partition.storage.is_directory(&partition.location)? {
        return Ok(());
    }
    partition.storage.touch(&partition.file(mark))?;
    partition.sync()
}

/// Returns the staged files of a table by partition, parents before children. See [`weir_storage::Storage::tree`].
pub(super) fn tree(table: &Directory) -> Result<BTreeMap<String, Vec<FileInfo>>> {
    let root = table.file(STAGED);
    if root.as_local().is_some_and(|root| root.is_file()) { Ok(BTreeMap::new()) } else { table.storage.tree(&root) }
}

fn parse_due<'a>(uid: &str, name: &'a str) -> Option<(i64, &'a str)> {
    let (due_ms, mark) = name.strip_prefix(DUE)?.strip_prefix(uid)?.strip_prefix('-')?.split_once('-')?;
    Some((due_ms.parse().ok()?, mark))
}

/// A subtask's clock reading at a barrier.
struct Clock {
    attempt: Attempt,
    subtask: SubtaskIndex,
    at: BarrierId,
    shown_ms: Option<i64>,
}

impl Clock {
    fn parse(family: &str, name: &str) -> Option<Self> {
        let rest = name.strip_prefix(CLOCK)?.strip_prefix(family)?.strip_prefix('-')?;
        let mut parts = rest.split('-');
        let attempt = Attempt(parts.next()?.parse().ok()?);
        let subtask = SubtaskIndex(parts.next()?.parse().ok()?);
        let at = parts.next()?.parse().ok()?;
        let shown = parts.next()?;
        let shown_ms = if shown == NO_TIME { None } else { Some(shown.parse().ok()?) };
        parts.next().is_none().then_some(Self { attempt, subtask, at: BarrierId(at), shown_ms })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use weir_types::output::CommitMark;

    use super::*;
    use crate::filesystem::parts::{PartName, resolve_output};

    const FAMILY: &str = "job-u";

    fn write(path: &Path) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "").unwrap();
    }

    fn part(number: u64) -> PartName {
        let family = FAMILY.to_owned();
        PartName { family, attempt: Attempt(1), subtask: 0, number, extension: "csv".to_owned() }
    }

    /// Returns the paths of all files, relative to the table.
    fn files(table: &Path) -> Vec<String> {
        let files = weir_storage::Storage::local().list_recursive(&table.into()).unwrap();
        files.into_iter().map(|file| file.name).collect()
    }

    fn commit(table: &Path, barrier: u64) {
        let commit = Some(CommitMark { writers: Attempt(1).into(), barrier: BarrierId(barrier) });
        resolve_output(&Directory::local(table), FAMILY, ChainId(0), &Settlement { commit, below: None }).unwrap();
    }

    #[test]
    fn a_partition_is_marked_when_the_slowest_clock_has_passed_it_and_all_its_rows_are_committed() {
        let directory = tempfile::tempdir().unwrap();
        let table = directory.path();
        let staged = table.join(STAGED);
        let clock = |subtask, at, ms| staged.join(clock_name(FAMILY, Attempt(1), subtask, BarrierId(at), ms));
        write(&staged.join("dt=1").join(part(0).prepared(BarrierId(1))));
        write(&staged.join("dt=1").join(due_name("u", 100, "_SUCCESS")));
        write(&staged.join("dt=2").join(part(1).prepared(BarrierId(2))));
        write(&staged.join("dt=2").join(due_name("u", 200, "_SUCCESS")));
        write(&staged.join("dt=2").join(due_name("other", 1, "_SUCCESS")));
        write(&clock(0, 1, Some(500)));
        write(&clock(1, 1, None));
        commit(table, 1);
        assert!(table.join("dt=1/part-job-u-1-0-0.csv").exists());
        assert!(!table.join("dt=1/_SUCCESS").exists(), "a clock has not begun");

        write(&clock(0, 2, Some(500)));
        write(&clock(1, 2, Some(100)));
        for _again in 0..2 {
            commit(table, 2);
            let expected = [
                ".staged/dt=2/due-other-1-_SUCCESS",
                ".staged/dt=2/due-u-200-_SUCCESS",
                "dt=1/_SUCCESS",
                "dt=1/part-job-u-1-0-0.csv",
                "dt=2/part-job-u-1-0-1.csv",
            ];
            assert_eq!(files(table), expected);
        }

        // Another job is restored from this job's savepoint and writes no rows.
        write(&staged.join(clock_name("next-u", Attempt(7), 0, BarrierId(9), Some(i64::MAX))));
        let end = Some(CommitMark { writers: Attempt(7).into(), barrier: BarrierId(9) });
        resolve_output(&Directory::local(table), "next-u", ChainId(0), &Settlement { commit: end, below: None })
            .unwrap();
        assert!(table.join("dt=2/_SUCCESS").exists());
        assert_eq!(files(table)[0], ".staged/dt=2/due-other-1-_SUCCESS", "nobody else's");
    }

    #[test]
    fn rolled_back_output_leaves_no_files_or_success_markers() {
        let directory = tempfile::tempdir().unwrap();
        let table = directory.path();
        let staged = table.join(STAGED);
        write(&staged.join("dt=1/hm=2").join(part(0).in_progress()));
        write(&staged.join("dt=1/hm=2").join(due_name("u", 100, "_SUCCESS")));
        write(&staged.join(clock_name(FAMILY, Attempt(1), 0, BarrierId(3), Some(9))));
        resolve_output(
            &Directory::local(table),
            FAMILY,
            ChainId(0),
            &Settlement { commit: None, below: Some(Attempt(2).into()) },
        )
        .unwrap();
        assert_eq!(files(table), [".staged/dt=1/hm=2/due-u-100-_SUCCESS"]);
        forget(&Directory::local(table), "job-other").unwrap();
        assert_eq!(files(table), [".staged/dt=1/hm=2/due-u-100-_SUCCESS"], "it is another sink's");
        for _again in 0..2 {
            forget(&Directory::local(table), FAMILY).unwrap();
            assert_eq!(fs::read_dir(table).unwrap().count(), 0);
        }
        write(&staged.join("dt=1/hm=2").join(due_name("u", 100, "_SUCCESS")));
        write(&staged.join(clock_name(FAMILY, Attempt(2), 0, BarrierId(4), Some(i64::MAX))));
        let commit = Some(CommitMark { writers: Attempt(2).into(), barrier: BarrierId(4) });
        resolve_output(&Directory::local(table), FAMILY, ChainId(0), &Settlement { commit, below: None }).unwrap();
        assert_eq!(fs::read_dir(table).unwrap().count(), 0, "the partition never came to be");
    }
}
