//! Certificates and stores as OpenSSL and keytool write them. `crates/tls-client/testdata/generate.sh` describes each file.

use std::fs;
use std::path::{Path, PathBuf};

use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, ClientConnection, Connection, ServerConfig, ServerConnection, SignatureScheme};
use weir_types::Code;

use super::certificate::Certificate;
use super::*;

const STORE_PASSWORD: Option<&str> = Some("store-secret");
const SCHEMES: [SignatureScheme; 2] = [SignatureScheme::RSA_PSS_SHA256, SignatureScheme::ECDSA_NISTP256_SHA256];

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(name)
}

fn certificates(name: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_file_iter(path(name)).unwrap().map(Result::unwrap).collect()
}

fn trusting(name: &str, password: Option<&str>) -> TlsOptions {
    TlsOptions { trust_store: Some(Store::file(path(name), password)), ..TlsOptions::default() }
}

fn presenting(key_store: Store, key_password: Option<&str>) -> TlsOptions {
    TlsOptions {
        key_store: Some(key_store),
        key_password: key_password.map(Secret::from),
        ..trusting("trust.pem", None)
    }
}

/// Runs a handshake in memory with a server that presents `server-NAME.pem`, and returns the client's error message.
fn handshake(options: &TlsOptions, name: &str, host: &'static str) -> Result<(), String> {
    handshake_with_key(options, name, host, &PrivateKeyDer::from_pem_file(path("server-key.pem")).unwrap())
}

fn handshake_with_key(
    options: &TlsOptions,
    name: &str,
    host: &'static str,
    key: &PrivateKeyDer<'_>,
) -> Result<(), String> {
    let identity = CertifiedKey::new(certificates(&format!("server-{name}.pem")), any_supported_type(key).unwrap());
    let server = ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
    let mut server = Connection::from(ServerConnection::new(Arc::new(server)).unwrap());
    let client = ClientConnection::new(Arc::new(options.client_config().unwrap()), host.try_into().unwrap());
    let mut client = Connection::from(client.unwrap());
    while client.is_handshaking() {
        transfer(&mut client, &mut server).unwrap();
        transfer(&mut server, &mut client).map_err(|error| match error {
            rustls::Error::InvalidCertificate(CertificateError::Other(other)) => {
                other.0.downcast_ref::<Error>().unwrap().message.clone()
            }
            other => other.to_string(),
        })?;
    }
    Ok(())
}

fn transfer(from: &mut Connection, to: &mut Connection) -> Result<(), rustls::Error> {
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).unwrap();
    }
    let mut rest = &bytes[..];
    while !rest.is_empty() {
        to.read_tls(&mut rest).unwrap();
        to.process_new_packets()?;
    }
    Ok(())
}

/// The chain that a client presents to a server which accepts these issuers.
fn presented(options: &TlsOptions, issuers: &[&[u8]]) -> Vec<CertificateDer<'static>> {
    options.client_config().unwrap().client_auth_cert_resolver.resolve(issuers, &SCHEMES).unwrap().cert.clone()
}

#[test]
fn server_certificates_that_java_accepts_are_accepted() {
    for versions in [TlsVersions::Only12, TlsVersions::Only13] {
        let options = TlsOptions { versions, ..trusting("trust.pem", None) };
        for name in [
            "v3",
            "v1",
            "common-name",
            "ca-flag",
            "self-signed",
            "sha1",
            "by-ca-v1",
            "by-sub-valid",
            "by-sub-policy",
            "pinned",
        ] {
            assert_eq!(handshake(&options, name, "localhost"), Ok(()), "{name} {versions:?}");
        }
    }
}

/// The reasons for the modules `adapted` and `hostname`, and for trusting a server's own certificate.
#[test]
fn webpki_alone_rejects_certificates_that_java_accepts() {
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates([certificates("trust.pem"), certificates("adapted-ca.pem")].concat());
    let verify = |name: &str| {
        let chain = certificates(&format!("server-{name}.pem"));
        let server = webpki::EndEntityCert::try_from(&chain[0])?;
        let algorithms = crypto_provider().signature_verification_algorithms.all;
        let usage = webpki::KeyUsage::server_auth();
        server.verify_for_usage(algorithms, &roots.roots, &chain[1..], UnixTime::now(), usage, None, None)?;
        server.verify_is_valid_for_subject_name(&"localhost".try_into().unwrap())
    };
    assert_eq!(verify("v3"), Ok(()));
    for (name, reason) in [
        ("v1", "UnsupportedCertVersion"),
        ("common-name", "CertNotValidForName"),
        ("ca-flag", "CaUsedAsEndEntity"),
        ("self-signed", "CaUsedAsEndEntity"),
        ("by-sub-policy", "UnsupportedCriticalExtension"),
        ("adapted-sha1", "UnsupportedSignatureAlgorithm"),
        ("adapted-any-usage", "RequiredEkuNotFound"),
        ("adapted-issuer-case", "UnknownIssuer"),
    ] {
        let error = format!("{:?}", verify(name).unwrap_err());
        assert!(error.starts_with(reason), "{name}: {error}");
        let trust_store = if name.starts_with("adapted") { "adapted-ca.pem" } else { "trust.pem" };
        assert_eq!(handshake(&trusting(trust_store, None), name, "localhost"), Ok(()), "{name}");
    }
}

