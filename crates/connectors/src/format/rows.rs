//! Decodes batches of records into rows. A record usually yields one row, but may yield none or several.

use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions};
use arrow::buffer::ScalarBuffer;
use arrow_schema::{ArrowError, Field, SchemaRef};
use async_trait::async_trait;
use metrics::counter;
use weir_connector_kinds::formats::row_filter::RowFilter;
use weir_dataflow::dead_letters::{self, DeadLetter};
use weir_dataflow::element::RowOp;
use weir_dataflow::warnings::SourceWarnings;
use weir_types::connector::DELETED_COLUMN;
use weir_types::dead_letters::ErrorMode;
use weir_types::graph::ConnectorSpec;
use weir_types::load::BadRows;
use weir_types::{Code, Error, Result};

use super::absent_columns::{Absence, AbsentColumns, RowPlace};
use super::columns::ValueEncoding;
use super::row_filter::{self, Verdict};
use super::{Column, Columns, DecodeError};

/// The maximum number of values in the rows of one record, so that an array of empty objects cannot exhaust memory.
const RECORD_VALUES_MAX: usize = 16 << 20;

/// Reads records of one format.
#[async_trait(?Send)]
pub(crate) trait Read: Send {
    /// Returns whether records are binary, in which case errors show them in hexadecimal.
    fn is_binary(&self) -> bool {
        false
    }

    /// Returns whether records name their schema in a registry, in which case [`SchemaHeaders`] matter.
    fn has_schema_ids(&self) -> bool {
        false
    }

    /// Fetches anything needed to decode these records, such as their schemas. This may take a long time.
    async fn prepare(&mut self, _records: &[&[u8]], _headers: SchemaHeaders<'_>) -> Result<()> {
        Ok(())
    }

    /// Sets where the format reports why [`Read::prepare`] has to wait.
    fn report_to(&self, _warnings: &SourceWarnings) {}

    /// Decodes a record and appends its rows.
    ///
    /// # Errors
    /// If the record is malformed. The caller then discards the values that were already appended.
    fn read(&mut self, record: &[u8], rows: &mut Rows) -> Result<(), DecodeError>;

    /// Like `read`, for a record whose schema id may be in a header.
    fn read_with_header(&mut self, _header: Option<&[u8]>, record: &[u8], rows: &mut Rows) -> Result<(), DecodeError> {
        self.read(record, rows)
    }

    /// Like `read`, for a record that is known to be valid UTF-8.
    fn read_text(&mut self, record: &str, rows: &mut Rows) -> Result<(), DecodeError> {
        self.read(record.as_bytes(), rows)
    }

    /// Sets the column of each field, for a format whose fields have no names. An empty list restores the default order.
    fn set_field_order(&mut self, _columns: Vec<usize>) {}
}

/// The header that has the schema id of each record. The list is empty if no record has one.
#[derive(Clone, Copy, Default)]
pub(crate) struct SchemaHeaders<'a>(pub(crate) &'a [Option<&'a [u8]>]);

impl<'a> SchemaHeaders<'a> {
    pub(super) fn of(self, record: usize) -> Option<&'a [u8]> {
        self.0.get(record).copied().flatten()
    }
}

/// The rows decoded so far for the current batch.
pub(crate) struct Rows {
    pub(super) columns: Columns,
    /// The columns that the envelope of a change event fills: metadata, and the delete marker of an upsert table.
    pub(super) envelope: Columns,
    /// The `RowOp` of each row.
    ops: Vec<u8>,
    /// The number of rows that precede the current record.
    begun: usize,
    /// The number of malformed rows skipped in the current record.
    lost: usize,
    /// Whether malformed records become dead letters.
    diverts: bool,
    /// The malformed parts of the current record that become dead letters, with their bytes, or `None` for those of
    /// the whole record.
    diverted: Vec<(DecodeError, Option<Vec<u8>>)>,
    pub(super) misfits: Misfits,
    /// Warnings about the current record. A format raises each of its warnings only once.
    pub(super) warnings: Vec<&'static str>,
    /// The messages that [`Rows::warn_once`] has received.
    raised: Vec<&'static str>,
    /// The number of columns that the table declares for the records, if it is known. The query may read fewer.
    declared_columns: usize,
}

