//! Sends Weir's own statements to the leader, and keeps the part of the session that they change.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, StringArray};
use serde_json::{Map, Value};
use weir_types::declared;
use weir_types::{Code, Error};

use super::output;
use super::session::Session;
use super::settings::SEARCH_PATH;
use crate::error::{StatementError, StatementResult, state};
use crate::leader::Executed;
use crate::sql::Rows;

/// The maximum length of a statement set, which is that of a script.
const SET_BYTES_MAX: usize = 1 << 20;

/// The session as the leader knows it.
#[derive(Debug, Default)]
pub(super) struct LeaderSession {
    session: declared::Session,
    /// The text of the statement set that is being collected. Clients such as psql send its statements one by one.
    statement_set: Option<String>,
}

impl LeaderSession {
    pub(super) fn is_in_set(&self) -> bool {
        self.statement_set.is_some()
    }

    pub(super) fn discard_set(&mut self) {
        self.statement_set = None;
    }

    /// Begins a statement set, and returns the command tag.
    pub(super) fn begin_set(&mut self, text: &str) -> StatementResult<&'static str> {
        if self.statement_set.replace(format!("{text}\n;")).is_some() {
            self.statement_set = None;
            return Err(Error::new(Code::InvalidSql, "a statement set has no END").with_hint("Begin it again.").into());
        }
        Ok("BEGIN STATEMENT SET")
    }
}

impl Session<'_> {
    /// Executes a statement, or adds it to the current statement set.
    pub(super) async fn forward(&mut self, text: &str) -> StatementResult<()> {
        if self.is_read_only() {
            let error =
                Error::new(Code::FailedPrecondition, "cannot execute this statement in a read-only transaction");
            return Err(StatementError::new(state::READ_ONLY_TRANSACTION, error));
        }
        if let Some(set) = &mut self.leader_session.statement_set {
            // A set that is too long keeps its mark, so that its END fails and none of its statements runs alone.
            if set.len() <= SET_BYTES_MAX {
                *set += &format!("\n{text}\n;");
            }
            return Ok(());
        }
        let executed = self.execute_at_leader(text).await?;
        executed.job.iter().for_each(|(id, name)| self.wire.send_notice(&format!("job {id} ({name}) submitted")));
        executed.text.lines().for_each(|line| self.wire.send_notice(line));
        // The session's next read must see the effect.
        let grant = self.engine.leader.open_tables(&self.scope.login, &self.scope.namespace);
        let grant = output::interruptible(self.wire, &self.cancellation, async { Ok(grant.await?) }).await?;
        self.scope.log_index = grant.log_index;
        self.scope.pinned = self.scope.pinned.as_ref().map(|_| Arc::default());
        Ok(())
    }

    /// Executes the collected statement set, and returns the command tag.
    pub(super) async fn end_statement_set(&mut self) -> StatementResult<&'static str> {
        let set = self.leader_session.statement_set.take().unwrap_or_default();
        self.forward(&format!("{set}\nEND")).await.map(|()| "END")
    }

    /// Returns the result of a SHOW, DESCRIBE or EXPLAIN. All of its columns are strings.
    pub(super) async fn describe_at_leader(&mut self, text: &str) -> StatementResult<Rows> {
        let is_list = text.trim_start().get(..4).is_some_and(|word| word.eq_ignore_ascii_case("show"));
        let Executed { text, rows, .. } = self.execute_at_leader(text).await?;
        let objects: Vec<Map<String, Value>> = rows.iter().filter_map(|row| serde_json::from_str(row).ok()).collect();
        let cell =
            |value: &Value| (!value.is_null()).then(|| value.as_str().map_or_else(|| value.to_string(), str::to_owned));
        let column = |name: &String| -> ArrayRef {
            Arc::new(objects.iter().map(|object| cell(object.get(name)?)).collect::<StringArray>())
        };
        let batch = match objects.first() {
            Some(first) => {
                // The members of an object have no order, so put those first that identify the row.
                let mut names: Vec<&String> = first.keys().collect();
                names.sort_by_key(|name| (!name.ends_with("name"), !["type", "status"].contains(&name.as_str())));
                RecordBatch::try_from_iter(names.into_iter().map(|name| (name, column(name))))?
            }
            None => {
                // The text of an empty list is its header.
                let lines: StringArray = text.lines().filter(|_| !is_list).map(Some).collect();
                RecordBatch::try_from_iter([("result", Arc::new(lines) as ArrayRef)])?
            }
        };
        Ok(Rows::ready(batch.schema(), Some(Ok(batch))))
    }

    async fn execute_at_leader(&mut self, text: &str) -> StatementResult<Executed> {
        let database = self.scope.database().to_owned();
        let session = declared::Session { database: database.clone(), ..self.leader_session.session.clone() };
        let call = self.engine.leader.execute(&self.scope.login, &self.scope.namespace, session, text.to_owned());
        let mut executed =
            output::interruptible(self.wire, &self.cancellation, async { Ok(Box::pin(call).await?) }).await?;
        executed.warnings.iter().for_each(|warning| self.wire.send_warning(warning));
        if let Some(session) = executed.session.take() {
            self.scope.set_database(&session.database);
            if self.scope.database() != database {
                let schema = self.scope.schema().to_owned();
                self.set(SEARCH_PATH, Some(&schema), false)?;
            }
            self.leader_session.session = session;
        }
        Ok(executed)
    }
}
