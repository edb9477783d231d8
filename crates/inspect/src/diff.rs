//! Computes the differences between two snapshots.
//!
//! Tables are merged by key hash, and rows are matched by key and map key. Rows are compared by 128-bit and 64-bit
//! hashes of their contents. The comparison needs memory for one block of each file, plus 48 bytes for each row of the
//! largest key.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use arrow::datatypes::DataType;
use arrow::row::{RowConverter, Rows, SortField};
use serde::Serialize;
use weir_state::columns::{self, Role};
use weir_types::ids::OperatorUid;
use weir_types::snapshot::SplitPosition;
use weir_types::{Error, Result};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::Snapshot;
use crate::groups::HashGroups;
use crate::table::{Columns, Table};

/// The differences between two snapshots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Diff {
    /// The id of the first snapshot.
    pub from: String,
    /// The id of the second snapshot.
    pub to: String,
    /// All tables in either snapshot, sorted by operator and name.
    pub tables: Vec<TableDiff>,
    /// All operators in either snapshot.
    pub operators: Vec<OperatorDiff>,
    /// All source splits in either snapshot.
    pub sources: Vec<SplitDiff>,
}

/// The changes to one state table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct TableDiff {
    /// The operator's uid.
    pub operator: OperatorUid,
    /// The table's name.
    pub table: String,
    /// The number of rows that are only in the second snapshot.
    pub added: u64,
    /// The number of rows that are only in the first snapshot.
    pub removed: u64,
    /// The number of rows with the same key but different values.
    pub changed: u64,
    /// The number of identical rows.
    pub unchanged: u64,
    /// The total file size in the first snapshot, or zero if the table is absent.
    pub bytes_from: u64,
    /// The total file size in the second snapshot, or zero if the table is absent.
    pub bytes_to: u64,
    /// Why rows could not be compared as usual.
    pub note: Option<String>,
}

/// An operator's event-time progress between the two snapshots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct OperatorDiff {
    /// The operator's uid.
    pub operator: OperatorUid,
    /// The operator's display name, or `None` in a snapshot of an earlier release.
    pub name: Option<String>,
    /// The watermark in the first snapshot, in milliseconds, or `None` if the operator is absent.
    pub watermark_from_ms: Option<i64>,
    /// The watermark in the second snapshot, in milliseconds, or `None` if the operator is absent.
    pub watermark_to_ms: Option<i64>,
}

/// A source split's progress between the two snapshots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SplitDiff {
    /// The source's uid.
    pub operator: OperatorUid,
    /// The split.
    pub split: String,
    /// The position in the first snapshot, or `None` if the split is absent.
    pub from: Option<SplitPosition>,
    /// The position in the second snapshot, or `None` if the split is absent.
    pub to: Option<SplitPosition>,
}

impl SplitDiff {
    /// Returns the number of records read between the snapshots, which is negative if the second is earlier.
    pub fn records(&self) -> Option<i128> {
        let from = self.from.as_ref()?;
        let to = self.to.as_ref()?;
        Some(i128::from(to.offset) - i128::from(from.offset))
    }
}

/// Compares two snapshots.
///
/// # Errors
/// Fails if a state file cannot be read, for example with `CORRUPT`.
pub fn diff(from: &Snapshot, to: &Snapshot) -> Result<Diff> {
    let key = |table: &Arc<Table>| (table.operator().clone(), table.name().to_owned());
    let tables = |snapshot: &Snapshot| -> BTreeMap<_, _> {
        snapshot.tables().iter().map(|table| (key(table), Arc::clone(table))).collect()
    };
    let old = tables(from);
    let new = tables(to);
    let keys: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    let compared = keys.into_iter().map(|key| {
        let counted = match (old.get(key), new.get(key)) {
            (Some(old), Some(new)) => compare(old, new)?,
            (Some(old), None) => TableDiff { removed: count(old)?, bytes_from: old.bytes(), ..TableDiff::default() },
            (None, Some(new)) => TableDiff { added: count(new)?, bytes_to: new.bytes(), ..TableDiff::default() },
            (None, None) => TableDiff::default(),
        };
        Ok(TableDiff { operator: key.0.clone(), table: key.1.clone(), ..counted })
    });
    Ok(Diff {
        from: from.manifest().snapshot.to_string(),
        to: to.manifest().snapshot.to_string(),
        tables: compared.collect::<Result<_>>()?,
        operators: operators(from, to),
        sources: sources(from, to),
    })
}

fn operators(from: &Snapshot, to: &Snapshot) -> Vec<OperatorDiff> {
    let watermarks = |snapshot: &Snapshot| {
        let mut least: BTreeMap<OperatorUid, i64> = BTreeMap::new();
        for part in &snapshot.manifest().operators {
            let known = least.entry(part.uid.clone()).or_insert(part.watermark_ms);
            *known = part.watermark_ms.min(*known);
        }
        least
    };
    let old = watermarks(from);
    let new = watermarks(to);
    let uids: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    let shown = |uid: &OperatorUid| OperatorDiff {
        operator: uid.clone(),
        name: [to, from].into_iter().find_map(|snapshot| snapshot.manifest().operator_names.get(uid)).cloned(),
        watermark_from_ms: old.get(uid).copied(),
        watermark_to_ms: new.get(uid).copied(),
    };
    uids.into_iter().map(shown).collect()
}

