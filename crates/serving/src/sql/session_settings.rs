//! The run-time parameters of a session.
//!
//! Clients routinely set parameters that have no effect here, so any name is accepted. A value that would change the
//! meaning of a query or the format of its result is either obeyed or rejected.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use weir_pg_catalog::{POSTGRES_VERSION, POSTGRES_VERSION_NUMBER};
use weir_pg_types::time::TimeZone;
use weir_pg_types::{Context, Datum, IntervalStyle, SqlState, Type, io};
use weir_types::{Code, Error};

use super::scope::DEFAULT_SCHEMA;
use crate::error::StatementResult;

const SETTINGS_MAX: usize = 200;
const VALUE_BYTES_MAX: usize = 1024;

pub(crate) const ISOLATION: &str = "transaction_isolation";
pub(crate) const READ_ONLY: &str = "transaction_read_only";
pub(crate) const SEARCH_PATH: &str = "search_path";
pub(crate) const TIME_ZONE: &str = "timezone";
pub(crate) const READ_COMMITTED: &str = "read committed";
pub(crate) const ISOLATION_LEVELS: [&str; 4] = ["serializable", "repeatable read", READ_COMMITTED, "read uncommitted"];
/// Whether reading a table that is not being refreshed causes a `warning` or an `error`.
const STALE_TABLES: &str = "weir_stale_tables";
/// The savepoint from which queries read all tables, unless it is empty.
const SAVEPOINT: &str = "weir_savepoint";
const MESSAGE_LEVEL: &str = "client_min_messages";
const MESSAGE_LEVELS: [&str; 11] =
    ["debug5", "debug4", "debug3", "debug2", "debug1", "debug", "log", "info", "notice", "warning", "error"];
const INTERVAL_STYLES: [&str; 4] = ["postgres", "postgres_verbose", "sql_standard", "iso_8601"];
/// The units of durations with their microseconds, from the largest to the smallest.
const UNITS: [(&str, u64); 6] =
    [("d", 86_400_000_000), ("h", 3_600_000_000), ("min", 60_000_000), ("s", 1_000_000), ("ms", 1_000), ("us", 1)];

/// The values that a parameter accepts.
#[derive(Clone, Copy, Debug)]
enum Domain {
    /// Only the default, or a value with one of these prefixes, which means the same.
    Fixed(&'static [&'static str]),
    Choice(&'static [&'static str]),
    Boolean,
    Duration,
    Text,
}

