//! Parses Flink's `CREATE TABLE` syntax, which sqlparser does not support.

use sqlparser::tokenizer::{Location, Token};
use weir_types::Result;
use weir_types::access::Secret;
use weir_types::connector::PARTITIONED_BY;

use super::quoted;
use super::reader::{Reader, is_word};
use super::statement::{ColumnDefinition, ColumnKind, CreateTable, TableOption};
use crate::error::{invalid, unsupported};

impl Reader<'_> {
    /// Parses the rest of the statement after `CREATE TABLE`.
    pub(crate) fn create_table(&mut self) -> Result<CreateTable> {
        let if_not_exists = self.words(&["IF", "NOT", "EXISTS"]);
        let name = self.table_name()?;
        let mut table = CreateTable { if_not_exists, ..CreateTable::named(name, self.here()) };
        // The column list is optional, because the columns may come from LIKE or from a query.
        let has_items =
            ["WITH", "LIKE", "AS", "COMMENT", "DISTRIBUTED", "PARTITIONED"].iter().all(|word| !self.peek_word(word));
        if has_items {
            self.table_items(&mut table)?;
        }
        if self.word("COMMENT") {
            table.comment = Some(self.text("the comment's text")?);
        }
        let here = self.here();
        if self.word("DISTRIBUTED") {
            self.distribution()?;
            table.distributed = Some(here);
        }
        if self.word("PARTITIONED") {
            self.expect_word("BY")?;
            self.partitioning(&mut table)?;
        }
        if self.word("WITH") {
            table.end = self.here();
            table.options.extend(self.options()?);
        }
        if self.word("LIKE") {
            table.like = Some(self.like()?);
        } else if self.word("AS") {
            table.query = Some(self.query()?);
        }
        match table.order.first() {
            Some(name) if table.query.is_none() => {
                Err(invalid(name.span.start, format!("column {} has no type", name.value)))
            }
            _ => Ok(table),
        }
    }

    /// Parses the parenthesised list of columns and constraints, or of column names alone.
    pub(super) fn table_items(&mut self, table: &mut CreateTable) -> Result<()> {
        if self.names_alone() {
            table.order = self.identifiers()?;
            return Ok(());
        }
        self.expect(&Token::LParen)?;
        loop {
            self.table_item(table)?;
            if !self.parser.consume_token(&Token::Comma) {
                break;
            }
        }
        table.end = self.here();
        if self.parser.consume_token(&Token::RParen) { Ok(()) } else { self.expected(", or )") }
    }

    /// Parses the list after `PARTITIONED BY`. One with a transform becomes an option, which the connector interprets.
    fn partitioning(&mut self, table: &mut CreateTable) -> Result<()> {
        let tokens = (1..).map(|place| &self.parser.peek_nth_token_ref(place).token);
        if tokens.take_while(|token| !matches!(token, Token::RParen | Token::EOF)).all(|token| *token != Token::LParen)
        {
            table.partitioned_by = self.identifiers()?;
            return Ok(());
        }
        self.expect(&Token::LParen)?;
        let location = self.here();
        let mut items = Vec::new();
        while items.is_empty() || self.parser.consume_token(&Token::Comma) {
            let name = self.identifier()?.value;
            if !self.parser.consume_token(&Token::LParen) {
                items.push(quoted(&name));
                continue;
            }
            let mut arguments = Vec::new();
            while arguments.is_empty() || self.parser.consume_token(&Token::Comma) {
                let is_number = matches!(self.parser.peek_token_ref().token, Token::Number(..));
                arguments.push(if is_number {
                    self.parser.next_token().to_string()
                } else {
                    quoted(&self.identifier()?.value)
                });
            }
            self.expect(&Token::RParen)?;
            items.push(format!("{name}({})", arguments.join(", ")));
        }
        let option = TableOption { key: PARTITIONED_BY.to_owned(), location, value_location: location, source: None };
        table.options.push((option, Secret::new(items.join(", "))));
        self.expect(&Token::RParen)
    }

    /// Parses and discards `[BY [HASH | RANGE] (columns)] [INTO n BUCKETS]`.
    fn distribution(&mut self) -> Result<()> {
        if self.word("BY") {
            let _ = self.word("HASH") || self.word("RANGE");
            self.identifiers()?;
        }
        if self.word("INTO") {
            let buckets = self.parser.parse_literal_uint();
            self.ok(buckets)?;
            self.expect_word("BUCKETS")?;
        }
        Ok(())
    }

    /// Returns whether the next parenthesised list contains column names without types.
    fn names_alone(&self) -> bool {
        let token = |place| &self.parser.peek_nth_token_ref(place).token;
        *token(0) == Token::LParen
            && matches!(token(1), Token::Word(_))
            && matches!(token(2), Token::Comma | Token::RParen)
    }

    /// Parses `('key' = 'value', …)`.
    pub(super) fn options(&mut self) -> Result<Vec<(TableOption, Secret)>> {
        let mut options = Vec::new();
        self.expect(&Token::LParen)?;
        while !self.parser.consume_token(&Token::RParen) {
            options.push(self.table_option()?);
            if !self.parser.consume_token(&Token::Comma) {
                self.expect(&Token::RParen)?;
                break;
            }
        }
        Ok(options)
    }

    fn table_option(&mut self) -> Result<(TableOption, Secret)> {
        let location = self.here();
        let key = self.text("an option's key in single quotes")?;
        self.expect(&Token::Eq)?;
        let value_location = self.here();
        let value = self.text("the option's value in single quotes")?;
        Ok((TableOption { key, location, value_location, source: None }, Secret::new(value)))
    }

    pub(super) fn table_item(&mut self, table: &mut CreateTable) -> Result<()> {
        let here = self.here();
        if self.words(&["WATERMARK", "FOR"]) {
            let column = self.identifier()?;
            if self.parser.peek_token_ref().token == Token::Period {
                return Err(unsupported(
                    here,
                    "a watermark on a nested field",
                    "Declare a computed column: ts AS a.b.",
                ));
            }
            self.expect_word("AS")?;
            if table.watermark.is_some() {
                return Err(invalid(here, "a table can have at most one WATERMARK"));
            }
            let from = self.here();
            table.watermark = Some((column, self.expr()?));
            table.watermark_text = self.written_since(from);
            return Ok(());
        }
        let is_key = |reader: &Self| is_word(reader.parser.peek_nth_token_ref(1), "KEY");
        let mut key = self.peek_word("PRIMARY") && is_key(self);
        if !key && self.peek_word("CONSTRAINT") {
            self.parser.advance_token();
            self.identifier()?;
            key = true;
        }
        if !key {
            let column = self.column(table)?;
            table.columns.push(column);
            return Ok(());
        }
        self.expect_word("PRIMARY")?;
        self.expect_word("KEY")?;
        let columns = self.identifiers()?;
        self.set_key(table, columns, here)
    }

    fn set_key(&mut self, table: &mut CreateTable, columns: Vec<sqlparser::ast::Ident>, here: Location) -> Result<()> {
        if !self.words(&["NOT", "ENFORCED"]) {
            return Err(invalid(here, "a PRIMARY KEY cannot be enforced").with_hint("Add NOT ENFORCED after it."));
        }
        if !table.primary_key.is_empty() {
            return Err(invalid(here, "a table can have at most one PRIMARY KEY"));
        }
        table.primary_key = columns;
        Ok(())
    }

    fn column(&mut self, table: &mut CreateTable) -> Result<ColumnDefinition> {
        let name = self.identifier()?;
        let from = self.here();
        let kind = if self.word("AS") {
            ColumnKind::Computed(Box::new(self.expr()?))
        } else {
            let sql_type = self.sql_type()?;
            if self.word("METADATA") {
                let key = if self.word("FROM") { Some(self.text("the metadata key in single quotes")?) } else { None };
                ColumnKind::Metadata { sql_type, key, is_virtual: self.word("VIRTUAL") }
            } else {
                ColumnKind::Physical(sql_type)
            }
        };
        let mut written = self.written_since(from);
        let here = self.here();
        if !matches!(kind, ColumnKind::Computed(_)) && (self.peek_word("CONSTRAINT") || self.peek_word("PRIMARY")) {
            if self.word("CONSTRAINT") {
                self.identifier()?;
            }
            self.expect_word("PRIMARY")?;
            self.expect_word("KEY")?;
            self.set_key(table, vec![name.clone()], here)?;
        }
        let here = self.here();
        if self.word("COMMENT") {
            self.text("the comment's text")?;
            written = format!("{written} {}", self.written_since(here));
        }
        Ok(ColumnDefinition { name, kind, written })
    }
}
