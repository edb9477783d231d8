//! PKCS#12 files (RFC 7292): groups of "bags" with certificates and keys, which may be encrypted, under one MAC.

use der::Decode;
use der::asn1::{AnyRef, OctetString};
use der::oid::ObjectIdentifier;
use der::oid::db::rfc5911::{ID_DATA, ID_ENCRYPTED_DATA};
use der::oid::db::rfc5912::{ID_SHA_1, ID_SHA_256, ID_SHA_384, ID_SHA_512};
use pkcs12::cms::content_info::ContentInfo;
use pkcs12::cms::encrypted_data::EncryptedData;
use pkcs12::kdf::{Pkcs12KeyType, derive_key_utf8};
use pkcs12::safe_bag::SafeContents;
use pkcs12::{
    AuthenticatedSafe, CertBag, MacData, PKCS_12_CERT_BAG_OID, PKCS_12_KEY_BAG_OID, PKCS_12_PKCS8_KEY_BAG_OID, Pfx,
    SafeBag,
};
use ring::hmac;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use sha1::Sha1;
use sha2::{Sha256, Sha384, Sha512};

use super::encryption::{check_iterations, decrypt};
use super::{Contents, KeyEntry, StoreError, StoredKey};

/// The attribute that links a key to its certificate.
const LOCAL_KEY_ID: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.21");
/// The attribute by which Java marks a trusted certificate.
const JAVA_TRUSTED: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.113894.746875.1.1");

/// Parses a store. As in Java, its integrity is checked only if there is a password.
pub(super) fn parse(bytes: &[u8], password: Option<&str>) -> Result<Contents, StoreError> {
    let pfx = Pfx::from_der(bytes)?;
    let body = pfx.auth_safe.content.value();
    if let (Some(mac), Some(password)) = (&pfx.mac_data, password) {
        verify_mac(mac, body, password)?;
    }
    let mut bags = Vec::new();
    for group in AuthenticatedSafe::from_der(body)? {
        bags.extend(open_group(&group, password.unwrap_or_default())?);
    }
    contents(&bags)
}

fn verify_mac(mac: &MacData, body: &[u8], password: &str) -> Result<(), StoreError> {
    type DeriveKey = fn(&str, &[u8], Pkcs12KeyType, i32, usize) -> der::Result<Vec<u8>>;
    let (algorithm, derive_key): (_, DeriveKey) = match mac.mac.algorithm.oid {
        ID_SHA_1 => (hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, derive_key_utf8::<Sha1>),
        ID_SHA_256 => (hmac::HMAC_SHA256, derive_key_utf8::<Sha256>),
        ID_SHA_384 => (hmac::HMAC_SHA384, derive_key_utf8::<Sha384>),
        ID_SHA_512 => (hmac::HMAC_SHA512, derive_key_utf8::<Sha512>),
        other => return Err(StoreError::Unsupported(format!("the MAC algorithm {other}"))),
    };
    check_iterations(mac.iterations.into())?;
    let key_bytes = algorithm.digest_algorithm().output_len();
    let key = derive_key(password, mac.mac_salt.as_bytes(), Pkcs12KeyType::Mac, mac.iterations, key_bytes)?;
    hmac::verify(&hmac::Key::new(algorithm, &key), body, mac.mac.digest.as_bytes())
        .map_err(|_| StoreError::WrongStorePassword)
}

fn open_group(group: &ContentInfo, password: &str) -> Result<SafeContents, StoreError> {
    match group.content_type {
        ID_DATA => Ok(SafeContents::from_der(group.content.value())?),
        ID_ENCRYPTED_DATA => {
            let encrypted = group.content.decode_as::<EncryptedData>()?.enc_content_info;
            let Some(ciphertext) = encrypted.encrypted_content.as_ref().map(OctetString::as_bytes) else {
                return Ok(Vec::new());
            };
            let plaintext = decrypt(&encrypted.content_enc_alg, ciphertext, password)?;
            plaintext.and_then(|der| SafeContents::from_der(&der).ok()).ok_or(StoreError::WrongStorePassword)
        }
        other => Err(StoreError::Unsupported(format!("the content type {other}"))),
    }
}

fn contents(bags: &[SafeBag]) -> Result<Contents, StoreError> {
    let mut certificates: Vec<(&SafeBag, CertificateDer<'static>)> = Vec::new();
    let mut keys = Vec::new();
    for bag in bags {
        // The value is still inside its explicit tag.
        let value = AnyRef::from_der(&bag.bag_value)?.value();
        match bag.bag_id {
            PKCS_12_CERT_BAG_OID => {
                certificates.push((bag, CertBag::from_der(value)?.cert_value.as_bytes().to_vec().into()))
            }
            PKCS_12_KEY_BAG_OID => keys.push((bag, StoredKey::Plain(PrivateKeyDer::Pkcs8(value.to_vec().into())))),
            PKCS_12_PKCS8_KEY_BAG_OID => keys.push((bag, StoredKey::EncryptedPkcs8(value.to_vec()))),
            _ => {}
        }
    }
    // Java trusts marked certificates and those of keys, but not their issuers. OpenSSL marks none, so a store without keys is trusted whole.
    let is_trusted = |bag: &SafeBag| {
        keys.is_empty() || attribute(bag, JAVA_TRUSTED).is_some() || attribute(bag, LOCAL_KEY_ID).is_some()
    };
    let trusted = certificates.iter().filter(|(bag, _)| is_trusted(bag)).map(|(_, der)| der.clone()).collect();
    let entry = |(key_bag, key): (&SafeBag, StoredKey)| {
        let mut candidates = certificates.clone();
        // The linked certificate comes first, in case the store also has an older one for the same key.
        candidates.sort_by_key(|(bag, _)| attribute(bag, LOCAL_KEY_ID) != attribute(key_bag, LOCAL_KEY_ID));
        KeyEntry { key, certificates: candidates.into_iter().map(|(_, der)| der).collect() }
    };
    Ok(Contents { trusted, keys: keys.into_iter().map(entry).collect() })
}

fn attribute(bag: &SafeBag, oid: ObjectIdentifier) -> Option<&[u8]> {
    let attribute = bag.bag_attributes.as_ref()?.iter().find(|attribute| attribute.oid == oid)?;
    attribute.values.iter().next().map(|value| value.value())
}