/// The adapted form omits parts of a certificate, but the signature must still cover them.
#[test]
fn a_chain_with_any_flipped_bit_is_rejected() {
    let options = TlsOptions { accepts_any_host: true, ..trusting("trust.pem", None) };
    let verifier = ServerVerifier::new(&options, crypto_provider().signature_verification_algorithms).unwrap();
    let is_valid = |chain: &[CertificateDer<'_>]| {
        verifier
            .verify_server_cert(&chain[0], &chain[1..], &"localhost".try_into().unwrap(), &[], UnixTime::now())
            .is_ok()
    };
    for (name, index) in [("v1", 0), ("ca-flag", 0), ("sha1", 0), ("by-sub-policy", 1)] {
        let mut chain = certificates(&format!("server-{name}.pem"));
        assert!(is_valid(&chain), "{name}");
        let original = Certificate::parse(&chain[index]).unwrap();
        // The signed part follows a header of four bytes.
        for position in (4..4 + original.signed_bytes.len()).chain([original.der.len() - 1]) {
            let mut damaged = original.der.to_vec();
            damaged[position] ^= 1 << (position % 8);
            chain[index] = damaged.into();
            assert!(!is_valid(&chain), "{name} {position}");
        }
    }
}

#[test]
fn invalid_chains_are_rejected_with_the_reason_even_if_hosts_are_not_checked() {
    let options = TlsOptions { accepts_any_host: true, ..trusting("trust.pem", None) };
    for (name, reason) in [
        // This one is itself in the trust store.
        ("expired", "'CN=localhost' expired at 2021-01-01T00:00:00Z"),
        ("future", "'CN=localhost' is not valid before 2110-01-01T00:00:00Z"),
        ("client-only", "'CN=localhost' has an extended key usage without serverAuth"),
        ("critical", "'CN=localhost' has the unknown critical extension 1.2.3.4"),
        ("by-impostor", "'CN=localhost' has no valid signature of 'CN=Test CA'"),
        ("by-sub-expired", "'CN=Expired CA' expired at 2021-01-01T00:00:00Z"),
        ("by-sub-leaf", "'CN=Not a CA' has issued a certificate but is not a CA"),
        ("by-sub-v1", "'CN=Version 1 leaf' has issued a certificate but is not a CA"),
        ("by-sub-deep", "'CN=Last CA' does not allow this many intermediate CAs"),
        // webpki alone accepts the next four.
        ("by-trusted-leaf", "'CN=Trusted leaf' has issued a certificate but is not a CA"),
        ("by-ca-no-signing", "'CN=Root without signing' has a key usage that does not allow issuing certificates"),
        ("by-sub-no-signing", "'CN=CA without signing' has a key usage that does not allow issuing certificates"),
        ("no-signing", "'CN=localhost' has a key usage that does not allow signatures"),
        ("ecdsa-sha512", "'CN=localhost' is signed with ecdsa-with-SHA512 in a form that is not supported"),
        (
            "by-ca-constrained",
            "'CN=Constrained CA' has name or policy constraints that the chain is not known to satisfy",
        ),
    ] {
        assert_eq!(handshake(&options, name, "localhost"), Err(format!("the certificate {reason}")), "{name}");
    }
    assert_eq!(
        handshake(&trusting("trust.jks", None), "self-signed", "localhost").unwrap_err(),
        "the certificate 'CN=localhost' is issued by 'CN=localhost', which is not trusted"
    );
}

#[test]
fn a_server_without_the_key_of_its_certificate_is_rejected() {
    let random = ::ring::rand::SystemRandom::new();
    let key =
        ::ring::signature::EcdsaKeyPair::generate_pkcs8(&::ring::signature::ECDSA_P256_SHA256_ASN1_SIGNING, &random);
    let key = PrivateKeyDer::Pkcs8(key.unwrap().as_ref().to_vec().into());
    for versions in [TlsVersions::Only12, TlsVersions::Only13] {
        let options = TlsOptions { versions, ..trusting("trust.pem", None) };
        for name in ["v1", "v3", "self-signed"] {
            let error = handshake_with_key(&options, name, "localhost", &key).unwrap_err();
            assert_eq!(error, "invalid peer certificate: BadSignature", "{name} {versions:?}");
        }
    }
}

