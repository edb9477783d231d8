//! Converts change events to changelog rows.
//!
//! By default, an update retracts the old row and adds the new one, so the old row must be complete. For an upsert
//! table, a downstream operator keeps the latest row of each key, so only the old row's key is needed.

use arrow_schema::Schema;
use weir_connector_kinds::kafka::KEY_PREFIX;
use weir_dataflow::element::RowOp;
use weir_types::Result;
use weir_types::connector::settings::SOURCE_KEY;
use weir_types::connector::{DELETED_COLUMN, KEY_FIELDS};
use weir_types::graph::ConnectorSpec;

use super::completeness::{CompletenessCheck, DecodedImage};
use super::values::Placeholder;
use super::{ChangeEvent, Image, Operation, is_envelope_column, option_key, warnings};
use crate::format::DecodeError;
use crate::format::rows::Rows;

/// Turns the events of one table into changelog rows.
pub(in crate::format) struct Interpreter {
    /// The indexes of the key columns that the query reads.
    key_columns: Vec<usize>,
    /// In an upsert table, the index of the envelope column that marks deletes.
    delete_marker: Option<usize>,
    completeness: CompletenessCheck,
    placeholder: Option<Placeholder>,
    truncate_option: String,
    ignores_truncate: bool,
}

impl Interpreter {
    /// Creates an interpreter for a scan with this schema.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for an invalid option.
    pub(in crate::format) fn new(spec: &ConnectorSpec, schema: &Schema) -> Result<Self> {
        let (envelope, columns): (Vec<_>, Vec<_>) = schema.fields().iter().partition(|field| is_envelope_column(field));
        let columns: Vec<&str> = columns.iter().map(|field| field.name().as_str()).collect();
        let keys =
            spec.text_setting(&SOURCE_KEY).or(spec.text(KEY_FIELDS)).unwrap_or_default().split(';').map(str::trim);
        let keys: Vec<&str> = keys.filter(|name| !name.is_empty()).collect();
        // A column that comes from a Kafka key has a prefix, which its field in the row images lacks.
        let prefix = spec.text(KEY_PREFIX).unwrap_or_default();
        let key_fields: Vec<&str> = keys.iter().map(|key| key.strip_prefix(prefix).unwrap_or(key)).collect();
        let truncate_option = option_key(spec, "ignore-truncate");
        Ok(Self {
            key_columns: (0..columns.len()).filter(|column| keys.contains(&columns[*column])).collect(),
            delete_marker: envelope.iter().position(|field| field.name() == DELETED_COLUMN),
            completeness: CompletenessCheck::new(spec, &key_fields, &columns)?,
            placeholder: Placeholder::of(spec)?,
            ignores_truncate: spec.boolean(&truncate_option, false)?,
            truncate_option,
        })
    }

    /// Returns whether the table is in upsert mode.
    pub(super) fn is_upsert(&self) -> bool {
        self.delete_marker.is_some()
    }

    /// Appends the rows of an event.
    ///
    /// # Errors
    /// If the event is malformed. Also if it is well formed but cannot be applied correctly; such an event is never skipped.
    pub(in crate::format) fn apply(
        &mut self,
        operation: Operation,
        event: &mut impl ChangeEvent,
        rows: &mut Rows,
    ) -> Result<(), DecodeError> {
        if matches!(operation, Operation::Insert | Operation::Update) && !event.has(Image::After) {
            return Err(DecodeError::of("the event does not contain the new row"));
        }
        match (operation, self.delete_marker) {
            (Operation::Insert, _) => rows.try_row(|rows| self.add(operation, event, rows)).map(drop),
            (Operation::Update, None) => {
                let has_old_row = rows.try_row(|rows| self.retract(operation, event, rows))?;
                match (has_old_row, rows.try_row(|rows| self.add(operation, event, rows))?) {
                    (true, false) => rows.set_last_op(RowOp::Delete),
                    (false, true) => rows.set_last_op(RowOp::Insert),
                    (true, true) | (false, false) => {}
                }
                Ok(())
            }
            (Operation::Update, Some(marker)) => {
                if event.has(Image::Before) && self.changes_key(event, rows)? {
                    self.delete_key(operation, marker, event, rows)?;
                }
                self.add(operation, event, rows)
            }
            (Operation::Delete, None) => rows.try_row(|rows| self.retract(operation, event, rows)).map(drop),
            (Operation::Delete, Some(marker)) => self.delete_key(operation, marker, event, rows),
            (Operation::Truncate, _) => self.truncate(rows),
            (Operation::Notice, _) => Ok(()),
        }
    }

    /// Appends the rows of an update that lists no previous values. Both images of the event are its new row.
    ///
    /// # Errors
    /// As [`Self::apply`].
    pub(super) fn apply_unchanged(&mut self, event: &mut impl ChangeEvent, rows: &mut Rows) -> Result<(), DecodeError> {
        if !self.is_upsert() {
            self.decode(Operation::Update, Image::Before, event, rows)?;
            self.completeness.check_unchanged_row(event, rows)?;
            rows.end(RowOp::UpdateBefore)?;
        }
        self.add(Operation::Update, event, rows)
    }

