//! TLS client settings from the trust stores and key stores that Java clients use: JKS, PKCS#12 and PEM.
//!
//! The Kafka client, the PostgreSQL client and the Elasticsearch sink share these settings. This crate opens no connection.

mod adapted;
mod certificate;
mod hostname;
mod identity;
mod rejection;
mod store;
#[cfg(test)]
mod tests;
mod unverified;
mod verifier;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::{CryptoProvider, ring};
use rustls::version::{TLS12, TLS13};
use weir_types::{Error, Result};

use identity::Identities;
use unverified::EncryptionOnlyVerifier;
use verifier::ServerVerifier;

/// The certificates that a client trusts and presents. The default trusts the certificate authorities of the operating system.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TlsOptions {
    /// The certificates to trust instead of those of the operating system.
    pub trust_store: Option<Store>,
    /// Whether the certificates of the operating system are trusted in addition to the trust store.
    pub adds_system_roots: bool,
    /// The client's private keys and their certificates.
    pub key_store: Option<Store>,
    /// The password of the private keys, if it differs from that of the key store.
    pub key_password: Option<Secret>,
    /// Whether host name verification is disabled. The certificate chain is still verified.
    pub accepts_any_host: bool,
    /// Whether every server is accepted. Connections are then protected only against passive eavesdropping.
    pub accepts_any_certificate: bool,
    /// The protocol versions to offer.
    pub versions: TlsVersions,
}

/// The TLS versions that a client offers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum TlsVersions {
    /// TLS 1.2 and 1.3.
    #[default]
    All,
    /// TLS 1.2.
    Only12,
    /// TLS 1.3.
    Only13,
}

/// A trust store or key store. Its format is detected from its contents.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Store {
    /// Certificates and keys as PEM text.
    Pem(Secret),
    /// A JKS, PKCS#12 or PEM file.
    File {
        /// The path of the file.
        path: PathBuf,
        /// The password that protects its integrity and, by default, its keys.
        password: Option<Secret>,
    },
}

#[expect(deprecated, reason = "the providers with a post-quantum key exchange need a second cryptography library")]
fn crypto_provider() -> CryptoProvider {
    ring::default_provider()
}

/// A string that `Debug` does not show.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Secret(pub String);

impl From<&str> for Secret {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(hidden)")
    }
}

impl Store {
    /// Creates a reference to a store file.
    pub fn file(path: impl Into<PathBuf>, password: Option<&str>) -> Self {
        Self::File { path: path.into(), password: password.map(Secret::from) }
    }
}

impl TlsOptions {
    /// Builds the rustls configuration. This blocks, because it reads the store files and derives keys from passwords.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for a missing or damaged store or a wrong password, or `UNSUPPORTED` for an unsupported
    /// algorithm.
    pub fn client_config(&self) -> Result<ClientConfig> {
        let provider = Arc::new(crypto_provider());
        let algorithms = provider.signature_verification_algorithms;
        let verifier: Arc<dyn ServerCertVerifier> = if self.accepts_any_certificate {
            // A damaged trust store is reported although it is not used.
            self.trust_store.as_ref().map(store::trusted_certificates).transpose()?;
            Arc::new(EncryptionOnlyVerifier(algorithms.supported_schemes()))
        } else {
            Arc::new(ServerVerifier::new(self, algorithms)?)
        };
        let versions: &[_] = match self.versions {
            TlsVersions::All => &[&TLS13, &TLS12],
            TlsVersions::Only12 => &[&TLS12],
            TlsVersions::Only13 => &[&TLS13],
        };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)
            .map_err(|error| Error::internal("TLS cannot be set up").with_detail(error.to_string()))?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let Some(key_store) = &self.key_store else { return Ok(builder.with_no_client_auth()) };
        let identities = Identities::new(store::private_keys(key_store, self.key_password.as_ref())?)?;
        Ok(builder.with_client_cert_resolver(Arc::new(identities)))
    }
}
