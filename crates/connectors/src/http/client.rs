//! Sends the requests of one subtask to a service: it logs in, follows redirects and retries temporary failures.
//!
//! Invariants:
//!
//! - No attempt starts before the time that a `Retry-After` header has named, or without the write lease.
//! - Once a redirect has left the table's origin, the request has neither the login, the client certificate nor the
//!   table's headers, any of which may be a credential.
//! - An error names only the server of a URL, because its path may be a credential.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, DATE, LOCATION, RETRY_AFTER, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use weir_connector_kinds::http::options::{BODY_TEMPLATE, PASSWORD};
use weir_connector_kinds::http::{Login, RequestTemplate, Settings, idempotency_header, server};
use weir_dataflow::warnings::SourceWarnings;
use weir_dataflow::write_lease::WriteLease;
use weir_net::outbound::{HttpUrl, jittered};
use weir_types::connector::MASK;
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

use super::connections::Connections;
use super::login::Authorization;
use super::request::Request;
use super::{internal, refused};

const REDIRECTS_MAX: usize = 5;
/// A longer `Retry-After` is shortened to this time, so that a wrong header cannot block a job indefinitely.
const PAUSE_MAX: Duration = Duration::from_secs(3600);
/// The length at which a response is cut off in an error.
const EXCERPT_CHARACTERS_MAX: usize = 500;
/// The length from which a word in a URL, a header or a body template is taken for a credential.
const CREDENTIAL_BYTES_MIN: usize = 12;

pub(super) struct ServiceClient {
    table: String,
    pub(super) settings: Settings,
    server: HttpUrl,
    connections: Connections,
    authorization: Authorization,
    /// The headers that a request has unless it sets them itself.
    default_headers: HeaderMap,
    pub(super) idempotency_header: HeaderName,
    has_body_template: bool,
    /// The words that are masked where a response is quoted.
    credentials: Vec<String>,
    pause: Pause,
    lease: WriteLease,
    warnings: SourceWarnings,
    /// The message and the key of the warning about retries.
    warning: String,
    /// The number of requests that have failed and are being repeated.
    retrying: Mutex<usize>,
}

impl ServiceClient {
    pub(super) fn new(
        name: &str,
        table: &ConnectorSpec,
        template: &RequestTemplate,
        warnings: SourceWarnings,
        lease: WriteLease,
    ) -> Result<Self> {
        let settings = Settings::of(table).map_err(refused)?;
        let is_sink = table.kind.descriptor().sink;
        let mut default_headers = HeaderMap::new();
        default_headers.insert(USER_AGENT, HeaderValue::from_static(concat!("weir/", env!("CARGO_PKG_VERSION"))));
        default_headers.insert(ACCEPT, HeaderValue::from_static(if is_sink { "*/*" } else { "application/json" }));
        Ok(Self {
            table: name.to_owned(),
            server: server(table).parse::<HttpUrl>()?.origin(),
            connections: Connections::new(table, &settings)?,
            authorization: Authorization::new(&settings.login)?,
            default_headers,
            idempotency_header: idempotency_header(table).try_into().map_err(internal)?,
            has_body_template: table.text(BODY_TEMPLATE).is_some(),
            credentials: credentials(table, template, &settings.login),
            pause: Pause::default(),
            lease,
            warnings,
            warning: format!("{} table {name} are being retried", if is_sink { "writes to" } else { "lookups in" }),
            retrying: Mutex::new(0),
            settings,
        })
    }

    /// Reports unusable certificates before the first request.
    pub(super) async fn start(&self) -> Result<()> {
        self.connections.to(&self.server, true).await.map(drop)
    }

    /// Sends a request until it has a final response or no retries are left. The response can have any status.
    pub(super) async fn send(&self, request: &Request) -> Result<Response<Bytes>> {
        let mut retrying = None;
        let mut retries = 0;
        loop {
            self.wait_for_turn().await;
            let outcome = timeout(self.settings.timeout, Box::pin(self.attempt(request))).await.unwrap_or_else(|_| {
                Err(Error::new(Code::Timeout, format!("{} did not respond in time", self.server.authority())))
            });
            let cause = match &outcome {
                Ok(response) if self.is_temporary(response) => match self.pause.extend(response) {
                    Some(wait) => format!("status {}, with a request to wait for {wait:.0?}", response.status()),
                    None => format!("status {}", response.status()),
                },
                Err(error) if error.code.is_retryable() => error.to_string(),
                _ => return outcome,
            };
            if retries == self.settings.retries.count_max {
                return outcome;
            }
            retrying.get_or_insert_with(|| Retrying::new(self));
            // A retryable code would mark the source of the same chain as unavailable.
            self.warnings.raise(&self.warning, Error::new(Code::Io, &self.warning).with_detail(cause));
            let delay = self.settings.retries.delay(retries);
            sleep(delay.saturating_add(jittered(delay / 4))).await;
            retries += 1;
        }
    }

