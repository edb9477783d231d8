//! Detects partial row images. A retraction that differs from the row that was added gives wrong results without any error.
//!
//! A partial image either omits fields, or pads them: with PostgreSQL's default replica identity, the old row of a delete has its
//! key, NULL in nullable columns, and zero in the others. A complete row can look exactly like that. Such a *sparse* old row is
//! accepted if this reader has added the same row, which proves that the retraction is right. Other padding is found by comparing the
//! old row with [`AddedRows`]. A row that is suspicious but cannot be compared raises a warning.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use weir_types::Result;
use weir_types::graph::ConnectorSpec;
use weir_types::options::parse_boolean;

use super::added_rows::{AddedRows, Comparison};
use super::default_padding::DefaultPadding;
use super::{ChangeEvent, Content, Image, ImageField, Operation, Producer, option_key, warnings};
use crate::format::rows::Rows;
use crate::format::{DecodeError, setting};

/// The maximum number of distinct sparse rows that a reader tracks. They take about 2 MB.
const SPARSE_ROWS_MAX: usize = 100_000;

const OLD_ROW_LACKS_VALUE: &str = "the old row has no value for this column";
const NEW_ROW_LACKS_VALUE: &str = "the new row has no value for this column";

/// Checks the row images of one table. It learns from the events since the reader started; nothing is stored in snapshots.
pub(super) struct CompletenessCheck {
    is_enabled: bool,
    producer: Producer,
    hint_with_upsert: String,
    hint: String,
    /// The declared key, including the columns that the query does not read.
    keys: Vec<String>,
    /// The indexes of the columns that the query reads, by name.
    columns: HashMap<String, usize>,
    /// The indexes of the non-key columns that the query reads.
    value_columns: Vec<usize>,
    /// For each column, whether added rows have included or omitted it.
    history: Vec<ColumnHistory>,
    /// For each column, whether the current image includes it.
    is_present: Vec<bool>,
    /// Whether any added row included every column.
    has_seen_all_columns: bool,
    /// Whether any event had an old row that the default replica identity cannot produce.
    has_seen_full_identity: bool,
    /// How often each sparse row has been added and not yet retracted, by fingerprint.
    sparse_rows: HashMap<u64, u32>,
    added: AddedRows,
    default_padding: DefaultPadding,
    hasher: RandomState,
}

#[derive(Clone, Copy, Default)]
struct ColumnHistory {
    was_present: bool,
    was_omitted: bool,
    /// Whether a new row was malformed because it had no value for this `NOT NULL` column.
    was_violated: bool,
}

/// A row image whose values have been appended to the columns, but not yet finalised with `Rows::end`.
pub(super) struct DecodedImage<'a, E> {
    pub(super) operation: Operation,
    pub(super) event: &'a E,
    /// False if the image may lack a field for some column.
    pub(super) has_all_columns: bool,
}

/// An image in which only the key has values other than NULL and zero.
struct SparseRow {
    fingerprint: u64,
    /// Whether the image has non-key fields.
    is_padded: bool,
    has_zeros: bool,
}

impl CompletenessCheck {
    /// Creates the check for a table. `keys` are its key columns, and `columns` are the columns that the query reads.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for an invalid option.
    pub(super) fn new(spec: &ConnectorSpec, keys: &[&str], columns: &[&str]) -> Result<Self> {
        let producer = Producer::of(spec);
        let option = option_key(spec, "assume-complete-rows");
        // A table that omits NULL fields when writing also expects them to be omitted when reading.
        let omits_nulls = setting(spec, "encode.ignore-null-fields").and_then(parse_boolean).unwrap_or(false);
        let is_enabled = !spec.boolean(&option, omits_nulls)?;
        let remedy = format!("{} to get complete rows.", producer.complete_rows_setting());
        let exemption = format!("If the rows are already complete, set '{option}' = 'true'.");
        let hint = format!("{remedy} {exemption}");
        let hint_with_upsert = match producer {
            // These formats derive old rows from new rows, so an upsert table would receive partial rows as well.
            Producer::Canal | Producer::Maxwell => hint.clone(),
            Producer::Debezium | Producer::GoldenGate => format!(
                "{remedy} Or, if the new rows are complete, declare a PRIMARY KEY and set 'changelog.mode' = 'upsert', which \
                 needs only the key of the old row. {exemption}"
            ),
        };
        let value_columns: Vec<usize> = (0..columns.len()).filter(|column| !keys.contains(&columns[*column])).collect();
        let keys: Vec<String> = keys.iter().map(|key| (*key).to_owned()).collect();
        Ok(Self {
            is_enabled,
            producer,
            hint_with_upsert,
            hint,
            added: AddedRows::new(keys.clone(), value_columns.clone()),
            default_padding: DefaultPadding::default(),
            keys,
            columns: columns.iter().map(|column| (*column).to_owned()).zip(0..).collect(),
            value_columns,
            history: vec![ColumnHistory::default(); columns.len()],
            is_present: vec![false; columns.len()],
            has_seen_all_columns: false,
            has_seen_full_identity: false,
            sparse_rows: HashMap::new(),
            hasher: RandomState::new(),
        })
    }

