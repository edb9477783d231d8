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
                let (catalog, name) = database.trim_end_matches('.').split_once('.').unwrap_or_default();
                let external = match self.catalog.places.external_catalog(catalog) {
                    Some(catalog) if *with_tables => self.catalog.database_names(catalog, Some(name))?,
                    _ => Vec::new(),
                };
                show::tables(&self.catalog, (database.as_str(), *with_tables), &external, like)
            }
            Shown::Databases(catalog) => show::names(
                "database name",
                self.catalog.database_names(catalog, None)?.iter().map(String::as_str),
                like,
            ),
            Shown::Columns(name) => {
                let found = match self.catalog.find(name)? {
                    Some(entry) => entry,
                    None => file_table(name).map(|file| Entry::Table(file.table, file.rows))?,
                };
                show::columns(&name.value, &found, like)
            }
            Shown::Definition(name) => {
                self.check_not_materialized(name, "shown with SHOW CREATE TABLE")?;
                // `written` also holds the definitions of dropped tables and views.
                let written = self.catalog.written.get(&name.value);
                let written = written.filter(|_| self.catalog.entries.contains_key(&name.value));
                let text = match written {
                    Some(written) => written.shown.clone(),
                    None => {
                        let definition = match self.catalog.database_definition(name)? {
                            Some(definition) => definition,
                            None => file_table(name)?.definition,
                        };
                        show::definition(&definition, |_, _| MASK.to_owned())
                    }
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
