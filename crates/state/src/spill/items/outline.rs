//! The summaries that a key's entry has of the tables that are spilled by item.
//!
//! ```text
//! outlines  total bytes, repeated: table number, since, rows, bytes, spare rows, number of bounds, bounds
//! bound     0, or 1, length, bytes
//! ```

use weir_types::{Error, Result};

use crate::spill::run::Stamp;
use crate::tables::varint::{Reader, put};

/// The memory that an operator needs to find and order a row, in addition to its values.
const ROW_OVERHEAD_BYTES: u64 = 96;

/// The limits of a key's eager rows, in an encoding that the operator defines.
pub type Bounds = Vec<Option<Vec<u8>>>;

/// The summary of the rows that one key has in an item store.
#[derive(Clone, Debug)]
pub struct Outline {
    /// The stamp before which the records of the key are obsolete.
    pub(in crate::spill) since: Stamp,
    /// The number and the size of the rows. They include expired rows that a merge has dropped, and the size includes
    /// index entries.
    pub(in crate::spill) rows: usize,
    pub(in crate::spill) bytes: u64,
    pub(in crate::spill) spare_rows: usize,
    /// See [`super::EagerRows::bounds`].
    pub bounds: Bounds,
}

impl Outline {
    /// Returns the number of rows that the key had when it was last evicted.
    pub fn rows(&self) -> usize {
        self.rows
    }

    /// Estimates the memory that all rows would take in an operator, if each of them has `columns` columns.
    pub(in crate::spill) fn memory_bytes(&self, columns: usize) -> u64 {
        self.bytes + self.rows as u64 * (ROW_OVERHEAD_BYTES + (columns * size_of::<i64>()) as u64)
    }

    /// Encodes the outlines of one key, each with the number of its table.
    pub(in crate::spill) fn write_all(outlines: &[(usize, Self)], into: &mut Vec<u8>) {
        if outlines.is_empty() {
            return;
        }
        put(into, outlines.iter().map(|(_, outline)| outline.bytes).sum());
        for (table, outline) in outlines {
            let Self { since, rows, bytes, spare_rows, bounds } = outline;
            for number in [*table as u64, since.0, *rows as u64, *bytes, *spare_rows as u64, bounds.len() as u64] {
                put(into, number);
            }
            for bound in bounds {
                put(into, bound.is_some().into());
                if let Some(bound) = bound {
                    put(into, bound.len() as u64);
                    into.extend_from_slice(bound);
                }
            }
        }
    }

    fn read(bytes: &mut Reader<'_>) -> Option<(usize, Self)> {
        let table = bytes.number()? as usize;
        let since = Stamp(bytes.number()?);
        let rows = bytes.number()? as usize;
        let size = bytes.number()?;
        let spare_rows = bytes.number()? as usize;
        let count = bytes.number()?;
        let bound = |_| if bytes.number()? == 0 { Some(None) } else { Some(Some(bytes.counted()?.to_vec())) };
        let bounds = (0..count).map(bound).collect::<Option<_>>()?;
        Some((table, Self { since, rows, bytes: size, spare_rows, bounds }))
    }
}

/// Returns the total size of the rows that encoded outlines describe.
pub(in crate::spill) fn outlined_bytes(encoded: &[u8]) -> u64 {
    Reader(encoded).number().unwrap_or(0)
}

/// Decodes the outlines of one key, each with the number of its table.
pub(in crate::spill) fn read_outlines(encoded: &[u8]) -> Result<Vec<(usize, Outline)>> {
    let mut bytes = Reader(encoded);
    let mut outlines = Vec::new();
    bytes.number();
    while !bytes.0.is_empty() {
        outlines
            .push(Outline::read(&mut bytes).ok_or_else(|| Error::internal("a spilled key has a malformed outline"))?);
    }
    Ok(outlines)
}
