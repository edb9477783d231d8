//! Parses `ALTER TABLE` and applies it to a table definition. Statements planned earlier keep the old definition.

use sqlparser::ast::{Expr, Ident};
use sqlparser::tokenizer::Token;
use weir_sql_visit::SyntaxTree;
use weir_types::Result;

use super::reader::{Reader, is_word};
use super::statement::{Alter, Change, ColumnDefinition, ColumnKind, ColumnPosition, CreateTable};
use crate::error::invalid;

impl Reader<'_> {
    /// Parses the rest of the statement after `ALTER TABLE`.
    pub(super) fn alter_table(&mut self) -> Result<Alter> {
        let if_exists = self.words(&["IF", "EXISTS"]);
        let table = self.table_name()?;
        let change = self.change(&table)?;
        Ok(Alter { table, if_exists, change })
    }

    fn change(&mut self, table: &Ident) -> Result<Change> {
        if self.words(&["RENAME", "TO"]) {
            return Ok(Change::Rename(self.table_name()?));
        }
        if self.word("RENAME") {
            self.skip_column_word(2);
            let from = self.identifier()?;
            self.expect_word("TO")?;
            return Ok(Change::RenameColumn(from, self.identifier()?));
        }
        if self.word("SET") {
            return Ok(Change::Set(self.options()?));
        }
        if self.word("RESET") {
            self.expect(&Token::LParen)?;
            let mut keys = vec![self.text("an option's key in single quotes")?];
            while self.parser.consume_token(&Token::Comma) {
                keys.push(self.text("an option's key in single quotes")?);
            }
            self.expect(&Token::RParen)?;
            return Ok(Change::Reset(keys));
        }
        if self.word("DROP") {
            return self.dropped();
        }
        let modify = self.word("MODIFY");
        if !modify && !self.word("ADD") {
            return self.expected("RENAME, SET, RESET, ADD, MODIFY or DROP");
        }
        self.skip_column_word(2);
        let mut items = CreateTable::named(table.clone(), self.here());
        let mut places = Vec::new();
        let several = self.parser.consume_token(&Token::LParen);
        loop {
            let known = items.columns.len();
            self.table_item(&mut items)?;
            if let Some(column) = items.columns.get(known) {
                if self.word("FIRST") {
                    places.push((column.name.value.clone(), ColumnPosition::First));
                } else if self.word("AFTER") {
                    places.push((column.name.value.clone(), ColumnPosition::After(self.identifier()?)));
                }
            }
            if !several || !self.parser.consume_token(&Token::Comma) {
                break;
            }
        }
        if several {
            self.expect(&Token::RParen)?;
        }
        Ok(Change::Items { items: Box::new(items), places, modify })
    }

    fn dropped(&mut self) -> Result<Change> {
        if self.words(&["PRIMARY", "KEY"]) {
            return Ok(Change::DropKey);
        }
        if self.word("CONSTRAINT") {
            self.identifier()?;
            return Ok(Change::DropKey);
        }
        if self.word("WATERMARK") {
            return Ok(Change::DropWatermark);
        }
        if self.parser.peek_token_ref().token == Token::LParen {
            return Ok(Change::DropColumns(self.identifiers()?));
        }
        self.skip_column_word(1);
        Ok(Change::DropColumns(vec![self.identifier()?]))
    }

    /// Consumes PostgreSQL's `COLUMN`. It is the name of a column unless at least `count` words follow it.
    fn skip_column_word(&mut self, count: usize) {
        let is_followed =
            (1..=count).all(|ahead| matches!(self.parser.peek_nth_token_ref(ahead).token, Token::Word(_)));
        if is_followed && !is_word(self.parser.peek_nth_token_ref(1), "TO") {
            self.word("COLUMN");
        }
    }
}

fn position(table: &CreateTable, name: &Ident) -> Result<usize> {
    let found = table.columns.iter().position(|column| column.name.value == name.value);
    found.ok_or_else(|| {
        invalid(name.span.start, format!("table {} has no column {}", table.name.value, name.value))
            .with_hint("Names are case-sensitive.")
    })
}

