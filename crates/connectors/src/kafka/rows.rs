//! Decodes Kafka records into rows, combining value columns, key columns, the delete marker and metadata columns.
//!
//! As in Flink, a column that is in both the key and the value is read from the value. A tombstone (a record without a
//! value) yields no row, unless the table treats it as a delete of its key. A record without a key is skipped if the
//! table requires one.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, BooleanArray, RecordBatch, RecordBatchOptions, UInt32Array, new_null_array};
use arrow::buffer::{NullBuffer, ScalarBuffer};
use arrow::compute::{filter_record_batch, interleave_record_batch, take_record_batch};
use arrow_schema::{ArrowError, Field, Schema, SchemaRef};
use metrics::counter;
use tokio::runtime::Handle;
use weir_connector_kinds::kafka::{
    KEY_FORMAT, KEY_PREFIX, KEY_SCHEMA_ID, VALUE_SCHEMA_ID, is_without_key, key_columns, of_format_with_subject,
};
use weir_dataflow::dead_letters::{DeadLetter, LogRecord};
use weir_dataflow::warnings::SourceWarnings;
use weir_kafka_client::{Batch, Record};
use weir_types::connector::DELETED_COLUMN;
use weir_types::dead_letters::{ERROR_MODE, ErrorMode};
use weir_types::graph::SourceSpec;
use weir_types::load::BadRows;
use weir_types::{Code, Error, Result};

use super::metadata;
use crate::format;
use crate::format::layout::Layout;
use crate::format::rows::{Decoder, SchemaHeaders};
use crate::former_decoding::RecordDecoders;

/// A record, with the batch that it came in.
#[derive(Clone, Copy)]
pub(super) struct Item<'a> {
    pub(super) record: Record<'a>,
    pub(super) batch: &'a Batch,
}

impl Item<'_> {
    fn place(&self) -> String {
        let from = &self.batch.partition;
        format!("the record at offset {} of partition {} of topic {}", self.record.offset, from.partition, from.topic)
    }

    /// Completes the dead letter of the record's key or value.
    fn dead_letter(&self, letter: DeadLetter) -> DeadLetter {
        let Self { record, batch } = self;
        // As in the metadata column, the last value of a name wins.
        let headers: BTreeMap<_, _> = record.headers.into_iter().collect();
        let headers = headers.into_iter().map(|(name, value)| (name.to_owned(), value.map(<[u8]>::to_vec)));
        let log_record = LogRecord {
            topic: batch.partition.topic.to_string(),
            partition: Some(batch.partition.partition),
            offset: record.offset,
            timestamp_ms: Some(record.timestamp),
            timestamp_type: Some(batch.timestamp_type().as_str()),
            headers: headers.collect(),
            key: record.key.map(<[u8]>::to_vec),
        };
        DeadLetter { bytes: record.value.map(<[u8]>::to_vec), log_record: Some(log_record), ..letter }
    }
}

/// The result of decoding a batch of records.
pub(super) struct Read {
    pub(super) rows: RecordBatch,
    /// The change kind of each row, as in [`weir_dataflow::element::Batch`].
    pub(super) ops: Option<ScalarBuffer<u8>>,
    /// The number of records that were skipped because they were malformed or lacked a required key.
    pub(super) skipped: usize,
}

/// Decodes Kafka records into rows.
pub(super) struct Rows {
    table: String,
    /// The warnings of the source, including those of its formats.
    pub(super) warnings: SourceWarnings,
    layout: Layout,
    /// The origin of each physical column.
    columns: Vec<Source>,
    values: Decoder,
    keys: Option<Decoder>,
    /// Whether a tombstone deletes the row of its key.
    has_deletes: bool,
    has_error_mode: bool,
    /// The dead letters of the current batch, by the index of their record.
    dead_letters: BTreeMap<u32, DeadLetter>,
}

/// The index of a column in the decoded value and in the decoded key. The delete marker has neither.
#[derive(Clone, Copy)]
struct Source {
    in_value: Option<usize>,
    in_key: Option<usize>,
}

