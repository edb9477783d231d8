//! The audit as a file of JSON lines, and how many refusals get into it.
//!
//! Invariant: however many calls are refused, few records a minute come of it; the others are counted, so that none goes unseen.

use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::io::Write;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use weir_service::rotate::RotatingFile;
use weir_types::access::AuditRecord;

/// Bytes of a file, and how many files are kept.
const FILE_BYTES_MAX: u64 = 32 << 20;
const FILES_MAX: usize = 8;

/// Refusals are counted in windows of this length.
const WINDOW: Duration = Duration::from_mins(1);

/// Refusals of a window that get records of their own: of each user, and of all strangers together.
const OF_USER_MAX: u64 = 20;
const OF_STRANGERS_MAX: u64 = 10;

/// Users that are told apart in a window; others count as strangers do.
const USERS_MAX: usize = 32;

/// A server's audit.
pub struct Trail {
    directory: PathBuf,
    /// Opened with its first line: a server without security has none.
    file: Mutex<Option<RotatingFile>>,
    /// By user: how often they were refused in this window, and the last time that has no record.
    refused: Mutex<BTreeMap<String, (u64, Option<AuditRecord>)>>,
}

impl Trail {
    /// That of the server with this data directory.
    pub fn new(data_dir: &Path) -> Self {
        Self { directory: data_dir.join("audit"), file: Mutex::default(), refused: Mutex::default() }
    }

    /// Appends a line; one that cannot be written goes to the log.
    pub fn write(&self, record: &AuditRecord) {
        let line = format!("{}\n", serde_json::json!(record));
        if let Err(error) = self.append(&line) {
            tracing::warn!(directory = %self.directory.display(), %error, record = line.trim_end(), "could not write the audit log");
        }
    }

    fn append(&self, line: &str) -> std::io::Result<()> {
        let mut file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        let file = match &mut *file {
            Some(file) => file,
            None => {
                DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
                file.insert(RotatingFile::open(self.directory.join("audit.jsonl"), FILE_BYTES_MAX, FILES_MAX)?)
            }
        };
        (&*file).write_all(line.as_bytes())
    }

    /// Counts a refusal; it comes back if it is to have a record of its own.
    pub fn count(&self, record: AuditRecord) -> Option<AuditRecord> {
        metrics::counter!("weir_calls_refused_total").increment(1);
        let mut refused = self.refused.lock().unwrap_or_else(PoisonError::into_inner);
        let is_told_apart = refused.len() < USERS_MAX || refused.contains_key(&record.user);
        let user = if is_told_apart { record.user.clone() } else { String::new() };
        let max = if user.is_empty() { OF_STRANGERS_MAX } else { OF_USER_MAX };
        let (times, unrecorded) = refused.entry(user).or_default();
        *times += 1;
        if *times <= max {
            return Some(record);
        }
        *unrecorded = Some(AuditRecord { count: *times - max, ..record });
        None
    }

    /// At the end of the window: for each who was refused too often the last time, with the number of those that it stands for.
    pub async fn counted(&self) -> Vec<AuditRecord> {
        tokio::time::sleep(WINDOW).await;
        self.end_window()
    }

    fn end_window(&self) -> Vec<AuditRecord> {
        let refused = std::mem::take(&mut *self.refused.lock().unwrap_or_else(PoisonError::into_inner));
        refused.into_values().filter_map(|(_, unrecorded)| unrecorded).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::os::unix::fs::PermissionsExt;

    use weir_types::access::Outcome;

    use super::*;
    use crate::caller::{Subject, record};

    fn refusal(user: &str) -> AuditRecord {
        let subject = Subject { namespace: String::new(), target: format!("job \x1b[2J\n{}", "x".repeat(9_000)) };
        let record = record(None, Ipv4Addr::LOCALHOST.into(), "CancelJob", &subject, Outcome::Refused, "no");
        AuditRecord { user: user.to_owned(), ..record }
    }

    #[test]
    fn a_flood_has_few_records_that_add_up_to_it_and_hides_nobody_else() {
        let trail = Trail::new(Path::new("unused"));
        assert_eq!((0..1_000).filter_map(|_| trail.count(refusal(""))).count(), 10);
        assert!(trail.count(refusal("ada")).is_some());
        let counted: Vec<_> = trail.end_window().into_iter().map(|record| (record.user, record.count)).collect();
        assert_eq!(counted, [(String::new(), 990)]);
        assert!(trail.count(refusal("")).is_some(), "the next window begins anew");
    }

    #[test]
    fn many_names_are_no_way_around_the_limit() {
        let trail = Trail::new(Path::new("unused"));
        let recorded = (0..1_000).filter_map(|user| trail.count(refusal(&format!("u{user}")))).count();
        assert_eq!(recorded, USERS_MAX + 10);
    }

    #[test]
    fn a_record_is_one_short_line_that_only_the_servers_user_reads() {
        let directory = tempfile::tempdir().unwrap();
        Trail::new(directory.path()).write(&refusal("ada"));
        let audit = directory.path().join("audit");
        let text = std::fs::read_to_string(audit.join("audit.jsonl")).unwrap();
        let line: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(line["target"], format!("job  [2J {}", "x".repeat(191)));
        assert_eq!((text.lines().count(), audit.metadata().unwrap().permissions().mode() & 0o777), (1, 0o700));
    }
}
