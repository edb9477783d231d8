//! `weir login`, `weir logout`, `weir whoami`, `weir token …`, `weir audit`.

use std::io::{BufRead, IsTerminal, Read, StdinLock};

use rustix::termios::{OptionalActions, tcgetattr, tcsetattr};
use serde_json::{Value, json};
use weir_access::tokens;
use weir_api_json::access::{Identity, Token, token_state};
use weir_proto::pb::access::v1 as pb;
use weir_proto::pb::client::v1::ClusterStatusRequest;
use weir_service::report;
use weir_types::access::{AuditRecord, Secret};
use weir_types::{Code, Error, Result};

use crate::args::Global;
use crate::args::access::{AuditArgs, TokenCommand};
use crate::connect::{self, JobManager};
use crate::{login, output, time};

/// The maximum length of a token, which must fit into a request header.
const TOKEN_BYTES_MAX: u64 = 64 << 10;

/// Runs `weir login`, which saves a token if the cluster accepts it.
pub(crate) async fn login(global: &Global) -> Result<()> {
    let token = typed_token()?;
    let ca = login::find(global)?.ca.map(|ca| std::path::absolute(&ca).unwrap_or(ca));
    connect::install_with(ca.as_deref(), Some(&token))?;
    let identity = identity(global).await?;
    if identity.login == "open" {
        return Err(Error::new(Code::FailedPrecondition, "this cluster has no authentication: security is disabled"));
    }
    let store = match &global.store {
        Some(store) => store.clone(),
        None => {
            let status = |mut jobmanager: JobManager, request| async move { jobmanager.cluster_status(request).await };
            connect::ask(global, ClusterStatusRequest {}, status).await?.store_address
        }
    };
    let jobmanager = connect::jobmanager_address(global)?;
    let saved = login::Saved { jobmanager: jobmanager.clone(), store, ca, token: token.reveal().to_owned() };
    if let Some(file) = login::keep(&jobmanager, Some(saved))? {
        report::say(&format!("The token is stored in {}.\n", file.display()));
    }
    show(global, &identity)
}

/// `weir logout`.
pub(crate) fn logout(global: &Global) -> Result<()> {
    let address = connect::jobmanager_address(global)?;
    let was_kept = login::keep(&address, None)?.is_some();
    match (global.json, was_kept) {
        (true, _) => output::print_json(&json!({ "logged_out": was_kept })),
        (false, true) => output::print(&format!(
            "The token for {address} was removed locally; it remains valid until it is revoked.\n"
        )),
        (false, false) => output::print(&format!("No token is stored for {address}.\n")),
    }
}

/// `weir whoami`.
pub(crate) async fn whoami(global: &Global) -> Result<()> {
    show(global, &identity(global).await?)
}

async fn identity(global: &Global) -> Result<pb::Identity> {
    connect::ask(
        global,
        pb::WhoAmIRequest {},
        |mut jobmanager, request| async move { jobmanager.who_am_i(request).await },
    )
    .await
}

fn show(global: &Global, identity: &pb::Identity) -> Result<()> {
    let pb::Identity { user, login, roles, expires_at_ms } = identity;
    if global.json {
        return output::print_view(&Identity::from(identity));
    }
    let roles = if roles.is_empty() { "no role".to_owned() } else { roles.join(", ") };
    let until = expires_at_ms.map(|at| format!(", until {}", time::moment(at))).unwrap_or_default();
    output::print(&format!("{user}: {roles} ({login}{until})\n"))
}

/// Reads a token from standard input. A command-line argument would be visible to every user of the machine.
fn typed_token() -> Result<Secret> {
    let mut input = std::io::stdin().lock();
    let line = if input.is_terminal() {
        prompt_without_echo("Token: ", &mut input)
    } else {
        input.take(TOKEN_BYTES_MAX).lines().next().unwrap_or_else(|| Ok(String::new()))
    };
    let line = line.map_err(|error| Error::io("could not read a token", &error))?;
    if line.trim().is_empty() {
        return Err(Error::invalid("there is no token on standard input")
            .with_hint("An admin can create one with `weir token create`."));
    }
    Ok(Secret::new(line.trim()))
}

/// Reads a line from the terminal without showing it. Raw mode lifts the terminal's limit on the length of a line, and
/// keeps Ctrl-C from ending the process before the terminal is restored.
fn prompt_without_echo(prompt: &str, terminal: &mut StdinLock<'_>) -> std::io::Result<String> {
    let original = tcgetattr(&*terminal)?;
    let mut raw = original.clone();
    raw.make_raw();
    tcsetattr(&*terminal, OptionalActions::Now, &raw)?;
    report::say(prompt);
    let line = read_raw_line(&mut *terminal);
    tcsetattr(&*terminal, OptionalActions::Now, &original)?;
    report::say("\n");
    line
}

/// Reads keys until Enter. Ctrl-C and Ctrl-D return an empty line.
fn read_raw_line(keys: impl BufRead) -> std::io::Result<String> {
    const CTRL_C: u8 = 0x03;
    const CTRL_D: u8 = 0x04;
    const BACKSPACE: u8 = 0x7f;
    let mut line = Vec::new();
    for key in keys.take(TOKEN_BYTES_MAX).bytes() {
        match key? {
            b'\r' | b'\n' => break,
            CTRL_C | CTRL_D => return Ok(String::new()),
            BACKSPACE => line.truncate(line.len().saturating_sub(1)),
            byte => line.push(byte),
        }
    }
    Ok(String::from_utf8_lossy(&line).into_owned())
}

