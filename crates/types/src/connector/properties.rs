//! The properties of connectors and options from which updates and restores decide which edits are safe.

use std::collections::BTreeMap;

use super::settings::{HALTED, RETRACTS_BY_KEY, SettingPurpose};
use super::{MASK, SECRET};
use crate::graph::ConnectorSpec;

/// The ability of a source to give a second reader the rows that the first one has read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replay {
    /// A second reader may see other rows.
    Unsupported,
    /// A second reader can stop at any offset.
    ToOffset,
    /// A second reader can stop only at the end of a split.
    WholeSplits,
    /// A second reader can [copy](super::Connector::copy_start) the table's current rows, but not its past ones. If the
    /// table is unbounded, both readers then pass every barrier at the same change.
    CurrentRows,
}

/// The fate of the rows that a sink receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SinkStorage {
    /// An external system stores them.
    Stored,
    /// They are only written to a log.
    Displayed,
    /// They are sent to the client that has submitted the query.
    Returned,
    /// They are dropped.
    Discarded,
}

/// The aspect of a table that an option determines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OptionEffect {
    /// The external data that the table refers to. Two values can name the same data; see [`super::TableIdentity`].
    Location,
    /// The route to the servers. The positions of a source show whether it leads to the same data.
    Address,
    /// The positions at which a source starts and ends.
    Range,
    /// The encoding of the key under which a row is stored.
    Key,
    /// The rows that are read, or the encoding of those that are written.
    Rows,
    /// Only logins, speed or the handling of failures.
    Operation,
}

impl ConnectorSpec {
    /// Returns the effect of an option. An unknown option is assumed to affect the rows.
    pub fn effect(&self, key: &str) -> OptionEffect {
        let descriptor = self.kind.descriptor();
        let is_of_key_format = descriptor.of_format(key).is_some_and(|(prefix, _)| prefix == "key.");
        match descriptor.option(key).map(|option| self.kind.effect(self, option)) {
            Some(OptionEffect::Rows) if is_of_key_format => OptionEffect::Key,
            Some(effect) => effect,
            None if key == crate::graph::SinkSpec::DROPPED_NULLS => OptionEffect::Operation,
            None if SettingPurpose::of(key).is_some_and(|purpose| purpose != SettingPurpose::Rows) => {
                OptionEffect::Operation
            }
            None => OptionEffect::Rows,
        }
    }

    /// Returns whether a source stays at its position without reading, until a resync replaces it with a new copy.
    pub fn is_halted(&self) -> bool {
        self.has(&HALTED)
    }

    /// Halts a source, or lets it read again.
    pub fn set_halted(&mut self, is_halted: bool) {
        if is_halted { self.set(&HALTED, &()) } else { self.unset(&HALTED) }
    }

    /// Returns whether a source's retractions may have any value outside their key, because no consumer depends on it.
    pub fn retracts_by_key(&self) -> bool {
        self.has(&RETRACTS_BY_KEY)
    }

    /// Lets a source [retract by key](Self::retracts_by_key).
    pub fn set_retracts_by_key(&mut self) {
        self.set(&RETRACTS_BY_KEY, &());
    }

    /// Returns the options that have one of these effects. Their values can contain credentials.
    pub fn options_affecting(&self, effects: &[OptionEffect]) -> BTreeMap<&str, &str> {
        let options = self.options.iter().filter(|(key, _)| effects.contains(&self.effect(key)));
        options.map(|(key, value)| (key.as_str(), value.as_str())).collect()
    }

    /// Returns this table with the credentials of `other`, or `None` if it has them already.
    pub fn with_login_of(&self, other: &Self) -> Option<Self> {
        let is_login = |(key, value): &(&str, &str)| {
            *key == "username"
                || SettingPurpose::of(key) == Some(SettingPurpose::Login)
                || *value == MASK
                || value.starts_with(SECRET)
        };
        let mut table = self.clone();
        for (key, _) in self.shown().into_iter().chain(other.shown()).filter(is_login) {
            table.options.remove(key);
            table.options.extend(other.options.get(key).map(|value| (key.to_owned(), value.clone())));
        }
        (!table.is_declared_like(self)).then_some(table)
    }

    /// Returns the value of an option, unless it is the declared default.
    pub fn non_default(&self, key: &str) -> Option<&str> {
        let default = self.kind.descriptor().option(key).and_then(|option| option.default);
        self.text(key).filter(|value| Some(*value) != default)
    }

    /// Returns whether two tables have the same connector and the same identity options.
    pub fn has_identity_options_of(&self, other: &Self) -> bool {
        let is_same = |key: &&str| self.non_default(key) == other.non_default(key);
        self.kind == other.kind && self.kind.descriptor().identity.iter().all(is_same)
    }

    /// Returns the first [embedded option](super::Connector::embedded_options) in which two tables are known to differ.
    pub fn changed_embedded_option(&self, other: &Self) -> Option<&'static str> {
        let [own, other] = [self, other].map(|table| table.kind.embedded_options(table));
        own.iter().find(|(key, value)| other.get(*key).is_some_and(|other| other != *value)).map(|(key, _)| *key)
    }

    /// Prepares a table for a comparison with `successor`, which has the same data, by giving it the options `location`
    /// of that table. An internal option preserves the difference of an embedded one.
    pub fn relocate(&mut self, successor: &Self, location: BTreeMap<&str, &str>) {
        let changed = self.changed_embedded_option(successor);
        self.options.retain(|key, _| successor.effect(key) != OptionEffect::Location);
        self.options.extend(location.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())));
        self.options.extend(changed.map(|key| (format!("${key}"), String::new())));
    }

    /// Returns the first option with this effect in which two tables differ.
    pub fn changed_option<'a>(&'a self, other: &'a Self, effect: OptionEffect) -> Option<&'a str> {
        let embedded = self.changed_embedded_option(other).filter(|_| effect == OptionEffect::Rows);
        let [own, other] = [self, other].map(|table| {
            let mut options = table.options_affecting(&[effect]);
            options.retain(|key, _| table.non_default(key).is_some());
            options
        });
        own.keys().chain(other.keys()).copied().find(|key| own.get(key) != other.get(key)).or(embedded)
    }
}

/// The options in the style of Flink before 1.11 that are translated for a connector. Any other is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LegacyOptions {
    /// None, because the connector's defaults have changed since.
    None,
    /// Those that name the connector, a path and a format, and the simple options of a format.
    PathAndFormat,
    /// All, because only their names have changed.
    All,
}
