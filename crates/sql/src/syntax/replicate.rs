//! Parses `REPLICATE DATABASE (options) INTO [catalog.database] [(options)]`.

use sqlparser::ast::Ident;
use sqlparser::tokenizer::Token;
use weir_types::Result;
use weir_types::access::Secret;

use super::TableOption;
use super::reader::Reader;

/// A statement that replicates the tables of a database.
#[derive(Debug)]
pub(crate) struct Replicate {
    pub(crate) source: Vec<(TableOption, Secret)>,
    /// The planner's name for a database of a JDBC catalog.
    pub(crate) target_database: Option<Ident>,
    /// The options of the targets, which override those of the catalog.
    pub(crate) target: Vec<(TableOption, Secret)>,
}

impl Reader<'_> {
    /// Parses the rest of the statement after `REPLICATE`.
    pub(super) fn replicate(&mut self) -> Result<Replicate> {
        let has_options = |reader: &Self| reader.parser.peek_token_ref().token == Token::LParen;
        self.expect_word("DATABASE")?;
        let source = self.options()?;
        self.expect_word("INTO")?;
        let target_database = if has_options(self) { None } else { Some(self.database_name()?) };
        let target = if has_options(self) { self.options()? } else { Vec::new() };
        Ok(Replicate { source, target_database, target })
    }
}
