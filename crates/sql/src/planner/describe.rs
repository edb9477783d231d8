//! Plans `SHOW` and `DESCRIBE`.

use sqlparser::ast::Ident;
use weir_functions::budget;
use weir_types::Result;
use weir_types::connector::MASK;

use super::Planner;
use crate::query::Binder;
use crate::show;
use crate::syntax::{Show, Shown};
use crate::tables::Entry;

/// The approximate memory of one JSON row of a `SHOW` statement, without its strings.
const SHOWN_ROW_BYTES: usize = 1024;

impl Planner<'_> {
    pub(super) fn show(&mut self, show: &Show) -> Result<()> {
        let answer = self.answer(show)?;
        budget::charge(2 * answer.text.len() + answer.rows.len() * SHOWN_ROW_BYTES);
        self.shown.text.push_str(&answer.text);
        self.shown.rows.extend(answer.rows);
        Ok(())
    }

    /// Returns the result of a `SHOW` statement.
    fn answer(&self, show: &Show) -> Result<show::Answer> {
        let Show { what, like } = show;
        let unknown =
            |name: &Ident| Binder::new(&self.catalog, self.time_zone()).no_table(&name.value, name.span.start);
        let file_table = |name: &Ident| {
            let file = self.catalog.file_table(std::slice::from_ref(name), name.span.start, self.time_zone())?;
            file.ok_or_else(|| unknown(name))
        };
        Ok(match what {
            Shown::Names(column, names) => show::names(column, names.iter().map(String::as_str), like),
            Shown::Tables { database, with_tables } => {
                show::tables(&self.catalog, (database.as_str(), *with_tables), like)
            }
            Shown::Columns(name) => {
                let found = match self.catalog.find(name)? {
                    Some(entry) => entry,
                    None => file_table(name).map(|file| Entry::Table(file.table, file.rows))?,
                };
                show::columns(&name.value, &found, like)
            }
            Shown::Definition(name) => {
                // `written` also holds the definitions of dropped tables and views.
                let written = self.catalog.written.get(&name.value);
                let written = written.filter(|_| self.catalog.entries.contains_key(&name.value));
                let text = match written {
                    Some(written) => written.shown.clone(),
                    None => show::definition(&file_table(name)?.definition, |_, _| MASK.to_owned()),
                };
                show::Answer { rows: vec![serde_json::json!({ "result": text })], text }
            }
            Shown::Jars => show::names("jars", self.settings.functions.jars.iter().map(String::as_str), like),
            Shown::Function(name) => match self.catalog.functions.entries.get(&name.value.to_lowercase()) {
                Some(entry) if entry.implementation.is_some() => show::Answer {
                    rows: vec![serde_json::json!({ "info name": "definition", "info value": entry.text.trim_end() })],
                    text: entry.text.clone(),
                },
                _ => show::function(name)?,
            },
            Shown::Functions { with_builtin } => {
                let builtin =
                    if *with_builtin { crate::reference::names().map(str::to_lowercase).collect() } else { Vec::new() };
                let mut names: Vec<&str> = self
                    .catalog
                    .functions
                    .entries
                    .values()
                    .map(|entry| &entry.name)
                    .chain(&builtin)
                    .map(String::as_str)
                    .collect();
                names.sort_unstable();
                show::names("function name", names, like)
            }
        })
    }
}
