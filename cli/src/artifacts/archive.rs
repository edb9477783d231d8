//! Packs a directory of Python modules into an uncompressed ZIP archive.
//!
//! Invariant: the archive depends only on the names and contents of the files, so unchanged code keeps its hash.

use std::path::Path;

use weir_types::{Error, Result};

/// The version of the format that readers need: 2.0.
const VERSION: u16 = 20;
const UTF8_NAMES_FLAG: u16 = 1 << 11;
/// The earliest date that the format can represent, 1980-01-01.
const DATE: u16 = (1 << 5) | 1;

/// Returns an archive of the files below `directory`, except hidden files, bytecode caches and links to directories.
pub(super) fn pack(directory: &Path) -> Result<Vec<u8>> {
    let mut names = Vec::new();
    list(directory, "", &mut names)
        .map_err(|error| Error::io(format!("could not list {}", directory.display()), &error))?;
    names.sort_unstable();
    let count = u16::try_from(names.len())
        .map_err(|_| Error::invalid(format!("{} has more than {} files", directory.display(), u16::MAX)))?;
    let mut archive = Vec::new();
    let mut index = Vec::new();
    for name in names {
        let contents = super::read_file(&directory.join(&name), archive.len())?;
        let header = file_header(&name, &contents);
        index.extend(b"PK\x01\x02");
        index.extend(VERSION.to_le_bytes());
        index.extend(&header);
        // No comment, disk number or attributes.
        index.extend([0_u8; 10]);
        index.extend((archive.len() as u32).to_le_bytes());
        index.extend(name.bytes());
        archive.extend(b"PK\x03\x04");
        archive.extend(header);
        archive.extend(name.bytes());
        archive.extend(contents);
    }
    let index_offset = archive.len() as u32;
    archive.extend(&index);
    archive.extend(b"PK\x05\x06");
    archive.extend([0, 0, count, count].map(u16::to_le_bytes).concat());
    archive.extend([index.len() as u32, index_offset].map(u32::to_le_bytes).concat());
    archive.extend(0_u16.to_le_bytes());
    Ok(archive)
}

/// Returns the fields that a file's local header and its entry in the central directory have in common.
fn file_header(name: &str, contents: &[u8]) -> Vec<u8> {
    let mut checksum = flate2::Crc::new();
    checksum.update(contents);
    let size = contents.len() as u32;
    let mut header = [VERSION, UTF8_NAMES_FLAG, 0, 0, DATE].map(u16::to_le_bytes).concat();
    header.extend([checksum.sum(), size, size].map(u32::to_le_bytes).concat());
    header.extend([name.len() as u16, 0].map(u16::to_le_bytes).concat());
    header
}

fn list(directory: &Path, prefix: &str, names: &mut Vec<String>) -> std::io::Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') || name == "__pycache__" {
            continue;
        }
        if entry.file_type()?.is_dir() {
            list(&entry.path(), &format!("{prefix}{name}/"), names)?;
        } else if entry.path().is_file() {
            names.push(format!("{prefix}{name}"));
        }
    }
    Ok(())
}