    async fn wait_for_turn(&self) {
        loop {
            match self.pause.end() {
                Some(end) => sleep_until(end).await,
                None if self.lease.is_held() => return,
                None => self.lease.acquire().await,
            }
        }
    }

    async fn attempt(&self, request: &Request) -> Result<Response<Bytes>> {
        let login = self.authorization.header(&self.connections, &self.pause, None).await?;
        let mut response = self.follow(request.clone(), login.as_ref()).await?;
        if response.status() == StatusCode::UNAUTHORIZED {
            // A token can be revoked before it expires.
            let renewed = self.authorization.header(&self.connections, &self.pause, login.as_ref()).await?;
            if renewed != login {
                response = self.follow(request.clone(), renewed.as_ref()).await?;
            }
        }
        Ok(response)
    }

    /// Sends a request once, and follows its redirects.
    async fn follow(&self, request: Request, login: Option<&HeaderValue>) -> Result<Response<Bytes>> {
        let Request { mut target, mut body } = request;
        for (name, value) in &self.default_headers {
            target.headers.entry(name).or_insert_with(|| value.clone());
        }
        target.headers.extend(login.map(|login| (AUTHORIZATION, login.clone())));
        let mut has_credentials = true;
        for _ in 0..=REDIRECTS_MAX {
            let http = self.connections.to(&target.url, has_credentials).await?;
            let mut response =
                http.call(target.method.clone(), &target.url, target.headers.clone(), body.clone()).await?;
            let is_of_sink = target.headers.contains_key(&self.idempotency_header);
            let status = response.status().as_u16();
            // Repeating a write as a GET would drop its rows.
            let is_followed = match status {
                301 | 302 => target.method == Method::GET,
                303 => !is_of_sink,
                307 | 308 => true,
                _ => false,
            };
            let location = response.headers().get(LOCATION).and_then(|location| location.to_str().ok());
            let Some(location) = location.filter(|_| is_followed && !self.is_accepted(status)) else {
                response.extensions_mut().insert(SentLogin(login.cloned()));
                return Ok(response);
            };
            let url = target.url.resolve(location).map_err(|_| self.bad_redirect("to an invalid URL"))?;
            if target.url.is_https() && !url.is_https() {
                return Err(self.bad_redirect("from https to http"));
            }
            if status == 303 {
                target.method = Method::GET;
                target.headers.remove(CONTENT_TYPE);
                body = Bytes::new();
            }
            if url.origin() != self.server {
                if self.has_body_template && !body.is_empty() {
                    return Err(self.bad_redirect("to another server, which must not receive the body template"));
                }
                has_credentials = false;
                let harmless = [&CONTENT_TYPE, &ACCEPT, &USER_AGENT, &self.idempotency_header].into_iter();
                target.headers =
                    harmless.filter_map(|name| Some((name.clone(), target.headers.get(name)?.clone()))).collect();
            }
            target.url = url;
        }
        Err(self.bad_redirect(&format!("more than {REDIRECTS_MAX} times")))
    }

    fn bad_redirect(&self, how: &str) -> Error {
        Error::new(Code::FailedPrecondition, format!("a request of table {} was redirected {how}", self.table))
            .with_hint("Set 'url' to the final address.")
    }

    /// Returns whether a status means that the request has succeeded.
    pub(super) fn is_accepted(&self, status: u16) -> bool {
        let Settings { success_codes, ignored_codes, error_codes, .. } = &self.settings;
        ignored_codes.contains(status) || (success_codes.contains(status) && !error_codes.contains(status))
    }

    /// Returns whether a later attempt may succeed. Some services report a rate limit as 403 or 409 with `Retry-After`.
    pub(super) fn is_temporary(&self, response: &Response<Bytes>) -> bool {
        let status = response.status().as_u16();
        !self.is_accepted(status) && (self.settings.retry_codes.contains(status) || requested_pause(response).is_some())
    }

