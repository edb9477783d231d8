//! Reads trust stores and key stores. No error contains a password or a part of a key.

mod encryption;
mod jks;
mod pem;
mod pfx;

use std::fs::File;
use std::io::Read;
use std::path::Path;

use der::Decode;
use pkcs12::pbe_params::EncryptedPrivateKeyInfo;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use weir_types::{Code, Error, Result};

use crate::{Secret, Store};

/// The maximum size of a store file. For comparison, Java's default trust store is about 150 KiB.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// A private key with the certificates that may form its chain, in any order.
pub(super) struct KeyEntry<Key> {
    pub(super) key: Key,
    pub(super) certificates: Vec<CertificateDer<'static>>,
}

/// The contents of a store. Keys stay encrypted, because a file that is used as a trust store comes without their password.
#[derive(Default)]
struct Contents {
    trusted: Vec<CertificateDer<'static>>,
    keys: Vec<KeyEntry<StoredKey>>,
}

enum StoredKey {
    Plain(PrivateKeyDer<'static>),
    /// An encoded PKCS#8 `EncryptedPrivateKeyInfo`.
    EncryptedPkcs8(Vec<u8>),
    /// OpenSSL's traditional format, with the value of its `DEK-Info` header.
    EncryptedOpenSsl {
        dek_info: String,
        ciphertext: Vec<u8>,
    },
}

/// The reason why a store cannot be read.
#[derive(Debug, PartialEq, Eq)]
enum StoreError {
    Malformed,
    WrongStorePassword,
    WrongKeyPassword,
    /// The store uses the named algorithm or feature, which is not supported.
    Unsupported(String),
}

impl From<der::Error> for StoreError {
    fn from(_: der::Error) -> Self {
        Self::Malformed
    }
}

/// Whether a store is read for its certificates or for its keys.
#[derive(Clone, Copy)]
enum Role {
    Trust,
    Key,
}

/// Returns the certificates of a trust store, of which there is at least one.
pub(super) fn trusted_certificates(store: &Store) -> Result<Vec<CertificateDer<'static>>> {
    let trusted = read(store, Role::Trust)?.trusted;
    if trusted.is_empty() {
        return Err(Error::invalid(format!("{} contains no certificate", describe(store, Role::Trust))));
    }
    Ok(trusted)
}

/// Returns the decrypted keys of a key store, of which there is at least one.
pub(super) fn private_keys(
    store: &Store,
    key_password: Option<&Secret>,
) -> Result<Vec<KeyEntry<PrivateKeyDer<'static>>>> {
    let entries = read(store, Role::Key)?.keys;
    if entries.is_empty() {
        return Err(Error::invalid(format!("{} contains no private key", describe(store, Role::Key))));
    }
    let password = key_password.map(|password| password.0.as_str()).or(store_password(store)).unwrap_or_default();
    let decrypt = |entry: KeyEntry<StoredKey>| {
        let key = entry.key.decrypt(password).map_err(|error| explain(error, store, Role::Key))?;
        Ok(KeyEntry { key, certificates: entry.certificates })
    };
    entries.into_iter().map(decrypt).collect()
}

impl StoredKey {
    fn decrypt(self, password: &str) -> Result<PrivateKeyDer<'static>, StoreError> {
        let plaintext = match self {
            Self::Plain(key) => return Ok(key),
            Self::EncryptedPkcs8(encoded) => {
                let info = EncryptedPrivateKeyInfo::from_der(&encoded)?;
                encryption::decrypt(&info.encryption_algorithm, info.encrypted_data.as_bytes(), password)?
            }
            Self::EncryptedOpenSsl { dek_info, ciphertext } => {
                encryption::decrypt_openssl(&dek_info, &ciphertext, password)?
            }
        };
        plaintext.and_then(|der| PrivateKeyDer::try_from(der).ok()).ok_or(StoreError::WrongKeyPassword)
    }
}

fn read(store: &Store, role: Role) -> Result<Contents> {
    let contents = match store {
        Store::Pem(text) => pem::parse(&text.0),
        Store::File { path, .. } => {
            let bytes = read_file(path).map_err(|error| {
                Error::invalid(format!("{} cannot be read", describe(store, role))).with_detail(error.to_string())
            })?;
            parse(&bytes, store_password(store))
        }
    };
    contents.map_err(|error| explain(error, store, role))
}

fn read_file(path: &Path) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX { Err(std::io::ErrorKind::FileTooLarge.into()) } else { Ok(bytes) }
}

/// Detects the format as Java does, which reads PKCS#12 files under its default store type JKS.
fn parse(bytes: &[u8], password: Option<&str>) -> Result<Contents, StoreError> {
    if jks::has_magic(bytes) {
        return jks::parse(bytes, password);
    }
    let text = String::from_utf8_lossy(bytes);
    if text.contains(pem::BEGIN) { pem::parse(&text) } else { pfx::parse(bytes, password) }
}

fn store_password(store: &Store) -> Option<&str> {
    match store {
        Store::Pem(_) => None,
        Store::File { password, .. } => password.as_ref().map(|password| password.0.as_str()),
    }
}

fn describe(store: &Store, role: Role) -> String {
    match (store, role) {
        (Store::Pem(_), Role::Trust) => "ssl.truststore.certificates".to_owned(),
        (Store::Pem(_), Role::Key) => "ssl.keystore.key with its certificate chain".to_owned(),
        (Store::File { path, .. }, Role::Trust) => format!("the trust store {}", path.display()),
        (Store::File { path, .. }, Role::Key) => format!("the key store {}", path.display()),
    }
}

fn explain(error: StoreError, store: &Store, role: Role) -> Error {
    let name = describe(store, role);
    match error {
        StoreError::Malformed => Error::invalid(format!("{name} is damaged, or is not JKS, PKCS#12 or PEM")),
        StoreError::WrongStorePassword => Error::invalid(format!("the password of {name} is missing or wrong"))
            .with_hint(match role {
                Role::Trust => "Check ssl.truststore.password.",
                Role::Key => "Check ssl.keystore.password.",
            }),
        StoreError::WrongKeyPassword => {
            Error::invalid(format!("the password of the private key in {name} is missing or wrong"))
                .with_hint("Check ssl.key.password. It defaults to ssl.keystore.password.")
        }
        StoreError::Unsupported(what) => {
            Error::new(Code::Unsupported, format!("{name} uses {what}, which is not supported")).with_hint(
                "Convert it: `keytool -importkeystore -srckeystore OLD -destkeystore NEW -deststoretype PKCS12`.",
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Key stores that are parsed without a checksum check when they are read without a password.
    const STORES: [&[u8]; 4] = [
        include_bytes!("../../testdata/client.jks"),
        include_bytes!("../../testdata/client-unprotected.p12"),
        include_bytes!("../../testdata/key-pbes2-aes.pem"),
        include_bytes!("../../testdata/key-openssl-aes.pem"),
    ];

    proptest! {
        #[test]
        fn damaged_stores_never_panic(store in 0..STORES.len(), at in any::<prop::sample::Index>(), byte in any::<u8>()) {
            let mut bytes = STORES[store].to_vec();
            let at = at.index(bytes.len());
            let _ = parse(&bytes[..at], None);
            bytes[at] = byte;
            let _ = parse(&bytes, None);
        }
    }
}
