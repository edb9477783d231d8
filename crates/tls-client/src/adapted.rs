//! Lets webpki validate chains that Java accepts and that webpki rejects for their form.
//!
//! Each certificate is encoded again with these changes:
//!
//! - It has version 3, and no unique identifiers.
//! - The server's own certificate has no CA flag.
//! - Names have one letter case and one string type, and each signature algorithm has one encoding.
//! - Certificate policies are omitted, because the client requires none. So is `anyExtendedKeyUsage`.
//!
//! Invariant: when webpki verifies the signature of an adapted certificate, the signature is verified over the original
//! from which that certificate was derived. webpki therefore sees only fields that the issuer has signed.

use std::cell::OnceCell;
use std::ptr;

use der::asn1::BitStringRef;
use der::oid::ObjectIdentifier;
use der::oid::db::rfc5280::{
    ANY_EXTENDED_KEY_USAGE, ID_CE_BASIC_CONSTRAINTS, ID_CE_CERTIFICATE_POLICIES, ID_CE_EXT_KEY_USAGE,
    ID_CE_INHIBIT_ANY_POLICY,
};
use der::oid::db::rfc5912::SHA_1_WITH_RSA_ENCRYPTION;
use der::{Encode, Tag, TagNumber};
use ring::signature::{RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY, UnparsedPublicKey};
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm, UnixTime, alg_id,
};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath, anchor_from_trusted_cert};
use weir_types::Result;
use x509_cert::ext::pkix::ExtendedKeyUsage;

use super::certificate::{Certificate, canonical_name, encode};
use super::rejection::{self, malformed};

pub(super) type Algorithm<'a> = &'a dyn SignatureVerificationAlgorithm;

/// The identifier of RSA with SHA-1 that old Windows tools write.
const OIW_SHA1_WITH_RSA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.14.3.2.29");
/// The encodings of [`SHA_1_WITH_RSA_ENCRYPTION`] and [`OIW_SHA1_WITH_RSA`], with a NULL parameter.
const SHA1_ALGORITHMS: [Algorithm<'static>; 2] = [
    &RsaWithSha1(b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x05\x05\x00"),
    &RsaWithSha1(b"\x06\x05\x2b\x0e\x03\x02\x1d\x05\x00"),
];

/// Verifies that a server's certificate is valid now and leads to an anchor. `check_path` receives the intermediate
/// certificates and the anchor of each path that webpki accepts, and can reject it.
///
/// # Errors
/// `FAILED_PRECONDITION` with the reason.
pub(super) fn verify(
    server: &Certificate,
    intermediates: &[Certificate],
    anchors: &[Certificate],
    algorithms: &[Algorithm<'_>],
    now: UnixTime,
    check_path: impl Fn(&[&Certificate], &Certificate) -> Result<()>,
) -> Result<()> {
    let algorithms = [algorithms, &SHA1_ALGORITHMS].concat();
    let adapt = |certificate| Adapted::new(certificate, Role::Issuer, &algorithms).ok();
    let mut presented = vec![Adapted::new(server, Role::Server, &algorithms).map_err(malformed)?];
    presented.extend(intermediates.iter().filter_map(adapt));
    let adapted_anchors: Vec<Adapted<'_>> = anchors.iter().filter_map(adapt).collect();
    let (roots, root_originals): (Vec<_>, Vec<_>) = adapted_anchors
        .iter()
        .filter_map(|anchor| Some((anchor_from_trusted_cert(&anchor.der).ok()?, anchor.original)))
        .unzip();

    let first_objection = OnceCell::new();
    let check_originals = |path: &VerifiedPath<'_>| {
        let original = |der| presented[1..].iter().find(|adapted| adapted.der == der).map(|adapted| adapted.original);
        let issuers: Option<Vec<_>> =
            path.intermediate_certificates().map(|issuer| original(issuer.der().into_owned())).collect();
        let root = roots.iter().position(|root| ptr::eq(root, path.anchor()));
        let (issuers, root) = issuers.zip(root).ok_or(webpki::Error::UnknownIssuer)?;
        check_path(&issuers, root_originals[root]).map_err(|objection| {
            first_objection.get_or_init(|| objection);
            webpki::Error::UnknownIssuer
        })
    };
    let verifiers: Vec<_> =
        algorithms.iter().map(|&declared| OverOriginal { declared, all: &algorithms, presented: &presented }).collect();
    let verifiers: Vec<Algorithm<'_>> = verifiers.iter().map(|verifier| verifier as Algorithm<'_>).collect();
    let issuers: Vec<_> = presented[1..].iter().map(|issuer| issuer.der.clone()).collect();
    let verified = EndEntityCert::try_from(&presented[0].der).and_then(|server| {
        let usage = KeyUsage::server_auth();
        server.verify_for_usage(&verifiers, &roots, &issuers, now, usage, None, Some(&check_originals)).map(drop)
    });
    verified.map_err(|error| match first_objection.get() {
        Some(objection) => objection.clone(),
        None => rejection::explain(&error, server, intermediates, anchors, &algorithms, now),
    })
}

