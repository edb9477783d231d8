//! Parses the statements about materialized tables. `VIEW` can replace `TABLE`, which in `CREATE` selects a dialect.

use std::collections::BTreeMap;
use std::ops::Range;

use sqlparser::ast::{Expr, Ident};
use sqlparser::tokenizer::{Location, Token};
use weir_types::Result;
use weir_types::ids::check_name;

use super::definition::{
    DATABASE_OPTION, DEFINITION_SETTINGS, DefinitionChange, DefinitionOrigin, GROUP_OPTION, ID_OPTION, TableDefinition,
};
use super::jobs::JobStatement;
use super::postgres::Readings;
use super::reader::{Reader, offset};
use super::start_mode::StartPoint;
use super::statement::{CreateTable, StatementKind};
use crate::error::{invalid, placed, unsupported};

const STORAGE_HINT: &str =
    "Weir stores the rows itself. To write them to another system, use CREATE TABLE … AS SELECT.";

/// `CREATE MATERIALIZED TABLE`.
#[derive(Debug)]
pub(crate) struct CreateMaterialized {
    /// The name, and the columns and the primary key if the statement lists them.
    pub(crate) definition: CreateTable,
    pub(crate) freshness: Option<Expr>,
    /// The point that `START_MODE` selects, with the place of the clause.
    pub(crate) start: Option<(StartPoint, Location)>,
    pub(crate) query: Readings,
    /// The start of the enclosing statement set, if any.
    pub(crate) statement_set: Option<Location>,
    /// The bytes of the script that the statement occupies, without its semicolon.
    pub(crate) range: Range<usize>,
    /// The table's name as the statement spells it.
    pub(crate) written_name: String,
    /// The current database at the statement.
    pub(crate) current_database: String,
    pub(crate) written: TableDefinition,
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
    /// Changes the definition.
    Alter(DefinitionChange),
    /// `ALTER MATERIALIZED TABLE … SUSPEND`
    Suspend,
    /// `ALTER MATERIALIZED TABLE … RESUME`
    Resume,
    /// Drops the table, unless it has dependants.
    Drop,
    /// `ALTER MATERIALIZED TABLE … RENAME TO`, with the new name.
    Rename(String),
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
        let name_start = self.here();
        let name = self.table_name()?;
        let written_name = self.written_since(name_start);
        let columns_start = self.here();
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
        if let Some(clause) = ["PARTITIONED", "DISTRIBUTED"].into_iter().find(|word| self.peek_word(word)) {
            return Err(unsupported(self.here(), format!("the {clause} clause of a materialized table"), STORAGE_HINT));
        }
        let columns = self.written_since(columns_start);
        let mut options = if self.word("WITH") { self.definition_options()? } else { BTreeMap::new() };
        let mut freshness = None;
        let mut start_mode = None;
        loop {
            if freshness.is_none() && self.word("FRESHNESS") {
                freshness = Some(self.freshness()?);
            } else if start_mode.is_none() && self.word("START_MODE") {
                start_mode = Some(self.start_mode()?);
            } else if self.word("REFRESH_MODE") {
                self.refresh_mode()?;
            } else {
                break;
            }
        }
        let (freshness, freshness_text) = freshness.unzip();
        let (start_mode, start_point) = start_mode.unzip();
        self.expect_word("AS")?;
        let in_flink = |reader: &mut Self| Ok(Readings { flink: Ok(reader.query()?), postgres: None });
        let query_start = self.here();
        let parse: fn(&mut Self) -> Result<Readings> = match is_view {
            _ if self.peek_word("WRITE") => Self::write_log,
            true => Self::query_in_both_dialects,
            false => in_flink,
        };
        let (query, query_text, end) = self.with_text(parse)?;
        let current_database = self.places.current().to_owned();
        let written = TableDefinition {
            id: options.remove(ID_OPTION),
            name: definition.name.value.clone(),
            group: options.remove(GROUP_OPTION),
            database: options.remove(DATABASE_OPTION).unwrap_or_else(|| current_database.clone()),
            settings: options,
            is_view,
            columns,
            freshness: freshness_text,
            start_mode,
            query: query_text,
            origin: DefinitionOrigin { statement: Some(start), columns: Some(columns_start), query: Some(query_start) },
        };
        Ok(StatementKind::CreateMaterialized(Box::new(CreateMaterialized {
            definition,
            freshness,
            start: start_point.flatten(),
            query,
            statement_set: None,
            range: offset(self.script, start)..offset(self.script, end),
            written_name,
            current_database,
            written,
        })))
    }

    /// Parses `= CONTINUOUS` after `REFRESH_MODE`.
    fn refresh_mode(&mut self) -> Result<()> {
        self.expect(&Token::Eq)?;
        if self.peek_word("FULL") {
            let hint = "Omit it. A table is always maintained incrementally, at any freshness.";
            return Err(unsupported(self.here(), "REFRESH_MODE = FULL", hint));
        }
        self.expect_word("CONTINUOUS").map(drop)
    }

    /// Parses the options after `WITH`.
    fn definition_options(&mut self) -> Result<BTreeMap<String, String>> {
        let mut options = BTreeMap::new();
        for (option, value) in self.options()? {
            let key = option.key.as_str();
            let value = value.reveal();
            if key == GROUP_OPTION || key == ID_OPTION {
                check_name(key, value).map_err(|error| placed(option.value_location, error))?;
            } else if key != DATABASE_OPTION && !DEFINITION_SETTINGS.contains(&key) {
                let what = format!("the option '{key}' in the WITH clause of a materialized table");
                return Err(unsupported(option.location, what, STORAGE_HINT));
            }
            if options.insert(key.to_owned(), value.to_owned()).is_some() {
                return Err(invalid(option.location, format!("option '{key}' is specified twice")));
            }
        }
        Ok(options)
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
        } else if self.words(&["RENAME", "TO"]) {
            TableAction::Rename(self.table_name()?.value)
        } else if self.word("AS") {
            let at = self.here();
            let (_, text, _) = self.with_text(Self::query_in_both_dialects)?;
            TableAction::Alter(DefinitionChange::Query { text, database: self.places.current().to_owned(), at })
        } else if self.words(&["SET", "FRESHNESS"]) {
            let at = self.here();
            TableAction::Alter(DefinitionChange::Freshness(self.freshness()?.1, at))
        } else {
            return self.expected("AS, RENAME TO, SET FRESHNESS, SUSPEND or RESUME");
        };
        Ok(table_statement(name, if_exists, action))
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
