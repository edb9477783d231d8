//! The extended query protocol: the messages about prepared statements and portals.
//!
//! A query is planned and started when it is bound, so that it reads the versions of that moment.

use std::sync::Arc;

use pgwire::messages::data::{NoData, ParameterDescription};
use pgwire::messages::extendedquery::{
    Bind, BindComplete, Close, CloseComplete, Describe, Execute, Parse, ParseComplete, PortalSuspended,
    TARGET_TYPE_BYTE_STATEMENT,
};
use weir_pg_types::Type;
use weir_types::spelling::plural;
use weir_types::{Code, Error};

use super::command::Command;
use super::encode::{self, Formats};
use super::output::Limit;
use super::prepared::PreparedStatement;
use super::session::{Session, no_portal, result_tag};
use crate::error::{StatementResult, state};
use crate::sql::{Columns, Parameters, Rows};

/// A bound statement, or a cursor.
#[derive(Debug)]
pub(super) struct Portal {
    /// The statement with its parameters, unless this is a cursor.
    statement: Option<(Arc<PreparedStatement>, Parameters)>,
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
        self.check_transaction(&command)?;
        let declared = message.type_oids.into_iter().map(|oid| Type::with_oid(oid).unwrap_or(Type::UNKNOWN)).collect();
        self.prepare(message.name.unwrap_or_default(), command, declared, message.query.len()).await?;
        self.wire.send(&ParseComplete::new());
        Ok(())
    }

    pub(super) async fn bind(&mut self, message: Bind) -> StatementResult<()> {
        let statement = self.statement(message.statement_name.as_deref().unwrap_or_default())?;
        self.check_transaction(&statement.command)?;
        let count = statement.parameter_types.len();
        if message.parameters.len() != count {
            let message = format!(
                "bind message supplies {}, but the statement requires {count}",
                plural(message.parameters.len(), "parameter")
            );
            return Err(state::PROTOCOL_VIOLATION.error(message));
        }
        let parameter_formats = Formats::new(message.parameter_format_codes, count)?;
        let context = self.engine.context(&self.scope);
        let values = statement.parameter_types.iter().zip(message.parameters).enumerate();
        let values = values.map(|(index, (data_type, bytes))| {
            encode::parameter(bytes.as_deref(), data_type, parameter_formats.is_binary(index), &context)
        });
        let values = values.collect::<StatementResult<_>>()?;
        let parameters = Parameters { types: statement.parameter_types.clone(), values };
        let rows = self.open(&statement.command, &parameters).await?;
        rows.iter().try_for_each(|rows| statement.check_columns(rows.columns()))?;
        let codes = message.result_column_format_codes;
        let column_count = rows.as_ref().map_or(codes.len(), |rows| rows.columns().len());
        let formats = Formats::new(codes, column_count)?;
        let portal = Portal { statement: Some((statement, parameters)), formats, rows, outlives_transaction: false };
        self.add_portal(message.portal_name.unwrap_or_default(), portal)?;
        self.wire.send(&BindComplete::new());
        Ok(())
    }

    pub(super) async fn describe(&mut self, message: Describe) -> StatementResult<()> {
        let name = message.name.unwrap_or_default();
        let (columns, formats) = if message.target_type == TARGET_TYPE_BYTE_STATEMENT {
            let statement = self.statement(&name)?;
            let columns = Box::pin(self.statement_columns(&statement)).await?;
            columns.iter().for_each(|columns| statement.record_columns(columns));
            self.wire.send(&ParameterDescription::new(statement.parameter_types.iter().map(Type::oid).collect()));
            (columns, Formats::default())
        } else {
            let portal = self.portals.get(&name).ok_or_else(|| no_portal(&name))?;
            let columns = match (&portal.rows, &portal.statement) {
                (Some(rows), statement) => {
                    statement.iter().for_each(|(statement, _)| statement.record_columns(rows.columns()));
                    Some(Arc::clone(rows.columns()))
                }
                (None, Some((statement, _))) => self.fetched_columns(&statement.command)?,
                (None, None) => None,
            };
            (columns, portal.formats.clone())
        };
        match columns {
            Some(columns) => self.wire.send(&formats.describe(&columns)?),
            None => self.wire.send(&NoData::new()),
        }
        Ok(())
    }

    async fn statement_columns(&mut self, statement: &PreparedStatement) -> StatementResult<Option<Columns>> {
        match &statement.command {
            Command::Read(read) => Ok(Some(self.plan(read, &statement.parameter_types).await?.columns)),
            Command::Fetch(_) => self.fetched_columns(&statement.command),
            other => Ok(self.open(other, &Parameters::default()).await?.map(|rows| Arc::clone(rows.columns()))),
        }
    }

    pub(super) async fn execute_portal(&mut self, message: Execute) -> StatementResult<()> {
        let name = message.name.unwrap_or_default();
        // A portal that fails is not put back.
        let mut portal = self.portals.remove(&name).ok_or_else(|| no_portal(&name))?;
        let cursor = (Command::Empty, Parameters::default());
        let statement = portal.statement.as_ref();
        let (command, parameters) =
            statement.map_or((&cursor.0, &cursor.1), |(statement, parameters)| (&statement.command, parameters));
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
