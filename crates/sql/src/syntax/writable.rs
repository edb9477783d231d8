//! Parses `CREATE TABLE` without a connector, which accepts PostgreSQL's names of types.
//!
//! The statement stands for a materialized table whose query is `WRITE LOG 'stream'`. A group's script has that form.

use sqlparser::ast::Ident;
use sqlparser::tokenizer::{Location, Token};
use weir_types::{Error, Result};

use super::characters;
use super::data_type::parse_type;
use super::definition::{GROUP_OPTION, TableDefinition};
use super::postgres::Readings;
use super::reader::Reader;
use crate::error::{invalid, unsupported};

/// The maximum number of columns, as in PostgreSQL.
const COLUMNS_MAX: usize = 1600;
const NOT_ENFORCED: &str = " NOT ENFORCED";

/// The types without parameters: Weir's name, and the names that a statement can use.
const PLAIN_TYPES: [(&str, &[&str]); 10] = [
    ("BOOLEAN", &["BOOLEAN", "BOOL"]),
    ("TINYINT", &["TINYINT"]),
    ("SMALLINT", &["SMALLINT", "INT2"]),
    ("INT", &["INT", "INTEGER", "INT4"]),
    ("BIGINT", &["BIGINT", "INT8"]),
    ("REAL", &["REAL", "FLOAT4"]),
    ("DOUBLE", &["DOUBLE", "FLOAT", "FLOAT8"]),
    ("STRING", &["STRING", "TEXT", "UUID", "JSON", "JSONB"]),
    ("BYTES", &["BYTES", "BYTEA"]),
    ("DATE", &["DATE"]),
];

/// The words that begin the elements that a writable table cannot have.
const UNSUPPORTED_ELEMENTS: [&str; 5] = ["CHECK", "FOREIGN", "LIKE", "UNIQUE", "WATERMARK"];
/// The words that begin the clauses that its columns cannot have.
const UNSUPPORTED_CLAUSES: [&str; 8] =
    ["AS", "CHECK", "COLLATE", "DEFAULT", "GENERATED", "METADATA", "REFERENCES", "UNIQUE"];

struct WritableColumn {
    name: Ident,
    /// The type, in Flink's dialect.
    data_type: String,
    is_nullable: bool,
}

/// If `statement` creates a writable table, returns the statement that creates it with the write log `stream`.
///
/// # Errors
/// `INVALID_SQL` or `UNSUPPORTED` for a mistake in its list of columns.
pub fn writable_table(statement: &str, stream: &str) -> Result<Option<String>> {
    let mut reader = Reader::new(statement, characters::tokens(statement).unwrap_or_default());
    if !reader.words(&["CREATE", "TABLE"]) {
        return Ok(None);
    }
    let head_start = reader.here();
    reader.words(&["IF", "NOT", "EXISTS"]);
    if reader.names().is_err() {
        return Ok(None);
    }
    let head = reader.written_since(head_start);
    let Some(options) = reader.options_after_columns() else { return Ok(None) };
    let columns = reader.writable_columns()?;
    Ok(Some(format!("CREATE MATERIALIZED TABLE {head} {columns} {options} AS WRITE LOG '{stream}'")))
}

/// Returns the statement that creates a writable table, from the `columns` of its definition.
pub(super) fn statement(name: &str, columns: &str, group: Option<&str>) -> String {
    let options = group.map(|group| format!(" WITH ('{GROUP_OPTION}' = '{group}')")).unwrap_or_default();
    let keyed = columns.strip_suffix(')').and_then(|items| items.strip_suffix(NOT_ENFORCED));
    format!("CREATE TABLE {name} {}{options};\n", keyed.map_or(columns.to_owned(), |items| format!("{items})")))
}

impl TableDefinition {
    /// Returns the stream that has the writes of the table, if it is writable.
    pub fn write_log(&self) -> Option<&str> {
        self.query.strip_prefix("WRITE LOG '")?.strip_suffix('\'')
    }
}