    /// Builds the error for a partial row. The record is well formed, so it is never skipped.
    pub(super) fn partial_row(&self, image: Image, reason: &str) -> DecodeError {
        let hint = if image == Image::Before { &self.hint_with_upsert } else { &self.hint };
        DecodeError::of(reason).of_table().with_hint(hint)
    }

    fn lacks_value(&self, image: Image, column: &str) -> DecodeError {
        let reason = if image == Image::Before { OLD_ROW_LACKS_VALUE } else { NEW_ROW_LACKS_VALUE };
        self.partial_row(image, reason).within(column)
    }

    /// Records which columns the new row has.
    ///
    /// # Errors
    /// If the row comes from an update that contains only the changed columns.
    pub(super) fn check_new_row(
        &mut self,
        new: &DecodedImage<'_, impl ChangeEvent>,
        rows: &mut Rows,
    ) -> Result<(), DecodeError> {
        let event = new.event;
        if new.has_all_columns || !self.is_enabled {
            self.has_seen_all_columns = true;
            return Ok(());
        }
        if new.operation == Operation::Update && self.producer != Producer::Debezium {
            // The old row also has the columns that the update sets to NULL, which a producer may omit from the new row.
            self.find_columns(event, &[Image::Before, Image::After]);
            self.check_omitted_columns(Image::After)?;
            if (0..self.history.len()).any(|column| !self.is_present[column] && self.may_exist(column)) {
                rows.warn_once(warnings::NEW_ROW_MAY_BE_PARTIAL);
            }
        }
        self.find_columns(event, &[Image::After]);
        self.warn_of_first_omissions(new, rows);
        for (history, is_present) in self.history.iter_mut().zip(&self.is_present) {
            history.was_present |= *is_present;
            history.was_omitted |= !*is_present;
        }
        Ok(())
    }

    /// Warns about columns that this new row is the first to omit. Uses the result of the last [`Self::find_columns`]
    /// call.
    fn warn_of_first_omissions(&self, new: &DecodedImage<'_, impl ChangeEvent>, rows: &mut Rows) {
        for (column, history) in self.history.iter().enumerate() {
            if self.is_present[column] || history.was_omitted {
                continue;
            }
            let name = rows.columns.all[column].name().to_lowercase();
            let is_debezium_update = new.operation == Operation::Update && self.producer == Producer::Debezium;
            if !new.event.all_fields(Image::After, |field| field.name.to_lowercase() != name) {
                rows.warn_once(warnings::NAME_IN_OTHER_CASE);
            } else if is_debezium_update && (history.was_present || self.has_seen_all_columns) {
                rows.warn_once(warnings::COLUMN_DROPPED);
            }
        }
    }

    /// Records the new row, which is decoded but not yet finalised.
    pub(super) fn remember_new_row(&mut self, event: &impl ChangeEvent, rows: &mut Rows) {
        if !self.is_enabled {
            return;
        }
        if self.added.add(event, rows) {
            rows.warn_once(warnings::REPEATED_INSERT);
        }
        if self.sparse_rows.len() < SPARSE_ROWS_MAX
            && self.may_be_sparse(rows)
            && let Some(row) = self.as_sparse(event, Image::After)
        {
            let count = self.sparse_rows.entry(row.fingerprint).or_default();
            *count = count.saturating_add(1);
        }
    }

