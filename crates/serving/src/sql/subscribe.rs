//! `SUBSCRIBE`, which sends the rows of a table and then the changes from each version to the next.
//!
//! A subscriber compares two immutable versions at its own pace, and skips those that it was too slow for. It therefore
//! needs no queue, and nothing waits for it.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, StringArray, new_null_array};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use weir_types::{Code, Error};

use super::rows::RowSender;
use crate::error::{StatementError, StatementResult, state};
use crate::replica::{Change, ChangeBatch, Replica, RowReader, TableVersion};

/// The operation of the row that ends the changes of a version, and has its position.
const COMMIT: &str = "commit";

#[derive(Debug)]
pub(super) struct Subscription {
    pub(super) schema: SchemaRef,
    replica: Arc<Replica>,
    namespace: String,
    /// The version that the subscriber already has.
    known: Option<TableVersion>,
    current: Arc<TableVersion>,
}

impl Subscription {
    /// Begins at the version `current`, or at the earlier position `after`.
    pub(super) fn new(
        replica: &Arc<Replica>,
        namespace: &str,
        current: Arc<TableVersion>,
        after: Option<&str>,
    ) -> StatementResult<Self> {
        let resume = |position: &str| {
            let known =
                position.parse().ok().and_then(|position| replica.store.version_at(namespace, &current, position));
            known.ok_or_else(|| {
                let message = format!("position '{position:.40}' of table {} is not retained", current.definition.name);
                let hint = "Discard the rows that you have, and subscribe without AFTER.";
                StatementError::new(state::SNAPSHOT_TOO_OLD, Error::new(Code::OffsetTruncated, message).with_hint(hint))
            })
        };
        let known = after.map(resume).transpose()?;
        let own = ["weir_op", "weir_position"].map(|name| Arc::new(Field::new(name, DataType::Utf8, true)));
        let fields: Vec<_> = own.into_iter().chain(current.schema().fields().iter().cloned()).collect();
        Ok(Self {
            schema: Arc::new(Schema::new(fields)),
            replica: Arc::clone(replica),
            namespace: namespace.to_owned(),
            known,
            current,
        })
    }

    /// Sends rows until the table is dropped or gets other columns.
    pub(super) async fn run(mut self, output: &RowSender) -> StatementResult<()> {
        let mut changes = match self.known.take() {
            Some(known) => self.current.changes_since(&known)?,
            None => self.current.scan()?,
        };
        loop {
            self.send(changes, output).await?;
            let next = self.next_version().await?;
            changes = next.changes_since(&self.current)?;
            self.current = next;
        }
    }

    async fn send(&self, reader: RowReader, output: &RowSender) -> StatementResult<()> {
        for batch in reader {
            let ChangeBatch { changes, rows, .. } = batch?;
            let operations = StringArray::from_iter_values(changes.into_iter().map(operation));
            let own: [ArrayRef; 2] = [Arc::new(operations), new_null_array(&DataType::Utf8, rows.num_rows())];
            output.send(RecordBatch::try_new(Arc::clone(&self.schema), [&own[..], rows.columns()].concat())?).await;
        }
        let own = [COMMIT.to_owned(), self.current.position.to_string()]
            .map(|text| Arc::new(StringArray::from(vec![text])) as ArrayRef);
        let nulls = self.current.schema().fields().iter().map(|field| new_null_array(field.data_type(), 1));
        output.send(RecordBatch::try_new(Arc::clone(&self.schema), own.into_iter().chain(nulls).collect())?).await;
        Ok(())
    }

    async fn next_version(&self) -> StatementResult<Arc<TableVersion>> {
        let name = &self.current.definition.name;
        let mut published = self.replica.watch();
        loop {
            let tables = published.borrow_and_update().namespace(&self.namespace);
            let Some(table) = tables.tables.get(name) else {
                let error = Error::not_found(format!("materialized table {name} was dropped"));
                return Err(StatementError::new(state::UNDEFINED_TABLE, error));
            };
            if let Some(version) =
                table.version(0).transpose()?.filter(|version| version.position != self.current.position)
            {
                if !version.is_comparable(&self.current) {
                    let message = format!("the columns or the key of materialized table {name} have changed");
                    return Err(Error::new(Code::FailedPrecondition, message)
                        .with_hint("Discard the rows that you have, and subscribe without AFTER.")
                        .into());
                }
                return Ok(Arc::clone(version));
            }
            drop(tables);
            published.changed().await.map_err(|_| Error::unavailable("the query server is shutting down"))?;
        }
    }
}

fn operation(change: Change) -> &'static str {
    match change {
        Change::Insert => "+I",
        Change::UpdateBefore => "-U",
        Change::UpdateAfter => "+U",
        Change::Delete => "-D",
    }
}
