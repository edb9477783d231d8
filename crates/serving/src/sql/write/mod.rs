//! Executes the statements that change [writable tables](weir_types::writable).
//!
//! A transaction takes the lock of one table from the leader, and keeps its changes in [`Scope::pending`] until it commits.
//!
//! Invariant: the committed rows of the table cannot change while the lock is held, so the checks of keys stay valid.

mod pending;
mod statement;
mod target;

use std::sync::Arc;

use weir_pg_sql::syntax::{self, Read};
use weir_pg_types::{Datum, SqlState, Type};
use weir_types::access::Role;
use weir_types::materialized::MaterializedTable;
use weir_types::writable::WRITE_BYTES_MAX;
use weir_types::{Code, Error};

pub(crate) use pending::PendingChanges;
pub(crate) use statement::{Verb, WriteStatement};
pub(crate) use target::{RowChanges, Target};

use super::rows::crashed;
use super::scope::schema_and_name;
use super::{Engine, Parameters, Plan, ReadStatement, SHORT_QUERY_TOKENS_MAX, Scope, undefined_table};
use crate::error::{StatementError, StatementResult, state};
use crate::leader::WriteCall;

/// The changes of a session or of one request, from the lock of their table to the commit.
#[derive(Debug, Default)]
pub(crate) struct TableWriter {
    /// The lock, which is held if the scope has pending changes.
    call: Option<WriteCall>,
    /// The key by which the leader recognises a repeated write, or an empty string.
    request_id: String,
}

/// The outcome of a statement that has been committed by itself.
#[derive(Debug)]
pub(crate) struct CompletedWrite {
    /// PostgreSQL's command tag, such as `UPDATE 2`.
    pub(crate) tag: String,
    pub(crate) row_count: u64,
    pub(crate) warnings: Vec<String>,
}

impl Engine {
    /// Returns the materialized table that a write names, unless a temporary table or view of the session shadows it.
    pub(crate) async fn written_table(
        &self,
        scope: &Scope,
        name: &[String],
        shadowing_names: &[String],
    ) -> StatementResult<Option<MaterializedTable>> {
        let tables = self.tables(&scope.unpinned(), &[]).await?;
        let table = scope.find(&tables, name).map(|table| table.definition());
        Ok(table.filter(|table| !shadowing_names.contains(&table.name)).cloned())
    }

    /// Plans the query of a write.
    pub(crate) async fn plan_write(
        &self,
        scope: &Scope,
        table: &MaterializedTable,
        statement: &WriteStatement,
        parameter_types: &[Type],
    ) -> StatementResult<(Target, Plan)> {
        let change = statement.change.as_ref().map_err(Clone::clone)?;
        let target = Target::new(table, &change.columns)?;
        let tokens = change.query(schema_and_name(&table.name));
        let is_short = tokens.len() <= SHORT_QUERY_TOKENS_MAX;
        let mut read = Read::parse(tokens)?;
        if let Read::Query(query) = &mut read {
            let old_columns = (0..target.columns.len()).filter(|_| statement.verb != Verb::Insert);
            query.targets =
                old_columns.map(|position| target.column(position)).chain(target.assigned_columns()).collect();
        }
        let plan = self.plan(scope, &Arc::new(ReadStatement { read, is_short }), parameter_types).await?;
        if statement.verb == Verb::Insert && plan.columns.len() < change.columns.len() {
            return Err(SqlState::SYNTAX_ERROR.error("INSERT has more target columns than expressions"));
        }
        Ok((target, plan))
    }