fn sources(from: &Snapshot, to: &Snapshot) -> Vec<SplitDiff> {
    let splits = |snapshot: &Snapshot| -> BTreeMap<_, _> {
        let mut reported = BTreeMap::<&OperatorUid, Vec<_>>::new();
        for part in &snapshot.manifest().operators {
            reported.entry(&part.uid).or_default().extend(&part.splits);
        }
        let mut positions = BTreeMap::new();
        for (uid, splits) in reported {
            let splits = weir_types::listing::combine(splits).into_iter();
            positions.extend(splits.map(|split| ((uid.clone(), split.split.clone()), split)));
        }
        positions
    };
    let old = splits(from);
    let new = splits(to);
    let keys: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    let shown = |key: &(OperatorUid, String)| SplitDiff {
        operator: key.0.clone(),
        split: key.1.clone(),
        from: old.get(key).cloned(),
        to: new.get(key).cloned(),
    };
    keys.into_iter().map(shown).collect()
}

fn count(table: &Arc<Table>) -> Result<u64> {
    table.scan(&[0])?.try_fold(0, |rows, batch| Ok(rows + batch?.num_rows() as u64))
}

/// The indexes, ids and types of a table's key columns and value columns.
#[derive(Default)]
struct Kinds {
    keys: Vec<usize>,
    key_forms: Vec<(String, DataType)>,
    values: Vec<usize>,
    value_forms: Vec<(String, DataType)>,
}

impl Kinds {
    /// Classifies the columns. If the file does not record column roles, the whole row is the key.
    fn of(columns: &Columns) -> Self {
        let mut kinds = Self::default();
        for (index, role) in columns.roles().skip(1) {
            let field = columns.schema().field(index);
            let form = (columns::id(field).to_owned(), field.data_type().clone());
            if role == Some(Role::Value) {
                kinds.values.push(index);
                kinds.value_forms.push(form);
            } else {
                kinds.keys.push(index);
                kinds.key_forms.push(form);
            }
        }
        kinds
    }
}

fn compare(old: &Arc<Table>, new: &Arc<Table>) -> Result<TableDiff> {
    let old_kinds = Kinds::of(&old.columns()?);
    let new_kinds = Kinds::of(&new.columns()?);
    let mut diff = TableDiff { bytes_from: old.bytes(), bytes_to: new.bytes(), ..TableDiff::default() };
    if old_kinds.key_forms != new_kinds.key_forms {
        diff.note = Some("the key columns differ".to_owned());
        (diff.removed, diff.added) = (count(old)?, count(new)?);
        return Ok(diff);
    }
    let comparable = old_kinds.value_forms == new_kinds.value_forms;
    if !comparable {
        diff.note = Some("the value columns differ".to_owned());
    }
    let mut old = fingerprints(old, &old_kinds)?;
    let mut new = fingerprints(new, &new_kinds)?;
    let mut rows: HashMap<u128, (u64, u64)> = HashMap::new();
    while let Some(hash) = [old.peek(), new.peek()].into_iter().flatten().min() {
        old.take(hash, |prints, range| {
            for (key, value) in &prints[range] {
                rows.entry(*key).or_insert((*value, 0)).1 += 1;
            }
            Ok(())
        })?;
        new.take(hash, |prints, range| {
            for (key, value) in &prints[range] {
                match rows.get_mut(key) {
                    Some((known, left)) if *left > 0 => {
                        *left -= 1;
                        let same = comparable && known == value;
                        *(if same { &mut diff.unchanged } else { &mut diff.changed }) += 1;
                    }
                    _ => diff.added += 1,
                }
            }
            Ok(())
        })?;
        diff.removed += rows.drain().map(|(_, (_, left))| left).sum::<u64>();
    }
    Ok(diff)
}

/// Hashes of each row's key and of its values.
type Prints = Vec<(u128, u64)>;

fn fingerprints(
    table: &Arc<Table>,
    kinds: &Kinds,
) -> Result<HashGroups<Prints, impl Fn(&RecordBatch) -> Result<Prints> + use<>>> {
    // The key hash comes first.
    let projection: Vec<usize> = [0].iter().chain(&kinds.keys).chain(&kinds.values).copied().collect();
    let keys = 1..1 + kinds.keys.len();
    let values = keys.end..projection.len();
    let converter = |forms: &[(String, DataType)]| {
        RowConverter::new(forms.iter().map(|(_, data_type)| SortField::new(data_type.clone())).collect())
    };
    let key_rows = converter(&kinds.key_forms);
    let value_rows = converter(&kinds.value_forms);
    let key_rows = key_rows.map_err(incomparable)?;
    let value_rows = value_rows.map_err(incomparable)?;
    HashGroups::new(table.scan(&projection)?, move |batch| {
        let keys = encode(&key_rows, batch, keys.clone())?;
        let values = encode(&value_rows, batch, values.clone())?;
        let print = |row| {
            let key = keys.as_ref().map_or(0, |keys| xxh3_128(keys.row(row).as_ref()));
            (key, values.as_ref().map_or(0, |values| xxh3_64(values.row(row).as_ref())))
        };
        Ok((0..batch.num_rows()).map(print).collect())
    })
}

/// Row-encodes a range of columns. Returns `None` if the range is empty, in which case all rows are equal.
fn encode(converter: &RowConverter, batch: &RecordBatch, columns: Range<usize>) -> Result<Option<Rows>> {
    if columns.is_empty() {
        return Ok(None);
    }
    let columns: &[ArrayRef] = &batch.columns()[columns];
    let mut rows = converter.empty_rows(batch.num_rows(), 0);
    converter.append(&mut rows, columns).map_err(incomparable)?;
    Ok(Some(rows))
}

fn incomparable(error: arrow::error::ArrowError) -> Error {
    Error::internal("rows of state could not be compared").with_detail(error.to_string())
}
