//! Detects that the present definition of a table no longer describes its older binlog events.
//!
//! By default, the binlog has neither column names nor `ENUM` labels, so events are decoded with the present types, and
//! with the present order unless [an earlier one](super::column_orders) is known. The fingerprint records both as of the
//! job's creation. It is a list of numbers, which is stored in savepoints:
//!
//! 1. the number of distinct column orders among the tables;
//! 2. for each order, a hash of the column names up to the last captured column;
//! 3. for each captured column, a hash of its name in the upper half, and of its class and labels in the lower half.

use std::collections::BTreeSet;

use super::table::{CapturedColumn, TableSchema};

/// The number of columns that the state of a split has room for, besides a key.
const COLUMNS_MAX: usize = 128;

/// Returns the fingerprint of the tables of a source.
pub(super) fn of(tables: &[TableSchema]) -> Vec<u32> {
    let orders: BTreeSet<u32> =
        tables.iter().filter_map(|table| prefix_hashes("", table.leading_names()).last()).collect();
    let columns = tables.iter().flat_map(|table| &table.columns);
    let mut columns: BTreeSet<u32> = columns.filter_map(|column| column_hashes(column).last()).collect();
    if let Some(first_omitted) = columns.iter().nth(COLUMNS_MAX).copied() {
        columns.retain(|column| column >> 16 < first_omitted >> 16);
    }
    std::iter::once(orders.len() as u32).chain(orders).chain(columns).collect()
}

/// Returns whether the captured columns still have their positions.
pub fn has_same_order(fingerprint: &[u32], table: &TableSchema) -> bool {
    let (orders, _) = parts(fingerprint);
    prefix_hashes("", &table.column_names).any(|hash| orders.contains(&hash))
}

/// Returns a captured column whose class has changed. Labels may have been appended.
pub fn changed_column<'a>(fingerprint: &[u32], table: &'a TableSchema) -> Option<&'a CapturedColumn> {
    let (_, recorded) = parts(fingerprint);
    table.columns.iter().find(|column| {
        let name = name_hash(column);
        recorded.iter().any(|hash| hash >> 16 == name) && !column_hashes(column).any(|hash| recorded.contains(&hash))
    })
}

fn parts(fingerprint: &[u32]) -> (&[u32], &[u32]) {
    fingerprint.split_first().and_then(|(orders, rest)| rest.split_at_checked(*orders as usize)).unwrap_or_default()
}

fn name_hash(column: &CapturedColumn) -> u32 {
    hash(0, &column.description.name.to_lowercase()) >> 16
}

/// Returns the entry of a column with no labels, with its first label, and so on.
fn column_hashes(column: &CapturedColumn) -> impl Iterator<Item = u32> {
    let name = name_hash(column);
    prefix_hashes(&column.class.signature(), column.class.labels()).map(move |hash| (name << 16) | (hash >> 16))
}

fn prefix_hashes<'a>(head: &str, items: &'a [String]) -> impl Iterator<Item = u32> + use<'a> {
    let mut items = items.iter();
    std::iter::successors(Some(hash(0, head)), move |previous| Some(hash(*previous, items.next()?)))
}

/// Extends a hash with a string. The function is CRC-32, so it is the same in every release.
pub fn hash(previous: u32, text: &str) -> u32 {
    let mut checksum = flate2::Crc::new();
    checksum.update(&previous.to_be_bytes());
    checksum.update(text.as_bytes());
    checksum.sum()
}
