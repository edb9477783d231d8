//! Decides whether the tables that a session creates can share the job of a group.
//!
//! Invariant: a table in a group has the rows that it would have in a job with the settings of its session.

use std::collections::BTreeMap;

use weir_types::declared::Session;

use crate::settings::{KEYLESS_TABLES, LOCAL_TIME_ZONE, RESTORE_PATHS, UPSERT_TABLES, VIEW_TIME_ZONE};
use crate::syntax::definition::{NewTable, NewTables, TableDefinition};
use crate::syntax::masking::without_secrets;
use crate::syntax::normal_form::{is_mentioned, words};

/// The prefixes of the settings that affect only the client.
const OF_THE_CLIENT: [&str; 2] = ["sql-client.", "table.dml-sync"];

/// The prefixes of the settings that do not change a table's rows. A session without them accepts those of the group.
const OPERATIONAL: [&str; 12] = [
    "parallelism.",
    "table.exec.resource.",
    "execution.checkpointing.",
    "execution.buffer-timeout",
    "restart-strategy",
    "state.",
    "job.autoscaler.",
    "table.exec.mini-batch.",
    "table.optimizer.agg-phase-strategy",
    "execution.runtime-mode",
    UPSERT_TABLES,
    KEYLESS_TABLES,
];

impl NewTables {
    /// Describes the tables of one request. `overrides` are its own settings, and `is_shared` tells whether a persistent
    /// object has a name.
    pub(crate) fn of(
        mut tables: Vec<NewTable>,
        session: &Session,
        overrides: &BTreeMap<String, String>,
        is_shared: impl Fn(&str) -> bool,
    ) -> Self {
        let mut settings = session.settings.clone();
        settings.extend(overrides.clone());
        settings.retain(|key, _| !has_prefix(key, &OF_THE_CLIENT));
        if let Some(zone) = settings.remove(VIEW_TIME_ZONE) {
            for NewTable { definition, .. } in tables.iter_mut().filter(|table| table.definition.is_view) {
                definition.settings.entry(VIEW_TIME_ZONE.to_owned()).or_insert_with(|| zone.clone());
            }
        }
        let of_definition = |table: &NewTable| obstacle_in(&table.definition, session, &is_shared);
        let obstacle = obstacle_in_settings(&settings).or_else(|| tables.iter().find_map(of_definition));
        let group = tables.first().and_then(|table| table.definition.group.clone());
        Self { tables, group, settings, obstacle }
    }

    /// Returns the names of the tables, separated by commas.
    pub fn names(&self) -> String {
        self.tables.iter().map(|table| table.definition.name.as_str()).collect::<Vec<_>>().join(", ")
    }

    /// Returns the reason why the tables cannot run with the settings of an existing group, if there is one.
    pub fn conflict_with(&self, group: &BTreeMap<String, String>) -> Option<String> {
        let differs = |key: &&String| match self.settings.get(*key) {
            _ if *key == LOCAL_TIME_ZONE || has_prefix(key, &OF_THE_CLIENT) => false,
            None => !has_prefix(key, &OPERATIONAL),
            own => own != group.get(*key),
        };
        let key = self.settings.keys().chain(group.keys()).find(differs)?;
        let shown = |value: Option<&String>| value.map_or_else(|| "not set".to_owned(), |value| format!("'{value}'"));
        Some(format!(
            "'{key}' is {} in the session, but {} in the group",
            shown(self.settings.get(key)),
            shown(group.get(key))
        ))
    }

    /// Returns the definitions for a group with these settings. They have the session's time zone if the group has another.
    pub fn definitions_for(&self, group: &BTreeMap<String, String>) -> Vec<TableDefinition> {
        let [own, shared] = [&self.settings, group].map(|all| all.get(LOCAL_TIME_ZONE).map_or("UTC", String::as_str));
        let adapted = |table: &NewTable| {
            let mut definition = table.definition.clone();
            if own != shared {
                definition.settings.entry(LOCAL_TIME_ZONE.to_owned()).or_insert_with(|| own.to_owned());
            }
            definition
        };
        self.tables.iter().map(adapted).collect()
    }
}

fn has_prefix(key: &str, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| key.starts_with(prefix))
}

/// Returns a setting that no group can have.
fn obstacle_in_settings(settings: &BTreeMap<String, String>) -> Option<String> {
    settings.iter().find_map(|(key, value)| {
        let is_for_one_job = key == "pipeline.name"
            || RESTORE_PATHS.contains(&key.as_str())
            || (key == "execution.runtime-mode" && value.eq_ignore_ascii_case("batch"));
        // A job stores no secret, so the next edit could not repeat this one.
        let is_secret =
            key == weir_types::migration::JOB_PARAMETERS || weir_connector_kinds::secrets::shown(key, value) != value;
        (is_for_one_job || is_secret).then(|| format!("the session sets '{key}'"))
    })
}

/// Returns the reason why a definition could not be planned again without its session.
fn obstacle_in(definition: &TableDefinition, session: &Session, is_shared: impl Fn(&str) -> bool) -> Option<String> {
    let words = words(&definition.query);
    // A temporary object also replaces its persistent namesake in the views that the definition reads.
    let is_used = |name: &str| is_mentioned(&words, name) || name == definition.name || is_shared(name);
    if let Some(used) = session.temporary.iter().find(|declared| is_used(&declared.name)) {
        return Some(format!("the session has the temporary {} {}", used.kind, used.name));
    }
    (without_secrets(&definition.query) != definition.query).then(|| "the definition contains a secret".to_owned())
}
