//! The `properties.*` options of a table: which of them take effect, and warnings about the others.
//!
//! Kafka's own clients only log unknown properties, so scripts contain many. They are therefore not rejected.

use weir_types::graph::ConnectorSpec;
use weir_types::spelling::nearest;

use super::PROPERTIES;

/// Properties that the Kafka client applies. A test of the client checks that it reads each of them.
pub const CLIENT: &[&str] = &[
    "acks",
    "batch.size",
    "bootstrap.servers",
    "buffer.memory",
    "check.crcs",
    "client.id",
    "compression.type",
    "connections.max.idle.ms",
    "default.api.timeout.ms",
    "delivery.timeout.ms",
    "enable.idempotence",
    "fetch.max.bytes",
    "fetch.max.wait.ms",
    "fetch.min.bytes",
    "group.id",
    "isolation.level",
    "linger.ms",
    "max.partition.fetch.bytes",
    "max.request.size",
    "metadata.max.age.ms",
    "partitioner.class",
    "partitioner.ignore.keys",
    "request.timeout.ms",
    "retry.backoff.max.ms",
    "retry.backoff.ms",
    "sasl.jaas.config",
    "sasl.mechanism",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.header.urlencode",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.token.endpoint.url",
    "security.protocol",
    "socket.connection.setup.timeout.ms",
    "ssl.enabled.protocols",
    "ssl.endpoint.identification.algorithm",
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.protocol",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
    "transaction.timeout.ms",
    "transaction.two.phase.commit.enable",
];

/// Properties that the source applies.
const SOURCE: &[&str] = &["auto.offset.reset", "commit.offsets.on.checkpoint"];

/// Properties of Kafka's clients and Flink's connector that have no effect, grouped by the reason. A name that ends in a dot is a prefix.
const IGNORED: &[(&str, &[&str])] = &[
    ("offsets are committed with checkpoints", &["auto.commit.interval.ms", "enable.auto.commit"]),
    ("sources never create topics", &["allow.auto.create.topics"]),
    ("sources read from partition leaders", &["client.rack"]),
    ("a batch is retried until 'properties.delivery.timeout.ms' has passed", &["retries"]),
    ("set 'sink.transactional-id-prefix' instead", &["transactional.id"]),
    (
        "set 'scan.topic-partition-discovery.interval' instead",
        &["flink.partition-discovery.interval-millis", "partition.discovery.interval.ms"],
    ),
    ("set 'properties.client.id' instead", &["client.id.prefix"]),
    ("Kerberos is not supported", &["sasl.kerberos."]),
    ("OAuth assertions are not supported", &["sasl.oauthbearer.assertion."]),
    (
        "the table's formats encode and decode records",
        &["key.deserializer", "key.serializer", "value.deserializer", "value.serializer"],
    ),
    (
        "sources assign partitions themselves and do not join the consumer group",
        &[
            "group.instance.id",
            "group.protocol",
            "group.remote.assignor",
            "heartbeat.interval.ms",
            "max.poll.interval.ms",
            "partition.assignment.strategy",
            "session.timeout.ms",
        ],
    ),
    (
        "Java classes cannot be loaded",
        &[
            "config.providers",
            "config.providers.",
            "interceptor.classes",
            "metric.reporters",
            "sasl.client.callback.handler.class",
            LOGIN_HANDLER,
            "sasl.login.class",
            "sasl.oauthbearer.jwt.retriever.class",
            "sasl.oauthbearer.jwt.validator.class",
            "security.providers",
            "ssl.engine.factory.class",
            "ssl.provider",
        ],
    ),
    (
        "Weir's Kafka client has no such setting",
        &[
            "client.dns.lookup",
            "compression.gzip.level",
            "compression.lz4.level",
            "compression.zstd.level",
            "enable.metrics.push",
            "exclude.internal.topics",
            "flink.disable-metrics",
            "max.block.ms",
            "max.in.flight.requests.per.connection",
            "max.poll.records",
            "metadata.max.idle.ms",
            "metadata.recovery.",
            "metrics.",
            "partitioner.adaptive.partitioning.enable",
            "partitioner.availability.timeout.ms",
            "receive.buffer.bytes",
            "reconnect.backoff.max.ms",
            "reconnect.backoff.ms",
            "register.consumer.metrics",
            "register.producer.metrics",
            "sasl.login.connect.timeout.ms",
            "sasl.login.read.timeout.ms",
            "sasl.login.refresh.",
            "sasl.login.retry.",
            "sasl.oauthbearer.clock.skew.seconds",
            "sasl.oauthbearer.expected.",
            "sasl.oauthbearer.jwks.",
            "sasl.oauthbearer.scope.claim.name",
            "sasl.oauthbearer.sub.claim.name",
            "send.buffer.bytes",
            "socket.connection.setup.timeout.max.ms",
            "ssl.cipher.suites",
            "ssl.keymanager.algorithm",
            "ssl.secure.random.implementation",
            "ssl.trustmanager.algorithm",
        ],
    ),
];

