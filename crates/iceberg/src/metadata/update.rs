//! The changes of a table's metadata, in the form of the REST protocol. Other catalogs apply them here.

use serde::Serialize;
use serde_json::{Value, json};

use super::{MAIN, PartitionSpec, Properties, Schema, Snapshot, SnapshotLogEntry, SnapshotRef, TableMetadata};

#[derive(Clone, Debug, Serialize)]
#[serde(tag = "action", rename_all = "kebab-case", rename_all_fields = "kebab-case")]
pub(crate) enum Update {
    UpgradeFormatVersion {
        format_version: u8,
    },
    AddSchema {
        schema: Schema,
        last_column_id: i32,
    },
    /// The id -1 stands for the schema that the same commit adds.
    SetCurrentSchema {
        schema_id: i32,
    },
    AddSpec {
        spec: PartitionSpec,
    },
    /// The id -1 stands for the specification that the same commit adds.
    SetDefaultSpec {
        spec_id: i32,
    },
    AddSnapshot {
        snapshot: Snapshot,
    },
    SetSnapshotRef {
        ref_name: String,
        #[serde(flatten)]
        target: SnapshotRef,
    },
    RemoveSnapshotRef {
        ref_name: String,
    },
    RemoveSnapshots {
        snapshot_ids: Vec<i64>,
    },
    SetProperties {
        updates: Properties,
    },
    RemoveProperties {
        removals: Vec<String>,
    },
}

/// Returns the conditions under which a REST catalog may apply updates that were derived from `base`.
pub(crate) fn requirements(base: &TableMetadata, updates: &[Update]) -> Vec<Value> {
    let unchanged_ref = |name: &str| {
        let id = base.refs.get(name).map(|named| named.snapshot_id);
        json!({"type": "assert-ref-snapshot-id", "ref": name, "snapshot-id": id})
    };
    let mut all = vec![json!({"type": "assert-table-uuid", "uuid": base.table_uuid})];
    for update in updates {
        all.extend(match update {
            Update::AddSchema { .. } => vec![
                json!({"type": "assert-last-assigned-field-id", "last-assigned-field-id": base.last_column_id}),
                json!({"type": "assert-current-schema-id", "current-schema-id": base.current_schema_id}),
            ],
            Update::AddSpec { .. } => vec![
                json!({"type": "assert-last-assigned-partition-id", "last-assigned-partition-id": base.last_partition_id}),
                json!({"type": "assert-default-spec-id", "default-spec-id": base.default_spec_id}),
            ],
            Update::SetSnapshotRef { ref_name, .. } | Update::RemoveSnapshotRef { ref_name } => {
                vec![unchanged_ref(ref_name)]
            }
            // A catalog would silently remove a tag that has been moved to one of these snapshots.
            Update::RemoveSnapshots { .. } => base.refs.keys().map(|name| unchanged_ref(name)).collect(),
            _ => Vec::new(),
        });
    }
    all
}

impl TableMetadata {
    pub(crate) fn apply(&mut self, update: Update, now_ms: i64) {
        self.last_updated_ms = self.last_updated_ms.max(now_ms);
        match update {
            Update::UpgradeFormatVersion { format_version } => {
                self.format_version = format_version;
                self.next_row_id = self.next_row_id.or((format_version >= 3).then_some(0));
                self.other.retain(|key, _| key != "schema" && key != "partition-spec");
            }
            Update::AddSchema { schema, last_column_id } => {
                self.schemas.push(schema);
                self.last_column_id = last_column_id;
            }
            Update::SetCurrentSchema { .. } => {
                self.current_schema_id = self.schemas.last().map_or(0, |schema| schema.schema_id);
            }
            Update::AddSpec { spec } => {
                self.last_partition_id =
                    spec.fields.iter().map(|it| it.field_id).fold(self.last_partition_id, i32::max);
                self.partition_specs.push(spec);
            }
            Update::SetDefaultSpec { spec_id: -1 } => {
                self.default_spec_id = self.partition_specs.last().map_or(0, |spec| spec.spec_id);
            }
            Update::SetDefaultSpec { spec_id } => self.default_spec_id = spec_id,
            Update::AddSnapshot { snapshot } => {
                self.last_sequence_number = snapshot.sequence_number;
                self.next_row_id = snapshot.first_row_id.zip(snapshot.added_rows).map(|(first, rows)| first + rows);
                self.snapshots.push(snapshot);
            }
            Update::SetSnapshotRef { ref_name, target } => {
                if ref_name == MAIN {
                    let snapshot_id = target.snapshot_id;
                    self.current_snapshot_id = Some(snapshot_id);
                    self.snapshot_log.push(SnapshotLogEntry { snapshot_id, timestamp_ms: self.last_updated_ms });
                }
                self.refs.insert(ref_name, target);
            }
            Update::RemoveSnapshotRef { ref_name } => drop(self.refs.remove(&ref_name)),
            Update::RemoveSnapshots { snapshot_ids } => self.remove_snapshots(&snapshot_ids),
            Update::SetProperties { updates } => self.properties.extend(updates),
            Update::RemoveProperties { removals } => self.properties.retain(|key, _| !removals.contains(key)),
        }
    }

    fn remove_snapshots(&mut self, ids: &[i64]) {
        self.snapshots.retain(|snapshot| !ids.contains(&snapshot.snapshot_id));
        // A gap in the log would make time travel find the wrong snapshot.
        if let Some(last) = self.snapshot_log.iter().rposition(|entry| ids.contains(&entry.snapshot_id)) {
            self.snapshot_log.drain(..=last);
        }
        for key in ["statistics", "partition-statistics"] {
            if let Some(Value::Array(files)) = self.other.get_mut(key) {
                files.retain(|file| file["snapshot-id"].as_i64().is_none_or(|id| !ids.contains(&id)));
            }
        }
    }
}
