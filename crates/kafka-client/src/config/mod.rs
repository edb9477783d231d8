//! Client configuration, using the same property names as Kafka's own clients.

mod jaas;
mod msk_iam;
mod properties;
mod sasl;
mod security;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use weir_net::outbound::HostPolicy;
pub use weir_tls_client::Secret;
use weir_types::{Error, Result};

use crate::records::Compression;
pub(crate) use msk_iam::IamLogin;
pub use msk_iam::{AwsKeys, MSK_IAM};
use properties::Properties;
pub(crate) use sasl::{Login, Scram, TokenEndpoint, TokenSource};
pub(crate) use security::Security;

/// The maximum size of a broker's response. No property raises it.
pub(crate) const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// Larger fetch and request sizes are reduced to this, which leaves room for the rest of a response.
const TRANSFER_BYTES_MAX: i32 = 128 << 20;
/// A larger `buffer.memory` is reduced to this.
const BUFFER_BYTES_MAX: usize = 256 << 20;

/// The configuration of a client and its readers and producers. Its `Debug` output hides secrets.
#[derive(Clone, Debug)]
pub struct Config {
    /// `group.id`, for callers that commit offsets. The client never commits automatically.
    pub group_id: Option<String>,
    /// `isolation.level`: whether readers receive only committed records.
    pub read_committed: bool,
    /// `transaction.timeout.ms`: the time after which the broker aborts an open transaction. It does not apply with
    /// two-phase commit.
    pub transaction_timeout: Duration,
    /// The names of ignored properties, such as those that specify Java classes.
    pub unused: Vec<String>,
    pub(crate) bootstrap: Vec<Address>,
    pub(crate) hosts: HostPolicy,
    pub(crate) client_id: String,
    pub(crate) security: Security,
    pub(crate) patience: Patience,
    pub(crate) fetch: Fetch,
    pub(crate) produce: Produce,
    /// `transaction.two.phase.commit.enable`, which stops the broker from aborting transactions on its own. If `None`,
    /// it is used when the broker supports and permits it.
    pub(crate) two_phase_commit: Option<bool>,
}

/// The host and port of a broker.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Address {
    pub(crate) host: String,
    pub(crate) port: u16,
}

/// Timeouts and retry intervals.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Patience {
    /// The timeout for connecting, including authentication.
    pub(crate) connect: Duration,
    /// The timeout for one response.
    pub(crate) request: Duration,
    /// The timeout for a call, including all retries.
    pub(crate) call: Duration,
    pub(crate) backoff_min: Duration,
    pub(crate) backoff_max: Duration,
    /// The idle time after which a connection is no longer reused.
    pub(crate) idle: Duration,
    /// The interval at which a topic's partition count is refreshed.
    pub(crate) metadata: Duration,
}

/// Fetch settings for readers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fetch {
    pub(crate) min_bytes: i32,
    /// The size limit for one fetch response, and for the data buffered in a reader.
    pub(crate) max_bytes: i32,
    pub(crate) max_wait: Duration,
    pub(crate) partition_bytes: i32,
    pub(crate) check_crcs: bool,
}

/// Producer settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Produce {
    /// Whether to wait for all in-sync replicas. Otherwise only the leader acknowledges, and records may be duplicated.
    pub(crate) acks_all: bool,
    pub(crate) idempotent: bool,
    /// The size at which a batch is sent without waiting for more records.
    pub(crate) batch_bytes: usize,
    pub(crate) linger: Duration,
    pub(crate) buffer_bytes: usize,
    /// The maximum size of a batch, and therefore of a record.
    pub(crate) batch_bytes_max: usize,
    pub(crate) compression: Compression,
    pub(crate) delivery_timeout: Duration,
    pub(crate) partitioner: Partitioner,
}

/// The strategy for choosing a partition when a record does not specify one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Partitioner {
    /// Hashes the key. Records without a key use [`Partitioner::Sticky`].
    KeyHash,
    /// Fills a batch for one partition before moving to the next.
    Sticky,
    /// The next partition for each record.
    RoundRobin,
}

