//! Validates certificate chains that Java accepts and webpki rejects: version 1 certificates, CA certificates that a server uses as its own,
//! server certificates that are themselves in the trust store, and SHA-1 signatures of private CAs.
//!
//! Invariant: a chain is accepted only if every signature, validity period and CA flag in it has been checked. A chain with a restriction
//! that is not evaluated here, such as name constraints or an unknown critical extension, is rejected.

use std::cell::Cell;

use der::oid::ObjectIdentifier;
use der::oid::db::DB;
use der::oid::db::rfc5280::{
    ANY_EXTENDED_KEY_USAGE, ID_CE_BASIC_CONSTRAINTS, ID_CE_CERTIFICATE_POLICIES, ID_CE_EXT_KEY_USAGE,
    ID_CE_INHIBIT_ANY_POLICY, ID_CE_KEY_USAGE, ID_CE_NAME_CONSTRAINTS, ID_CE_POLICY_CONSTRAINTS,
    ID_CE_SUBJECT_ALT_NAME, ID_KP_SERVER_AUTH,
};
use rustls::pki_types::{SignatureVerificationAlgorithm, UnixTime};
use weir_types::{Code, Error, Result};
use x509_cert::certificate::Version;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage};

use super::certificate::Certificate;

/// Bounds the work and the recursion that a server can cause with the certificates that it sends.
const SIGNATURE_CHECKS_MAX: usize = 32;

/// Extensions that may be critical. Any certificate policy is acceptable to a client that requires none.
const UNDERSTOOD: [ObjectIdentifier; 6] = [
    ID_CE_BASIC_CONSTRAINTS,
    ID_CE_CERTIFICATE_POLICIES,
    ID_CE_EXT_KEY_USAGE,
    ID_CE_INHIBIT_ANY_POLICY,
    ID_CE_KEY_USAGE,
    ID_CE_SUBJECT_ALT_NAME,
];

/// A certificate that the client trusts.
#[derive(Debug)]
pub(super) struct Anchor {
    pub(super) certificate: Certificate,
    /// Whether it comes from the user's trust store. As in Java, only such a CA may sign with SHA-1.
    pub(super) is_private: bool,
}

/// Verifies that a server's certificate is valid now and leads to an anchor.
///
/// # Errors
/// `FAILED_PRECONDITION` with the first reason why a candidate chain was rejected.
pub(super) fn verify(
    server: &Certificate,
    intermediates: &[Certificate],
    anchors: &[Anchor],
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    now: UnixTime,
) -> Result<()> {
    check_validity(server, now)?;
    if anchors.iter().any(|anchor| anchor.certificate.der == server.der) {
        return Ok(());
    }
    check_extensions(server)?;
    check_signs_handshakes(server)?;
    let search = PathSearch { intermediates, anchors, algorithms, now, signature_checks: Cell::new(0) };
    search.find_issuer(server, Path { intermediates: 0, has_sha1: false })
}

struct PathSearch<'a> {
    intermediates: &'a [Certificate],
    anchors: &'a [Anchor],
    algorithms: &'a [&'a dyn SignatureVerificationAlgorithm],
    now: UnixTime,
    signature_checks: Cell<usize>,
}

/// The part of a chain that has been verified, starting at the server's certificate.
#[derive(Clone, Copy)]
struct Path {
    intermediates: usize,
    has_sha1: bool,
}

impl PathSearch<'_> {
    /// Searches depth first for a chain from a certificate to an anchor.
    fn find_issuer(&self, certificate: &Certificate, path: Path) -> Result<()> {
        let anchors = self.anchors.iter().filter(|anchor| certificate.names_as_issuer(&anchor.certificate));
        // Servers often send their root too. It counts only if it is an anchor.
        let intermediates = self
            .intermediates
            .iter()
            .filter(|issuer| certificate.names_as_issuer(issuer) && !issuer.names_as_issuer(issuer));
        let attempts = anchors
            .map(|anchor| self.end_at(anchor, certificate, path))
            .chain(intermediates.map(|issuer| self.continue_at(issuer, certificate, path)));
        let mut first_error = None;
        for attempt in attempts {
            match attempt {
                Ok(()) => return Ok(()),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.unwrap_or_else(|| {
            rejected(certificate, &format!("is issued by '{}', which is not trusted", certificate.fields().issuer()))
                .with_hint("Add the issuer's certificate to the trust store (ssl.truststore.*).")
        }))
    }

    fn end_at(&self, anchor: &Anchor, certificate: &Certificate, path: Path) -> Result<()> {
        let issuer = &anchor.certificate;
        let path = self.check_signature(certificate, issuer, path)?;
        if path.has_sha1 && !anchor.is_private {
            return Err(rejected(issuer, "is a public CA, whose chains must not use SHA-1"));
        }
        check_no_constraints(issuer)?;
        check_root_ca(issuer, path)
    }

    fn continue_at(&self, issuer: &Certificate, certificate: &Certificate, path: Path) -> Result<()> {
        let path = self.check_signature(certificate, issuer, path)?;
        check_validity(issuer, self.now)?;
        check_extensions(issuer)?;
        check_ca(issuer, path)?;
        self.find_issuer(issuer, Path { intermediates: path.intermediates + 1, ..path })
    }

    fn check_signature(&self, certificate: &Certificate, issuer: &Certificate, path: Path) -> Result<Path> {
        self.signature_checks.set(self.signature_checks.get() + 1);
        if self.signature_checks.get() > SIGNATURE_CHECKS_MAX {
            return Err(rejected(certificate, "has too many possible issuers"));
        }
        if certificate.is_signed_by(issuer, self.algorithms) {
            Ok(path)
        } else if certificate.is_signed_with_sha1_by(issuer) {
            Ok(Path { has_sha1: true, ..path })
        } else if !certificate.has_supported_signature(self.algorithms) {
            let algorithm = &certificate.fields().signature().oid;
            let name = DB.by_oid(algorithm).map_or_else(|| algorithm.to_string(), str::to_owned);
            Err(rejected(certificate, &format!("is signed with {name} in a form that is not supported")).with_hint(
                "Reissue it. The supported algorithms are RSA with SHA-1 or SHA-2, RSA-PSS with a salt as long \
                 as the digest, ECDSA with SHA-256 or SHA-384, and Ed25519.",
            ))
        } else {
            Err(rejected(certificate, &format!("has no valid signature of '{}'", issuer.fields().subject())).with_hint(
                "The trust store may hold another CA of the same name. Supported keys are RSA with at least 2048 bits, \
                 ECDSA on P-256 or P-384, and Ed25519.",
            ))
        }
    }
}