/// The parameters that have a default, in the spelling that clients expect.
static PARAMETERS: LazyLock<Vec<(&str, &str, Domain)>> = LazyLock::new(|| {
    static VERSION: LazyLock<String> =
        LazyLock::new(|| format!("{POSTGRES_VERSION} (Weir {})", env!("CARGO_PKG_VERSION")));
    const CONSTANT: Domain = Domain::Fixed(&[]);
    vec![
        ("application_name", "", Domain::Text),
        ("array_nulls", "on", CONSTANT),
        ("block_size", "8192", CONSTANT),
        ("bytea_output", "hex", CONSTANT),
        ("client_encoding", "UTF8", Domain::Fixed(&["utf", "unicode", "sql_ascii"])),
        (MESSAGE_LEVEL, "notice", Domain::Choice(&MESSAGE_LEVELS)),
        ("DateStyle", "ISO, MDY", Domain::Fixed(&["iso", "mdy"])),
        ("default_table_access_method", "heap", Domain::Text),
        ("default_tablespace", "", Domain::Text),
        ("default_transaction_deferrable", "off", Domain::Boolean),
        ("default_transaction_isolation", READ_COMMITTED, Domain::Choice(&ISOLATION_LEVELS)),
        ("default_transaction_read_only", "off", Domain::Boolean),
        ("extra_float_digits", "1", Domain::Text),
        ("idle_in_transaction_session_timeout", "0", Domain::Duration),
        ("idle_session_timeout", "0", Domain::Duration),
        ("in_hot_standby", "off", CONSTANT),
        ("integer_datetimes", "on", CONSTANT),
        ("IntervalStyle", "postgres", Domain::Choice(&INTERVAL_STYLES)),
        ("is_superuser", "off", CONSTANT),
        ("jit", "off", Domain::Boolean),
        ("lc_messages", "C", Domain::Text),
        ("lc_monetary", "C", Domain::Text),
        ("lc_numeric", "C", Domain::Text),
        ("lc_time", "C", Domain::Text),
        ("lock_timeout", "0", Domain::Duration),
        ("max_function_args", "100", CONSTANT),
        ("max_identifier_length", "255", CONSTANT),
        ("max_index_keys", "32", CONSTANT),
        ("role", "none", CONSTANT),
        ("row_security", "on", Domain::Boolean),
        (SEARCH_PATH, DEFAULT_SCHEMA, Domain::Text),
        ("server_encoding", "UTF8", CONSTANT),
        ("server_version", &VERSION, CONSTANT),
        ("server_version_num", POSTGRES_VERSION_NUMBER, CONSTANT),
        ("session_authorization", "", CONSTANT),
        ("standard_conforming_strings", "on", CONSTANT),
        ("statement_timeout", "0", Domain::Duration),
        ("synchronize_seqscans", "on", Domain::Boolean),
        ("TimeZone", "UTC", Domain::Text),
        ("transaction_deferrable", "off", Domain::Boolean),
        (ISOLATION, READ_COMMITTED, Domain::Choice(&ISOLATION_LEVELS)),
        (READ_ONLY, "off", Domain::Boolean),
        ("transaction_timeout", "0", Domain::Duration),
        ("transform_null_equals", "off", CONSTANT),
        (SAVEPOINT, "", Domain::Text),
        (STALE_TABLES, "warning", Domain::Choice(&["warning", "error"])),
    ]
});

fn parameter(name: &str) -> Option<&'static (&'static str, &'static str, Domain)> {
    PARAMETERS.iter().find(|(own, ..)| own.eq_ignore_ascii_case(name))
}

/// An assignment to a parameter.
#[derive(Clone, Debug)]
pub(crate) struct SettingChange {
    /// The name in lower case.
    pub(crate) name: String,
    /// The value, or `None` for the one with which the session began.
    pub(crate) value: Option<String>,
    /// Whether the change ends with the transaction.
    pub(crate) is_local: bool,
}

/// The values of all parameters.
#[derive(Clone, Debug)]
pub(crate) struct SessionSettings {
    /// The values that have been set, by lower-case name.
    values: BTreeMap<String, String>,
    /// The values with which the session began.
    initial_values: BTreeMap<String, String>,
    pub(crate) time_zone: TimeZone,
    pub(super) interval_style: IntervalStyle,
    pub(super) search_path: Vec<String>,
    /// The statement timeout, which is zero if the session has none of its own.
    pub(super) timeout: Duration,
}

impl SessionSettings {
    /// Returns the defaults, overridden by the `parameters` of a startup message.
    pub(crate) fn new(user: &str, parameters: &[(&str, &str)]) -> StatementResult<Self> {
        let mut settings = Self { values: [("session_authorization".into(), user.into())].into(), ..Self::default() };
        for (name, value) in parameters {
            let name = name.to_lowercase();
            // Drivers send their machine's zone in many notations, and every instant is sent with its offset anyway.
            if name != TIME_ZONE || TimeZone::parse(value).is_ok() {
                settings.set(&name, Some(value))?;
            }
        }
        settings.initial_values = settings.values.clone();
        Ok(settings)
    }

