//! The options of the HTTP connectors. Their names are those of Flink's connector, where it has them.

use weir_types::connector::OptionEffect::{Address, Operation};
use weir_types::connector::OptionKind::{self, Boolean, Choice, Duration, Integer, Size, Text};
use weir_types::connector::OptionSpec;

/// The option for the URL, which may have placeholders.
pub const URL: &str = "url";
/// The option for the template of a JSON body.
pub const BODY_TEMPLATE: &str = "http.request.body-template";
/// The option for the user of basic authentication.
pub const USERNAME: &str = "username";
/// The option for that user's password.
pub const PASSWORD: &str = "password";
/// The option for a constant bearer token.
pub const BEARER_TOKEN: &str = "bearer-token";
/// The option for the token endpoint of OAuth.
pub const TOKEN_URL: &str = "http.security.oidc.token.endpoint.url";
/// The option for the form that is sent to the token endpoint.
pub const TOKEN_REQUEST: &str = "http.security.oidc.token.request";
/// The option for the time before its expiry at which a token is replaced.
pub const TOKEN_MARGIN: &str = "http.security.oidc.token.expiry.reduction";
/// The option that lists files of trusted certificates.
pub const SERVER_CERTIFICATES: &str = "http.security.cert.server";
/// The option that disables the verification of servers.
pub const ANY_CERTIFICATE: &str = "http.security.cert.server.allowSelfSigned";
/// The option for the file of the client's certificate.
pub const CLIENT_CERTIFICATE: &str = "http.security.cert.client";
/// The option for the file of the client's key.
pub const CLIENT_KEY: &str = "http.security.key.client";
/// The option for a Java key store of trusted certificates.
pub const STORE: &str = "http.security.keystore.path";
/// The option for the password of that store.
pub const STORE_PASSWORD: &str = "http.security.keystore.password";
/// The option that limits the size of a response.
pub const RESPONSE_SIZE: &str = "http.response.max-size";
/// The option with which a failed lookup yields a row.
pub const CONTINUE_ON_ERROR: &str = "http.source.lookup.continue-on-error";
/// The prefix of the format options for the values in a lookup's request.
pub const REQUEST_FORMAT_PREFIX: &str = "lookup-request.format.";

pub(super) const URL_MAP: &str = "http.request.url-map";

pub(super) const BODY_FIELDS: &str = "http.request.body-fields";
pub(super) const QUERY_FIELDS: &str = "http.request.query-param-fields";
pub(super) const NAMED_QUERY_FIELDS: &str = "http.request.query-param-fields-with-key";
pub(super) const LOOKUP_METHOD: &str = "lookup-method";
pub(super) const QUERY_CREATOR: &str = "http.source.lookup.query-creator";
pub(super) const INSERT_METHOD: &str = "insert-method";
pub(super) const REQUEST_MODE: &str = "http.sink.writer.request.mode";
pub(super) const IDEMPOTENCY_KEY: &str = "http.sink.idempotency-key";
pub(super) const IDEMPOTENCY_HEADER: &str = "http.sink.idempotency-key.header";

/// The description of an option that is accepted with a warning.
pub(super) const NO_EFFECT: &str = "accepted for compatibility with Flink; it has no effect";

/// Defines an option that does not affect the rows.
const fn tuning(key: &'static str, kind: OptionKind, doc: &'static str) -> OptionSpec {
    OptionSpec::optional(key, kind, doc).affects(Operation)
}

