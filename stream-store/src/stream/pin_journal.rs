//! The journal of pin changes since `pins.json` was written. It has one line per change, so that moving one of
//! thousands of pins does not rewrite them all.
//!
//! Invariant: a journal belongs to one generation of `pins.json`. A journal that a crash has left next to a newer file
//! is ignored. The bytes after the last complete line were never acknowledged and are truncated. A damaged line before
//! that is an error.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tracing::warn;
use weir_types::ids::PinHolder;
use weir_types::store::Pin;
use weir_types::{Error, Result};

use crate::disk::{corrupt, io_error, read_file, remove, sync_dir};

/// The journal is compacted into a new `pins.json` once it reaches both this size and the size of that file.
const BYTES_MIN: u64 = 64 << 10;

/// A journal entry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Line {
    /// The first entry: the generation of the `pins.json` that the journal continues.
    Since(u64),
    /// A pin was created or moved.
    Pin(Pin),
    /// A holder's pin was removed.
    Unpin(PinHolder),
}

/// The journal file, which stays open while it can be appended to.
#[derive(Debug)]
pub(super) struct Journal {
    path: PathBuf,
    file: Option<File>,
    bytes: u64,
}

impl Journal {
    /// Opens the journal for the given generation of `pins.json`, and returns it with its entries.
    pub(super) fn open(dir: &Path, generation: u64) -> Result<(Self, Vec<Line>)> {
        let path = dir.join("pins.journal");
        let bytes = read_file(&path)?.unwrap_or_default();
        let (mut lines, whole) = parse(&path, &bytes)?;
        if lines.first() != Some(&Line::Since(generation)) {
            return Ok((Self { path, file: None, bytes: 0 }, Vec::new()));
        }
        lines.remove(0);
        let open = || {
            let file = OpenOptions::new().append(true).open(&path)?;
            if whole < bytes.len() {
                warn!(path = %path.display(), bytes = bytes.len() - whole, "truncated an incomplete pin journal entry left by a crash");
                file.set_len(whole as u64)?;
                file.sync_data()?;
            }
            Ok(file)
        };
        let file = open().map_err(|error| io_error(format!("{} could not be opened", path.display()), &error))?;
        Ok((Self { path, file: Some(file), bytes: whole as u64 }, lines))
    }

    /// Returns whether the journal is below the compaction threshold, given that `pins.json` has `beside` bytes.
    pub(super) fn has_room(&self, beside: u64) -> bool {
        self.bytes < beside.max(BYTES_MIN)
    }

    /// Appends an entry durably. After a failure, nothing may be appended until [`Journal::restart`].
    pub(super) fn append(&mut self, generation: u64, line: &Line) -> Result<()> {
        let is_new = self.file.is_none();
        let mut text = if is_new { encode(&Line::Since(generation))? } else { Vec::new() };
        text.extend(encode(line)?);
        let write = |file: Option<File>| {
            let mut file = match file {
                Some(file) => file,
                None => File::create(&self.path)?,
            };
            file.write_all(&text)?;
            file.sync_data()?;
            Ok(file)
        };
        let written = write(self.file.take());
        let file =
            written.map_err(|error| io_error(format!("{} could not be written", self.path.display()), &error))?;
        if is_new && let Some(dir) = self.path.parent() {
            sync_dir(dir)?;
        }
        self.bytes += text.len() as u64;
        self.file = Some(file);
        Ok(())
    }

    /// Discards the journal after a new `pins.json` has superseded it.
    pub(super) fn restart(&mut self) {
        (self.file, self.bytes) = (None, 0);
        if let Err(error) = remove(&self.path) {
            warn!(path = %self.path.display(), %error, "could not remove an obsolete pin journal; it will be ignored");
        }
    }
}

/// Encodes an entry as a line that starts with its checksum.
fn encode(line: &Line) -> Result<Vec<u8>> {
    let json = serde_json::to_string(line)
        .map_err(|error| Error::internal("a pin could not be encoded").with_detail(error.to_string()))?;
    Ok(format!("{:08x} {json}\n", crc32c::crc32c(json.as_bytes())).into_bytes())
}

/// Returns the complete entries and their length in bytes. Any remaining bytes are a torn write.
fn parse(path: &Path, bytes: &[u8]) -> Result<(Vec<Line>, usize)> {
    let mut lines = Vec::new();
    let mut whole = 0;
    while let Some(length) = bytes[whole..].iter().position(|byte| *byte == b'\n') {
        let line = &bytes[whole..whole + length];
        let end = whole + length + 1;
        match decode(line) {
            Some(line) => lines.push(line),
            // The last line can be torn despite its newline, if the disk wrote its end first.
            None if end == bytes.len() => break,
            None => return Err(corrupt(path, whole as u64, "a line does not match its checksum")),
        }
        whole = end;
    }
    Ok((lines, whole))
}

fn decode(line: &[u8]) -> Option<Line> {
    let (checksum, json) = std::str::from_utf8(line).ok()?.split_once(' ')?;
    let matches = u32::from_str_radix(checksum, 16).ok()? == crc32c::crc32c(json.as_bytes());
    matches.then(|| serde_json::from_str(json).ok()).flatten()
}

#[cfg(test)]
mod tests {
    use weir_types::Code;

    use super::*;

    fn unpin(name: &str) -> Line {
        Line::Unpin(PinHolder::new(name).unwrap())
    }

    #[test]
    fn journal_replays_complete_entries_and_only_for_its_own_base_file() {
        let dir = tempfile::tempdir().unwrap();
        let lines = || Journal::open(dir.path(), 7).map(|(_, lines)| lines);
        let (mut journal, none) = Journal::open(dir.path(), 7).unwrap();
        assert_eq!(none, []);
        journal.append(7, &unpin("a")).unwrap();
        journal.append(7, &unpin("b")).unwrap();
        assert_eq!(lines().unwrap(), [unpin("a"), unpin("b")]);
        assert_eq!(Journal::open(dir.path(), 8).unwrap().1, []);

        let path = dir.path().join("pins.journal");
        let whole = std::fs::read(&path).unwrap();
        for cut in 1..encode(&unpin("b")).unwrap().len() {
            std::fs::write(&path, &whole[..whole.len() - cut]).unwrap();
            let (mut journal, found) = Journal::open(dir.path(), 7).unwrap();
            assert_eq!(found, [unpin("a")]);
            journal.append(7, &unpin("c")).unwrap();
            assert_eq!(lines().unwrap(), [unpin("a"), unpin("c")]);
        }
        let mut flipped = whole;
        let second = encode(&Line::Since(7)).unwrap().len() + 12;
        flipped[second] ^= 1;
        std::fs::write(&path, flipped).unwrap();
        assert_eq!(lines().unwrap_err().code, Code::Corrupt);
    }
}
