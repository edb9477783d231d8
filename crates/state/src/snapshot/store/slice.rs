//! Addresses a state file in a store, whether it is an object of its own or a slice of a pack.
//!
//! Invariant: offsets are relative to the start of the state file, and no read reaches another file of its pack.

use std::ops::Range;

use weir_types::Result;
use weir_types::snapshot::StateFile;

use super::{SnapshotStore, StoredFile, check_range};

/// Returns the location of a state file, for messages.
pub(crate) fn describe_file(store: &dyn SnapshotStore, file: &StateFile) -> String {
    match &file.pack {
        Some(pack) => format!("{} in {}", file.path.rsplit('/').next().unwrap_or_default(), store.describe(&pack.path)),
        None => store.describe(&file.path),
    }
}

/// Announces that a state file is about to be opened to read `range`.
pub(crate) fn prefetch_range(store: &dyn SnapshotStore, file: &StateFile, range: Range<u64>) {
    store.prefetch(file.object_path(), shifted(range, file.pack.as_ref().map_or(0, |pack| pack.offset)));
}

/// Opens a state file. If its pack is too short, the file is too short as well.
///
/// # Errors
/// Those of [`SnapshotStore::open`].
pub(crate) fn open_file(store: &dyn SnapshotStore, file: &StateFile) -> Result<Box<dyn StoredFile>> {
    let object = store.open(file.object_path())?;
    let Some(pack) = &file.pack else { return Ok(object) };
    let len = object.len()?.saturating_sub(pack.offset).min(file.bytes);
    Ok(Box::new(Slice { pack: object, name: describe_file(store, file), offset: pack.offset, len }))
}

fn shifted(range: Range<u64>, offset: u64) -> Range<u64> {
    range.start.saturating_add(offset)..range.end.saturating_add(offset)
}

struct Slice {
    pack: Box<dyn StoredFile>,
    name: String,
    offset: u64,
    len: u64,
}

impl StoredFile for Slice {
    fn len(&self) -> Result<u64> {
        Ok(self.len)
    }

    fn read(&self, offset: u64, bytes: usize) -> Result<Vec<u8>> {
        check_range(&self.name, self.len, offset, bytes)?;
        self.pack.read(self.offset.saturating_add(offset), bytes)
    }

    fn prefetch(&self, range: Range<u64>) {
        self.pack.prefetch(shifted(range.start..range.end.min(self.len), self.offset));
    }
}
