//! Merges the [segments](weir_connector_control::filesystem::segments) of a part file.
//!
//! Row formats are concatenated without the repeated header. Parquet is decoded and encoded again, so that a file does
//! not have a tiny row group for each checkpoint.

use std::io::{self, Seek, SeekFrom};
use std::sync::Arc;

use weir_connector_control::bounds::Bounds;
use weir_storage::{FileReader, Location, Storage, concurrently, io_error};
use weir_types::{Code, Error, Result};
use xxhash_rust::xxh3::xxh3_64;

use super::in_file;
use super::open_file::OpenFile;
use crate::format::parquet::fit::Rounding;
use crate::format::parquet::pruning::RowGroupFilter;
use crate::format::parquet::read::Reader;
use crate::format::{Framing, Records};

/// The start of the layout of a row format. The length of the header follows.
const ROWS: &str = "rows-";
/// The number of inputs that are opened together.
const OPENED_TOGETHER: usize = 16;
const BATCH_ROWS: usize = 4096;

/// A file to merge, with each location that it may have. A commit can rename a segment at any time.
pub(super) type MergeInput = Vec<Location>;

/// Returns the layout of the files that are written with `framing`. It is part of the path of their segments, so that
/// a sink can merge those of an earlier version of its job.
pub(super) fn layout(framing: &Framing) -> String {
    match framing {
        Framing::RowGroups(files) => format!("columns-{:016x}", xxh3_64(files.schema().to_string().as_bytes())),
        _ => format!("{ROWS}{}", framing.header().len()),
    }
}

/// Returns whether a sink with `framing` can merge several segments of this layout.
pub(super) fn can_merge(segment_layout: &str, framing: &Framing) -> bool {
    header_bytes(segment_layout).is_some() || segment_layout == layout(framing)
}

fn header_bytes(layout: &str) -> Option<u64> {
    layout.strip_prefix(ROWS)?.parse().ok()
}

/// Writes the rows of `inputs` to an empty file. A single input is copied, and may therefore have any layout.
///
/// # Errors
/// `NOT_FOUND` if an input is at none of its locations.
pub(super) fn merge(
    inputs: &[MergeInput],
    layout: &str,
    framing: &Framing,
    bounds: &Bounds,
    out: &mut OpenFile,
) -> Result<()> {
    let storage = out.directory.storage.clone();
    let unwritten = |error: io::Error| io_error("could not write the merged file", &error);
    let header_bytes = header_bytes(layout);
    let decoded_schema = match framing {
        Framing::RowGroups(files) if header_bytes.is_none() && inputs.len() > 1 => Some(files.schema()),
        _ => None,
    };
    if decoded_schema.is_some() {
        out.begin(framing).map_err(unwritten)?;
    }
    for chunk in inputs.chunks(OPENED_TOGETHER) {
        for file in concurrently(chunk, |input| open(&storage, bounds, input)) {
            let mut file = file?;
            let location = file.location().clone();
            let Some(schema) = decoded_schema else {
                let start = if out.bytes == 0 { 0 } else { header_bytes.unwrap_or(0) };
                let copied = file.seek(SeekFrom::Start(start)).and_then(|_| io::copy(&mut file, out));
                copied.map_err(|error| io_error(format!("could not copy {location}"), &error))?;
                continue;
            };
            let in_file = |error| in_file(&location, error);
            let filter = RowGroupFilter::default();
            let reader = Reader::open_filtered(&file, Arc::clone(schema), &filter, Rounding::Allowed, 0, BATCH_ROWS);
            let mut reader = reader.map_err(in_file)?;
            while let Some(rows) = reader.next().map_err(in_file)? {
                out.add(framing, &Records { batches: vec![rows], ..Records::default() }).map_err(unwritten)?;
            }
        }
    }
    out.end(framing).map_err(unwritten)
}

fn open(storage: &Storage, bounds: &Bounds, input: &MergeInput) -> Result<FileReader> {
    let mut missing = Error::internal("a file to merge has no location");
    for location in input {
        bounds.check_location(location)?;
        match storage.open(location) {
            Err(error) if error.code == Code::NotFound => missing = error,
            opened => return opened,
        }
    }
    Err(missing)
}
