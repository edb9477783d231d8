//! Begins a connection: cancel requests, the login, and the session's first settings.
//!
//! Invariant: a client without a token is admitted only if the cluster is unsecured or the client is a local admin. Its
//! calls then use the JobManager's own identity.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use pgwire::messages::startup::{Authentication, BackendKeyData, NegotiateProtocolVersion, SecretKey, Startup};
use pgwire::messages::{PgWireFrontendMessage, ProtocolVersion};
use weir_net::{Connection, Peer};
use weir_types::access::Secret;
use weir_types::quota::or_default;
use weir_types::{Code, Error};

use super::SessionRegistry;
use super::session::Session;
use super::wire::Wire;
use crate::error::{StatementError, StatementResult, state};
use crate::leader::Login;
use crate::sql::{Engine, Scope, SessionSettings};

/// The time that a client has for each message of its login.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the last error of a connection waits for a client that has stopped reading.
const FAREWELL_TIMEOUT: Duration = Duration::from_secs(1);
/// The user name with which a local admin is never asked for a password.
const LOCAL_ADMIN: &str = "weir";
/// The prefix of the startup parameters that ask for extensions of the protocol.
const EXTENSION_PREFIX: &str = "_pq_.";

/// Serves one connection until it ends.
pub(super) async fn serve(connection: Connection, engine: Arc<Engine>, sessions: Arc<SessionRegistry>) {
    let peer = connection.peer().clone();
    let mut wire = Wire::new(connection);
    if let Err(error) = Box::pin(run(&mut wire, &peer, engine, &sessions)).await {
        wire.send_error("FATAL", &error);
    }
    let _gone = tokio::time::timeout(FAREWELL_TIMEOUT, wire.close()).await;
}

async fn run(
    wire: &mut Wire,
    peer: &Peer,
    engine: Arc<Engine>,
    sessions: &Arc<SessionRegistry>,
) -> StatementResult<()> {
    let startup = match receive(wire).await? {
        PgWireFrontendMessage::Startup(startup) => startup,
        PgWireFrontendMessage::CancelRequest(request) => {
            request.secret_key.as_i32().inspect(|secret| sessions.cancel((request.pid, *secret)));
            return Ok(());
        }
        _ => return Err(unexpected_message()),
    };
    let mut parameters = negotiate(wire, startup);
    let name = parameters.remove("user").unwrap_or_default();
    let namespace = or_default(parameters.remove("database").unwrap_or_default());
    // A client sends its password only when asked, and libpq gives up if it has none. A local admin therefore chooses by
    // the user name, once there are tokens that a password could be.
    let is_local_admin = peer.secured && peer.is_local_admin();
    let may_have_token = is_local_admin && engine.leader.open_tables(&Login::Trusted, &namespace).await?.has_users;
    let needs_no_token = !peer.secured || (is_local_admin && (name == LOCAL_ADMIN || !may_have_token));
    let login = if needs_no_token { Login::Trusted } else { log_in(wire, peer).await? };
    let grant = engine.leader.open_tables(&login, &namespace).await?;
    let registration = sessions.register()?;
    let user = if matches!(login, Login::Trusted) { name } else { grant.user.clone() };
    let mut scope = Scope::new(
        namespace.clone(),
        user,
        login.clone(),
        grant.rights.clone(),
        grant.log_index,
        engine.statement_timeout,
    );
    wire.send(&Authentication::Ok);
    if needs_no_token && may_have_token {
        wire.send_warning(
            "connected as the local admin without a password; to log in with a token, use a user name other than weir",
        );
    }
    wire.end_login();
    let (process, secret) = registration.key;
    scope.process_id = process;
    scope.settings = Arc::new(initial_settings(&scope.user, parameters)?);
    let mut session = Session::new(wire, Arc::clone(&engine), scope, Arc::clone(&registration.cancellation));
    session.wire.send(&BackendKeyData::new(process, SecretKey::I32(secret)));
    // Dropping the session ends its statements, even if its client has stopped reading.
    let revocation = tokio::spawn(async move { engine.leader.revocation(grant, &login, &namespace).await });
    let revocation = tokio_util::task::AbortOnDropHandle::new(revocation);
    tokio::select! {
        biased;
        ended = Box::pin(session.run()) => ended.map_err(connection_error),
        Ok(error) = revocation => Err(error.into()),
    }
}

/// Declines newer versions and extensions of the protocol, and returns the other parameters.
fn negotiate(wire: &mut Wire, startup: Startup) -> BTreeMap<String, String> {
    let (extensions, parameters): (BTreeMap<_, _>, _) =
        startup.parameters.into_iter().partition(|(name, _)| name.starts_with(EXTENSION_PREFIX));
    if startup.protocol_number_minor > 0 || !extensions.is_empty() {
        wire.send(&NegotiateProtocolVersion::new(
            ProtocolVersion::PROTOCOL3_0.into(),
            extensions.into_keys().collect(),
        ));
    }
    parameters
}

/// Returns the settings of a startup message, including those in its command-line `options`.
fn initial_settings(user: &str, mut parameters: BTreeMap<String, String>) -> StatementResult<SessionSettings> {
    // A backslash keeps a space from ending an option. The protocol's strings never contain NUL.
    let options = parameters.remove("options").unwrap_or_default().replace("\\ ", "\0");
    let options: Vec<String> = options.split_whitespace().map(|option| option.replace('\0', " ")).collect();
    let options =
        options.iter().filter_map(|option| option.trim_start_matches("--").trim_start_matches("-c").split_once('='));
    let parameters = parameters.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    SessionSettings::new(user, &parameters.chain(options).collect::<Vec<_>>())
}

async fn log_in(wire: &mut Wire, peer: &Peer) -> StatementResult<Login> {
    if !peer.tls && !peer.is_loopback() {
        let error = Error::new(Code::Unauthenticated, "a connection from another machine must use TLS");
        return Err(error.with_hint("Connect with sslmode=verify-ca, and the cluster's CA as sslrootcert.").into());
    }
    wire.send(&Authentication::CleartextPassword);
    let PgWireFrontendMessage::PasswordMessageFamily(message) = receive(wire).await? else {
        return Err(unexpected_message());
    };
    let password = message.into_password().map_err(|_| unexpected_message())?.password;
    if password.trim().is_empty() {
        if peer.is_local_admin() {
            return Ok(Login::Trusted);
        }
        let error = Error::new(Code::Unauthenticated, "authentication required");
        return Err(error.with_hint("Ask an admin for a token, and use it as the password.").into());
    }
    Ok(Login::Token(Secret::new(password.trim())))
}

async fn receive(wire: &mut Wire) -> StatementResult<PgWireFrontendMessage> {
    let received = tokio::time::timeout(LOGIN_TIMEOUT, wire.receive()).await;
    received.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into())).map_err(connection_error)
}

fn connection_error(error: io::Error) -> StatementError {
    state::PROTOCOL_VIOLATION.error(error.to_string())
}

fn unexpected_message() -> StatementError {
    state::PROTOCOL_VIOLATION.error("unexpected message during the login")
}
