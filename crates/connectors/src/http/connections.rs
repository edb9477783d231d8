//! The connections of a table, with their TLS settings. A client certificate is a credential, so connections that must not
//! present it have a pool of their own.

use std::fs::File;
use std::io::Read;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tokio::sync::OnceCell;
use weir_connector_kinds::http::options::{
    ANY_CERTIFICATE, CLIENT_CERTIFICATE, CLIENT_KEY, SERVER_CERTIFICATES, STORE, STORE_PASSWORD,
};
use weir_connector_kinds::http::{Settings, files};
use weir_net::outbound::{HostPolicy, HttpClient, HttpUrl};
use weir_tls_client::{Secret, Store, TlsOptions};
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use super::internal;

const FILE_BYTES_MAX: u64 = 4 << 20;

pub(super) struct Connections {
    table: ConnectorSpec,
    plain: HttpClient,
    /// The clients for `https` without and with the client certificate. A redirect can lead to either.
    encrypted: [OnceCell<HttpClient>; 2],
}

impl Connections {
    pub(super) fn new(table: &ConnectorSpec, settings: &Settings) -> Result<Self> {
        let plain = HttpClient::new(HostPolicy::of(table)?, None, settings.response_bytes_max)
            .with_connect_timeout(settings.connect_timeout)
            .with_concurrency(settings.concurrency);
        Ok(Self { table: table.clone(), plain, encrypted: Default::default() })
    }

    /// Returns the client for a URL, and loads the certificates when they are first needed.
    pub(super) async fn to(&self, url: &HttpUrl, has_credentials: bool) -> Result<&HttpClient> {
        if !url.is_https() {
            return Ok(&self.plain);
        }
        let load = || async {
            let table = self.table.clone();
            let loading = tokio::task::spawn_blocking(move || tls_options(&table, has_credentials)?.client_config());
            let config = loading.await.map_err(internal)?.map_err(|error| {
                Error::new(error.code, "the files in the options 'http.security.…' cannot be used")
                    .with_detail(error.to_string())
            })?;
            Ok(self.plain.with_tls(Arc::new(config)))
        };
        self.encrypted[usize::from(has_credentials)].get_or_try_init(load).await
    }
}

fn tls_options(table: &ConnectorSpec, has_credentials: bool) -> Result<TlsOptions> {
    let pem =
        |key: &str, label: &str| files(table, key).map(|path| read_as_pem(path, label)).collect::<Result<String>>();
    let store = |text: String| (!text.is_empty()).then_some(Store::Pem(Secret(text)));
    let added = store(pem(SERVER_CERTIFICATES, "CERTIFICATE")?);
    let identity = pem(CLIENT_CERTIFICATE, "CERTIFICATE")? + &pem(CLIENT_KEY, "PRIVATE KEY")?;
    Ok(TlsOptions {
        adds_system_roots: added.is_some(),
        trust_store: added.or(table.text(STORE).map(|path| Store::file(path, table.text(STORE_PASSWORD)))),
        key_store: store(identity).filter(|_| has_credentials),
        accepts_any_certificate: table.boolean(ANY_CERTIFICATE, false)?,
        ..TlsOptions::default()
    })
}

/// Reads a PEM file, or converts a DER file whose contents have this PEM label.
fn read_as_pem(path: &str, label: &str) -> Result<String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    read.map_err(|error| Error::invalid(format!("{path} cannot be read: {error}")))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(Error::invalid(format!("{path} is too large for a certificate or a key")));
    }
    let text = String::from_utf8_lossy(&bytes);
    if text.contains("-----BEGIN ") {
        return Ok(format!("{text}\n"));
    }
    Ok(format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", STANDARD.encode(&bytes)))
}
