//! Matches a host against a certificate by the rules of RFC 2818, as Java does.

use std::net::IpAddr;

use der::oid::db::rfc4519::COMMON_NAME;
use rustls::pki_types::ServerName;
use weir_types::Result;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

use super::certificate::Certificate;
use super::rejection::{malformed, rejected};

/// Verifies that a certificate is valid for a host. The common name is used only for a DNS host, and only if the
/// certificate has no DNS alternative name.
///
/// # Errors
/// `FAILED_PRECONDITION` if the host does not match.
pub(super) fn verify(certificate: &Certificate, host: &ServerName<'_>) -> Result<()> {
    let alternatives = certificate.extension::<SubjectAltName>().map_err(malformed)?.unwrap_or_default();
    let mut names = Vec::new();
    let mut addresses = Vec::new();
    for alternative in &alternatives.0 {
        match alternative {
            GeneralName::DnsName(name) => names.push(name.as_str()),
            GeneralName::IpAddress(octets) => addresses.extend(address(octets.as_bytes())),
            _ => {}
        }
    }
    if names.is_empty() {
        names.extend(common_name(certificate));
    }
    let is_match = match host {
        ServerName::DnsName(host) => names.iter().any(|pattern| matches(pattern, host.as_ref())),
        ServerName::IpAddress(host) => addresses.contains(&IpAddr::from(*host)),
        _ => false,
    };
    if is_match {
        return Ok(());
    }
    let names = names.iter().map(|name| format!("DNS:{name}"));
    let valid_for: Vec<String> = names.chain(addresses.iter().map(|address| format!("IP:{address}"))).collect();
    Err(rejected(certificate, &format!("is not valid for host {}", host.to_str()))
        .with_detail(format!("It is valid for [{}].", valid_for.join(", ")))
        .with_hint("Connect by one of these names. To skip the check, a Kafka table sets ssl.endpoint.identification.algorithm to \
             the empty string, and a PostgreSQL table sets sslmode=verify-ca."))
}

fn address(octets: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(octets).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from)).ok()
}

/// Returns the most specific common name, which is encoded last.
fn common_name(certificate: &Certificate) -> Option<&str> {
    let attribute = certificate.fields().subject().iter().filter(|attribute| attribute.oid == COMMON_NAME).last()?;
    std::str::from_utf8(attribute.value.value()).ok()
}

/// Whether a host matches a name. Each label but the last may contain one wildcard, as in `kafka-*.svc` or `*.*.svc.cluster.local`.
fn matches(pattern: &str, host: &str) -> bool {
    let pattern = pattern.trim_end_matches('.').to_ascii_lowercase();
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let is_label_match = |(pattern, label): (&str, &str)| match pattern.split_once('*') {
        Some((prefix, suffix)) => label.strip_prefix(prefix).is_some_and(|rest| rest.ends_with(suffix)),
        None => pattern == label,
    };
    pattern.split('.').count() == host.split('.').count()
        && pattern.rsplit('.').next() == host.rsplit('.').next()
        && pattern.split('.').zip(host.split('.')).all(is_label_match)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_matches_within_one_label_other_than_the_last() {
        for (pattern, host) in
            [("Kafka", "kafka."), ("*.a.com", "b.A.com"), ("kafka-*.svc", "kafka-0.svc"), ("*.*.svc", "a.b.svc")]
        {
            assert!(matches(pattern, host), "{pattern} {host}");
        }
        let mismatches = [
            ("*", "kafka"),
            ("*.a.com", "a.com"),
            ("*.a.com", "c.b.a.com"),
            ("b.a.*", "b.a.com"),
            ("ab*ba.c", "aba.c"),
        ];
        for (pattern, host) in mismatches {
            assert!(!matches(pattern, host), "{pattern} {host}");
        }
    }
}
