//! Parses qualified names, and the statements that manage databases and catalogs.

use sqlparser::ast::Ident;
use sqlparser::tokenizer::Token;
use weir_connector_kinds::catalog::{CatalogChange, IfExists};
use weir_types::Result;

use super::external_catalog::ExternalCatalog;
use super::places::{DATABASE, DEFAULT_SCHEMA};
use super::reader::Reader;
use super::statement::StatementKind;
use crate::error::{invalid, unsupported};

/// The catalog option that names the catalog's default database.
pub(super) const FIRST_DATABASE: &str = "default-database";

impl Reader<'_> {
    /// Parses the name of a table or view and resolves it to the planner's name.
    pub(crate) fn table_name(&mut self) -> Result<Ident> {
        let here = self.here();
        let names = self.names()?;
        self.places.table(&names, here)
    }

    /// Parses a table name, or a path in single quotes.
    pub(super) fn table_name_or_path(&mut self) -> Result<Ident> {
        let span = self.parser.peek_token_ref().span;
        match self.optional_text() {
            Some(path) => Ok(Ident::with_quote_and_span('\'', span, path)),
            None => self.table_name(),
        }
    }

    /// Parses dot-separated identifiers.
    pub(super) fn names(&mut self) -> Result<Vec<Ident>> {
        let mut names = vec![self.identifier()?];
        while self.parser.consume_token(&Token::Period) {
            names.push(self.identifier()?);
        }
        Ok(names)
    }

    /// Parses and resolves `[catalog.]database`.
    pub(super) fn database_name(&mut self) -> Result<Ident> {
        let here = self.here();
        let names = self.names()?;
        self.places.database(&names, here)
    }

    /// Parses the rest of the statement after `CREATE CATALOG`.
    pub(super) fn create_catalog(&mut self) -> Result<StatementKind> {
        let if_not_exists = self.words(&["IF", "NOT", "EXISTS"]);
        let catalog = self.identifier()?;
        if self.word("COMMENT") {
            self.text("the comment's text")?;
        }
        let options = if self.word("WITH") { self.options()? } else { Vec::new() };
        let given = |key: &str| options.iter().find(|(option, _)| option.key == key).map(|(_, value)| value.reveal());
        let kind =
            given("type").and_then(weir_connector_kinds::find).filter(|kind| kind.descriptor().catalog.is_some());
        if kind.is_some() || given("type") == Some("jdbc") {
            let definition = match kind {
                Some(kind) => ExternalCatalog::of_connector(&catalog, kind, options),
                None => ExternalCatalog::of_server(&catalog, options)?,
            };
            if self.places.create_catalog(&catalog, &definition.database, if_not_exists)? {
                self.places.attach(definition);
            }
            return Ok(StatementKind::Places(self.places.clone()));
        }
        if given("type") != Some("generic_in_memory") {
            let hint = "Declare the tables with CREATE TABLE.";
            return Err(unsupported(
                catalog.span.start,
                "a catalog 'type' other than 'generic_in_memory', 'iceberg' and 'jdbc'",
                hint,
            ));
        }
        if let Some((other, _)) =
            options.iter().find(|(option, _)| !["type", FIRST_DATABASE].contains(&option.key.as_str()))
        {
            return Err(invalid(other.location, format!("a catalog has no option '{}'", other.key)));
        }
        self.places.create_catalog(&catalog, given(FIRST_DATABASE).unwrap_or("default"), if_not_exists)?;
        Ok(StatementKind::Places(self.places.clone()))
    }

    /// Parses the rest of `DROP CATALOG`. It is planned like `DROP DATABASE`, as both drop tables by name prefix.
    pub(super) fn drop_catalog(&mut self) -> Result<StatementKind> {
        let if_exists = self.words(&["IF", "EXISTS"]);
        let name = self.identifier()?;
        if !self.places.remove_catalog(&name, if_exists)? {
            return Ok(StatementKind::Nothing);
        }
        Ok(StatementKind::DropDatabase { name, cascade: true, places: self.places.clone() })
    }

    /// Parses the rest of `USE CATALOG name` or `USE [catalog.]database`, which set the current database.
    pub(crate) fn use_place(&mut self) -> Result<StatementKind> {
        if self.word("CATALOG") {
            let catalog = self.identifier()?;
            self.places.enter_catalog(&catalog)?;
        } else if self.words(&["MODULES", "core"]) {
            return Ok(StatementKind::Nothing);
        } else {
            let database = self.database_name()?;
            self.places.enter(&database)?;
        }
        Ok(StatementKind::Places(self.places.clone()))
    }

    /// Parses the rest of the statement after `CREATE DATABASE`.
    pub(super) fn create_database(&mut self) -> Result<StatementKind> {
        let if_not_exists = self.words(&["IF", "NOT", "EXISTS"]);
        let database = self.database_name()?;
        if self.word("COMMENT") {
            self.text("the comment's text")?;
        }
        if self.word("WITH") {
            self.options()?;
        }
        self.created_database(database, if_not_exists)
    }

    fn created_database(&mut self, name: Ident, if_not_exists: bool) -> Result<StatementKind> {
        if self.places.changeable_catalog(&name.value).is_some() {
            let change = CatalogChange::CreateDatabase(if if_not_exists { IfExists::Keep } else { IfExists::Fail });
            return Ok(StatementKind::ExternalDatabase { name, change });
        }
        self.places.create(&name, if_not_exists)?;
        Ok(StatementKind::Places(self.places.clone()))
    }

    pub(super) fn dropped_database(&mut self, name: Ident, if_exists: bool, cascade: bool) -> Result<StatementKind> {
        if self.places.changeable_catalog(&name.value).is_some() {
            return Ok(StatementKind::ExternalDatabase {
                name,
                change: CatalogChange::DropDatabase { if_exists, cascade },
            });
        }
        if !self.places.remove(&name, if_exists)? {
            return Ok(StatementKind::Nothing);
        }
        Ok(StatementKind::DropDatabase { name, cascade, places: self.places.clone() })
    }

    /// Parses the name of a database as PostgreSQL clients know it.
    pub(super) fn schema_name(&mut self) -> Result<Ident> {
        let name = self.database_name()?;
        Ok(if name.value == DEFAULT_SCHEMA { Ident { value: DATABASE.to_owned(), ..name } } else { name })
    }

    /// Parses the rest of the statement after `CREATE SCHEMA`.
    pub(super) fn create_schema(&mut self) -> Result<StatementKind> {
        let if_not_exists = self.words(&["IF", "NOT", "EXISTS"]);
        let schema = self.schema_name()?;
        if self.word("AUTHORIZATION")
            && !["CURRENT_USER", "CURRENT_ROLE", "SESSION_USER"].iter().any(|user| self.word(user))
        {
            return Err(unsupported(self.here(), "AUTHORIZATION of another user", "Omit it. You own what you create."));
        }
        self.created_database(schema, if_not_exists)
    }

    /// Parses the rest of the statement after `ALTER DATABASE`. As in `CREATE DATABASE`, the options are ignored.
    pub(super) fn alter_database(&mut self) -> Result<StatementKind> {
        let database = self.database_name()?;
        self.places.known(&database.value, database.span.start)?;
        self.expect_word("SET")?;
        self.options()?;
        Ok(StatementKind::Nothing)
    }

    /// Parses the rest of the statement after `DROP DATABASE`.
    pub(super) fn drop_database(&mut self) -> Result<StatementKind> {
        let if_exists = self.words(&["IF", "EXISTS"]);
        let name = self.database_name()?;
        let cascade = self.word("CASCADE");
        self.word("RESTRICT");
        self.dropped_database(name, if_exists, cascade)
    }
}
