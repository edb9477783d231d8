//! Follows the local files of a monitored table across renames: adds identities to listings, and opens a file wherever it is now.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use weir_connector_control::filesystem::listing::FoundFiles;
use weir_dataflow::listing::{FileIdentity, ListedFile};
use weir_storage::{FileInfo, FileReader};
use weir_types::listing::FileKey;
use weir_types::{Code, Error, Result};

use super::fingerprint::{self, Fingerprint};
use super::lister::{self, Lister, Observation, listed_version};
use super::uploads;

/// The age from which a further write is certain to change the modification time of a file.
const SETTLED_AFTER: Duration = Duration::from_secs(2);
/// The age up to which a listing is used to search for a renamed file.
const SEARCH_LISTING_AGE: Duration = Duration::from_secs(1);

/// The inode, the size and the modification time of a file.
type Stamp = (Option<u64>, u64, i64);

/// The files of a listing that can be assigned to subtasks.
#[derive(Default)]
pub(super) struct IdentifiedFiles {
    /// The start of the listing, and the key of the fingerprints.
    origin: Option<(Instant, FileKey)>,
    pub(super) files: Vec<ListedFile>,
    /// See [`weir_dataflow::listing::Listing::inodes`].
    pub(super) inodes: Arc<BTreeMap<String, u64>>,
    /// See [`weir_dataflow::listing::Listing::incomplete`].
    pub(super) incomplete: Arc<BTreeSet<String>>,
    /// Whether an entry disappeared before it was identified.
    pub(super) has_lost_entries: bool,
    /// Saves the next listing from opening the files that have not changed.
    fingerprints: BTreeMap<Stamp, Fingerprint>,
}

fn stamp(file: &FileInfo) -> Stamp {
    (file.inode, file.bytes, file.modified_ms)
}

impl Lister {
    /// Adds the identities to a listing, once for all subtasks of the process. Blocks.
    pub(super) fn identify_all(&self, key: FileKey, started_at: Instant, found: &FoundFiles) -> Arc<IdentifiedFiles> {
        let mut last = self.last.identified.lock();
        if last.origin == Some((started_at, key)) {
            return Arc::clone(&last);
        }
        let has_same_key = last.origin.is_some_and(|(_, earlier)| earlier == key);
        let mut links = BTreeMap::<_, u32>::new();
        found.files.iter().for_each(|file| *links.entry(file.inode).or_default() += 1);
        let mut fingerprints = BTreeMap::new();
        let mut files = BTreeMap::new();
        let mut has_lost_entries = found.has_lost_entries;
        // Opening a named pipe, which has no size, could block forever.
        for listed in found.files.iter().filter(|file| file.bytes > 0) {
            // A listing can find a file both before and after a rename, so a second path must be confirmed.
            let known = last.fingerprints.get(&stamp(listed)).filter(|_| has_same_key && links[&listed.inode] == 1);
            let (info, outcome) = match known {
                Some(known) => (listed.clone(), Ok(*known)),
                None => match self.files.open(&listed.name) {
                    Ok(file) => (file.info().clone(), fingerprint::of(&file, key, &self.connector)),
                    Err(error) if error.code == Code::NotFound => {
                        has_lost_entries = true;
                        continue;
                    }
                    Err(error) => (listed.clone(), Err(error)),
                },
            };
            if uploads::remaining_quiet_time(info.modified_ms, SETTLED_AFTER).is_zero() {
                fingerprints.extend(outcome.as_ref().ok().map(|fingerprint| (stamp(&info), *fingerprint)));
            }
            let version = listed_version(&info);
            let fingerprint = match outcome {
                Ok(Fingerprint::Final(hash)) => hash,
                Ok(Fingerprint::Provisional(hash)) if !self.is_recent(version) => hash,
                Err(_) if !self.is_recent(version) => fingerprint::of_invalid(info.bytes),
                _ => continue,
            };
            let identity = info.inode.map(|inode| FileIdentity { key, fingerprint, inode });
            files.insert(
                listed.name.as_str(),
                (ListedFile { path: listed.name.clone(), version, identity }, outcome.is_ok()),
            );
        }
        let is_backup =
            |file: &ListedFile| file.path.strip_suffix('~').is_some_and(|original| files.contains_key(original));
        let kept = || files.values().filter(|(file, _)| !is_backup(file));
        let valid = kept().filter(|(_, is_valid)| *is_valid);
        let is_incomplete =
            |file: &&FileInfo| !files.contains_key(file.name.as_str()) && self.is_recent(listed_version(file));
        *last = Arc::new(IdentifiedFiles {
            origin: Some((started_at, key)),
            files: kept().map(|(file, _)| file.clone()).collect(),
            inodes: Arc::new(valid.filter_map(|(file, _)| Some((file.path.clone(), file.identity?.inode))).collect()),
            incomplete: Arc::new(found.files.iter().filter(is_incomplete).map(|file| file.name.clone()).collect()),
            has_lost_entries,
            fingerprints,
        });
        Arc::clone(&last)
    }