impl Rows {
    /// Checks that the table has only one column for a record that is a single value.
    pub(super) fn check_single_column(&self) -> Result<(), DecodeError> {
        if self.declared_columns.max(self.columns.all.len()) <= 1 {
            return Ok(());
        }
        Err(DecodeError::of("the record is a single value, but there are several columns for it")
            .with_hint("Declare exactly one column for a key or value whose schema is not a record or an object."))
    }

    /// Raises a warning about the current record, unless an earlier record has raised it.
    #[cold]
    pub(super) fn warn_once(&mut self, message: &'static str) {
        if !self.raised.contains(&message) {
            self.raised.push(message);
            self.warnings.push(message);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.ops.len()
    }

    /// Completes a row whose values have been appended.
    ///
    /// # Errors
    /// If the current record has too many rows.
    #[inline]
    pub(super) fn end(&mut self, op: RowOp) -> Result<(), DecodeError> {
        self.ops.push(op as u8);
        if (self.len() - self.begun) * self.columns.all.len().max(1) > RECORD_VALUES_MAX {
            return Err(DecodeError::of("the record has too many rows"));
        }
        Ok(())
    }

    /// If parse errors are ignored, truncates the batch to `kept` rows and counts `rows` rows as skipped. Returns
    /// whether it has done so. A record that can become a dead letter is not skipped in parts.
    pub(super) fn lose(&mut self, kept: usize, rows: usize) -> bool {
        let skips = self.misfits.become_null && !self.diverts;
        if skips {
            self.truncate(kept);
            self.lost += rows;
        }
        skips
    }

    /// If malformed records become dead letters, truncates the batch to `kept` rows and diverts `bytes`, which are one
    /// of several records in a block. Returns whether it has done so.
    pub(super) fn divert(&mut self, kept: usize, flaw: &DecodeError, bytes: &[u8]) -> bool {
        if self.diverts {
            self.truncate(kept);
            self.diverted.push((flaw.clone(), Some(bytes.to_vec())));
        }
        self.diverts
    }

    /// Appends one row of a change event with `append`, and returns whether that has succeeded. If malformed records
    /// become dead letters, the event's other rows are kept: a retraction must be applied exactly if its row was.
    ///
    /// # Errors
    /// The error of `append`, unless the event becomes a dead letter.
    pub(super) fn try_row(
        &mut self,
        append: impl FnOnce(&mut Self) -> Result<(), DecodeError>,
    ) -> Result<bool, DecodeError> {
        let kept = self.len();
        match append(self) {
            Err(flaw) if self.diverts && !flaw.0.is_of_table => {
                self.truncate(kept);
                if self.diverted.is_empty() {
                    self.diverted.push((flaw, None));
                }
                Ok(false)
            }
            result => result.map(|()| true),
        }
    }

    /// Changes the kind of the last row.
    pub(super) fn set_last_op(&mut self, op: RowOp) {
        self.ops.last_mut().into_iter().for_each(|last| *last = op as u8);
    }

    /// Discards the rows of the current record, so that it can be decoded again.
    pub(super) fn start_over(&mut self) {
        self.truncate(self.begun);
        self.misfits.found = false;
    }

    fn truncate(&mut self, rows: usize) {
        self.columns.truncate(rows);
        self.envelope.truncate(rows);
        self.ops.truncate(rows);
    }
}

/// The handling of values that do not fit their columns.
pub(super) struct Misfits {
    become_null: bool,
    /// Whether the current record has such a value.
    found: bool,
    dialect: Option<Dialect>,
    /// Whether a column has received NULL in place of [`Dialect::placeholder`] in the current record.
    pub(super) found_placeholder: bool,
    /// A warning about a value of the current record that was accepted, but may have been misinterpreted.
    pub(super) warning: Option<&'static str>,
    /// Whether the current row's values fit the query's filter. A format that uses it resets it for each row.
    pub(super) verdict: Verdict,
}

/// Non-standard values that the producers of one format write. They are tried only after normal parsing has failed, so
/// they do not slow down other values.
pub(super) struct Dialect {
    /// Returns the standard spelling of a value for this column, if the value has another one.
    pub(super) respell: fn(&Column, &str) -> Option<String>,
    /// A string that can appear in a column of any type. It is read as NULL, and the format must replace or reject it.
    pub(super) placeholder: Option<String>,
}

impl Misfits {
    /// Handles a value that does not fit its column: tries the dialect, then appends NULL if parse errors are ignored.
    ///
    /// # Errors
    /// If the value can neither be parsed nor replaced with NULL.
    pub(super) fn handle(&mut self, column: &mut Column, value: &str) -> Result<(), DecodeError> {
        if let Some(dialect) = &self.dialect {
            if dialect.placeholder.as_deref() == Some(value) {
                self.found_placeholder = true;
                column.push_nothing();
                return Ok(());
            }
            if (dialect.respell)(column, value).is_some_and(|standard| column.push_text(&standard)) {
                return Ok(());
            }
        }
        if !self.become_null {
            return Err(column.misfit(value));
        }
        self.found = true;
        column.push_null()
    }
}

/// The result of decoding a batch of records.
pub(crate) struct Decoded {
    pub(crate) rows: RecordBatch,
    /// The change kind of each row, or `None` if all are inserts, as in [`weir_dataflow::element::Batch`].
    pub(crate) ops: Option<ScalarBuffer<u8>>,
    /// The index of the record that each row comes from, or `None` if every record yielded exactly one row.
    pub(crate) records: Option<Vec<u32>>,
    /// The number of malformed records that were skipped.
    pub(crate) skipped: usize,
    /// The number of records in which a value did not fit its column and was replaced with NULL.
    pub(crate) misfits: usize,
    /// Warnings that this decoder has not raised before.
    pub(crate) warnings: Vec<DecodeWarning>,
    pub(crate) bad_records: BadRecords,
}

/// The records of a batch that could not be read as they are.
#[derive(Default)]
pub(crate) struct BadRecords {
    /// The dead letters, each with the index of its record.
    pub(crate) letters: Vec<(u32, DeadLetter)>,
    /// The location and the error of the first record that was skipped.
    first_skipped: Option<String>,
    /// The location of the first record in which a value was replaced with NULL.
    first_misfit: Option<String>,
    /// The changes to the set of columns that no record has had.
    absent_columns: Vec<Absence>,
}

/// A warning about input that was read, but may have been meant differently.
pub(crate) struct DecodeWarning {
    /// Describes the input and names the option that decides its meaning.
    pub(crate) message: &'static str,
    /// The location of the first record with such input.
    pub(crate) location: String,
}

impl Decoded {
    /// Counts the skipped and amended records of a table and warns of them, and raises the warnings of its format.
    pub(crate) fn count_losses(&self, table: &str, warnings: &SourceWarnings) {
        for DecodeWarning { message, location } in &self.warnings {
            let warning = Error::new(Code::MalformedRecord, format!("table {table}: {message}"));
            warnings.raise(message, warning.with_detail(location.clone()));
        }
        let BadRecords { first_skipped, first_misfit, absent_columns, .. } = &self.bad_records;
        absent_columns.iter().for_each(|absence| absence.report(table, warnings));
        if self.skipped + self.misfits > 0 {
            warnings.add_bad_rows(BadRows {
                skipped: self.skipped as u64,
                nulled: self.misfits as u64,
                dead_letters: 0,
            });
        }
        let warn_of_loss = |loss: &str, example: Option<&String>, records: usize| {
            let warning = Error::new(Code::MalformedRecord, format!("table {table}: {loss}"));
            let hint = format!("{} Then remove 'ignore-parse-errors'.", dead_letters::suggestion());
            warnings.count(loss, records as u64, Error { detail: example.cloned(), ..warning }.with_hint(hint));
        };
        if self.misfits > 0 {
            warn_of_loss("values that do not fit their columns were read as NULL", first_misfit.as_ref(), self.misfits);
            counter!("weir_source_records_amended_total", "table" => table.to_owned()).increment(self.misfits as u64);
        }
        if self.skipped > 0 {
            warn_of_loss("malformed records were skipped", first_skipped.as_ref(), self.skipped);
            counter!("weir_source_records_skipped_total", "table" => table.to_owned()).increment(self.skipped as u64);
        }
    }
}

/// Counts and warnings for the records of the current batch.
#[derive(Default)]
struct Tally {
    records: u32,
    /// See [`Decoded::records`].
    origins: Option<Vec<u32>>,
    skipped: usize,
    misfits: usize,
    warnings: Vec<DecodeWarning>,
    bad_records: BadRecords,
}

impl Tally {
    /// Counts a record that yielded `rows` rows.
    #[inline]
    fn count(&mut self, rows: usize) {
        if rows != 1 || self.origins.is_some() {
            let origins = self.origins.get_or_insert_with(|| (0..self.records).collect());
            origins.extend(std::iter::repeat_n(self.records, rows));
        }
        self.records += 1;
    }
}

/// Decodes records into rows.
pub(crate) struct Decoder {
    schema: SchemaRef,
    /// Selects the fields of the schema that are in [`Rows::envelope`].
    is_envelope: fn(&Field) -> bool,
    format: Box<dyn Read>,
    rows: Rows,
    tally: Tally,
    /// The name of the option that skips malformed records, if the format has one. `ignores` is its value.
    ignore_option: Option<String>,
    ignores: bool,
    /// Set if the format matches columns by name and tolerates missing ones.
    absent_columns: Option<AbsentColumns>,
}

impl Decoder {
    /// Creates a decoder for rows with this schema.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the value of `ignore_option` is not a boolean.
    pub(crate) fn new(
        spec: &ConnectorSpec,
        ignore_option: Option<&str>,
        schema: SchemaRef,
        format: Box<dyn Read>,
    ) -> Result<Self> {
        Self::with_envelope(spec, ignore_option, schema, format, |_| false)
    }

