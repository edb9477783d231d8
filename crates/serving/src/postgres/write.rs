//! Executes the statements of a session that write tables. Outside a transaction block, each commits by itself.

use std::sync::Arc;

use bytes::BytesMut;
use pgwire::messages::PgWireFrontendMessage as Frontend;
use pgwire::messages::copy::CopyInResponse;
use weir_pg_types::{SqlState, Type};
use weir_types::materialized::MaterializedTable;
use weir_types::writable::WRITE_BYTES_MAX;
use weir_types::{Code, Error};

use super::command::CopyIn;
use super::copy::CopyReader;
use super::output::{disconnected, interruptible};
use super::session::Session;
use crate::error::{StatementError, StatementResult, state};
use crate::sql::Parameters;
use crate::sql::write::{WriteStatement, too_large};

impl Session<'_> {
    /// Executes a statement, and returns its command tag. The leader plans an `INSERT` into any other table as a job.
    pub(super) async fn write(
        &mut self,
        statement: &WriteStatement,
        text: &str,
        parameters: &Parameters,
    ) -> StatementResult<String> {
        let Some(table) = self.written_table(&statement.table).await? else {
            return self.forward(text).await.map(|()| statement.verb.tag(0));
        };
        let mut warnings = Vec::new();
        let changed = async {
            self.lock_table(&table).await?;
            let changing = self.engine.change_rows(&mut self.scope, statement, parameters, &mut warnings);
            interruptible(self.wire, &self.cancellation, changing).await
        };
        let row_count = changed.await;
        warnings.iter().for_each(|warning| self.warn(warning));
        Ok(statement.verb.tag(self.end_write(row_count).await?))
    }

    /// Infers the types of a statement's parameters. Returns `None` if it does not write a materialized table.
    pub(super) async fn write_parameters(
        &mut self,
        statement: &WriteStatement,
        declared: &[Type],
    ) -> StatementResult<Option<Vec<Type>>> {
        let Some(table) = self.written_table(&statement.table).await? else { return Ok(None) };
        // Preparing a write must not choose the versions that a repeatable transaction reads.
        let scope = self.scope.unpinned();
        let planning = self.engine.plan_write(&scope, &table, statement, declared);
        Ok(Some(interruptible(self.wire, &self.cancellation, planning).await?.1.parameter_types))
    }

    /// Executes `COPY … FROM STDIN`, and returns the number of its rows.
    pub(super) async fn copy_in(&mut self, copy: &Arc<CopyIn>) -> StatementResult<u64> {
        let table = self.written_table(&copy.table).await?.ok_or_else(|| {
            SqlState::UNDEFINED_TABLE
                .error(format!("writable table \"{}\" does not exist", copy.table.join(".")))
                .with_hint("CREATE TABLE without a connector creates one.")
        })?;
        let copied = async {
            self.lock_table(&table).await?;
            let target = self.scope.locked_target(&copy.columns)?;
            let count = i16::try_from(target.assigned_columns().len()).map_err(|_| too_large())?;
            let is_binary = copy.options.is_binary();
            self.wire.send(&CopyInResponse::new(is_binary.into(), count, vec![is_binary.into(); count as usize]));
            let data = self.receive_copy_data().await?;
            let context = self.engine.context(&self.scope);
            let copy = Arc::clone(copy);
            let read =
                tokio::task::spawn_blocking(move || CopyReader::new(&copy.options, &data).rows(&target, &context));
            let changes = read.await.map_err(|error| StatementError::internal(error.to_string()))??;
            interruptible(self.wire, &self.cancellation, self.engine.apply_changes(&mut self.scope, changes)).await
        };
        let row_count = copied.await;
        self.end_write(row_count).await
    }

    /// Reads all data of a `COPY`, also if it is too large, so that the session can continue.
    async fn receive_copy_data(&mut self) -> StatementResult<BytesMut> {
        let mut data = Some(BytesMut::new());
        loop {
            match self.wire.receive().await.map_err(disconnected)? {
                Frontend::CopyData(part) => {
                    data.take_if(|data| data.len() + part.data.len() > WRITE_BYTES_MAX);
                    data.iter_mut().for_each(|data| data.extend_from_slice(&part.data));
                }
                Frontend::CopyDone(_) => return data.ok_or_else(too_large),
                Frontend::CopyFail(failure) => {
                    return Err(
                        Error::new(Code::Cancelled, format!("COPY from stdin failed: {}", failure.message)).into()
                    );
                }
                Frontend::Flush(_) | Frontend::Sync(_) => {}
                _ => return Err(state::PROTOCOL_VIOLATION.error("unexpected message during COPY from stdin")),
            }
        }
    }

    async fn written_table(&mut self, name: &[String]) -> StatementResult<Option<MaterializedTable>> {
        if self.leader_session.is_in_set() {
            return Ok(None);
        }
        let temporary = self.leader_session.temporary_names();
        interruptible(self.wire, &self.cancellation, self.engine.written_table(&self.scope, name, &temporary)).await
    }

    async fn lock_table(&mut self, table: &MaterializedTable) -> StatementResult<()> {
        self.check_not_read_only()?;
        let locking = self.writer.lock(&self.engine, &mut self.scope, table);
        interruptible(self.wire, &self.cancellation, locking).await.map(drop)
    }

    /// Commits or abandons a statement that is not part of a transaction block.
    async fn end_write(&mut self, row_count: StatementResult<u64>) -> StatementResult<u64> {
        match (&self.transaction, &row_count) {
            (Some(_), _) => {}
            (None, Ok(_)) => self.commit_write().await?,
            (None, Err(_)) => self.writer.roll_back(&mut self.scope, None),
        }
        row_count
    }

    /// A commit cannot be cancelled, because its outcome would be unknown.
    pub(super) async fn commit_write(&mut self) -> StatementResult<()> {
        self.writer.commit(&mut self.scope).await?.iter().for_each(|warning| self.warn(warning));
        Ok(())
    }
}
