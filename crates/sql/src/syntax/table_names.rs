//! Names of tables, databases and the catalog in statements.

use sqlparser::ast::Ident;
use sqlparser::tokenizer::Token;
use weir_types::Result;

use super::places::CATALOG;
use super::reader::Reader;
use super::statement::StatementKind;
use crate::error::unsupported;

const CATALOG_HINT: &str = "There is default_catalog alone.";

impl Reader<'_> {
    /// The name of a table or view, as the planner has it.
    pub(crate) fn table_name(&mut self) -> Result<Ident> {
        let here = self.here();
        let names = self.names()?;
        self.places.table(&names, here)
    }

    /// Identifiers with dots between them.
    fn names(&mut self) -> Result<Vec<Ident>> {
        let mut names = vec![self.identifier()?];
        while self.parser.consume_token(&Token::Period) {
            names.push(self.identifier()?);
        }
        Ok(names)
    }

    /// `[catalog.]database`
    pub(super) fn database_name(&mut self) -> Result<Ident> {
        let here = self.here();
        let mut names = self.names()?;
        let database = names.pop();
        match (database, names.as_slice()) {
            (Some(database), []) => Ok(database),
            (Some(database), [catalog]) if catalog.value == CATALOG => Ok(database),
            _ => Err(unsupported(here, "another catalog", CATALOG_HINT)),
        }
    }

    /// `USE CATALOG name`, `USE [catalog.]database`: where tables are that are named alone.
    pub(crate) fn use_place(&mut self) -> Result<StatementKind> {
        if self.word("CATALOG") {
            let here = self.here();
            if self.identifier()?.value != CATALOG {
                return Err(unsupported(here, "another catalog", CATALOG_HINT));
            }
        } else if self.words(&["MODULES", "core"]) {
            return Ok(StatementKind::Nothing);
        } else {
            let database = self.database_name()?;
            self.places.enter(&database)?;
        }
        Ok(StatementKind::Places(self.places.clone()))
    }

    /// Behind `CREATE DATABASE`.
    pub(super) fn create_database(&mut self) -> Result<StatementKind> {
        let if_not_exists = self.words(&["IF", "NOT", "EXISTS"]);
        let database = self.database_name()?;
        if self.word("COMMENT") {
            self.text("the comment's text")?;
        }
        if self.word("WITH") {
            self.options()?;
        }
        self.places.create(&database, if_not_exists)?;
        Ok(StatementKind::Places(self.places.clone()))
    }

    /// Behind `ALTER DATABASE`. Its options mean nothing, as those of `CREATE DATABASE`.
    pub(super) fn alter_database(&mut self) -> Result<StatementKind> {
        let database = self.database_name()?;
        self.places.known(&database.value, database.span.start)?;
        self.expect_word("SET")?;
        self.options()?;
        Ok(StatementKind::Nothing)
    }

    /// Behind `DROP DATABASE`.
    pub(super) fn drop_database(&mut self) -> Result<StatementKind> {
        let if_exists = self.words(&["IF", "EXISTS"]);
        let name = self.database_name()?;
        let cascade = self.word("CASCADE");
        self.word("RESTRICT");
        if !self.places.remove(&name, if_exists)? {
            return Ok(StatementKind::Nothing);
        }
        Ok(StatementKind::DropDatabase { name, cascade, places: self.places.clone() })
    }
}
