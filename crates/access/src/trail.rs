//! Writes the audit log as JSON lines, and rate-limits the records of rejected calls.
//!
//! Invariant: rejected calls produce a bounded number of records per minute. Rejections beyond the limit are counted in
//! summary records, so none goes unreported.

use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::io::Write;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use weir_service::rotate::RotatingFile;
use weir_types::access::AuditRecord;

/// The maximum size of an audit file, and the number of files kept.
const FILE_BYTES_MAX: u64 = 32 << 20;
const FILES_MAX: usize = 8;

/// The length of the rate-limiting window for rejections.
const WINDOW: Duration = Duration::from_mins(1);

/// The number of rejections per window that are recorded individually: for each user, and for all unauthenticated
/// callers together.
const OF_USER_MAX: u64 = 20;
const OF_STRANGERS_MAX: u64 = 10;

/// The maximum number of users tracked per window. Further users share the limit of unauthenticated callers.
const USERS_MAX: usize = 32;

/// A server's audit log.
pub struct Trail {
    directory: PathBuf,
    /// Opened on the first write, so that a server without security creates no file.
    file: Mutex<Option<RotatingFile>>,
    /// For each user, the number of rejections in this window and the last suppressed record.
    refused: Mutex<BTreeMap<String, (u64, Option<AuditRecord>)>>,
}

impl Trail {
    /// Creates the audit log of the server that uses `data_dir`.
    pub fn new(data_dir: &Path) -> Self {
        Self { directory: data_dir.join("audit"), file: Mutex::default(), refused: Mutex::default() }
    }

    /// Appends a record. If that fails, the record goes to the server log instead.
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

    /// Counts a rejection. Returns the record if it should be written, or `None` if the rate limit suppresses it.
    pub fn count(&self, record: AuditRecord) -> Option<AuditRecord> {
        Self::count_in_metrics();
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

    /// Counts a rejection without applying the rate limit, for a call that already has an audit record.
    pub fn count_in_metrics() {
        metrics::counter!("weir_calls_refused_total").increment(1);
    }

    /// Waits for the window to end. Returns the last suppressed record of each user, with the number of suppressed
    /// rejections as its `count`.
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
    fn a_flood_of_rejections_is_aggregated_without_hiding_other_users() {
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