impl Partitioner {
    /// Selects a built-in partitioner. Custom classes cannot be loaded, and the planner warns about them.
    fn from_properties(given: &mut Properties<'_>) -> Result<Self> {
        let ignores_keys = given.flag("partitioner.ignore.keys", false)?;
        // Flink's connector jar relocates Kafka's classes, so a name may have a prefix.
        Ok(match given.non_empty("partitioner.class") {
            Some(class) if class.ends_with("org.apache.kafka.clients.producer.RoundRobinPartitioner") => {
                Self::RoundRobin
            }
            Some(class) if class.ends_with("org.apache.kafka.clients.producer.UniformStickyPartitioner") => {
                Self::Sticky
            }
            None if ignores_keys => Self::Sticky,
            _ => Self::KeyHash,
        })
    }
}

impl Config {
    /// Parses Kafka client properties. Ignored properties are listed in [`Config::unused`]. Referenced files are not
    /// read until a client connects.
    ///
    /// The defaults are those of Kafka 4, except that `batch.size` is 128 KiB. `acks=0` behaves like `acks=1` and waits
    /// for the leader.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for an invalid property. The error names the property but never includes a secret value.
    pub fn from_properties(properties: &BTreeMap<String, String>) -> Result<Self> {
        let mut given = Properties::new(properties);
        let bootstrap = addresses(given.text("bootstrap.servers").unwrap_or_default())?;
        let acks_all =
            given.choice("acks", &[("all", true), ("-1", true), ("0", false), ("1", false)])?.unwrap_or(true);
        Ok(Self {
            group_id: given.text("group.id").map(str::to_owned),
            read_committed: given
                .choice("isolation.level", &[("read_committed", true), ("read_uncommitted", false)])?
                .unwrap_or(false),
            transaction_timeout: given.duration("transaction.timeout.ms", 60_000)?,
            bootstrap,
            hosts: HostPolicy::default(),
            client_id: given.text("client.id").filter(|id| !id.is_empty()).unwrap_or("weir").to_owned(),
            security: Security::from_properties(&mut given)?,
            patience: Patience {
                connect: given.duration("socket.connection.setup.timeout.ms", 10_000)?,
                request: given.duration("request.timeout.ms", 30_000)?,
                call: given.duration("default.api.timeout.ms", 60_000)?,
                backoff_min: given.duration("retry.backoff.ms", 100)?,
                backoff_max: given.duration("retry.backoff.max.ms", 1_000)?,
                idle: given.duration_or_never("connections.max.idle.ms", 540_000)?,
                metadata: given.duration("metadata.max.age.ms", 300_000)?,
            },
            fetch: Fetch {
                min_bytes: given.int("fetch.min.bytes", 1)?,
                // A broker returns at least one batch regardless of the limits, but a reader needs nonzero capacity to
                // send a fetch.
                max_bytes: given.int("fetch.max.bytes", 52_428_800)?.clamp(1, TRANSFER_BYTES_MAX),
                max_wait: given.duration("fetch.max.wait.ms", 500)?,
                partition_bytes: given.int("max.partition.fetch.bytes", 1_048_576)?.clamp(1, TRANSFER_BYTES_MAX),
                check_crcs: given.flag("check.crcs", true)?,
            },
            produce: Produce {
                acks_all,
                idempotent: given.flag("enable.idempotence", true)? && acks_all,
                batch_bytes: given.size("batch.size", 131_072)?,
                linger: given.duration("linger.ms", 5)?,
                buffer_bytes: given.size("buffer.memory", 33_554_432)?.min(BUFFER_BYTES_MAX),
                batch_bytes_max: given.int("max.request.size", 1_048_576)?.min(TRANSFER_BYTES_MAX) as usize,
                compression: given.choice("compression.type", &Compression::NAMES)?.unwrap_or(Compression::None),
                delivery_timeout: given.duration("delivery.timeout.ms", 120_000)?,
                partitioner: Partitioner::from_properties(&mut given)?,
            },
            two_phase_commit: given.switch("transaction.two.phase.commit.enable")?,
            unused: given.unused(),
        })
    }

    /// Restricts all connections: those to bootstrap servers, to advertised brokers and to the token endpoint.
    #[must_use]
    pub fn with_hosts(mut self, hosts: HostPolicy) -> Self {
        if let Some(Login::OAuth { source: TokenSource::Endpoint(endpoint), .. }) = &mut self.security.login {
            endpoint.hosts = hosts.clone();
        }
        Self { hosts, ..self }
    }