    /// Returns the value of the parameter with a lower-case name.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        match self.values.get(name) {
            Some(value) => Some(value),
            None if is_transaction_mode(name) => self.get(&format!("default_{name}")),
            None => parameter(name).map(|(_, default, _)| *default),
        }
    }

    /// Returns the names and the values of all parameters, ordered by name.
    pub(crate) fn all(&self) -> Vec<(String, String)> {
        let custom = self.values.keys().map(String::as_str).filter(|name| parameter(name).is_none());
        let mut names: Vec<&str> = PARAMETERS.iter().map(|(name, ..)| *name).chain(custom).collect();
        names.sort_by_cached_key(|name| name.to_lowercase());
        let value = |name: &str| self.get(&name.to_lowercase()).unwrap_or_default().to_owned();
        names.into_iter().map(|name| (name.to_owned(), value(name))).collect()
    }

    /// Sets the parameter with a lower-case name, or resets it if there is no `value`.
    pub(crate) fn set(&mut self, name: &str, value: Option<&str>) -> StatementResult<()> {
        let is_new = !self.values.contains_key(name);
        if name.len().max(value.map_or(0, str::len)) > VALUE_BYTES_MAX || (is_new && self.values.len() >= SETTINGS_MAX)
        {
            return Err(Error::new(Code::ResourceExhausted, "the session has too many or too long parameters").into());
        }
        let value = match value {
            Some(value) => Some(self.canonical(name, value)?),
            None => self.initial_values.get(name).cloned(),
        };
        let effective = value.as_deref().or(parameter(name).map(|(_, default, _)| *default)).unwrap_or_default();
        match name {
            TIME_ZONE => self.time_zone = TimeZone::parse(effective)?,
            SEARCH_PATH => self.search_path = schemas(effective),
            "statement_timeout" => self.timeout = duration(effective).unwrap_or_default(),
            "intervalstyle" => self.interval_style = interval_style(effective),
            _ => {}
        }
        match value {
            None if is_new || parameter(name).is_some() => self.values.remove(name),
            value => self.values.insert(name.to_owned(), value.unwrap_or_default()),
        };
        Ok(())
    }

    /// Returns the changes that reset all parameters but the modes of the transaction.
    pub(crate) fn resets(&self) -> Vec<SettingChange> {
        let names = self.values.keys().filter(|name| !is_transaction_mode(name));
        names.map(|name| SettingChange { name: name.clone(), value: None, is_local: false }).collect()
    }

    /// Checks a value, and returns it in the form in which it is shown.
    fn canonical(&self, name: &str, value: &str) -> StatementResult<String> {
        let message = || format!("invalid value for parameter \"{name}\": \"{value:.80}\"");
        let invalid = || SqlState::INVALID_PARAMETER_VALUE.error(message());
        match parameter(name).map_or(Domain::Text, |(.., domain)| *domain) {
            Domain::Fixed(synonyms) => {
                let own = self.get(name).unwrap_or_default();
                let value = value.trim_matches('\'').to_lowercase();
                let is_same = own.eq_ignore_ascii_case(&value) || boolean(&value).map(switch) == Some(own);
                if is_same || synonyms.iter().any(|prefix| value.starts_with(prefix)) {
                    return Ok(own.to_owned());
                }
                Err(SqlState::FEATURE_NOT_SUPPORTED.error(format!("parameter \"{name}\" is always {own}")))
            }
            Domain::Choice(choices) => {
                let choice = choices.iter().find(|choice| choice.eq_ignore_ascii_case(value));
                let hint = || format!("Available values: {}.", choices.join(", "));
                choice.map(ToString::to_string).ok_or_else(|| invalid().with_hint(hint()))
            }
            Domain::Boolean => boolean(value).map(|is_on| switch(is_on).to_owned()).ok_or_else(invalid),
            Domain::Duration => duration(value).map(format_duration).ok_or_else(invalid),
            Domain::Text if name == TIME_ZONE => Ok(TimeZone::parse(value)?.name().to_owned()),
            Domain::Text => Ok(value.to_owned()),
        }
    }

    /// Returns the savepoint from which the session reads its tables.
    pub(crate) fn savepoint(&self) -> Option<&str> {
        self.get(SAVEPOINT).filter(|name| !name.is_empty())
    }

    /// Returns whether the session has asked for an error in place of stale rows.
    pub(crate) fn rejects_stale_tables(&self) -> bool {
        self.get(STALE_TABLES) == Some("error")
    }

    /// Returns whether the client wants the messages of a level, such as `notice`.
    pub(crate) fn wants_messages(&self, level: &str) -> bool {
        let rank = |level: Option<&str>| MESSAGE_LEVELS.iter().position(|known| Some(*known) == level);
        rank(Some(level)) >= rank(self.get(MESSAGE_LEVEL))
    }
}

