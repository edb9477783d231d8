//! TLS handshakes and the translation of their errors.

use std::io;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{AlertDescription, CertificateError, ClientConfig};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use weir_tls_client::TlsOptions;
use weir_types::{Code, Error, Result};

use super::{WRONG_LISTENER, lost};

/// Caches the TLS configuration, so that connections share the parsed stores and can resume sessions.
#[derive(Default)]
pub(super) struct Encryption(Mutex<Option<Arc<ClientConfig>>>);

impl Encryption {
    /// Performs the handshake on a new connection to a host.
    pub(super) async fn wrap(
        &self,
        options: &TlsOptions,
        host: &str,
        stream: TcpStream,
    ) -> Result<TlsStream<TcpStream>> {
        let config = self.config(options).await?;
        let name = ServerName::try_from(host.to_owned())
            .map_err(|_| Error::invalid(format!("'{host}' is not a valid host name for TLS")))?;
        TlsConnector::from(config).connect(name, stream).await.map_err(|error| match tls_error(&error) {
            Some(rustls::Error::InvalidMessage(_)) => {
                Error::unavailable("the server does not use TLS on this port").with_hint(WRONG_LISTENER)
            }
            Some(error) => handshake_failure(error),
            None => lost(error),
        })
    }

    /// Makes the next connection read the stores again, which may have been renewed.
    pub(super) async fn reload(&self) {
        *self.0.lock().await = None;
    }

    /// Returns the configuration, and reads the stores if it is not cached.
    pub(super) async fn config(&self, options: &TlsOptions) -> Result<Arc<ClientConfig>> {
        let mut cached = self.0.lock().await;
        if let Some(config) = &*cached {
            return Ok(Arc::clone(config));
        }
        let options = options.clone();
        let config = tokio::task::spawn_blocking(move || options.client_config())
            .await
            .map_err(|error| Error::internal("TLS cannot be set up").with_detail(error.to_string()))??;
        Ok(Arc::clone(cached.insert(Arc::new(config))))
    }
}

/// Returns the error for a server that has rejected the client's certificate. In TLS 1.3 this shows only in the first read after the handshake.
pub(super) fn rejected_client(error: &io::Error) -> Option<Error> {
    tls_error(error).filter(|error| is_client_rejection(error)).map(handshake_failure)
}

fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

fn is_client_rejection(error: &rustls::Error) -> bool {
    use AlertDescription as A;
    matches!(
        error,
        rustls::Error::AlertReceived(
            A::BadCertificate
                | A::CertificateExpired
                | A::CertificateRequired
                | A::CertificateRevoked
                | A::CertificateUnknown
                | A::UnknownCA
                | A::UnsupportedCertificate
        )
    )
}

fn handshake_failure(error: &rustls::Error) -> Error {
    if let rustls::Error::InvalidCertificate(CertificateError::Other(other)) = error
        && let Some(explained) = other.0.downcast_ref::<Error>()
    {
        return explained.clone();
    }
    let hint = if is_client_rejection(error) {
        "The server requires a client certificate that it trusts: check ssl.keystore.*."
    } else {
        "The server must offer TLS 1.2 or 1.3 with ECDHE, and have an RSA key of at least 2048 bits, an ECDSA key on P-256 or P-384, \
         or an Ed25519 key."
    };
    Error::new(Code::FailedPrecondition, "the TLS handshake failed").with_detail(error.to_string()).with_hint(hint)
}