    /// Sets the number of columns that the table declares for the records, including those that the query does not read.
    pub(crate) fn with_declared_columns(mut self, columns: usize) -> Self {
        self.rows.declared_columns = columns;
        self
    }

    /// See [`super::strict::enable`].
    pub(super) fn make_strict(&mut self, declared: &serde_json::Value) {
        super::strict::enable(&mut self.rows.columns, declared);
    }

    /// Like [`Decoder::new`], for a format that fills some columns from the envelope around its rows.
    ///
    /// # Errors
    /// As [`Decoder::new`].
    pub(super) fn with_envelope(
        spec: &ConnectorSpec,
        ignore_option: Option<&str>,
        schema: SchemaRef,
        format: Box<dyn Read>,
        is_envelope: fn(&Field) -> bool,
    ) -> Result<Self> {
        let ignores = ignore_option.map_or(Ok(false), |option| spec.boolean(option, false))?;
        let ignore_option = ignore_option.map(str::to_owned);
        let misfits = Misfits {
            become_null: ignores,
            found: false,
            dialect: None,
            found_placeholder: false,
            warning: None,
            verdict: Verdict::Open,
        };
        let (envelope, columns): (Vec<_>, Vec<_>) =
            schema.fields().iter().cloned().partition(|field| is_envelope(field));
        let mut columns = Columns::new(&columns.into());
        row_filter::enable(&mut columns, RowFilter::of(spec));
        let envelope = Columns::new(&envelope.into());
        let rows = Rows {
            columns,
            envelope,
            ops: Vec::new(),
            begun: 0,
            lost: 0,
            diverts: spec.error_mode() != ErrorMode::Fail,
            diverted: Vec::new(),
            misfits,
            warnings: Vec::new(),
            raised: Vec::new(),
            declared_columns: 0,
        };
        Ok(Self {
            schema,
            is_envelope,
            format,
            rows,
            tally: Tally::default(),
            ignore_option,
            ignores,
            absent_columns: None,
        })
    }

