//! X.509 certificates of any version. webpki parses version 3 only.

use der::asn1::AnyRef;
use der::oid::AssociatedOid;
use der::oid::db::rfc5912::SHA_1_WITH_RSA_ENCRYPTION;
use der::{Decode, Encode, Reader, SliceReader};
use ring::signature::{RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY, UnparsedPublicKey};
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use webpki::RawPublicKeyEntity;
use x509_cert::certificate::{CertificateInner, Raw, TbsCertificateInner};
use x509_cert::name::Name;

/// A parsed certificate.
#[derive(Debug)]
pub(super) struct Certificate {
    pub(super) der: CertificateDer<'static>,
    pub(super) public_key: SubjectPublicKeyInfoDer<'static>,
    parsed: CertificateInner<Raw>,
    /// The signed part as it was encoded. Encoding the parsed form again could change it.
    signed_bytes: Vec<u8>,
}

impl Certificate {
    pub(super) fn parse(der: &CertificateDer<'_>) -> der::Result<Self> {
        let parsed = CertificateInner::<Raw>::from_der(der)?;
        let signed_bytes = SliceReader::new(AnyRef::from_der(der)?.value())?.tlv_bytes()?.to_vec();
        let public_key = parsed.tbs_certificate().subject_public_key_info().to_der()?.into();
        Ok(Self { der: der.clone().into_owned(), public_key, parsed, signed_bytes })
    }

    /// Parses certificates and skips those that are malformed.
    pub(super) fn parse_all(ders: &[CertificateDer<'_>]) -> Vec<Self> {
        ders.iter().filter_map(|der| Self::parse(der).ok()).collect()
    }

    /// The fields that the issuer has signed.
    pub(super) fn fields(&self) -> &TbsCertificateInner<Raw> {
        self.parsed.tbs_certificate()
    }

    /// Returns the extension of a type. A malformed or repeated extension is an error.
    pub(super) fn extension<T>(&self) -> der::Result<Option<T>>
    where
        T: for<'a> Decode<'a, Error = der::Error> + AssociatedOid,
    {
        Ok(self.fields().get_extension::<T>()?.map(|(_, extension)| extension))
    }

    /// Whether this certificate names the other one's subject as its issuer. This does not verify the signature.
    pub(super) fn names_as_issuer(&self, other: &Self) -> bool {
        is_same_name(self.fields().issuer(), other.fields().subject())
    }

    /// Whether the issuer's key has signed this certificate with one of the algorithms.
    pub(super) fn is_signed_by(&self, issuer: &Self, algorithms: &[&dyn SignatureVerificationAlgorithm]) -> bool {
        let Some(signature) = self.signature() else { return false };
        let declared = self.fields().signature().oid.to_der().unwrap_or_default();
        let mut matching = algorithms.iter().filter(|algorithm| algorithm.signature_alg_id().starts_with(&declared));
        matching.any(|algorithm| verify(&issuer.public_key, *algorithm, &self.signed_bytes, signature))
    }

    /// Whether the issuer's key has signed this certificate with RSA and SHA-1, which webpki does not offer.
    pub(super) fn is_signed_with_sha1_by(&self, issuer: &Self) -> bool {
        let key = issuer.fields().subject_public_key_info().subject_public_key.raw_bytes();
        let key = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY, key);
        self.signature().is_some_and(|signature| key.verify(&self.signed_bytes, signature).is_ok())
    }

    /// Whether the signature's algorithm and its parameters are among the algorithms, or are RSA with SHA-1.
    pub(super) fn has_supported_signature(&self, algorithms: &[&dyn SignatureVerificationAlgorithm]) -> bool {
        let declared = self.fields().signature();
        let encoded = declared.to_der().unwrap_or_default();
        declared.oid == SHA_1_WITH_RSA_ENCRYPTION
            || algorithms.iter().any(|algorithm| encoded.ends_with(&algorithm.signature_alg_id()))
    }

    /// Returns the signature, unless the certificate contradicts itself about the algorithm.
    fn signature(&self) -> Option<&[u8]> {
        if self.parsed.signature_algorithm().oid != self.fields().signature().oid {
            return None;
        }
        self.parsed.signature().as_bytes()
    }
}

/// Whether a signature of a message is valid for a public key.
pub(super) fn verify(
    key: &SubjectPublicKeyInfoDer<'_>,
    algorithm: &dyn SignatureVerificationAlgorithm,
    message: &[u8],
    signature: &[u8],
) -> bool {
    RawPublicKeyEntity::try_from(key).and_then(|key| key.verify_signature(algorithm, message, signature)).is_ok()
}

/// Compares names without regard to letter case and string type, in which keytool and OpenSSL differ.
fn is_same_name(left: &Name, right: &Name) -> bool {
    left.iter().count() == right.iter().count()
        && left
            .iter()
            .zip(right.iter())
            .all(|(a, b)| a.oid == b.oid && a.value.value().eq_ignore_ascii_case(b.value.value()))
}
