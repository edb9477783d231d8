//! Naming and two-phase commit of part files. A file stays hidden while it is in progress or prepared, and becomes
//! visible when it is committed.
//!
//! ```text
//! .part-FAMILY-ATTEMPT-SUBTASK-NUMBER.EXT.inprogress      being written
//! .part-FAMILY-ATTEMPT-SUBTASK-NUMBER.EXT.prepared-MARK   whole and durable, waits for a decision
//! part-FAMILY-ATTEMPT-SUBTASK-NUMBER.EXT                  committed
//! ```
//!
//! Commits and aborts find files by name, and snapshots store only the number of files ([`super::commit`]). Both
//! operations are idempotent. The caller must first check that it sees the right directory; see [`super::marker`].

use std::fmt;

use weir_storage::UPLOAD_SUFFIX;
use weir_types::ids::{Attempt, BarrierId, ChainId, JobId, SubtaskIndex};
use weir_types::output::{Decision, Settlement, name_of};
use weir_types::{Code, Error, Result};

use super::directory::Directory;
use super::staged;

const IN_PROGRESS: &str = "inprogress";
const PREPARED: &str = "prepared-";

/// The name of a part file. It includes the attempt, so it is unique across restarts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartName {
    /// The prefix shared by all files of the sink; see [`file_family`].
    pub family: String,
    /// The attempt that writes the file.
    pub attempt: Attempt,
    /// The subtask that writes the file.
    pub subtask: u32,
    /// The file's sequence number within the subtask.
    pub number: u64,
    /// The file extension, which indicates the format.
    pub extension: String,
}

/// The stage of an uncommitted file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    InProgress,
    Prepared(BarrierId),
}

/// The result of applying a settlement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Settled {
    /// The number of files committed.
    pub committed: u64,
    /// The number of files deleted.
    pub removed: u64,
}

/// Returns a sink's file family, `JOB-UID`, which is the common prefix of its file names across all attempts.
pub fn file_family(job: &JobId, uid: &str) -> String {
    format!("{job}-{}", name_of(uid))
}

/// Returns the common prefix of the uncommitted files of a family.
pub(super) fn hidden_prefix(family: &str) -> String {
    format!(".part-{family}-")
}

/// Returns the family of a committed part file, or `None` if the name is not that of a part file.
pub(super) fn family_of(name: &str) -> Option<&str> {
    let (stem, _extension) = name.strip_prefix("part-")?.rsplit_once('.')?;
    let mut pieces = stem.rsplitn(4, '-');
    let is_numbered = pieces.by_ref().take(3).all(|number| number.parse::<u64>().is_ok());
    pieces.next().filter(|family| is_numbered && family.contains('-'))
}

impl fmt::Display for PartName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { family, attempt, subtask, number, extension } = self;
        write!(f, "part-{family}-{attempt}-{subtask}-{number}.{extension}")
    }
}

impl PartName {
    /// Returns the hidden name that the file has while it is being written.
    pub fn in_progress(&self) -> String {
        format!(".{self}.{IN_PROGRESS}")
    }

    /// Returns the hidden name that the file has once it is prepared at barrier `mark`.
    pub fn prepared(&self, mark: BarrierId) -> String {
        format!(".{self}.{PREPARED}{mark}")
    }

    /// Parses the name of a prepared file of this family. Returns the file and the barrier at which it was prepared.
    pub(super) fn parse_prepared(family: &str, name: &str) -> Option<(Self, BarrierId)> {
        match Self::parse(family, name)? {
            (part, Stage::Prepared(barrier)) => Some((part, barrier)),
            (_, Stage::InProgress) => None,
        }
    }