    /// Makes [`Decoder::decode`] warn about columns that no JSON object has.
    pub(super) fn watch_absent_columns(&mut self, place: RowPlace, is_watched: impl Fn(&Field) -> bool) {
        let columns = self.schema.fields().iter().map(AsRef::<Field>::as_ref);
        let columns = columns.filter(|field| field.name() != DELETED_COLUMN && is_watched(field));
        self.absent_columns = Some(AbsentColumns::new(columns, place));
    }

    /// Sets the value encoding that all columns expect.
    pub(super) fn expect(&mut self, written: ValueEncoding) {
        self.rows.columns.all.iter_mut().for_each(|column| column.expect(written));
    }

    /// See [`Read::set_field_order`].
    pub(crate) fn set_field_order(&mut self, columns: Vec<usize>) {
        self.format.set_field_order(columns);
    }

    /// Accepts the values of a dialect.
    pub(super) fn with_dialect(mut self, dialect: Dialect) -> Self {
        self.rows.misfits.dialect = Some(dialect);
        self
    }

    /// Fetches anything needed to decode these records, such as their schemas from a registry. Cancel-safe.
    ///
    /// # Errors
    /// If fetching fails permanently.
    pub(crate) async fn prepare(&mut self, records: &[&[u8]]) -> Result<()> {
        self.prepare_with(records, SchemaHeaders::default()).await
    }

