//! Sets up logging to a rotating file, or to stderr if no directory is configured.

use std::io::IsTerminal;
use std::panic::PanicHookInfo;
use std::path::PathBuf;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::FilterExt;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer};
use weir_types::{Error, Result};

use crate::config::Program;
use crate::quiet::Quiet;
use crate::rotate::RotatingFile;
use crate::units::{ByteSize, Refusal};
use crate::{escape, events, job_log};

/// Overrides `log.level` in every Weir process that inherits it.
pub const FILTER_VARIABLE: &str = "WEIR_LOG";

/// The `[log]` table of every binary's configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LogConfig {
    /// Directory of the log file; created if missing. Without it, the log goes to stderr.
    pub dir: Option<PathBuf>,
    /// Name of the log file, which no other process may share; `<program>.log` by default.
    pub file: Option<String>,
    /// What to log: `error`, `warn`, `info`, `debug`, `trace`, or filters such as `info,weir_raft_log=debug`. The
    /// environment variable `WEIR_LOG` overrides it.
    #[serde(deserialize_with = "checked_level")]
    pub level: String,
    /// The format of log lines.
    pub format: LogFormat,
    /// The maximum size of a log file before it is rotated.
    pub file_bytes_max: ByteSize,
    /// Number of files kept, the current one included.
    pub files_max: usize,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Human,
    /// One JSON object per line.
    Json,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            dir: None,
            file: None,
            level: "info".to_owned(),
            format: LogFormat::Human,
            file_bytes_max: ByteSize::mib(32),
            files_max: 5,
        }
    }
}

fn checked_level<'de, D: Deserializer<'de>>(deserializer: D) -> std::result::Result<String, D::Error> {
    let level = String::deserialize(deserializer)?;
    directives(&level).map_err(|error| D::Error::custom(Refusal(error)))?;
    Ok(level)
}

/// Validates and normalizes a log filter. `EnvFilter` alone would treat a misspelled level as a module name and log
/// nothing else.
fn directives(filter: &str) -> Result<String> {
    const LEVELS: [&str; 6] = ["error", "warn", "info", "debug", "trace", "off"];
    let level = |word: &str| -> Option<&'static str> {
        let word = word.trim().to_ascii_lowercase();
        LEVELS.into_iter().find(|level| *level == word || (*level == "warn" && word == "warning"))
    };
    let parts: Vec<&str> = filter.split(',').map(str::trim).filter(|part| !part.is_empty()).collect();
    let has_level = parts.iter().any(|part| level(part).is_some());
    let is_module = |name: &str| {
        let is_name = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "_:-".contains(c));
        is_name && (has_level || name.starts_with("weir"))
    };
    let read = parts.iter().map(|part| match part.rsplit_once('=') {
        // An `=` inside brackets belongs to a span field filter.
        Some((target, word)) if !word.contains(']') => Some(format!("{target}={}", level(word).unwrap_or(word))),
        _ => match level(part) {
            Some(level) => Some(level.to_owned()),
            None => (part.contains('[') || is_module(part)).then(|| (*part).to_owned()),
        },
    });
    let read = read.collect::<Option<Vec<String>>>().map(|parts| parts.join(","));
    // Configurations may name the module of the replicated log as release 0.2.0 did.
    let read = read.map(|read| read.replace("weir_replication", "weir_raft_log"));
    read.filter(|read| !read.is_empty() && EnvFilter::try_new(read).is_ok()).ok_or_else(|| {
        Error::invalid(format!("{filter:?} is not a valid log filter")).with_hint(format!(
            "Levels are {}; info,weir_raft_log=debug sets a different level for one module.",
            LEVELS.join(", ")
        ))
    })
}

