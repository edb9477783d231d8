//! The extended query protocol: prepared statements and portals.
//!
//! A query is planned and started when it is bound, so that it reads the versions of that moment.

use std::sync::{Arc, OnceLock};

use arrow::datatypes::{Schema, SchemaRef};
use pgwire::messages::data::{NoData, ParameterDescription};
use pgwire::messages::extendedquery::{
    Bind, BindComplete, Close, CloseComplete, Describe, Execute, Parse, ParseComplete, PortalSuspended,
    TARGET_TYPE_BYTE_STATEMENT,
};
use weir_types::spelling::plural;
use weir_types::{Code, Error};

use super::command::Command;
use super::decode;
use super::encode::Formats;
use super::output::{self, Limit};
use super::session::{Session, no_portal, result_tag};
use crate::error::{StatementError, StatementResult, state};
use crate::sql::{Parameter, ParameterValue, Rows};
use crate::types::PgType;

const STATEMENTS_MAX: usize = 4096;
/// The maximum total length of a session's prepared statements. Their syntax trees are many times as large.
const STATEMENT_BYTES_MAX: usize = 8 << 20;

#[derive(Debug)]
pub(super) struct PreparedStatement {
    command: Command,
    text_bytes: usize,
    parameter_types: Vec<PgType>,
    /// The columns that the client was told first. It may keep decoding rows by them.
    described: OnceLock<SchemaRef>,
}

impl PreparedStatement {
    /// Rejects a result whose columns are not those that the client knows, because its table has been altered.
    fn check_columns(&self, schema: &Schema) -> StatementResult<()> {
        let same = |known: &SchemaRef| {
            let mut pairs = known.fields().iter().zip(schema.fields());
            known.fields().len() == schema.fields().len()
                && pairs.all(|(old, new)| {
                    old.name() == new.name() && PgType::of(old.data_type()) == PgType::of(new.data_type())
                })
        };
        match self.described.get() {
            Some(known) if !same(known) => {
                Err(Error::new(Code::Unsupported, STALE_STATEMENT).with_hint("Prepare the statement again.").into())
            }
            _ => Ok(()),
        }
    }
}

/// The message by which drivers recognise that they must prepare a statement again.
pub(super) const STALE_STATEMENT: &str = "cached plan must not change result type";

/// A bound statement, or a cursor.
#[derive(Debug)]
pub(super) struct Portal {
    /// The statement with its parameters, unless this is a cursor.
    statement: Option<(Arc<PreparedStatement>, Vec<Parameter>)>,
    formats: Formats,
    pub(super) rows: Option<Rows>,
    pub(super) outlives_transaction: bool,
}

impl Portal {
    pub(super) fn cursor(rows: Rows, outlives_transaction: bool) -> Self {
        Self { statement: None, formats: Formats::default(), rows: Some(rows), outlives_transaction }
    }
}

