//! A database connection that reconnects and repeats failed requests.
//!
//! A session that has reported an error is discarded, which rolls back its transaction. The server's time limit is
//! shorter than the client's, so a statement that the client abandons no longer holds locks.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::{Instant, sleep, timeout};
use weir_connector_kinds::jdbc::{LOCK_TIMEOUT, RETRY_TIMEOUT, STATEMENT_TIMEOUT};
use weir_database_client::{ConnectionSettings, Dialect, Session, TableDescription, TableName};
use weir_dataflow::warnings::SourceWarnings;
use weir_dataflow::write_lease::WriteLease;
use weir_net::outbound::jittered;
use weir_types::backoff::Backoff;
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use super::pool::SessionPool;

pub(super) const RETRIES_DEFAULT: u64 = 3;
const TIMEOUT_DEFAULT_MS: u64 = 60_000;

/// How much longer than the server the client waits for a statement.
const CLIENT_GRACE: Duration = Duration::from_secs(10);

/// Work that can be repeated on a new session.
#[async_trait]
pub(super) trait Request: Send {
    type Response: Send;

    async fn send(&mut self, session: &mut Session) -> Result<Self::Response>;

    /// Returns a number that grows when a failed attempt has made progress. Such an attempt resets the retries.
    fn progress(&self) -> u64 {
        0
    }
}

/// Requests the description of a declared table.
pub(super) struct DescribeRequest<'a>(pub(super) &'a ConnectorSpec);

#[async_trait]
impl Request for DescribeRequest<'_> {
    type Response = TableDescription;

    async fn send(&mut self, session: &mut Session) -> Result<TableDescription> {
        session.describe_declared(self.0).await
    }
}

/// Requests whether the delete of a row changes other rows of its table, through a foreign key such as `ON DELETE CASCADE`.
pub(super) struct CascadeRequest<'a>(pub(super) &'a TableName);

#[async_trait]
impl Request for CascadeRequest<'_> {
    type Response = bool;

    async fn send(&mut self, session: &mut Session) -> Result<bool> {
        let dialect = session.dialect();
        let query = match dialect {
            Dialect::Postgres => format!(
                "SELECT conname::text FROM pg_constraint
                 WHERE contype = 'f' AND confdeltype NOT IN ('a', 'r') AND confrelid = conrelid AND conrelid = to_regclass({})",
                dialect.literal(&dialect.quote_table(self.0))
            ),
            Dialect::MySql => format!(
                "SELECT CONSTRAINT_NAME FROM information_schema.REFERENTIAL_CONSTRAINTS
                 WHERE CONSTRAINT_SCHEMA = {} AND TABLE_NAME = {} AND DELETE_RULE IN ('CASCADE', 'SET NULL')
                     AND UNIQUE_CONSTRAINT_SCHEMA = CONSTRAINT_SCHEMA AND REFERENCED_TABLE_NAME = TABLE_NAME",
                dialect.literal(self.0.schema.as_deref().unwrap_or_default()),
                dialect.literal(&self.0.name)
            ),
        };
        Ok(!session.strings(&query).await?.is_empty())
    }
}

/// Runs statements in one transaction.
pub(super) struct Transaction {
    statements: Vec<String>,
    end: &'static str,
}

impl Transaction {
    pub(super) fn new(statements: Vec<String>) -> Self {
        Self { statements, end: "COMMIT" }
    }

    /// Creates a transaction that only finds out whether the statements succeed.
    pub(super) fn trial(statements: Vec<String>) -> Self {
        Self { statements, end: "ROLLBACK" }
    }
}

#[async_trait]
impl Request for Transaction {
    type Response = ();

    async fn send(&mut self, session: &mut Session) -> Result<()> {
        session.execute("BEGIN").await?;
        for statement in &self.statements {
            session.execute(statement).await?;
        }
        session.execute(self.end).await
    }
}

/// Runs statements in one transaction, which is committed only if the lease is still held afterwards. The statements
/// have locked their rows by then, so the writes of a later attempt follow the commit.
pub(super) struct LeasedTransaction<'a> {
    pub(super) statements: &'a [String],
    pub(super) lease: &'a WriteLease,
}

#[async_trait]
impl Request for LeasedTransaction<'_> {
    /// Whether the transaction was committed.
    type Response = bool;

    async fn send(&mut self, session: &mut Session) -> Result<bool> {
        session.execute("BEGIN").await?;
        for statement in self.statements {
            session.execute(statement).await?;
        }
        let is_held = self.lease.is_held();
        session.execute(if is_held { "COMMIT" } else { "ROLLBACK" }).await.map(|()| is_held)
    }
}