    /// Supplies the keys of an IAM login whose login module has none. `keys` is called for each login, and may block.
    #[must_use]
    pub fn with_aws_identity(mut self, keys: impl Fn() -> Result<AwsKeys> + Send + Sync + 'static) -> Self {
        if let Some(Login::MskIam(login)) = &mut self.security.login {
            login.keys.get_or_insert(Arc::new(keys));
        }
        self
    }
}

fn addresses(list: &str) -> Result<Vec<Address>> {
    let wrong = || {
        Error::invalid("property 'bootstrap.servers' must list brokers as HOST:PORT, separated by commas")
            .with_detail(format!("It is '{list}'."))
    };
    let parts = list.split(',').map(str::trim).filter(|part| !part.is_empty());
    let found = parts.map(|part| Address::parse(part).ok_or_else(wrong)).collect::<Result<Vec<_>>>()?;
    if found.is_empty() { Err(wrong()) } else { Ok(found) }
}

impl Address {
    fn parse(text: &str) -> Option<Self> {
        // Java's client also accepts a protocol before the host.
        let text = text.split_once("://").map_or(text, |(_, rest)| rest);
        let (host, port) = text.rsplit_once(':')?;
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        (!host.is_empty()).then_some(Self { host: host.to_owned(), port: port.parse().ok()? })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(properties: &[(&str, &str)]) -> Result<Config> {
        let all = [("bootstrap.servers", "a:1, SSL://[::1]:2")].iter().chain(properties);
        Config::from_properties(&all.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
    }

    #[test]
    fn java_properties_are_accepted_and_reported_and_invalid_values_are_rejected_by_name() {
        let found = config(&[
            ("key.deserializer", "org.apache.kafka.common.serialization.ByteArrayDeserializer"),
            ("isolation.level", "READ_COMMITTED"),
            ("compression.type", "lz4"),
            ("acks", "1"),
        ])
        .unwrap();
        assert_eq!(found.unused, ["key.deserializer"]);
        assert_eq!(found.bootstrap.iter().map(Address::to_string).collect::<Vec<_>>(), ["a:1", "[::1]:2"]);
        assert!(found.read_committed && !found.produce.idempotent);
        for (name, value) in [
            ("fetch.max.bytes", "many"),
            ("fetch.max.bytes", "-1"),
            ("linger.ms", "-1"),
            ("isolation.level", "dirty"),
            ("acks", "2"),
            ("bootstrap.servers", "a"),
            ("bootstrap.servers", ""),
            ("security.protocol", "TLS"),
        ] {
            let error = config(&[(name, value)]).unwrap_err();
            assert!(error.message.contains(&format!("'{name}'")), "{error}");
        }
    }

    #[test]
    fn no_secret_is_shown() {
        let secrets = [
            ("security.protocol", "SASL_SSL"),
            ("sasl.mechanism", "PLAIN"),
            ("sasl.jaas.config", "x.PlainLoginModule required username=\"ann\" password=\"s3cret\";"),
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.key", "s3cret"),
            ("ssl.keystore.certificate.chain", "c"),
        ];
        let shown = format!("{:?}", config(&secrets).unwrap());
        assert!(shown.contains("ann") && !shown.contains("s3cret"), "{shown}");
        for broken in ["PlainLoginModule required username=\"ann\" password=\"s3cret", "Other required key=\"s3cret\";"]
        {
            let error = config(&[secrets[0], secrets[1], ("sasl.jaas.config", broken)]).unwrap_err();
            assert!(error.message.contains("'sasl.jaas.config'") && !format!("{error:?}").contains("s3cret"));
        }
    }

    #[test]
    fn properties_cannot_raise_fixed_limits() {
        let names = ["fetch.max.bytes", "max.partition.fetch.bytes", "max.request.size", "buffer.memory"];
        let Config { fetch, produce, .. } = config(&names.map(|name| (name, "2000000000"))).unwrap();
        assert_eq!([fetch.max_bytes, fetch.partition_bytes], [128 << 20; 2]);
        assert_eq!([produce.batch_bytes_max, produce.buffer_bytes], [128 << 20, 256 << 20]);
    }
}
