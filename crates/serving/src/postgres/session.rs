//! The state of a session, its simple queries, and the statements that control it.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use pgwire::messages::PgWireFrontendMessage as Frontend;
use pgwire::messages::response::{CommandComplete, EmptyQueryResponse, ReadyForQuery, TransactionStatus};
use pgwire::messages::startup::ParameterStatus;
use tokio::sync::Notify;
use weir_pg_sql::syntax;
use weir_pg_types::{Datum, SqlState, Type};
use weir_types::{Code, Error};

use super::command::{Command, Fetch, TransactionCommand};
use super::encode::Formats;
use super::extended::Portal;
use super::forward::LeaderSession;
use super::output::{self, Limit};
use super::prepared::{PreparedStatement, no_statement};
use super::transaction::Transaction;
use super::wire::Wire;
use crate::error::{StatementError, StatementResult, state};
use crate::sql::session_settings::display_name;
use crate::sql::write::TableWriter;
use crate::sql::{Columns, Engine, Parameters, Plan, ReadStatement, Rows, Scope, SessionSettings};

/// The parameters whose changes the server reports.
const REPORTED: [&str; 14] = [
    "application_name",
    "client_encoding",
    "datestyle",
    "default_transaction_read_only",
    "in_hot_standby",
    "integer_datetimes",
    "intervalstyle",
    "is_superuser",
    "search_path",
    "server_encoding",
    "server_version",
    "session_authorization",
    "standard_conforming_strings",
    "timezone",
];
/// The maximum number of open portals and cursors in a session.
const PORTALS_MAX: usize = 64;
/// How often a statement that waits for a new table reports its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Session<'a> {
    pub(super) wire: &'a mut Wire,
    pub(super) engine: Arc<Engine>,
    pub(super) scope: Scope,
    pub(super) cancellation: Arc<Notify>,
    pub(super) statements: HashMap<String, Arc<PreparedStatement>>,
    /// The portals of the extended protocol and the cursors, which share their names.
    pub(super) portals: HashMap<String, Portal>,
    pub(super) leader_session: LeaderSession,
    pub(super) transaction: Option<Transaction>,
    pub(super) writer: TableWriter,
    /// The parameters as they were last reported to the client.
    reported_settings: Option<Arc<SessionSettings>>,
}

impl<'a> Session<'a> {
    pub(super) fn new(wire: &'a mut Wire, engine: Arc<Engine>, scope: Scope, cancellation: Arc<Notify>) -> Self {
        Self {
            wire,
            engine,
            scope,
            cancellation,
            statements: HashMap::new(),
            portals: HashMap::new(),
            leader_session: LeaderSession::default(),
            transaction: None,
            writer: TableWriter::default(),
            reported_settings: None,
        }
    }

    /// Handles messages until the client leaves.
    pub(super) async fn run(&mut self) -> io::Result<()> {
        self.send_ready();
        // After an error in the extended protocol, all messages up to the next Sync are skipped.
        let mut is_skipping = false;
        loop {
            let result = match self.wire.receive().await? {
                Frontend::Terminate(_) => return Ok(()),
                Frontend::Sync(_) => {
                    is_skipping = false;
                    self.send_ready();
                    continue;
                }
                _ if is_skipping => continue,
                Frontend::Query(query) => {
                    if let Err(error) = self.simple_query(&query.query).await {
                        self.fail(&error);
                    }
                    self.send_ready();
                    continue;
                }
                Frontend::Parse(message) => self.parse(message).await,
                Frontend::Bind(message) => self.bind(message).await,
                Frontend::Describe(message) => self.describe(message).await,
                Frontend::Execute(message) => self.execute_portal(message).await,
                Frontend::Close(message) => self.close(message),
                // The rest of the data of a `COPY` that has failed.
                Frontend::CopyData(_) | Frontend::CopyDone(_) | Frontend::CopyFail(_) => continue,
                Frontend::Flush(_) => self.wire.flush().await.map(Ok)?,
                _ => return Err(io::Error::new(io::ErrorKind::InvalidData, "unexpected message")),
            };
            if let Err(error) = result {
                self.fail(&error);
                is_skipping = true;
            }
        }
    }

