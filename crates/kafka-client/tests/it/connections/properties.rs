//! The property values that are accepted and rejected.

use weir_connector_kinds::kafka::client_properties::CLIENT;
use weir_kafka_client::Config;
use weir_types::{Code, Result};

fn config(properties: &[(&str, &str)]) -> Result<Config> {
    crate::connections::config("broker:1", properties)
}

#[test]
fn values_that_kafka_documents_are_accepted_in_any_letter_case() {
    for property in [
        ("acks", "ALL"),
        ("acks", "-1"),
        ("auto.offset.reset", "by_duration:PT1H"),
        ("buffer.memory", "4294967296"),
        ("compression.type", "ZSTD"),
        ("connections.max.idle.ms", "-1"),
        ("enable.idempotence", "False"),
        ("fetch.max.bytes", "0"),
        ("max.partition.fetch.bytes", "2147483647"),
        ("metadata.max.age.ms", "9223372036854775807"),
        ("security.protocol", "ssl"),
    ] {
        assert!(config(&[property]).is_ok(), "{property:?}");
    }
}

#[test]
fn unsupported_mechanisms_and_stores_are_rejected_by_name() {
    for (property, name) in [
        (("client.id", "no mechanism"), "Kerberos"),
        (("sasl.mechanism", "GSSAPI"), "Kerberos"),
        (("sasl.mechanism", "DIGEST-MD5"), "DIGEST-MD5"),
    ] {
        let error = config(&[("security.protocol", "SASL_SSL"), property]).unwrap_err();
        assert!(error.code == Code::Unsupported && error.message.contains(name), "{error}");
    }
    let error = config(&[("security.protocol", "SSL"), ("ssl.keystore.type", "PKCS11")]).unwrap_err();
    assert_eq!(error.message, "property 'ssl.keystore.type': PKCS11 stores are not supported");
}

#[test]
fn extensions_that_would_corrupt_the_login_are_rejected() {
    for extension in ["extension_auth=x", "extension_a1=x", "extension_a=\"\"", "extension_a=\"x\x01y\""] {
        let jaas = format!("OAuthBearerLoginModule required token=t {extension};");
        let login = [("security.protocol", "SASL_SSL"), ("sasl.mechanism", "OAUTHBEARER"), ("sasl.jaas.config", &jaas)];
        assert!(config(&login).unwrap_err().message.ends_with("is not a valid SASL extension"), "{extension}");
    }
}

/// The planner does not warn about these properties, so each must have an effect.
#[test]
fn the_client_reads_every_property_that_the_planner_lists() {
    let value = |name: &str| match name {
        "bootstrap.servers" => "broker:1",
        "compression.type" => "lz4",
        "isolation.level" => "read_committed",
        "sasl.jaas.config" => "OAuthBearerLoginModule required;",
        "sasl.mechanism" => "OAUTHBEARER",
        "sasl.oauthbearer.token.endpoint.url" => "https://issuer/token",
        "security.protocol" => "SASL_SSL",
        "ssl.endpoint.identification.algorithm" => "HTTPS",
        "ssl.keystore.type" | "ssl.truststore.type" => "pkcs12",
        "check.crcs"
        | "enable.idempotence"
        | "partitioner.ignore.keys"
        | "sasl.oauthbearer.header.urlencode"
        | "transaction.two.phase.commit.enable" => "true",
        _ => "1",
    };
    let properties: Vec<_> = CLIENT.iter().map(|name| (*name, value(name))).collect();
    assert_eq!(config(&properties).unwrap().unused, [""; 0]);
}
