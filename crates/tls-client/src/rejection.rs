//! The errors for rejected certificates. The errors of webpki do not name a certificate, so [`explain`] looks for the one
//! that has the reported defect. That search selects only the message, and never accepts a chain.

use std::iter::successors;

use der::Encode;
use der::oid::ObjectIdentifier;
use der::oid::db::DB;
use der::oid::db::rfc5280::{
    ANY_EXTENDED_KEY_USAGE, ID_CE_BASIC_CONSTRAINTS, ID_CE_CERTIFICATE_POLICIES, ID_CE_EXT_KEY_USAGE,
    ID_CE_INHIBIT_ANY_POLICY, ID_CE_KEY_USAGE, ID_CE_NAME_CONSTRAINTS, ID_CE_SUBJECT_ALT_NAME, ID_KP_SERVER_AUTH,
};
use rustls::pki_types::UnixTime;
use weir_types::{Code, Error, Result};
use x509_cert::ext::pkix::ExtendedKeyUsage;

use super::adapted::Algorithm;
use super::certificate::{self, Certificate};

pub(super) const NOT_A_CA: &str = "has issued a certificate but is not a CA";
pub(super) const PATH_TOO_LONG: &str = "does not allow this many intermediate CAs";

/// The length of webpki's longest path: the server, six intermediate CAs and the anchor.
const CHAIN_LENGTH_MAX: usize = 8;

/// The extensions that may be critical.
const UNDERSTOOD: [ObjectIdentifier; 7] = [
    ID_CE_BASIC_CONSTRAINTS,
    ID_CE_CERTIFICATE_POLICIES,
    ID_CE_EXT_KEY_USAGE,
    ID_CE_INHIBIT_ANY_POLICY,
    ID_CE_KEY_USAGE,
    ID_CE_NAME_CONSTRAINTS,
    ID_CE_SUBJECT_ALT_NAME,
];

