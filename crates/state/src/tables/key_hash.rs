//! The key hash, which assigns keys to subtasks. It is XXH3-64 with seed 0 over an encoding of the key, as
//! `docs/internals/state-format.md` specifies.
//!
//! Invariant: equal keys have equal hashes on every CPU and in every release, regardless of the layout of their arrays.
//! Exchanges, state files and key ranges all depend on this, and test vectors pin it.

use arrow::array::ArrayRef;
use weir_types::Result;
use xxhash_rust::xxh3::xxh3_64;

use crate::tables::values::{Data, Values};

/// The hash of a key without columns, which is the hash of the empty byte string.
pub const EMPTY_KEY_HASH: u64 = 0x2d06_8005_38d3_94c2;

/// The encoding of a null.
const NULL: u8 = 0;
/// The size up to which keys are encoded before they are hashed. Hashing a key immediately after writing its parts
/// would stall the CPU until those writes complete.
const ENCODED_BYTES: usize = 512;

/// Overwrites `hashes` with the hash of each row's key. `columns` are the key columns and must have equal lengths.
/// Without columns the row count is unknown, so `hashes` is left empty (use [`EMPTY_KEY_HASH`]).
///
/// # Errors
/// `UNSUPPORTED` if a column's type cannot be a key.
pub fn hash_keys(columns: &[ArrayRef], hashes: &mut Vec<u64>) -> Result<()> {
    let Some(first) = columns.first() else {
        hashes.clear();
        return Ok(());
    };
    if let [_] = columns {
        hash_column(&Values::for_key(first)?, first.len(), hashes);
        return Ok(());
    }
    let values = columns.iter().map(Values::for_key).collect::<Result<Vec<_>>>()?;
    hash_values(&values, first.len(), hashes);
    Ok(())
}

/// Like [`hash_keys`], for columns that are already in key form. Without columns, every row gets [`EMPTY_KEY_HASH`].
pub fn hash_values(columns: &[Values], rows: usize, hashes: &mut Vec<u64>) {
    match columns {
        [] => {
            hashes.clear();
            hashes.resize(rows, EMPTY_KEY_HASH);
        }
        [column] => hash_column(column, rows, hashes),
        [Values { data: Data::Words(first), nulls: None }, Values { data: Data::Words(second), nulls: None }] => {
            let both = first[..rows].iter().zip(&second[..rows]);
            hashes.clear();
            hashes.extend(
                both.map(|(first, second)| xxh3_64([first.to_le_bytes(), second.to_le_bytes()].as_flattened())),
            );
        }
        columns => {
            hashes.clear();
            hashes.reserve(rows);
            let mut encoded = Vec::with_capacity(2 * ENCODED_BYTES);
            let mut keys = Vec::new();
            for row in 0..rows {
                let start = encoded.len();
                for (i, column) in columns.iter().enumerate() {
                    encode(column, row, i + 1 == columns.len(), &mut encoded);
                }
                keys.push(start..encoded.len());
                if encoded.len() >= ENCODED_BYTES || row + 1 == rows {
                    hashes.extend(keys.drain(..).map(|key| xxh3_64(&encoded[key])));
                    encoded.clear();
                }
            }
        }
    }
}

/// Hashes a single column in place, without copying its values.
fn hash_column(column: &Values, rows: usize, hashes: &mut Vec<u64>) {
    hashes.clear();
    match &column.data {
        Data::Words(words) => hashes.extend(words[..rows].iter().map(|word| xxh3_64(&word.to_le_bytes()))),
        Data::Floats(floats) => {
            hashes.extend(
                floats[..rows].iter().map(|&float| xxh3_64(&crate::tables::values::float_key(float).to_le_bytes())),
            );
        }
        Data::Wides(wides) => hashes.extend(wides[..rows].iter().map(|wide| xxh3_64(&wide.to_le_bytes()))),
        Data::Bytes(bytes) => hashes.extend((0..rows).map(|row| xxh3_64(bytes.value(row)))),
    }
    if let Some(nulls) = &column.nulls {
        let null = xxh3_64(&[NULL]);
        for (row, hash) in hashes.iter_mut().enumerate() {
            if nulls.is_null(row) {
                *hash = null;
            }
        }
    }
}

fn encode(column: &Values, row: usize, last: bool, out: &mut Vec<u8>) {
    if column.is_null(row) {
        out.push(NULL);
        return;
    }
    match &column.data {
        Data::Words(words) => out.extend_from_slice(&words[row].to_le_bytes()),
        Data::Floats(floats) => out.extend_from_slice(&crate::tables::values::float_key(floats[row]).to_le_bytes()),
        Data::Wides(wides) => out.extend_from_slice(&wides[row].to_le_bytes()),
        Data::Bytes(bytes) => {
            let value = bytes.value(row);
            out.extend_from_slice(value);
            if !last {
                out.extend_from_slice(&(value.len() as u64).to_le_bytes());
            }
        }
    }
}
