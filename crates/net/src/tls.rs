//! Loads certificate files into rustls configurations. Every handshake checks whether the files have changed and
//! reloads them if so.
//!
//! Invariant: the CA, certificate and key in use always match. If the files do not match, for example while they are
//! replaced one by one, the previous configuration stays in use.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme};
use weir_types::{Error, Result};

use crate::name::NodeName;

const HTTP_2: &[u8] = b"h2";
const HTTP_1: &[u8] = b"http/1.1";
const POSTGRES: &[u8] = b"postgresql";

const SUPPORTED_ALGORITHMS: &str = "Weir supports RSA keys of 2048 to 4096 bits with SHA-256, SHA-384 or SHA-512, ECDSA keys on \
     P-256 or P-384 with SHA-256 or SHA-384, and Ed25519 keys, but not P-521 or ECDSA with SHA-512";

/// The paths of the certificate files.
#[derive(Debug)]
pub(crate) struct Files {
    pub(crate) ca: PathBuf,
    /// A node's certificate and key; clients have none.
    pub(crate) own: Option<(PathBuf, PathBuf)>,
}

/// The inode, size and change time of each file, used to detect changes.
type Stamps = Vec<Option<(u64, u64, i64, i64)>>;

/// A TLS configuration that is reloaded when its files change.
#[derive(Debug)]
pub(crate) struct Tls {
    files: Files,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    loaded: Arc<Loaded>,
    stamps: Stamps,
    /// The stamps of the files that were last rejected, so that the warning is logged only once.
    refused: Stamps,
}

/// The configuration loaded from one version of the files.
#[derive(Debug)]
pub(crate) struct Loaded {
    pub(crate) name: Option<NodeName>,
    pub(crate) client: Arc<ClientConfig>,
    servers: Option<[Arc<ServerConfig>; 3]>,
}

/// The application protocol of a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Grpc,
    Http,
    Postgres,
}

impl Tls {
    pub(crate) fn open(files: Files) -> Result<Self> {
        let stamps = files.stamps();
        let loaded = Arc::new(files.load()?);
        Ok(Self { files, state: Mutex::new(State { loaded, stamps, refused: Stamps::new() }) })
    }

    /// Returns the configuration for a new connection, reloading the files if they have changed.
    pub(crate) fn current(&self) -> Arc<Loaded> {
        let mut state = self.state.lock();
        let stamps = self.files.stamps();
        if stamps != state.stamps {
            let loaded = self.files.load().and_then(|loaded| match loaded.name == state.loaded.name {
                true => Ok(loaded),
                false => Err(Error::invalid("the new certificate was issued for another node")),
            });
            match loaded {
                Ok(loaded) => {
                    tracing::info!("certificates reloaded");
                    metrics::counter!("weir_certificate_reloads_total", "outcome" => "taken").increment(1);
                    (state.loaded, state.stamps) = (Arc::new(loaded), stamps);
                }
                // Already reported. The files are still retried, because a certificate may become valid later.
                Err(_) if stamps == state.refused => {}
                Err(error) => {
                    tracing::warn!(%error, "could not reload the changed certificates; the previous ones remain in use");
                    metrics::counter!("weir_certificate_reloads_total", "outcome" => "refused").increment(1);
                    state.refused = stamps;
                }
            }
        }
        state.loaded.clone()
    }
}

impl Loaded {
    pub(crate) fn server(&self, protocol: Protocol) -> Option<Arc<ServerConfig>> {
        let [grpc, http, postgres] = self.servers.as_ref()?;
        Some(Arc::clone(match protocol {
            Protocol::Grpc => grpc,
            Protocol::Http => http,
            Protocol::Postgres => postgres,
        }))
    }
}

impl Files {
    fn stamps(&self) -> Stamps {
        let own = self.own.iter().flat_map(|(certificate, key)| [certificate, key]);
        let stamp = |found: std::fs::Metadata| (found.ino(), found.size(), found.ctime(), found.ctime_nsec());
        own.chain([&self.ca]).map(|path| std::fs::metadata(path).ok().map(stamp)).collect()
    }

