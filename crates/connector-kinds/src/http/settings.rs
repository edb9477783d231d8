//! The limits, statuses, retries and login of a table, with their defaults.

use std::time::Duration;

use weir_types::connector::Refusal;
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use super::options::{
    BEARER_TOKEN, CONTINUE_ON_ERROR, PASSWORD, REQUEST_MODE, RESPONSE_SIZE, TOKEN_MARGIN, TOKEN_REQUEST, TOKEN_URL,
    USERNAME,
};
use super::request::header_options;
use super::status::StatusSet;
use super::{is_sink, prefix};

/// The statuses that report a temporary condition.
const RETRY_CODES: &str = "408,425,429,5XX,!501,!505";
const CONCURRENCY_MAX: u64 = 1000;
const BODY_BYTES_MAX: u64 = 32 << 20;
const REQUEST_ROWS_MAX: u64 = 100_000;

/// The settings that sinks and lookup tables share.
#[derive(Clone)]
pub struct Settings {
    /// The credentials.
    pub login: Login,
    /// The number of concurrent requests of a subtask.
    pub concurrency: usize,
    /// The size limit of a response.
    pub response_bytes_max: usize,
    /// The time limit of one attempt, including its redirects.
    pub timeout: Duration,
    /// The time limit for connecting.
    pub connect_timeout: Duration,
    /// The statuses of successful requests.
    pub success_codes: StatusSet,
    /// The statuses that a lookup takes for a missing row, and a sink for a delivery. They take precedence.
    pub ignored_codes: StatusSet,
    /// The statuses after which a request is repeated.
    pub retry_codes: StatusSet,
    /// The further statuses with which a service rejects the rows of a sink.
    pub error_codes: StatusSet,
    /// The limits of retries.
    pub retries: Retries,
}

/// The credentials of a table.
#[derive(Clone)]
pub enum Login {
    /// There are none, or they are in other headers.
    None,
    /// The complete value of the `Authorization` header.
    Header(String),
    /// `user:password`, for basic authentication.
    Basic(String),
    /// Tokens are requested from an OAuth endpoint.
    OAuth {
        /// The token endpoint.
        url: String,
        /// The form that requests a token.
        form: String,
        /// How long before its expiry a token is replaced.
        margin: Duration,
    },
}

/// The number of retries and the delays between them.
#[derive(Clone, Copy, Debug)]
pub struct Retries {
    /// The maximum number of retries of one request.
    pub count_max: u64,
    first_delay: Duration,
    delay_max: Duration,
    multiplier: f64,
}

/// The way in which a sink combines rows into requests.
#[derive(Clone, Copy, Debug)]
pub struct Batching {
    /// Whether a body is a JSON array of rows instead of one row.
    pub is_array: bool,
    /// The maximum number of rows in a request.
    pub rows_max: usize,
    /// The maximum size of a request that has several rows.
    pub bytes_max: usize,
    /// How long a row waits for its request to fill.
    pub linger: Duration,
    /// The number of waiting rows that causes backpressure.
    pub waiting_rows_max: usize,
}

