//! The typed settings that the planner and the JobManager add to a table, beside the options that its user has given.
//!
//! [`SettingName`] lists all of them with their purposes, and a [`Setting`] adds the type of the value. They are stored among
//! the options under keys that no user can write, which is the form that the jobs of every release have.

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::graph::ConnectorSpec;
use crate::split_state::SplitState;

/// The hosts that the table may connect to. Without the setting, it may connect to all.
pub const HOSTS: Setting<String> = Setting::text(SettingName::Hosts);
/// The directories below which the table's paths must be.
pub const ROOTS: Setting<Vec<String>> = Setting::list::<'\n'>(SettingName::Roots);
/// The cloud identity that the table borrows from its namespace.
pub const CLOUD_IDENTITY: Setting<String> = Setting::text(SettingName::CloudIdentity);
/// The namespace whose secrets the table names.
pub const SECRETS_NAMESPACE: Setting<String> = Setting::text(SettingName::SecretsNamespace);
/// The directory that has these secrets.
pub const SECRETS_DIRECTORY: Setting<String> = Setting::text(SettingName::SecretsDirectory);
/// The names of the `PRIMARY KEY` columns of a source of changes, separated by semicolons.
pub const SOURCE_KEY: Setting<String> = Setting::text(SettingName::SourceKey);
/// The names of the `PRIMARY KEY` columns of a sink that writes upserts, separated by commas and spaces.
pub const UPSERT_KEY: Setting<String> = Setting::text(SettingName::UpsertKey);
/// The session's time zone, for a sink that [asks for it](super::Descriptor::needs_time_zone).
pub const SESSION_TIME_ZONE: Setting<String> = Setting::text(SettingName::TimeZone);
/// Set if the sink replaces the contents of its table.
pub const OVERWRITE: Setting<()> = Setting::flag(SettingName::Overwrite);
/// Set while a source reads input again for an update. It then has no rate limit, and all of its input must still exist.
pub const REPLAY: Setting<()> = Setting::flag(SettingName::Replay);
/// The state of each split at the offset at which a replay ends, for a source whose offsets do not identify its rows.
pub const REPLAY_ENDS: Setting<BTreeMap<String, SplitState>> = Setting::json(SettingName::ReplayEnds);
/// Identifies the version of an external table's columns to which the declared names refer.
pub const SCHEMA_VERSION: Setting<String> = Setting::text(SettingName::SchemaVersion);
/// Set if a sink must receive each change of an upsert table, instead of the net change of a batch.
pub const EVERY_CHANGE: Setting<()> = Setting::flag(SettingName::EveryChange);
/// Set if a commit keeps the changes that the sink's table rejects for a later one, and continues with the other tables.
pub const PARKS_CHANGES: Setting<()> = Setting::flag(SettingName::ParksChanges);
pub(super) const HALTED: Setting<()> = Setting::flag(SettingName::Halted);
pub(super) const RETRACTS_BY_KEY: Setting<()> = Setting::flag(SettingName::RetractsByKey);

/// Identifies a setting. The constant that gives it a type documents it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant has a documented constant")]
pub enum SettingName {
    Hosts,
    Roots,
    CloudIdentity,
    SecretsNamespace,
    SecretsDirectory,
    SourceKey,
    UpsertKey,
    TimeZone,
    Overwrite,
    Replay,
    Halted,
    RetractsByKey,
    DeclaredFields,
    RowFilter,
    RowGroups,
    SourceTypes,
    Pushdown,
    Listing,
    PostgresRules,
    TypeDetails,
    MaterializedTable,
    MaterializedKey,
    CountsRows,
    EventSource,
    EveryChange,
    ReplayEnds,
    SchemaVersion,
    ParksChanges,
}

/// The reason why a table has a setting, from which follows whether a change of it matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingPurpose {
    /// It limits what the table can reach.
    Restriction,
    /// It says where the table's credentials are, and so also limits them.
    Login,
    /// It changes only the speed, the checks or the progress of a scan.
    Operation,
    /// It can change the rows.
    Rows,
}

