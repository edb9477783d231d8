//! The compute thread's part of the HTTP sink, which renders the target, the body and the idempotency key of each row.

use std::sync::Arc;
use std::task::{Context, Poll};

use async_trait::async_trait;
use http::Method;
use weir_connector_kinds::http::RequestTemplate;
use weir_dataflow::dead_letters::{DeadLetter, Rejections, with_sink_suggestion};
use weir_dataflow::element::{Batch, RowOp};
use weir_dataflow::sink::{PendingRows, Prepared, Sink, SinkContext};
use weir_types::graph::ConnectorSpec;
use weir_types::output::END_OF_INPUT;
use weir_types::snapshot::Barrier;
use weir_types::{Code, Error, Result};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::delivery::{HttpOutput, Row};
use super::queue::Queued;
use super::request::{JsonValues, Target};
use super::{internal, refused};
use crate::format::{self, Encode, Records};
use crate::writer::Writer;

pub(super) struct HttpSink {
    name: String,
    table: ConnectorSpec,
    template: RequestTemplate,
    /// The indexes of the template's columns.
    columns: Vec<usize>,
    primary_key: Vec<usize>,
    /// The target of all new and updated rows, if it has no placeholders.
    constant_target: Option<Arc<Target>>,
    ignores_deletes: bool,
    /// Each row of a table without a primary key is a key of its own, and takes the next number.
    rows_written: u64,
    encoder: Box<dyn Encode>,
    writer: Writer<Vec<Row>>,
    pending: PendingRows,
    rejections: Option<Rejections>,
}

impl HttpSink {
    pub(super) fn new(context: &SinkContext) -> Result<Self> {
        let table = &context.spec.connector;
        let names: Vec<&str> = context.schema.fields().iter().map(|field| field.name().as_str()).collect();
        let template = RequestTemplate::of(table, &names).map_err(refused)?;
        let columns = template.columns.iter().map(|name| context.schema.index_of(name).map_err(internal));
        let is_constant =
            !template.url.has_placeholders() && template.headers.iter().all(|(_, value)| !value.has_placeholders());
        let pending = PendingRows::default();
        Ok(Self {
            name: context.spec.table.clone(),
            table: table.clone(),
            columns: columns.collect::<Result<_>>()?,
            primary_key: context.spec.primary_key.clone(),
            constant_target: is_constant.then(|| Target::of(&template, &[]).map(Arc::new)).transpose()?,
            ignores_deletes: table.boolean("http.sink.ignore-deletes", false)?,
            rows_written: 0,
            encoder: format::encoder(table, &context.schema, &context.io)?,
            writer: Writer::new(&context.io, context.debloat, HttpOutput::new(context, &template, pending.clone())?),
            template,
            pending,
            rejections: context.rejections.clone(),
        })
    }

    /// Returns the hash of each row's primary key. A collision only delays a row.
    fn keys(&mut self, batch: &Batch) -> Result<Vec<u64>> {
        let first = self.rows_written;
        self.rows_written += batch.len() as u64;
        if self.primary_key.is_empty() {
            return Ok((first..self.rows_written).collect());
        }
        let values = JsonValues::encode(&self.table, self.primary_key.iter().map(|column| batch.rows.column(*column)))?;
        let hash = |row| values.row(row).fold(0, |hash, value| xxh3_64_with_seed(value.as_bytes(), hash));
        Ok((0..batch.len()).map(hash).collect())
    }

    /// Renders a row. `record` is its encoding in the table's format, unless the table has a body template.
    fn render(&self, key: u64, values: &[&str], record: &[u8], is_delete: bool) -> Result<Row> {
        let mut target = match &self.constant_target {
            Some(target) => Arc::clone(target),
            None => Arc::new(Target::of(&self.template, values)?),
        };
        let mut idempotency_key = self.template.idempotency_key.as_ref().map(|key| key.render(values)).transpose()?;
        if is_delete {
            Arc::make_mut(&mut target).method = Method::DELETE;
            // The receiver would take the delete for a repetition of the row.
            idempotency_key.iter_mut().for_each(|key| key.push_str("-delete"));
        }
        let body = match &self.template.body {
            Some(body) => body.render(values)?.into_bytes(),
            None => record.to_vec(),
        };
        Ok(Row { key, target, body, idempotency_key, origin: None })
    }

    fn reject(&self, mut error: Error, batch: &Batch, row: usize) -> Result<()> {
        error.message = format!("table {}: {}", self.name, error.message);
        match &self.rejections {
            _ if error.code != Code::MalformedRecord => Err(error),
            Some(rejections) => rejections.record(0, vec![DeadLetter::of_rejected_row(error, batch, row)]),
            None => Err(with_sink_suggestion(error)),
        }
    }
}

#[async_trait(?Send)]
impl Sink for HttpSink {
    fn write(&mut self, batch: &Batch) -> Result<()> {
        let mut records = Records::default();
        if self.template.body.is_none() {
            self.encoder.encode(&batch.rows, &mut records)?;
        }
        let mut records = records.iter();
        let json = JsonValues::encode(&self.table, self.columns.iter().map(|column| batch.rows.column(*column)))?;
        let keys = self.keys(batch)?;
        let origin = self.rejections.as_ref().map(|_| Arc::new(batch.clone()));
        let is = |row: usize, op: RowOp| batch.ops.as_ref().and_then(|ops| ops.get(row)) == Some(&(op as u8));
        let mut rows = Vec::with_capacity(batch.len());
        let mut values = Vec::new();
        for (index, key) in keys.iter().enumerate() {
            let record = records.next().unwrap_or_default();
            let is_replaced =
                is(index, RowOp::UpdateBefore) && is(index + 1, RowOp::UpdateAfter) && keys[index + 1] == *key;
            let is_delete = is(index, RowOp::UpdateBefore) || is(index, RowOp::Delete);
            if is_replaced || (is_delete && self.ignores_deletes) {
                continue;
            }
            values.clear();
            values.extend(json.row(index));
            match self.render(*key, &values, record, is_delete) {
                Ok(row) => rows.push(Row { origin: origin.clone().map(|batch| (batch, index)), ..row }),
                Err(error) => self.reject(error, batch, index)?,
            }
        }
        let bytes = rows.iter().map(Queued::bytes).sum();
        self.pending.add(rows.len());
        self.writer.write(rows, bytes)
    }

    async fn ready(&mut self) -> Result<()> {
        self.writer.ready().await
    }

    fn pending_rows(&self) -> Option<PendingRows> {
        Some(self.pending.clone())
    }

    fn flush(&mut self) -> Result<()> {
        self.writer.flush()
    }

    fn poll_broken(&mut self, cx: &mut Context<'_>) -> Poll<Error> {
        self.writer.poll_broken(cx)
    }

    fn prepare(&mut self, barrier: &Barrier) -> Result<Prepared> {
        Ok(Box::pin(self.writer.prepare(barrier.id)))
    }

    async fn finish(&mut self) -> Result<Option<Vec<u8>>> {
        self.writer.prepare(END_OF_INPUT).await
    }
}
