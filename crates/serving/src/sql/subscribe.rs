//! `SUBSCRIBE`, which sends the rows of a table and then the changes from each version to the next.
//!
//! A subscriber compares two immutable versions at its own pace, and skips those that it was too slow for. It therefore
//! needs no queue, and nothing waits for it.

use std::sync::Arc;

use weir_pg_catalog::Column;
use weir_pg_types::arrow::append_rows;
use weir_pg_types::{Datum, SqlState};
use weir_types::{Code, Error};

use super::Scope;
use super::rows::{Columns, ResultColumn, RowBatch, RowSender};
use super::table::{columns_of, is_nested, unchanged_type};
use crate::error::{StatementError, StatementResult, state};
use crate::replica::{Change, ChangeBatch, Replica, RowReader, TableVersion};

/// The operation of the row that ends the changes of a version, and has its position.
const COMMIT: &str = "commit";

#[derive(Debug)]
pub(super) struct Subscription {
    replica: Arc<Replica>,
    scope: Scope,
    /// The version that the subscriber already has.
    known: Option<TableVersion>,
    current: Arc<TableVersion>,
}

impl Subscription {
    /// Begins at the version `current`, or at the earlier position `after`.
    pub(super) fn new(
        replica: &Arc<Replica>,
        scope: &Scope,
        current: Arc<TableVersion>,
        after: Option<&str>,
    ) -> StatementResult<Self> {
        let resume = |position: &str| {
            let known = position
                .parse()
                .ok()
                .and_then(|position| replica.store.version_at(&scope.namespace, &current, position));
            known.ok_or_else(|| {
                let message = format!("position '{position:.40}' of table {} is not retained", current.definition.name);
                let hint = "Discard the rows that you have, and subscribe without AFTER.";
                StatementError::new(state::SNAPSHOT_TOO_OLD, Error::new(Code::OffsetTruncated, message).with_hint(hint))
            })
        };
        let known = after.map(resume).transpose()?;
        Ok(Self { replica: Arc::clone(replica), scope: scope.unpinned(), known, current })
    }

    pub(super) fn columns(&self) -> Columns {
        let stored = columns_of(&self.current.definition).into_iter().zip(self.current.schema().fields());
        let stored = stored.map(|(Column { name, data_type, modifier, .. }, field)| ResultColumn {
            is_sent_as_json: is_nested(&data_type),
            stored_type: unchanged_type(field),
            name,
            data_type,
            modifier,
        });
        ["weir_op", "weir_position"].map(ResultColumn::text).into_iter().chain(stored).collect()
    }

    /// Sends rows until the table is dropped, gets other columns or has a failed row.
    pub(super) async fn run(mut self, output: RowSender) -> StatementResult<()> {
        let mut changes = match self.known.take() {
            Some(known) => self.current.changes_since(&known),
            None => self.current.scan(),
        };
        loop {
            self.send(changes, &output).await?;
            let next = self.next_version().await?;
            changes = next.changes_since(&self.current);
            self.current = next;
        }
    }

    async fn send(&self, reader: RowReader, output: &RowSender) -> StatementResult<()> {
        let width = self.current.schema().fields().len();
        for batch in reader {
            let ChangeBatch { changes, rows, .. } = batch?;
            let mut stored = Vec::new();
            append_rows(rows.columns(), &mut stored)?;
            let mut stored = stored.into_iter();
            let mut values = Vec::new();
            for change in changes {
                values.extend([operation(change).into(), Datum::Null].into_iter().chain(stored.by_ref().take(width)));
            }
            output.send(RowBatch::new(values, rows.num_rows())).await;
        }
        let mut commit = vec![COMMIT.into(), self.current.position.to_string().into()];
        commit.resize(commit.len() + width, Datum::Null);
        output.send(RowBatch::new(commit, 1)).await;
        Ok(())
    }

    async fn next_version(&self) -> StatementResult<Arc<TableVersion>> {
        let name = &self.current.definition.name;
        let mut published = self.replica.watch();
        loop {
            let tables = published.borrow_and_update().namespace(&self.scope.namespace);
            let Some(table) = tables.tables.get(name) else {
                return Err(SqlState::UNDEFINED_TABLE.error(format!("materialized table {name} was dropped")));
            };
            self.scope.check_failure(table)?;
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
