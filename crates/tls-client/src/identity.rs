//! The client's own certificates: pairs each private key with its chain, and selects one when a server asks for it.

use std::sync::Arc;

use der::asn1::{Any, AnyRef, ContextSpecific, OctetString};
use der::{Decode, Encode, Reader, SliceReader, Tag, TagMode, TagNumber};
use pkcs12::safe_bag::PrivateKeyInfo;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{CertifiedKey, SigningKey};
use weir_types::{Error, Result};

use super::certificate::Certificate;
use super::store::KeyEntry;

/// The usable entries of a key store.
#[derive(Debug)]
pub(super) struct Identities(Vec<Identity>);

#[derive(Debug)]
struct Identity {
    key: Arc<CertifiedKey>,
    /// The encoded issuer names of the chain.
    issuers: Vec<Vec<u8>>,
}

impl Identities {
    /// Loads the entries of a key store, skipping unusable ones.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if no entry is usable.
    pub(super) fn new(entries: Vec<KeyEntry<PrivateKeyDer<'static>>>) -> Result<Self> {
        let identities: Vec<Identity> = entries.iter().filter_map(Identity::new).collect();
        if identities.is_empty() {
            return Err(Error::invalid("the key store has no supported private key with a matching certificate")
                .with_hint("Supported keys are RSA (not RSASSA-PSS) with 2048 to 4096 bits, ECDSA on P-256 or P-384, and Ed25519."));
        }
        Ok(Self(identities))
    }
}

impl ResolvesClientCert for Identities {
    fn resolve(&self, accepted_issuers: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let usable = || self.0.iter().filter(|identity| identity.key.key.choose_scheme(schemes).is_some());
        let is_accepted =
            |identity: &&Identity| identity.issuers.iter().any(|name| accepted_issuers.contains(&&name[..]));
        // The server's list of issuers is only a hint, and may be empty.
        usable().find(is_accepted).or_else(|| usable().next()).map(|identity| Arc::clone(&identity.key))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl Identity {
    fn new(entry: &KeyEntry<PrivateKeyDer<'static>>) -> Option<Self> {
        let mut candidates = Certificate::parse_all(&entry.certificates);
        let mut indexed = candidates.iter().enumerate();
        let (index, key) =
            indexed.find_map(|(index, certificate)| Some((index, signing_key(&entry.key, certificate)?)))?;
        // PKCS#12 stores certificates in any order, but TLS requires each to be followed by its issuer.
        let mut chain = vec![candidates.remove(index)];
        while let Some(last) = chain.last().filter(|last| !last.names_as_issuer(last))
            && let Some(issuer) = candidates.iter().position(|candidate| last.names_as_issuer(candidate))
        {
            chain.push(candidates.remove(issuer));
        }
        let issuers = chain.iter().filter_map(|certificate| certificate.fields().issuer().to_der().ok()).collect();
        let chain = chain.into_iter().map(|certificate| certificate.der).collect();
        Some(Self { key: Arc::new(CertifiedKey::new(chain, key)), issuers })
    }
}

/// Loads a private key if it belongs to the certificate.
fn signing_key(key: &PrivateKeyDer<'_>, certificate: &Certificate) -> Option<Arc<dyn SigningKey>> {
    let key =
        any_supported_type(key).ok().or_else(|| any_supported_type(&with_public_key(key, certificate).ok()?).ok())?;
    let is_match = key.public_key()?.as_ref() == certificate.public_key.as_ref();
    is_match.then_some(key)
}

/// Adds the certificate's public key to an EC private key (RFC 5915). Java omits this optional field; ring requires it, and checks that it
/// belongs to the private key.
fn with_public_key(key: &PrivateKeyDer<'_>, certificate: &Certificate) -> der::Result<PrivateKeyDer<'static>> {
    let ec_key = match key {
        PrivateKeyDer::Pkcs8(_) => PrivateKeyInfo::from_der(key.secret_der())?.private_key.as_bytes().to_vec(),
        _ => key.secret_der().to_vec(),
    };
    let mut fields = SliceReader::new(AnyRef::from_der(&ec_key)?.value())?;
    let version: u8 = fields.decode()?;
    let scalar: OctetString = fields.decode()?;
    let public_key = ContextSpecific {
        tag_number: TagNumber(1),
        tag_mode: TagMode::Explicit,
        value: certificate.fields().subject_public_key_info().subject_public_key.clone(),
    };
    let fields = [version.to_der()?, scalar.to_der()?, public_key.to_der()?].concat();
    Ok(PrivateKeyDer::Sec1(Any::new(Tag::Sequence, fields)?.to_der()?.into()))
}
