//! The definition of a materialized table as text, in the parts that can be changed separately.

use std::collections::BTreeMap;

use sqlparser::tokenizer::Location;
use weir_types::{Code, Error, Result};

use super::places::DATABASE;
use super::start_mode::{FROM_BEGINNING, StartMode};
use crate::settings::{LOCAL_TIME_ZONE, VIEW_TIME_ZONE};

/// The option that names the group of a table.
pub(crate) const GROUP_OPTION: &str = "group";
/// The option with [`TableDefinition::id`].
pub(crate) const ID_OPTION: &str = "id";
/// The option with [`TableDefinition::database`].
pub(crate) const DATABASE_OPTION: &str = "database";

/// The settings that belong to a definition instead of its job. Each is also an option of `CREATE MATERIALIZED TABLE`.
pub const DEFINITION_SETTINGS: [&str; 2] = [LOCAL_TIME_ZONE, VIEW_TIME_ZONE];

/// The definition of a materialized table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableDefinition {
    /// See [`weir_types::materialized::TableLineage::id`].
    pub id: Option<String>,
    /// The name, prefixed with its database unless that is the default one.
    pub name: String,
    /// The group that the statement names.
    pub group: Option<String>,
    /// The database in which the query's names are resolved.
    pub database: String,
    /// The values of [`DEFINITION_SETTINGS`] that replace those of the job.
    pub settings: BTreeMap<String, String>,
    /// Whether the statement says `MATERIALIZED VIEW`.
    pub is_view: bool,
    /// The list of columns and the comment, either of which may be absent.
    pub columns: String,
    /// The interval after `FRESHNESS =`.
    pub freshness: Option<String>,
    /// The clause `START_MODE`.
    pub(crate) start_mode: Option<StartMode>,
    /// The query.
    pub query: String,
    pub(crate) origin: DefinitionOrigin,
}

/// The places at which the parts of a definition begin in the user's statement. A stored part has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DefinitionOrigin {
    pub(crate) statement: Option<Location>,
    pub(crate) columns: Option<Location>,
    pub(crate) query: Option<Location>,
}

/// The change that a statement makes to a definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DefinitionChange {
    /// `ALTER … AS`
    Query {
        /// The new query.
        text: String,
        /// The database in which its names are resolved.
        database: String,
        /// Where it begins in the statement.
        at: Location,
    },
    /// `ALTER … SET FRESHNESS`, with the interval and its place in the statement.
    Freshness(String, Location),
    /// `CREATE OR ALTER`. Without `FRESHNESS`, the table returns to the default.
    Whole(Box<TableDefinition>),
}

/// A table that a session creates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTable {
    /// The definition, which has no id yet.
    pub definition: TableDefinition,
    /// Whether the table is skipped if its name is taken.
    pub if_not_exists: bool,
}

/// The tables that one request of a session creates, with what they need from that session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTables {
    /// The tables, in the order of their statements.
    pub tables: Vec<NewTable>,
    /// The group that the statements name.
    pub group: Option<String>,
    /// The session's settings that apply to a whole job.
    pub settings: BTreeMap<String, String>,
    /// The reason why the tables can be in no group, if there is one.
    pub obstacle: Option<String>,
}

impl TableDefinition {
    /// Applies a change. The table keeps its id, its group, its start, and the settings that the change does not give.
    ///
    /// # Errors
    /// `UNSUPPORTED` if the change demands another start.
    pub fn alter(&mut self, change: DefinitionChange) -> Result<()> {
        match change {
            DefinitionChange::Query { text, database, at } => {
                self.query = text;
                self.database = database;
                self.origin = DefinitionOrigin { statement: Some(at), columns: None, query: Some(at) };
            }
            DefinitionChange::Freshness(interval, at) => {
                self.freshness = Some(interval);
                self.origin = DefinitionOrigin { statement: Some(at), ..DefinitionOrigin::default() };
            }
            DefinitionChange::Whole(new) => {
                let start = self.start_mode.as_ref().map_or(FROM_BEGINNING, |mode| &mode.text);
                if new.start_mode.as_ref().is_some_and(|mode| mode.is_binding && mode.text != start) {
                    let message =
                        format!("materialized table {} has START_MODE = {start}, which cannot change", self.name);
                    return Err(Error::new(Code::Unsupported, message).with_hint(
                        "To keep its rows, put RESUME_OR_ before the mode. Otherwise drop it and create it again.",
                    ));
                }
                let start_mode = self.start_mode.take();
                let settings = std::mem::take(&mut self.settings).into_iter().chain(new.settings).collect();
                *self = Self { id: self.id.take(), group: self.group.take(), settings, start_mode, ..*new };
            }
        }
        Ok(())
    }

    /// Returns the options of the `WITH` clause. `current` is the database in which the statement runs.
    pub(crate) fn options(&self, current: &str) -> Vec<(&str, &str)> {
        let database = Some(self.database.as_str()).filter(|database| *database != current);
        let own = [(GROUP_OPTION, self.group.as_deref()), (ID_OPTION, self.id.as_deref()), (DATABASE_OPTION, database)];
        let own = own.into_iter().filter_map(|(key, value)| Some((key, value?)));
        own.chain(self.settings.iter().map(|(key, value)| (key.as_str(), value.as_str()))).collect()
    }

    /// Returns the statement without its semicolon. `name` is the table's name as SQL, and `separator` precedes each clause
    /// and the query.
    pub(crate) fn render(&self, name: &str, current: &str, separator: char) -> String {
        let kind = if self.is_view { "VIEW" } else { "TABLE" };
        let option = |(key, value): (&str, &str)| format!("'{key}' = '{}'", value.replace('\'', "''"));
        let options: Vec<String> = self.options(current).into_iter().map(option).collect();
        let parts = [
            Some(format!("CREATE MATERIALIZED {kind} {name}")),
            Some(self.columns.clone()).filter(|columns| !columns.is_empty()),
            (!options.is_empty()).then(|| format!("WITH ({})", options.join(", "))),
            self.start_mode.as_ref().map(|mode| format!("START_MODE = {}", mode.text)),
            self.freshness.as_ref().map(|interval| format!("FRESHNESS = {interval}")),
            Some(format!("AS{separator}{}", self.query)),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join(&separator.to_string())
    }

    /// Returns a statement with which a session in the default database creates the same table.
    pub fn statement(&self) -> String {
        let name: Vec<String> = self.name.split('.').map(identifier).collect();
        let group = self.group.clone().filter(|group| group != weir_types::materialized::DEFAULT_GROUP);
        if self.write_log().is_some() {
            return super::writable::statement(&name.join("."), &self.columns, group.as_deref());
        }
        format!("{};\n", Self { id: None, group, ..self.clone() }.render(&name.join("."), DATABASE, ' '))
    }
}

/// Returns a name as SQL, in backticks if it needs them.
pub(crate) fn identifier(name: &str) -> String {
    let is_plain = name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.chars().all(|character| character.is_ascii_alphanumeric() || character == '_');
    if is_plain { name.to_owned() } else { format!("`{}`", name.replace('`', "``")) }
}