/// Returns the definition of a table after `alter`, with the new name if it was renamed.
pub(crate) fn changed(old: &CreateTable, alter: &Alter) -> Result<CreateTable> {
    let mut table = old.clone();
    let at = alter.table.span.start;
    table.if_not_exists = false;
    match &alter.change {
        Change::Rename(name) => table.name = name.clone(),
        Change::Set(options) => {
            table.options.retain(|(known, _)| options.iter().all(|(option, _)| option.key != known.key));
            table.options.extend(options.iter().cloned());
        }
        Change::Reset(keys) => table.options.retain(|(option, _)| !keys.contains(&option.key)),
        Change::RenameColumn(from, to) => {
            let index = position(&table, from)?;
            if table.columns.iter().any(|column| column.name.value == to.value) {
                return Err(invalid(to.span.start, format!("column {} already exists", to.value)));
            }
            check_unreferenced(&table, from)?;
            let names = table.primary_key.iter_mut().chain(&mut table.partitioned_by);
            let names = names.chain(table.watermark.iter_mut().map(|(column, _)| column));
            names.filter(|name| name.value == from.value).for_each(|name| name.value.clone_from(&to.value));
            table.columns[index].name = to.clone();
        }
        Change::DropColumns(names) => {
            for name in names {
                let index = position(&table, name)?;
                let mut used = table.primary_key.iter().chain(table.watermark.as_ref().map(|(column, _)| column));
                if used.any(|used| used.value == name.value) {
                    let what = format!("column {} is used by the PRIMARY KEY or the WATERMARK", name.value);
                    return Err(invalid(name.span.start, what).with_hint("DROP that first."));
                }
                table.columns.remove(index);
            }
        }
        Change::DropKey if table.primary_key.is_empty() => return Err(invalid(at, "the table has no PRIMARY KEY")),
        Change::DropKey => table.primary_key.clear(),
        Change::DropWatermark if table.watermark.is_none() => return Err(invalid(at, "the table has no WATERMARK")),
        Change::DropWatermark => table.watermark = None,
        Change::Items { items, places, modify } => add(&mut table, items, places, *modify)?,
    }
    Ok(table)
}

/// Rejects renaming a column that a computed column or the watermark expression reads, as Flink does.
fn check_unreferenced(table: &CreateTable, name: &Ident) -> Result<()> {
    let check = |expr: &Expr, user: &str| {
        let is_referenced = expr.any_expression(|part| match part {
            Expr::Identifier(column) => column.value == name.value,
            Expr::CompoundIdentifier(path) => matches!(path.as_slice(), [first, second, ..]
                    if first.value == name.value || (first.value == table.name.value && second.value == name.value)),
            _ => false,
        });
        if !is_referenced {
            return Ok(());
        }
        Err(invalid(name.span.start, format!("column {} cannot be renamed, because {user} uses it", name.value))
            .with_hint("DROP that first, and ADD it again with the new name."))
    };
    for column in &table.columns {
        if let ColumnKind::Computed(expr) = &column.kind {
            check(expr, &format!("computed column {}", column.name.value))?;
        }
    }
    table.watermark.iter().try_for_each(|(_, expr)| check(expr, "the WATERMARK"))
}

fn add(table: &mut CreateTable, items: &CreateTable, places: &[(String, ColumnPosition)], modify: bool) -> Result<()> {
    for column in &items.columns {
        let name = &column.name;
        let known = position(table, &column.name).ok();
        let mut index = match (known, modify) {
            (Some(_), false) => {
                return Err(invalid(name.span.start, format!("column {} already exists", name.value))
                    .with_hint("Write MODIFY."));
            }
            (None, true) => position(table, name)?,
            (Some(index), true) => {
                table.columns.remove(index);
                index
            }
            (None, false) => table.columns.len(),
        };
        if let Some((_, place)) = places.iter().find(|(placed, _)| *placed == name.value) {
            index = match place {
                ColumnPosition::First => 0,
                ColumnPosition::After(other) => position(table, other)? + 1,
            };
        }
        table.columns.insert(index, ColumnDefinition::clone(column));
    }
    let says = |what: &str, known: bool| match (known, modify) {
        (true, false) => Err(invalid(items.end, format!("the table already has a {what}")).with_hint("Write MODIFY.")),
        (false, true) => Err(invalid(items.end, format!("the table has no {what}")).with_hint("Write ADD.")),
        _ => Ok(()),
    };
    if items.watermark.is_some() {
        says("WATERMARK", table.watermark.is_some())?;
        (table.watermark, table.watermark_text) = (items.watermark.clone(), items.watermark_text.clone());
    }
    if !items.primary_key.is_empty() {
        says("PRIMARY KEY", !table.primary_key.is_empty())?;
        table.primary_key.clone_from(&items.primary_key);
    }
    Ok(())
}
