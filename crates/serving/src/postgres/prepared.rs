//! The prepared statements of a session, which the extended protocol and `PREPARE` share.

use std::sync::{Arc, OnceLock};

use weir_pg_types::{SqlState, Type, cast};
use weir_types::{Code, Error};

use super::command::Command;
use super::output;
use super::session::Session;
use crate::error::{StatementError, StatementResult, state};
use crate::sql::{Columns, Parameters, ReadStatement, ResultColumn, RowBatch, Rows};

const STATEMENTS_MAX: usize = 4096;
/// The maximum total length of a session's prepared statements. Their syntax trees are many times as large.
const STATEMENT_BYTES_MAX: usize = 8 << 20;
/// The message by which drivers recognise that they must prepare a statement again.
pub(super) const STALE_STATEMENT: &str = "cached plan must not change result type";

#[derive(Debug)]
pub(super) struct PreparedStatement {
    pub(super) command: Command,
    pub(super) parameter_types: Vec<Type>,
    text_bytes: usize,
    /// The columns that the client was told first. It may keep decoding rows by them.
    described: OnceLock<Columns>,
}

impl PreparedStatement {
    /// Notes that the client has been told the columns.
    pub(super) fn record_columns(&self, columns: &Columns) {
        self.described.get_or_init(|| Arc::clone(columns));
    }

    /// Rejects a result whose columns are not those that the client knows, because its table has been altered.
    pub(super) fn check_columns(&self, columns: &[ResultColumn]) -> StatementResult<()> {
        fn signature(column: &ResultColumn) -> (&str, &Type) {
            (&column.name, column.client_type())
        }
        match self.described.get() {
            Some(known) if !known.iter().map(signature).eq(columns.iter().map(signature)) => {
                Err(SqlState::FEATURE_NOT_SUPPORTED.error(STALE_STATEMENT).with_hint("Prepare the statement again."))
            }
            _ => Ok(()),
        }
    }
}

impl Session<'_> {
    pub(super) fn statement(&self, name: &str) -> StatementResult<Arc<PreparedStatement>> {
        self.statements.get(name).cloned().ok_or_else(|| no_statement(name))
    }

    /// Stores a statement. The types of its parameters that are missing or `unknown` follow from their use.
    pub(super) async fn prepare(
        &mut self,
        name: String,
        command: Command,
        mut parameter_types: Vec<Type>,
        text_bytes: usize,
    ) -> StatementResult<()> {
        if !name.is_empty() {
            self.check_room(&name, text_bytes)?;
        }
        let of_write = match &command {
            Command::Write(statement, _) => Box::pin(self.write_parameters(statement, &parameter_types)).await?,
            _ => None,
        };
        match command.read() {
            Some(read)
                if parameter_types.len() < read.parameter_count() || parameter_types.contains(&Type::UNKNOWN) =>
            {
                parameter_types = self.plan(read, &parameter_types).await?.parameter_types;
            }
            None if of_write.is_none() && !parameter_types.is_empty() => {
                return Err(SqlState::FEATURE_NOT_SUPPORTED
                    .error("only queries and the writes of writable tables can have parameters"));
            }
            _ => {}
        }
        let parameter_types = of_write.unwrap_or(parameter_types);
        let statement = PreparedStatement { command, parameter_types, text_bytes, described: OnceLock::new() };
        self.statements.insert(name, Arc::new(statement));
        Ok(())
    }

    fn check_room(&self, name: &str, text_bytes: usize) -> StatementResult<()> {
        if self.statements.contains_key(name) {
            return Err(state::DUPLICATE_STATEMENT.error(format!("prepared statement \"{name}\" already exists")));
        }
        let stored_bytes: usize = self.statements.values().map(|statement| statement.text_bytes).sum();
        if self.statements.len() >= STATEMENTS_MAX || stored_bytes + text_bytes > STATEMENT_BYTES_MAX {
            let error = Error::new(Code::ResourceExhausted, "the session has too many prepared statements");
            return Err(error.with_hint("DEALLOCATE some.").into());
        }
        Ok(())
    }

    /// Executes `PREPARE`. The columns of the query `types` have the declared types of the parameters.
    pub(super) async fn prepare_query(
        &mut self,
        name: &str,
        types: Option<&Arc<ReadStatement>>,
        read: &Arc<ReadStatement>,
        text_bytes: usize,
    ) -> StatementResult<()> {
        let mut declared = Vec::new();
        if let Some(types) = types {
            declared.extend(self.plan(types, &[]).await?.columns.iter().map(|column| column.data_type.clone()));
        }
        let parameter_types = self.plan(read, &declared).await?.parameter_types;
        self.prepare(name.to_owned(), Command::Read(Arc::clone(read)), parameter_types, text_bytes).await
    }

    /// Starts `EXECUTE`. The only row of the query `arguments` has the values of the parameters.
    pub(super) async fn open_prepared(
        &mut self,
        name: &str,
        arguments: Option<&Arc<ReadStatement>>,
    ) -> StatementResult<Rows> {
        let statement = self.statement(name)?;
        let Command::Read(read) = &statement.command else {
            return Err(StatementError::unsupported("EXECUTE of a statement other than a query"));
        };
        let types = statement.parameter_types.clone();
        let mut row = Vec::new();
        if let Some(arguments) = arguments {
            let mut rows = self.read(arguments, &Parameters::default()).await?;
            let batch = output::interruptible(self.wire, &self.cancellation, rows.next()).await?;
            let values = batch.iter().flat_map(RowBatch::rows).flatten().cloned();
            row.extend(values.zip(rows.columns().iter().map(|column| column.data_type.clone())));
        }
        if row.len() != types.len() {
            let message = format!("wrong number of parameters for prepared statement \"{name}\"");
            return Err(SqlState::SYNTAX_ERROR.error(message));
        }
        let context = self.engine.context(&self.scope);
        let mut values = Vec::new();
        for ((value, source), target) in row.iter().zip(&types) {
            values.push(cast::convert(value, source, target, &context)?);
        }
        self.read(read, &Parameters { types, values }).await
    }
}

pub(super) fn no_statement(name: &str) -> StatementError {
    let error = Error::not_found(format!("prepared statement \"{name}\" does not exist"));
    StatementError::new(state::UNDEFINED_STATEMENT, error)
}
