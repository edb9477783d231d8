//! Manifest lists, which name the manifests of a snapshot.

use bytes::Bytes;
use weir_types::Result;

use super::avro::{self, Encoder, Value, array, optional, record, required};
use crate::metadata::Snapshot;

/// The description of a manifest.
#[derive(Clone, Debug, Default)]
pub(crate) struct Manifest {
    pub(crate) path: String,
    pub(crate) bytes: i64,
    pub(crate) spec_id: i32,
    pub(crate) has_deletes: bool,
    pub(crate) sequence_number: i64,
    pub(crate) min_sequence_number: i64,
    pub(crate) snapshot_id: i64,
    /// The number of files and of rows that are added, existing and deleted. Format version 1 may lack them.
    pub(crate) counts: Option<[(i64, i64); 3]>,
    pub(crate) partitions: Vec<PartitionSummary>,
    pub(crate) first_row_id: Option<i64>,
}

/// The values that one partition field has in a manifest.
#[derive(Clone, Debug)]
pub(crate) struct PartitionSummary {
    pub(crate) has_null: bool,
    pub(crate) has_nan: Option<bool>,
    pub(crate) bounds: [Option<Vec<u8>>; 2],
}

const STATUSES: [&str; 3] = ["added", "existing", "deleted"];

impl Manifest {
    /// Returns the number of files and of rows that the manifest contributes to its snapshots.
    pub(crate) fn live(&self) -> Option<(i64, i64)> {
        let [added, existing, _] = self.counts?;
        Some((added.0.saturating_add(existing.0), added.1.saturating_add(existing.1)))
    }

    fn decode(record: &Value<'_>) -> Option<Self> {
        let counts = STATUSES.map(|status| {
            let files = ["", "_data"].iter().find_map(|it| record.get(&format!("{status}{it}_files_count")).number());
            files.zip(record.get(&format!("{status}_rows_count")).number())
        });
        let summary = |field: &Value<'_>| PartitionSummary {
            has_null: field.get("contains_null").number() != Some(0),
            has_nan: field.get("contains_nan").number().map(|flag: u8| flag != 0),
            bounds: ["lower_bound", "upper_bound"].map(|name| field.get(name).bytes()),
        };
        Some(Self {
            path: record.get("manifest_path").string()?,
            bytes: record.get("manifest_length").number()?,
            spec_id: record.get("partition_spec_id").number()?,
            has_deletes: record.get("content").number() == Some(1),
            sequence_number: record.get("sequence_number").number().unwrap_or(0),
            min_sequence_number: record.get("min_sequence_number").number().unwrap_or(0),
            snapshot_id: record.get("added_snapshot_id").number()?,
            counts: counts.into_iter().collect::<Option<Vec<_>>>().and_then(|all| all.try_into().ok()),
            partitions: record.get("partitions").items().iter().map(summary).collect(),
            first_row_id: record.get("first_row_id").number(),
        })
    }

    fn encode(&self, format_version: u8) -> Encoder {
        let mut out = Encoder::default();
        out.bytes(&self.path);
        let numbers = [self.bytes, self.spec_id.into(), self.has_deletes.into()];
        let history = [self.sequence_number, self.min_sequence_number, self.snapshot_id];
        let counts = self.counts.unwrap_or_default();
        for number in [numbers, history, counts.map(|(files, _)| files), counts.map(|(_, rows)| rows)].concat() {
            out.long(number);
        }
        // Readers expect an empty list, and not NULL, for a table without partitions.
        if self.partitions.is_empty() {
            out.optional(Some(0), Encoder::long);
        } else {
            out.array(&self.partitions, |out, field| {
                out.boolean(field.has_null);
                out.optional(field.has_nan, Encoder::boolean);
                field.bounds.iter().for_each(|bound| out.optional(bound.as_ref(), Encoder::bytes));
            });
        }
        if format_version >= 3 {
            out.optional(self.first_row_id, Encoder::long);
        }
        out
    }
}

pub(crate) fn decode_list(path: &str, file: Bytes) -> Result<Vec<Manifest>> {
    avro::read(path, file, Manifest::decode)
}

pub(crate) fn encode_list(format_version: u8, snapshot: &Snapshot, manifests: &[Manifest]) -> Result<Vec<u8>> {
    let summary = [
        required(509, "contains_null", "boolean"),
        optional(518, "contains_nan", "boolean"),
        optional(510, "lower_bound", "bytes"),
        optional(511, "upper_bound", "bytes"),
    ];
    let mut fields = vec![
        required(500, "manifest_path", "string"),
        required(501, "manifest_length", "long"),
        required(502, "partition_spec_id", "int"),
        required(517, "content", "int"),
        required(515, "sequence_number", "long"),
        required(516, "min_sequence_number", "long"),
        required(503, "added_snapshot_id", "long"),
    ];
    fields.extend((504..).zip(STATUSES).map(|(id, status)| required(id, &format!("{status}_files_count"), "int")));
    fields.extend((512..).zip(STATUSES).map(|(id, status)| required(id, &format!("{status}_rows_count"), "long")));
    fields.push(optional(507, "partitions", array(508, record("r508", summary))));
    fields.extend((format_version >= 3).then(|| optional(520, "first_row_id", "long")));
    let mut header = vec![
        ("snapshot-id", snapshot.snapshot_id.to_string()),
        ("parent-snapshot-id", snapshot.parent_snapshot_id.map_or("null".to_owned(), |id| id.to_string())),
        ("sequence-number", snapshot.sequence_number.to_string()),
        ("format-version", format_version.to_string()),
    ];
    header.extend(snapshot.first_row_id.map(|id| ("first-row-id", id.to_string())));
    let records: Vec<_> = manifests.iter().map(|manifest| manifest.encode(format_version)).collect();
    avro::write(&record("manifest_file", fields), &header, &records)
}