impl Session<'_> {
    pub(super) async fn parse(&mut self, message: Parse) -> StatementResult<()> {
        let name = message.name.unwrap_or_default();
        if !name.is_empty() && self.statements.contains_key(&name) {
            return Err(StatementError::invalid(
                state::DUPLICATE_STATEMENT,
                format!("prepared statement \"{name}\" already exists"),
            ));
        }
        let text_bytes = message.query.len();
        let stored_bytes = || self.statements.values().map(|statement| statement.text_bytes).sum::<usize>();
        if !name.is_empty()
            && (self.statements.len() >= STATEMENTS_MAX || stored_bytes() + text_bytes > STATEMENT_BYTES_MAX)
        {
            return Err(Error::new(Code::ResourceExhausted, "the session has too many prepared statements")
                .with_hint("DEALLOCATE some.")
                .into());
        }
        let mut statements = self.split(&message.query).await?.into_iter();
        let command = match (statements.next().map(Command::parse).transpose()?, statements.next()) {
            (command, None) => command.unwrap_or(Command::Empty),
            // The leader parses a whole statement set.
            (Some(Command::BeginStatementSet(_)), Some(_)) => {
                Command::Forward { text: message.query.clone(), tag: "EXECUTE".to_owned() }
            }
            _ => {
                return Err(
                    Error::new(Code::InvalidSql, "cannot insert multiple commands into a prepared statement").into()
                );
            }
        };
        let declared: Vec<Option<PgType>> = message.type_oids.into_iter().map(PgType::with_oid).collect();
        let parameter_types = match command.read() {
            Some(read) => {
                let inference = async { Ok(self.engine.parameter_types(&self.scope, read, &declared).await) };
                output::interruptible(self.wire, &self.cancellation, inference).await?
            }
            None if declared.is_empty() => Vec::new(),
            None => return Err(Error::new(Code::Unsupported, "only queries can have parameters").into()),
        };
        self.statements.insert(
            name,
            Arc::new(PreparedStatement { command, text_bytes, parameter_types, described: OnceLock::new() }),
        );
        self.wire.send(&ParseComplete::new());
        Ok(())
    }

    fn statement(&self, name: Option<&str>) -> StatementResult<Arc<PreparedStatement>> {
        let name = name.unwrap_or_default();
        let missing = || {
            StatementError::new(
                state::UNDEFINED_STATEMENT,
                Error::not_found(format!("prepared statement \"{name}\" does not exist")),
            )
        };
        self.statements.get(name).cloned().ok_or_else(missing)
    }

    pub(super) async fn bind(&mut self, message: Bind) -> StatementResult<()> {
        let statement = self.statement(message.statement_name.as_deref())?;
        self.check_transaction(&statement.command)?;
        let count = statement.parameter_types.len();
        if message.parameters.len() != count {
            let message = format!(
                "bind message supplies {}, but the statement requires {count}",
                plural(message.parameters.len(), "parameter")
            );
            return Err(StatementError::invalid(state::PROTOCOL_VIOLATION, message));
        }
        let parameter_formats = Formats::new(message.parameter_format_codes);
        let values = statement.parameter_types.iter().zip(message.parameters).enumerate();
        let parameters = values.map(|(index, (kind, bytes))| {
            decode::parameter(*kind, parameter_formats.is_binary(index), bytes.as_deref())
        });
        let parameters = parameters.collect::<StatementResult<Vec<_>>>()?;
        let rows = self.open(&statement.command, &parameters).await?;
        rows.iter().try_for_each(|rows| statement.check_columns(rows.schema()))?;
        let formats = Formats::new(message.result_column_format_codes);
        let portal = Portal { statement: Some((statement, parameters)), formats, rows, outlives_transaction: false };
        self.add_portal(message.portal_name.unwrap_or_default(), portal)?;
        self.wire.send(&BindComplete::new());
        Ok(())
    }

    pub(super) async fn describe(&mut self, message: Describe) -> StatementResult<()> {
        let (schema, formats) = if message.target_type == TARGET_TYPE_BYTE_STATEMENT {
            let statement = self.statement(message.name.as_deref())?;
            let schema = Box::pin(self.statement_schema(&statement)).await?;
            schema.iter().for_each(|schema| drop(statement.described.set(Arc::clone(schema))));
            self.wire
                .send(&ParameterDescription::new(statement.parameter_types.iter().map(|kind| kind.oid()).collect()));
            (schema, Formats::default())
        } else {
            let name = message.name.unwrap_or_default();
            let portal = self.portals.get(&name).ok_or_else(|| no_portal(&name))?;
            let schema = match (&portal.rows, &portal.statement) {
                (Some(rows), statement) => {
                    statement
                        .iter()
                        .for_each(|(statement, _)| drop(statement.described.set(Arc::clone(rows.schema()))));
                    Some(Arc::clone(rows.schema()))
                }
                (None, Some((statement, _))) => self.fetched_schema(&statement.command)?,
                (None, None) => None,
            };
            (schema, portal.formats.clone())
        };
        match schema {
            Some(schema) => self.wire.send(&formats.describe(&schema)?),
            None => self.wire.send(&NoData::new()),
        }
        Ok(())
    }

    async fn statement_schema(&mut self, statement: &PreparedStatement) -> StatementResult<Option<SchemaRef>> {
        match &statement.command {
            Command::Read(read) => {
                let nulls =
                    statement.parameter_types.iter().map(|kind| Parameter { kind: *kind, value: ParameterValue::Null });
                let nulls: Vec<Parameter> = nulls.collect();
                let plan =
                    output::interruptible(self.wire, &self.cancellation, self.engine.plan(&self.scope, read, &nulls))
                        .await?;
                Ok(Some(plan.schema))
            }
            Command::Fetch(_) => self.fetched_schema(&statement.command),
            other => Ok(self.open(other, &[]).await?.map(|rows| Arc::clone(rows.schema()))),
        }
    }

    pub(super) async fn execute_portal(&mut self, message: Execute) -> StatementResult<()> {
        let name = message.name.unwrap_or_default();
        // A portal that fails is not put back.
        let mut portal = self.portals.remove(&name).ok_or_else(|| no_portal(&name))?;
        let empty = Command::Empty;
        let (command, parameters) = portal
            .statement
            .as_ref()
            .map_or((&empty, &[][..]), |(statement, parameters)| (&statement.command, parameters));
        self.check_transaction(command)?;
        let Some(rows) = &mut portal.rows else { return self.execute(command, parameters, &portal.formats).await };
        let limit = match usize::try_from(message.max_rows) {
            Ok(rows_max) if rows_max > 0 => Limit { rows_max, ends_at_pause: true, ..Limit::NONE },
            _ => Limit::NONE,
        };
        let sent = self.send_rows(rows, &portal.formats, limit).await?;
        if sent.is_complete {
            self.complete(&result_tag(command, sent.rows));
        } else {
            self.wire.send(&PortalSuspended::new());
        }
        self.portals.insert(name, portal);
        Ok(())
    }

    pub(super) fn close(&mut self, message: Close) -> StatementResult<()> {
        let name = message.name.unwrap_or_default();
        if message.target_type == TARGET_TYPE_BYTE_STATEMENT {
            self.statements.remove(&name);
        } else {
            self.portals.remove(&name);
        }
        self.wire.send(&CloseComplete::new());
        Ok(())
    }
}