impl Reader<'_> {
    /// Parses `WRITE LOG 'stream'`, which stands in place of a query.
    pub(super) fn write_log(&mut self) -> Result<Readings> {
        let at = self.here();
        self.expect_word("WRITE")?;
        self.expect_word("LOG")?;
        self.text("a stream in single quotes")?;
        Ok(Readings { flink: Err(invalid(at, "WRITE LOG must be in capitals and on one line")), postgres: None })
    }

    /// Looks ahead, and returns the text after a list in parentheses, if it is empty or only names a group.
    fn options_after_columns(&self) -> Option<String> {
        let tokens = (self.parser.index()..).map(|index| self.parser.token_at(index));
        let mut tokens = tokens
            .take_while(|token| token.token != Token::EOF)
            .filter(|token| !matches!(token.token, Token::Whitespace(_)));
        let mut depth = (tokens.next()?.token == Token::LParen).then_some(1)?;
        while depth > 0 {
            match tokens.next()?.token {
                Token::LParen => depth += 1,
                Token::RParen => depth -= 1,
                _ => {}
            }
        }
        let mut rest = Reader::new(self.script, tokens.cloned().collect());
        let start = rest.here();
        let options = if rest.word("WITH") { rest.options().ok()? } else { Vec::new() };
        let text = if options.is_empty() { String::new() } else { rest.written_since(start) };
        while rest.parser.consume_token(&Token::SemiColon) {}
        (rest.at_end() && options.iter().all(|(option, _)| option.key == GROUP_OPTION)).then_some(text)
    }

    /// Parses the list of columns and the key, and returns it in Flink's dialect.
    fn writable_columns(&mut self) -> Result<String> {
        let mut columns: Vec<WritableColumn> = Vec::new();
        let mut keys = Vec::new();
        self.expect(&Token::LParen)?;
        loop {
            let at = self.here();
            if self.primary_key()? {
                keys.push((at, self.identifiers()?.into_iter().map(folded).collect()));
                self.words(&["NOT", "ENFORCED"]);
            } else {
                self.reject_any(&UNSUPPORTED_ELEMENTS)?;
                let mut column = WritableColumn {
                    name: folded(self.identifier()?),
                    data_type: self.column_type()?,
                    is_nullable: true,
                };
                if self.column_constraints(&mut column)? {
                    keys.push((at, vec![column.name.clone()]));
                }
                if columns.iter().any(|earlier| earlier.name.value == column.name.value) {
                    return Err(invalid(at, format!("column {} is declared twice", column.name.value)));
                }
                if columns.len() == COLUMNS_MAX {
                    return Err(invalid(at, format!("a table can have at most {COLUMNS_MAX} columns")));
                }
                columns.push(column);
            }
            if !self.parser.consume_token(&Token::Comma) {
                break;
            }
        }
        self.expect(&Token::RParen)?;
        let item = |column: &WritableColumn| {
            format!(
                "{} {}{}",
                quoted(&column.name),
                column.data_type,
                if column.is_nullable { "" } else { " NOT NULL" }
            )
        };
        let mut items: Vec<String> = columns.iter().map(item).collect();
        match keys.as_slice() {
            [] => {}
            [(at, key)] => items.push(key_item(key, &columns, *at)?),
            [_, (at, _), ..] => return Err(invalid(*at, "a table can have at most one PRIMARY KEY")),
        }
        Ok(format!("({})", items.join(", ")))
    }

    /// Parses the constraints after a type, and returns whether the column is the primary key.
    fn column_constraints(&mut self, column: &mut WritableColumn) -> Result<bool> {
        let mut is_key = false;
        loop {
            if self.primary_key()? {
                is_key = true;
                self.words(&["NOT", "ENFORCED"]);
            } else if self.words(&["NOT", "NULL"]) {
                column.is_nullable = false;
            } else if !self.word("NULL") && !self.words(&["DEFAULT", "NULL"]) {
                return self.reject_any(&UNSUPPORTED_CLAUSES).map(|()| is_key);
            }
        }
    }

    /// Consumes `[CONSTRAINT name] PRIMARY KEY`, or only the name of another constraint.
    fn primary_key(&mut self) -> Result<bool> {
        if self.word("CONSTRAINT") {
            self.identifier()?;
        }
        Ok(self.words(&["PRIMARY", "KEY"]))
    }

    fn reject_any(&mut self, words: &[&str]) -> Result<()> {
        match words.iter().find(|word| self.peek_word(word)) {
            Some(word) => {
                Err(not_in_writable_table(self.here(), word, "It can have a PRIMARY KEY and NOT NULL columns."))
            }
            None => Ok(()),
        }
    }

    fn column_type(&mut self) -> Result<String> {
        let at = self.here();
        self.reject_any(&UNSUPPORTED_CLAUSES)?;
        let name = self.identifier()?.value.to_uppercase();
        let _second_word = self.word("PRECISION");
        let name = if self.word("VARYING") { "VARCHAR" } else { name.as_str() };
        let mut numbers = Vec::new();
        if self.parser.consume_token(&Token::LParen) {
            while numbers.is_empty() || self.parser.consume_token(&Token::Comma) {
                let number = self.parser.parse_literal_uint();
                numbers.push(self.ok(number)?);
            }
            self.expect(&Token::RParen)?;
        }
        let has_zone = self.words(&["WITH", "TIME", "ZONE"]) || self.words(&["WITH", "LOCAL", "TIME", "ZONE"]);
        self.words(&["WITHOUT", "TIME", "ZONE"]);
        let is_array = self.word("ARRAY") || self.parser.consume_tokens(&[Token::LBracket, Token::RBracket]);
        let plain = PLAIN_TYPES.iter().find(|(_, names)| names.contains(&name));
        let scalar = match (name, numbers.as_slice(), plain) {
            ("TIMESTAMP" | "TIMESTAMPTZ" | "TIMESTAMP_LTZ", [] | [0..=6], _) => {
                let suffix = if has_zone || name != "TIMESTAMP" { "_LTZ" } else { "" };
                Some(format!("TIMESTAMP{suffix}({})", numbers.first().unwrap_or(&6)))
            }
            _ if has_zone => None,
            (_, [], Some((own, _))) => Some((*own).to_owned()),
            ("VARCHAR", [], _) => Some("STRING".to_owned()),
            ("VARCHAR" | "CHAR" | "CHARACTER", [] | [_], _) if !is_array => {
                Some(format!("VARCHAR({})", numbers.first().unwrap_or(&1)))
            }
            ("NUMERIC" | "DECIMAL", [], _) => Some("DECIMAL(38, 16)".to_owned()),
            ("NUMERIC" | "DECIMAL", [digits], _) => Some(format!("DECIMAL({digits}, 0)")),
            ("NUMERIC" | "DECIMAL", [digits, scale], _) => Some(format!("DECIMAL({digits}, {scale})")),
            ("TIME", [] | [6], _) => Some("TIME(6)".to_owned()),
            _ => None,
        };
        let scalar = scalar.ok_or_else(|| {
            let hint = "Use boolean, smallint, int, bigint, real, double precision, numeric, text, varchar(n), bytea, date, \
                        time, timestamp, timestamptz or an array.";
            not_in_writable_table(at, &format!("the type {}", self.written_since(at)), hint)
        })?;
        parse_type(&scalar, at)?;
        Ok(if is_array { format!("{scalar} ARRAY") } else { scalar })
    }
}