    fn load(&self) -> Result<Loaded> {
        let provider = provider();
        let mut roots = RootCertStore::empty();
        for authority in certificates(&self.ca)? {
            roots.add(authority).map_err(|error| unfit(&self.ca, "is not a CA certificate", error))?;
        }
        let roots = Arc::new(roots);
        let verifier =
            Arc::new(ByAuthority { roots: roots.clone(), algorithms: provider.signature_verification_algorithms });
        let client = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(unusable)?
            .dangerous()
            .with_custom_certificate_verifier(verifier.clone());
        let finish = |mut client: ClientConfig| {
            client.alpn_protocols = vec![HTTP_2.to_vec()];
            // Disable resumption so that every connection presents the current certificate.
            client.resumption = Resumption::disabled();
            Arc::new(client)
        };
        let Some((certificate, key)) = &self.own else {
            return Ok(Loaded { name: None, client: finish(client.with_no_client_auth()), servers: None });
        };

        let chain = certificates(certificate)?;
        let private =
            PrivateKeyDer::from_pem_slice(&read(key)?).map_err(|error| unfit(key, "contains no private key", error))?;
        let not_valid = |error| {
            unfit(certificate, &format!("failed validation against the CA in {}", self.ca.display()), describe(&error))
        };
        verifier.check(&chain[0], &chain[1..], UnixTime::now()).map_err(not_valid)?;
        let clients = WebPkiClientVerifier::builder_with_provider(roots, provider.clone()).allow_unauthenticated();
        let clients = clients.build().map_err(unusable)?;
        clients.verify_client_cert(&chain[0], &chain[1..], UnixTime::now()).map_err(not_valid)?;
        let name = NodeName::of(&chain[0]).ok_or_else(|| {
            unfit(
                certificate,
                "contains no node name",
                "it needs one subject alternative name such as URI:weir://jobmanager/1",
            )
        })?;
        provider
            .key_provider
            .load_private_key(private.clone_key())
            .map_err(|_| unfit(key, "contains a damaged or unsupported private key", SUPPORTED_ALGORITHMS))?;
        let other_key = |error| unfit(key, &format!("is not the key of {}", certificate.display()), error);
        let mut server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(unusable)?
            .with_client_cert_verifier(clients)
            .with_single_cert(chain.clone(), private.clone_key())
            .map_err(other_key)?;
        server.send_tls13_tickets = 0;
        let servers = [HTTP_2, HTTP_1, POSTGRES].map(|protocol| {
            let mut server = server.clone();
            server.alpn_protocols = vec![protocol.to_vec()];
            Arc::new(server)
        });
        let client = finish(client.with_client_auth_cert(chain, private).map_err(other_key)?);
        Ok(Loaded { name: Some(name), client, servers: Some(servers) })
    }
}

/// Returns the crypto provider for connections within a cluster. It prefers AES-128, which has the lowest per-byte cost for data exchanges.
fn provider() -> Arc<CryptoProvider> {
    use ring::cipher_suite::{TLS13_AES_128_GCM_SHA256, TLS13_AES_256_GCM_SHA384, TLS13_CHACHA20_POLY1305_SHA256};
    let cipher_suites = vec![TLS13_AES_128_GCM_SHA256, TLS13_AES_256_GCM_SHA384, TLS13_CHACHA20_POLY1305_SHA256];
    Arc::new(CryptoProvider { cipher_suites, ..crypto_provider() })
}

/// Returns the algorithms for TLS connections to other systems.
#[expect(deprecated, reason = "the providers with a post-quantum key exchange need a second cryptography library")]
pub fn crypto_provider() -> CryptoProvider {
    ring::default_provider()
}

/// Reads the certificates in a PEM file, which must contain at least one.
fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(path)?).collect();
    match found.map_err(|error| unfit(path, "is not in PEM format", error))? {
        found if found.is_empty() => Err(unfit(path, "contains no certificate", "there is no BEGIN CERTIFICATE in it")),
        found => Ok(found),
    }
}

fn read(path: &Path) -> Result<Vec<u8>> {
    std::fs::read(path).map_err(|error| {
        Error::io(format!("could not read {}", path.display()), &error).with_hint(
            "`weir certificates DIR` creates certificates; the user of this process must be able to read them.",
        )
    })
}

fn unfit(path: &Path, what: &str, why: impl ToString) -> Error {
    Error::invalid(format!("{} {what}", path.display()))
        .with_detail(why.to_string())
        .with_hint("`weir certificates DIR` creates and renews a cluster's certificates.")
}

/// Describes a TLS error in words. For an unsupported algorithm, rustls prints only the bytes of its identifier.
pub(crate) fn describe(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InvalidCertificate(
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        ) => format!("a certificate is signed with an unsupported algorithm; {SUPPORTED_ALGORITHMS}"),
        other => other.to_string(),
    }
}

fn unusable(why: impl ToString) -> Error {
    Error::internal("could not set up TLS").with_detail(why.to_string())
}

/// A verifier that accepts any server certificate issued by the CA, regardless of host name. `Dial` checks the node
/// name before it sends a request.
#[derive(Debug)]
struct ByAuthority {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ByAuthority {
    fn check(
        &self,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let own = ParsedCertificate::try_from(own)?;
        verify_server_cert_signed_by_trust_anchor(&own, &self.roots, between, now, self.algorithms.all)
    }
}

impl ServerCertVerifier for ByAuthority {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        _host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.check(own, between, now).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_of_ecdsa_with_sha_512_is_rejected_in_words() {
        const ECDSA_WITH_SHA_256: [u8; 8] = [42, 134, 72, 206, 61, 4, 3, 2];
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = rcgen::CertificateParams::new(["node".to_owned()]).unwrap().self_signed(&key).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(certificate.der().clone()).unwrap();
        let mut bytes = certificate.der().to_vec();
        // The identifier for SHA-512 ends in 4.
        while let Some(start) = bytes.windows(8).position(|window| window == ECDSA_WITH_SHA_256) {
            bytes[start + 7] = 4;
        }
        let verifier = ByAuthority { roots: Arc::new(roots), algorithms: provider().signature_verification_algorithms };
        let error = verifier.check(&bytes.into(), &[], UnixTime::now()).unwrap_err();
        assert!(describe(&error).ends_with(SUPPORTED_ALGORITHMS), "{error}");
    }
}