#[test]
fn the_common_name_counts_only_without_dns_alternative_names() {
    let options = trusting("trust.pem", None);
    let lenient = TlsOptions { accepts_any_host: true, ..options.clone() };
    assert_eq!(handshake(&options, "other-name", "other"), Ok(()));
    assert_eq!(handshake(&options, "other-name", "127.0.0.1"), Ok(()));
    for (name, host) in [("other-name", "localhost"), ("v1", "other"), ("v1", "127.0.0.1"), ("self-signed", "other")] {
        let expected = format!("the certificate 'CN=localhost' is not valid for host {host}");
        assert_eq!(handshake(&options, name, host), Err(expected));
        assert_eq!(handshake(&lenient, name, host), Ok(()));
    }
}

#[test]
fn trust_stores_of_every_format_are_read() {
    let ca = &certificates("trust.pem")[..1];
    for name in ["trust.jks", "trust-keytool.p12", "trust-keytool-legacy.p12", "trust-openssl.p12"] {
        assert_eq!(store::trusted_certificates(&Store::file(path(name), STORE_PASSWORD)).unwrap(), ca, "{name}");
        let error = trusting(name, Some("wrong")).client_config().unwrap_err();
        assert_eq!(
            error.message,
            format!("the password of the trust store {} is missing or wrong", path(name).display())
        );
    }
    assert_eq!(store::trusted_certificates(&Store::file(path("trust.jks"), None)).unwrap(), ca);
    let error = trusting("trust-keytool.p12", None).client_config().unwrap_err();
    assert_eq!(error.hint.as_deref(), Some("Check ssl.truststore.password."));
}

#[test]
fn the_issuers_in_a_key_entry_are_not_trusted() {
    for name in ["client.jks", "client-openssl.p12"] {
        let trusted = store::trusted_certificates(&Store::file(path(name), STORE_PASSWORD)).unwrap();
        assert_eq!(trusted, certificates("client.pem")[..1], "{name}");
    }
}

#[test]
fn key_stores_of_every_format_are_read() {
    for (name, store_password, key_password) in [
        ("client.jks", STORE_PASSWORD, Some("key-secret")),
        ("client-keytool-legacy.p12", STORE_PASSWORD, None),
        ("client-openssl.p12", STORE_PASSWORD, None),
        ("client-openssl-legacy.p12", STORE_PASSWORD, STORE_PASSWORD),
        ("client-unprotected.p12", None, None),
    ] {
        let options = presenting(Store::file(path(name), store_password), key_password);
        assert_eq!(presented(&options, &[]), certificates("client.pem"), "{name}");
    }
    let error = presenting(Store::file(path("client.jks"), STORE_PASSWORD), None).client_config().unwrap_err();
    assert!(error.message.starts_with("the password of the private key"), "{error}");
}

#[test]
fn encrypted_pem_keys_are_read_even_from_one_line() {
    let chain = fs::read_to_string(path("client.pem")).unwrap();
    for scheme in ["pbes2-aes", "pbes2-3des", "sha1-3des", "sha1-rc4", "md5-des", "openssl-aes", "openssl-3des"] {
        let key = fs::read_to_string(path(&format!("key-{scheme}.pem"))).unwrap();
        let store = Store::Pem(Secret(format!("{key}{chain}").replace('\n', " ")));
        assert_eq!(
            presented(&presenting(store.clone(), Some("key-secret")), &[]),
            certificates("client.pem"),
            "{scheme}"
        );
        let error = presenting(store, Some("wrong")).client_config().unwrap_err();
        assert!(error.message.starts_with("the password of the private key"), "{scheme}: {error}");
    }
}

#[test]
fn the_client_presents_the_certificate_whose_issuer_the_server_accepts() {
    use der::Encode;
    let options = presenting(Store::file(path("client-both.p12"), STORE_PASSWORD), None);
    let accepted = certificates("broker-trust.pem");
    let subject = |index: usize| Certificate::parse(&accepted[index]).unwrap().fields().subject().to_der().unwrap();
    assert_eq!(presented(&options, &[&subject(0)]), certificates("client.pem"));
    assert_eq!(presented(&options, &[&subject(1)]), accepted[1..]);
}

#[test]
fn unusable_stores_are_rejected_with_the_reason() {
    let foreign_key =
        [path("server-key.pem"), path("client.pem")].map(|path| fs::read_to_string(path).unwrap()).concat();
    for (options, reason) in [
        (trusting("missing.jks", None), "cannot be read"),
        (trusting("generate.sh", None), "is damaged, or is not JKS, PKCS#12 or PEM"),
        (trusting("server-key.pem", None), "contains no certificate"),
        (presenting(Store::file(path("trust.jks"), None), None), "contains no private key"),
        (presenting(Store::Pem(Secret(foreign_key)), None), "has no supported private key with a matching certificate"),
    ] {
        let error = options.client_config().unwrap_err();
        assert!(error.code == Code::InvalidArgument && error.message.ends_with(reason), "{error}");
    }
}