    /// Checks the old row, which is decoded but not yet finalised.
    ///
    /// # Errors
    /// Fails if the row is or may be partial.
    pub(super) fn check_old_row(
        &mut self,
        old: &DecodedImage<'_, impl ChangeEvent>,
        rows: &mut Rows,
    ) -> Result<(), DecodeError> {
        let &DecodedImage { operation, event, has_all_columns } = old;
        if !self.is_enabled {
            return Ok(());
        }
        let comparison = self.added.retract(event, rows);
        let sparse = if self.may_be_sparse(rows) { self.as_sparse(event, Image::Before) } else { None };
        if self.default_padding.is_possible() {
            self.learn_about_padding(old, comparison);
        }
        if sparse.as_ref().is_some_and(|row| self.forget(row)) || comparison == Comparison::Equal {
            self.has_seen_full_identity |= sparse.is_none();
            return Ok(());
        }
        if sparse.as_ref().is_some_and(|row| self.is_key_only(row, old)) {
            return Err(self.key_only());
        }
        if !has_all_columns {
            self.find_columns(event, &[Image::Before]);
            self.check_omitted_columns(Image::Before)?;
            if operation == Operation::Update {
                self.check_against_new_row(event)?;
            }
        }
        if operation == Operation::Delete {
            self.check_deleted_key(event, rows)?;
        }
        self.check_comparison(comparison, operation, sparse.is_some(), event, rows)
    }

    /// Looks for evidence that old rows are not padded with column defaults.
    fn learn_about_padding(&mut self, old: &DecodedImage<'_, impl ChangeEvent>, comparison: Comparison) {
        // With the default replica identity, an update that keeps its key has no old row at all.
        let has_full_identity = old.operation == Operation::Update && !self.changes_key(old.event);
        // Without a key, the comparison covers all fields.
        if has_full_identity || (self.keys.is_empty() && comparison == Comparison::Equal) {
            self.default_padding = DefaultPadding::RuledOut;
        } else if !self.keys.is_empty() {
            self.default_padding.observe(self.fingerprint_of(old.event, Image::Before, |field| !self.is_key(field)));
        }
    }

    /// Accepts, rejects or warns about an old row that is not known to equal an added row.
    fn check_comparison(
        &mut self,
        comparison: Comparison,
        operation: Operation,
        is_sparse: bool,
        event: &impl ChangeEvent,
        rows: &mut Rows,
    ) -> Result<(), DecodeError> {
        let is_delete = operation == Operation::Delete;
        if let Comparison::LacksValue(column) = comparison {
            let name = rows.columns.all[column].name();
            // An update that fills the column can also be a repeated event, as in Debezium's at-least-once delivery.
            if is_delete || is_sparse || event.content_of(Image::After, name) != Some(Content::Other) {
                return Err(self.lacks_value(Image::Before, name));
            }
        }
        let may_be_padded = is_sparse || (is_delete && !self.has_seen_full_identity);
        let has_suspicious_null = may_be_padded && self.added.has_unprecedented_null(rows);
        if comparison == Comparison::Repeated {
            rows.warn_once(warnings::REPEATED_RETRACTION);
        } else if comparison != Comparison::Unknown {
            rows.warn_once(warnings::OLD_ROW_DIFFERS);
        } else if has_suspicious_null && (is_sparse || !self.added.is_empty()) {
            rows.warn_once(warnings::OLD_ROW_MAY_BE_PARTIAL);
        } else {
            self.has_seen_full_identity |= !is_sparse && !has_suspicious_null;
            if self.keys.is_empty() && self.have_columns_changed(rows) {
                rows.warn_once(warnings::COLUMNS_CHANGED);
            } else if self.default_padding.is_possible() && !self.value_columns.is_empty() && event.is_from_postgresql()
            {
                rows.warn_once(warnings::OLD_ROW_MAY_HAVE_DEFAULTS);
            }
        }
        Ok(())
    }

    /// Returns whether an added row omitted a column that another added row or the current old row includes.
    fn have_columns_changed(&self, rows: &Rows) -> bool {
        self.history.iter().zip(&rows.columns.all).any(|(history, column)| {
            history.was_omitted && (history.was_present || self.has_seen_all_columns || !column.is_null(rows.len()))
        })
    }