/// Appends the options of a sink or a lookup table to those that they share.
macro_rules! with_common_options {
    ($($option:expr,)+) => {
        &[
            OptionSpec::required(URL, Text, "the URL, which may contain {{column}}").affects(Address).or_secret(),
            OptionSpec::optional(URL_MAP, Text, "the columns of the URL's placeholders, as column:placeholder,…"),
            OptionSpec::optional(BODY_TEMPLATE, Text, "a JSON body, which may contain {{column}}").or_secret(),
            tuning(USERNAME, Text, "the user for basic authentication"),
            OptionSpec::secret(PASSWORD, "the user's password"),
            OptionSpec::secret(BEARER_TOKEN, "a token for bearer authentication"),
            tuning(TOKEN_URL, Text, "the token endpoint of OAuth"),
            OptionSpec::secret(TOKEN_REQUEST, "the URL-encoded form that requests a token"),
            tuning(TOKEN_MARGIN, Duration, "how long before its expiry a token is replaced"),
            tuning(SERVER_CERTIFICATES, Text, "files with further certificates to trust, separated by commas"),
            tuning(ANY_CERTIFICATE, Boolean, "whether any server certificate is accepted"),
            tuning(CLIENT_CERTIFICATE, Text, "a file with the client's certificate"),
            tuning(CLIENT_KEY, Text, "a file with the client's private key"),
            tuning(STORE, Text, "a JKS or PKCS#12 file with the certificates to trust"),
            OptionSpec::secret(STORE_PASSWORD, "the password of that file"),
            tuning("http.security.keystore.type", Text, NO_EFFECT),
            tuning(RESPONSE_SIZE, Size, "the size limit of a response"),
            tuning("http.logging.level", Text, NO_EFFECT),
            $($option,)+
        ]
    };
}

pub(super) const LOOKUP_OPTIONS: &[OptionSpec] = with_common_options![
    OptionSpec::optional("format", Choice(&["json"]), "the format of the responses").defaults_to("json"),
    OptionSpec::optional(LOOKUP_METHOD, Choice(&["GET", "POST", "PUT"]), "the method").defaults_to("GET"),
    OptionSpec::optional(QUERY_FIELDS, Text, "the keys that are query parameters, separated by semicolons"),
    OptionSpec::optional(NAMED_QUERY_FIELDS, Text, "the keys that are query parameters, as column:parameter,…"),
    OptionSpec::optional(BODY_FIELDS, Text, "the keys that are members of the body, separated by semicolons"),
    tuning(QUERY_CREATOR, Text, "one of Flink's generic query creators"),
    tuning("lookup-request.format", Choice(&["json"]), "the format of a request's body"),
    OptionSpec::optional("lookup-request.format.json.#", Text, "an option of that format"),
    OptionSpec::secret("http.source.lookup.header.#", "a header, which may contain {{column}}"),
    tuning("http.source.lookup.use-raw-authorization-header", Boolean, "whether Authorization is sent as it is"),
    tuning("http.source.lookup.result-type", Choice(&["single-value", "array"]), "both kinds are always accepted"),
    OptionSpec::optional("http.source.lookup.success-codes", Text, "the statuses of responses with rows"),
    OptionSpec::optional(
        "http.source.lookup.ignored-response-codes",
        Text,
        "the statuses that mean that there is no row"
    ),
    tuning("http.source.lookup.retry-codes", Text, "the statuses after which a request is repeated"),
    OptionSpec::optional(CONTINUE_ON_ERROR, Boolean, "whether a failed lookup yields a row with the error"),
    tuning("http.source.lookup.request.timeout", Duration, "the time limit of one attempt"),
    tuning("http.source.lookup.connection.timeout", Duration, "the time limit for connecting"),
    tuning("lookup.max-retries", Integer, "how often a failed lookup is repeated"),
    tuning("lookup.requests.max-inflight", Integer, "the number of concurrent requests of a subtask"),
    tuning(
        "http.source.lookup.retry-strategy.type",
        Choice(&["fixed-delay", "exponential-delay"]),
        "how the delay between retries develops",
    ),
    tuning("http.source.lookup.retry-strategy.fixed-delay.delay", Duration, "the fixed delay"),
    tuning("http.source.lookup.retry-strategy.exponential-delay.initial-backoff", Duration, "the first delay"),
    tuning("http.source.lookup.retry-strategy.exponential-delay.max-backoff", Duration, "the longest delay"),
    tuning("http.source.lookup.retry-strategy.exponential-delay.backoff-multiplier", Text, "the growth of the delay"),
    tuning("lookup.cache", Choice(&["NONE", "PARTIAL"]), "whether lookups are cached"),
    tuning("lookup.partial-cache.max-rows", Integer, "the maximum number of cached rows"),
    tuning("lookup.partial-cache.expire-after-write", Duration, "how long a key stays cached after it was fetched"),
    tuning("lookup.partial-cache.expire-after-access", Duration, "how long a key stays cached after it was used"),
    tuning("lookup.partial-cache.cache-missing-key", Boolean, "whether keys without rows are cached"),
    tuning("asyncPolling", Boolean, "lookups are always asynchronous"),
    tuning("url-args", Text, NO_EFFECT),
    tuning("http.source.lookup.http-version", Choice(&["HTTP_1_1", "HTTP_2"]), "requests always use HTTP/1.1"),
    tuning("http.source.lookup.request.thread-pool.size", Integer, NO_EFFECT),
    tuning("http.source.lookup.response.thread-pool.size", Integer, NO_EFFECT),
    tuning("http.source.lookup.request-callback", Text, "only Flink's default is accepted"),
    tuning("http.source.lookup.proxy.#", Text, "not supported"),
];

