//! Packed rows as of a barrier, and the code that reads columns from them.

use std::sync::Arc;

use arrow::datatypes::DataType;
use weir_types::Result;

use super::{FrozenBytes, Layout, PackedRow, RowFields};
use crate::snapshot::gather::{Find, Gathered};
use crate::snapshot::sort::Placed;
use crate::tables::changes::Bits;
use crate::tables::expiry::{FrozenExpiry, written_field};
use crate::tables::frozen::{FrozenTable, Gather, HashedRow, RowRef, Show, TableChanges, key_column, word_column};
use crate::tables::keys::FrozenKeys;
use crate::tables::pages::{FrozenPages, PAGE_SLOTS};
use crate::tables::values::Form;

/// Packed rows as of a snapshot.
#[derive(Clone, Debug)]
pub struct FrozenPacked {
    pub(super) layout: Arc<Layout>,
    pub(super) rows: FrozenBytes,
}

impl FrozenPacked {
    /// Returns the row in `slot`, which must be occupied.
    #[inline]
    pub fn get(&self, slot: u32) -> PackedRow<'_> {
        PackedRow { layout: &self.layout, bytes: self.rows.get(slot) }
    }
}

/// Creates a frozen table column that reads `column` from packed rows. `rows` must use the same slots as the table.
///
/// # Errors
/// `UNSUPPORTED` if state cannot hold the type.
pub fn packed_column(data_type: &DataType, rows: &FrozenPacked, column: usize) -> Result<Gather> {
    let form = Form::of(data_type)?;
    Ok(Gather::new(data_type.clone(), PackedColumn { form, rows: rows.clone(), column }))
}

/// One column of packed rows.
struct PackedColumn {
    form: Form,
    rows: FrozenPacked,
    column: usize,
}

impl Find for PackedColumn {
    fn find<'t>(&'t self, placed: Placed<'_>, into: &mut Gathered<'t>) {
        let row = |row: RowRef| self.rows.get(row.slot);
        if self.column == 0 {
            PackedRow::prefetch(placed.rows.iter().copied().map(row));
        }
        match self.form {
            Form::Word => into.put_words(placed, |of| row(of).word(self.column)),
            Form::Float => {
                into.put_words(placed, |of| row(of).float(self.column).map(|float| float.to_bits() as i64));
            }
            Form::Wide => into.put_wides(placed, |of| row(of).wide(self.column)),
            Form::Bytes => into.put_bytes(placed, |of| row(of).bytes(self.column)),
        }
    }

    fn is_packed(&self) -> bool {
        true
    }
}

/// The rows of a [`super::RowTable`] as of a snapshot.
#[derive(Clone, Debug)]
pub struct FrozenRows {
    pub(super) packed: FrozenPacked,
    pub(super) owners: FrozenPages<u32>,
    /// The rows' sequence numbers, or `None` if each row's number is its slot plus `first_number`.
    pub(super) numbers: Option<FrozenPages<i64>>,
    pub(super) first_number: i64,
    /// Slots without a row.
    pub(super) vacant: Arc<Bits>,
    pub(super) len: usize,
    /// The slots of new or changed rows, or `None` if all rows count as changed.
    pub(super) changed: Option<Arc<Bits>>,
    /// The keys and sequence numbers of removed rows.
    pub(super) removed: Arc<Vec<FrozenKeys>>,
    /// The time of each row's last write, if the table has a TTL.
    pub(super) written: Option<FrozenExpiry>,
}

impl FrozenRows {
    /// Converts the rows to a frozen table. `keys` are the keys that own the rows.
    ///
    /// # Errors
    /// `UNSUPPORTED` if state cannot hold a type.
    pub fn into_table(self, name: &str, keys: FrozenKeys, fields: &RowFields) -> Result<FrozenTable> {
        let rows = Arc::new(self);
        let keys = Arc::new(vec![keys]);
        let hash = |keys: &Arc<Vec<FrozenKeys>>, rows: &Arc<Self>| {
            let keys = Arc::clone(keys);
            let rows = Arc::clone(rows);
            move |slot: u32| keys[0].hash(*rows.owners.get(slot))
        };
        let all = Arc::clone(&rows);
        let hash_all = hash(&keys, &rows);
        let mut table = FrozenTable::of_rows(name, move |show| {
            show_slots(all.vacant.absent(all.owners.len()), &hash_all, show);
        });
        if let Some(changed) = rows.changed.clone() {
            let vacant = Arc::clone(&rows.vacant);
            let hash = hash(&keys, &rows);
            let listing = move |show: Show<'_>| show_slots(changed.without(&vacant), &hash, show);
            let gone = removed_table(name, &rows.removed, fields)?;
            let live = rows.len as u64;
            let rows = Box::new(listing);
            table.changes = Some(TableChanges { live, rows, gone: Some(Box::new(gone)) });
        }
        for (column, field) in fields.keys.iter().enumerate() {
            let owners = rows.owners.clone();
            let locate = move |row: RowRef| RowRef { segment: 0, slot: *owners.get(row.slot) };
            table = table.with_column(field.clone(), key_column(field.data_type(), Arc::clone(&keys), column, locate)?);
        }
        if let Some(field) = &fields.number {
            let numbers = rows.numbers.clone();
            let first_number = rows.first_number;
            let number = word_column(DataType::Int64, move |row| {
                Some(
                    numbers
                        .as_ref()
                        .map_or(first_number.saturating_add(row.slot.into()), |numbers| *numbers.get(row.slot)),
                )
            });
            table = table.with_column(field.clone(), number);
        }
        for (column, field) in fields.values.iter().enumerate() {
            table = table.with_column(field.clone(), packed_column(field.data_type(), &rows.packed, column)?);
        }
        Ok(match rows.written.clone() {
            Some(written) => {
                let field = written_field();
                let word = word_column(field.data_type().clone(), move |row| Some(written.written_ms(row.slot)));
                table.with_column(field, word)
            }
            None => table,
        })
    }
}

fn removed_table(name: &str, removed: &Arc<Vec<FrozenKeys>>, fields: &RowFields) -> Result<FrozenTable> {
    let mut table = FrozenTable::of_keys(name, removed);
    for (column, field) in fields.keys.iter().chain(&fields.number).enumerate() {
        let gather = key_column(field.data_type(), Arc::clone(removed), column, |row| row)?;
        table = table.with_column(field.clone(), gather);
    }
    Ok(table)
}

fn show_slots(slots: impl Iterator<Item = u32>, hash: &impl Fn(u32) -> u64, show: Show<'_>) {
    let mut shown = Vec::with_capacity(PAGE_SLOTS);
    for slot in slots {
        shown.push(HashedRow { hash: hash(slot), row: RowRef { segment: 0, slot } });
        if shown.len() == PAGE_SLOTS {
            show(&shown);
            shown.clear();
        }
    }
    if !shown.is_empty() {
        show(&shown);
    }
}
