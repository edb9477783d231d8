//! Identifies the version of an input file by its size and modification time, so that a reader detects a rewritten file.

use weir_connector_kinds::filesystem::ALLOW_CHANGED_FILES;
use weir_storage::{Bytes, FileInfo, FileReader};
use weir_types::split_state::SplitState;
use weir_types::{Code, Error, Result};

/// A listing of objects has milliseconds, but the headers of one object have only seconds.
const OBJECT_PRECISION_MS: u64 = 1000;

/// Returns the state that the splits of a listed file carry.
pub(super) fn of(file: &FileInfo) -> SplitState {
    encode(file.bytes, file.modified_ms)
}

/// Returns the state for a file of this size and modification time.
pub fn encode(bytes: u64, modified_ms: i64) -> SplitState {
    SplitState::from_wire([bytes.to_be_bytes(), modified_ms.to_be_bytes()].as_flattened())
}

/// Returns the size and the modification time in a split's state. Splits of earlier releases have none.
pub fn decode(state: &SplitState) -> Option<(u64, i64)> {
    let (bytes, modified_ms) = state.as_bytes().first_chunk().zip(state.as_bytes().last_chunk())?;
    Some((u64::from_be_bytes(*bytes), i64::from_be_bytes(*modified_ms)))
}

/// Checks that a file is the one that was listed. Splits of earlier releases have no version, and pass.
///
/// # Errors
/// `FAILED_PRECONDITION` if the file has changed.
pub fn check(file: &FileReader, listed: &SplitState) -> Result<()> {
    let Some((bytes, modified_ms)) = decode(listed) else { return Ok(()) };
    let precision_ms = if file.location().is_local() { 0 } else { OBJECT_PRECISION_MS };
    let info = file.info();
    if info.bytes == bytes && info.modified_ms.abs_diff(modified_ms) <= precision_ms {
        return Ok(());
    }
    Err(Error::new(Code::FailedPrecondition, format!("file {} has changed since the job found it", file.location()))
        .with_hint("Put the original file back with its modification time, or run the script as a new job."))
}

/// Like [`check`], for a reader that begins or ends in the middle of the file. The rest of the job's rows from that file
/// would otherwise come from another version.
///
/// # Errors
/// `NOT_FOUND` if the file has changed. As with a deleted file, a restart cannot help.
pub fn check_partial_read(file: &FileReader, listed: &SplitState) -> Result<()> {
    check(file, listed).map_err(|error| {
        Error { code: Code::NotFound, ..error }.with_hint(format!(
            "Run the script as a new job. If the records that the job has read are unchanged, restore it with \
             '{ALLOW_CHANGED_FILES}' = 'true'."
        ))
    })
}

/// Detects that an open local file is rewritten in place, by its first and last bytes, or by a modification without growth.
/// Appending to the file is harmless, and the reader of an object detects a replacement itself.
#[derive(Debug)]
pub struct RewriteGuard<'a> {
    file: &'a FileReader,
    ends: Option<[Bytes; 2]>,
}

impl<'a> RewriteGuard<'a> {
    /// Records the ends of a file that has not been read yet.
    pub fn new(file: &'a FileReader) -> Self {
        Self { file, ends: local_ends(file) }
    }

    /// Checks that the bytes that have been read so far are from one version.
    ///
    /// # Errors
    /// `IO` if the file has been rewritten.
    pub fn check(&self) -> Result<()> {
        let opened = self.file.info();
        let is_edited = |now: FileInfo| now.modified_ms != opened.modified_ms && now.bytes <= opened.bytes;
        // An append updates the time before the size, so only a repeated observation counts.
        let is_edited =
            (0..2).all(|_| self.file.current_info().is_some_and(is_edited) && local_ends(self.file).is_some());
        if !is_edited && local_ends(self.file) == self.ends {
            return Ok(());
        }
        Err(Error::new(Code::Io, format!("file {} was rewritten while it was being read", self.file.location()))
            .with_hint("Write new data under a new name."))
    }
}

/// Reads both ends of the range that a local file had when it was opened. Returns `None` if the file has shrunk.
fn local_ends(file: &FileReader) -> Option<[Bytes; 2]> {
    const END_BYTES: u64 = 1024;
    file.location().as_local()?;
    let size = file.info().bytes;
    Some([file.read_range(0..END_BYTES).ok()?, file.read_range(size.saturating_sub(END_BYTES)..size).ok()?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_in_the_middle_of_an_open_file_is_detected() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a");
        let contents = |middle: &str| ["0\n".repeat(1000), middle.to_owned(), "0\n".repeat(1000)].concat();
        std::fs::write(&path, contents("1\n")).unwrap();
        std::fs::File::options().write(true).open(&path).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        let file = weir_storage::Storage::local().open(&path.as_path().into()).unwrap();
        let guard = RewriteGuard::new(&file);
        guard.check().unwrap();
        std::fs::write(&path, contents("2\n")).unwrap();
        assert_eq!(guard.check().unwrap_err().code, Code::Io);
    }

    #[test]
    fn an_open_file_may_grow_but_not_be_rewritten() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a");
        std::fs::write(&path, "1\n2\n").unwrap();
        let file = weir_storage::Storage::local().open(&path.as_path().into()).unwrap();
        let guard = RewriteGuard::new(&file);
        for (contents, is_same_version) in [("1\n2\n3\n", true), ("2\n1\n3\n", false), ("1\n", false)] {
            std::fs::write(&path, contents).unwrap();
            assert_eq!(guard.check().is_ok(), is_same_version, "{contents}");
        }
    }
}