    /// Like [`Decoder::prepare`], for records that have headers.
    pub(crate) async fn prepare_with(&mut self, records: &[&[u8]], headers: SchemaHeaders<'_>) -> Result<()> {
        self.format.prepare(records, headers).await
    }

    /// See [`Read::report_to`].
    pub(crate) fn report_to(&self, warnings: &SourceWarnings) {
        self.format.report_to(warnings);
    }

    /// See [`Read::has_schema_ids`].
    pub(crate) fn has_schema_ids(&self) -> bool {
        self.format.has_schema_ids()
    }

    /// Decodes a batch of records. `place` describes the location of the record with a given index.
    ///
    /// # Errors
    /// `MALFORMED_RECORD` with the location of the first malformed record, unless such records are skipped.
    pub(crate) fn decode(&mut self, records: &[&[u8]], place: impl Fn(usize) -> String) -> Result<Decoded> {
        self.decode_with(records, SchemaHeaders::default(), place)
    }

    /// Like [`Decoder::decode`], for records that have headers.
    pub(crate) fn decode_with(
        &mut self,
        records: &[&[u8]],
        headers: SchemaHeaders<'_>,
        place: impl Fn(usize) -> String,
    ) -> Result<Decoded> {
        if headers.0.is_empty() {
            self.append(records.iter().copied(), place)?;
        } else {
            self.append_by(records.iter().copied(), place, |format, index, record, rows| {
                format.read_with_header(headers.of(index), record, rows)
            })?;
        }
        let mut decoded = self.finish()?;
        if let Some(absent) = &mut self.absent_columns {
            decoded.bad_records.absent_columns = absent.observe(records, &decoded.rows);
        }
        Ok(decoded)
    }

    /// Decodes records into the current batch, which [`Decoder::finish`] returns.
    ///
    /// # Errors
    /// As [`Decoder::decode`]. The whole batch is then discarded.
    pub(crate) fn append<'r>(
        &mut self,
        records: impl Iterator<Item = &'r [u8]>,
        place: impl Fn(usize) -> String,
    ) -> Result<()> {
        self.append_by(records, place, |format, _, record, rows| format.read(record, rows))
    }

