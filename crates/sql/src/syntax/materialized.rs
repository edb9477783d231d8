//! Parses the statements about materialized tables. `VIEW` can replace `TABLE`, which in `CREATE` selects a dialect.

use std::ops::Range;

use sqlparser::ast::{Expr, Ident};
use sqlparser::tokenizer::{Location, Token};
use weir_types::Result;

use super::jobs::JobStatement;
use super::postgres::Readings;
use super::reader::{Reader, offset};
use super::statement::{CreateTable, StatementKind};
use crate::error::{invalid, unsupported};

/// `CREATE MATERIALIZED TABLE`.
#[derive(Debug)]
pub(crate) struct CreateMaterialized {
    /// The name, and the columns and the primary key if the statement lists them.
    pub(crate) definition: CreateTable,
    pub(crate) freshness: Option<Expr>,
    pub(crate) query: Readings,
    /// The start of the enclosing statement set, if any.
    pub(crate) statement_set: Option<Location>,
    /// The database in which the query's names are resolved.
    pub(crate) database: String,
    /// The bytes of the script that the statement occupies, without its semicolon.
    pub(crate) range: Range<usize>,
    pub(crate) text: DefinitionText,
}

/// The source text of a definition, in the parts that can be altered separately.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DefinitionText {
    /// The name, the columns and the comment.
    pub head: Option<String>,
    /// Whether `MATERIALIZED VIEW` precedes the head.
    pub is_view: bool,
    /// The interval after `FRESHNESS =`.
    pub freshness: Option<String>,
    /// The query.
    pub query: Option<String>,
}

/// A statement about an existing materialized table, which the JobManager executes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableStatement {
    /// The table's name.
    pub table: String,
    /// Whether a missing table is ignored.
    pub if_exists: bool,
    /// The effect.
    pub action: TableAction,
}

/// The effect of a [`TableStatement`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TableAction {
    /// `SHOW CREATE MATERIALIZED TABLE`
    ShowDefinition,
    /// Replaces the parts of the definition that are given.
    Alter(DefinitionText),
    /// `ALTER MATERIALIZED TABLE … SUSPEND`
    Suspend,
    /// `ALTER MATERIALIZED TABLE … RESUME`
    Resume,
    /// `DROP MATERIALIZED TABLE`
    Drop,
}

impl Reader<'_> {
    /// Consumes `MATERIALIZED TABLE` or `MATERIALIZED VIEW`.
    pub(super) fn materialized(&mut self) -> bool {
        self.words(&["MATERIALIZED", "TABLE"]) || self.words(&["MATERIALIZED", "VIEW"])
    }

    /// Parses the rest of the statement that begins at `start`, after `CREATE MATERIALIZED TABLE`.
    pub(super) fn create_materialized(
        &mut self,
        start: Location,
        replaces: bool,
        is_view: bool,
    ) -> Result<StatementKind> {
        let if_not_exists = self.words(&["IF", "NOT", "EXISTS"]);
        let head_start = self.here();
        let name = self.table_name()?;
        let mut definition = CreateTable { if_not_exists, replaces, ..CreateTable::named(name, self.here()) };
        if self.parser.peek_token_ref().token == Token::LParen {
            self.table_items(&mut definition)?;
        }
        if let Some((column, _)) = &definition.watermark {
            let hint = "Declare the watermark on the tables that the query reads.";
            return Err(unsupported(column.span.start, "a WATERMARK on a materialized table", hint));
        }
        if self.word("COMMENT") {
            definition.comment = Some(self.text("the comment's text")?);
        }
        if let Some(clause) = ["WITH", "PARTITIONED", "DISTRIBUTED"].into_iter().find(|word| self.peek_word(word)) {
            let hint = "Weir stores the rows itself. To write them to another system, use CREATE TABLE … AS SELECT.";
            return Err(unsupported(self.here(), format!("the {clause} clause of a materialized table"), hint));
        }
        let head = self.written_since(head_start);
        let (freshness, freshness_text) = if self.word("FRESHNESS") { Some(self.freshness()?) } else { None }.unzip();
        if self.word("REFRESH_MODE") {
            self.expect(&Token::Eq)?;
            if self.peek_word("FULL") {
                let hint = "Omit it. A table is always maintained incrementally, at any freshness.";
                return Err(unsupported(self.here(), "REFRESH_MODE = FULL", hint));
            }
            self.expect_word("CONTINUOUS")?;
        }
        self.expect_word("AS")?;
        let in_flink = |reader: &mut Self| Ok(Readings { flink: Ok(reader.query()?), postgres: None });
        let (query, query_text, end) = self.with_text(if is_view { Self::query_in_both_dialects } else { in_flink })?;
        Ok(StatementKind::CreateMaterialized(Box::new(CreateMaterialized {
            definition,
            freshness,
            query,
            statement_set: None,
            database: self.places.current().to_owned(),
            range: offset(self.script, start)..offset(self.script, end),
            text: DefinitionText { head: Some(head), is_view, freshness: freshness_text, query: Some(query_text) },
        })))
    }

    /// Parses `= INTERVAL …` after `FRESHNESS`.
    fn freshness(&mut self) -> Result<(Expr, String)> {
        self.expect(&Token::Eq)?;
        let from = self.here();
        if !self.peek_word("INTERVAL") {
            return Err(invalid(from, "FRESHNESS must be an interval").with_hint("Write INTERVAL '5' SECOND."));
        }
        let interval = self.expr()?;
        Ok((interval, self.written_since(from)))
    }

    /// Parses the rest of the statement after `ALTER MATERIALIZED TABLE`.
    pub(super) fn alter_materialized(&mut self) -> Result<StatementKind> {
        let if_exists = self.words(&["IF", "EXISTS"]);
        let name = self.table_name()?;
        let action = if self.word("SUSPEND") {
            TableAction::Suspend
        } else if self.word("RESUME") {
            TableAction::Resume
        } else if self.word("AS") {
            let (_, query, _) = self.with_text(Self::query_in_both_dialects)?;
            TableAction::Alter(DefinitionText { query: Some(query), ..DefinitionText::default() })
        } else if self.words(&["SET", "FRESHNESS"]) {
            TableAction::Alter(DefinitionText { freshness: Some(self.freshness()?.1), ..DefinitionText::default() })
        } else {
            return self.expected("AS, SET FRESHNESS, SUSPEND or RESUME");
        };
        Ok(table_statement(name, if_exists, action))
    }

    /// Parses the rest of the statement after `DROP MATERIALIZED TABLE`.
    pub(super) fn drop_materialized(&mut self) -> Result<StatementKind> {
        let if_exists = self.words(&["IF", "EXISTS"]);
        Ok(table_statement(self.table_name()?, if_exists, TableAction::Drop))
    }

    /// Parses the rest of the statement after `SHOW`, if it is about materialized tables.
    pub(super) fn show_materialized(&mut self) -> Result<Option<StatementKind>> {
        if self.words(&["MATERIALIZED", "TABLES"]) || self.words(&["MATERIALIZED", "VIEWS"]) {
            return Ok(Some(StatementKind::Job(JobStatement::ShowTables)));
        }
        if self.words(&["CREATE", "MATERIALIZED", "TABLE"]) || self.words(&["CREATE", "MATERIALIZED", "VIEW"]) {
            return Ok(Some(table_statement(self.table_name()?, false, TableAction::ShowDefinition)));
        }
        Ok(None)
    }
}

pub(crate) fn table_statement(name: Ident, if_exists: bool, action: TableAction) -> StatementKind {
    StatementKind::Job(JobStatement::Table(TableStatement { table: name.value, if_exists, action }))
}
