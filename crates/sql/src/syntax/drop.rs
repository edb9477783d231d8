//! Parses the forms of `DROP` that can name several objects. Each becomes one statement per object.

use sqlparser::ast::Ident;
use sqlparser::tokenizer::Token;
use weir_types::Result;

use super::reader::Reader;
use super::statement::StatementKind;

/// The kind of object in `DROP MATERIALIZED TABLE` and `DROP MATERIALIZED VIEW`.
pub(crate) const MATERIALIZED: &str = "materialized table";

const FORMS: [(&[&str], &str); 6] = [
    (&["DROP", "TABLE"], "table"),
    (&["DROP", "VIEW"], "view"),
    (&["DROP", "TEMPORARY", "TABLE"], "table"),
    (&["DROP", "TEMPORARY", "VIEW"], "view"),
    (&["DROP", "MATERIALIZED", "TABLE"], MATERIALIZED),
    (&["DROP", "MATERIALIZED", "VIEW"], MATERIALIZED),
];

/// The effect of a drop on a table of an external catalog, whose rows it would delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DropReach {
    /// The table stays, because the statement is about a temporary one.
    Declaration,
    /// The table is dropped only if it has no rows, because its replacement may still fail or read it.
    EmptyTable,
    /// The table is dropped.
    Table,
}

impl Reader<'_> {
    /// Parses a `DROP` of tables, views or schemas, if one is next.
    pub(super) fn drop_list(&mut self) -> Result<Option<Vec<StatementKind>>> {
        if self.words(&["DROP", "SCHEMA"]) {
            let (names, if_exists, cascades) = self.dropped_names(Self::schema_name)?;
            let mut drops = Vec::new();
            for name in names {
                // Unlike a database, a schema can be dropped while it is the current one.
                self.places.leave(&name);
                drops.push(self.dropped_database(name, if_exists, cascades)?);
            }
            drops.retain(|drop| !matches!(drop, StatementKind::Nothing));
            return Ok(Some(if drops.is_empty() { vec![StatementKind::Nothing] } else { drops }));
        }
        let Some((words, what)) = FORMS.into_iter().find(|(words, _)| self.words(words)) else { return Ok(None) };
        let (names, if_exists, cascades) = self.dropped_names(Self::table_name)?;
        let reach = if words.contains(&"TEMPORARY") { DropReach::Declaration } else { DropReach::Table };
        let drops = names.into_iter().map(|name| StatementKind::Drop { what, name, if_exists, reach });
        Ok(Some(drops.chain(cascades.then_some(StatementKind::Cascade)).collect()))
    }

    /// Parses `[IF EXISTS] name, … [CASCADE | RESTRICT]`, and returns the distinct names with both flags.
    fn dropped_names(&mut self, name: fn(&mut Self) -> Result<Ident>) -> Result<(Vec<Ident>, bool, bool)> {
        let if_exists = self.words(&["IF", "EXISTS"]);
        let mut names = vec![name(self)?];
        while self.parser.consume_token(&Token::Comma) {
            let next = name(self)?;
            if names.iter().all(|earlier| earlier.value != next.value) {
                names.push(next);
            }
        }
        Ok((names, if_exists, !self.word("RESTRICT") && self.word("CASCADE")))
    }
}
