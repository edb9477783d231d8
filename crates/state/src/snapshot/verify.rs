//! Verifies every byte of a snapshot against its manifest, and lists all damage in one report.

use std::collections::BTreeSet;

use arrow::array::AsArray;
use arrow::datatypes::{DataType, UInt64Type};
use serde::{Deserialize, Serialize};
use weir_types::ids::OperatorUid;
use weir_types::key_range::KeyRange;
use weir_types::snapshot::{StateBlock, StateFile};
use weir_types::{Code, Error, Result};

use crate::format::file::{corrupt, read_block};
use crate::format::manifest::{MANIFEST, Manifest, read_manifest};
use crate::format::reader::FileReader;
use crate::snapshot::store::{SnapshotStore, describe_file, open_file};

/// The maximum number of findings that a report lists. Further ones are only counted.
const LISTED_MAX: usize = 1_000;

/// A problem that was found in one file of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Damage {
    /// The file's name in the manifest.
    pub file: String,
    /// The problem: `NOT_FOUND`, `CORRUPT`, `UNSUPPORTED` or `IO`.
    pub error: Error,
}

/// The outcome of reading every byte of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The manifest that the files were checked against.
    pub manifest: Manifest,
    /// The number of intact files.
    pub files_whole: u64,
    /// The number of intact blocks.
    pub blocks_whole: u64,
    /// The number of rows in the intact blocks.
    pub rows: u64,
    /// Bytes that were read.
    pub bytes_read: u64,
    /// The first 1,000 findings, in manifest order.
    pub damage: Vec<Damage>,
    /// The number of findings that are not in `damage`.
    pub damage_unlisted: u64,
    /// The files in the directory that the manifest does not list. They are harmless.
    pub foreign: Vec<String>,
}

impl Report {
    fn new(manifest: Manifest, foreign: Vec<String>) -> Self {
        Self {
            manifest,
            files_whole: 0,
            blocks_whole: 0,
            rows: 0,
            bytes_read: 0,
            damage: Vec::new(),
            damage_unlisted: 0,
            foreign,
        }
    }

    /// Returns the first finding, or `None` if the snapshot is intact.
    pub fn first_damage(&self) -> Option<&Error> {
        self.damage.first().map(|damage| &damage.error)
    }

    /// Returns the total number of findings.
    pub fn findings(&self) -> u64 {
        self.damage.len() as u64 + self.damage_unlisted
    }

    /// Records a finding. An outage of the storage is not a finding, and is returned to end the verification.
    fn add(&mut self, file: &StateFile, error: Error) -> Result<()> {
        if error.code == Code::Unavailable {
            return Err(error);
        }
        if self.damage.len() < LISTED_MAX {
            self.damage.push(Damage { file: file.path.clone(), error });
        } else {
            self.damage_unlisted += 1;
        }
        Ok(())
    }
}

/// Verifies every byte of a snapshot. Calls `progress` after each block with the number of bytes read so far.
///
/// # Errors
/// The errors of [`read_manifest`]. Damaged files are not errors, but are listed in the report.
pub fn verify(store: &dyn SnapshotStore, progress: &mut dyn FnMut(u64)) -> Result<Report> {
    verify_against(store, read_manifest(store)?, progress)
}

/// Verifies a snapshot against a manifest that has already been read.
///
/// # Errors
/// `IO` if the directory cannot be listed, `UNAVAILABLE` if a bucket fails. Damaged files are listed in the report.
pub fn verify_against(store: &dyn SnapshotStore, manifest: Manifest, progress: &mut dyn FnMut(u64)) -> Result<Report> {
    let foreign = foreign(store, &manifest)?;
    let mut report = Report::new(manifest, foreign);
    let files: Vec<StateFile> = report.manifest.files().cloned().collect();
    for file in &files {
        let before = report.findings();
        verify_file(store, file, &mut report, progress)?;
        report.files_whole += u64::from(report.findings() == before);
    }
    Ok(report)
}