fn check_validity(certificate: &Certificate, now: UnixTime) -> Result<()> {
    let validity = certificate.fields().validity();
    if now.as_secs() < validity.not_before.to_unix_duration().as_secs() {
        return Err(rejected(certificate, &format!("is not valid before {}", validity.not_before)));
    }
    if now.as_secs() > validity.not_after.to_unix_duration().as_secs() {
        return Err(rejected(certificate, &format!("expired at {}", validity.not_after)));
    }
    Ok(())
}

/// Checks the extensions that apply to both the server's certificate and intermediate certificates.
fn check_extensions(certificate: &Certificate) -> Result<()> {
    check_no_constraints(certificate)?;
    let mut extensions = certificate.fields().extensions().into_iter().flatten();
    if let Some(unknown) = extensions.find(|extension| extension.critical && !UNDERSTOOD.contains(&extension.extn_id)) {
        return Err(rejected(certificate, &format!("has the unknown critical extension {}", unknown.extn_id)));
    }
    let allows_servers =
        |usage: ExtendedKeyUsage| usage.0.contains(&ID_KP_SERVER_AUTH) || usage.0.contains(&ANY_EXTENDED_KEY_USAGE);
    if !certificate.extension().map_err(malformed)?.is_none_or(allows_servers) {
        return Err(rejected(certificate, "has an extended key usage without serverAuth"));
    }
    Ok(())
}

fn check_no_constraints(certificate: &Certificate) -> Result<()> {
    let mut extensions = certificate.fields().extensions().into_iter().flatten();
    if extensions.any(|extension| [ID_CE_NAME_CONSTRAINTS, ID_CE_POLICY_CONSTRAINTS].contains(&extension.extn_id)) {
        return Err(rejected(certificate, "has name or policy constraints that the chain is not known to satisfy")
            .with_hint(
                "Below such a CA, the server needs a version 3 certificate with permitted subject alternative names.",
            ));
    }
    Ok(())
}

/// Returns whether a trusted certificate may issue certificates.
pub(super) fn is_root_ca(anchor: &Certificate) -> bool {
    check_root_ca(anchor, Path { intermediates: 0, has_sha1: false }).is_ok()
}

fn check_root_ca(anchor: &Certificate, path: Path) -> Result<()> {
    // A version 1 certificate has no extensions that could mark it as a CA.
    if anchor.fields().version() == Version::V1 { Ok(()) } else { check_ca(anchor, path) }
}

/// Checks that a certificate may issue the certificates of a path.
fn check_ca(issuer: &Certificate, path: Path) -> Result<()> {
    let constraints = issuer.extension::<BasicConstraints>().map_err(malformed)?;
    let Some(constraints) = constraints.filter(|constraints| constraints.ca) else {
        return Err(rejected(issuer, "has issued a certificate but is not a CA"));
    };
    if constraints.path_len_constraint.is_some_and(|limit| path.intermediates > usize::from(limit)) {
        return Err(rejected(issuer, "does not allow this many intermediate CAs"));
    }
    check_signs_certificates(issuer)
}

/// Checks the key usage of a server's certificate. Every supported cipher suite signs the handshake.
pub(super) fn check_signs_handshakes(server: &Certificate) -> Result<()> {
    if server.extension::<KeyUsage>().map_err(malformed)?.is_some_and(|usage| !usage.digital_signature()) {
        return Err(rejected(server, "has a key usage that does not allow signatures"));
    }
    Ok(())
}

/// Checks the key usage of a CA's certificate.
pub(super) fn check_signs_certificates(issuer: &Certificate) -> Result<()> {
    if issuer.extension::<KeyUsage>().map_err(malformed)?.is_some_and(|usage| !usage.key_cert_sign()) {
        return Err(rejected(issuer, "has a key usage that does not allow issuing certificates"));
    }
    Ok(())
}

/// The error for a certificate that fails a check.
pub(super) fn rejected(certificate: &Certificate, reason: &str) -> Error {
    Error::new(Code::FailedPrecondition, format!("the certificate '{}' {reason}", certificate.fields().subject()))
}

/// The error for a certificate or extension that cannot be parsed.
pub(super) fn malformed(error: der::Error) -> Error {
    Error::new(Code::FailedPrecondition, "a certificate of the server is malformed").with_detail(error.to_string())
}