fn key_item(key: &[Ident], columns: &[WritableColumn], at: Location) -> Result<String> {
    for (index, name) in key.iter().enumerate() {
        let column = columns.iter().find(|column| column.name.value == name.value);
        let column = column.ok_or_else(|| invalid(at, format!("column {} does not exist", name.value)))?;
        if key[..index].iter().any(|earlier| earlier.value == name.value) {
            return Err(invalid(at, format!("column {} appears twice in the PRIMARY KEY", name.value)));
        }
        // Keys are compared by their bytes, which differ for 0.0 and -0.0.
        if ["REAL", "DOUBLE"].iter().any(|float| column.data_type.starts_with(float)) {
            return Err(unsupported(at, "a floating-point column in the PRIMARY KEY", "Use numeric."));
        }
    }
    Ok(format!("PRIMARY KEY ({}){NOT_ENFORCED}", key.iter().map(quoted).collect::<Vec<_>>().join(", ")))
}

/// Folds an unquoted name to lower case, as the statements that write the table do.
fn folded(mut name: Ident) -> Ident {
    if name.quote_style.is_none() {
        name.value.make_ascii_lowercase();
    }
    name
}

fn quoted(name: &Ident) -> String {
    format!("`{}`", name.value.replace('`', "``"))
}

fn not_in_writable_table(at: Location, what: &str, hint: &str) -> Error {
    let hint = format!("{hint} For a table of another system, add WITH ('connector' = '…').");
    unsupported(at, format!("{what} in a table without a connector"), &hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_types_of_postgresql_become_those_of_weir() {
        let statement = "CREATE TABLE IF NOT EXISTS s.t (Id int8 PRIMARY KEY, \"Name\" character varying(5) NOT NULL, \
                         at timestamp(3) with time zone, x float, tags text[], n numeric) WITH ('group' = 'g');";
        let expected = "CREATE MATERIALIZED TABLE IF NOT EXISTS s.t (`id` BIGINT, `Name` VARCHAR(5) NOT NULL, \
                        `at` TIMESTAMP_LTZ(3), `x` DOUBLE, `tags` STRING ARRAY, `n` DECIMAL(38, 16), \
                        PRIMARY KEY (`id`) NOT ENFORCED) WITH ('group' = 'g') AS WRITE LOG 'log'";
        assert_eq!(writable_table(statement, "log").unwrap().unwrap(), expected);
    }

    #[test]
    fn other_statements_are_left_to_the_planner() {
        for rest in ["(a INT) WITH ('connector' = 'x')", "(a INT) LIKE u", "AS SELECT 1", "(a INT); SELECT 1", "(a INT"]
        {
            assert_eq!(writable_table(&format!("CREATE TABLE t {rest}"), "log").unwrap(), None, "{rest}");
        }
    }

    #[test]
    fn a_constraint_that_cannot_be_enforced_is_rejected() {
        for items in [
            "a int UNIQUE",
            "a int DEFAULT 1",
            "a serial",
            "a real PRIMARY KEY",
            "a int, CHECK (a > 0)",
            "a int, a int",
        ] {
            assert!(writable_table(&format!("CREATE TABLE t ({items})"), "log").is_err(), "{items}");
        }
    }
}