    fn fail(&mut self, error: &StatementError) {
        self.wire.send_error("ERROR", error);
        self.transaction.iter_mut().for_each(|transaction| transaction.has_failed = true);
    }

    pub(super) fn notify(&mut self, message: &str) {
        if self.scope.settings.wants_messages("notice") {
            self.wire.send_notice(message);
        }
    }

    pub(super) fn warn(&mut self, message: &str) {
        if self.scope.settings.wants_messages("warning") {
            self.wire.send_warning(message);
        }
    }

    fn report_settings(&mut self) {
        let settings = &self.scope.settings;
        if self.reported_settings.as_ref().is_some_and(|reported| Arc::ptr_eq(reported, settings)) {
            return;
        }
        let reported = self.reported_settings.replace(Arc::clone(settings));
        for name in REPORTED {
            let previous = reported.as_ref().and_then(|reported| reported.get(name));
            if let Some(value) = settings.get(name).filter(|value| previous != Some(value)) {
                self.wire.send(&ParameterStatus::new(display_name(name).to_owned(), value.to_owned()));
            }
        }
    }

    fn send_ready(&mut self) {
        self.report_settings();
        let status = match &self.transaction {
            Some(transaction) if transaction.has_failed => TransactionStatus::Error,
            Some(_) => TransactionStatus::Transaction,
            None => {
                self.portals.retain(|_, portal| portal.outlives_transaction);
                TransactionStatus::Idle
            }
        };
        self.wire.send(&ReadyForQuery::new(status));
    }