/// `weir token …`.
pub(crate) async fn token(global: &Global, command: TokenCommand) -> Result<()> {
    match command {
        TokenCommand::Create { user, roles, expires_in, note } => {
            let secret = tokens::draw()?;
            let hash = tokens::hash(&secret).into();
            let lifetime_ms = connect::timeout_ms(expires_in);
            let request = pb::CreateTokenRequest { hash, user, roles, lifetime_ms, note: note.unwrap_or_default() };
            let create = |mut jobmanager: JobManager, request| async move { jobmanager.create_token(request).await };
            let token = warned(connect::ask(global, request, create).await?);
            if global.json {
                let mut shown = token_json(&token);
                shown["token"] = json!(secret.reveal());
                return output::print_json(&shown);
            }
            report::say(&format!("Token {} of {} will not be shown again.\n", token.id, token.user));
            output::print(&format!("{}\n", secret.reveal()))
        }
        TokenCommand::List { all } => {
            let list = |mut jobmanager: JobManager, request| async move { jobmanager.list_tokens(request).await };
            let mut tokens = connect::ask(global, pb::ListTokensRequest {}, list).await?.tokens;
            tokens.retain(|token| all || state(token) == "good");
            if global.json {
                return output::print_json(&tokens.iter().map(token_json).collect());
            }
            let row = |token: pb::Token| {
                let state = state(&token).to_owned();
                let expires = token.expires_at_ms.map_or("never".to_owned(), time::moment);
                vec![
                    token.id,
                    token.user,
                    token.roles.join(","),
                    state,
                    time::moment(token.created_at_ms),
                    expires,
                    token.note,
                ]
            };
            let header = ["id", "user", "roles", "state", "created", "expires", "note"];
            output::print(&output::table(&header, &[], tokens.into_iter().map(row)))
        }
        TokenCommand::RotateJobKey => rotate_job_key(global).await,
        TokenCommand::Revoke { id } => {
            // Accept the token itself in place of its id, because a user who finds a leaked token does not know the id.
            let id = if tokens::is_one(&id) { tokens::hash(&Secret::new(id)).id().to_owned() } else { id };
            let revoke = |mut jobmanager: JobManager, request| async move { jobmanager.revoke_token(request).await };
            let token = warned(connect::ask(global, pb::RevokeTokenRequest { id }, revoke).await?);
            if global.json {
                return output::print_json(&token_json(&token));
            }
            output::print(&format!("Token {} of {} is revoked.\n", token.id, token.user))
        }
    }
}

async fn rotate_job_key(global: &Global) -> Result<()> {
    let request = pb::RotateJobKeyRequest { request_id: connect::request_id() };
    let rotate = |mut jobmanager: JobManager, request| async move { jobmanager.rotate_job_key(request).await };
    let reply = connect::ask(global, request, rotate).await?;
    output::warn(&reply.warnings);
    if global.json {
        return output::print_json(&json!({ "jobs_with_old_tokens": reply.jobs_with_old_tokens }));
    }
    let mut text = "The job key was replaced.\n".to_owned();
    for job in &reply.jobs_with_old_tokens {
        text += &format!("The old token of job {job} stays valid until the job restarts or ends.\n");
    }
    output::print(&text)
}

fn warned(reply: pb::TokenReply) -> pb::Token {
    output::warn(&reply.warnings);
    reply.token.unwrap_or_default()
}

fn state(token: &pb::Token) -> &'static str {
    token_state(token, time::now_ms())
}

fn token_json(token: &pb::Token) -> Value {
    json!(Token::from((token, time::now_ms())))
}

/// Runs `weir audit`. The JSON output has one line per record, like the servers' audit files.
pub(crate) async fn audit(global: &Global, args: AuditArgs) -> Result<()> {
    let AuditArgs { user, namespace, since, refused, limit } = args;
    let since_ms = since.map(|since| time::parse(&since, time::now_ms())).transpose()?;
    let request = pb::ListAuditRequest { user, namespace, since_ms, refused, limit };
    let list = |mut jobmanager: JobManager, request| async move { jobmanager.list_audit(request).await };
    let records = connect::ask(global, request, list).await?.records;
    let records: Vec<AuditRecord> = records.into_iter().map(TryInto::try_into).collect::<Result<_>>()?;
    if global.json {
        return output::print(&records.iter().map(|record| format!("{}\n", json!(record))).collect::<String>());
    }
    let row = |record: AuditRecord| {
        let AuditRecord { at, user, from, action, namespace, target, outcome, detail, count, .. } = record;
        let times = if count > 1 { format!(" {count} times") } else { String::new() };
        let cells =
            [time::moment(at.0), user, from, action, namespace, target, outcome.as_str().to_owned() + &times, detail];
        cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell }).into()
    };
    let header = ["time", "user", "from", "action", "namespace", "target", "outcome", "detail"];
    output::print(&output::table(&header, &[], records.into_iter().map(row)))
}
