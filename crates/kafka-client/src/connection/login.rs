//! SASL authentication of a new connection.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use kafka_protocol::protocol::StrBytes;
use tokio::time::Instant;
use weir_types::{Code, Error, Result};

use super::Connection;
use super::scram::Exchange;
use super::{msk_iam, token};
use crate::answers;
use crate::config::{Login, MSK_IAM, Scram, Secret, TokenSource};
use crate::failure::check;

/// An effectively unlimited request timeout. The connection timeout already bounds authentication.
const PATIENCE: Duration = Duration::from_secs(3600);

impl Connection {
    /// Authenticates with the broker at `host`.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the broker rejects the credentials.
    pub(super) async fn log_in(&mut self, login: &Login, host: &str) -> Result<()> {
        let mechanism = match login {
            Login::Plain { .. } => "PLAIN",
            Login::Scram { hash: Scram::Sha256, .. } => "SCRAM-SHA-256",
            Login::Scram { hash: Scram::Sha512, .. } => "SCRAM-SHA-512",
            Login::OAuth { .. } => "OAUTHBEARER",
            Login::MskIam(_) => MSK_IAM,
        };
        let handshake = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(mechanism));
        let (code, known) = self.call(&handshake, 1, PATIENCE, answers::mechanisms).await?;
        check(code, || format!("the broker does not support SASL mechanism {mechanism}, only {}", known.join(", ")))?;
        let lifetime_ms = match login {
            Login::Plain { user, password } => self.authenticate(format!("\0{user}\0{}", password.0)).await?.1,
            Login::Scram { hash, user, password, is_delegation_token } => {
                let extensions = if *is_delegation_token { ",tokenauth=true" } else { "" };
                let exchange = Exchange::new(*hash, user, extensions)?;
                let (challenge, _) = self.authenticate(exchange.first()).await?;
                let (proof, expected) = exchange.prove(&password.0, &challenge)?;
                let (answer, lifetime_ms) = self.authenticate(proof).await?;
                expected.check(&answer)?;
                lifetime_ms
            }
            Login::OAuth { source, extensions } => self.present_token(source, extensions).await?,
            Login::MskIam(login) => self.authenticate(msk_iam::message(login, host).await?).await?.1,
        };
        // Stop using the connection after 80% of the session lifetime, before the broker requires re-authentication.
        let lifetime = u64::try_from(lifetime_ms).ok().filter(|ms| *ms > 0);
        self.login_until = lifetime.map(|ms| Instant::now() + Duration::from_millis(ms / 10 * 8));
        Ok(())
    }

    /// Sends the initial response of RFC 7628 and returns the session lifetime in milliseconds.
    async fn present_token(&mut self, source: &TokenSource, extensions: &[(String, Secret)]) -> Result<i64> {
        let token = token::get(source).await?;
        let extensions: Vec<String> =
            extensions.iter().map(|(name, value)| format!("{name}={}\x01", value.0)).collect();
        let error = match self.authenticate(format!("n,,\x01auth=Bearer {token}\x01{}\x01", extensions.concat())).await
        {
            Ok((challenge, lifetime_ms)) if challenge.is_empty() => return Ok(lifetime_ms),
            Ok((challenge, _)) => Error::new(Code::FailedPrecondition, "the broker rejected the token")
                .with_detail(String::from_utf8_lossy(&challenge)),
            Err(error) => error,
        };
        if !error.code.is_retryable() {
            token::discard(source, &token).await;
        }
        Err(error)
    }

    /// Sends one SASL message. Returns the broker's next challenge and the session lifetime in milliseconds.
    async fn authenticate(&mut self, message: String) -> Result<(Bytes, i64)> {
        let version = self.version::<SaslAuthenticateRequest>((0, 2))?;
        let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
        let answer = self.call(&request, version, PATIENCE, |fields| answers::authenticated(fields, version));
        let (code, message, challenge, lifetime_ms) = answer.await?;
        check(code, || "SASL authentication failed".to_owned()).map_err(|error| {
            let is_refusal = ResponseError::try_from_code(code) == Some(ResponseError::SaslAuthenticationFailed);
            if is_refusal && !message.is_empty() { error.with_detail(message) } else { error }
        })?;
        Ok((challenge, lifetime_ms))
    }
}