impl Settings {
    /// Reads the settings of a table.
    ///
    /// # Errors
    /// The option that is invalid.
    pub fn of(table: &ConnectorSpec) -> Result<Self, Refusal> {
        let key = |name: &str| format!("{}{name}", prefix(table));
        let codes = |names: &[&str], default: &str| {
            let keys: Vec<String> =
                names.iter().map(|name| key(name)).filter(|key| table.text(key).is_some()).collect();
            let given: Vec<&str> = keys.iter().filter_map(|key| table.text(key)).collect();
            let Some(key) = keys.first() else { return StatusSet::parse("", default).map_err(Refusal::of_table) };
            StatusSet::parse(key, &given.join(",")).map_err(|error| Refusal::of_option(key, error))
        };
        let concurrency = match is_sink(table) {
            true => bounded(table, "sink.requests.max-inflight", ConnectorSpec::integer, 50, CONCURRENCY_MAX)?,
            false => bounded(table, "lookup.requests.max-inflight", ConnectorSpec::integer, 100, CONCURRENCY_MAX)?,
        };
        let timeout = bounded(table, &key("request.timeout"), timeout_ms, 30_000, u64::MAX)?;
        let connect_timeout =
            bounded(table, &key("connection.timeout"), ConnectorSpec::duration_ms, timeout, u64::MAX)?;
        Ok(Self {
            login: Login::of(table).map_err(Refusal::of_table)?,
            concurrency: concurrency as usize,
            response_bytes_max: bounded(table, RESPONSE_SIZE, ConnectorSpec::size, 1 << 20, BODY_BYTES_MAX)? as usize,
            timeout: Duration::from_millis(timeout),
            connect_timeout: Duration::from_millis(connect_timeout),
            success_codes: codes(&["success-codes"], "2XX")?,
            ignored_codes: codes(&["ignored-response-codes", "error.code.exclude"], "")?,
            retry_codes: codes(&["retry-codes"], RETRY_CODES)?,
            error_codes: codes(&["error.code"], "")?,
            retries: Retries::of(table).map_err(Refusal::of_table)?,
        })
    }
}

impl Login {
    fn of(table: &ConnectorSpec) -> Result<Self> {
        for [one, other] in [[USERNAME, PASSWORD], [TOKEN_URL, TOKEN_REQUEST]] {
            if table.text(one).is_some() != table.text(other).is_some() {
                return Err(Error::invalid(format!("options '{one}' and '{other}' must be set together")));
            }
        }
        let header = header_options(table).find(|(_, name, _)| name == "authorization").map(|(_, _, value)| value);
        let user = table.text(USERNAME).zip(table.text(PASSWORD));
        let is_raw = table.boolean(&format!("{}use-raw-authorization-header", prefix(table)), false)?;
        let has_scheme = |value: &str| value.split_once(' ').is_some_and(|(scheme, _)| !scheme.contains(':'));
        Ok(match (table.text(TOKEN_URL), header, user, table.text(BEARER_TOKEN)) {
            (None, None, None, None) => Self::None,
            // As in Flink, a token replaces the header.
            (Some(url), _, None, None) => Self::OAuth {
                url: url.to_owned(),
                form: table.required(TOKEN_REQUEST)?.to_owned(),
                margin: Duration::from_millis(table.duration_ms(TOKEN_MARGIN, 1000)?),
            },
            (None, Some(value), None, None) if is_raw || has_scheme(value) => Self::Header(value.to_owned()),
            (None, Some(value), None, None) => Self::Basic(value.to_owned()),
            (None, None, Some((user, password)), None) => Self::Basic(format!("{user}:{password}")),
            (None, None, None, Some(token)) => Self::Header(format!("Bearer {token}")),
            _ => {
                return Err(Error::invalid("the table has more than one kind of login").with_hint(format!(
                    "Keep one of '{USERNAME}', '{BEARER_TOKEN}', '{TOKEN_URL}' and the header Authorization."
                )));
            }
        })
    }
}

