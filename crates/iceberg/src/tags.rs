//! The tags by which savepoints and jobs keep snapshots from expiring.

use weir_connector_kinds::iceberg::SAVEPOINT_TAGS;
use weir_types::Result;
use weir_types::ids::SnapshotId;
use weir_types::snapshot::SplitPosition;

use crate::metadata::{MAIN, Snapshot, SnapshotRef, Update};
use crate::read::oldest_needed;
use crate::{Table, TableHandle, now_ms};

pub(crate) const INPUT_PREFIX: &str = "weir-read-";
/// How long the snapshots after a tagged position are kept. Each of them enlarges the metadata of every commit.
pub(crate) const INPUT_RETENTION_MS: i64 = 7 * 86_400_000;
/// The distance by which a job's position may advance before its tag follows, which costs a commit.
const JOB_TAG_LAG_MS: i64 = 10 * 60_000;

/// The time after which the tag of a job is removed unless it is renewed, because the job may have failed or lost its cluster.
const JOB_TAG_AGE_MS_MAX: i64 = 86_400_000;

/// The owner of a tag of input.
#[derive(Clone, Copy, Debug)]
pub enum Holder<'a> {
    /// The savepoint with this id.
    Savepoint(&'a str),
    /// The job with the first id, for its checkpoints. It takes over from the one that it has resumed.
    Job(&'a str, Option<&'a str>),
}

impl Table {
    pub(crate) fn has_savepoint_tags(&self) -> bool {
        self.is_enabled(SAVEPOINT_TAGS, true)
    }
}

pub(crate) fn of_output(savepoint: &SnapshotId, branch: &str) -> String {
    if branch == MAIN { format!("weir-{savepoint}") } else { format!("weir-{savepoint}.{branch}") }
}

/// Tags the oldest snapshot that the source `uid` needs in order to resume at a position.
///
/// # Errors
/// The error of the catalog.
pub fn keep_input(handle: &TableHandle, holder: Holder<'_>, uid: &str, position: &SplitPosition) -> Result<()> {
    let (Holder::Savepoint(id) | Holder::Job(id, _)) = holder;
    let is_job = matches!(holder, Holder::Job(..));
    let name_for = |id: &str| format!("{INPUT_PREFIX}{id}.{:08x}", xxhash_rust::xxh3::xxh3_64(uid.as_bytes()) as u32);
    let ref_name = name_for(id);
    let inherited = if let Holder::Job(_, resumed) = holder { resumed.map(name_for) } else { None };
    let tag = |table: &Table| {
        let metadata = &table.metadata;
        // Only Weir's own expiry keeps the later snapshots, which a running job needs too.
        let is_wanted = table.has_savepoint_tags() && (!is_job || table.is_maintained());
        let needed = oldest_needed(metadata, position).filter(|_| is_wanted)?;
        // The age of a tag is that of its snapshot.
        let age_ms = |snapshot: &Snapshot| now_ms().saturating_sub(snapshot.timestamp_ms).max(0);
        let is_close = metadata.head(&ref_name).is_some_and(|tagged| {
            let limit_ms = metadata.refs[&ref_name].max_ref_age_ms;
            // A rollback takes the position back to a snapshot that the tag does not keep.
            needed.sequence_number >= tagged.sequence_number
                && needed.timestamp_ms - tagged.timestamp_ms < JOB_TAG_LAG_MS
                && limit_ms.is_none_or(|limit_ms| limit_ms - age_ms(tagged) > JOB_TAG_AGE_MS_MAX / 2)
        });
        let target = SnapshotRef {
            max_ref_age_ms: is_job.then(|| age_ms(needed).saturating_add(JOB_TAG_AGE_MS_MAX)),
            ..SnapshotRef::tag(needed.snapshot_id)
        };
        (!is_close).then(|| Update::SetSnapshotRef { ref_name: ref_name.clone(), target })
    };
    // A commit would wait for those of the table's writers.
    if tag(&handle.load()?).is_some() {
        handle.change(|table| {
            let removal = inherited.clone().filter(|name| table.metadata.refs.contains_key(name));
            Ok(Vec::from_iter(
                tag(table).into_iter().chain(removal.map(|ref_name| Update::RemoveSnapshotRef { ref_name })),
            )
            .into())
        })?;
    }
    Ok(())
}

/// Removes all tags of the savepoint or the job with this id.
///
/// # Errors
/// The error of the catalog.
pub fn release(handle: &TableHandle, id: &str) -> Result<()> {
    let is_own = |name: &&String| {
        let holder = name.strip_prefix(INPUT_PREFIX).or(name.strip_prefix("weir-"));
        holder.is_some_and(|holder| holder.split('.').next() == Some(id))
    };
    if handle.find()?.is_some_and(|table| table.metadata.refs.keys().any(|name| is_own(&name))) {
        handle.change(|table| {
            let names = table.metadata.refs.keys().filter(is_own).cloned();
            Ok(Vec::from_iter(names.map(|ref_name| Update::RemoveSnapshotRef { ref_name })).into())
        })?;
    }
    Ok(())
}
