//! The JobManager side of the filesystem connector, which lists input files and commits output files.
//!
//! Invariant: a directory without pending files counts as fully committed only if it has a marker file of the job
//! ([`marker`]). Without the marker, the pending files may be in a different directory, such as one that is not
//! mounted.

pub mod commit;
pub mod listing;
mod looks;
pub mod marker;
mod order;
pub mod parts;
pub mod staged;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use weir_connector_kinds::filesystem::{files, monitor_interval, parse_file, parts as parts_of, path, whole_file};
use weir_coordination::metadata::JobRecord;
use weir_types::graph::ConnectorSpec;
use weir_types::ids::Attempt;
use weir_types::output::{CommittedSink, Settlement};
use weir_types::snapshot::SplitPosition;
use weir_types::splits::SPLITS_MAX;
use weir_types::transaction::{IGNORE_LOST_OUTPUT, PreparedTransaction};
use weir_types::{Code, Error, Result};

use self::commit::PreparedFiles;
use self::parts::file_family;
use crate::bounds::Bounds;
use crate::{
    Capabilities, DiscoveredSplits, Handle, NewSource, OutputCommitter, Reads, Registration, SplitEnumerator,
    TELLING_ROWS, blocking, check_lost,
};

/// The timeout for discovering new files.
const LOOK_WITHIN: Duration = Duration::from_secs(60);

/// The timeout for a restore's search for files of the job that took the snapshot.
const TRACE_WITHIN: Duration = Duration::from_secs(10);

/// The assumed size of a row in a file, for estimating row counts. A wider row counts as several, which reflects its
/// cost.
const ROW_BYTES: u64 = 100;

pub(crate) const REGISTRATION: Registration = Registration {
    capabilities: |_| Capabilities {
        splits: Some(Arc::new(Files)),
        output: Some(Arc::new(Files)),
        ..Capabilities::default()
    },
    discovery_interval: monitor_interval,
};

struct Files;

#[async_trait]
impl SplitEnumerator for Files {
    async fn splits(&self, source: &NewSource<'_>) -> Result<DiscoveredSplits> {
        let connector = source.spec.connector.clone();
        let table = source.spec.table.clone();
        blocking(move || list(&connector, &table)).await.map(Into::into)
    }

    async fn rows(&self, table: &ConnectorSpec) -> Option<u64> {
        let root = PathBuf::from(path(table).ok()?);
        let bounds = Bounds::of(table);
        let bytes = looks::look(root.clone(), LOOK_WITHIN, move || Ok(listing::bytes(&bounds, &root, SPLITS_MAX).ok()));
        let rows = bytes.await.ok()??.div_ceil(ROW_BYTES);
        Some(rows).filter(|rows| monitor_interval(table).is_none() || *rows >= TELLING_ROWS)
    }

    async fn new_splits(&self, source: &Reads<'_>) -> Result<Vec<SplitPosition>> {
        let root = PathBuf::from(path(source.table)?);
        let connector = source.table.clone();
        let table = source.source.table.clone();
        let found = looks::look(root, LOOK_WITHIN, move || list(&connector, &table)).await?;
        Ok(of_new_files(found, &source.source.splits))
    }
}

#[async_trait]
impl OutputCommitter for Files {
    async fn mark(&self, job: &JobRecord, sink: &CommittedSink) -> Result<()> {
        let (path, family) = directory(job, sink)?;
        let attempt = job.attempt;
        let bounds = Bounds::of(&sink.table);
        blocking(move || {
            bounds.check(&marker::path(&path, &family, attempt))?;
            let marked = marker::put(&path, &family, attempt);
            marked.map_err(|error| Error::io(format!("could not create the marker file in {}", path.display()), &error))
        })
        .await
    }

    async fn resolve_output(
        &self,
        job: &JobRecord,
        sink: &CommittedSink,
        settlement: &Settlement,
        transactions: &[PreparedTransaction],
    ) -> Result<()> {
        let (path, family) = directory(job, sink)?;
        let writer = settlement.commit.as_ref().map(|commit| commit.writers.attempt);
        let writer = writer.filter(|attempt| job.has_marker(*attempt));
        let sink = sink.clone();
        let settlement = settlement.clone();
        let transactions = transactions.to_vec();
        blocking(move || {
            staged::check_within(&Bounds::of(&sink.table), &path, &family)?;
            check_in_sight(&path, &family, writer)?;
            let lost = commit::resolve_output(&path, &family, sink.chain, &settlement, &transactions);
            let lost = lost.map_err(|error| unsettled(&path, &error))?;
            // The directory may have been unmounted meanwhile.
            check_in_sight(&path, &family, writer)?;
            check_lost(&sink, lost)
        })
        .await
    }

