//! Parses `CREATE TABLE … LIKE other (options)` and merges the source table's definition into the new one.

use std::collections::{BTreeMap, BTreeSet};

use sqlparser::tokenizer::{Location, Token};
use weir_types::Result;

use super::reader::Reader;
use super::statement::{ColumnKind, CreateTable, Like, Merge, PARTS, Statement, StatementKind};
use crate::error::{invalid, nearest};

const METADATA: usize = 0;
const GENERATED: usize = 1;
const CONSTRAINTS: usize = 2;
const WATERMARKS: usize = 3;
const OPTIONS: usize = 4;
const PARTITIONS: usize = 5;

/// Returns the tables that are the source of a LIKE or the target of an ALTER. Their definitions may be incomplete.
pub(crate) fn built_upon(statements: &[Statement]) -> BTreeSet<String> {
    let named = |statement: &Statement| match &statement.kind {
        StatementKind::CreateTable(table) => table.like.as_ref().map(|like| like.table.value.clone()),
        StatementKind::AlterTable(alter) => Some(alter.table.value.clone()),
        _ => None,
    };
    statements.iter().filter_map(named).collect()
}

impl Reader<'_> {
    /// Parses the rest of the clause after `LIKE`.
    pub(crate) fn like(&mut self) -> Result<Like> {
        let table = self.table_name()?;
        // Flink's defaults.
        let mut parts = [Merge::Including; PARTS.len()];
        parts[OPTIONS] = Merge::Overwriting;
        if !self.parser.consume_token(&Token::LParen) {
            return Ok(Like { table, parts });
        }
        while !self.parser.consume_token(&Token::RParen) {
            let merge = if self.word("INCLUDING") {
                Merge::Including
            } else if self.word("EXCLUDING") {
                Merge::Excluding
            } else if self.word("OVERWRITING") {
                Merge::Overwriting
            } else {
                return self.expected("INCLUDING, EXCLUDING, OVERWRITING or )");
            };
            if self.word("ALL") {
                parts = [merge; PARTS.len()];
                continue;
            }
            // Ignored, because Weir's tables have no distribution.
            if self.word("DISTRIBUTION") {
                continue;
            }
            match PARTS.iter().position(|part| self.word(part)) {
                Some(part) => parts[part] = merge,
                None => return self.expected(&format!("ALL, DISTRIBUTION, {}", PARTS.join(", "))),
            }
        }
        Ok(Like { table, parts })
    }
}

/// Returns the definition with its `LIKE` clause expanded. `known` holds the definitions of the tables declared so far.
pub(crate) fn resolved(table: &CreateTable, known: &BTreeMap<String, CreateTable>) -> Result<CreateTable> {
    let mut table = table.clone();
    let Some(like) = table.like.take() else { return Ok(table) };
    let Some(other) = known.get(&like.table.value) else {
        let error =
            invalid(like.table.span.start, format!("table {} in the LIKE clause does not exist", like.table.value));
        return Err(match nearest(&like.table.value, known.keys().map(String::as_str)) {
            Some(near) => error.with_hint(format!("Did you mean {near}? Names are case-sensitive.")),
            None => error.with_hint("Declare it first, with CREATE TABLE and its columns."),
        });
    };
    merge(&mut table, other, &like)?;
    Ok(table)
}

fn merge(table: &mut CreateTable, other: &CreateTable, like: &Like) -> Result<()> {
    let at = like.table.span.start;
    let twice = |what: String, part: usize, at: Location| {
        invalid(at, format!("{what} is already declared in table {}", other.name.value))
            .with_hint(format!("Write LIKE {} (EXCLUDING {}), or remove it.", other.name.value, PARTS[part]))
    };
    let mut columns = Vec::with_capacity(other.columns.len() + table.columns.len());
    for column in &other.columns {
        let part = match column.kind {
            ColumnKind::Physical(_) => None,
            ColumnKind::Metadata { .. } => Some(METADATA),
            ColumnKind::Computed(_) => Some(GENERATED),
        };
        let again = table.columns.iter().find(|own| own.name.value == column.name.value);
        match (part.map(|part| (part, like.parts[part])), again) {
            (Some((_, Merge::Excluding)), _) | (Some((_, Merge::Overwriting)), Some(_)) => {}
            (_, None) => columns.push(column.clone()),
            (part, Some(own)) => {
                let what = format!("column {}", own.name.value);
                let error = twice(what, part.map_or(GENERATED, |(part, _)| part), own.name.span.start);
                return Err(if part.is_none() { error.with_hint("Remove or rename it.") } else { error });
            }
        }
    }
    columns.append(&mut table.columns);
    table.columns = columns;
    match (like.parts[WATERMARKS], &other.watermark, &table.watermark) {
        (Merge::Including, Some(_), Some((own, _))) => {
            return Err(twice("a WATERMARK".to_owned(), WATERMARKS, own.span.start));
        }
        (Merge::Including | Merge::Overwriting, Some(watermark), None) => {
            table.watermark = Some(watermark.clone());
            table.watermark_text.clone_from(&other.watermark_text);
        }
        _ => {}
    }
    if like.parts[CONSTRAINTS] != Merge::Excluding && !other.primary_key.is_empty() {
        if let Some(own) = table.primary_key.first() {
            return Err(twice("a PRIMARY KEY".to_owned(), CONSTRAINTS, own.span.start));
        }
        table.primary_key.clone_from(&other.primary_key);
    }
    if like.parts[PARTITIONS] != Merge::Excluding && !other.partitioned_by.is_empty() {
        if let Some(own) = table.partitioned_by.first() {
            return Err(twice("PARTITIONED BY".to_owned(), PARTITIONS, own.span.start));
        }
        table.partitioned_by.clone_from(&other.partitioned_by);
    }
    if like.parts[OPTIONS] != Merge::Excluding {
        for (option, value) in &other.options {
            match table.options.iter().find(|(own, _)| own.key == option.key) {
                None => table.options.push((option.clone(), value.clone())),
                Some(_) if like.parts[OPTIONS] == Merge::Overwriting => {}
                Some((own, _)) => return Err(twice(format!("option '{}'", own.key), OPTIONS, own.location)),
            }
        }
    }
    table.end = at;
    Ok(())
}