/// Values of ignored properties that describe what Weir does in any case.
const IMPLIED: &[(&str, &str)] =
    &[("allow.auto.create.topics", "false"), ("client.dns.lookup", "use_all_dns_ips"), ("enable.auto.commit", "false")];

const LOGIN_HANDLER: &str = "sasl.login.callback.handler.class";

/// Kafka's classes whose behavior the client has, by property.
const BUILT_IN_CLASSES: &[(&str, &str)] = &[
    ("partitioner.class", "org.apache.kafka.clients.producer.internals.DefaultPartitioner"),
    ("partitioner.class", "org.apache.kafka.clients.producer.RoundRobinPartitioner"),
    ("partitioner.class", "org.apache.kafka.clients.producer.UniformStickyPartitioner"),
    (LOGIN_HANDLER, "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler"),
    (LOGIN_HANDLER, "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerLoginCallbackHandler"),
    ("sasl.client.callback.handler.class", "software.amazon.msk.auth.iam.IAMClientCallbackHandler"),
];

/// Returns one warning for each property of a table that has no effect. No warning contains a value that could be a secret.
pub(super) fn warnings(table: &ConnectorSpec) -> Vec<String> {
    let warn = |(key, value): (&String, &String)| {
        let problem = problem(table, key.strip_prefix(PROPERTIES)?, value.trim())?;
        Some(format!("option '{key}' {problem}"))
    };
    table.options.iter().filter_map(warn).collect()
}

/// Describes why a property does not work as written, or returns `None` if it does.
fn problem(table: &ConnectorSpec, name: &str, value: &str) -> Option<String> {
    // Flink's connector jar relocates Kafka's classes, so a class name may have a prefix.
    let is_built_in = BUILT_IN_CLASSES.iter().any(|(property, class)| *property == name && value.ends_with(class));
    let is_implied = IMPLIED.iter().any(|(property, implied)| *property == name && implied.eq_ignore_ascii_case(value));
    if is_built_in || is_implied {
        return None;
    }
    if name == "partitioner.class" && !value.is_empty() {
        return Some(format!(
            "has no effect: the Java class {value} cannot be loaded, so records are partitioned as by Kafka's default partitioner"
        ));
    }
    if CLIENT.contains(&name) || SOURCE.contains(&name) {
        return security_problem(table, name, value);
    }
    let is_match = |known: &&str| if known.ends_with('.') { name.starts_with(known) } else { name == *known };
    if let Some((reason, _)) = IGNORED.iter().find(|(_, names)| names.iter().any(is_match)) {
        return Some(format!("has no effect: {reason}"));
    }
    let ignored = IGNORED.iter().flat_map(|(_, names)| *names).filter(|known| !known.ends_with('.'));
    let suggestion = nearest(name, CLIENT.iter().chain(SOURCE).chain(ignored).copied());
    let suggestion = suggestion.map(|known| format!(". Did you mean '{PROPERTIES}{known}'?")).unwrap_or_default();
    Some(format!("is not a Kafka property and has no effect{suggestion}"))
}