    /// Like [`Decoder::append`], for strings. This lets the caller validate UTF-8 in bulk, which is cheaper.
    ///
    /// # Errors
    /// As [`Decoder::append`].
    pub(crate) fn append_texts<'r>(
        &mut self,
        records: impl Iterator<Item = &'r str>,
        place: impl Fn(usize) -> String,
    ) -> Result<()> {
        self.append_by(records, place, |format, _, record, rows| format.read_text(record, rows))
    }

    fn append_by<R: AsRef<[u8]> + Copy>(
        &mut self,
        records: impl Iterator<Item = R>,
        place: impl Fn(usize) -> String,
        read: impl Fn(&mut dyn Read, usize, R, &mut Rows) -> Result<(), DecodeError>,
    ) -> Result<()> {
        for (index, record) in records.enumerate() {
            let before = self.rows.len();
            (self.rows.begun, self.rows.lost, self.rows.misfits.found) = (before, 0, false);
            self.rows.misfits.found_placeholder = false;
            match read(self.format.as_mut(), index, record, &mut self.rows) {
                Ok(()) if !self.rows.misfits.found && self.rows.lost == 0 && self.rows.diverted.is_empty() => {}
                Ok(()) => self.count_partly_read(record.as_ref(), &place(index)),
                Err(flaw) if self.rows.diverts && !flaw.0.is_of_table => {
                    self.rows.truncate(before);
                    self.rows.diverted.clear();
                    self.add_dead_letter(&flaw, record.as_ref(), &place(index));
                }
                Err(flaw) if self.ignores && !flaw.0.is_of_table => {
                    self.rows.truncate(before);
                    self.tally.skipped += 1;
                    if self.tally.bad_records.first_skipped.is_none() {
                        let error = self.malformed(&flaw, record.as_ref(), &place(index));
                        self.tally.bad_records.first_skipped = Some(dead_letters::describe(&error));
                    }
                }
                Err(flaw) => {
                    self.rows.truncate(0);
                    self.rows.diverted.clear();
                    self.tally = Tally::default();
                    return Err(self.malformed(&flaw, record.as_ref(), &place(index)));
                }
            }
            if let Some(message) = self.rows.misfits.warning.take() {
                self.rows.warn_once(message);
            }
            while let Some(message) = self.rows.warnings.pop() {
                self.tally.warnings.push(DecodeWarning { message, location: place(index) });
            }
            self.tally.count(self.rows.len() - before);
        }
        Ok(())
    }

    /// Counts the current record, of which a value or a part could not be read.
    #[cold]
    fn count_partly_read(&mut self, record: &[u8], place: &str) {
        if self.rows.misfits.found {
            self.tally.misfits += 1;
            self.tally.bad_records.first_misfit.get_or_insert_with(|| format!("in {place}"));
        }
        if self.rows.lost > 0 {
            self.tally.skipped += self.rows.lost;
            self.tally.bad_records.first_skipped.get_or_insert_with(|| format!("in {place}"));
        }
        for (flaw, bytes) in std::mem::take(&mut self.rows.diverted) {
            self.add_dead_letter(&flaw, bytes.as_deref().unwrap_or(record), place);
        }
    }

    #[cold]
    fn add_dead_letter(&mut self, flaw: &DecodeError, bytes: &[u8], place: &str) {
        let error =
            Error::new(Code::MalformedRecord, format!("{place} could not be decoded")).with_detail(flaw.to_string());
        self.tally
            .bad_records
            .letters
            .push((self.tally.records, DeadLetter::of_record(error, bytes, place.to_owned())));
    }

    /// Returns the rows of the appended records and starts a new batch.
    ///
    /// # Errors
    /// `INTERNAL` if the rows do not fit into one batch.
    pub(crate) fn finish(&mut self) -> Result<Decoded> {
        let options = RecordBatchOptions::new().with_row_count(Some(self.rows.len()));
        let columns = self.finish_columns();
        let rows = columns.and_then(|columns| {
            RecordBatch::try_new_with_options(std::sync::Arc::clone(&self.schema), columns, &options)
        });
        let ops = std::mem::take(&mut self.rows.ops);
        let Tally { origins, skipped, misfits, warnings, bad_records, .. } = std::mem::take(&mut self.tally);
        let all_inserts = ops.iter().all(|op| *op == RowOp::Insert as u8);
        Ok(Decoded {
            rows: rows.map_err(|error| {
                Error::internal("could not build a batch from the decoded columns").with_detail(error.to_string())
            })?,
            ops: (!all_inserts).then(|| ops.into()),
            records: origins,
            skipped,
            misfits,
            warnings,
            bad_records,
        })
    }

    /// Takes the arrays of all columns, in the order of the schema.
    fn finish_columns(&mut self) -> Result<Vec<ArrayRef>, ArrowError> {
        let mut columns = self.rows.columns.finish()?.into_iter();
        let mut envelope = self.rows.envelope.finish()?.into_iter();
        let fields = self.schema.fields().iter();
        Ok(fields
            .filter_map(|field| if (self.is_envelope)(field) { envelope.next() } else { columns.next() })
            .collect())
    }

    fn malformed(&self, flaw: &DecodeError, record: &[u8], place: &str) -> Error {
        let hint = flaw.0.hint.clone().unwrap_or_else(|| match &self.ignore_option {
            Some(option) if !flaw.0.is_of_table => format!(
                "Correct the table's columns, or set '{option}' = 'true' to read such values as NULL, and to \
                 count and skip malformed records."
            ),
            _ => "Correct the table's columns.".to_owned(),
        });
        // An error with its own hint has a better remedy.
        let has_remedy = flaw.0.is_of_table || flaw.0.hint.is_some();
        let hint = if has_remedy { hint } else { format!("{hint} {}", dead_letters::suggestion()) };
        Error::new(Code::MalformedRecord, format!("{place} could not be decoded"))
            .with_detail(format!("{flaw}; the record is {}", self.excerpt(record.get(flaw.0.from..).unwrap_or(record))))
            .with_hint(hint)
    }

    /// Formats the start of a record for an error message.
    fn excerpt(&self, record: &[u8]) -> String {
        let shown = &record[..record.len().min(if self.format.is_binary() { 40 } else { 200 })];
        let text = if self.format.is_binary() {
            let bytes: Vec<String> = shown.iter().map(|byte| format!("{byte:02x}")).collect();
            format!("0x{}", bytes.concat())
        } else {
            String::from_utf8_lossy(shown).into_owned()
        };
        if shown.len() < record.len() { format!("{text}… ({} bytes)", record.len()) } else { text }
    }
}