pub(super) struct Link {
    /// The table's name in the script.
    name: String,
    settings: ConnectionSettings,
    session: Option<Session>,
    /// Keeps the session between requests, if the link shares its connections.
    pool: Option<Arc<SessionPool>>,
    retries: u64,
    reconnect_timeout: Duration,
    statement_timeout: Option<Duration>,
    lock_timeout: Option<Duration>,
    /// Receives the errors that are retried.
    warnings: SourceWarnings,
}

impl Link {
    /// Creates a link, which connects on its first request.
    pub(super) fn new(name: &str, table: &ConnectorSpec, retries: u64, warnings: SourceWarnings) -> Result<Self> {
        let duration = |key| table.duration_ms(key, TIMEOUT_DEFAULT_MS).map(Duration::from_millis);
        Ok(Self {
            name: name.to_owned(),
            settings: ConnectionSettings::from_url_options(table)?,
            session: None,
            pool: None,
            retries,
            reconnect_timeout: duration(RETRY_TIMEOUT)?,
            statement_timeout: Some(duration(STATEMENT_TIMEOUT)?),
            lock_timeout: table.text(LOCK_TIMEOUT).map(|_| duration(LOCK_TIMEOUT)).transpose()?,
            warnings,
        })
    }

    /// Removes the time limit, for a scan that lasts as long as the job takes to process its rows.
    pub(super) fn without_statement_timeout(mut self) -> Self {
        self.statement_timeout = None;
        self
    }

    pub(super) fn with_pool(mut self, pool: Option<Arc<SessionPool>>) -> Self {
        self.pool = pool;
        self
    }

    /// Sends a request until it succeeds, fails permanently or has used up its retries.
    pub(super) async fn run<R: Request>(&mut self, request: &mut R) -> Result<R::Response> {
        let Some(pool) = self.pool.clone() else { return self.send_with_retries(request).await };
        let (_permit, idle) = pool.acquire().await;
        self.session = idle;
        let response = self.send_with_retries(request).await;
        self.session.take().into_iter().for_each(|session| pool.release(session));
        response
    }

    async fn send_with_retries<R: Request>(&mut self, request: &mut R) -> Result<R::Response> {
        let limit = self.statement_timeout.map_or(Duration::MAX, |limit| limit + CLIENT_GRACE);
        let mut backoff = Backoff::default();
        let mut failures = 0;
        loop {
            let mut session = match self.session.take() {
                Some(session) => session,
                None => self.reconnect().await?,
            };
            let progress = request.progress();
            let error = match timeout(limit, request.send(&mut session)).await {
                Ok(Ok(response)) => {
                    self.session = Some(session);
                    return Ok(response);
                }
                Ok(Err(error)) => error,
                Err(_) => no_response(),
            };
            drop(session);
            failures = if request.progress() > progress { 1 } else { failures + 1 };
            if !error.code.is_retryable() || failures > self.retries {
                return Err(error);
            }
            self.report(error);
            sleep(jittered(backoff.failed())).await;
        }
    }

    async fn reconnect(&mut self) -> Result<Session> {
        let started = Instant::now();
        let mut backoff = Backoff::default();
        loop {
            match connect(&self.settings, self.statement_timeout, self.lock_timeout).await {
                Ok(session) => {
                    self.warnings.clear(&self.name);
                    return Ok(session);
                }
                Err(error) if error.code.is_retryable() && started.elapsed() < self.reconnect_timeout => {
                    let pause = jittered(backoff.failed());
                    if backoff.should_log() {
                        self.report(error);
                    }
                    sleep(pause).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    fn report(&self, error: Error) {
        // A retryable code would mark the chain's input as unreachable. Only a scan has no statement timeout.
        let code = if self.statement_timeout.is_some() { Code::Io } else { error.code };
        self.warnings
            .raise(&self.name, Error { message: format!("table {}: {}", self.name, error.message), code, ..error });
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        if let Some(idle) = self.session.take() {
            idle.close();
        }
    }
}

async fn connect(
    settings: &ConnectionSettings,
    statement_timeout: Option<Duration>,
    lock_timeout: Option<Duration>,
) -> Result<Session> {
    let mut session = Session::connect(settings).await?;
    if let Some(limit) = statement_timeout {
        timeout(settings.connect_timeout, session.limit_statements(limit)).await.map_err(|_| no_response())??;
    }
    if let Some(limit) = lock_timeout {
        timeout(settings.connect_timeout, session.limit_lock_waits(limit)).await.map_err(|_| no_response())??;
    }
    Ok(session)
}

fn no_response() -> Error {
    Error::new(Code::Timeout, "the database did not respond in time")
        .with_hint(format!("Check the server, or raise '{STATEMENT_TIMEOUT}'."))
}