    /// Executes and commits a statement of one of the JobManager's clients. Returns `None` if it writes no materialized
    /// table.
    pub(crate) async fn write_at_once(
        &self,
        mut scope: Scope,
        text: &str,
        shadowing_names: &[String],
        request_id: String,
    ) -> StatementResult<Option<CompletedWrite>> {
        let tables = self.tables(&scope, &[]).await?;
        let Ok(Ok([statement])) = syntax::split(text, &tables.cased_names).map(<[_; 1]>::try_from) else {
            return Ok(None);
        };
        let Some(statement) = WriteStatement::parse(&statement.tokens) else { return Ok(None) };
        let Some(table) = self.written_table(&scope, &statement.table, shadowing_names).await? else {
            return Ok(None);
        };
        // The leader does not check a trusted login.
        if !scope.rights.has(Role::Developer, &scope.namespace) {
            return Err(Error::new(Code::PermissionDenied, "writing a table requires the role developer").into());
        }
        let mut writer = TableWriter { call: None, request_id };
        let mut warnings = Vec::new();
        let row_count = match writer.lock(self, &mut scope, &table).await? {
            Some(earlier_row_count) => earlier_row_count,
            None => {
                let row_count = self.change_rows(&mut scope, &statement, &Parameters::default(), &mut warnings).await?;
                warnings.extend(writer.commit(&mut scope).await?);
                row_count
            }
        };
        Ok(Some(CompletedWrite { tag: statement.verb.tag(row_count), row_count, warnings }))
    }

    /// Adds the effect of a statement to the pending changes of its locked table, and returns the number of its rows.
    pub(crate) async fn change_rows(
        &self,
        scope: &mut Scope,
        statement: &WriteStatement,
        parameters: &Parameters,
        warnings: &mut Vec<String>,
    ) -> StatementResult<u64> {
        let table = locked(scope.pending.as_ref())?.base().definition.clone();
        let (target, mut plan) = self.plan_write(scope, &table, statement, &parameters.types).await?;
        if parameters.values.len() < plan.parameter_types.len() {
            let message = format!("there is no parameter ${}", plan.parameter_types.len());
            return Err(SqlState::UNDEFINED_PARAMETER.error(message));
        }
        if let Some(message) = plan.stale_tables.first().filter(|_| scope.settings.rejects_stale_tables()) {
            return Err(Error::new(Code::FailedPrecondition, message).into());
        }
        warnings.append(&mut plan.stale_tables);
        warnings.append(&mut plan.divergent_views);
        let context = self.context(scope);
        let mut changes = RowChanges::default();
        let mut result = plan.start(self, parameters.values.clone());
        while let Some(batch) = result.next().await? {
            let rows: Vec<&[Datum]> = batch.rows().collect();
            if statement.verb == Verb::Insert {
                changes.insert(&target, &rows, &context)?;
                continue;
            }
            changes.count(&rows)?;
            changes.removed.push(target.old_rows(&rows, &context)?);
            if statement.verb == Verb::Update {
                changes.added.push(target.new_rows(&rows, target.columns.len(), &context)?);
            }
        }
        // The result refers to the pending changes, which would have to be copied.
        drop(result);
        self.apply_changes(scope, changes).await
    }

    /// Adds rows to the pending changes, and returns their number. After an error, the scope has no pending changes.
    pub(crate) async fn apply_changes(&self, scope: &mut Scope, changes: RowChanges) -> StatementResult<u64> {
        let context = self.context(scope);
        let mut pending = locked(scope.pending.take())?;
        let row_count = changes.row_count;
        let apply = move || Arc::make_mut(&mut pending).apply(&changes, &context).map(|()| pending);
        scope.pending = Some(self.runtime.spawn_blocking(apply).await.map_err(crashed)??);
        Ok(row_count)
    }
}

