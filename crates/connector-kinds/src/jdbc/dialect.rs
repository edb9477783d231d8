//! The SQL dialects of the supported databases, and their rules for names and string constants.

use std::fmt;

use serde::{Deserialize, Serialize};
use weir_types::{Error, Result};

/// A family of databases that share a protocol and an SQL syntax.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Dialect {
    /// PostgreSQL.
    Postgres,
    /// MySQL and MariaDB.
    MySql,
}

/// The name of a table in a database, in its exact spelling.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TableName {
    /// The PostgreSQL schema or the MySQL database. `None` selects the session's default.
    pub schema: Option<String>,
    /// The unqualified name.
    pub name: String,
}

impl TableName {
    /// Creates a qualified name.
    pub fn new(schema: &str, name: &str) -> Self {
        Self { schema: Some(schema.to_owned()), name: name.to_owned() }
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.schema {
            Some(schema) => write!(f, "{schema}.{}", self.name),
            None => f.write_str(&self.name),
        }
    }
}

impl Dialect {
    /// Returns the port on which a server listens by default.
    pub fn default_port(self) -> u16 {
        match self {
            Self::Postgres => 5432,
            Self::MySql => 3306,
        }
    }

    /// Quotes an identifier.
    pub fn quote(self, identifier: &str) -> String {
        match self {
            Self::Postgres => format!("\"{}\"", identifier.replace('"', "\"\"")),
            Self::MySql => format!("`{}`", identifier.replace('`', "``")),
        }
    }

    /// Quotes identifiers and separates them with commas.
    pub fn quote_list(self, identifiers: &[String]) -> String {
        identifiers.iter().map(|identifier| self.quote(identifier)).collect::<Vec<_>>().join(", ")
    }

    /// Quotes the name of a table.
    pub fn quote_table(self, table: &TableName) -> String {
        match &table.schema {
            Some(schema) => format!("{}.{}", self.quote(schema), self.quote(&table.name)),
            None => self.quote(&table.name),
        }
    }

    /// Returns a string constant.
    pub fn literal(self, text: &str) -> String {
        let mut literal = String::with_capacity(text.len() + 2);
        self.push_literal(text, &mut literal);
        literal
    }

    /// Appends a string constant. No session setting can make the constant end early.
    pub fn push_literal(self, text: &str, sql: &mut String) {
        let needs_escapes = text.bytes().any(|byte| byte == b'\'' || byte == b'\\');
        if needs_escapes && self == Self::Postgres && text.contains('\\') {
            sql.push('E');
        }
        sql.push('\'');
        if needs_escapes {
            for character in text.chars() {
                sql.push(character);
                if matches!(character, '\'' | '\\') {
                    sql.push(character);
                }
            }
        } else {
            sql.push_str(text);
        }
        sql.push('\'');
    }

    /// Parses `[schema.]table` as the database does. PostgreSQL folds unquoted names to lower case.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the name is malformed.
    pub fn parse_table(self, text: &str) -> Result<TableName> {
        let quote = if self == Self::Postgres { '"' } else { '`' };
        let mut qualifiers = Vec::new();
        let mut name = String::new();
        let mut is_quoted = false;
        let mut characters = text.trim().chars().peekable();
        while let Some(character) = characters.next() {
            if character == quote && !(is_quoted && characters.next_if_eq(&quote).is_some()) {
                is_quoted = !is_quoted;
            } else if character == '.' && !is_quoted {
                qualifiers.push(std::mem::take(&mut name));
            } else if self == Self::Postgres && !is_quoted {
                name.push(character.to_ascii_lowercase());
            } else {
                name.push(character);
            }
        }
        if is_quoted || name.is_empty() || qualifiers.len() > 1 || qualifiers.iter().any(String::is_empty) {
            return Err(
                Error::invalid(format!("'{text}' is not a valid table name")).with_hint("Write TABLE or SCHEMA.TABLE.")
            );
        }
        Ok(TableName { schema: qualifiers.pop(), name })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_names_are_parsed_exactly_and_postgres_folds_the_others() {
        let odd = TableName::new("A.b", "\"`C");
        for dialect in [Dialect::Postgres, Dialect::MySql] {
            assert_eq!(dialect.parse_table(&dialect.quote_table(&odd)).unwrap(), odd);
            assert!(["", "a.", ".a", "a.b.c", "\"`a"].iter().all(|name| dialect.parse_table(name).is_err()));
        }
        assert_eq!(Dialect::Postgres.parse_table("Shop.Orders").unwrap(), TableName::new("shop", "orders"));
        assert_eq!(Dialect::MySql.parse_table("Shop.Orders").unwrap(), TableName::new("Shop", "Orders"));
    }
}
