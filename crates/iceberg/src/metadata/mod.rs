//! The metadata file of a table. This module does no I/O.

pub(crate) mod partition;
mod schema;
mod update;

use std::collections::{BTreeMap, HashMap};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use weir_types::Result;

pub(crate) use self::partition::{PartitionField, PartitionSpec};
pub(crate) use self::schema::{Field, Schema, Type};
pub(crate) use self::update::{Update, requirements};
use crate::{malformed, unsupported};

/// The branch that readers see by default.
pub(crate) const MAIN: &str = "main";
/// The property that relates the columns of files without field ids to the fields.
pub(crate) const NAME_MAPPING: &str = "schema.name-mapping.default";

pub(crate) type Properties = BTreeMap<String, String>;

/// The contents of a metadata file. Members that Weir does not use are kept as they are.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub(crate) struct TableMetadata {
    pub(crate) format_version: u8,
    pub(crate) table_uuid: String,
    pub(crate) location: String,
    pub(crate) last_sequence_number: i64,
    pub(crate) last_updated_ms: i64,
    pub(crate) last_column_id: i32,
    pub(crate) schemas: Vec<Schema>,
    pub(crate) current_schema_id: i32,
    pub(crate) partition_specs: Vec<PartitionSpec>,
    pub(crate) default_spec_id: i32,
    pub(crate) last_partition_id: i32,
    pub(crate) properties: Properties,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) current_snapshot_id: Option<i64>,
    pub(crate) snapshots: Vec<Snapshot>,
    pub(crate) refs: BTreeMap<String, SnapshotRef>,
    pub(crate) snapshot_log: Vec<SnapshotLogEntry>,
    pub(crate) metadata_log: Vec<MetadataLogEntry>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) next_row_id: Option<i64>,
    #[serde(flatten)]
    pub(crate) other: BTreeMap<String, Value>,
}

/// The state of a table's files after one commit.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Snapshot {
    pub(crate) snapshot_id: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) parent_snapshot_id: Option<i64>,
    #[serde(default)]
    pub(crate) sequence_number: i64,
    pub(crate) timestamp_ms: i64,
    pub(crate) manifest_list: String,
    #[serde(default)]
    pub(crate) summary: Properties,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) schema_id: Option<i32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) first_row_id: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) added_rows: Option<i64>,
}

