//! The state of a session, its simple queries, and the statements that control it.
//!
//! A transaction changes nothing, so it has only two effects: its cursors end with it, and at the levels REPEATABLE READ
//! and SERIALIZABLE all of its statements read the same versions.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::Arc;

use arrow::array::{RecordBatch, StringArray};
use pgwire::messages::PgWireFrontendMessage as Frontend;
use pgwire::messages::response::{CommandComplete, EmptyQueryResponse, ReadyForQuery, TransactionStatus};
use pgwire::messages::startup::ParameterStatus;
use tokio::sync::Notify;
use weir_types::{Code, Error};

use super::command::{Command, Fetch};
use super::encode::Formats;
use super::extended::{Portal, PreparedStatement};
use super::forward::LeaderSession;
use super::output::{self, Limit};
use super::settings::{self, DEFAULT_ISOLATION, ISOLATION, READ_COMMITTED, REPORTED};
use super::wire::Wire;
use crate::error::{StatementError, StatementResult, state};
use crate::sql::{Engine, Parameter, Read, Rows, Scope, syntax};

/// The maximum number of open portals and cursors in a session.
const PORTALS_MAX: usize = 64;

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
    transaction: Option<Transaction>,
    /// The parameters at the start of the session, to which `RESET` returns.
    initial_settings: Arc<BTreeMap<String, String>>,
    /// The parameters as they were last reported to the client.
    reported_settings: Arc<BTreeMap<String, String>>,
}

#[derive(Debug, Default)]
struct Transaction {
    is_read_only: bool,
    has_failed: bool,
    /// The earlier values of the parameters that were set for this transaction only.
    replaced_settings: BTreeMap<String, String>,
}