/// Converts an error of webpki to one that names the certificate at fault.
pub(super) fn explain(
    error: &webpki::Error,
    server: &Certificate,
    intermediates: &[Certificate],
    anchors: &[Certificate],
    algorithms: &[Algorithm<'_>],
    now: UnixTime,
) -> Error {
    use webpki::Error as Defect;
    let issuer_of = |certificate: &&Certificate| {
        if certificate.names_as_issuer(certificate) {
            return None;
        }
        anchors.iter().chain(intermediates).find(|issuer| certificate.names_as_issuer(issuer))
    };
    let chain: Vec<&Certificate> = successors(Some(server), issuer_of).take(CHAIN_LENGTH_MAX).collect();
    let mut certificates = chain.iter().copied();
    let mut issuers = chain.iter().copied().skip(1);
    let explained = match error {
        Defect::CertExpired { .. } | Defect::CertNotValidYet { .. } => {
            certificates.find_map(|certificate| check_validity(certificate, now).err())
        }
        Defect::EndEntityUsedAsCa => {
            issuers.find(|issuer| issuer.ca_constraints().is_none()).map(|issuer| rejected(issuer, NOT_A_CA))
        }
        Defect::PathLenConstraintViolated => issuers
            .enumerate()
            .find(|(below, issuer)| !issuer.allows_intermediates(*below))
            .map(|(_, issuer)| rejected(issuer, PATH_TOO_LONG)),
        Defect::NameConstraintViolation => issuers
            .find(|issuer| issuer.extensions().any(|extension| extension.extn_id == ID_CE_NAME_CONSTRAINTS))
            .map(constrained),
        Defect::RequiredEkuNotFoundContext(_) => certificates.find_map(wrong_usage),
        Defect::UnsupportedCriticalExtension => certificates.find_map(unknown_extension),
        Defect::InvalidSignatureForPublicKey
        | Defect::UnsupportedSignatureAlgorithmContext(_)
        | Defect::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => certificates.find_map(|certificate| {
            let issuer = anchors.iter().chain(intermediates).find(|issuer| certificate.names_as_issuer(issuer))?;
            bad_signature(certificate, issuer, algorithms)
        }),
        Defect::UnknownIssuer => chain.last().copied().map(untrusted),
        _ => None,
    };
    explained.unwrap_or_else(|| rejected(server, "has no valid chain").with_detail(error.to_string()))
}

/// Checks the validity period of a certificate.
pub(super) fn check_validity(certificate: &Certificate, now: UnixTime) -> Result<()> {
    let validity = certificate.fields().validity();
    if now.as_secs() < validity.not_before.to_unix_duration().as_secs() {
        return Err(rejected(certificate, &format!("is not valid before {}", validity.not_before)));
    }
    if now.as_secs() > validity.not_after.to_unix_duration().as_secs() {
        return Err(rejected(certificate, &format!("expired at {}", validity.not_after)));
    }
    Ok(())
}

fn wrong_usage(certificate: &Certificate) -> Option<Error> {
    let usage = certificate.extension::<ExtendedKeyUsage>().ok()??;
    let allows_servers = usage.0.contains(&ID_KP_SERVER_AUTH) || usage.0.contains(&ANY_EXTENDED_KEY_USAGE);
    (!allows_servers).then(|| rejected(certificate, "has an extended key usage without serverAuth"))
}

fn unknown_extension(certificate: &Certificate) -> Option<Error> {
    let unknown = certificate.extensions().find(|found| found.critical && !UNDERSTOOD.contains(&found.extn_id))?;
    Some(rejected(certificate, &format!("has the unknown critical extension {}", unknown.extn_id)))
}

fn bad_signature(certificate: &Certificate, issuer: &Certificate, algorithms: &[Algorithm<'_>]) -> Option<Error> {
    let signature = certificate.signature().unwrap_or_default();
    let verifies = |algorithm: &Algorithm<'_>| {
        certificate::verify(&issuer.public_key, *algorithm, &certificate.signed_bytes, signature)
    };
    if algorithms.iter().any(verifies) {
        return None;
    }
    let declared = certificate.fields().signature();
    let encoded = declared.to_der().ok()?;
    if algorithms.iter().any(|algorithm| encoded.ends_with(&algorithm.signature_alg_id())) {
        let reason = format!("has no valid signature of '{}'", issuer.fields().subject());
        return Some(rejected(certificate, &reason).with_hint(
            "The trust store may hold another CA of the same name. Supported keys are RSA with at least 2048 bits, \
             ECDSA on P-256 or P-384, and Ed25519.",
        ));
    }
    let name = DB.by_oid(&declared.oid).map_or_else(|| declared.oid.to_string(), str::to_owned);
    Some(rejected(certificate, &format!("is signed with {name} in a form that is not supported")).with_hint(
        "Reissue it. The supported algorithms are RSA with SHA-1 or SHA-2, RSA-PSS with a salt as long as the \
         digest, ECDSA with SHA-256 or SHA-384, and Ed25519.",
    ))
}

fn untrusted(certificate: &Certificate) -> Error {
    rejected(certificate, &format!("is issued by '{}', which is not trusted", certificate.fields().issuer()))
        .with_hint("Add the issuer's certificate to the trust store (ssl.truststore.*).")
}

/// The error for a CA whose constraints apply to a chain that is valid only by Java's rules.
pub(super) fn constrained(certificate: &Certificate) -> Error {
    rejected(certificate, "has name or policy constraints that the chain is not known to satisfy").with_hint(
        "Below such a CA, the server needs a version 3 certificate with permitted subject alternative names.",
    )
}

/// The error for a certificate that fails a check.
pub(super) fn rejected(certificate: &Certificate, reason: &str) -> Error {
    Error::new(Code::FailedPrecondition, format!("the certificate '{}' {reason}", certificate.fields().subject()))
}

/// The error for a certificate or extension that cannot be parsed.
pub(super) fn malformed(error: der::Error) -> Error {
    Error::new(Code::FailedPrecondition, "a certificate of the server is malformed").with_detail(error.to_string())
}
