//! Sends the HTTP requests of a bucket's client through the HTTP client of `weir-net`.
//!
//! A timeout limits the time without progress, not the whole transfer. Redirects are not followed.

use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use async_trait::async_trait;
use hyper::Method;
use hyper::header::CONTENT_LENGTH;
use metrics::counter;
use object_store::ClientOptions;
use object_store::client::{self, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use weir_net::outbound::{HostPolicy, HttpClient, Proxy};
use weir_types::{Error, Result};

use crate::failure::Failure;

/// The limit on a response. Objects are read in smaller ranges than this.
const RESPONSE_BYTES_MAX: usize = 32 << 20;

static SYSTEM_ROOTS: LazyLock<RootCertStore> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
});

#[derive(Clone, Debug)]
pub(crate) struct Transport {
    client: HttpClient,
    timeout: Duration,
}

impl Transport {
    pub(crate) fn new(
        hosts: HostPolicy,
        proxy: Option<Proxy>,
        ca_file: Option<&Path>,
        timeout: Duration,
    ) -> Result<Self> {
        let mut roots = SYSTEM_ROOTS.clone();
        if let Some(path) = ca_file {
            let certificates = CertificateDer::pem_file_iter(path).into_iter().flatten().map_while(Result::ok);
            let (added, _) = roots.add_parsable_certificates(certificates);
            if added == 0 {
                return Err(Error::invalid(format!("could not read a certificate from {}", path.display()))
                    .with_hint("object_storage.ca_file must name a PEM file."));
            }
        }
        let tls = ClientConfig::builder_with_provider(Arc::new(weir_net::crypto_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| Error::internal("could not set up TLS").with_detail(error.to_string()))?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self { client: HttpClient::new(hosts, Some(Arc::new(tls)), RESPONSE_BYTES_MAX).with_proxy(proxy), timeout })
    }

    async fn exchange(&self, mut request: HttpRequest) -> Result<HttpResponse, Failure> {
        let method = request.method().clone();
        let sent_bytes = request.body().content_length() as u64;
        if method == Method::PUT || method == Method::POST {
            request.headers_mut().insert(CONTENT_LENGTH, sent_bytes.into());
        }
        let (head, body) = self.client.transfer(request, self.timeout).await?.into_parts();
        counter!("weir_object_store_bytes_total", "direction" => "sent").increment(sent_bytes);
        counter!("weir_object_store_bytes_total", "direction" => "received").increment(body.len() as u64);
        Failure::check_response(&method, &head, &body)?;
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<client::HttpClient> {
        Ok(client::HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.exchange(request).await.map_err(|failure| HttpError::new(HttpErrorKind::Unknown, failure))
    }
}