impl Rows {
    pub(super) fn new(spec: &SourceSpec, io: &Handle) -> Result<Self> {
        let connector = &spec.connector;
        let layout = Layout::new(&spec.scan_schema, &spec.metadata);
        let has_deletes = connector.is_upsert() && !connector.has_change_format();
        let prefix = connector.text(KEY_PREFIX).unwrap_or_default();
        let names = if connector.text(KEY_FORMAT).is_some() { key_columns(connector) } else { Vec::new() };
        let mut of_values = Vec::new();
        let mut of_keys = vec![None; names.len()];
        let mut columns = Vec::new();
        for field in layout.physical.fields() {
            let is_mark = has_deletes && field.name() == DELETED_COLUMN;
            let in_key = names.iter().position(|name| name == field.name());
            if let Some(place) = in_key {
                let name = field.name().strip_prefix(prefix).unwrap_or(field.name());
                of_keys[place] = Some(Field::new(name, field.data_type().clone(), true));
            }
            let in_value = (!is_mark && (in_key.is_none() || !is_without_key(connector))).then_some(of_values.len());
            if in_value.is_some() {
                of_values.push(Arc::clone(field));
            }
            columns.push(Source { in_value, in_key });
        }
        // Omit the key columns that the query does not read.
        let place = |at: usize| of_keys[..at].iter().flatten().count();
        for column in &mut columns {
            column.in_key = column.in_key.map(place);
        }
        let needs_keys = has_deletes || columns.iter().any(|column| column.in_value.is_none());
        let key_schema = Arc::new(Schema::new(of_keys.into_iter().flatten().collect::<Vec<_>>()));
        let mut of_key_format = of_format_with_subject(connector, true);
        of_key_format.options.extend(connector.text(ERROR_MODE).map(|mode| (ERROR_MODE.to_owned(), mode.to_owned())));
        let keys =
            || Ok::<_, Error>(format::decoder(&of_key_format, key_schema, io)?.with_declared_columns(names.len()));
        let mut value_names = format::declared_columns(connector);
        value_names.retain(|name| !(is_without_key(connector) && names.contains(name)));
        let values = format::decoder(&of_format_with_subject(connector, false), Arc::new(Schema::new(of_values)), io)?;
        Ok(Self {
            table: spec.table.clone(),
            warnings: SourceWarnings::default(),
            values: values.with_declared_columns(value_names.len()),
            keys: needs_keys.then(keys).transpose()?,
            layout,
            columns,
            has_deletes,
            has_error_mode: connector.error_mode() != ErrorMode::Fail,
            dead_letters: BTreeMap::new(),
        })
    }

    pub(super) fn into_decoders(self) -> RecordDecoders {
        RecordDecoders { values: self.values, keys: self.keys }
    }

    /// Takes the dead letters of the records that were decoded last.
    pub(super) fn take_dead_letters(&mut self) -> Vec<DeadLetter> {
        std::mem::take(&mut self.dead_letters).into_values().collect()
    }

