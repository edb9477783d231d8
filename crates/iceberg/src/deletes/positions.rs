//! Reads and writes deleted positions: Parquet files in format version 2, and deletion vectors in version 3.

use std::collections::HashMap;
use std::io::Read;
use std::sync::{Arc, LazyLock};

use arrow::array::{AsArray, Int64Array, RecordBatch, StringArray};
use arrow::datatypes::Int64Type;
use roaring::RoaringBitmap;
use serde_json::json;
use weir_types::Result;

use crate::cache::Cache;
use crate::columns::arrow_schema;
use crate::data::{FileBuilder, FileRows};
use crate::file_io::METADATA_BYTES_MAX;
use crate::manifest::{Content, Entry};
use crate::metadata::{Field, Type};
use crate::{Table, internal, malformed};

const PATH_ID: i32 = 2_147_483_546;
const POSITION_ID: i32 = 2_147_483_545;
const ROW_POSITION_ID: i32 = 2_147_483_645;
const PUFFIN_MAGIC: &[u8] = b"PFA1";
const VECTOR_MAGIC: &[u8] = &[0xd1, 0xd3, 0x39, 0x64];
const BATCH_ROWS: usize = 8192;

/// The deleted positions by the path of their data file.
type Positions = HashMap<String, RoaringBitmap>;

static POSITIONS: LazyLock<Cache<Positions>> = LazyLock::new(|| Cache::new(128 << 20));

fn fields() -> [Field; 2] {
    [Field::new(PATH_ID, "file_path", true, Type::String), Field::new(POSITION_ID, "pos", true, Type::Long)]
}

/// Returns the path of the data file that a delete file is limited to, if there is one.
pub(crate) fn only_target(file: &Entry) -> Option<&str> {
    let [lower, upper] = file.metrics.bounds_of(PATH_ID);
    let bounded = || std::str::from_utf8(lower.filter(|_| lower == upper)?).ok();
    file.referenced_file.as_deref().or_else(bounded).filter(|_| file.content == Content::PositionDeletes)
}

pub(super) fn read(table: &Table, file: &Arc<Entry>) -> Result<Arc<Positions>> {
    POSITIONS.get((table.io.scope, format!("{:?}", file.id())), || {
        let positions = match file.blob {
            Some(blob) => [(file.referenced_file.clone().unwrap_or_default(), read_vector(table, file, blob)?)].into(),
            None => read_rows(table, file)?,
        };
        let bytes = positions.iter().map(|(path, rows)| path.len() + rows.serialized_size() + 200).sum();
        Ok((positions, bytes))
    })
}

fn read_rows(table: &Table, file: &Arc<Entry>) -> Result<Positions> {
    let mut positions = Positions::new();
    let mut reader = FileRows::whole(table, file, &fields())?;
    while let Some((rows, _)) = reader.next()? {
        let paths = rows.column(0).as_string::<i32>();
        let mut row = 0;
        while row < rows.num_rows() {
            let path = paths.value(row);
            let end = (row..rows.num_rows()).find(|other| paths.value(*other) != path).unwrap_or(rows.num_rows());
            let run = &rows.column(1).as_primitive::<Int64Type>().values()[row..end];
            positions.entry(path.to_owned()).or_default().extend(run.iter().filter_map(|it| u32::try_from(*it).ok()));
            row = end;
        }
    }
    Ok(positions)
}

fn read_vector(table: &Table, file: &Entry, (offset, length): (u64, u64)) -> Result<RoaringBitmap> {
    let blob =
        table.io.storage.read_range(&table.io.locate(&file.path)?, offset..offset + length.min(METADATA_BYTES_MAX))?;
    decode_vector(&blob)
        .ok_or_else(|| malformed(format!("the deletion vector at byte {offset} of {} is damaged", file.path)))
}

/// A vector is a list of bitmaps for the lower halves of positions. No file that Weir reads has rows beyond the first.
fn decode_vector(blob: &[u8]) -> Option<RoaringBitmap> {
    let (vector, stored_checksum) = blob.get(4..)?.split_last_chunk()?;
    let mut rest = vector.strip_prefix(VECTOR_MAGIC).filter(|_| checksum(vector) == *stored_checksum)?;
    let mut count = [0; 8];
    rest.read_exact(&mut count).ok()?;
    match rest.strip_prefix(&[0; 4]) {
        Some(bitmap) if count != [0; 8] => RoaringBitmap::deserialize_from(bitmap).ok(),
        _ => Some(RoaringBitmap::new()),
    }
}

