//! A connection with the same interface for all databases.

use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Value};
use weir_connector_kinds::jdbc::{COUNT_COLUMN, COUNTS_ROWS, TABLE_NAME, subquery, time_zone_property};
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use crate::{ColumnDescription, ConnectionSettings, Dialect, TableDescription, TableName, mysql, postgres};

/// A connection to a database. Dropping it closes the socket, which rolls back an open transaction.
///
/// A PostgreSQL connection may lead to a pooler in transaction mode, so no statement may change the state of the session.
pub struct Session(Client);

enum Client {
    Postgres(postgres::StatelessClient),
    /// The connection is `None` only while the session is being dropped.
    MySql(Option<Conn>),
}

/// A row of a result, whose values are in text form.
pub enum Row {
    /// A row in the text format of `COPY`.
    Postgres(Bytes),
    /// A row of MySQL's text protocol.
    MySql(mysql_async::Row),
}

impl Row {
    /// Returns the values, with `None` for NULL.
    pub fn fields(&self) -> Vec<Option<Vec<u8>>> {
        match self {
            Self::Postgres(row) => postgres::copy_fields(row),
            Self::MySql(row) => (0..row.len()).map(|index| mysql_field(row, index).map(<[u8]>::to_vec)).collect(),
        }
    }

    /// Returns the approximate size of the values.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Postgres(row) => row.len(),
            Self::MySql(row) => {
                (0..row.len()).map(|index| mysql_field(row, index).map_or(size_of::<u64>(), <[u8]>::len)).sum()
            }
        }
    }

    /// Returns a checksum of the values. `hash` receives bytes and a seed.
    pub fn checksum(&self, hash: fn(&[u8], u64) -> u64) -> u64 {
        match self {
            Self::Postgres(row) => hash(row, 0),
            Self::MySql(row) => (0..row.len())
                .fold(0, |seed, index| mysql_field(row, index).map_or(seed.wrapping_add(1), |field| hash(field, seed))),
        }
    }
}

fn mysql_field(row: &mysql_async::Row, index: usize) -> Option<&[u8]> {
    if let Some(Value::Bytes(bytes)) = row.as_ref(index) { Some(bytes) } else { None }
}

fn open(connection: &mut Option<Conn>) -> Result<&mut Conn> {
    connection.as_mut().ok_or_else(|| Error::internal("the session is closed"))
}

impl Session {
    /// Connects to a database.
    ///
    /// # Errors
    /// See [`postgres::connect`] and [`mysql::connect`].
    pub async fn connect(settings: &ConnectionSettings) -> Result<Self> {
        Ok(Self(match settings.dialect {
            Dialect::Postgres => Client::Postgres(postgres::StatelessClient::connect(settings).await?),
            Dialect::MySql => Client::MySql(Some(mysql::connect(settings).await?)),
        }))
    }

    /// Returns the kind of database.
    pub fn dialect(&self) -> Dialect {
        match self.0 {
            Client::Postgres(_) => Dialect::Postgres,
            Client::MySql(_) => Dialect::MySql,
        }
    }

    /// Makes the server end statements that run or wait for longer than `limit`, so that it releases their locks. Also
    /// selects READ COMMITTED, in which writers of different keys do not conflict.
    ///
    /// # Errors
    /// The database's error.
    pub async fn limit_statements(&mut self, limit: Duration) -> Result<()> {
        let ms = limit.as_millis().min(i32::MAX as u128);
        let seconds = ms.div_ceil(1000);
        if let Client::Postgres(client) = &mut self.0 {
            client.set("statement_timeout", ms);
            client.set("idle_in_transaction_session_timeout", ms);
            client.set("transaction_isolation", "read committed");
            return Ok(());
        }
        // Only MariaDB runs the first comment, and only MySQL runs the second.
        let setup = format!(
            "SET innodb_lock_wait_timeout = {seconds}, lock_wait_timeout = {seconds}
             /*M! , max_statement_time = {seconds}, idle_transaction_timeout = {seconds} */
             /*!50708 , max_execution_time = {ms} */"
        );
        self.execute(&setup).await?;
        self.execute("SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED").await
    }

    /// Makes the server end statements that wait for a lock for longer than `limit`.
    ///
    /// # Errors
    /// The database's error.
    pub async fn limit_lock_waits(&mut self, limit: Duration) -> Result<()> {
        if let Client::Postgres(client) = &mut self.0 {
            client.set("lock_timeout", limit.as_millis());
            return Ok(());
        }
        let seconds = limit.as_millis().div_ceil(1000);
        self.execute(&format!("SET innodb_lock_wait_timeout = {seconds}, lock_wait_timeout = {seconds}")).await
    }