    /// Splits a text into statements, with the names that the session's tables have now.
    pub(super) async fn split<'t>(&mut self, text: &'t str) -> StatementResult<Vec<syntax::Statement<'t>>> {
        let scope = self.scope.unpinned();
        let tables = output::interruptible(self.wire, &self.cancellation, self.engine.tables(&scope, &[])).await?;
        syntax::split(text, &tables.cased_names)
    }

    async fn simple_query(&mut self, text: &str) -> StatementResult<()> {
        let statements = self.split(text).await?;
        if statements.is_empty() {
            self.wire.send(&EmptyQueryResponse::new());
        }
        for statement in statements {
            let command = Command::parse(statement)?;
            let formats = Formats::default();
            self.check_transaction(&command)?;
            match self.open(&command, &Parameters::default()).await? {
                Some(mut rows) => {
                    self.wire.send(&formats.describe(rows.columns())?);
                    let sent = self.send_rows(&mut rows, &formats, Limit::NONE).await?;
                    self.complete(&result_tag(&command, sent.rows));
                }
                None => {
                    if let Some(columns) = self.fetched_columns(&command)? {
                        self.wire.send(&formats.describe(&columns)?);
                    }
                    self.execute(&command, &Parameters::default(), &formats).await?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn check_transaction(&self, command: &Command) -> StatementResult<()> {
        if self.transaction.as_ref().is_some_and(|transaction| transaction.has_failed) && !command.ends_failure() {
            let message = "current transaction is aborted, commands ignored until end of transaction block";
            return Err(StatementError::new(
                state::IN_FAILED_TRANSACTION,
                Error::new(Code::FailedPrecondition, message),
            ));
        }
        Ok(())
    }

    /// Starts a statement that only returns rows. Returns `None` for any other statement.
    pub(super) async fn open(&mut self, command: &Command, parameters: &Parameters) -> StatementResult<Option<Rows>> {
        match command {
            Command::Read(read) => self.read(read, parameters).await.map(Some),
            Command::Describe(text) => Box::pin(self.describe_at_leader(text)).await.map(Some),
            Command::Execute { name, arguments } => {
                Box::pin(self.open_prepared(name, arguments.as_ref())).await.map(Some)
            }
            Command::Show(Some(name)) => {
                let unknown = || Error::not_found(format!("unrecognized configuration parameter \"{name}\""));
                let value = self.scope.settings.get(name).ok_or_else(unknown)?;
                Ok(Some(Rows::of_text(&[display_name(name)], vec![value.into()])))
            }
            Command::Show(None) => {
                let row = |(name, value): (String, String)| [name.into(), value.into(), Datum::Null];
                let values = self.scope.settings.all().into_iter().flat_map(row).collect();
                Ok(Some(Rows::of_text(&["name", "setting", "description"], values)))
            }
            _ => Ok(None),
        }
    }

    /// Plans a statement, and reports the progress of the tables for which it waits.
    pub(super) async fn plan(&mut self, read: &Arc<ReadStatement>, parameter_types: &[Type]) -> StatementResult<Plan> {
        let engine = Arc::clone(&self.engine);
        let scope = self.scope.clone();
        let mut planning = std::pin::pin!(engine.plan(&scope, read, parameter_types));
        loop {
            let step = async { tokio::time::timeout(PROGRESS_INTERVAL, &mut planning).await.ok().transpose() };
            if let Some(plan) = output::interruptible(self.wire, &self.cancellation, step).await? {
                return Ok(plan);
            }
            engine.awaited_tables(&scope, read).iter().for_each(|message| self.notify(message));
            self.wire.flush().await.map_err(output::disconnected)?;
        }
    }

    pub(super) async fn read(&mut self, read: &Arc<ReadStatement>, parameters: &Parameters) -> StatementResult<Rows> {
        if parameters.values.len() < read.parameter_count() {
            let message = format!("there is no parameter ${}", read.parameter_count());
            return Err(SqlState::UNDEFINED_PARAMETER.error(message));
        }
        let plan = self.plan(read, &parameters.types).await?;
        if let Some(message) = plan.stale_tables.first().filter(|_| self.scope.settings.rejects_stale_tables()) {
            return Err(Error::new(Code::FailedPrecondition, message).into());
        }
        plan.stale_tables.iter().chain(&plan.divergent_views).for_each(|message| self.warn(message));
        Ok(plan.start(&self.engine, parameters.values.clone()))
    }

    /// Executes a statement that [`Session::open`] does not start.
    pub(super) async fn execute(
        &mut self,
        command: &Command,
        parameters: &Parameters,
        formats: &Formats,
    ) -> StatementResult<()> {
        let tag = match command {
            Command::Empty => {
                self.wire.send(&EmptyQueryResponse::new());
                return Ok(());
            }
            Command::Read(_) | Command::Describe(_) | Command::Execute { .. } | Command::Show(_) => {
                return Err(Error::internal("a query was not opened").into());
            }
            Command::Copy(read, options) => {
                let mut rows = self.read(read, parameters).await?;
                format!("COPY {}", Box::pin(self.copy_rows(&mut rows, options)).await?)
            }
            Command::Declare { cursor, read, outlives_transaction } => {
                let rows = self.read(read, parameters).await?;
                self.add_portal(cursor.clone(), Portal::cursor(rows, *outlives_transaction))?;
                "DECLARE CURSOR".to_owned()
            }
            Command::Prepare { name, types, read, text_bytes } => {
                Box::pin(self.prepare_query(name, types.as_ref(), read, *text_bytes)).await?;
                "PREPARE".to_owned()
            }
            Command::Fetch(fetch) => Box::pin(self.fetch(fetch, formats)).await?,
            Command::BeginStatementSet(text) => self.leader_session.begin_set(text)?.to_owned(),
            Command::End if self.leader_session.is_in_set() => Box::pin(self.end_statement_set()).await?.to_owned(),
            Command::Write(statement, text) => Box::pin(self.write(statement, text, parameters)).await?,
            Command::CopyIn(copy) => format!("COPY {}", Box::pin(self.copy_in(copy)).await?),
            Command::Transaction(TransactionCommand::Commit) | Command::End => {
                Box::pin(self.commit()).await?.to_owned()
            }
            Command::Forward { text, tag } => {
                Box::pin(self.forward(text)).await?;
                tag.clone()
            }
            other => self.control(other)?.to_owned(),
        };
        self.complete(&tag);
        Ok(())
    }

    /// Executes a statement that changes only the session, and returns its command tag.
    fn control(&mut self, command: &Command) -> StatementResult<&'static str> {
        Ok(match command {
            Command::Transaction(command) => self.control_transaction(command)?,
            Command::Set(changes, tag) => self.change_settings(changes).map(|()| tag)?,
            Command::ResetAll => self.change_settings(&self.scope.settings.resets()).map(|()| "RESET")?,
            Command::Close(Some(cursor)) => {
                self.portals.remove(cursor).map(|_| "CLOSE CURSOR").ok_or_else(|| no_portal(cursor))?
            }
            Command::Close(None) => {
                self.portals.clear();
                "CLOSE CURSOR ALL"
            }
            Command::Deallocate(Some(name)) => {
                self.statements.remove(name).map(|_| "DEALLOCATE").ok_or_else(|| no_statement(name))?
            }
            Command::Deallocate(None) => {
                self.statements.clear();
                "DEALLOCATE ALL"
            }
            Command::DiscardAll if self.transaction.is_some() => {
                return Err(state::ACTIVE_TRANSACTION.error("DISCARD ALL cannot run inside a transaction block"));
            }
            Command::DiscardAll => {
                self.statements.clear();
                self.portals.clear();
                self.leader_session = LeaderSession::default();
                self.change_settings(&self.scope.settings.resets()).map(|()| "DISCARD ALL")?
            }
            Command::Ignored(tag) => tag,
            _ => return Err(Error::internal("a statement does not control the session").into()),
        })
    }

    pub(super) fn add_portal(&mut self, name: String, portal: Portal) -> StatementResult<()> {
        if !name.is_empty() && self.portals.contains_key(&name) {
            return Err(state::DUPLICATE_CURSOR.error(format!("cursor \"{name}\" already exists")));
        }
        if !name.is_empty() && self.portals.len() >= PORTALS_MAX {
            return Err(
                Error::new(Code::ResourceExhausted, format!("the session has {PORTALS_MAX} open cursors")).into()
            );
        }
        self.portals.insert(name, portal);
        Ok(())
    }

    /// Returns the columns of a `FETCH`, or `None` for any other statement.
    pub(super) fn fetched_columns(&self, command: &Command) -> StatementResult<Option<Columns>> {
        let Command::Fetch(Fetch { cursor, discards_rows: false, .. }) = command else { return Ok(None) };
        let rows = self.portals.get(cursor).and_then(|portal| portal.rows.as_ref()).ok_or_else(|| no_portal(cursor))?;
        Ok(Some(Arc::clone(rows.columns())))
    }

    async fn fetch(&mut self, fetch: &Fetch, formats: &Formats) -> StatementResult<String> {
        let Fetch { cursor, rows_max, timeout, discards_rows } = fetch;
        let mut rows =
            self.portals.get_mut(cursor).and_then(|portal| portal.rows.take()).ok_or_else(|| no_portal(cursor))?;
        let limit =
            Limit { rows_max: *rows_max, ends_at_pause: true, timeout: *timeout, discards_rows: *discards_rows };
        // After an error the cursor has no rows, so that no later FETCH can skip those that were lost.
        let sent = self.send_rows(&mut rows, formats, limit).await?;
        self.portals.entry(cursor.clone()).and_modify(|portal| portal.rows = Some(rows));
        Ok(format!("{} {}", if *discards_rows { "MOVE" } else { "FETCH" }, sent.rows))
    }

    pub(super) fn complete(&mut self, tag: &str) {
        self.wire.send(&CommandComplete::new(tag.to_owned()));
    }
}

/// Returns the command tag of a statement that has returned `rows` rows.
pub(super) fn result_tag(command: &Command, rows: usize) -> String {
    if matches!(command, Command::Show(_)) { "SHOW".to_owned() } else { format!("SELECT {rows}") }
}

pub(super) fn no_portal(name: &str) -> StatementError {
    StatementError::new(state::UNDEFINED_CURSOR, Error::not_found(format!("cursor \"{name}\" does not exist")))
}
