//! Writes the manifests of a new snapshot. It also merges small manifests, so that their number stays bounded.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use weir_types::Result;

use crate::manifest::{self, Content, Entry, Manifest, Status};
use crate::metadata::{Properties, Snapshot, SnapshotRef, Update};
use crate::table::Change;
use crate::{Table, now_ms};

const MANIFEST_ENTRIES_MAX: usize = 2000;
/// The number of small manifests of one kind at which they are merged.
const SMALL_MANIFESTS_MAX: usize = 8;

/// Manifests can be merged if they have the same partition specification, and either data files or delete files.
type ManifestKind = (i32, bool);
type NewEntries = BTreeMap<ManifestKind, Vec<Entry>>;

/// The difference between the head of a branch and its next snapshot.
pub(crate) struct NewSnapshot<'a> {
    pub(crate) branch: &'a str,
    pub(crate) operation: &'static str,
    /// A file whose sequence number is 0 gets that of the snapshot.
    pub(crate) added: Vec<Arc<Entry>>,
    pub(crate) removed: Vec<Arc<Entry>>,
    pub(crate) summary: Properties,
}

impl NewSnapshot<'_> {
    /// Writes the snapshot's files, adds them and its updates to `change`, and returns its id.
    pub(crate) fn write(self, table: &Table, change: &mut Change) -> Result<i64> {
        let metadata = &table.metadata;
        let parent = metadata.base(self.branch);
        let mut snapshot = Snapshot {
            snapshot_id: rand::random_range(1..i64::MAX),
            parent_snapshot_id: parent.map(|parent| parent.snapshot_id),
            sequence_number: metadata.last_sequence_number + 1,
            timestamp_ms: now_ms().max(metadata.last_updated_ms),
            manifest_list: metadata.new_path("metadata", "-list.avro"),
            summary: self.summary(parent),
            schema_id: Some(metadata.current_schema_id),
            ..Snapshot::default()
        };
        let (kept, rewritten) = self.arrange(table, &snapshot)?;
        let mut manifests = Vec::new();
        for ((spec_id, has_deletes), entries) in rewritten {
            for entries in entries.chunks(MANIFEST_ENTRIES_MAX) {
                let Snapshot { snapshot_id, sequence_number, .. } = snapshot;
                let path = metadata.new_path("metadata", "-manifest.avro");
                let mut manifest =
                    Manifest { path, spec_id, has_deletes, snapshot_id, sequence_number, ..Manifest::default() };
                change.written.push(manifest.path.clone());
                let bytes = manifest::encode(metadata, &mut manifest, entries)?;
                table.io.put(&manifest.path, &bytes)?;
                manifests.push(manifest);
            }
        }
        manifests.extend(kept);
        if metadata.format_version >= 3 {
            assign_row_ids(&mut snapshot, &mut manifests, metadata.next_row_id.unwrap_or(0));
        }
        change.written.push(snapshot.manifest_list.clone());
        table
            .io
            .put(&snapshot.manifest_list, &manifest::encode_list(metadata.format_version, &snapshot, &manifests)?)?;
        let snapshot_id = snapshot.snapshot_id;
        let target = SnapshotRef { snapshot_id, ..metadata.refs.get(self.branch).cloned().unwrap_or_default() };
        change.updates.extend([
            Update::AddSnapshot { snapshot },
            Update::SetSnapshotRef { ref_name: self.branch.to_owned(), target },
        ]);
        Ok(snapshot_id)
    }

    /// Returns the manifests that stay as they are, and the entries of the new ones.
    fn arrange(&self, table: &Table, snapshot: &Snapshot) -> Result<(Vec<Manifest>, NewEntries)> {
        let Snapshot { snapshot_id, sequence_number: new_number, .. } = *snapshot;
        let mut rewritten = NewEntries::new();
        for file in &self.added {
            let sequence_number = if file.sequence_number == 0 { new_number } else { file.sequence_number };
            let entry = Entry {
                status: Status::Added,
                snapshot_id,
                sequence_number,
                file_sequence_number: new_number,
                ..Entry::clone(file)
            };
            rewritten.entry((file.spec_id, file.content != Content::Data)).or_default().push(entry);
        }
        let mut manifests = Vec::clone(&*table.manifests(table.metadata.base(self.branch))?);
        for manifest in manifests.iter_mut().filter(|manifest| manifest.counts.is_none()) {
            manifest.counts = Some(manifest::counts(table.entries(manifest)?.iter().map(|entry| &**entry)));
        }
        let live_files = |manifest: &Manifest| manifest.live().map_or(0, |(files, _)| files);
        manifests.retain(|manifest| live_files(manifest) > 0);
        let is_small = |manifest: &Manifest| live_files(manifest) < MANIFEST_ENTRIES_MAX as i64 / 2;
        let mut small_counts = BTreeMap::<ManifestKind, usize>::new();
        for manifest in manifests.iter().filter(|manifest| is_small(manifest)) {
            *small_counts.entry((manifest.spec_id, manifest.has_deletes)).or_default() += 1;
        }
        let removed: HashSet<_> = self.removed.iter().map(|file| file.id()).collect();
        let is_removed = |entry: &Entry| entry.is_live() && removed.contains(&entry.id());
        let mut kept = Vec::new();
        for manifest in manifests {
            let kind = (manifest.spec_id, manifest.has_deletes);
            let is_merged =
                is_small(&manifest) && rewritten.contains_key(&kind) && small_counts[&kind] >= SMALL_MANIFESTS_MAX;
            if !is_merged && (removed.is_empty() || !table.entries(&manifest)?.iter().any(|entry| is_removed(entry))) {
                kept.push(manifest);
                continue;
            }
            let carried = |entry: &Arc<Entry>| match is_removed(entry) {
                true => Entry { status: Status::Deleted, snapshot_id, ..Entry::clone(entry) },
                false => Entry { status: Status::Existing, ..Entry::clone(entry) },
            };
            rewritten
                .entry(kind)
                .or_default()
                .extend(table.entries(&manifest)?.iter().filter(|it| it.is_live()).map(carried));
        }
        Ok((kept, rewritten))
    }

    /// Some engines count the rows of a table from these totals.
    fn summary(&self, parent: Option<&Snapshot>) -> Properties {
        type Measure = fn(&Entry) -> u64;
        const MEASURES: [(&str, &str, Measure); 6] = [
            ("data-files", "deleted", |file| (file.content == Content::Data).into()),
            ("records", "deleted", |file| if file.content == Content::Data { file.rows } else { 0 }),
            ("delete-files", "removed", |file| (file.content != Content::Data).into()),
            (
                "position-deletes",
                "removed",
                |file| if file.content == Content::PositionDeletes { file.rows } else { 0 },
            ),
            (
                "equality-deletes",
                "removed",
                |file| if file.content == Content::EqualityDeletes { file.rows } else { 0 },
            ),
            ("files-size", "removed", |file| file.blob.map_or(file.bytes, |(_, length)| length)),
        ];
        let mut summary = self.summary.clone();
        summary.extend(
            [("operation", self.operation), ("engine-name", "weir")].map(|(key, value)| (key.into(), value.into())),
        );
        for (name, verb, measure) in MEASURES {
            let [added, removed] = [&self.added, &self.removed]
                .map(|files| files.iter().map(|it| measure(it)).fold(0, u64::saturating_add));
            let total_key = format!("total-{name}");
            let before = parent.map_or(Some(0), |parent| parent.summary.get(&total_key)?.parse::<u64>().ok());
            let total = before.and_then(|before| before.checked_add(added)?.checked_sub(removed));
            let changes = [(format!("added-{name}"), added), (format!("{verb}-{name}"), removed)];
            let counts =
                changes.into_iter().filter(|(_, count)| *count > 0).chain(total.map(|total| (total_key, total)));
            summary.extend(counts.map(|(key, count)| (key, count.to_string())));
        }
        summary
    }
}

fn assign_row_ids(snapshot: &mut Snapshot, manifests: &mut [Manifest], first_row_id: i64) {
    let mut next_row_id = first_row_id;
    for manifest in manifests.iter_mut().filter(|manifest| !manifest.has_deletes && manifest.first_row_id.is_none()) {
        manifest.first_row_id = Some(next_row_id);
        next_row_id = next_row_id.saturating_add(manifest.live().map_or(0, |(_, rows)| rows));
    }
    snapshot.first_row_id = Some(first_row_id);
    snapshot.added_rows = Some(next_row_id - first_row_id);
}