/// Initializes process-wide logging, including the logging of panics. A second call, as in tests, keeps the first
/// call's settings.
///
/// # Errors
/// `INVALID_ARGUMENT` for an invalid filter, or `IO` if the log file cannot be opened.
pub fn init(program: Program, config: &LogConfig) -> Result<()> {
    let Program { name: program, snapshot_events_max, .. } = program;
    let inherited = std::env::var(FILTER_VARIABLE).ok().filter(|filter| !filter.trim().is_empty());
    let filter = match inherited {
        Some(filter) => directives(&filter).map_err(|error| error.with_detail(format!("{FILTER_VARIABLE} is set")))?,
        None => directives(&config.level)?,
    };
    let is_whole = ["debug", "trace"].iter().any(|level| filter.contains(level));
    let filter = EnvFilter::new(filter);
    let is_verbose = filter.max_level_hint().is_none_or(|level| level > tracing::Level::INFO);
    let filter = filter.and(Quiet { is_whole });
    let layer = tracing_subscriber::fmt::layer().fmt_fields(EscapedFields);
    let layer = match (open(program, config)?, config.format) {
        (Some(file), LogFormat::Human) => layer.with_ansi(false).with_writer(file).boxed(),
        (Some(file), LogFormat::Json) => layer.json().flatten_event(true).with_writer(file).boxed(),
        (None, LogFormat::Human) => {
            let colours = std::io::stderr().is_terminal();
            layer.with_ansi(colours).with_writer(std::io::stderr).boxed()
        }
        (None, LogFormat::Json) => layer.json().flatten_event(true).with_writer(std::io::stderr).boxed(),
    };
    // The events of snapshots and jobs are recorded regardless of the log level.
    let events = events::layer(path(program, config), snapshot_events_max);
    if tracing_subscriber::registry()
        .with(layer.with_filter(filter))
        .with(events)
        .with(job_log::layer())
        .try_init()
        .is_ok()
    {
        // Libraries that use the `log` crate compute the arguments of every enabled level. At the trace level,
        // DataFusion also prints users' rows to the standard output, which in a query server is a socket.
        ::log::set_max_level(if is_verbose { ::log::LevelFilter::Debug } else { ::log::LevelFilter::Info });
        log_panics();
        tracing::info!(program, version = env!("CARGO_PKG_VERSION"), pid = std::process::id(), "process started");
    }
    Ok(())
}

/// Formats the message and fields of a human-readable log line with their control characters escaped.
struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escape::one_line(&text))
    }
}

/// Returns the path of the log file, if one is configured.
fn path(program: &str, config: &LogConfig) -> Option<PathBuf> {
    let name = || config.file.clone().unwrap_or_else(|| format!("{program}.log"));
    config.dir.as_ref().map(|dir| dir.join(name()))
}

fn open(program: &str, config: &LogConfig) -> Result<Option<RotatingFile>> {
    let (Some(dir), Some(path)) = (&config.dir, path(program, config)) else { return Ok(None) };
    std::fs::create_dir_all(dir)
        .and_then(|()| RotatingFile::open(path.clone(), config.file_bytes_max.0, config.files_max))
        .map(Some)
        .map_err(|error| Error::io(format!("could not open the log file {}", path.display()), &error))
}

fn log_panics() {
    let default = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic: &PanicHookInfo<'_>| {
        let location = panic.location().map(ToString::to_string).unwrap_or_default();
        let message = panic.payload_as_str().unwrap_or("no message");
        tracing::error!(location, message, thread = std::thread::current().name().unwrap_or(""), "thread panicked");
        default(panic);
    }));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_is_made_of_levels_and_modules() {
        for (filter, read) in [
            ("info", "info"),
            ("WARNING", "warn"),
            (" Warn ", "warn"),
            ("off,", "off"),
            ("weir_raft_log", "weir_raft_log"),
            ("info,h2", "info,h2"),
            ("info, weir_replication=warning", "info,weir_raft_log=warn"),
            ("error,weir_store[append{partition=3}]=debug", "error,weir_store[append{partition=3}]=debug"),
        ] {
            assert_eq!(directives(filter).unwrap(), read, "{filter}");
        }
        for filter in ["", ",", "verbose", "debug.", "warn;info", "verbose,h2=debug", "info,h2=verbose"] {
            let error = directives(filter).unwrap_err();
            assert!(error.hint.unwrap().starts_with("Levels are error, warn, info"), "{filter}");
        }
    }

    #[test]
    fn an_invalid_log_level_is_rejected_with_its_location() {
        let error = toml::from_str::<LogConfig>("level = \"verbose\"").unwrap_err().to_string();
        assert!(error.contains("line 1") && error.contains("\nLevels are error"), "{error}");
        assert_eq!(toml::from_str::<LogConfig>("level = \"warning\"").unwrap().level, "warning");
    }

    #[test]
    fn an_event_is_one_line_whatever_its_fields_contain() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let layer = tracing_subscriber::fmt::layer().fmt_fields(EscapedFields).with_ansi(false).without_time();
        let subscriber =
            tracing_subscriber::registry().with(layer.with_target(false).with_writer(file.reopen().unwrap()));
        tracing::subscriber::with_default(subscriber, || tracing::error!(record = %"a\x1b[2J\nb", "c\nd"));
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "ERROR c\\nd record=a\\u001b[2J\\nb\n");
    }
}