impl Default for SessionSettings {
    fn default() -> Self {
        Self {
            values: BTreeMap::new(),
            initial_values: BTreeMap::new(),
            time_zone: TimeZone::default(),
            interval_style: IntervalStyle::default(),
            search_path: vec![DEFAULT_SCHEMA.to_owned()],
            timeout: Duration::ZERO,
        }
    }
}

/// Returns whether a parameter describes the current transaction. Another parameter has its default.
pub(crate) fn is_transaction_mode(name: &str) -> bool {
    [ISOLATION, READ_ONLY, "transaction_deferrable"].contains(&name)
}

/// Returns a parameter's name in the spelling that clients expect.
pub(crate) fn display_name(name: &str) -> &str {
    parameter(name).map_or(name, |(own, ..)| own)
}

/// Returns a schema's name in the form in which it is an element of the search path.
pub(crate) fn quoted_schema(name: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    if !name.is_empty() && name.bytes().all(is_plain) {
        return name.to_owned();
    }
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Splits a search path. Users have no schemas of their own, so `$user` is skipped.
fn schemas(path: &str) -> Vec<String> {
    let mut is_quoted = false;
    let elements = path.split(|character| {
        is_quoted ^= character == '"';
        character == ',' && !is_quoted
    });
    let unquoted = |name: &str| match name.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(inner) => inner.replace("\"\"", "\""),
        None => name.to_owned(),
    };
    elements.map(str::trim).map(unquoted).filter(|name| !["", "$user"].contains(&name.as_str())).collect()
}

fn interval_style(name: &str) -> IntervalStyle {
    match name {
        "postgres_verbose" => IntervalStyle::PostgresVerbose,
        "sql_standard" => IntervalStyle::SqlStandard,
        "iso_8601" => IntervalStyle::Iso8601,
        _ => IntervalStyle::Postgres,
    }
}

pub(crate) fn boolean(text: &str) -> Option<bool> {
    io::input(text, &Type::BOOL, &Context::default()).ok().map(|value| value == Datum::Bool(true))
}

fn switch(is_on: bool) -> &'static str {
    if is_on { "on" } else { "off" }
}

/// Parses a duration whose unit is milliseconds unless it has another, and rounds it to milliseconds.
pub(crate) fn duration(text: &str) -> Option<Duration> {
    let number = text.trim().trim_end_matches(char::is_alphabetic);
    let unit = Some(&text.trim()[number.len()..]).filter(|unit| !unit.is_empty()).unwrap_or("ms");
    let (_, microseconds) = UNITS.iter().find(|(name, _)| *name == unit)?;
    let milliseconds = (number.trim().parse::<f64>().ok()? * *microseconds as f64 / 1000.0).round();
    (0.0..=u32::MAX.into()).contains(&milliseconds).then(|| Duration::from_millis(milliseconds as u64))
}

fn format_duration(duration: Duration) -> String {
    let microseconds = duration.as_micros() as u64;
    match UNITS.iter().find(|(_, size)| microseconds > 0 && microseconds.is_multiple_of(*size)) {
        Some((unit, size)) => format!("{}{unit}", microseconds / size),
        None => "0".to_owned(),
    }
}
