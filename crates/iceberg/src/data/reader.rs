//! Reads chosen rows of a file in the form of the table's schema.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, BooleanArray, Int64Array, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::datatypes::{Field as ArrowField, Fields, Int64Type, SchemaRef};
use arrow::error::ArrowError;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::ArrowReaderMetadata;
use roaring::RoaringBitmap;
use serde_json::Value;
use weir_connector_kinds::iceberg::Transform;
use weir_formats::parquet::batches::Batches;
use weir_formats::parquet::input::ParquetInput;
use weir_formats::parquet::{footer, guarded};
use weir_types::{Code, Error, Result};

use super::{LAST_UPDATE, ROW_ID, ValueRange};
use crate::columns::{self, Conversion, field_id};
use crate::manifest::Entry;
use crate::metadata::{Field, NAME_MAPPING, TableMetadata};
use crate::{Table, malformed, unsupported};

const BATCH_ROWS: usize = 8192;

/// A reader of one file.
pub(crate) struct FileRows {
    table: Arc<TableMetadata>,
    file: Arc<Entry>,
    input: ParquetInput,
    footer: ArrowReaderMetadata,
    mask: ProjectionMask,
    schema: SchemaRef,
    /// The names of each field in the files that have no field ids.
    mapped_names: HashMap<i32, Vec<String>>,
    /// The position after each row group.
    group_ends: Vec<u32>,
    wanted: RoaringBitmap,
    /// The position of the next row that `batches` returns.
    position: u32,
    batches: Option<Batches<ParquetInput>>,
    /// The first wanted rows, if they have been decoded.
    decoded: Option<RecordBatch>,
}

impl FileRows {
    /// Opens a reader of the rows at the `wanted` positions. It may omit those that are outside one of the `ranges`.
    pub(crate) fn open(
        table: &Table,
        file: &Arc<Entry>,
        fields: &[Field],
        mut wanted: RoaringBitmap,
        ranges: &[ValueRange],
    ) -> Result<Self> {
        if file.format != "PARQUET" {
            let hint = "Rewrite the table's files with 'write.format.default' = 'parquet'.";
            return Err(unsupported(format!("reading an Iceberg file in the format {}", file.format), hint));
        }
        let input = ParquetInput::new(&table.io.storage.open(&table.io.locate(&file.path)?)?)?;
        let footer = guarded(|| footer::load(&input)).map_err(|error| in_file(file, error))?;
        if u64::try_from(footer.metadata().file_metadata().num_rows()) != Ok(file.rows) || file.rows >= u32::MAX.into()
        {
            return Err(malformed(format!(
                "{} does not have the {} rows that its manifest states",
                file.path, file.rows
            )));
        }
        let mut group_ends = Vec::new();
        for group in footer.metadata().row_groups() {
            let start = group_ends.last().copied().unwrap_or(0);
            let end = start + group.num_rows() as u32;
            let excludes = |range: &ValueRange| {
                group.columns().iter().any(|chunk| {
                    let leaf = chunk.column_descr().self_type().get_basic_info();
                    leaf.has_id() && leaf.id() == range.field.id && range.excludes_chunk(chunk)
                })
            };
            if ranges.iter().any(excludes) {
                wanted.remove_range(start..end);
            }
            group_ends.push(end);
        }
        wanted.remove_range(file.rows as u32..);
        let mut reader = Self {
            table: Arc::clone(&table.metadata),
            file: Arc::clone(file),
            input,
            footer,
            mask: ProjectionMask::all(),
            schema: columns::arrow_schema(fields),
            mapped_names: HashMap::new(),
            group_ends,
            wanted,
            position: 0,
            batches: None,
            decoded: None,
        };
        reader.select_columns();
        Ok(reader)
    }

    /// Opens a reader of all rows.
    pub(crate) fn whole(table: &Table, file: &Arc<Entry>, fields: &[Field]) -> Result<Self> {
        Self::open(table, file, fields, file.all_rows(), &[])
    }

    fn select_columns(&mut self) {
        let stored = self.footer.schema().fields();
        if stored.iter().all(|field| field_id(field).is_none()) {
            let mapping = self.table.properties.get(NAME_MAPPING);
            collect_names(
                &mapping.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default(),
                &mut self.mapped_names,
            );
        }
        let roots: Vec<_> = self.schema.fields().iter().filter_map(|field| self.find(stored, field)).collect();
        self.mask = ProjectionMask::roots(self.footer.parquet_schema(), roots);
        self.input.select(self.footer.metadata().row_groups(), &self.mask);
    }

    /// Returns the next rows, and the position after the last of them.
    pub(crate) fn next(&mut self) -> Result<Option<(RecordBatch, u32)>> {
        self.next_within(BATCH_ROWS)
    }

