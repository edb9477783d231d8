//! The sink for Elasticsearch and OpenSearch, which encodes each row as an action of the bulk API.
//!
//! With a primary key, a row updates or deletes the document with that id, so writing it again after a restart is harmless.

mod bulk;
mod client;
mod names;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::task::{Context, Poll};

use async_trait::async_trait;
use serde_json::Value;
use weir_connector_kinds::search::ELASTICSEARCH_6;
use weir_dataflow::dead_letters::{DeadLetter, Rejections};
use weir_dataflow::element::{Batch, RowOp};
use weir_dataflow::sink::{PendingRows, Prepared, Sink, SinkContext};
use weir_types::output::END_OF_INPUT;
use weir_types::snapshot::Barrier;
use weir_types::{Code, Error, Result};

use self::bulk::BulkOutput;
use self::names::NameTemplate;
use crate::Runtime;
use crate::format::{self, Encode, Records};
use crate::writer::{Leased, Writer};

/// The servers' limit for a document id. They reject a whole request that has a longer or an empty one.
const ID_BYTES_MAX: usize = 512;

/// The runtime of the search connectors.
pub(crate) struct Search;

impl Runtime for Search {
    fn sink(&self, context: &SinkContext) -> Result<Box<dyn Sink>> {
        let table = &context.spec.connector;
        let mut type_member = String::new();
        if table.kind == ELASTICSEARCH_6 {
            type_member = format!(r#","_type":{}"#, Value::from(table.required("document-type")?));
        }
        let conflict_member = match table.integer("sink.retry-on-conflicts", 0)? {
            0 => String::new(),
            retries => format!(r#","retry_on_conflict":{retries}"#),
        };
        let pending = PendingRows::default();
        Ok(Box::new(SearchSink {
            table: context.spec.table.clone(),
            index: NameTemplate::of_index(table, &context.schema)?,
            id: NameTemplate::of_id(table, &context.spec.primary_key),
            type_member,
            conflict_member,
            encoder: format::encoder(table, &context.schema, &context.io)?,
            writer: Writer::new(
                &context.io,
                context.debloat,
                Leased(context.lease.clone(), BulkOutput::new(context, pending.clone())?),
            ),
            pending,
            rejections: context.rejections.clone(),
        }))
    }
}

/// One action of a bulk request.
struct Action {
    /// Its one or two lines.
    lines: Vec<u8>,
    /// The part of `lines` with the index and the id, or `None` if the server generates the id.
    address: Option<Range<usize>>,
    is_delete: bool,
}

impl Action {
    fn address(&self) -> Option<&[u8]> {
        self.lines.get(self.address.clone()?)
    }
}

struct SearchSink {
    table: String,
    index: NameTemplate,
    id: Option<NameTemplate>,
    /// Further JSON members for the first line of every action, and of updates.
    type_member: String,
    conflict_member: String,
    encoder: Box<dyn Encode>,
    writer: Writer<Vec<Action>>,
    pending: PendingRows,
    rejections: Option<Rejections>,
}

impl SearchSink {
    fn action(&self, index: &str, id: Option<&str>, document: Option<&[u8]>) -> serde_json::Result<Action> {
        let (operation, members, before, after) = match (id, document) {
            (None, _) => ("index", "", "", "\n"),
            (Some(_), Some(_)) => ("update", self.conflict_member.as_str(), r#"{"doc":"#, ",\"doc_as_upsert\":true}\n"),
            (Some(_), None) => ("delete", "", "", ""),
        };
        let append = |lines: &mut Vec<u8>, parts: &[&str]| parts.iter().for_each(|part| lines.extend(part.as_bytes()));
        let mut lines = Vec::with_capacity(128 + document.map_or(0, <[u8]>::len));
        append(&mut lines, &["{\"", operation, r#"":{"_index":"#]);
        let start = lines.len();
        serde_json::to_writer(&mut lines, index)?;
        let mut address = None;
        if let Some(id) = id {
            lines.extend(br#","_id":"#);
            serde_json::to_writer(&mut lines, id)?;
            address = Some(start..lines.len());
        }
        append(&mut lines, &[&self.type_member, members, "}}\n", before]);
        lines.extend(document.unwrap_or_default());
        lines.extend(after.as_bytes());
        Ok(Action { lines, address, is_delete: document.is_none() })
    }
}

#[async_trait(?Send)]
impl Sink for SearchSink {
    fn write(&mut self, batch: &Batch) -> Result<()> {
        let mut documents = Records::default();
        self.encoder.encode(&batch.rows, &mut documents)?;
        let indexes = self.index.render(&batch.rows)?;
        let ids = self.id.as_ref().map(|id| id.render(&batch.rows)).transpose()?.unwrap_or_default();
        let is = |row: usize, op: RowOp| batch.ops.as_ref().and_then(|ops| ops.get(row)) == Some(&(op as u8));
        let mut actions = Vec::with_capacity(batch.len());
        for (row, document) in documents.iter().enumerate() {
            let is_update = is(row, RowOp::UpdateBefore) && is(row + 1, RowOp::UpdateAfter);
            if is_update && ids.get(row) == ids.get(row + 1) && indexes[row] == indexes[row + 1] {
                continue;
            }
            if let Some(id) = ids.get(row).filter(|id| id.is_empty() || id.len() > ID_BYTES_MAX) {
                let message = format!("a document id of table {} has {} bytes", self.table, id.len());
                let error = Error::new(Code::MalformedRecord, message).with_hint(format!(
                    "An id has 1 to {ID_BYTES_MAX} bytes. Filter such rows, or use a hash as the key."
                ));
                let Some(rejections) = &self.rejections else { return Err(error) };
                rejections.record(0, vec![DeadLetter::of_rejected_row(error, batch, row)])?;
                continue;
            }
            let is_delete = is(row, RowOp::UpdateBefore) || is(row, RowOp::Delete);
            let action = self.action(&indexes[row], ids.get(row).map(String::as_str), (!is_delete).then_some(document));
            actions.push(
                action.map_err(|error| Error::internal("could not encode an action").with_detail(error.to_string()))?,
            );
        }
        let bytes = actions.iter().map(|action| action.lines.len()).sum();
        self.pending.add(actions.len());
        self.writer.write(actions, bytes)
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
