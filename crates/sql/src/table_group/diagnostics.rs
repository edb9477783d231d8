//! Translates the errors and warnings about a group's script for the user who has edited some of its definitions.

use sqlparser::tokenizer::Location;
use weir_types::Error;
use weir_types::error::Facts;

use super::{TableGroup, statement};
use crate::error::relocated;
use crate::syntax::definition::TableDefinition;

impl TableGroup {
    /// Moves an error from the script to the user's statement. An error in a stored definition names its table instead.
    pub fn localize_error(&self, error: Error) -> Error {
        let Some(&Facts::Position { line, column }) = error.facts.as_deref() else { return error };
        match self.locate(Location::new(line.into(), column.into())) {
            Some((_, Some(at))) => relocated(at, &error),
            Some((definition, None)) => {
                let cause = error.message.split_once(": ").map_or(error.message.as_str(), |(_, cause)| cause);
                let message = format!("materialized table {} would no longer be valid: {cause}", definition.name);
                let hint = format!("Alter or drop {} first.", definition.name);
                Error { message, facts: None, ..error }.with_hint(hint)
            }
            None => error,
        }
    }

    /// Returns a warning with the line of the user's statement, or `None` if it is about the group as it was before.
    /// `known` are the names of the tables that the job has read and written so far.
    pub fn localize_warning(&self, warning: String, known: &[String]) -> Option<String> {
        let positioned = warning.strip_prefix("line ").and_then(|rest| rest.split_once(": "));
        if let Some((position, text)) = positioned
            && let Ok(line) = position.split(',').next().unwrap_or_default().parse()
        {
            return Some(format!("line {}: {text}", self.locate(Location::new(line, 1))?.1?.line));
        }
        let mut edited = self.definitions.iter().filter(|definition| definition.origin.statement.is_some());
        let is_new = edited.any(|definition| names_table(&warning, &definition.name))
            || !known.iter().any(|table| names_table(&warning, table));
        is_new.then_some(warning)
    }

    /// Returns the definition at a place in the script, and the same place in the user's statement.
    fn locate(&self, at: Location) -> Option<(&TableDefinition, Option<Location>)> {
        let lines = |text: &str| text.matches('\n').count() as u64;
        let mut first = 1;
        for definition in &self.definitions {
            let end = first + lines(&statement(definition));
            if at.line < end {
                let origin = definition.origin;
                // The columns follow the line with the name, and an empty line follows the query.
                let query = (end - 2 - lines(&definition.query), &definition.query, origin.query);
                let parts = [(first + 1, &definition.columns, origin.columns), query];
                let part = parts
                    .into_iter()
                    .find(|(line, text, _)| !text.is_empty() && (*line..=line + lines(text)).contains(&at.line));
                let moved = part.and_then(|(line, _, start)| {
                    let start = start?;
                    let column = if at.line == line { start.column + at.column.saturating_sub(1) } else { at.column };
                    Some(Location::new(start.line + at.line - line, column))
                });
                return Some((definition, moved.or(origin.statement)));
            }
            first = end;
        }
        None
    }
}

/// Returns whether a message refers to a table, as in `table orders` or `Source(orders)`.
fn names_table(message: &str, table: &str) -> bool {
    message.match_indices(table).any(|(at, _)| {
        let is_whole = !message[at + table.len()..].starts_with(|next: char| next.is_alphanumeric() || next == '_');
        is_whole && ["table ", "view ", "("].iter().any(|before| message[..at].ends_with(before))
    })
}