    /// Describes a response that is not accepted. With `is_of_rows`, the request's values are the cause.
    pub(super) fn status_error(&self, response: &Response<Bytes>, is_of_rows: bool) -> Error {
        let status = response.status();
        let message =
            format!("{} answered a request of table {} with status {status}", self.server.authority(), self.table);
        // A response can quote a row. Only these two codes hide their detail from users who may not read it.
        let quoting = |code| Error { detail: self.excerpt(response), ..Error::new(code, &message) };
        match status.as_u16() {
            _ if is_of_rows => quoting(Code::MalformedRecord),
            _ if self.is_temporary(response) => Error::unavailable(&message),
            401 | 407 => Error::new(Code::Unauthenticated, &message).with_hint("Check the table's login and headers."),
            403 => Error::new(Code::PermissionDenied, &message).with_hint("Check the table's login and its privileges."),
            300..=399 => Error::new(Code::FailedPrecondition, &message).with_hint(
                "Set 'url' to the final address. If the status confirms the request, add it to the table's success-codes.",
            ),
            _ => quoting(Code::InvalidArgument).with_hint("Check the table's URL and method."),
        }
    }

    /// Returns the start of a response's body, without the credentials that it repeats.
    pub(super) fn excerpt(&self, response: &Response<Bytes>) -> Option<String> {
        let login = response.extensions().get::<SentLogin>().and_then(|login| login.0.as_ref()?.to_str().ok());
        let token = login.and_then(|login| login.rsplit(' ').next()).filter(|token| !token.is_empty());
        let mut text = String::from_utf8_lossy(response.body()).into_owned();
        for credential in token.into_iter().chain(self.credentials.iter().map(String::as_str)) {
            text = text.replace(credential, MASK);
        }
        let excerpt: String = text.trim().chars().take(EXCERPT_CHARACTERS_MAX).collect();
        (!excerpt.is_empty()).then_some(excerpt)
    }
}

/// The extension of a response that has the `Authorization` header of its request.
#[derive(Clone)]
struct SentLogin(Option<HeaderValue>);

/// Returns the password, and the long words in the constant parts of a request.
fn credentials(table: &ConnectorSpec, template: &RequestTemplate, login: &Login) -> Vec<String> {
    let templates = template.headers.iter().map(|(_, value)| value).chain([&template.url]).chain(&template.body);
    let words =
        templates.flat_map(|template| template.texts()).flat_map(|text| text.split([' ', '/', '?', '&', '=', '"']));
    // A key in Base64 can contain the characters that separate the words of a URL.
    let in_headers = template.headers.iter().flat_map(|(_, value)| value.texts()).flat_map(|text| text.split(' '));
    let words = in_headers.chain(words);
    let is_credential = |word: &&str| word.len() >= CREDENTIAL_BYTES_MIN && !server(table).ends_with(word);
    let password = match login {
        Login::Basic(login) => table.text(PASSWORD).or(login.split_once(':').map(|(_, password)| password)),
        _ => None,
    };
    let password = password.filter(|password| !password.is_empty());
    words.filter(is_credential).chain(password).map(str::to_owned).collect()
}

/// Keeps the warning about retries raised while it exists.
struct Retrying<'a>(&'a ServiceClient);

impl<'a> Retrying<'a> {
    fn new(client: &'a ServiceClient) -> Self {
        *client.retrying.lock() += 1;
        Self(client)
    }
}

impl Drop for Retrying<'_> {
    fn drop(&mut self) {
        let mut requests = self.0.retrying.lock();
        *requests -= 1;
        if *requests == 0 {
            self.0.warnings.clear(&self.0.warning);
        }
    }
}

/// The time until which a service has asked all requests to wait.
#[derive(Default)]
pub(super) struct Pause(Mutex<Option<Instant>>);

impl Pause {
    /// Applies the `Retry-After` header of a response, and returns its delay.
    pub(super) fn extend(&self, response: &Response<Bytes>) -> Option<Duration> {
        let delay = requested_pause(response)?;
        let mut end = self.0.lock();
        *end = (*end).max(Some(Instant::now() + delay));
        Some(delay)
    }

    pub(super) fn is_active(&self) -> bool {
        self.end().is_some()
    }

    fn end(&self) -> Option<Instant> {
        self.0.lock().filter(|end| *end > Instant::now())
    }
}

/// Parses the `Retry-After` header of a failure. A date is compared with the server's clock if the response has it.
pub(super) fn requested_pause(response: &Response<Bytes>) -> Option<Duration> {
    let header = |name| response.headers().get(name).and_then(|value| value.to_str().ok()).map(str::trim);
    let date = |text: &str| chrono::DateTime::parse_from_rfc2822(text).ok().map(SystemTime::from);
    let text = header(RETRY_AFTER).filter(|_| response.status().as_u16() >= 400)?;
    let delay = match text.parse::<f64>() {
        Ok(seconds) if seconds.is_finite() => Duration::try_from_secs_f64(seconds.min(PAUSE_MAX.as_secs_f64())).ok()?,
        _ => {
            date(text)?.duration_since(header(DATE).and_then(date).unwrap_or_else(SystemTime::now)).unwrap_or_default()
        }
    };
    Some(delay.min(PAUSE_MAX))
}
