//! Java's JKS format: a header, a list of entries, and a SHA-1 digest of the password and the preceding bytes. Numbers are big-endian.

use bytes::{Buf, TryGetError};
use rustls::pki_types::CertificateDer;
use sha1::{Digest, Sha1};

use super::encryption::utf16;
use super::{Contents, KeyEntry, StoreError, StoredKey};

const JKS_MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
/// JCEKS has the same layout, but another key encryption and a third kind of entry.
const JCEKS_MAGIC: [u8; 4] = [0xce; 4];
const VERSION: u32 = 2;

const PRIVATE_KEY_ENTRY: u32 = 1;
const CERTIFICATE_ENTRY: u32 = 2;
const SECRET_KEY_ENTRY: u32 = 3;

/// The format hashes this constant between the password and the contents.
const DIGEST_SALT: &[u8] = b"Mighty Aphrodite";
const DIGEST_BYTES: usize = 20;

impl From<TryGetError> for StoreError {
    fn from(_: TryGetError) -> Self {
        Self::Malformed
    }
}

pub(super) fn has_magic(bytes: &[u8]) -> bool {
    bytes.starts_with(&JKS_MAGIC) || bytes.starts_with(&JCEKS_MAGIC)
}

/// Parses a store. As in Java, its integrity is checked only if there is a password.
pub(super) fn parse(bytes: &[u8], password: Option<&str>) -> Result<Contents, StoreError> {
    let (body, digest) = bytes.split_last_chunk::<DIGEST_BYTES>().ok_or(StoreError::Malformed)?;
    let contents = entries(body)?;
    if let Some(password) = password {
        let expected =
            Sha1::new().chain_update(utf16(password)).chain_update(DIGEST_SALT).chain_update(body).finalize();
        if expected[..] != digest[..] {
            return Err(StoreError::WrongStorePassword);
        }
    }
    Ok(contents)
}

fn entries(mut rest: &[u8]) -> Result<Contents, StoreError> {
    let rest = &mut rest;
    let _magic = rest.try_get_u32()?;
    let version = rest.try_get_u32()?;
    if version != VERSION {
        return Err(StoreError::Unsupported(format!("version {version} of JKS")));
    }
    let mut contents = Contents::default();
    for _ in 0..rest.try_get_u32()? {
        let kind = rest.try_get_u32()?;
        let _alias = string(rest)?;
        let _created_ms = rest.try_get_u64()?;
        match kind {
            PRIVATE_KEY_ENTRY => {
                let key = StoredKey::EncryptedPkcs8(blob(rest)?.to_vec());
                let count = rest.try_get_u32()?;
                let certificates = (0..count).map(|_| certificate(rest)).collect::<Result<Vec<_>, _>>()?;
                // Java trusts the certificate of a key entry, but not its issuers.
                contents.trusted.extend(certificates.first().cloned());
                contents.keys.push(KeyEntry { key, certificates });
            }
            CERTIFICATE_ENTRY => contents.trusted.push(certificate(rest)?),
            SECRET_KEY_ENTRY => return Err(StoreError::Unsupported("a JCEKS secret key".to_owned())),
            _ => return Err(StoreError::Malformed),
        }
    }
    Ok(contents)
}

fn certificate(rest: &mut &[u8]) -> Result<CertificateDer<'static>, StoreError> {
    let _type = string(rest)?;
    Ok(blob(rest)?.to_vec().into())
}

fn string<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], StoreError> {
    let length = usize::from(rest.try_get_u16()?);
    rest.split_off(..length).ok_or(StoreError::Malformed)
}

fn blob<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], StoreError> {
    let length = rest.try_get_u32()? as usize;
    rest.split_off(..length).ok_or(StoreError::Malformed)
}