impl Retries {
    fn of(table: &ConnectorSpec) -> Result<Self> {
        if is_sink(table) {
            let count_max = table.integer("sink.max-retries", u64::MAX)?;
            let first_delay = Duration::from_millis(100);
            return Ok(Self { count_max, first_delay, delay_max: Duration::from_secs(10), multiplier: 2.0 });
        }
        let key = |name: &str| format!("http.source.lookup.retry-strategy.{name}");
        let delay =
            |name: &str, default| table.duration_ms(&key(name), default).map(|ms| Duration::from_millis(ms.max(1)));
        // A job that continues after errors must give up at some point.
        let default_count = if table.boolean(CONTINUE_ON_ERROR, false)? { 3 } else { u64::MAX };
        let count_max = table.integer("lookup.max-retries", default_count)?;
        if table.text(&key("type")) != Some("exponential-delay") {
            let delay = delay("fixed-delay.delay", 1000)?;
            return Ok(Self { count_max, first_delay: delay, delay_max: delay, multiplier: 1.0 });
        }
        let growth = key("exponential-delay.backoff-multiplier");
        let multiplier = table.text(&growth).unwrap_or("1.5").trim().parse().ok().filter(|factor| *factor >= 1.0);
        Ok(Self {
            count_max,
            first_delay: delay("exponential-delay.initial-backoff", 1000)?,
            delay_max: delay("exponential-delay.max-backoff", 60_000)?,
            multiplier: multiplier
                .ok_or_else(|| Error::invalid(format!("option '{growth}' must be a number of at least 1")))?,
        })
    }

    /// Returns the delay before a retry that follows `earlier` retries.
    pub fn delay(&self, earlier: u64) -> Duration {
        let seconds = self.first_delay.as_secs_f64() * self.multiplier.powf(earlier as f64);
        Duration::try_from_secs_f64(seconds).map_or(self.delay_max, |delay| delay.min(self.delay_max))
    }
}

impl Batching {
    /// Reads the settings of a sink that has `concurrency` requests in flight.
    ///
    /// # Errors
    /// The option that is invalid.
    pub fn of(table: &ConnectorSpec, concurrency: usize) -> Result<Self, Refusal> {
        let is_array = table.text(REQUEST_MODE) != Some("single");
        if is_array && table.text("format") == Some("csv") {
            let error = Error::invalid("CSV records cannot be the elements of a JSON array");
            return Err(Refusal::of_option("format", error.with_hint(format!("Set '{REQUEST_MODE}' = 'single'."))));
        }
        let rows = |key, default| bounded(table, key, ConnectorSpec::integer, default, REQUEST_ROWS_MAX);
        let request_rows = rows("http.sink.request.batch.size", rows("sink.batch.max-size", 500)?)?;
        let rows_max = if is_array { request_rows.min(rows("sink.batch.max-size", request_rows)?) } else { 1 };
        // A checkpoint waits for these rows, so there are only enough to start the next requests at once.
        let useful_rows = 2 * rows_max.max(concurrency as u64);
        let buffered_rows =
            bounded(table, "sink.requests.max-buffered", ConnectorSpec::integer, useful_rows, u64::MAX)?;
        let linger_ms = table.duration_ms("sink.flush-buffer.timeout", 1000).map_err(Refusal::of_table)?;
        Ok(Self {
            is_array,
            rows_max: rows_max as usize,
            bytes_max: bounded(table, "sink.flush-buffer.size", ConnectorSpec::size, 5 << 20, BODY_BYTES_MAX)? as usize,
            linger: Duration::from_millis(linger_ms),
            waiting_rows_max: useful_rows.min(buffered_rows) as usize,
        })
    }
}

/// Reads a request's timeout. Earlier versions of Flink's connector take a number of seconds.
fn timeout_ms(table: &ConnectorSpec, key: &str, default: u64) -> Result<u64> {
    match table.text(key).and_then(|text| text.trim().parse::<u64>().ok()) {
        Some(seconds) => Ok(seconds.saturating_mul(1000)),
        None => table.duration_ms(key, default),
    }
}

/// Reads an option whose value must be between 1 and `max`.
fn bounded(
    table: &ConnectorSpec,
    key: &str,
    read: fn(&ConnectorSpec, &str, u64) -> Result<u64>,
    default: u64,
    max: u64,
) -> Result<u64, Refusal> {
    let value = read(table, key, default).and_then(|value| match value {
        0 => Err(Error::invalid(format!("option '{key}' must be greater than 0"))),
        value if value > max => Err(Error::invalid(format!("option '{key}' must be at most {max}"))),
        value => Ok(value),
    });
    value.map_err(|error| Refusal::of_option(key, error))
}