    async fn commit_restored(
        &self,
        job: &JobRecord,
        sink: &CommittedSink,
        transactions: &[PreparedTransaction],
    ) -> Result<()> {
        let (path, _) = directory(job, sink)?;
        let Some((family, settlement)) = commit::of_restored(sink.chain, transactions) else { return Ok(()) };
        let sink = sink.clone();
        let transactions = transactions.to_vec();
        blocking(move || {
            staged::check_within(&Bounds::of(&sink.table), &path, &family)?;
            // A job removes its marker files only after all of its output is committed or aborted.
            let is_unsettled =
                || marker::is_there(&path, &family, Attempt(0)).map_err(|error| unsettled(&path, &error));
            if !is_unsettled()? {
                return Ok(());
            }
            let lost = commit::resolve_output(&path, &family, sink.chain, &settlement, &transactions);
            if !is_unsettled()? {
                return Ok(());
            }
            check_lost(&sink, lost.map_err(|error| unsettled(&path, &error))?)
        })
        .await
    }

    async fn restore_warning(&self, sink: &CommittedSink, transactions: &[PreparedTransaction]) -> Option<String> {
        let handle = transactions.iter().filter_map(PreparedFiles::decode).find(|handle| handle.files > 0)?;
        let root = PathBuf::from(path(&sink.table).ok()?);
        let bounds = Bounds::of(&sink.table);
        let warning = format!(
            "{} has no file of the job that took the snapshot. If it is not mounted, and that job has not committed the snapshot's \
             output, these rows are missing: cancel this job, mount the directory and restore again. If the directory was cleaned \
             up, SET '{IGNORE_LOST_OUTPUT}' = 'true' to suppress this warning",
            root.display()
        );
        let found = looks::look(root.clone(), TRACE_WITHIN, move || Ok(has_files_of(&bounds, &root, &handle.family)));
        (found.await != Ok(true)).then_some(warning)
    }

    /// Removes the job's marker files. If the job is abandoned, its open partitions are no longer tracked and are never
    /// marked complete.
    async fn close(&self, job: &JobRecord, sink: &CommittedSink, is_abandoned: bool) {
        let Ok((path, family)) = directory(job, sink) else { return };
        let (job, before) = (job.id.clone(), job.attempt.next());
        let bounds = Bounds::of(&sink.table);
        let closed = blocking(move || {
            let within = bounds.check(&path.join(staged::STAGED)).and_then(|()| bounds.check(&path));
            within.inspect_err(|error| tracing::warn!(%job, %error, "could not clean up hidden files"))?;
            if is_abandoned && let Err(error) = staged::forget(&path, &family) {
                tracing::warn!(%job, path = %path.display(), %error, "could not remove the markers of uncommitted partitions");
            }
            if let Err(error) = marker::remove(&path, &family, before) {
                tracing::warn!(%job, path = %path.display(), %error, "could not remove the job's marker file");
            }
            Ok(())
        });
        let _logged = closed.await;
    }
}

/// Returns whether `root` has a marker file or a committed file of `family`, which shows that the sink wrote there.
fn has_files_of(bounds: &Bounds, root: &Path, family: &str) -> bool {
    let prefix = format!("part-{family}-");
    let is_committed = |path: &String| path.rsplit('/').next().is_some_and(|name| name.starts_with(&prefix));
    let is_marked = bounds.check(root).is_ok() && marker::is_there(root, family, Attempt(0)).unwrap_or(false);
    // A truncated listing may miss the files, but it proves that this is not an empty mount point.
    let shows_family = |files: Vec<String>| files.len() as u64 > SPLITS_MAX || files.iter().any(is_committed);
    is_marked || listing::visible_files_within(bounds, root, SPLITS_MAX).is_ok_and(shows_family)
}