    /// Like [`FileRows::next`], with a limit on the number of rows.
    pub(crate) fn next_within(&mut self, rows_max: usize) -> Result<Option<(RecordBatch, u32)>> {
        let Some(rows) = self.decoded.take().map_or_else(|| self.decode(), |rows| Ok(Some(rows)))? else {
            return Ok(None);
        };
        let count = rows.num_rows().min(rows_max.max(1));
        let end = self.wanted.select(count as u32 - 1).map_or(self.position, |last| last + 1);
        self.wanted.remove_range(..end);
        self.decoded = (count < rows.num_rows()).then(|| rows.slice(count, rows.num_rows() - count));
        Ok(Some((rows.slice(0, count), end)))
    }

    /// Returns the wanted rows of the next batch that has any.
    fn decode(&mut self) -> Result<Option<RecordBatch>> {
        while let Some(first) = self.wanted.min() {
            let group_of = |position: u32| self.group_ends.partition_point(|end| *end <= position);
            let is_near = group_of(first) == group_of(self.position);
            let mut batches = match self.batches.take().filter(|_| is_near) {
                Some(batches) => batches,
                None => {
                    self.position = first;
                    let input = Arc::new(self.input.clone());
                    guarded(|| Batches::new(input, &self.footer, self.mask.clone(), first.into(), BATCH_ROWS))?
                }
            };
            let stored = guarded(|| batches.next_batch()).map_err(|error| in_file(&self.file, error))?;
            let stored =
                stored.ok_or_else(|| malformed(format!("{} ends after {} rows", self.file.path, self.position)))?;
            self.batches = Some(batches);
            let start = self.position;
            self.position = start.saturating_add(stored.num_rows() as u32);
            if first < self.position {
                let rows = self.converted(&stored, start).map_err(|error| {
                    in_file(
                        &self.file,
                        Error::new(Code::MalformedRecord, "its rows do not fit the table")
                            .with_detail(error.to_string()),
                    )
                })?;
                return Ok(Some(rows));
            }
        }
        Ok(None)
    }

    fn converted(&self, stored: &RecordBatch, start: u32) -> Result<RecordBatch, ArrowError> {
        let conversion = Conversion {
            find: &|given, wanted| self.find(given, wanted),
            fill: &|wanted, count| self.fill(wanted, count),
        };
        let rows = self.with_lineage(conversion.rows(stored, &self.schema)?, start)?;
        if self.wanted.contains_range(start..self.position) {
            return Ok(rows);
        }
        let mut is_wanted = vec![false; rows.num_rows()];
        self.wanted.range(start..self.position).for_each(|position| is_wanted[(position - start) as usize] = true);
        filter_record_batch(&rows, &BooleanArray::from(is_wanted))
    }

    fn find(&self, stored: &Fields, wanted: &ArrowField) -> Option<usize> {
        let id = field_id(wanted)?;
        stored.iter().position(|field| match (field_id(field), self.mapped_names.get(&id)) {
            (Some(own), _) => own == id,
            (None, Some(names)) => names.contains(field.name()),
            (None, None) => self.mapped_names.is_empty() && field.name() == wanted.name(),
        })
    }

    /// A file that Hive has written lacks its partition columns, and an old one lacks later columns.
    fn fill(&self, wanted: &ArrowField, count: usize) -> Result<ArrayRef, ArrowError> {
        let id = field_id(wanted).unwrap_or(-1);
        let mut partitioning = self.table.spec(self.file.spec_id).into_iter().flat_map(|spec| &spec.fields);
        let index =
            partitioning.position(|field| field.source_id == id && field.transform() == Some(Transform::Identity));
        match index.and_then(|index| self.file.partition_value(index)) {
            Some(value) => columns::constant(value, wanted.data_type(), count),
            None => {
                let default = self.table.field(id).and_then(|field| field.initial_default.as_ref());
                columns::default_value(default, wanted.data_type(), count)
            }
        }
    }

    /// Gives rows the values of the lineage columns that they inherit from their file.
    fn with_lineage(&self, rows: RecordBatch, start: u32) -> Result<RecordBatch, ArrowError> {
        let Some(first_row_id) = self.file.first_row_id.filter(|_| rows.num_columns() > 0) else { return Ok(rows) };
        let (schema, mut columns, _) = rows.into_parts();
        for (field, column) in schema.fields().iter().zip(&mut columns) {
            let (first, step) = match field_id(field) {
                Some(ROW_ID) => (first_row_id + i64::from(start), 1),
                Some(LAST_UPDATE) => (self.file.sequence_number, 0),
                _ => continue,
            };
            let values = column.as_primitive::<Int64Type>().iter().zip(0..);
            *column =
                Arc::new(Int64Array::from_iter_values(values.map(|(own, row)| own.unwrap_or(first + step * row))));
        }
        RecordBatch::try_new(schema, columns)
    }
}

fn collect_names(mapping: &Value, names: &mut HashMap<i32, Vec<String>>) {
    for field in mapping.as_array().into_iter().flatten() {
        let id = field["field-id"].as_i64().and_then(|id| i32::try_from(id).ok());
        names.extend(id.zip(serde_json::from_value(field["names"].clone()).ok()));
        collect_names(&field["fields"], names);
    }
}

fn in_file(file: &Entry, error: Error) -> Error {
    Error { message: format!("file {}: {}", file.path, error.message), ..error }
}
