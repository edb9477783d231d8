//! Verifies the server's certificate and its handshake signature.
//!
//! webpki builds and validates every chain. It implements the rules for public web sites, which many certificates of
//! private CAs do not meet, so a chain that it rejects is given to it again in an [`adapted`] form. webpki treats every
//! anchor as a CA and ignores key usages, so both are checked on the path that it has found.
//!
//! A server certificate that is itself in the trust store needs no chain.

use std::sync::Arc;

use der::oid::db::rfc5280::{ID_CE_NAME_CONSTRAINTS, ID_CE_POLICY_CONSTRAINTS};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, OtherError, RootCertStore, SignatureScheme};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};
use weir_types::Result;
use x509_cert::certificate::Version;
use x509_cert::ext::pkix;

use super::certificate::{self, Certificate};
use super::rejection::{self, malformed, rejected};
use super::{TlsOptions, adapted, hostname, store};

/// The server certificate verifier. It rejects a certificate with [`CertificateError::Other`], which holds a
/// [`weir_types::Error`] that explains the reason.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    roots: RootCertStore,
    private_roots: Vec<CertificateDer<'static>>,
    system_roots: Vec<CertificateDer<'static>>,
    accepts_any_host: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerVerifier {
    pub(super) fn new(options: &TlsOptions, algorithms: WebPkiSupportedAlgorithms) -> Result<Self> {
        let private_roots =
            options.trust_store.as_ref().map(store::trusted_certificates).transpose()?.unwrap_or_default();
        let system_roots = if options.trust_store.is_none() || options.adds_system_roots {
            rustls_native_certs::load_native_certs().certs
        } else {
            Vec::new()
        };
        let mut roots = RootCertStore::empty();
        // A trust store may also hold the certificates of single servers, whose keys must not vouch for others.
        let is_ca =
            |der: &&CertificateDer<'static>| Certificate::parse(der).is_ok_and(|root| check_root_ca(&root).is_ok());
        roots.add_parsable_certificates(private_roots.iter().chain(&system_roots).filter(is_ca).cloned());
        Ok(Self { roots, private_roots, system_roots, accepts_any_host: options.accepts_any_host, algorithms })
    }

    fn verify_with_webpki(
        &self,
        server: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), webpki::Error> {
        let server = EndEntityCert::try_from(server)?;
        let usage = KeyUsage::server_auth();
        let roots = &self.roots.roots;
        server.verify_for_usage(
            self.algorithms.all,
            roots,
            intermediates,
            now,
            usage,
            None,
            Some(&check_key_usages),
        )?;
        if self.accepts_any_host { Ok(()) } else { server.verify_is_valid_for_subject_name(host) }
    }

    fn verify_like_java(
        &self,
        server: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<()> {
        let server = Certificate::parse(server).map_err(malformed)?;
        if !self.accepts_any_host {
            hostname::verify(&server, host)?;
        }
        if self.private_roots.contains(&server.der) || self.system_roots.contains(&server.der) {
            return rejection::check_validity(&server, now);
        }
        // Anchors are parsed on demand, so that clients which never get here do not keep them in memory.
        let mut anchors = Certificate::parse_all(&self.private_roots);
        anchors.extend(Certificate::parse_all(&self.system_roots));
        let intermediates = Certificate::parse_all(intermediates);
        let check_path = |issuers: &[&Certificate], anchor: &Certificate| self.check_path(&server, issuers, anchor);
        adapted::verify(&server, &intermediates, &anchors, self.algorithms.all, now, check_path)
    }

    /// Applies the restrictions that webpki lacks to a path that it has validated in the adapted form.
    fn check_path(&self, server: &Certificate, intermediates: &[&Certificate], anchor: &Certificate) -> Result<()> {
        check_signs_handshakes(server)?;
        intermediates.iter().try_for_each(|issuer| check_signs_certificates(issuer))?;
        check_root_ca(anchor)?;
        if !anchor.allows_intermediates(intermediates.len()) {
            return Err(rejected(anchor, rejection::PATH_TOO_LONG));
        }
        let issued = || [server].into_iter().chain(intermediates.iter().copied());
        // As in Java, only a CA in the user's trust store may sign with SHA-1.
        if issued().any(adapted::uses_sha1) && !self.private_roots.contains(&anchor.der) {
            return Err(rejected(anchor, "is a public CA, whose chains must not use SHA-1"));
        }
        issued().chain([anchor]).try_for_each(check_no_constraints)
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        server: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.verify_with_webpki(server, intermediates, host, now)
            .or_else(|_| self.verify_like_java(server, intermediates, host, now))
            .map(|()| ServerCertVerified::assertion())
            .map_err(|error| CertificateError::Other(OtherError(Arc::new(error))).into())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        server: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let key = public_key(server)?;
        // In TLS 1.2 a scheme does not determine the curve, so it can stand for several algorithms.
        let schemes = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = schemes.flat_map(|(_, algorithms)| *algorithms);
        if algorithms.any(|algorithm| certificate::verify(&key, *algorithm, message, signed.signature())) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        server: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature_with_raw_key(message, &public_key(server)?, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Rejects a path that a key usage forbids. The error is not shown: the second validation reports the reason.
fn check_key_usages(path: &VerifiedPath<'_>) -> Result<(), webpki::Error> {
    let passes = |der: CertificateDer<'_>, check: fn(&Certificate) -> Result<()>| {
        Certificate::parse(&der).is_ok_and(|certificate| check(&certificate).is_ok())
    };
    let is_allowed = passes(path.end_entity().der(), check_signs_handshakes)
        && path.intermediate_certificates().all(|issuer| passes(issuer.der(), check_signs_certificates));
    if is_allowed { Ok(()) } else { Err(webpki::Error::UnknownIssuer) }
}

/// Rejects constraints, because webpki applies them neither to common names nor to Java's wildcards, and ignores policies.
fn check_no_constraints(certificate: &Certificate) -> Result<()> {
    let constraints = [ID_CE_NAME_CONSTRAINTS, ID_CE_POLICY_CONSTRAINTS];
    if certificate.extensions().any(|extension| constraints.contains(&extension.extn_id)) {
        return Err(rejection::constrained(certificate));
    }
    Ok(())
}

/// Checks that a trusted certificate may issue certificates.
fn check_root_ca(anchor: &Certificate) -> Result<()> {
    // A version 1 certificate has no extensions that could mark it as a CA.
    if anchor.fields().version() != Version::V1 && anchor.ca_constraints().is_none() {
        return Err(rejected(anchor, rejection::NOT_A_CA));
    }
    check_signs_certificates(anchor)
}

/// Checks the key usage of a server's certificate. Every supported cipher suite signs the handshake.
fn check_signs_handshakes(server: &Certificate) -> Result<()> {
    if server.extension::<pkix::KeyUsage>().map_err(malformed)?.is_some_and(|usage| !usage.digital_signature()) {
        return Err(rejected(server, "has a key usage that does not allow signatures"));
    }
    Ok(())
}

/// Checks the key usage of a CA's certificate.
fn check_signs_certificates(issuer: &Certificate) -> Result<()> {
    if issuer.extension::<pkix::KeyUsage>().map_err(malformed)?.is_some_and(|usage| !usage.key_cert_sign()) {
        return Err(rejected(issuer, "has a key usage that does not allow issuing certificates"));
    }
    Ok(())
}

/// Extracts a certificate's public key, trying webpki's parser first and then the lenient one.
fn public_key(certificate: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, CertificateError> {
    match ParsedCertificate::try_from(certificate) {
        Ok(parsed) => Ok(parsed.subject_public_key_info()),
        Err(_) => {
            Certificate::parse(certificate).map(|parsed| parsed.public_key).map_err(|_| CertificateError::BadEncoding)
        }
    }
}
