//! Manifests, which list the data files or the delete files of a snapshot. This module does no I/O.

mod avro;
mod list;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use roaring::RoaringBitmap;
use serde_json::{Value as Json, json};
use weir_types::Result;

use self::avro::{Encoder, Value, array, map, optional, record, required};
use self::list::PartitionSummary;
pub(crate) use self::list::{Manifest, decode_list, encode_list};
use crate::datum::{Datum, Partition};
use crate::metadata::{PartitionSpec, TableMetadata, Type};

/// The maps of counts by field id, each with its own id and that of its key.
const COUNTS: [(i32, &str, i32); 4] = [
    (108, "column_sizes", 117),
    (109, "value_counts", 119),
    (110, "null_value_counts", 121),
    (137, "nan_value_counts", 138),
];
const BOUNDS: [(i32, &str, i32); 2] = [(125, "lower_bounds", 126), (128, "upper_bounds", 129)];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Content {
    #[default]
    Data = 0,
    /// A file of positions, or a deletion vector.
    PositionDeletes = 1,
    EqualityDeletes = 2,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Status {
    Existing = 0,
    #[default]
    Added = 1,
    Deleted = 2,
}

/// A file as a manifest lists it, with the values that it inherits from there.
#[derive(Clone, Debug, Default)]
pub(crate) struct Entry {
    pub(crate) status: Status,
    pub(crate) snapshot_id: i64,
    /// The age of the file's rows, which decides which deletes apply to them.
    pub(crate) sequence_number: i64,
    pub(crate) file_sequence_number: i64,
    pub(crate) content: Content,
    pub(crate) path: String,
    pub(crate) format: String,
    pub(crate) spec_id: i32,
    pub(crate) partition: Partition,
    pub(crate) rows: u64,
    pub(crate) bytes: u64,
    pub(crate) metrics: Metrics,
    pub(crate) split_offsets: Vec<i64>,
    pub(crate) equality_ids: Vec<i32>,
    pub(crate) sort_order_id: Option<i32>,
    pub(crate) first_row_id: Option<i64>,
    /// The only data file to which a delete file refers.
    pub(crate) referenced_file: Option<String>,
    /// The offset and the length of a deletion vector in its file.
    pub(crate) blob: Option<(u64, u64)>,
}

/// The statistics of a file's columns, by field id.
#[derive(Clone, Debug, Default)]
pub(crate) struct Metrics {
    /// The numbers of bytes, values, NULL values and NaN values.
    pub(crate) counts: [Vec<(i32, i64)>; 4],
    /// The lower and the upper bounds.
    pub(crate) bounds: [Vec<(i32, Vec<u8>)>; 2],
}

impl Metrics {
    pub(crate) fn bounds_of(&self, id: i32) -> [Option<&[u8]>; 2] {
        self.bounds.each_ref().map(|bounds| bounds.iter().find(|(of, _)| *of == id).map(|(_, bound)| bound.as_slice()))
    }
}

impl Entry {
    pub(crate) fn is_live(&self) -> bool {
        self.status != Status::Deleted
    }

    /// Returns the positions of the file's rows.
    pub(crate) fn all_rows(&self) -> RoaringBitmap {
        let mut rows = RoaringBitmap::new();
        rows.insert_range(0..u32::try_from(self.rows).unwrap_or(u32::MAX));
        rows
    }

    /// Identifies the file within a table. Several deletion vectors can share a path.
    pub(crate) fn id(&self) -> (&str, Option<(u64, u64)>) {
        (&self.path, self.blob)
    }

    /// Estimates the memory that the entry takes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let counts: usize = self.metrics.counts.iter().map(|counts| 16 * counts.len()).sum();
        let bounds: usize = self.metrics.bounds.iter().flatten().map(|(_, bound)| 48 + bound.len()).sum();
        size_of::<Self>() + 2 * self.path.len() + counts + bounds
    }

    fn decode(entry: &Value<'_>, manifest: &Manifest) -> Option<Self> {
        let file = entry.get("data_file");
        // Sums of these values must not overflow.
        let size = |name| file.get(name).number().filter(|size: &u64| *size < 1 << 48);
        let pairs =
            |name| file.get(name).items().iter().filter_map(|it| Some((it.get("key").number()?, it.get("value"))));
        let counts = COUNTS.map(|(_, name, _)| pairs(name).filter_map(|(id, it)| Some((id, it.number()?))).collect());
        let bounds = BOUNDS.map(|(_, name, _)| pairs(name).filter_map(|(id, it)| Some((id, it.bytes()?))).collect());
        let partition = file.get("partition").fields().iter().map(|(_, it)| it.datum().cloned().map(Datum::into_owned));
        let contents = [Content::Data, Content::PositionDeletes, Content::EqualityDeletes];
        Some(Self {
            status: *[Status::Existing, Status::Added, Status::Deleted].get(entry.get("status").number::<usize>()?)?,
            snapshot_id: entry.get("snapshot_id").number().unwrap_or(manifest.snapshot_id),
            sequence_number: entry.get("sequence_number").number().unwrap_or(manifest.sequence_number),
            file_sequence_number: entry.get("file_sequence_number").number().unwrap_or(manifest.sequence_number),
            content: *contents.get(file.get("content").number::<usize>().unwrap_or(0))?,
            path: file.get("file_path").string()?,
            format: file.get("file_format").string()?.to_uppercase(),
            spec_id: manifest.spec_id,
            partition: partition.collect(),
            rows: size("record_count")?,
            bytes: size("file_size_in_bytes")?,
            metrics: Metrics { counts, bounds },
            split_offsets: file.get("split_offsets").items().iter().map(Value::number).collect::<Option<_>>()?,
            equality_ids: file.get("equality_ids").items().iter().map(Value::number).collect::<Option<_>>()?,
            sort_order_id: file.get("sort_order_id").number(),
            first_row_id: file.get("first_row_id").number(),
            referenced_file: file.get("referenced_data_file").string(),
            blob: size("content_offset").zip(size("content_size_in_bytes")),
        })
    }

    fn encode(&self, format_version: u8, partition_types: &[Type]) -> Encoder {
        let mut out = Encoder::default();
        out.long(self.status as u8);
        for number in [self.snapshot_id, self.sequence_number, self.file_sequence_number] {
            out.optional(Some(number), Encoder::long);
        }
        out.long(self.content as u8);
        out.bytes(&self.path);
        out.bytes(&self.format);
        for (index, of) in partition_types.iter().enumerate() {
            out.optional(self.partition_value(index), |out, value| out.datum(value, of));
        }
        out.long(self.rows as i64);
        out.long(self.bytes as i64);
        for counts in &self.metrics.counts {
            out.array(counts, |out, (id, count)| {
                out.long(*id);
                out.long(*count);
            });
        }
        for bounds in &self.metrics.bounds {
            out.array(bounds, |out, (id, bound)| {
                out.long(*id);
                out.bytes(bound);
            });
        }
        out.array(&self.split_offsets, |out, offset| out.long(*offset));
        out.array(&self.equality_ids, |out, id| out.long(*id));
        out.optional(self.sort_order_id, Encoder::long);
        out.optional(self.referenced_file.as_ref(), Encoder::bytes);
        if format_version >= 3 {
            out.optional(self.first_row_id, Encoder::long);
            out.optional(self.blob.map(|(offset, _)| offset as i64), Encoder::long);
            out.optional(self.blob.map(|(_, length)| length as i64), Encoder::long);
        }
        out
    }

    pub(crate) fn partition_value(&self, index: usize) -> Option<&Datum<'static>> {
        self.partition.get(index)?.as_ref()
    }
}

