//! The message of an IAM login to Amazon MSK, which holds the parameters of a request that is presigned with AWS
//! Signature Version 4.

use std::collections::BTreeMap;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::{digest, hmac};
use serde_json::Value;
use weir_types::{Code, Error, Result};

use crate::config::{AwsKeys, IamLogin};

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const SERVICE: &str = "kafka-cluster";
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Returns the message that logs in to the broker at `host`.
pub(super) async fn message(login: &IamLogin, host: &str) -> Result<String> {
    let region = login.region.as_deref().or_else(|| region_of(host)).ok_or_else(|| {
        Error::invalid(format!("the host name {host} does not contain an AWS region"))
            .with_hint("Add awsRegion=\"…\" to 'sasl.jaas.config'.")
    })?;
    let source = login.keys.clone().ok_or_else(|| {
        Error::new(Code::FailedPrecondition, "the IAM login has no keys").with_hint(
            "Give awsAccessKeyId and awsSecretAccessKey in 'sasl.jaas.config'. An admin can instead list the namespace in \
             access.cloud_identities and access.hosts.",
        )
    })?;
    let keys = tokio::task::spawn_blocking(move || source()).await;
    let keys = keys.map_err(|error| Error::internal("could not obtain AWS keys").with_detail(error.to_string()))??;
    let time = chrono::Utc::now().format("%Y%m%dT%H%M%SZ").to_string();
    let request =
        PresignedRequest { host, path: "/", region, service: SERVICE, time: &time, payload_hash: &sha256_hex("") };
    let parameters = request.sign(&keys, [("Action", "kafka-cluster:Connect"), ("X-Amz-Expires", "900")]);
    let fixed = [("version", "2020_10_22"), ("host", host), ("user-agent", "weir")];
    let members = parameters.iter().map(|(name, value)| (*name, value.as_str())).chain(fixed);
    Ok(members.map(|(name, value)| (name.to_ascii_lowercase(), value)).collect::<Value>().to_string())
}

/// Extracts the region from a name such as `b-1.cluster.c2.kafka.eu-west-1.amazonaws.com`.
fn region_of(host: &str) -> Option<&str> {
    let name = [".amazonaws.com", ".amazonaws.com.cn"].into_iter().find_map(|suffix| host.strip_suffix(suffix))?;
    Some(name.rsplit_once('.')?.1)
}

/// A `GET` request whose only signed header is the host.
struct PresignedRequest<'a> {
    host: &'a str,
    path: &'a str,
    region: &'a str,
    service: &'a str,
    /// The current time, as in `20130524T000000Z`.
    time: &'a str,
    payload_hash: &'a str,
}

impl PresignedRequest<'_> {
    /// Returns the given query parameters together with those of the signature.
    fn sign<const N: usize>(&self, keys: &AwsKeys, given: [(&'static str, &str); N]) -> BTreeMap<&'static str, String> {
        let Self { host, path, region, service, time, payload_hash } = self;
        let scope = [time.split('T').next().unwrap_or_default(), region, service, "aws4_request"];
        let credential = format!("{}/{}", keys.id, scope.join("/"));
        let common = [
            ("X-Amz-Algorithm", ALGORITHM),
            ("X-Amz-Credential", &credential),
            ("X-Amz-Date", time),
            ("X-Amz-SignedHeaders", "host"),
        ];
        let token = keys.token.as_deref().map(|token| ("X-Amz-Security-Token", token));
        let mut parameters: BTreeMap<_, _> =
            given.into_iter().chain(common).chain(token).map(|(name, value)| (name, value.to_owned())).collect();
        let query: Vec<_> =
            parameters.iter().map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, ENCODED))).collect();
        let canonical = format!("GET\n{path}\n{}\nhost:{host}\n\nhost\n{payload_hash}", query.join("&"));
        let signed = format!("{ALGORITHM}\n{time}\n{}\n{}", scope.join("/"), sha256_hex(&canonical));
        // Each part of the scope derives the next key, and the last key signs the request.
        let signature = scope
            .into_iter()
            .chain([signed.as_str()])
            .fold(format!("AWS4{}", keys.secret).into_bytes(), |key, text| {
                hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec()
            });
        parameters.insert("X-Amz-Signature", hex(&signature));
        parameters
    }
}

fn sha256_hex(text: &str) -> String {
    hex(digest::digest(&digest::SHA256, text.as_bytes()).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This is the example of a presigned URL in the Amazon S3 API reference.
    #[test]
    fn the_published_example_has_the_published_signature() {
        let keys = AwsKeys {
            id: "AKIAIOSFODNN7EXAMPLE".to_owned(),
            secret: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".to_owned(),
            token: None,
        };
        let request = PresignedRequest {
            host: "examplebucket.s3.amazonaws.com",
            path: "/test.txt",
            region: "us-east-1",
            service: "s3",
            time: "20130524T000000Z",
            payload_hash: "UNSIGNED-PAYLOAD",
        };
        let signature = &request.sign(&keys, [("X-Amz-Expires", "86400")])["X-Amz-Signature"];
        assert_eq!(signature, "aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404");
    }

    #[test]
    fn the_region_is_taken_from_the_brokers_name() {
        assert_eq!(region_of("b-1.shop.abc123.c2.kafka.eu-west-1.amazonaws.com"), Some("eu-west-1"));
        assert_eq!(region_of("boot-x.c1.kafka-serverless.cn-north-1.amazonaws.com.cn"), Some("cn-north-1"));
        assert_eq!(region_of("kafka.example"), None);
    }
}