    #[inline]
    fn decode(
        &mut self,
        operation: Operation,
        image: Image,
        event: &mut impl ChangeEvent,
        rows: &mut Rows,
    ) -> Result<bool, DecodeError> {
        event.decode(image, rows).map_err(|flaw| self.completeness.explain_decode_error(flaw, operation, image, event))
    }

    /// Appends the new row of an insert or an update.
    fn add(&mut self, operation: Operation, event: &mut impl ChangeEvent, rows: &mut Rows) -> Result<(), DecodeError> {
        let has_all_columns = self.decode(operation, Image::After, event, rows)?;
        self.restore_unchanged_values(operation, event, rows)?;
        self.completeness.check_new_row(&DecodedImage { operation, event: &*event, has_all_columns }, rows)?;
        if let Some(marker) = self.delete_marker {
            rows.envelope.all[marker].push_nothing();
            return rows.end(RowOp::Insert);
        }
        self.completeness.remember_new_row(event, rows);
        rows.end(if operation == Operation::Update { RowOp::UpdateAfter } else { RowOp::Insert })
    }

    /// Appends the retraction of the old row of an update or a delete.
    fn retract(
        &mut self,
        operation: Operation,
        event: &mut impl ChangeEvent,
        rows: &mut Rows,
    ) -> Result<(), DecodeError> {
        if !event.has(Image::Before) {
            return Err(self.completeness.partial_row(Image::Before, "the event does not contain the old row"));
        }
        let has_all_columns = self.decode(operation, Image::Before, event, rows)?;
        if let Some(placeholder) = &self.placeholder
            && let Some(column) =
                rows.columns.all.iter().find(|column| placeholder.is_in_image(event, Image::Before, column, rows))
        {
            return Err(placeholder.unavailable(column));
        }
        self.completeness.check_old_row(&DecodedImage { operation, event: &*event, has_all_columns }, rows)?;
        rows.end(if operation == Operation::Update { RowOp::UpdateBefore } else { RowOp::Delete })
    }

    /// Appends the row that deletes a key from an upsert table.
    fn delete_key(
        &mut self,
        operation: Operation,
        marker: usize,
        event: &mut impl ChangeEvent,
        rows: &mut Rows,
    ) -> Result<(), DecodeError> {
        if !event.has(Image::Before) {
            return Err(DecodeError::of("the event does not contain the key of the deleted row").of_table().with_hint(
                "Make the database log the key of deleted rows. In PostgreSQL, the table needs a primary key or a replica identity.",
            ));
        }
        self.decode(operation, Image::Before, event, rows)?;
        self.completeness.check_deleted_key(event, rows)?;
        rows.envelope.all[marker].push_boolean(true);
        rows.end(RowOp::Insert)
    }

    /// Returns whether an update changes the row's key. The key columns serve as scratch space for the comparison.
    fn changes_key(&mut self, event: &mut impl ChangeEvent, rows: &mut Rows) -> Result<bool, DecodeError> {
        let row = rows.len();
        for &index in &self.key_columns {
            let is_in_old_row = event.decode_column(Image::Before, index, rows).map_err(|flaw| {
                self.completeness.explain_decode_error(flaw, Operation::Update, Image::Before, event)
            })?;
            let is_in_both = is_in_old_row && event.decode_column(Image::After, index, rows)?;
            let column = &mut rows.columns.all[index];
            let differs = is_in_both && !column.has_equal_values(row, row + 1);
            column.truncate(row);
            if differs {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Replaces each placeholder in the new row with the value in the old row, because the update left that value unchanged.
    fn restore_unchanged_values(
        &self,
        operation: Operation,
        event: &mut impl ChangeEvent,
        rows: &mut Rows,
    ) -> Result<(), DecodeError> {
        let Some(placeholder) = &self.placeholder else { return Ok(()) };
        let row = rows.len();
        for index in 0..rows.columns.all.len() {
            if operation == Operation::Update && placeholder.may_be_in(&rows.columns.all[index], row) {
                rows.warn_once(warnings::MAY_BE_PLACEHOLDER);
            }
            if !placeholder.is_in_image(event, Image::After, &rows.columns.all[index], rows) {
                continue;
            }
            rows.columns.all[index].truncate(row);
            let has_old_value = operation == Operation::Update
                && event.has(Image::Before)
                && event.decode_column(Image::Before, index, rows).unwrap_or(false);
            let column = &rows.columns.all[index];
            // Only long values are replaced by placeholders, so a NULL or empty old value comes from a partial row.
            if !has_old_value || column.is_blank(row) || placeholder.is_in_image(event, Image::Before, column, rows) {
                return Err(placeholder.unavailable(column));
            }
        }
        Ok(())
    }

    /// Rejects a TRUNCATE event, or warns if the table ignores them. The event does not list the removed rows, so they
    /// cannot be retracted.
    fn truncate(&self, rows: &mut Rows) -> Result<(), DecodeError> {
        if !self.ignores_truncate {
            let flaw =
                DecodeError::of("the table was emptied by TRUNCATE, and the event does not list the rows to retract");
            return Err(flaw.of_table().with_hint(format!(
                "Start the job without state from a position after this event, or set '{}' = 'true' to keep the removed rows in \
                 the results. DELETE, unlike TRUNCATE, produces an event for each row.",
                self.truncate_option
            )));
        }
        rows.warn_once("a TRUNCATE event was ignored, so the results still include the removed rows");
        Ok(())
    }
}