/// Decodes the entries of a manifest.
pub(crate) fn decode(manifest: &Manifest, file: Bytes) -> Result<Vec<Arc<Entry>>> {
    let mut next_row_id = manifest.first_row_id;
    avro::read(&manifest.path, file, |record| {
        let mut entry = Entry::decode(record, manifest)?;
        if let Some(next) = next_row_id.filter(|_| entry.is_live() && entry.first_row_id.is_none()) {
            entry.first_row_id = Some(next);
            next_row_id = Some(next.checked_add_unsigned(entry.rows)?);
        }
        Some(Arc::new(entry))
    })
}

/// Encodes the entries of a new manifest, and completes its description.
pub(crate) fn encode(table: &TableMetadata, manifest: &mut Manifest, entries: &[Entry]) -> Result<Vec<u8>> {
    let spec = table.spec(manifest.spec_id)?;
    let types = table.partition_types(spec)?;
    // Readers resolve the specification against this schema, and the current one may have lost a partition's column.
    let has_sources =
        |schema: &&crate::metadata::Schema| spec.fields.iter().all(|it| schema.field(it.source_id).is_some());
    let schema = [table.schema()].into_iter().chain(table.schemas.iter().rev()).find(has_sources);
    let schema = schema.unwrap_or(table.schema());
    let header = [
        ("schema", json!(schema).to_string()),
        ("schema-id", schema.schema_id.to_string()),
        ("partition-spec", json!(spec.fields).to_string()),
        ("partition-spec-id", spec.spec_id.to_string()),
        ("format-version", table.format_version.to_string()),
        ("content", if manifest.has_deletes { "deletes" } else { "data" }.to_owned()),
    ];
    let records: Vec<_> = entries.iter().map(|entry| entry.encode(table.format_version, &types)).collect();
    let file = avro::write(&entry_schema(table.format_version, spec, &types), &header, &records)?;
    manifest.bytes = file.len() as i64;
    manifest.counts = Some(counts(entries.iter()));
    let live = entries.iter().filter(|entry| entry.is_live());
    manifest.min_sequence_number = live.map(|entry| entry.sequence_number).min().unwrap_or(manifest.sequence_number);
    manifest.partitions = types.iter().enumerate().map(|(index, of)| summarize(entries, index, of)).collect();
    Ok(file)
}

