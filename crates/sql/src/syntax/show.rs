//! Parses `SHOW` statements.

use sqlparser::tokenizer::Location;
use weir_types::Result;

use super::jobs::JobStatement;
use super::masking::without_secrets;
use super::places::{apart, prefix};
use super::reader::Reader;
use super::statement::{NamePattern, Show, Shown, StatementKind};
use crate::error::unsupported;

const KNOWN: &str = "SHOW supports TABLES, VIEWS, COLUMNS, CREATE TABLE, CREATE VIEW, DATABASES, CATALOGS, MODULES, JOBS and FUNCTIONS.";

impl Reader<'_> {
    /// Parses the rest of the statement after `SHOW`.
    pub(super) fn show(&mut self, location: Location) -> Result<StatementKind> {
        if self.word("JOBS") {
            return Ok(StatementKind::Job(JobStatement::Show));
        }
        if let Some(statement) = self.show_materialized()? {
            return Ok(statement);
        }
        let what = if self.word("TABLES") {
            self.tables(true)?
        } else if self.word("VIEWS") {
            self.tables(false)?
        } else if self.word("COLUMNS") {
            if !self.word("IN") {
                self.expect_word("FROM")?;
            }
            Shown::Columns(self.table_name_or_path()?)
        } else if self.words(&["CREATE", "TABLE"]) || self.words(&["CREATE", "VIEW"]) {
            Shown::Definition(self.table_name_or_path()?)
        } else if self.word("DATABASES") {
            let named = if self.word("FROM") || self.word("IN") { Some(self.identifier()?) } else { None };
            let catalog = named.as_ref().map_or(Ok(self.places.catalog()), |named| self.places.known_catalog(named))?;
            let own = self.places.databases().map(|database| apart(database)).filter(|(of, _)| *of == catalog);
            match self.places.external_catalog(catalog) {
                Some(catalog) => Shown::Databases(catalog.clone()),
                None => Shown::Names("database name", own.map(|(_, database)| database.to_owned()).collect()),
            }
        } else if self.words(&["CURRENT", "DATABASE"]) {
            Shown::Names("current database name", vec![apart(self.places.current()).1.to_owned()])
        } else if self.word("CATALOGS") {
            Shown::Names("catalog name", self.places.catalogs().into_iter().map(str::to_owned).collect())
        } else if self.words(&["CURRENT", "CATALOG"]) {
            Shown::Names("current catalog name", vec![self.places.catalog().to_owned()])
        } else if self.words(&["CREATE", "CATALOG"]) {
            let catalog = self.identifier()?;
            let name = self.places.known_catalog(&catalog)?;
            let statement = match self.places.external_catalog(name) {
                Some(catalog) => without_secrets(&catalog.statement()),
                None => format!("CREATE CATALOG `{name}` WITH ('type' = 'generic_in_memory');"),
            };
            Shown::Names("result", vec![statement])
        } else if self.word("JARS") {
            Shown::Jars
        } else if self.word("MODULES") || self.words(&["FULL", "MODULES"]) {
            Shown::Names("module name", vec!["core".to_owned()])
        } else if self.words(&["USER", "FUNCTIONS"]) {
            // Functions are the same in all databases.
            self.database_asked()?;
            Shown::Functions { with_builtin: false }
        } else if self.word("FUNCTIONS") {
            self.database_asked()?;
            Shown::Functions { with_builtin: true }
        } else {
            let what = self.parser.peek_token_ref().token.to_string().to_uppercase();
            return Err(unsupported(location, format!("SHOW {what}"), KNOWN));
        };
        Ok(StatementKind::Show(Show { what, like: self.name_pattern()? }))
    }

    /// Parses `CATALOG name` after `DESCRIBE`.
    pub(super) fn describe_catalog(&mut self) -> Result<StatementKind> {
        self.expect_word("CATALOG")?;
        self.word("EXTENDED");
        let catalog = self.identifier()?;
        let kind = self.places.external_catalog(&catalog.value).map_or("generic_in_memory", |it| it.kind.as_str());
        let said = format!("{}: {kind}", self.places.known_catalog(&catalog)?);
        Ok(StatementKind::Show(Show { what: Shown::Names("catalog", vec![said]), like: None }))
    }

    /// Parses `FUNCTION [EXTENDED] name` after `DESCRIBE`.
    pub(super) fn describe_function(&mut self) -> Result<StatementKind> {
        self.expect_word("FUNCTION")?;
        self.word("EXTENDED");
        Ok(StatementKind::Show(Show { what: Shown::Function(self.function_name()?), like: None }))
    }

    fn name_pattern(&mut self) -> Result<Option<NamePattern>> {
        let negated = self.word("NOT");
        let in_any_case = self.word("ILIKE");
        if !in_any_case && !self.word("LIKE") {
            return if negated { self.expected("LIKE") } else { Ok(None) };
        }
        Ok(Some(NamePattern { pattern: self.text("a pattern in single quotes")?, negated, in_any_case }))
    }

    fn tables(&mut self, with_tables: bool) -> Result<Shown> {
        Ok(Shown::Tables { database: prefix(&self.database_asked()?), with_tables })
    }

    /// Parses an optional `FROM database` or `IN database`. Defaults to the current database.
    fn database_asked(&mut self) -> Result<String> {
        if !self.word("FROM") && !self.word("IN") {
            return Ok(self.places.current().to_owned());
        }
        let name = self.database_name()?;
        self.places.known(&name.value, name.span.start)?;
        Ok(name.value)
    }
}