/// Finds TLS and SASL properties that the table's security protocol does not use.
fn security_problem(table: &ConnectorSpec, name: &str, value: &str) -> Option<String> {
    let protocol = table.text("properties.security.protocol").unwrap_or("PLAINTEXT").trim().to_ascii_uppercase();
    let has_token_endpoint = table.text("properties.sasl.oauthbearer.token.endpoint.url").is_some();
    let is_used = match name.split_once('.') {
        Some(("sasl", _)) => protocol.starts_with("SASL_"),
        Some(("ssl", rest)) => protocol.ends_with("SSL") || (has_token_endpoint && rest.starts_with("truststore.")),
        _ => true,
    };
    if !is_used {
        return Some(format!("has no effect: 'properties.security.protocol' is {protocol}"));
    }
    let has_tls_options = name == "sasl.jaas.config" && value.split_whitespace().any(|word| word.starts_with("ssl."));
    has_tls_options.then(|| {
        "contains ssl.* options, which have no effect: the token endpoint is verified with 'properties.ssl.truststore.*'".to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::super::KIND;
    use super::*;

    fn warnings_for(properties: &[(&str, &str)]) -> Vec<String> {
        let options = properties.iter().map(|(name, value)| (format!("{PROPERTIES}{name}"), (*value).to_owned()));
        KIND.warnings(&ConnectorSpec { kind: KIND, options: options.collect() })
    }

    #[test]
    fn a_misspelt_property_gets_a_suggestion() {
        assert_eq!(
            warnings_for(&[("isolation-level", "read_committed"), ("tenant", "s3cret")]),
            [
                "option 'properties.isolation-level' is not a Kafka property and has no effect. \
                 Did you mean 'properties.isolation.level'?",
                "option 'properties.tenant' is not a Kafka property and has no effect",
            ]
        );
    }

    #[test]
    fn an_ignored_property_is_reported_with_the_reason() {
        assert_eq!(
            warnings_for(&[
                ("enable.auto.commit", "true"),
                ("partitioner.class", "com.example.ByTenant"),
                ("sasl.kerberos.service.name", "kafka"),
            ]),
            [
                "option 'properties.enable.auto.commit' has no effect: offsets are committed with checkpoints",
                "option 'properties.partitioner.class' has no effect: the Java class com.example.ByTenant cannot be loaded, \
                 so records are partitioned as by Kafka's default partitioner",
                "option 'properties.sasl.kerberos.service.name' has no effect: Kerberos is not supported",
            ]
        );
    }

    #[test]
    fn security_properties_need_a_protocol_that_uses_them() {
        assert_eq!(
            warnings_for(&[("ssl.truststore.location", "/a")]),
            ["option 'properties.ssl.truststore.location' has no effect: 'properties.security.protocol' is PLAINTEXT"]
        );
        assert_eq!(
            warnings_for(&[
                ("security.protocol", "ssl"),
                ("ssl.truststore.location", "/a"),
                ("sasl.mechanism", "PLAIN")
            ]),
            ["option 'properties.sasl.mechanism' has no effect: 'properties.security.protocol' is SSL"]
        );
    }

    #[test]
    fn properties_that_work_as_written_are_not_reported() {
        let properties = [
            ("commit.offsets.on.checkpoint", "false"),
            ("enable.auto.commit", "FALSE"),
            ("linger.ms", "100"),
            (
                "partitioner.class",
                "org.apache.flink.kafka.shaded.org.apache.kafka.clients.producer.RoundRobinPartitioner",
            ),
            ("sasl.jaas.config", "PlainLoginModule required username=\"a\" password=\"b\";"),
            ("security.protocol", "SASL_SSL"),
            ("ssl.keystore.location", "/a"),
        ];
        assert_eq!(warnings_for(&properties), [""; 0]);
    }
}