impl TableWriter {
    /// Locks a table unless the transaction has done so. Returns the number of rows if the request has been committed before.
    pub(crate) async fn lock(
        &mut self,
        engine: &Engine,
        scope: &mut Scope,
        written: &MaterializedTable,
    ) -> StatementResult<Option<u64>> {
        let table = written.name.as_str();
        if scope.settings.savepoint().is_some() {
            let error = state::READ_ONLY_TRANSACTION.error("a session that reads a savepoint cannot write a table");
            return Err(error.with_hint("Run RESET weir_savepoint."));
        }
        if let Some(pending) = &scope.pending {
            let own = &pending.base().definition;
            let (message, hint) = match (own.id == written.id, own.name.eq_ignore_ascii_case(table)) {
                (true, true) => return Ok(None),
                (false, false) => (format!("both {} and {table}", own.name), "COMMIT before you write another table."),
                _ => {
                    (format!("{table} after {} has been renamed or dropped", own.name), "COMMIT before that statement.")
                }
            };
            let error = SqlState::FEATURE_NOT_SUPPORTED.error(format!("a transaction cannot write {message}"));
            return Err(error.with_hint(hint));
        }
        self.call = None;
        let locking = engine.leader.begin_write(&scope.login, &scope.namespace, table, &self.request_id);
        let locking = tokio::time::timeout(scope.timeout(), Box::pin(locking));
        let (call, granted) = locking.await.map_err(|_| {
            Error::new(Code::Timeout, format!("canceling statement due to a timeout while it waited for table {table}"))
                .with_hint("Another transaction may be writing the table, or its job may not be running.")
        })??;
        let mut current = scope.unpinned();
        current.log_index = granted.log_index;
        let (schema, own_name) = schema_and_name(table);
        let name = [schema.to_owned(), own_name.to_owned()];
        let tables = engine.tables(&current, &[&name]).await?;
        let version = current.version(current.find(&tables, &name).ok_or_else(|| undefined_table(scope, &name))?)?;
        match scope.pinned.as_ref().and_then(|pinned| pinned.get()) {
            Some(pinned) => {
                let seen = scope.find(pinned, &name).and_then(|table| scope.version(table).ok());
                if seen.is_none_or(|seen| seen.position != version.position) {
                    let error =
                        state::SERIALIZATION_FAILURE.error("could not serialize access due to concurrent update");
                    return Err(error.with_hint("Repeat the transaction."));
                }
            }
            None => scope.log_index = granted.log_index,
        }
        scope.pending = Some(Arc::new(PendingChanges::new(&scope.namespace, version)?));
        self.call = Some(call);
        Ok(granted.earlier_row_count)
    }

    /// Commits the pending changes, if there are any, and returns the warnings. The scope's next read sees them.
    pub(crate) async fn commit(&mut self, scope: &mut Scope) -> StatementResult<Vec<String>> {
        let open = self.call.take().zip(scope.pending.take());
        let Some((call, pending)) = open.filter(|(_, pending)| !pending.records.is_empty()) else {
            return Ok(Vec::new());
        };
        let committed = call.commit(&pending.records, pending.row_count).await?;
        scope.log_index = scope.log_index.max(committed.log_index);
        Ok(committed.warnings)
    }

    /// Returns to the pending changes of a savepoint. Without any, it releases the lock.
    pub(crate) fn roll_back(&mut self, scope: &mut Scope, earlier: Option<Arc<PendingChanges>>) {
        self.call.take_if(|_| earlier.is_none());
        scope.pending = earlier;
    }
}

impl Scope {
    /// Returns the locked table with the columns that a `COPY` fills.
    pub(crate) fn locked_target(&self, columns: &[String]) -> StatementResult<Target> {
        Target::new(&locked(self.pending.as_ref())?.base().definition, columns)
    }
}

fn locked<T>(pending: Option<T>) -> StatementResult<T> {
    pending.ok_or_else(|| StatementError::internal("a table is written without its lock"))
}

/// Returns the error for a transaction that exceeds [`WRITE_BYTES_MAX`].
pub(crate) fn too_large() -> StatementError {
    SqlState::PROGRAM_LIMIT_EXCEEDED
        .error(format!("a transaction cannot write more than {} MiB", WRITE_BYTES_MAX >> 20))
        .with_hint("Write the rows in several transactions.")
}
