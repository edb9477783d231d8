//! Parquet files of rows, of deleted positions and of deleted keys.

mod pruning;
mod reader;
mod writer;

pub(crate) use self::pruning::{ValueRange, are_disjoint};
pub(crate) use self::reader::FileRows;
pub(crate) use self::writer::FileBuilder;
use crate::metadata::{Field, Type};

const ROW_ID: i32 = 2_147_483_540;
const LAST_UPDATE: i32 = 2_147_483_539;

/// Returns the columns with which a rewritten file of format version 3 keeps the identities of its rows.
pub(crate) fn lineage_fields() -> [Field; 2] {
    [(ROW_ID, "_row_id"), (LAST_UPDATE, "_last_updated_sequence_number")]
        .map(|(id, name)| Field::new(id, name, false, Type::Long))
}