/// The stored key and the purpose of every setting.
const SETTINGS: [(SettingName, &str, SettingPurpose); 28] = [
    (SettingName::Hosts, "$hosts", SettingPurpose::Restriction),
    (SettingName::Roots, "$roots", SettingPurpose::Restriction),
    (SettingName::CloudIdentity, "$identity", SettingPurpose::Restriction),
    (SettingName::SecretsNamespace, "$namespace", SettingPurpose::Login),
    (SettingName::SecretsDirectory, "$secrets", SettingPurpose::Login),
    (SettingName::SourceKey, "$primary-key", SettingPurpose::Rows),
    (SettingName::UpsertKey, "$upsert", SettingPurpose::Rows),
    (SettingName::TimeZone, "$time-zone", SettingPurpose::Rows),
    (SettingName::Overwrite, "$overwrite", SettingPurpose::Rows),
    (SettingName::Replay, "$replay", SettingPurpose::Rows),
    (SettingName::Halted, "$halted", SettingPurpose::Operation),
    (SettingName::RetractsByKey, "$retracts-by-key", SettingPurpose::Operation),
    (SettingName::DeclaredFields, "$declared-fields", SettingPurpose::Operation),
    (SettingName::RowFilter, "$row-filter", SettingPurpose::Operation),
    (SettingName::RowGroups, "$row-groups", SettingPurpose::Operation),
    (SettingName::SourceTypes, "$source-types", SettingPurpose::Operation),
    (SettingName::Pushdown, "$pushdown", SettingPurpose::Rows),
    (SettingName::Listing, "$list", SettingPurpose::Rows),
    (SettingName::PostgresRules, "$postgres-rules", SettingPurpose::Rows),
    (SettingName::TypeDetails, "$type-details", SettingPurpose::Rows),
    (SettingName::MaterializedTable, "$materialized-table", SettingPurpose::Rows),
    (SettingName::MaterializedKey, "$materialized-key", SettingPurpose::Rows),
    (SettingName::CountsRows, "$counts-rows", SettingPurpose::Rows),
    (SettingName::EventSource, "$event-source", SettingPurpose::Operation),
    (SettingName::EveryChange, "$every-change", SettingPurpose::Operation),
    (SettingName::ReplayEnds, "$replay-ends", SettingPurpose::Rows),
    (SettingName::SchemaVersion, "$schema-version", SettingPurpose::Operation),
    (SettingName::ParksChanges, "$parks-changes", SettingPurpose::Operation),
];

impl SettingName {
    /// Returns the key under which the setting is stored.
    pub const fn key(self) -> &'static str {
        SETTINGS[self as usize].1
    }
}

impl SettingPurpose {
    /// Returns the purpose of the setting with a stored key, or `None` for the key of an option.
    pub fn of(key: &str) -> Option<Self> {
        SETTINGS.iter().find(|(_, known, _)| *known == key).map(|(_, _, purpose)| *purpose)
    }
}

/// A setting whose value has the type `T`.
#[derive(Debug)]
pub struct Setting<T> {
    name: SettingName,
    encode: fn(&T) -> String,
    decode: fn(&str) -> Option<T>,
}

impl<T> Setting<T> {
    /// Declares a setting with its own stored form, which must never change.
    pub const fn new(name: SettingName, encode: fn(&T) -> String, decode: fn(&str) -> Option<T>) -> Self {
        Self { name, encode, decode }
    }

    /// See [`SettingName::key`].
    pub const fn key(&self) -> &'static str {
        self.name.key()
    }
}

impl Setting<()> {
    /// Declares a setting that is either present or absent.
    pub const fn flag(name: SettingName) -> Self {
        Self::new(name, |()| "true".to_owned(), |_| Some(()))
    }
}

impl Setting<String> {
    /// Declares a setting whose value is a string.
    pub const fn text(name: SettingName) -> Self {
        Self::new(name, String::clone, |text| Some(text.to_owned()))
    }
}

impl Setting<Vec<String>> {
    const fn list<const SEPARATOR: char>(name: SettingName) -> Self {
        Self::new(
            name,
            |items| items.join(&SEPARATOR.to_string()),
            |text| Some(text.split_terminator(SEPARATOR).map(str::to_owned).collect()),
        )
    }
}

impl<T: Serialize + DeserializeOwned> Setting<T> {
    /// Declares a setting that is stored as JSON.
    pub const fn json(name: SettingName) -> Self {
        Self::new(
            name,
            |value| serde_json::to_string(value).unwrap_or_default(),
            |text| serde_json::from_str(text).ok(),
        )
    }
}

impl ConnectorSpec {
    /// Returns the value of a setting, if the table has it.
    pub fn setting<T>(&self, setting: &Setting<T>) -> Option<T> {
        (setting.decode)(self.text(setting.key())?)
    }

    /// Like [`ConnectorSpec::setting`], without a copy of the string.
    pub fn text_setting(&self, setting: &Setting<String>) -> Option<&str> {
        self.text(setting.key())
    }

    /// Returns whether the table has a setting.
    pub fn has<T>(&self, setting: &Setting<T>) -> bool {
        self.options.contains_key(setting.key())
    }

    /// Gives the table a setting.
    pub fn set<T>(&mut self, setting: &Setting<T>, value: &T) {
        self.options.insert(setting.key().to_owned(), (setting.encode)(value));
    }

    /// Removes a setting.
    pub fn unset<T>(&mut self, setting: &Setting<T>) {
        self.options.remove(setting.key());
    }

    /// Gives the table all settings that limit what `confined` can reach.
    pub fn confine_like(&mut self, confined: &Self) {
        let is_limit =
            |key: &str| matches!(SettingPurpose::of(key), Some(SettingPurpose::Restriction | SettingPurpose::Login));
        let limits = confined.options.iter().filter(|(key, _)| is_limit(key));
        self.options.extend(limits.map(|(key, value)| (key.clone(), value.clone())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_has_its_own_row() {
        assert!(SETTINGS.iter().enumerate().all(|(index, (name, ..))| *name as usize == index));
        assert_eq!(SettingName::ParksChanges as usize + 1, SETTINGS.len());
    }
}
