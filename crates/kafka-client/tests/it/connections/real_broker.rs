//! TLS and delegation tokens against a real broker that has a version 1 certificate.

use std::fs;
use std::time::{Duration, Instant};

use weir_kafka_client::Client;
use weir_testkit::kafka::{self, Kafka, Listener, Options};
use weir_types::Result;

macro_rules! testdata {
    ($name:literal) => {
        concat!(env!("CARGO_MANIFEST_DIR"), "/../tls-client/testdata/", $name)
    };
}

const SETTINGS: &[(&str, &str)] = &[
    ("ssl.keystore.location", testdata!("broker-keys.pem")),
    ("ssl.truststore.location", testdata!("broker-trust.pem")),
    ("delegation.token.secret.key", "secret"),
];

async fn connect(kafka: &Kafka, listener: Listener, properties: &[(&str, &str)]) -> Result<()> {
    let properties = [&[("security.protocol", listener.protocol())], properties].concat();
    Client::new(crate::connections::config(&kafka.bootstrap(listener), &properties)?).topics().await.map(drop)
}

/// One test, because starting a broker takes seconds.
#[tokio::test]
async fn java_stores_and_delegation_tokens_are_accepted_by_a_broker() {
    let Some(kafka) = Kafka::start(Options { settings: SETTINGS, ..Options::default() }) else { return };
    mutual_tls(&kafka).await;
    delegation_token(&kafka).await;
}

async fn mutual_tls(kafka: &Kafka) {
    let trust = [
        ("ssl.truststore.location", testdata!("trust.jks")),
        ("ssl.truststore.password", "store-secret"),
        ("ssl.keystore.password", "store-secret"),
        ("ssl.endpoint.identification.algorithm", ""),
    ];
    let identities: [&[_]; 4] = [
        &[("ssl.keystore.location", testdata!("client.jks")), ("ssl.key.password", "key-secret")],
        &[("ssl.keystore.location", testdata!("client-openssl-legacy.p12")), ("ssl.keystore.type", "PKCS12")],
        &[("ssl.keystore.location", testdata!("client-ec.p12"))],
        &[
            ("ssl.keystore.key", include_str!("../../../../tls-client/testdata/key-sha1-3des.pem")),
            ("ssl.keystore.certificate.chain", include_str!("../../../../tls-client/testdata/client.pem")),
            ("ssl.key.password", "key-secret"),
        ],
    ];
    for version in ["TLSv1.2", "TLSv1.3"] {
        for (index, identity) in identities.into_iter().enumerate() {
            let properties = [&trust, identity, &[("ssl.enabled.protocols", version)]].concat();
            assert_eq!(connect(kafka, Listener::Ssl, &properties).await, Ok(()), "{version} {index}");
        }
    }
    let error = connect(kafka, Listener::Ssl, &trust[..2]).await.unwrap_err();
    assert_eq!(
        error.detail.as_deref(),
        Some("the certificate 'CN=localhost' is not valid for host 127.0.0.1: It is valid for [DNS:localhost].")
    );
}

async fn delegation_token(kafka: &Kafka) {
    // The password is escaped once for JAAS, and once more for the properties file.
    let password = kafka::PASSWORD.replace('\\', r"\\").replace('"', "\\\"").replace('\\', r"\\");
    let module = "org.apache.kafka.common.security.scram.ScramLoginModule required";
    let owner = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config={module} username=\"{}\" password=\"{password}\";\n",
        kafka::USER
    );
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, owner).unwrap();
    let created = kafka
        .tool("org.apache.kafka.tools.DelegationTokenCommand")
        .args([
            "--bootstrap-server",
            &kafka.bootstrap(Listener::SaslPlaintext),
            "--create",
            "--max-life-time-period",
            "-1",
        ])
        .arg("--command-config")
        .arg(file.path())
        .output()
        .unwrap();
    let table = String::from_utf8(created.stdout).unwrap();
    let row: Vec<&str> = table.lines().rfind(|line| line.contains("User:")).expect(&table).split_whitespace().collect();
    let log_in = async |options: &str| {
        let jaas = format!("{module} username=\"{}\" password=\"{}\" {options};", row[0], row[1]);
        connect(kafka, Listener::SaslPlaintext, &[("sasl.mechanism", "SCRAM-SHA-256"), ("sasl.jaas.config", &jaas)])
            .await
    };
    // The broker learns of the token asynchronously, and delays each rejection by 100 ms.
    let deadline = Instant::now() + Duration::from_secs(60);
    while let Err(error) = log_in("tokenauth=\"true\"").await {
        assert!(Instant::now() < deadline, "{error}");
    }
    assert!(log_in("").await.is_err());
}