    /// Decodes records into rows. Cancel-safe.
    pub(super) async fn decode(&mut self, items: &[Item<'_>]) -> Result<Read> {
        let values: Vec<&[u8]> = items.iter().filter_map(|item| item.record.value).collect();
        let is_live = |index: &u32| items[*index as usize].record.value.is_some();
        let all = 0..items.len() as u32;
        let live: Option<Vec<u32>> = (values.len() < items.len()).then(|| all.clone().filter(is_live).collect());
        let live = live.as_deref();
        let with_values = items.iter().filter(|item| item.record.value.is_some());
        let headers = schema_headers(&self.values, with_values, VALUE_SCHEMA_ID);
        self.keys.iter().chain([&self.values]).for_each(|decoder| decoder.report_to(&self.warnings));
        self.values.prepare_with(&values, SchemaHeaders(&headers)).await?;
        let record_of = |index: u32| live.map_or(index, |live| live[index as usize]);
        let item = |index: usize| &items[record_of(index as u32) as usize];
        let decoded = self.values.decode_with(&values, SchemaHeaders(&headers), |index| item(index).place())?;
        decoded.count_losses(&self.table, &self.warnings);
        let letters = decoded.bad_records.letters.into_iter();
        self.dead_letters =
            letters.map(|(index, letter)| (record_of(index), item(index as usize).dead_letter(letter))).collect();
        // The record index of each row, or `None` if there is exactly one row per record.
        let mut from = match (live, decoded.records) {
            (None, records) => records,
            (Some(live), None) => Some(live.to_vec()),
            (Some(live), Some(records)) => Some(records.iter().map(|index| live[*index as usize]).collect()),
        };
        let mut rows = self.upserts(items, from.as_deref(), &decoded.rows).await?;
        if self.has_deletes && live.is_some() {
            let dead: Vec<u32> = all.filter(|index| !is_live(index)).collect();
            let deletes = self.deleted(items, &dead).await?;
            (rows, from) = merged((&rows, from.unwrap_or_default()), (&deletes, dead))?;
        }
        let mut ops = decoded.ops;
        let mut skipped = decoded.skipped;
        if !self.dead_letters.is_empty() {
            // The value of a record with a malformed key has yielded rows.
            let record = |row: usize| from.as_ref().map_or(row as u32, |from| from[row]);
            let kept = (0..rows.num_rows()).map(|row| !self.dead_letters.contains_key(&record(row)));
            let kept = BooleanArray::from(kept.collect::<Vec<_>>());
            retain(&kept, &mut rows, &mut from, &mut ops)?;
        }
        if let Some(kept) = self.with_keys(&rows).filter(|_| self.has_error_mode) {
            let error = Error::new(Code::MalformedRecord, "the record has no value for a NOT NULL key column");
            for row in (0..kept.len()).filter(|row| !kept.value(*row)) {
                let record = from.as_ref().map_or(row as u32, |from| from[row]);
                let item = &items[record as usize];
                let letter = DeadLetter::of_record(error.clone(), &[], item.place());
                self.dead_letters.insert(record, item.dead_letter(letter));
            }
            retain(&kept, &mut rows, &mut from, &mut ops)?;
        } else if let Some(kept) = self.with_keys(&rows) {
            let lost = kept.false_count();
            skipped += lost;
            let loss = "records without a value for a NOT NULL key column were skipped";
            self.warnings.raise(loss, Error::new(Code::MalformedRecord, format!("table {}: {loss}", self.table)));
            counter!("weir_source_records_skipped_total", "table" => self.table.clone()).increment(lost as u64);
            self.warnings.add_bad_rows(BadRows { skipped: lost as u64, ..BadRows::default() });
            retain(&kept, &mut rows, &mut from, &mut ops)?;
        }
        let from = from.as_deref();
        let rows = self.layout.assemble(&rows, |key, data_type| metadata::column(key, data_type, items, from))?;
        Ok(Read { rows, ops, skipped })
    }

    /// Returns a mask of the rows that have a value in every NOT NULL key column, or `None` if all rows do. As in
    /// Flink, the other rows are skipped.
    fn with_keys(&self, rows: &RecordBatch) -> Option<BooleanArray> {
        let columns = self.columns.iter().zip(self.layout.physical.fields()).zip(rows.columns());
        let needed = columns.filter(|((column, field), _)| column.in_key.is_some() && !field.is_nullable());
        let mut nulls = None;
        for (_, values) in needed {
            nulls = NullBuffer::union(nulls.as_ref(), values.nulls());
        }
        nulls.filter(|nulls| nulls.null_count() > 0).map(|nulls| BooleanArray::new(nulls.into_inner(), None))
    }

    /// Combines decoded values with their key columns. `from` holds the record index of each row; if it is `None`,
    /// there is one row per record.
    async fn upserts(&mut self, items: &[Item<'_>], from: Option<&[u32]>, values: &RecordBatch) -> Result<RecordBatch> {
        if self.columns.iter().all(|column| column.in_value.is_some()) {
            return Ok(values.clone());
        }
        let keys = match from {
            _ if !self.columns.iter().any(|column| column.in_value.is_none() && column.in_key.is_some()) => None,
            Some(from) => Some(self.keys(items, from.iter().copied()).await?),
            None => Some(self.keys(items, 0..items.len() as u32).await?),
        };
        let column = |(column, field): (&Source, &Arc<Field>)| match (column.in_value, column.in_key, &keys) {
            (Some(place), ..) => Arc::clone(values.column(place)),
            (None, Some(place), Some(keys)) => Arc::clone(keys.column(place)),
            _ => new_null_array(field.data_type(), values.num_rows()),
        };
        let columns = self.columns.iter().zip(self.layout.physical.fields()).map(column).collect();
        self.physical(columns, values.num_rows())
    }

    /// Builds the rows for the tombstones in `dead`. Only their key columns and the delete marker are set.
    async fn deleted(&mut self, items: &[Item<'_>], dead: &[u32]) -> Result<RecordBatch> {
        let keys = self.keys(items, dead.iter().copied()).await?;
        let column = |(column, field): (&Source, &Arc<Field>)| -> ArrayRef {
            match column.in_key {
                Some(place) => Arc::clone(keys.column(place)),
                None if field.name() == DELETED_COLUMN => Arc::new(BooleanArray::from(vec![true; dead.len()])),
                None => new_null_array(field.data_type(), dead.len()),
            }
        };
        let columns = self.columns.iter().zip(self.layout.physical.fields()).map(column).collect();
        self.physical(columns, dead.len())
    }

    /// Decodes the keys of the given records, one row per record.
    async fn keys(&mut self, items: &[Item<'_>], of: impl Iterator<Item = u32>) -> Result<RecordBatch> {
        let Some(decoder) = &mut self.keys else { return Err(Error::internal("the source has no key decoder")) };
        let indexes: Vec<u32> = of.collect();
        let of: Vec<&Item<'_>> = indexes.iter().map(|index| &items[*index as usize]).collect();
        let keys: Vec<&[u8]> = of.iter().filter_map(|item| item.record.key).collect();
        let with_keys: Vec<u32> =
            indexes.into_iter().filter(|index| items[*index as usize].record.key.is_some()).collect();
        let item = |key: usize| &items[with_keys[key] as usize];
        let headers = schema_headers(decoder, (0..keys.len()).map(item), KEY_SCHEMA_ID);
        decoder.prepare_with(&keys, SchemaHeaders(&headers)).await?;
        let mut decoded = decoder
            .decode_with(&keys, SchemaHeaders(&headers), |index| format!("the key of {}", item(index).place()))?;
        for (key, letter) in std::mem::take(&mut decoded.bad_records.letters) {
            self.dead_letters.insert(with_keys[key as usize], item(key as usize).dead_letter(letter));
        }
        // A malformed key does not skip its record here. Its columns are read as NULL.
        decoded.misfits += std::mem::take(&mut decoded.skipped);
        decoded.count_losses(&self.table, &self.warnings);
        if keys.len() == of.len() && decoded.records.is_none() {
            return Ok(decoded.rows);
        }
        let mut row_of: Vec<Option<u32>> = vec![None; keys.len()];
        match decoded.records {
            None => row_of = (0..keys.len() as u32).map(Some).collect(),
            Some(records) => records.iter().zip(0..).for_each(|(key, row)| row_of[*key as usize] = Some(row)),
        }
        let mut row_of = row_of.into_iter();
        let rows: UInt32Array = of.iter().map(|item| item.record.key.and_then(|_| row_of.next().flatten())).collect();
        take_record_batch(&decoded.rows, &rows).map_err(|error| unfit(&error))
    }

    fn physical(&self, columns: Vec<ArrayRef>, rows: usize) -> Result<RecordBatch> {
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        RecordBatch::try_new_with_options(nullable(&self.layout.physical), columns, &options)
            .map_err(|error| unfit(&error))
    }
}

/// Returns the last header `name` of each record, or an empty list if the format has no use for it.
fn schema_headers<'i, 'r: 'i>(
    decoder: &Decoder,
    items: impl Iterator<Item = &'i Item<'r>>,
    name: &str,
) -> Vec<Option<&'r [u8]>> {
    if !decoder.has_schema_ids() {
        return Vec::new();
    }
    items.map(|item| item.record.headers.filter(|(known, _)| *known == name).last()?.1).collect()
}

/// Removes the rows that `kept` does not select, with their record indexes and change kinds.
fn retain(
    kept: &BooleanArray,
    rows: &mut RecordBatch,
    from: &mut Option<Vec<u32>>,
    ops: &mut Option<ScalarBuffer<u8>>,
) -> Result<()> {
    *rows = filter_record_batch(rows, kept).map_err(|error| unfit(&error))?;
    let left: Vec<usize> = (0..kept.len()).filter(|row| kept.value(*row)).collect();
    *from = Some(left.iter().map(|row| from.as_ref().map_or(*row as u32, |records| records[*row])).collect());
    *ops = ops.take().map(|ops| left.iter().map(|row| ops[*row]).collect());
    Ok(())
}

/// Makes all fields nullable. NOT NULL constraints are checked later, when the row has all of its columns.
fn nullable(schema: &SchemaRef) -> SchemaRef {
    let field = |field: &Arc<Field>| field.as_ref().clone().with_nullable(true);
    Arc::new(Schema::new(schema.fields().iter().map(field).collect::<Vec<_>>()))
}

fn unfit(error: &ArrowError) -> Error {
    Error::internal("could not combine key and value columns").with_detail(error.to_string())
}

type Ordered<'a> = (&'a RecordBatch, Vec<u32>);

/// Interleaves upserts and deletes in record order. Also returns the record index of each row.
fn merged((upserts, alive): Ordered<'_>, (deletes, dead): Ordered<'_>) -> Result<(RecordBatch, Option<Vec<u32>>)> {
    let mut order: Vec<(u32, (usize, usize))> = Vec::with_capacity(alive.len() + dead.len());
    order.extend(alive.into_iter().enumerate().map(|(row, record)| (record, (0, row))));
    order.extend(dead.into_iter().enumerate().map(|(row, record)| (record, (1, row))));
    order.sort_by_key(|(record, _)| *record);
    let places: Vec<(usize, usize)> = order.iter().map(|(_, place)| *place).collect();
    let rows = interleave_record_batch(&[upserts, deletes], &places).map_err(|error| unfit(&error))?;
    Ok((rows, Some(order.into_iter().map(|(record, _)| record).collect())))
}