pub(super) const SINK_OPTIONS: &[OptionSpec] = with_common_options![
    OptionSpec::optional("format", Choice(&["json", "raw", "csv"]), "the format of the rows").defaults_to("json"),
    tuning(INSERT_METHOD, Choice(&["POST", "PUT", "PATCH"]), "the method for new and updated rows"),
    OptionSpec::optional("http.sink.ignore-deletes", Boolean, "whether deleted rows are dropped instead of being sent"),
    OptionSpec::secret("http.sink.header.#", "a header, which may contain {{column}}"),
    tuning("http.sink.use-raw-authorization-header", Boolean, "whether Authorization is sent as it is"),
    tuning(IDEMPOTENCY_KEY, Text, "the idempotency key of a row, such as {{column}}"),
    tuning(IDEMPOTENCY_HEADER, Text, "the header for the idempotency key"),
    tuning(REQUEST_MODE, Choice(&["batch", "single"]), "whether a request has an array of rows or one row"),
    tuning("http.sink.request.batch.size", Integer, "the maximum number of rows in a request"),
    tuning("sink.batch.max-size", Integer, "the maximum number of rows in a request"),
    tuning("sink.flush-buffer.size", Size, "the maximum size of a request with several rows"),
    tuning("sink.flush-buffer.timeout", Duration, "how long a row waits for its request to fill"),
    tuning("sink.requests.max-inflight", Integer, "the number of concurrent requests of a subtask"),
    tuning("sink.requests.max-buffered", Integer, "the number of waiting rows that causes backpressure"),
    tuning("sink.parallelism", Integer, "the maximum number of subtasks"),
    tuning("sink.max-retries", Integer, "how often a failed request is repeated"),
    tuning("sink.delivery-guarantee", Choice(&["at-least-once", "none"]), "delivery is always at least once"),
    tuning("http.sink.request.timeout", Duration, "the time limit of one attempt"),
    tuning("http.sink.success-codes", Text, "the statuses that confirm the delivery"),
    tuning("http.sink.ignored-response-codes", Text, "further statuses that count as delivered"),
    tuning("http.sink.error.code.exclude", Text, "further statuses that count as delivered"),
    tuning("http.sink.retry-codes", Text, "the statuses after which a request is repeated"),
    tuning("http.sink.error.code", Text, "further statuses that reject the rows"),
    tuning("http.sink.writer.thread-pool.size", Integer, NO_EFFECT),
    tuning("http.sink.request-callback", Text, "only Flink's default is accepted"),
];
