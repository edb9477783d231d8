//! Selects the CA and token for a command, and stores the credentials of `weir login`.
//!
//! The token comes from the first available source:
//!
//! 1. `WEIR_TOKEN`.
//! 2. The file given by `--token-file`.
//! 3. The token that `weir login` saved for this cluster.
//! 4. The admin token in the directory of a local cluster.
//!
//! Invariant: the last two are sent only to the cluster that they belong to.

use std::fs::DirBuilder;
use std::io::{Read, Write};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use weir_types::access::Secret;
use weir_types::{Code, Error, Result};

use crate::args::Global;
use crate::cluster::file::ClusterFile;
use crate::{connect, identity};

/// The maximum number of bytes read from a token file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The credentials that `weir login` saved for a cluster.
#[derive(Serialize, Deserialize)]
pub(crate) struct Saved {
    /// The comma-separated addresses of the JobManagers.
    pub jobmanager: String,
    /// The address of the stream store.
    pub store: String,
    /// The path of the CA file.
    pub ca: Option<PathBuf>,
    pub token: String,
}

/// The CA that a command trusts, and the token that authenticates its user.
pub(crate) struct Login {
    /// The path of the cluster's CA file, or `None` to connect without TLS.
    pub ca: Option<PathBuf>,
    pub token: Option<Secret>,
}

/// Finds the credentials for the cluster that the command addresses.
///
/// # Errors
/// `FAILED_PRECONDITION` if other users can read a token file; `IO`.
pub(crate) fn find(global: &Global) -> Result<Login> {
    let is_local = global.jobmanager.is_none() && global.store.is_none();
    // Ignore an unreadable cluster file here, because address resolution reports it.
    let is_secured = || ClusterFile::read(&global.dir).ok().flatten().is_some_and(|file| file.secured);
    let local =
        Some(ClusterFile::security(&global.dir)).filter(|local| is_local && is_secured() && local.ca().exists());
    let saved = saved()?.into_iter().find(|saved| match (&global.jobmanager, &global.store) {
        (None, Some(store)) => overlap(&saved.store, store),
        _ => connect::jobmanager_address(global).is_ok_and(|address| overlap(&saved.jobmanager, &address)),
    });
    let ca =
        global.ca.clone().or_else(|| local.as_ref().map(|local| local.ca())).or_else(|| saved.as_ref()?.ca.clone());
    let token =
        match (std::env::var("WEIR_TOKEN").ok().filter(|token| !token.trim().is_empty()), &global.token_file, saved) {
            (Some(token), ..) => Some(token),
            (None, Some(file), _) => Some(read_private(file)?),
            (None, None, Some(saved)) => Some(saved.token),
            // Ignore read errors, because only the user who started the cluster can read the admin token.
            (None, None, None) => local.and_then(|local| read_private(&local.admin_token()).ok()),
        };
    Ok(Login { ca, token: token.map(|token| Secret::new(token.trim())) })
}

/// Replaces the saved login for a cluster, or removes it if `login` is `None`. Returns the token file's path if the
/// file was written.
///
/// # Errors
/// See [`find`].
pub(crate) fn keep(jobmanager: &str, login: Option<Saved>) -> Result<Option<PathBuf>> {
    let file =
        file().ok_or_else(|| Error::invalid("cannot store the token: neither HOME nor XDG_CONFIG_HOME is set"))?;
    let mut all = saved()?;
    let count = all.len();
    all.retain(|saved| !overlap(&saved.jobmanager, jobmanager));
    if login.is_none() && all.len() == count {
        return Ok(None);
    }
    // Put the new login first, because several clusters may have the same store address.
    let all: Vec<Saved> = login.into_iter().chain(all).collect();
    write_private(&file, &format!("{:#}\n", serde_json::json!(all)))
        .map_err(|error| Error::io(format!("could not write {}", file.display()), &error))?;
    Ok(Some(file))
}

fn file() -> Option<PathBuf> {
    identity::default_file(|variable| std::env::var_os(variable)).map(|config| config.with_file_name("tokens.json"))
}

fn saved() -> Result<Vec<Saved>> {
    let Some(file) = file().filter(|file| file.exists()) else { return Ok(Vec::new()) };
    serde_json::from_str(&read_private(&file)?).map_err(|error| {
        Error::new(Code::Corrupt, format!("{} is damaged at line {}", file.display(), error.line()))
            .with_hint("Delete it, and log in again.")
    })
}

/// Returns whether two comma-separated lists have an address in common.
fn overlap(these: &str, those: &str) -> bool {
    these.split(',').any(|this| those.split(',').any(|that| connect::host_port(this) == connect::host_port(that)))
}

fn read_private(path: &Path) -> Result<String> {
    let failed = |error: std::io::Error| Error::io(format!("could not read the token in {}", path.display()), &error);
    let file = std::fs::File::open(path).map_err(failed)?;
    if file.metadata().map_err(failed)?.permissions().mode() & 0o077 != 0 {
        return Err(Error::new(
            Code::FailedPrecondition,
            format!("other users can read the token in {}", path.display()),
        )
        .with_hint(format!(
            "Run `chmod 600 {}`, and have the token revoked if it may have been read.",
            path.display()
        )));
    }
    let mut text = String::new();
    file.take(FILE_BYTES_MAX).read_to_string(&mut text).map_err(failed)?;
    Ok(text)
}

/// Atomically replaces a file with one that is never readable by other users.
fn write_private(path: &Path, text: &str) -> std::io::Result<()> {
    let directory = path.parent().unwrap_or(path);
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let mut file = tempfile::NamedTempFile::new_in(directory)?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    Ok(file.persist(path).map(drop)?)
}
