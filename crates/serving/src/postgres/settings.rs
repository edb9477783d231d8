//! The run-time parameters of a session.
//!
//! Only the time zone, the search path, the statement timeout, the isolation level and `weir_stale_tables` have an effect.
//! Clients set many others routinely, so these are stored. A value that would change the format of results is rejected.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::timezone::Tz;
use weir_types::{Code, Error, Result};

use super::SERVER_VERSION;
use crate::sql::{DEFAULT_SCHEMA, Scope};

const SETTINGS_MAX: usize = 200;
const VALUE_BYTES_MAX: usize = 1024;

pub(super) const ISOLATION: &str = "transaction_isolation";
pub(super) const DEFAULT_ISOLATION: &str = "default_transaction_isolation";
pub(super) const SEARCH_PATH: &str = "search_path";
/// Whether reading a table that is not being refreshed causes a `warning` or an `error`.
const STALE_TABLES: &str = "weir_stale_tables";
pub(super) const READ_COMMITTED: &str = "read committed";

/// The parameters whose changes the server reports, in the spelling that clients expect.
pub(super) const REPORTED: [&str; 13] = [
    "application_name",
    "client_encoding",
    "DateStyle",
    "default_transaction_read_only",
    "in_hot_standby",
    "integer_datetimes",
    "IntervalStyle",
    "is_superuser",
    "server_encoding",
    "server_version",
    "session_authorization",
    "standard_conforming_strings",
    "TimeZone",
];

/// The parameters that cannot be changed, each with its value and the prefixes of the values that mean the same.
const FIXED: [(&str, &str, &[&str]); 13] = [
    ("bytea_output", "hex", &[]),
    ("client_encoding", "UTF8", &["utf", "unicode", "sql_ascii"]),
    ("datestyle", "ISO, MDY", &["iso"]),
    ("in_hot_standby", "off", &[]),
    ("integer_datetimes", "on", &[]),
    ("intervalstyle", "postgres", &[]),
    ("is_superuser", "off", &[]),
    ("max_identifier_length", "255", &[]),
    ("max_index_keys", "32", &[]),
    ("server_encoding", "UTF8", &[]),
    ("server_version", SERVER_VERSION, &[]),
    ("server_version_num", "140000", &[]),
    ("standard_conforming_strings", "on", &[]),
];

const DEFAULTS: [(&str, &str); 11] = [
    ("application_name", ""),
    (DEFAULT_ISOLATION, READ_COMMITTED),
    ("default_transaction_read_only", "off"),
    ("extra_float_digits", "1"),
    ("jit", "off"),
    (SEARCH_PATH, DEFAULT_SCHEMA),
    ("statement_timeout", "0"),
    ("timezone", "UTC"),
    (ISOLATION, READ_COMMITTED),
    ("transaction_read_only", "off"),
    (STALE_TABLES, "warning"),
];

/// Gives a session its defaults and then the `parameters` of its startup message.
pub(super) fn initialise(
    scope: &mut Scope,
    mut parameters: BTreeMap<String, String>,
    timeout_max: Duration,
) -> Result<()> {
    let defaults = FIXED
        .iter()
        .map(|(name, value, _)| (*name, *value))
        .chain(DEFAULTS)
        .chain([("session_authorization", &*scope.user)]);
    scope.settings = Arc::new(defaults.map(|(name, value)| (name.to_owned(), value.to_owned())).collect());
    let options = parameters.remove("options").unwrap_or_default();
    let options = options
        .split_whitespace()
        .filter_map(|option| option.trim_start_matches("--").trim_start_matches("-c").split_once('='));
    for (name, value) in parameters.iter().map(|(name, value)| (name.as_str(), value.as_str())).chain(options) {
        let name = name.to_lowercase();
        // Drivers send their machine's zone in many notations, and every instant is sent with its offset anyway.
        if name != "timezone" || value.parse::<Tz>().is_ok() {
            set(scope, &name, value, timeout_max)?;
        }
    }
    Ok(())
}

/// Sets the parameter with the lower-case `name`.
pub(super) fn set(scope: &mut Scope, name: &str, value: &str, timeout_max: Duration) -> Result<()> {
    let invalid = || Error::invalid(format!("invalid value for parameter \"{name}\": \"{value:.80}\""));
    if let Some((_, own, synonyms)) = FIXED.iter().find(|(fixed, ..)| *fixed == name) {
        let value = value.trim_matches('\'').to_lowercase();
        if value.eq_ignore_ascii_case(own) || synonyms.iter().any(|prefix| value.starts_with(prefix)) {
            return Ok(());
        }
        return Err(Error::new(Code::Unsupported, format!("parameter \"{name}\" is always {own}")));
    }
    if value.len() > VALUE_BYTES_MAX
        || name.len() > VALUE_BYTES_MAX
        || (scope.settings.len() >= SETTINGS_MAX && !scope.settings.contains_key(name))
    {
        return Err(Error::new(Code::ResourceExhausted, "the session has too many or too long parameters"));
    }
    match name {
        "timezone" => {
            let zone = if value.eq_ignore_ascii_case("utc") { "UTC" } else { value };
            // In PostgreSQL, the sign of an offset in this place is the opposite of the usual one.
            if zone.starts_with(['+', '-']) || zone.parse::<Tz>().is_err() {
                return Err(invalid().with_hint("Use a name such as Europe/Berlin."));
            }
            scope.time_zone = Some(zone.into());
        }
        SEARCH_PATH => {
            let mut schemas = value.split(',').map(|schema| schema.trim().trim_matches('"'));
            scope.set_database(schemas.find(|schema| !["$user", "pg_catalog"].contains(schema)).unwrap_or_default());
        }
        "statement_timeout" => {
            let timeout = duration(value).ok_or_else(invalid)?;
            scope.timeout = if timeout.is_zero() { timeout_max } else { timeout.min(timeout_max) };
        }
        STALE_TABLES if !["warning", "error"].iter().any(|known| known.eq_ignore_ascii_case(value)) => {
            return Err(invalid().with_hint("Use warning or error."));
        }
        _ => {}
    }
    Arc::make_mut(&mut scope.settings).insert(name.to_owned(), value.to_owned());
    Ok(())
}

/// Returns whether the session has asked for an error in place of stale rows.
pub(super) fn rejects_stale_tables(scope: &Scope) -> bool {
    scope.settings.get(STALE_TABLES).is_some_and(|value| value.eq_ignore_ascii_case("error"))
}

/// Parses a duration whose unit is milliseconds unless it has another.
pub(super) fn duration(text: &str) -> Option<Duration> {
    let (number, unit) = text
        .trim()
        .split_at(text.trim().find(|character: char| !character.is_ascii_digit()).unwrap_or(text.trim().len()));
    let unit_ms = match unit.trim() {
        "" | "ms" => 1,
        "s" => 1_000,
        "min" => 60_000,
        "h" => 3_600_000,
        _ => return None,
    };
    Some(Duration::from_millis(u64::from(number.parse::<u32>().ok()?) * unit_ms))
}