/// Lists the table's current splits: one per file, or several for a large Avro file.
fn list(connector: &ConnectorSpec, table: &str) -> Result<Vec<SplitPosition>> {
    let root = PathBuf::from(path(connector)?);
    let found = listing::visible_files_within(&Bounds::of(connector), &root, SPLITS_MAX).map_err(|error| {
        let error = match error.downcast::<Error>() {
            Ok(outside) => return outside,
            Err(error) => error,
        };
        let message = format!("could not read {} of table {table}", root.display());
        if error.kind() == std::io::ErrorKind::NotFound {
            return Error::not_found(message)
                .with_detail(error.to_string())
                .with_hint("The option 'path' must name a file or directory that the JobManager can read.");
        }
        Error::io(message, &error)
    })?;
    let too_many = |what: &str| {
        let message = format!("{} contains more than {SPLITS_MAX} {what}", root.display());
        Err(Error::new(Code::ResourceExhausted, message))
    };
    if found.len() as u64 > SPLITS_MAX {
        return too_many("files");
    }
    let found = files(found);
    if connector.has_change_format() {
        return in_order_of_jobs(&root, found);
    }
    if connector.text("format") != Some("avro") {
        return Ok(found);
    }
    let bytes = |file: &SplitPosition| {
        let path = if root.is_dir() { root.join(parse_file(&file.split)?) } else { root.clone() };
        let size = std::fs::metadata(&path).map(|found| found.len());
        size.map_err(|error| Error::io(format!("could not read {}", path.display()), &error))
    };
    let mut all = Vec::with_capacity(found.len());
    for file in found {
        let bytes = bytes(&file)?;
        all.extend(parts_of(file, bytes));
    }
    if all.len() as u64 > SPLITS_MAX { too_many("file splits") } else { Ok(all) }
}

/// Sorts changelog files in the order in which the jobs that wrote them ran.
fn in_order_of_jobs(root: &Path, splits: Vec<SplitPosition>) -> Result<Vec<SplitPosition>> {
    let files = splits.into_iter().map(|split| Ok((parse_file(&split.split)?, split))).collect::<Result<Vec<_>>>()?;
    order::by_job(&files, |relative| std::fs::metadata(root.join(relative))?.modified())
        .map_err(|error| Error::io(format!("could not read the modification times in {}", root.display()), &error))
}

/// Keeps only the splits of files that are new to the job. The known splits of a file already cover it to its end, even
/// if it has grown and would now be divided into more splits.
fn of_new_files(found: Vec<SplitPosition>, known: &[SplitPosition]) -> Vec<SplitPosition> {
    let known: BTreeSet<&str> = known.iter().map(|split| whole_file(&split.split)).collect();
    found.into_iter().filter(|split| !known.contains(whole_file(&split.split))).collect()
}

/// Returns a sink's output directory and its file family, the common prefix of its file names.
fn directory(job: &JobRecord, sink: &CommittedSink) -> Result<(PathBuf, String)> {
    Ok((PathBuf::from(path(&sink.table)?), file_family(&job.id, &sink.uid)))
}

fn unsettled(path: &Path, error: &std::io::Error) -> Error {
    Error::io(format!("could not commit or abort files in {}", path.display()), error)
}

/// Checks, by its marker file, that `path` is the directory in which the `writer` attempt prepared its files.
fn check_in_sight(path: &Path, family: &str, writer: Option<Attempt>) -> Result<()> {
    let Some(attempt) = writer else { return Ok(()) };
    let is_there = marker::is_there(path, family, attempt);
    if is_there.map_err(|error| Error::io(format!("could not read directory {}", path.display()), &error))? {
        return Ok(());
    }
    let marker = marker::path(path, family, attempt);
    Err(Error::unavailable(format!("the storage with the job's output is not mounted at {}", path.display()))
        .with_detail(format!("{} does not exist", marker.display()))
        .with_hint(
            "Mount it. If the storage is gone permanently, create that file; the job then fails if uncommitted rows are lost.",
        ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_has_grown_is_not_read_again_in_parts() {
        let file = |name: &str| files([name.to_owned()]).remove(0);
        let grown = parts_of(file("a.avro"), 1 << 30);
        assert!(grown.len() > 1);
        let found = grown.into_iter().chain([file("b.avro")]).collect();
        assert_eq!(of_new_files(found, &[file("a.avro")]), [file("b.avro")]);
    }
}
