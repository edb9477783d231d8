//! Collects the files of a local listing, so that a file with several paths is listed once.
//!
//! Paths in different partitions stay separate, because their rows differ in the partition columns. Only a link makes two
//! paths suspect, since some network file systems do not have unique inode numbers.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;

use weir_storage::FileInfo;

/// The device and the inode of a file, and its partition directories.
type FileKey = (u64, u64, String);

/// The files that a listing has found so far.
#[derive(Default)]
pub(super) struct DistinctFiles {
    /// The files that have one hard link and were reached without a symbolic one, with their devices and inodes.
    plain: Vec<(u64, u64, FileInfo)>,
    /// The other files under their preferred paths, each with whether that path has a symbolic link.
    linked: BTreeMap<FileKey, (bool, FileInfo)>,
}

impl DistinctFiles {
    /// Adds a path. Of several for one file, a path without a symbolic link is preferred, and then the first in sort order.
    pub(super) fn add(&mut self, path: String, metadata: &Metadata, is_symbolic: bool) {
        let file = FileInfo::from_metadata(path, metadata);
        if !is_symbolic && metadata.nlink() <= 1 {
            self.plain.push((metadata.dev(), metadata.ino(), file));
            return;
        }
        let key = (metadata.dev(), metadata.ino(), partition(&file.name));
        if self
            .linked
            .get(&key)
            .is_none_or(|(was_symbolic, known)| (is_symbolic, &file.name) < (*was_symbolic, &known.name))
        {
            self.linked.insert(key, (is_symbolic, file));
        }
    }

    /// Returns a lower bound of the number of files.
    pub(super) fn count_min(&self) -> u64 {
        self.plain.len().max(self.linked.len()) as u64
    }

    pub(super) fn into_files(mut self) -> Vec<FileInfo> {
        if !self.linked.is_empty() {
            for (device, inode, file) in &self.plain {
                self.linked.remove(&(*device, *inode, partition(&file.name)));
            }
        }
        let plain = self.plain.into_iter().map(|(.., file)| file);
        plain.chain(self.linked.into_values().map(|(_, file)| file)).collect()
    }
}

/// Returns the directories of the form `name=value` in a relative path.
fn partition(path: &str) -> String {
    path.split_inclusive('/').filter(|name| name.ends_with('/') && name.contains('=')).collect()
}
