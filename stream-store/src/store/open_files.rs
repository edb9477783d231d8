//! Divides the process's limit on open files between the namespaces and the store's own needs.
//!
//! The streams of one namespace may use half of the limit, and all streams together three quarters. The rest remains
//! for connections and for reading and rolling segments. Only new streams are checked, so existing data always opens.

use rustix::process::{Resource, getrlimit};
use weir_types::stream::StreamName;
use weir_types::{Code, Error, Result};

use super::Inner;

impl Inner {
    /// Checks that the store can keep the files of a new stream open.
    pub(super) fn check_open_files(&self, name: &StreamName, partitions: u32) -> Result<()> {
        let Some(process_limit) = getrlimit(Resource::Nofile).current else { return Ok(()) };
        let requested = files_needed(partitions);
        let streams = self.opened();
        for (scope, limit) in [(Some(name.scope()), process_limit / 2), (None, process_limit / 4 * 3)] {
            let counted = streams.iter().filter(|stream| scope.is_none_or(|scope| stream.name.scope() == scope));
            let used: u64 = counted.map(|stream| files_needed(stream.options().partitions)).sum();
            if used + requested > limit {
                let holder = scope.map_or_else(|| "the store".to_owned(), |scope| format!("namespace {scope}"));
                let message = format!("{holder} has reached its limit of open files for streams");
                return Err(Error::new(Code::ResourceExhausted, message)
                    .with_detail(format!("limit {limit}, used {used}, requested {requested}"))
                    .with_hint("Use fewer partitions, delete a stream, or raise the store's `ulimit -Hn`."));
            }
        }
        Ok(())
    }
}

/// Returns the number of files that a stream keeps open: the active segment of each partition, and the pin journal.
fn files_needed(partitions: u32) -> u64 {
    u64::from(partitions) + 1
}