/// Returns [`Manifest::counts`].
pub(crate) fn counts<'e>(entries: impl Iterator<Item = &'e Entry> + Clone) -> [(i64, i64); 3] {
    [Status::Added, Status::Existing, Status::Deleted].map(|status| {
        let own = entries.clone().filter(|entry| entry.status == status);
        own.fold((0, 0_i64), |(files, rows), entry| (files + 1, rows.saturating_add_unsigned(entry.rows)))
    })
}

/// Groups files by their specification and their partition.
pub(crate) fn by_partition(files: &[Arc<Entry>]) -> BTreeMap<(i32, &Partition), Vec<Arc<Entry>>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for file in files {
        groups.entry((file.spec_id, &file.partition)).or_default().push(Arc::clone(file));
    }
    groups
}

fn summarize(entries: &[Entry], index: usize, of: &Type) -> PartitionSummary {
    let values = || entries.iter().map(|entry| entry.partition_value(index));
    let ordered = || values().flatten().filter(|value| !value.is_nan());
    let bounds = [ordered().min_by(|a, b| a.total_cmp(b)), ordered().max_by(|a, b| a.total_cmp(b))];
    PartitionSummary {
        has_null: values().any(|value| value.is_none()),
        has_nan: Some(values().flatten().any(Datum::is_nan)),
        bounds: bounds.map(|bound| Some(bound?.to_bound(of))),
    }
}

fn entry_schema(format_version: u8, spec: &PartitionSpec, types: &[Type]) -> Json {
    let partition =
        spec.fields.iter().zip(types).map(|(field, of)| {
            optional(field.field_id, &avro::escaped(&field.name), avro::primitive(field.field_id, of))
        });
    let mut file = vec![
        required(134, "content", "int"),
        required(100, "file_path", "string"),
        required(101, "file_format", "string"),
        required(102, "partition", record("r102", partition)),
        required(103, "record_count", "long"),
        required(104, "file_size_in_bytes", "long"),
    ];
    file.extend(COUNTS.map(|(id, name, key_id)| optional(id, name, map(key_id, "long"))));
    file.extend(BOUNDS.map(|(id, name, key_id)| optional(id, name, map(key_id, "bytes"))));
    file.extend([
        optional(132, "split_offsets", array(133, "long")),
        optional(135, "equality_ids", array(136, "int")),
        optional(140, "sort_order_id", "int"),
        optional(143, "referenced_data_file", "string"),
    ]);
    if format_version >= 3 {
        let added = [(142, "first_row_id"), (144, "content_offset"), (145, "content_size_in_bytes")];
        file.extend(added.map(|(id, name)| optional(id, name, "long")));
    }
    let entry = [
        required(0, "status", "int"),
        optional(1, "snapshot_id", "long"),
        optional(3, "sequence_number", "long"),
        optional(4, "file_sequence_number", "long"),
        required(2, "data_file", record("r2", file)),
    ];
    record("manifest_entry", entry)
}