    /// Parses the name of a hidden file of `family`. Returns `None` for any other name.
    fn parse(family: &str, name: &str) -> Option<(Self, Stage)> {
        // In a bucket, a file in progress shows only as the marker of its upload.
        let name = name.strip_suffix(UPLOAD_SUFFIX).filter(|file| file.ends_with(IN_PROGRESS)).unwrap_or(name);
        let (name, stage) = name.strip_prefix('.')?.rsplit_once('.')?;
        let stage = match stage.strip_prefix(PREPARED) {
            Some(mark) => Stage::Prepared(BarrierId(mark.parse().ok()?)),
            None if stage == IN_PROGRESS => Stage::InProgress,
            None => return None,
        };
        let rest = name.strip_prefix("part-")?.strip_prefix(family)?.strip_prefix('-')?;
        let (numbers, extension) = rest.split_once('.')?;
        let mut numbers = numbers.split('-');
        let part = Self {
            family: family.to_owned(),
            attempt: Attempt(numbers.next()?.parse().ok()?),
            subtask: numbers.next()?.parse().ok()?,
            number: numbers.next()?.parse().ok()?,
            extension: extension.to_owned(),
        };
        numbers.next().is_none().then_some((part, stage))
    }
}

/// Durably commits and aborts the files of `family` in a table's directory and its partitions, as `settlement`
/// specifies for the subtasks of `chain`. A missing directory is treated as empty.
///
/// # Errors
/// Any I/O error, after which the call should be retried.
pub fn resolve_output(directory: &Directory, family: &str, chain: ChainId, settlement: &Settlement) -> Result<Settled> {
    let settled = resolve_directory(directory, directory, family, chain, settlement, Directory::sync)?;
    let in_partitions = staged::resolve_output(directory, family, chain, settlement)?;
    Ok(Settled {
        committed: settled.committed + in_partitions.committed,
        removed: settled.removed + in_partitions.removed,
    })
}

/// Commits and aborts the hidden files in one directory, moving committed files to `target`. Both directories are
/// synced even if no files are pending, because an earlier call may have stopped between renaming and syncing.
pub(crate) fn resolve_directory(
    directory: &Directory,
    target: &Directory,
    family: &str,
    chain: ChainId,
    settlement: &Settlement,
    sync: impl Fn(&Directory) -> Result<()>,
) -> Result<Settled> {
    let mut settled = Settled::default();
    for hidden in directory.names(&hidden_prefix(family))? {
        let Some((part, stage)) = PartName::parse(family, &hidden) else { continue };
        let prepared = if let Stage::Prepared(mark) = stage { Some(mark) } else { None };
        match settlement.decision((chain, SubtaskIndex(part.subtask)), part.attempt, prepared) {
            Decision::Committed => {
                target.create()?;
                directory
                    .storage
                    .rename(&directory.file(&hidden), &target.file(&part.to_string()))
                    .or_else(gone_is_fine)?;
                settled.committed += 1;
            }
            Decision::Aborted => {
                directory.delete_file(&hidden)?;
                settled.removed += 1;
            }
            Decision::Undecided => {}
        }
    }
    if directory.location != target.location {
        sync(target).or_else(gone_is_fine)?;
    }
    sync(directory).or_else(gone_is_fine)?;
    Ok(settled)
}

