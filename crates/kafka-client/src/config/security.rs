//! The security protocol and its TLS settings.

use weir_tls_client::{Store, TlsOptions, TlsVersions};
use weir_types::{Code, Error, Result};

use super::Secret;
use super::properties::Properties;
use super::sasl::Login;

/// The encryption and authentication of a connection.
#[derive(Clone, Debug)]
pub(crate) struct Security {
    pub(crate) tls: Option<TlsOptions>,
    pub(crate) login: Option<Login>,
}

impl Security {
    pub(super) fn from_properties(given: &mut Properties<'_>) -> Result<Self> {
        let protocols = [
            ("PLAINTEXT", (false, false)),
            ("SSL", (true, false)),
            ("SASL_PLAINTEXT", (false, true)),
            ("SASL_SSL", (true, true)),
        ];
        let (has_tls, has_login) = given.choice("security.protocol", &protocols)?.unwrap_or((false, false));
        // An OAuth token endpoint uses the trust store even if the brokers do not use TLS.
        let trust_store = trust_store(given);
        Ok(Self {
            login: has_login.then(|| Login::from_properties(given, trust_store.as_ref())).transpose()?,
            tls: has_tls.then(|| tls_options(given, trust_store)).transpose()?,
        })
    }
}

fn tls_options(given: &mut Properties<'_>, trust_store: Option<Store>) -> Result<TlsOptions> {
    check_store_type(given, "ssl.truststore.type")?;
    check_store_type(given, "ssl.keystore.type")?;
    let accepts_any_host = match given.text("ssl.endpoint.identification.algorithm") {
        None => false,
        Some(algorithm) if algorithm.eq_ignore_ascii_case("https") => false,
        Some("") => true,
        Some(_) => {
            return Err(Error::invalid("property 'ssl.endpoint.identification.algorithm' must be https or empty"));
        }
    };
    Ok(TlsOptions {
        accepts_any_certificate: false,
        trust_store,
        adds_system_roots: false,
        key_store: key_store(given)?,
        key_password: given.non_empty("ssl.key.password").map(Secret::from),
        accepts_any_host,
        versions: versions(given),
    })
}

fn trust_store(given: &mut Properties<'_>) -> Option<Store> {
    let password = given.non_empty("ssl.truststore.password");
    let file = given.non_empty("ssl.truststore.location").map(|path| Store::file(path, password));
    given.non_empty("ssl.truststore.certificates").map(|pem| Store::Pem(pem.into())).or(file)
}

fn key_store(given: &mut Properties<'_>) -> Result<Option<Store>> {
    let password = given.non_empty("ssl.keystore.password");
    let file = given.non_empty("ssl.keystore.location").map(|path| Store::file(path, password));
    match (given.non_empty("ssl.keystore.key"), given.non_empty("ssl.keystore.certificate.chain")) {
        (Some(key), Some(chain)) => Ok(Some(Store::Pem(Secret(format!("{key}\n{chain}"))))),
        (None, None) => Ok(file),
        _ => Err(Error::invalid(
            "properties 'ssl.keystore.key' and 'ssl.keystore.certificate.chain' must be set together",
        )),
    }
}

/// Rejects unsupported store types. For the supported types, the actual format is detected from the file's contents.
fn check_store_type(given: &mut Properties<'_>, name: &str) -> Result<()> {
    match given.non_empty(name) {
        Some(kind) if !["JKS", "JCEKS", "PKCS12", "PEM"].iter().any(|known| known.eq_ignore_ascii_case(kind)) => {
            Err(Error::new(Code::Unsupported, format!("property '{name}': {kind} stores are not supported"))
                .with_hint("Use JKS, PKCS12 or PEM."))
        }
        _ => Ok(()),
    }
}

/// `ssl.protocol` sets the highest version, and `ssl.enabled.protocols` lists the allowed ones. Versions before 1.2 are never offered.
fn versions(given: &mut Properties<'_>) -> TlsVersions {
    let is_limited_to_12 = given.text("ssl.protocol").is_some_and(|highest| highest.eq_ignore_ascii_case("TLSv1.2"));
    let enabled = given.text("ssl.enabled.protocols").unwrap_or_default();
    let is_enabled = |version: &str| enabled.split(',').any(|listed| listed.trim().eq_ignore_ascii_case(version));
    match (is_enabled("TLSv1.2"), is_enabled("TLSv1.3")) {
        (false, true) => TlsVersions::Only13,
        (true, false) => TlsVersions::Only12,
        _ if is_limited_to_12 => TlsVersions::Only12,
        _ => TlsVersions::All,
    }
}