/// Returns whether a certificate is signed with SHA-1.
pub(super) fn uses_sha1(certificate: &Certificate) -> bool {
    [SHA_1_WITH_RSA_ENCRYPTION, OIW_SHA1_WITH_RSA].contains(&certificate.fields().signature().oid)
}

#[derive(Clone, Copy, PartialEq)]
enum Role {
    Server,
    Issuer,
}

/// A certificate in the form that webpki accepts, with the signature of its original.
#[derive(Debug)]
struct Adapted<'a> {
    original: &'a Certificate,
    signed_bytes: Vec<u8>,
    der: CertificateDer<'static>,
}

impl<'a> Adapted<'a> {
    fn new(original: &'a Certificate, role: Role, algorithms: &[Algorithm<'_>]) -> der::Result<Self> {
        let fields = original.fields();
        let oid = fields.signature().oid.to_der()?;
        let known = algorithms.iter().map(|algorithm| algorithm.signature_alg_id()).find(|id| id.starts_with(&oid));
        let algorithm = encode(Tag::Sequence, &[known.map_or(oid, |id| id.to_vec())])?;
        let allows_any_usage =
            original.extension::<ExtendedKeyUsage>()?.is_some_and(|usage| usage.0.contains(&ANY_EXTENDED_KEY_USAGE));
        let kept = original.extensions().filter(|extension| match extension.extn_id {
            ID_CE_BASIC_CONSTRAINTS => role == Role::Issuer,
            ID_CE_EXT_KEY_USAGE => !allows_any_usage,
            ID_CE_CERTIFICATE_POLICIES | ID_CE_INHIBIT_ANY_POLICY => false,
            _ => true,
        });
        let extensions = encode(Tag::Sequence, &kept.map(Encode::to_der).collect::<der::Result<Vec<_>>>()?)?;
        let explicit = |number, value| encode(Tag::ContextSpecific { constructed: true, number }, &[value]);
        let parts = [
            // Versions count from 0.
            explicit(TagNumber(0), 2_u8.to_der()?)?,
            fields.serial_number().to_der()?,
            algorithm.clone(),
            canonical_name(fields.issuer())?,
            fields.validity().to_der()?,
            canonical_name(fields.subject())?,
            original.public_key.to_vec(),
            explicit(TagNumber(3), extensions)?,
        ];
        let signed_bytes = encode(Tag::Sequence, &parts)?;
        let signature = BitStringRef::from_bytes(original.signature().unwrap_or_default())?.to_der()?;
        let der = encode(Tag::Sequence, &[signed_bytes.clone(), algorithm, signature])?.into();
        Ok(Self { original, signed_bytes, der })
    }
}

/// Verifies the signature of an adapted certificate over its original.
#[derive(Debug)]
struct OverOriginal<'a> {
    declared: Algorithm<'a>,
    all: &'a [Algorithm<'a>],
    presented: &'a [Adapted<'a>],
}

impl SignatureVerificationAlgorithm for OverOriginal<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let is_meant =
            |adapted: &&Adapted<'_>| adapted.signed_bytes == message && adapted.original.signature() == Some(signature);
        let original = self.presented.iter().find(is_meant).ok_or(InvalidSignature)?.original;
        let oid = original.fields().signature().oid.to_der().map_err(|_| InvalidSignature)?;
        // The variants of RSA-PSS share one OID.
        let is_valid = self.all.iter().any(|algorithm| {
            algorithm.signature_alg_id().starts_with(&oid)
                && algorithm.public_key_alg_id() == self.public_key_alg_id()
                && algorithm.verify_signature(key, &original.signed_bytes, signature).is_ok()
        });
        if is_valid { Ok(()) } else { Err(InvalidSignature) }
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.declared.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.declared.signature_alg_id()
    }
}

/// RSA with SHA-1, which webpki does not offer, under one of its identifiers.
#[derive(Debug)]
struct RsaWithSha1(&'static [u8]);

impl SignatureVerificationAlgorithm for RsaWithSha1 {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let key = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY, key);
        key.verify(message, signature).map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::RSA_ENCRYPTION
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        AlgorithmIdentifier::from_slice(self.0)
    }
}