impl<'a> Session<'a> {
    pub(super) fn new(
        wire: &'a mut Wire,
        engine: Arc<Engine>,
        mut scope: Scope,
        cancellation: Arc<Notify>,
        parameters: BTreeMap<String, String>,
    ) -> StatementResult<Self> {
        settings::initialise(&mut scope, parameters, engine.statement_timeout)?;
        Ok(Self {
            wire,
            engine,
            initial_settings: Arc::clone(&scope.settings),
            reported_settings: Arc::default(),
            scope,
            cancellation,
            statements: HashMap::new(),
            portals: HashMap::new(),
            leader_session: LeaderSession::default(),
            transaction: None,
        })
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

    fn send_ready(&mut self) {
        if !Arc::ptr_eq(&self.reported_settings, &self.scope.settings) {
            for name in REPORTED {
                let key = name.to_lowercase();
                if let Some(value) =
                    self.scope.settings.get(&key).filter(|value| self.reported_settings.get(&key) != Some(value))
                {
                    self.wire.send(&ParameterStatus::new(name.to_owned(), value.clone()));
                }
            }
            self.reported_settings = Arc::clone(&self.scope.settings);
        }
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
        Ok(syntax::split(text, &tables.cased_names)?)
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
            match self.open(&command, &[]).await? {
                Some(mut rows) => {
                    self.wire.send(&formats.describe(rows.schema())?);
                    let sent = self.send_rows(&mut rows, &formats, Limit::NONE).await?;
                    self.complete(&result_tag(&command, sent.rows));
                }
                None => {
                    if let Some(schema) = self.fetched_schema(&command)? {
                        self.wire.send(&formats.describe(&schema)?);
                    }
                    self.execute(&command, &[], &formats).await?;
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
    pub(super) async fn open(&mut self, command: &Command, parameters: &[Parameter]) -> StatementResult<Option<Rows>> {
        match command {
            Command::Read(read) => self.read(read, parameters).await.map(Some),
            Command::Describe(text) => Box::pin(self.describe_at_leader(text)).await.map(Some),
            Command::Show(name) => {
                let unknown = || Error::not_found(format!("unrecognized configuration parameter \"{name}\""));
                let value = StringArray::from_iter_values([self.scope.settings.get(name).ok_or_else(unknown)?]);
                let batch = RecordBatch::try_from_iter([(name, Arc::new(value) as _)])?;
                Ok(Some(Rows::ready(batch.schema(), Some(Ok(batch)))))
            }
            _ => Ok(None),
        }
    }

    async fn read(&mut self, read: &Arc<Read>, parameters: &[Parameter]) -> StatementResult<Rows> {
        if parameters.len() < read.parameter_count() {
            return Err(StatementError::invalid("42P02", format!("there is no parameter ${}", read.parameter_count())));
        }
        let plan =
            output::interruptible(self.wire, &self.cancellation, self.engine.plan(&self.scope, read, parameters))
                .await?;
        if let Some(message) = plan.stale_tables.first().filter(|_| settings::rejects_stale_tables(&self.scope)) {
            return Err(Error::new(Code::FailedPrecondition, message).into());
        }
        plan.stale_tables.iter().for_each(|message| self.wire.send_warning(message));
        Ok(plan.start(&self.engine, &self.scope))
    }

    /// Executes a statement that [`Session::open`] does not start.
    pub(super) async fn execute(
        &mut self,
        command: &Command,
        parameters: &[Parameter],
        formats: &Formats,
    ) -> StatementResult<()> {
        let tag = match command {
            Command::Empty => {
                self.wire.send(&EmptyQueryResponse::new());
                return Ok(());
            }
            Command::Read(_) | Command::Describe(_) | Command::Show(_) => {
                return Err(Error::internal("a query was not opened").into());
            }
            Command::Copy(read, format) => {
                let mut rows = self.read(read, parameters).await?;
                format!("COPY {}", Box::pin(self.copy_rows(&mut rows, *format)).await?)
            }
            Command::Declare { cursor, read, outlives_transaction } => {
                let rows = self.read(read, parameters).await?;
                self.add_portal(cursor.clone(), Portal::cursor(rows, *outlives_transaction))?;
                "DECLARE CURSOR".to_owned()
            }
            Command::Fetch(fetch) => Box::pin(self.fetch(fetch, formats)).await?,
            Command::BeginStatementSet(text) => self.leader_session.begin_set(text)?.to_owned(),
            Command::End if self.leader_session.is_in_set() => Box::pin(self.end_statement_set()).await?.to_owned(),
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
            Command::Begin { isolation, is_read_only } => {
                if self.transaction.is_none() {
                    self.transaction = Some(Transaction { is_read_only: *is_read_only, ..Transaction::default() });
                    let default = self.scope.settings.get(DEFAULT_ISOLATION).cloned();
                    self.set(ISOLATION, isolation.clone().or(default).as_deref(), true)?;
                }
                "BEGIN"
            }
            Command::Commit | Command::End | Command::Rollback => {
                let has_failed = self.end_transaction()?;
                self.leader_session.discard_set();
                if has_failed || matches!(command, Command::Rollback) { "ROLLBACK" } else { "COMMIT" }
            }
            Command::Recover => {
                self.transaction.iter_mut().for_each(|transaction| transaction.has_failed = false);
                "ROLLBACK"
            }
            Command::Set { name, value, is_local } => {
                self.set(name, value.as_deref(), *is_local)?;
                if value.is_some() { "SET" } else { "RESET" }
            }
            Command::ResetAll => self.reset_all().map(|()| "RESET")?,
            Command::Close(Some(cursor)) => {
                self.portals.remove(cursor).map(|_| "CLOSE CURSOR").ok_or_else(|| no_portal(cursor))?
            }
            Command::Close(None) => {
                self.portals.clear();
                "CLOSE CURSOR ALL"
            }
            Command::Deallocate(name) => {
                self.statements.retain(|own, _| name.as_ref().is_some_and(|name| name != own));
                if name.is_some() { "DEALLOCATE" } else { "DEALLOCATE ALL" }
            }
            Command::DiscardAll => {
                self.statements.clear();
                self.portals.clear();
                self.leader_session = LeaderSession::default();
                self.reset_all().map(|()| "DISCARD ALL")?
            }
            Command::Ignored(tag) => tag,
            _ => return Err(Error::internal("a statement does not control the session").into()),
        })
    }

    /// Sets a parameter, or resets it if there is no `value`.
    pub(super) fn set(&mut self, name: &str, value: Option<&str>, is_local: bool) -> StatementResult<()> {
        let initial = Arc::clone(&self.initial_settings);
        let value = value.or(initial.get(name).map(String::as_str)).unwrap_or_default();
        let previous = self.scope.settings.get(name).cloned().unwrap_or_default();
        if is_local && self.transaction.is_none() {
            return Ok(());
        }
        if previous != value {
            settings::set(&mut self.scope, name, value, self.engine.statement_timeout)?;
        }
        if let Some(transaction) = &mut self.transaction {
            if is_local {
                transaction.replaced_settings.entry(name.to_owned()).or_insert(previous);
            }
            if name == ISOLATION {
                self.scope.pinned = (!value.eq_ignore_ascii_case(READ_COMMITTED))
                    .then(|| self.scope.pinned.clone().unwrap_or_default());
            }
        }
        Ok(())
    }

    pub(super) fn is_read_only(&self) -> bool {
        self.transaction.as_ref().is_some_and(|transaction| transaction.is_read_only)
    }

    fn reset_all(&mut self) -> StatementResult<()> {
        let names: Vec<String> = self.scope.settings.keys().cloned().collect();
        names.iter().try_for_each(|name| self.set(name, None, false))
    }

    /// Ends the transaction, and returns whether it had failed.
    fn end_transaction(&mut self) -> StatementResult<bool> {
        let Transaction { has_failed, replaced_settings, .. } = self.transaction.take().unwrap_or_default();
        self.scope.pinned = None;
        self.portals.retain(|_, portal| portal.outlives_transaction);
        replaced_settings.iter().try_for_each(|(name, value)| self.set(name, Some(value), false))?;
        Ok(has_failed)
    }

    pub(super) fn add_portal(&mut self, name: String, portal: Portal) -> StatementResult<()> {
        if !name.is_empty() && self.portals.contains_key(&name) {
            return Err(StatementError::invalid(state::DUPLICATE_CURSOR, format!("cursor \"{name}\" already exists")));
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
    pub(super) fn fetched_schema(&self, command: &Command) -> StatementResult<Option<arrow::datatypes::SchemaRef>> {
        let Command::Fetch(Fetch { cursor, discards_rows: false, .. }) = command else { return Ok(None) };
        let rows = self.portals.get(cursor).and_then(|portal| portal.rows.as_ref()).ok_or_else(|| no_portal(cursor))?;
        Ok(Some(Arc::clone(rows.schema())))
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