    /// Checks an update that lists no previous values, so that its old row equals its new row.
    ///
    /// # Errors
    /// Fails unless the row is known to be unchanged, because MySQL's minimal row image also has no previous values.
    pub(super) fn check_unchanged_row(&mut self, event: &impl ChangeEvent, rows: &Rows) -> Result<(), DecodeError> {
        if self.is_enabled && self.added.retract(event, rows) != Comparison::Equal {
            return Err(self.partial_row(Image::Before, "the event does not contain the old row"));
        }
        Ok(())
    }

    /// Checks that the key of a deleted row is not padding, as it is with `REPLICA IDENTITY USING INDEX` on other columns.
    ///
    /// # Errors
    /// If the key and all columns that the query reads are blank, although another field has a value.
    pub(super) fn check_deleted_key(&self, event: &impl ChangeEvent, rows: &mut Rows) -> Result<(), DecodeError> {
        if !self.is_enabled || self.keys.is_empty() {
            return Ok(());
        }
        let mut has_key = false;
        let mut has_value = false;
        let mut has_blank = false;
        let is_key_blank = event.all_fields(Image::Before, |field| {
            let is_key = self.is_key(&field);
            let is_blank = field.content != Content::Other;
            has_key |= is_key;
            has_value |= !is_key && !is_blank;
            has_blank |= !is_key && is_blank;
            !is_key || is_blank
        });
        if !(is_key_blank && has_key && has_value && has_blank && event.is_from_postgresql()) {
            return Ok(());
        }
        if self.may_be_sparse(rows) {
            return Err(DecodeError::of("the old row has no value in its key").of_table().with_hint(&self.hint));
        }
        rows.warn_once(warnings::KEY_MAY_BE_PADDING);
        Ok(())
    }

    /// Replaces a decode error with the partial-row error if a partial image caused it. A partial row can violate
    /// `NOT NULL`, but must not be skipped as malformed.
    pub(super) fn explain_decode_error(
        &mut self,
        flaw: DecodeError,
        operation: Operation,
        image: Image,
        event: &impl ChangeEvent,
    ) -> DecodeError {
        if !self.is_enabled || !event.all_fields(image, |_| true) {
            return flaw;
        }
        if image == Image::Before
            && let Some(row) = self.as_sparse(event, image)
        {
            self.find_columns(event, &[image]);
            let has_all_columns = !self.is_present.contains(&false);
            if self.is_key_only(&row, &DecodedImage { operation, event, has_all_columns }) {
                return self.key_only();
            }
        }
        let name = flaw.0.column.as_str();
        let content = event.content_of(image, name);
        let (Some(&column), None | Some(Content::Null)) = (self.columns.get(name), content) else { return flaw };
        let is_partial = match image {
            // If such rows were skipped when they were added, their retractions are skipped as well.
            Image::Before => !self.history[column].was_violated,
            Image::After => operation == Operation::Update && content.is_none(),
        };
        if is_partial {
            return self.lacks_value(image, name);
        }
        self.history[column].was_violated = true;
        flaw
    }

    fn key_only(&self) -> DecodeError {
        self.partial_row(Image::Before, "the old row has values only in its key")
    }

    /// Returns 1 if no key is declared, because any single field may then be the key, and 0 otherwise.
    fn undeclared_keys(&self) -> usize {
        usize::from(self.keys.is_empty())
    }

    /// Runs a cheap pre-check on the decoded columns. Returns `false` if the image is not sparse or the query reads
    /// none of its blank fields.
    #[inline]
    fn may_be_sparse(&self, rows: &Rows) -> bool {
        let mut filled = 0;
        for &column in &self.value_columns {
            filled += usize::from(!rows.columns.all[column].is_blank(rows.len()));
            if filled > self.undeclared_keys() {
                return false;
            }
        }
        filled < self.value_columns.len()
    }

    fn as_sparse(&self, event: &impl ChangeEvent, image: Image) -> Option<SparseRow> {
        let mut row = SparseRow { fingerprint: 0, is_padded: false, has_zeros: false };
        let mut fields = 0;
        let mut filled = 0;
        let is_sparse = event.all_fields(image, |field| {
            if !self.is_key(&field) {
                fields += 1;
                filled += usize::from(field.content == Content::Other);
                row.has_zeros |= field.content == Content::Zero;
            }
            row.fingerprint = row.fingerprint.wrapping_add(self.fingerprint(&field));
            filled <= self.undeclared_keys()
        });
        row.is_padded = fields > self.undeclared_keys();
        is_sparse.then_some(row)
    }