    /// Disables the features that would change the order of an unsorted result from one run to the next.
    pub fn stabilize_row_order(&mut self) {
        if let Client::Postgres(client) = &mut self.0 {
            client.set("synchronize_seqscans", "off");
            client.set("max_parallel_workers_per_gather", 0);
        }
    }

    /// Runs a statement and discards its result.
    ///
    /// # Errors
    /// The database's error.
    pub async fn execute(&mut self, sql: &str) -> Result<()> {
        match &mut self.0 {
            Client::Postgres(client) => client.execute(sql).await,
            Client::MySql(connection) => open(connection)?.query_drop(sql).await.map_err(mysql::error),
        }
    }

    /// Runs a query and streams its rows. The server waits while the stream is not read.
    ///
    /// # Errors
    /// The database's error.
    pub async fn query(&mut self, sql: &str) -> Result<BoxStream<'_, Result<Row>>> {
        match &mut self.0 {
            Client::Postgres(client) => {
                client.send(&format!("COPY ({sql}) TO STDOUT")).await?;
                let rows = futures::stream::try_unfold(client, |client| async move {
                    let row = client.next_copied_row().await?;
                    Ok::<_, Error>(row.map(|row| (Row::Postgres(row), client)))
                });
                Ok(rows.boxed())
            }
            Client::MySql(connection) => {
                let result = open(connection)?.query_iter(sql.to_owned()).await.map_err(mysql::error)?;
                let rows = futures::stream::try_unfold(result, |mut result| async move {
                    let row = result.next().await.map_err(mysql::error)?;
                    Ok::<_, Error>(row.map(|row| (Row::MySql(row), result)))
                });
                Ok(rows.boxed())
            }
        }
    }

    /// Runs a query and returns the values of its first column that are not NULL.
    ///
    /// # Errors
    /// The database's error.
    pub async fn strings(&mut self, sql: &str) -> Result<Vec<String>> {
        let rows: Vec<Row> = self.query(sql).await?.try_collect().await?;
        let values = rows.iter().filter_map(|row| row.fields().into_iter().next().flatten());
        Ok(values.map(|value| String::from_utf8_lossy(&value).into_owned()).collect())
    }

    /// Runs a query and returns all values as text, with `NULL` for NULL.
    ///
    /// # Errors
    /// The database's error.
    pub async fn text_rows(&mut self, sql: &str) -> Result<Vec<Vec<String>>> {
        let rows: Vec<Row> = self.query(sql).await?.try_collect().await?;
        let text = |value: Option<Vec<u8>>| String::from_utf8_lossy(value.as_deref().unwrap_or(b"NULL")).into_owned();
        Ok(rows.iter().map(|row| row.fields().into_iter().map(text).collect()).collect())
    }

    /// Runs a query and returns all values in text form, with `None` for NULL.
    ///
    /// # Errors
    /// The database's error.
    pub async fn fields(&mut self, sql: &str) -> Result<Vec<Vec<Option<Vec<u8>>>>> {
        self.query(sql).await?.map_ok(|row| row.fields()).try_collect().await
    }

    /// Describes a table or view.
    ///
    /// # Errors
    /// `NOT_FOUND` if it does not exist.
    pub async fn describe(&mut self, table: &TableName) -> Result<TableDescription> {
        match &mut self.0 {
            Client::Postgres(client) => client.describe(table).await,
            Client::MySql(connection) => mysql::describe(open(connection)?, table).await,
        }
    }

    /// Describes the table, view or subquery in the option `table-name`.
    ///
    /// # Errors
    /// `NOT_FOUND` if it does not exist.
    pub async fn describe_declared(&mut self, table: &ConnectorSpec) -> Result<TableDescription> {
        let Some(query) = subquery(table) else {
            let name = self.dialect().parse_table(table.required(TABLE_NAME)?)?;
            let mut description = self.describe(&name).await?;
            if self.dialect() == Dialect::MySql {
                let zone = time_zone_property(table);
                description.columns.iter_mut().for_each(|column| column.time_zone.clone_from(&zone));
            }
            if table.has(&COUNTS_ROWS) {
                let count = ColumnDescription::new(self.dialect(), COUNT_COLUMN, "bigint");
                description.columns.push(ColumnDescription { is_generated: true, has_default: true, ..count });
                description.primary_key.clear();
            }
            return Ok(description);
        };
        match &mut self.0 {
            Client::Postgres(client) => client.describe_subquery(query).await,
            Client::MySql(_) => Err(Error::new(Code::Unsupported, "a subquery in 'table-name' requires PostgreSQL")
                .with_hint("Create a view in the database.")),
        }
    }

    /// Ends an idle session in such a way that the server does not log an aborted connection.
    pub fn close(mut self) {
        if let Client::MySql(connection) = &mut self.0 {
            drop(connection.take());
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if let Client::MySql(connection) = &mut self.0
            && let Some(connection) = connection.take()
        {
            mysql::abort(connection);
        }
    }
}