/// Ignores `NOT_FOUND`, because the same settlement may be applied concurrently.
pub(crate) fn gone_is_fine(error: Error) -> Result<()> {
    if error.code == Code::NotFound { Ok(()) } else { Err(error) }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use weir_types::output::{CommitMark, Writers};

    use super::*;

    const CHAIN: ChainId = ChainId(3);

    fn part(attempt: u32, subtask: u32, number: u64) -> PartName {
        PartName { family: "j-u".to_owned(), attempt: Attempt(attempt), subtask, number, extension: "json".to_owned() }
    }

    fn names(directory: &Path) -> Vec<String> {
        let names = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<String> = names.collect();
        names.sort();
        names
    }

    fn up_to(attempt: u32, barrier: u64) -> Option<CommitMark> {
        Some(CommitMark { writers: Attempt(attempt).into(), barrier: BarrierId(barrier) })
    }

    #[test]
    fn a_decision_commits_up_to_its_mark_and_removes_files_of_older_attempts() {
        let directory = tempfile::tempdir().unwrap();
        let foreign = [
            ".part-j-u2-1-0-0.json.prepared-1",
            ".part-j-u-1-0.json.prepared-1",
            ".part-j-u-1-0-0.json.prepared-x",
            ".part-j-u-1-0-0.json",
            "part-j-u-0-0-0.json",
            "x",
        ];
        let one = part(2, 0, 0);
        let two = part(2, 7, 1);
        let beyond = part(2, 0, 2);
        let open = part(2, 1, 3);
        let zombie = part(1, 0, 9);
        for name in foreign.iter().map(|name| (*name).to_owned()).chain([
            one.prepared(BarrierId(4)),
            two.prepared(BarrierId(5)),
            beyond.prepared(BarrierId(6)),
            open.in_progress(),
            zombie.prepared(BarrierId(3)),
        ]) {
            fs::write(directory.path().join(name), "").unwrap();
        }
        let commit = Settlement { commit: up_to(2, 5), below: None };
        let resolve = |settlement: &Settlement| {
            resolve_output(&Directory::local(directory.path()), "j-u", CHAIN, settlement).unwrap()
        };
        assert_eq!(resolve(&commit), Settled { committed: 2, removed: 0 });
        assert_eq!(resolve(&commit), Settled::default(), "it was carried out already");
        let back = Settlement { commit: up_to(2, 5), below: Some(Attempt(3).into()) };
        assert_eq!(resolve(&back), Settled { committed: 0, removed: 3 });
        let mut left: Vec<String> = foreign.iter().map(|name| (*name).to_owned()).collect();
        left.extend([one.to_string(), two.to_string()]);
        left.sort();
        assert_eq!(names(directory.path()), left);
    }

    #[test]
    fn pending_files_are_kept_for_surviving_subtasks_and_removed_for_replaced_ones() {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: String| fs::write(directory.path().join(name), "").unwrap();
        // Subtask 1 has been running since attempt 1. Attempt 2 restarted subtask 0.
        let writers = Writers { attempt: Attempt(2), taken_over: [((CHAIN, SubtaskIndex(1)), Attempt(1))].into() };
        let waits = part(1, 1, 0);
        let open = part(1, 1, 1);
        write(waits.prepared(BarrierId(5)));
        write(open.in_progress());
        write(part(1, 0, 0).prepared(BarrierId(5)));
        let resolve = |settlement: &Settlement| {
            resolve_output(&Directory::local(directory.path()), "j-u", CHAIN, settlement).unwrap()
        };
        let back = Settlement { commit: up_to(1, 4), below: Some(writers.clone()) };
        assert_eq!(resolve(&back), Settled { committed: 0, removed: 1 });
        // A subtask that does not know that it was replaced prepares another file.
        write(part(1, 0, 1).prepared(BarrierId(5)));
        write(part(2, 0, 0).prepared(BarrierId(6)));
        let commit = Settlement { commit: Some(CommitMark { writers, barrier: BarrierId(6) }), below: None };
        assert_eq!(resolve(&commit), Settled { committed: 2, removed: 0 });
        let mut left =
            [waits.to_string(), part(2, 0, 0).to_string(), open.in_progress(), part(1, 0, 1).prepared(BarrierId(5))];
        left.sort();
        assert_eq!(names(directory.path()), left);
    }

    #[test]
    fn retrying_an_interrupted_commit_makes_it_durable() {
        let table = tempfile::tempdir().unwrap();
        let [staged, target] = ["staged", "target"].map(|name| table.path().join(name));
        fs::create_dir(&staged).unwrap();
        fs::write(staged.join(part(2, 0, 0).prepared(BarrierId(4))), "").unwrap();
        let commit = Settlement { commit: up_to(2, 5), below: None };
        let resolve = |sync: &dyn Fn(&Path) -> Result<()>| {
            resolve_directory(&Directory::local(&staged), &Directory::local(&target), "j-u", CHAIN, &commit, |synced| {
                sync(synced.location.as_local().unwrap())
            })
        };
        resolve(&|_| Err(Error::internal("the disk did not take it"))).unwrap_err();
        assert_eq!(names(&target), [part(2, 0, 0).to_string()]);
        let synced = std::cell::RefCell::new(Vec::new());
        let note = |path: &Path| {
            synced.borrow_mut().push(path.to_owned());
            Ok(())
        };
        assert_eq!(resolve(&note).unwrap(), Settled::default());
        assert_eq!(synced.take(), [target.clone(), staged.clone()]);
    }

    #[test]
    fn resolving_output_in_a_missing_directory_does_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let missing = directory.path().join("missing");
        assert_eq!(
            resolve_output(&Directory::local(&missing), "j-u", CHAIN, &Settlement::default()).unwrap(),
            Settled::default()
        );
        assert!(!missing.exists());
    }
}
