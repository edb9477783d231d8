//! Identifies the version of an input file by its size and modification time, so that a reader detects a rewritten file.

use weir_connector_kinds::filesystem::ALLOW_CHANGED_FILES;
use weir_storage::{FileInfo, FileReader};
use weir_types::split_state::SplitState;
use weir_types::{Code, Error, Result};

/// A listing of objects has milliseconds, but the headers of one object have only seconds.
const OBJECT_PRECISION_MS: u64 = 1000;

/// Returns the state that the splits of a listed file carry.
pub(super) fn of(file: &FileInfo) -> SplitState {
    SplitState::from_wire([file.bytes.to_be_bytes(), file.modified_ms.to_be_bytes()].as_flattened())
}

/// Checks that a file is the one that was listed. Splits of earlier releases have no version, and pass.
///
/// # Errors
/// `FAILED_PRECONDITION` if the file has changed.
pub fn check(file: &FileReader, listed: &SplitState) -> Result<()> {
    let listed = listed.as_bytes();
    let Some((bytes, modified_ms)) = listed.first_chunk().zip(listed.last_chunk()) else { return Ok(()) };
    let precision_ms = if file.location().is_local() { 0 } else { OBJECT_PRECISION_MS };
    let info = file.info();
    if info.bytes == u64::from_be_bytes(*bytes)
        && info.modified_ms.abs_diff(i64::from_be_bytes(*modified_ms)) <= precision_ms
    {
        return Ok(());
    }
    Err(Error::new(Code::FailedPrecondition, format!("file {} has changed since the job found it", file.location()))
        .with_hint("Put the original file back with its modification time, or run the script as a new job."))
}

/// Like [`check`], for a reader that begins or ends in the middle of the file. The rest of the job's rows from that file
/// would otherwise come from another version.
///
/// # Errors
/// `FAILED_PRECONDITION` if the file has changed.
pub fn check_partial_read(file: &FileReader, listed: &SplitState) -> Result<()> {
    check(file, listed).map_err(|error| {
        error.with_hint(format!(
            "Run the script as a new job. If the records that the job has read are unchanged, restore it with \
             '{ALLOW_CHANGED_FILES}' = 'true'."
        ))
    })
}
