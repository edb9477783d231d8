//! Decodes the changelog of a materialized table, and tracks where its versions end.
//!
//! Of the records that exist when a source starts, it reads only the newest of each key. A query therefore cannot fail on
//! a row that has been corrected since, and sees no version that compaction has left incomplete.

use std::collections::HashMap;

use arrow::array::RecordBatch;
use arrow_schema::SchemaRef;
use weir_dataflow::source::SourceContext;
use weir_dataflow::warnings::SourceWarnings;
use weir_store_client::table_records::large_rows::PendingParts;
use weir_store_client::table_records::{self, ChangelogStatus, STATUS_KEY};
use weir_store_client::{Reader, Record};
use weir_types::materialized::TableChangelog;
use weir_types::{Code, Error, Result};
use xxhash_rust::xxh3::xxh3_128;

/// The number of keys that are in memory during one pass over a backlog.
const KEYS_PER_PASS: usize = 1_750_000;

/// The records that precede the end of a changelog at the start of a source.
#[derive(Default)]
pub(super) struct Backlog {
    end: u64,
    /// The ascending offsets of the records that no later one replaces.
    newest: Vec<u64>,
}

impl Backlog {
    /// Scans the records before `end`, which each call of `open` reads.
    pub(super) async fn scan(end: u64, open: impl Fn() -> Reader) -> Result<Self> {
        let mut newest = Vec::new();
        // A pass covers the keys whose hash has the value in the bits of the mask.
        let mut passes = vec![(0_u128, 0_u128)];
        while let Some((mut mask, value)) = passes.pop() {
            let mut offsets = HashMap::new();
            let mut reader = open();
            while let Some(block) = reader.next().await? {
                let hashes = block.records()?.map(|record| xxh3_128(record.key.unwrap_or_default()));
                offsets.extend(hashes.zip(block.first.0..).filter(|(hash, _)| hash & mask == value));
                if offsets.len() > KEYS_PER_PASS {
                    let bit = mask + 1;
                    mask |= bit;
                    passes.push((mask, value | bit));
                    offsets.retain(|hash, _| hash & mask == value);
                }
            }
            newest.extend(offsets.into_values());
        }
        let sorted = tokio::task::spawn_blocking(move || {
            newest.sort_unstable();
            Self { end, newest }
        });
        sorted.await.map_err(|error| Error::internal(error.to_string()))
    }

    fn is_replaced(&self, offset: u64) -> bool {
        offset < self.end && self.newest.binary_search(&offset).is_err()
    }
}

pub(super) struct ChangelogDecoder {
    changelog: TableChangelog,
    scan_schema: SchemaRef,
    /// Whether a barrier must not divide a version.
    keeps_versions_whole: bool,
    is_within_version: bool,
    backlog: Backlog,
    parts: PendingParts,
}

impl ChangelogDecoder {
    /// Returns `None` if the source reads an ordinary stream.
    pub(super) fn of(context: &SourceContext) -> Option<Self> {
        Some(Self {
            changelog: TableChangelog::of(&context.spec)?,
            scan_schema: context.spec.scan_schema.clone(),
            keeps_versions_whole: context.needs.whole_transactions,
            is_within_version: false,
            backlog: Backlog::default(),
            parts: PendingParts::default(),
        })
    }

    pub(super) fn set_backlog(&mut self, backlog: Backlog) {
        self.backlog = backlog;
    }

    pub(super) fn delays_barrier(&self) -> bool {
        (self.keeps_versions_whole && self.is_within_version) || !self.parts.is_empty()
    }

    /// Decodes `records` up to the last end of a version among them, or else all. Returns their number too.
    pub(super) fn decode(
        &mut self,
        records: &[Record<'_>],
        offsets: &[u64],
        warnings: &SourceWarnings,
    ) -> Result<(usize, RecordBatch)> {
        let is_current = |index: &usize| !self.backlog.is_replaced(offsets[*index]);
        let end = (0..records.len()).rfind(|index| records[*index].key == Some(STATUS_KEY) && is_current(index));
        self.is_within_version = end.is_none();
        let table = &self.changelog.table;
        match end.and_then(|end| ChangelogStatus::of(&records[end])).map(|status| status.problem) {
            Some(Some(problem)) => {
                let message = format!("the job receives no changes of materialized table {table}: {problem}");
                let hint = "The job continues when the table does. After a change of its columns, run `weir update` or \
                            ALTER MATERIALIZED TABLE … AS for this job.";
                warnings.raise(table, Error::new(Code::FailedPrecondition, message).with_hint(hint));
            }
            Some(None) => warnings.clear(table),
            None => {}
        }
        let count = end.map_or(records.len(), |end| end + 1);
        let current: Vec<Record<'_>> = (0..count).filter(is_current).map(|index| records[index]).collect();
        if offsets.first().is_some_and(|first| *first >= self.backlog.end) {
            self.backlog = Backlog::default();
        }
        Ok((count, table_records::decode(&self.changelog, &self.scan_schema, &current, &mut self.parts)?))
    }
}
