//! X.509 certificates of any version. webpki parses version 3 only.

use der::asn1::AnyRef;
use der::oid::AssociatedOid;
use der::{Decode, Encode, Reader, SliceReader, Tag};
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use webpki::RawPublicKeyEntity;
use x509_cert::certificate::{CertificateInner, Raw, TbsCertificateInner};
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::BasicConstraints;
use x509_cert::name::Name;

/// A parsed certificate.
#[derive(Debug)]
pub(super) struct Certificate {
    pub(super) der: CertificateDer<'static>,
    pub(super) public_key: SubjectPublicKeyInfoDer<'static>,
    parsed: CertificateInner<Raw>,
    /// The signed part as it was encoded. Encoding the parsed form again could change it.
    pub(super) signed_bytes: Vec<u8>,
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
        canonical_name(self.fields().issuer())
            .is_ok_and(|issuer| Ok(issuer) == canonical_name(other.fields().subject()))
    }

    /// The signature, unless the certificate contradicts itself about the algorithm.
    pub(super) fn signature(&self) -> Option<&[u8]> {
        if self.parsed.signature_algorithm().oid != self.fields().signature().oid {
            return None;
        }
        self.parsed.signature().as_bytes()
    }

    /// The extensions, of which a version 1 certificate has none.
    pub(super) fn extensions(&self) -> impl Iterator<Item = &Extension> {
        self.fields().extensions().into_iter().flatten()
    }

    /// The basic constraints, if they mark the certificate as a CA.
    pub(super) fn ca_constraints(&self) -> Option<BasicConstraints> {
        self.extension::<BasicConstraints>().ok().flatten().filter(|constraints| constraints.ca)
    }

    /// Whether the path length constraint, if any, allows this many intermediate CAs below the certificate.
    pub(super) fn allows_intermediates(&self, count: usize) -> bool {
        let limit = self.ca_constraints().and_then(|constraints| constraints.path_len_constraint);
        limit.is_none_or(|limit| count <= usize::from(limit))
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

/// Encodes a name in lower case and with one string type, because keytool and OpenSSL differ in both.
pub(super) fn canonical_name(name: &Name) -> der::Result<Vec<u8>> {
    let mut attributes = Vec::new();
    for attribute in name.iter() {
        let value = encode(Tag::Utf8String, &[attribute.value.value().to_ascii_lowercase()])?;
        attributes.push(encode(Tag::Set, &[encode(Tag::Sequence, &[attribute.oid.to_der()?, value])?])?);
    }
    encode(Tag::Sequence, &attributes)
}

/// Encodes a DER value from the parts of its contents.
pub(super) fn encode(tag: Tag, parts: &[Vec<u8>]) -> der::Result<Vec<u8>> {
    AnyRef::new(tag, &parts.concat())?.to_der()
}
