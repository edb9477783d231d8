//! PEM text. Like Kafka, this parser accepts any whitespace between lines, because properties often hold PEM on a single line.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::PrivateKeyDer;

use super::{Contents, KeyEntry, StoreError, StoredKey};

pub(super) const BEGIN: &str = "-----BEGIN ";

pub(super) fn parse(text: &str) -> Result<Contents, StoreError> {
    let mut certificates = Vec::new();
    let mut keys = Vec::new();
    for section in text.split(BEGIN).skip(1) {
        let (label, rest) = section.split_once("-----").ok_or(StoreError::Malformed)?;
        let (body, _) = rest.split_once("-----END ").ok_or(StoreError::Malformed)?;
        if label == "CERTIFICATE" {
            certificates.push(decode(body)?.into());
        } else if label.ends_with("PRIVATE KEY") {
            keys.push(key(label, body)?);
        }
    }
    let keys = keys.into_iter().map(|key| KeyEntry { key, certificates: certificates.clone() }).collect();
    Ok(Contents { trusted: certificates, keys })
}

fn key(label: &str, body: &str) -> Result<StoredKey, StoreError> {
    if label == "ENCRYPTED PRIVATE KEY" {
        return Ok(StoredKey::EncryptedPkcs8(decode(body)?));
    }
    if let Some((_, rest)) = body.split_once("DEK-Info:") {
        let (dek_info, body) = rest.trim_start().split_once(char::is_whitespace).ok_or(StoreError::Malformed)?;
        return Ok(StoredKey::EncryptedOpenSsl { dek_info: dek_info.to_owned(), ciphertext: decode(body)? });
    }
    PrivateKeyDer::try_from(decode(body)?).map(StoredKey::Plain).map_err(|_| StoreError::Malformed)
}

fn decode(body: &str) -> Result<Vec<u8>, StoreError> {
    STANDARD.decode(body.split_whitespace().collect::<String>()).map_err(|_| StoreError::Malformed)
}
