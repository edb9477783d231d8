//! Loads the credentials that are not in the replicated state: the bootstrap admin token and the OIDC issuer's keys.
//!
//! Invariant: both can be rotated without a restart, and unauthenticated callers can trigger requests to the issuer
//! only at a limited rate.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use weir_access::jwt::{self, Key};
use weir_access::{Keyring, tokens};
use weir_types::access::Secret;
use weir_types::{Error, Result};

use super::issuer;
use crate::config::AccessConfig;
use crate::snapshots::storage::blocking;

/// The interval at which files are reread, and the minimum interval between requests to the issuer.
const LOOK_INTERVAL: Duration = Duration::from_secs(3);

/// The interval at which the issuer's keys are refreshed when there is no sign that they have changed.
const DISCOVERY_INTERVAL: Duration = Duration::from_mins(1);

/// The bootstrap admin token and the issuer's keys, which are reloaded periodically.
#[derive(Default)]
pub(super) struct Keys {
    admin_token_file: Option<PathBuf>,
    keys_file: Option<PathBuf>,
    /// The current keyring, without the tokens of users and jobs.
    keyring: Mutex<Arc<Keyring>>,
    /// The time of the last fetch from the issuer. The lock is held during a fetch.
    fetched: tokio::sync::Mutex<Option<Instant>>,
}

impl Keys {
    /// Loads the admin token and the issuer's keys from the configured files.
    pub(super) fn read(config: &AccessConfig) -> Result<Self> {
        let admin_token_file = config.admin_token_file.clone();
        let keys_file = config.oidc.keys_file.clone();
        let admin = admin_token_file.as_deref().map(tokens::hash_of_file).transpose()?;
        let mut issuer = config.oidc.issuer()?;
        if let (Some(issuer), Some(file)) = (&mut issuer, &keys_file) {
            issuer.keys = keys_in(file)?;
            if issuer.keys.is_empty() {
                return Err(Error::invalid(format!("{} has no supported signing key", file.display()))
                    .with_hint("Add a public RSA, P-256, P-384 or Ed25519 key."));
            }
        }
        let keyring = Mutex::new(Arc::new(Keyring { admin, issuer, ..Keyring::default() }));
        Ok(Self { admin_token_file, keys_file, keyring, fetched: tokio::sync::Mutex::default() })
    }

    pub(super) fn keyring(&self) -> Arc<Keyring> {
        self.keyring.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn is_admins(&self, token: &Secret) -> bool {
        self.keyring().admin == Some(tokens::hash(token))
    }

    /// Polls for new credentials and calls `changed` after each change. Never returns.
    pub(super) async fn keep_fresh(&self, changed: impl Fn()) {
        loop {
            let file = self.admin_token_file.clone();
            let before = self.keyring();
            // Removing the file revokes its token.
            let admin = blocking(move || file.as_deref().map(tokens::hash_of_file).transpose()).await;
            if self.change(|keyring| keyring.admin = admin.unwrap_or_default()) {
                tracing::info!(is_there = self.keyring().admin.is_some(), "the admin's token has changed");
            }
            let has_keys = before.issuer.as_ref().is_some_and(|issuer| !issuer.keys.is_empty());
            self.fetch(if self.keys_file.is_none() && has_keys { DISCOVERY_INTERVAL } else { LOOK_INTERVAL }).await;
            if self.keyring() != before {
                changed();
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    }

    /// Refetches the issuer's keys if `token` needs an unknown key. Returns whether the keys have changed.
    ///
    /// # Errors
    /// `UNAVAILABLE` if there are no keys with which to verify the token.
    pub(super) async fn fetch_for(&self, token: &Secret) -> Result<bool> {
        if !self.keyring().issuer.as_ref().is_some_and(|issuer| issuer.lacks_key_of(token)) {
            return Ok(false);
        }
        let has_changed = self.fetch(LOOK_INTERVAL).await;
        if self.keyring().issuer.as_ref().is_some_and(|issuer| issuer.keys.is_empty()) {
            return Err(Error::unavailable("the signing keys of the token's issuer are not available")
                .with_hint("See the JobManager's log for the cause."));
        }
        Ok(has_changed)
    }

    /// Fetches the issuer's keys, unless a fetch was attempted within `interval`, and returns whether they have
    /// changed. If the fetch fails, the previous keys stay valid.
    async fn fetch(&self, interval: Duration) -> bool {
        let Some(name) = self.keyring().issuer.as_ref().map(|issuer| issuer.name.clone()) else { return false };
        let mut fetched = self.fetched.lock().await;
        if fetched.is_some_and(|at| at.elapsed() < interval) {
            return false;
        }
        // Record the attempt first, so that a cancelled fetch also counts towards the rate limit.
        *fetched = Some(Instant::now());
        let keys = match self.keys_file.clone() {
            Some(file) => blocking(move || keys_in(&file)).await,
            None => issuer::discover(&name).await,
        };
        *fetched = Some(Instant::now());
        match keys {
            Ok(keys) => {
                self.change(|keyring| keyring.issuer.iter_mut().for_each(|issuer| issuer.keys.clone_from(&keys)))
            }
            Err(error) => {
                tracing::warn!(issuer = name, %error, "could not fetch the issuer's keys");
                false
            }
        }
    }

    /// Applies `change` to the keyring and returns whether the keyring has changed.
    fn change(&self, change: impl FnOnce(&mut Keyring)) -> bool {
        let mut keyring = self.keyring.lock().unwrap_or_else(PoisonError::into_inner);
        let before = keyring.clone();
        change(Arc::make_mut(&mut keyring));
        *keyring != before
    }
}

fn keys_in(file: &Path) -> Result<Vec<Key>> {
    let set = std::fs::read(file).map_err(|error| Error::io(format!("could not read {}", file.display()), &error))?;
    jwt::keys(&set)
}