    fn is_key(&self, field: &ImageField<'_>) -> bool {
        self.keys.iter().any(|key| key == field.name)
    }

    /// Hashes one field. A row's fingerprint is the sum of these hashes, so it depends neither on field order nor on
    /// omitted NULLs.
    fn fingerprint(&self, field: &ImageField<'_>) -> u64 {
        if field.content == Content::Null { 0 } else { self.hasher.hash_one((field.name, field.encoded)) }
    }

    /// Removes one remembered copy of the row. Returns false if there is none.
    fn forget(&mut self, row: &SparseRow) -> bool {
        let Some(count) = self.sparse_rows.get_mut(&row.fingerprint) else { return false };
        *count -= 1;
        if *count == 0 {
            self.sparse_rows.remove(&row.fingerprint);
        }
        true
    }

    /// Returns whether a sparse old row that this reader never added must be treated as a key-only image.
    fn is_key_only(&self, row: &SparseRow, old: &DecodedImage<'_, impl ChangeEvent>) -> bool {
        let &DecodedImage { operation, event, has_all_columns } = old;
        if !row.is_padded {
            return !has_all_columns;
        }
        // With the default replica identity, an update that keeps its key has no old row at all.
        if !event.is_from_postgresql() || (operation == Operation::Update && !self.changes_key(event)) {
            return false;
        }
        // Complete rows often have zeros, or a single value that is not their key, so earlier events decide these cases.
        let is_common = row.has_zeros || self.keys.is_empty();
        !(is_common && self.has_seen_full_identity)
    }

    /// Returns whether an update changes the key. Compares the encoded fields, because the query may not read the key
    /// columns.
    fn changes_key(&self, event: &impl ChangeEvent) -> bool {
        let key = |image| self.fingerprint_of(event, image, |field| self.is_key(field));
        key(Image::Before) != key(Image::After)
    }

    /// Returns the fingerprint of the selected fields of an image.
    fn fingerprint_of(
        &self,
        event: &impl ChangeEvent,
        image: Image,
        is_selected: impl Fn(&ImageField<'_>) -> bool,
    ) -> u64 {
        let mut sum = 0_u64;
        event.all_fields(image, |field| {
            if is_selected(&field) {
                sum = sum.wrapping_add(self.fingerprint(&field));
            }
            true
        });
        sum
    }

    /// Sets `is_present` for the columns that occur in any of `images`.
    fn find_columns(&mut self, event: &impl ChangeEvent, images: &[Image]) {
        self.is_present.fill(false);
        for &image in images {
            event.all_fields(image, |field| {
                if let Some(&column) = self.columns.get(field.name) {
                    self.is_present[column] = true;
                }
                true
            });
        }
    }

    /// Returns whether the database may have this column. Only a column that all new rows omitted is known not to
    /// exist.
    fn may_exist(&self, column: usize) -> bool {
        let history = self.history[column];
        history.was_present || self.has_seen_all_columns || !history.was_omitted
    }

    /// Rejects the image last scanned by [`Self::find_columns`] if it omits a column that may have a value.
    fn check_omitted_columns(&self, image: Image) -> Result<(), DecodeError> {
        let is_partial = |column: usize| match self.producer {
            // GoldenGate omits unchanged columns by default.
            Producer::GoldenGate => self.may_exist(column),
            // Other producers omit a field if it is NULL or was added later; new rows then omit it as well.
            _ => (self.history[column].was_present || self.has_seen_all_columns) && !self.history[column].was_omitted,
        };
        let omitted = self.columns.iter().filter(|(_, column)| !self.is_present[**column] && is_partial(**column));
        match omitted.min_by_key(|(_, column)| **column) {
            Some((name, _)) => Err(self.lacks_value(image, name)),
            None => Ok(()),
        }
    }

    /// Rejects an old row that omits a column of the new row, even if the update is the first event that this reader sees.
    fn check_against_new_row(&self, event: &impl ChangeEvent) -> Result<(), DecodeError> {
        let mut result = Ok(());
        event.all_fields(Image::After, |field| {
            let is_missing = |column: &usize| !self.is_present[*column] && !self.history[*column].was_omitted;
            if self.columns.get(field.name).is_some_and(is_missing) {
                result = Err(self.lacks_value(Image::Before, field.name));
            }
            result.is_ok()
        });
        result
    }
}