/// Verifies the files of one operator until one is damaged, and returns its error. Returns `None` if all are intact.
pub fn first_damage(store: &dyn SnapshotStore, manifest: Manifest, operator: &OperatorUid) -> Option<Error> {
    let files = manifest.operators.iter().filter(|of| of.uid == *operator).flat_map(|of| of.files.clone());
    let files: Vec<StateFile> = files.collect();
    let mut report = Report::new(manifest, Vec::new());
    for file in &files {
        if let Err(outage) = verify_file(store, file, &mut report, &mut |_bytes| {}) {
            return Some(outage);
        }
        if !report.damage.is_empty() {
            return Some(report.damage.swap_remove(0).error);
        }
    }
    None
}

fn foreign(store: &dyn SnapshotStore, manifest: &Manifest) -> Result<Vec<String>> {
    let known: BTreeSet<&str> = manifest.files().map(StateFile::object_path).collect();
    Ok(store.list()?.into_iter().filter(|name| name != MANIFEST && !known.contains(name.as_str())).collect())
}

fn verify_file(
    store: &dyn SnapshotStore,
    file: &StateFile,
    report: &mut Report,
    progress: &mut dyn FnMut(u64),
) -> Result<()> {
    let reader = match FileReader::open(store, file) {
        Ok(reader) => reader,
        Err(error) => {
            // The header, the footer or the length is wrong. Still check the blocks that can be read.
            report.add(file, error)?;
            return verify_blocks_alone(store, file, report, progress);
        }
    };
    let rows = file.blocks.iter().fold(0_u64, |rows, block| rows.saturating_add(block.rows));
    if rows != file.rows {
        let detail = format!("the manifest says {} rows, its blocks have {rows}", file.rows);
        report.add(file, corrupt(reader.name(), 0).with_detail(detail))?;
    }
    for (index, block) in file.blocks.iter().enumerate() {
        reader.prefetch(index + 1, KeyRange::FULL);
        match reader.read(index).and_then(|batch| check_hashes(batch.column(0), reader.name(), block)) {
            Ok(()) => {
                report.blocks_whole += 1;
                report.rows += block.rows;
            }
            Err(error) => report.add(file, error)?,
        }
        report.bytes_read = report.bytes_read.saturating_add(block.bytes);
        progress(report.bytes_read);
    }
    // Header and footer were read to open the file.
    let blocks = file.blocks.iter().fold(0_u64, |bytes, block| bytes.saturating_add(block.bytes));
    report.bytes_read = report.bytes_read.saturating_add(file.bytes.saturating_sub(blocks));
    Ok(())
}

/// Verifies the block checksums of a file whose header, footer or length is invalid.
fn verify_blocks_alone(
    store: &dyn SnapshotStore,
    file: &StateFile,
    report: &mut Report,
    progress: &mut dyn FnMut(u64),
) -> Result<()> {
    let Ok(stored) = open_file(store, file) else { return Ok(()) };
    let name = describe_file(store, file);
    for block in &file.blocks {
        match read_block(stored.as_ref(), &name, block) {
            Ok(_) => report.blocks_whole += 1,
            Err(error) => report.add(file, error)?,
        }
        report.bytes_read = report.bytes_read.saturating_add(block.bytes);
        progress(report.bytes_read);
    }
    Ok(())
}

/// Checks that a block's hashes are sorted and within its range, which a restore relies on.
fn check_hashes(column: &arrow::array::ArrayRef, name: &str, block: &StateBlock) -> Result<()> {
    if *column.data_type() != DataType::UInt64 {
        return Err(Error::internal("a state file without key hashes was opened"));
    }
    let hashes = column.as_primitive::<UInt64Type>().values();
    let inside = hashes.iter().all(|&hash| block.hashes.contains(hash));
    if inside && hashes.is_sorted() {
        return Ok(());
    }
    let detail = if inside { "its rows are not sorted by key hash" } else { "its key hashes are outside its range" };
    Err(Error::new(Code::Corrupt, format!("state file {name} is damaged at offset {}", block.offset))
        .with_detail(detail))
}