/// A branch or a tag.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct SnapshotRef {
    pub(crate) snapshot_id: i64,
    #[serde(rename = "type")]
    pub(crate) kind: RefKind,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) min_snapshots_to_keep: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) max_snapshot_age_ms: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) max_ref_age_ms: Option<i64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RefKind {
    #[default]
    Branch,
    Tag,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct SnapshotLogEntry {
    pub(crate) snapshot_id: i64,
    pub(crate) timestamp_ms: i64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct MetadataLogEntry {
    pub(crate) metadata_file: String,
    pub(crate) timestamp_ms: i64,
}

impl Snapshot {
    pub(crate) fn operation(&self) -> &str {
        self.summary.get("operation").map_or("overwrite", String::as_str)
    }
}

impl SnapshotRef {
    pub(crate) fn tag(snapshot_id: i64) -> Self {
        Self { snapshot_id, kind: RefKind::Tag, ..Self::default() }
    }
}

impl TableMetadata {
    /// Decodes and checks the JSON of any format version.
    pub(crate) fn from_json(mut json: Value) -> Result<Self> {
        let version = json["format-version"].as_u64().ok_or_else(|| malformed("it has no format version"))?;
        if !(1..=3).contains(&version) {
            return Err(unsupported(format!("Iceberg's format version {version}"), "Weir reads versions 1 to 3."));
        }
        if version == 1 && json["schemas"].is_null() {
            json["current-schema-id"] = json["schema"]["schema-id"].clone();
            json["schemas"] = json!([json["schema"]]);
        }
        if version == 1 && json["partition-specs"].is_null() {
            json["partition-specs"] = json!([{"spec-id": 0, "fields": json["partition-spec"]}]);
        }
        json.as_object_mut().into_iter().for_each(|members| members.retain(|_, value| !value.is_null()));
        let mut metadata: Self = serde_json::from_value(json).map_err(malformed)?;
        metadata.current_snapshot_id.take_if(|id| *id == -1);
        if let Some(snapshot_id) = metadata.current_snapshot_id {
            metadata.refs.entry(MAIN.to_owned()).or_insert(SnapshotRef { snapshot_id, ..SnapshotRef::default() });
        }
        metadata.check().map(|()| metadata)
    }

    fn check(&self) -> Result<()> {
        if self.properties.contains_key("encryption.key-id") {
            return Err(unsupported("an encrypted Iceberg table", "Use the encryption of the object store."));
        }
        if self.location.is_empty() || self.schemas.iter().all(|schema| schema.schema_id != self.current_schema_id) {
            return Err(malformed("it lacks its location or its current schema"));
        }
        if let Some((name, _)) = self.refs.iter().find(|(_, named)| self.snapshot(named.snapshot_id).is_none()) {
            return Err(malformed(format!("the snapshot of {name} does not exist")));
        }
        self.spec(self.default_spec_id).map(drop)
    }

    pub(crate) fn schema(&self) -> &Schema {
        static EMPTY: Schema = Schema { schema_id: 0, identifier_field_ids: Vec::new(), fields: Vec::new() };
        self.schemas.iter().find(|schema| schema.schema_id == self.current_schema_id).unwrap_or(&EMPTY)
    }

    /// Returns the newest version of a field, even if it has been dropped.
    pub(crate) fn field(&self, id: i32) -> Option<&Field> {
        self.schema().field(id).or_else(|| self.schemas.iter().rev().find_map(|schema| schema.field(id)))
    }

    pub(crate) fn spec(&self, id: i32) -> Result<&PartitionSpec> {
        let found = self.partition_specs.iter().find(|spec| spec.spec_id == id);
        found.ok_or_else(|| malformed(format!("it has no partition specification {id}")))
    }

    /// Returns the types of the values of a specification's partitions.
    pub(crate) fn partition_types(&self, spec: &PartitionSpec) -> Result<Vec<Type>> {
        let result_type = |field: &PartitionField| {
            let of = field.transform().zip(self.field(field.source_id));
            of.and_then(|(transform, source)| partition::result_type(transform, &source.of)).ok_or_else(|| {
                let what = format!("writing the partition field {} with the transform {}", field.name, field.transform);
                unsupported(what, "Partition the table in another way.")
            })
        };
        spec.fields.iter().map(result_type).collect()
    }

    pub(crate) fn snapshot(&self, id: i64) -> Option<&Snapshot> {
        self.snapshots.iter().rev().find(|snapshot| snapshot.snapshot_id == id)
    }

    /// Returns the snapshot of a branch or a tag.
    pub(crate) fn head(&self, name: &str) -> Option<&Snapshot> {
        self.snapshot(self.refs.get(name)?.snapshot_id)
    }

    /// Returns the snapshot on which a commit to a branch builds. A new branch starts from `main`.
    pub(crate) fn base(&self, branch: &str) -> Option<&Snapshot> {
        self.head(branch).or_else(|| self.head(MAIN))
    }

    /// Returns the snapshot of a branch or a tag and its ancestors that have not expired, newest first.
    pub(crate) fn history(&self, name: &str) -> Vec<&Snapshot> {
        self.refs.get(name).map(|head| self.ancestry(head.snapshot_id)).unwrap_or_default()
    }

    /// Returns the snapshot with an id and its ancestors that have not expired, newest first.
    pub(crate) fn ancestry(&self, id: i64) -> Vec<&Snapshot> {
        let mut unvisited: HashMap<_, _> = self.snapshots.iter().map(|it| (it.snapshot_id, it)).collect();
        let head = unvisited.remove(&id);
        std::iter::successors(head, |child| unvisited.remove(&child.parent_snapshot_id?)).collect()
    }

    /// Returns a property, or `default` if it is absent or has another form.
    pub(crate) fn property<T: std::str::FromStr>(&self, key: &str, default: T) -> T {
        self.properties.get(key).and_then(|value| value.trim().to_lowercase().parse().ok()).unwrap_or(default)
    }

    pub(crate) fn target_file_bytes(&self) -> u64 {
        self.property("write.target-file-size-bytes", 512 << 20).max(1)
    }

    /// Returns the directory for new files of a kind, which is `data` or `metadata`.
    pub(crate) fn directory(&self, kind: &str) -> String {
        match self.properties.get(&format!("write.{kind}.path")) {
            Some(path) => path.trim_end_matches('/').to_owned(),
            None => format!("{}/{kind}", self.location.trim_end_matches('/')),
        }
    }

    /// Returns the beginning of the names of all files that Weir writes. Two tables can share a directory after a rename.
    pub(crate) fn file_prefix(&self) -> String {
        format!("weir-{:08x}-", xxhash_rust::xxh3::xxh3_64(self.table_uuid.as_bytes()) as u32)
    }

    /// Returns an unused path in the [directory](Self::directory) of a kind of files.
    pub(crate) fn new_path(&self, kind: &str, suffix: &str) -> String {
        format!("{}/{}{}{suffix}", self.directory(kind), self.file_prefix(), uuid::Uuid::new_v4().simple())
    }

    pub(crate) fn check_writable(&self) -> Result<()> {
        if self.format_version == 1 {
            return Err(unsupported("writing a table of format version 1", UPGRADE_HINT));
        }
        self.partition_types(self.spec(self.default_spec_id)?).map(drop)
    }
}

pub(crate) const UPGRADE_HINT: &str = "Run ALTER TABLE … SET ('format-version' = '2').";