fn encode_vector(rows: &RoaringBitmap) -> Result<Vec<u8>> {
    let mut vector = [VECTOR_MAGIC, &1_u64.to_le_bytes(), &[0; 4]].concat();
    rows.serialize_into(&mut vector).map_err(internal)?;
    Ok([&(vector.len() as u32).to_be_bytes(), vector.as_slice(), &checksum(&vector)].concat())
}

fn checksum(bytes: &[u8]) -> [u8; 4] {
    let mut crc = flate2::Crc::new();
    crc.update(bytes);
    crc.sum().to_be_bytes()
}

/// Writes the deleted rows of data files, and returns one entry for each.
pub(crate) fn write(table: &Table, deleted: &[(Arc<Entry>, RoaringBitmap)]) -> Result<Vec<Entry>> {
    if table.metadata.format_version >= 3 && !deleted.is_empty() {
        return write_vectors(table, deleted);
    }
    weir_storage::concurrently(deleted, |(data, rows)| write_rows(table, data, rows)).into_iter().collect()
}

fn entry_for(data: &Entry, path: String) -> Entry {
    Entry {
        content: Content::PositionDeletes,
        path,
        spec_id: data.spec_id,
        partition: data.partition.clone(),
        referenced_file: Some(data.path.clone()),
        ..Entry::default()
    }
}

fn write_rows(table: &Table, data: &Entry, rows: &RoaringBitmap) -> Result<Entry> {
    let mut file =
        FileBuilder::new(table, entry_for(data, table.metadata.new_path("data", "-deletes.parquet")), &fields())?;
    let mut rest = rows.iter().map(i64::from);
    loop {
        let positions = Int64Array::from_iter_values(rest.by_ref().take(BATCH_ROWS));
        if positions.is_empty() {
            return file.finish();
        }
        let paths = StringArray::new_repeated(&data.path, positions.len());
        let batch = RecordBatch::try_new(arrow_schema(&fields()), vec![Arc::new(paths), Arc::new(positions)]);
        file.add(&batch.map_err(internal)?)?;
    }
}

fn write_vectors(table: &Table, deleted: &[(Arc<Entry>, RoaringBitmap)]) -> Result<Vec<Entry>> {
    let path = table.metadata.new_path("data", "-deletes.puffin");
    let mut bytes = PUFFIN_MAGIC.to_vec();
    let mut entries = Vec::new();
    let mut blobs = Vec::new();
    for (data, rows) in deleted {
        let blob = encode_vector(rows)?;
        blobs.push(
            json!({"type": "deletion-vector-v1", "fields": [ROW_POSITION_ID], "snapshot-id": -1, "sequence-number": -1,
            "offset": bytes.len(), "length": blob.len(),
            "properties": {"referenced-data-file": data.path, "cardinality": rows.len().to_string()}}),
        );
        let blob_range = Some((bytes.len() as u64, blob.len() as u64));
        entries.push(Entry {
            format: "PUFFIN".to_owned(),
            rows: rows.len(),
            blob: blob_range,
            ..entry_for(data, path.clone())
        });
        bytes.extend(blob);
    }
    let footer = json!({"blobs": blobs}).to_string();
    bytes.extend(
        [PUFFIN_MAGIC, footer.as_bytes(), &(footer.len() as u32).to_le_bytes(), &[0; 4], PUFFIN_MAGIC].concat(),
    );
    table.io.put(&path, &bytes)?;
    entries.iter_mut().for_each(|entry| entry.bytes = bytes.len() as u64);
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_vector_is_rejected() {
        let rows = RoaringBitmap::from_iter([1, 5, 70_000]);
        let blob = encode_vector(&rows).unwrap();
        assert_eq!(decode_vector(&blob), Some(rows));
        for index in 4..blob.len() {
            let mut damaged = blob.clone();
            damaged[index] ^= 1;
            assert_eq!([decode_vector(&damaged), decode_vector(&blob[..index])], [None, None]);
        }
    }
}