    /// Returns the identity that an open file has if it is complete. Blocks.
    pub(super) fn identity_of(&self, file: &FileReader, key: FileKey) -> Option<FileIdentity> {
        let fingerprint = match fingerprint::of(file, key, &self.connector) {
            Ok(Fingerprint::Absent) => return None,
            Ok(Fingerprint::Provisional(hash) | Fingerprint::Final(hash)) => hash,
            Err(_) => fingerprint::of_invalid(file.info().bytes),
        };
        Some(FileIdentity { key, fingerprint, inode: file.info().inode? })
    }

    /// Opens a listed file, which may have been renamed or replaced since, and returns its current path. A file that
    /// `is_required` is searched more thoroughly, because no later listing can make up for it. Blocks.
    ///
    /// # Errors
    /// `NOT_FOUND` if it no longer exists. Its path may then belong to a file that another subtask reads.
    pub(super) fn reopen(
        &self,
        listed: &ListedFile,
        identity: FileIdentity,
        is_required: bool,
    ) -> Result<(String, FileReader)> {
        let open = |path: &str| match self.files.open(path) {
            Err(error) if error.code == Code::NotFound => Ok(None),
            Err(error) => Err(error),
            Ok(file) => {
                let fingerprint = self.identity_of(&file, identity.key).map(|found| found.fingerprint);
                Ok((fingerprint == Some(identity.fingerprint)).then(|| (path.to_owned(), file)))
            }
        };
        let is_original = |file: &FileInfo| file.inode == Some(identity.inode) && file.bytes >= listed.version.bytes;
        let is_copy =
            |file: &FileInfo| (file.bytes, file.modified_ms) == (listed.version.bytes, listed.version.modified_ms);
        let mut at_path = open(&listed.path)?;
        if let Some(found) = at_path.take_if(|(_, file)| is_original(file.info()) || is_copy(file.info())) {
            return Ok(found);
        }
        let may_be_copied =
            is_required && !at_path.as_ref().map_or(Ok(false), |(_, file)| lister::continues(file, listed.version))?;
        let search = |started_at, current: &FoundFiles| {
            let mut is_outdated = current.has_lost_entries;
            for file in current.files.iter().filter(|file| is_original(file)) {
                match open(&file.name)?.filter(|(_, file)| is_original(file.info())) {
                    None => is_outdated = true,
                    value => return Ok(Observation { value, is_outdated: false }),
                }
            }
            if may_be_copied {
                let all = self.identify_all(identity.key, started_at, current);
                is_outdated |= all.has_lost_entries;
                let has_fingerprint =
                    |file: &&ListedFile| file.identity.is_some_and(|own| own.fingerprint == identity.fingerprint);
                let mut copies: Vec<_> = all.files.iter().filter(has_fingerprint).collect();
                copies.sort_by_key(|file| Reverse(file.version.modified_ms));
                for file in copies {
                    match open(&file.path)? {
                        None => is_outdated = true,
                        Some((path, file)) if lister::continues(&file, listed.version)? => {
                            return Ok(Observation { value: Some((path, file)), is_outdated: false });
                        }
                        Some(_) => {}
                    }
                }
            }
            Ok(Observation { value: None, is_outdated })
        };
        let recently = Instant::now().checked_sub(SEARCH_LISTING_AGE).filter(|_| !is_required);
        if let Some(found) = self.observe(recently.unwrap_or_else(Instant::now), search)? {
            return Ok(found);
        }
        let location = self.files.location(&listed.path)?;
        at_path.ok_or_else(|| {
            let exists = location.as_local().is_some_and(std::path::Path::exists);
            let reason = if exists { "has changed since the job found it" } else { "does not exist" };
            Error::not_found(format!("file {location} {reason}"))
        })
    }
}
