//! Distributes credentials to the stream store. The leader sends the whole keyring after every change and also
//! periodically.
//!
//! Invariant: a job's token is valid for the streams in its graph until the job has ended.

use std::time::Duration;

use tokio::sync::watch;
use weir_access::{JobStreams, JobToken, Keyring, tokens};
use weir_coordination::metadata::JobRecord;
use weir_store_client::StoreClient;
use weir_types::access::Secret;
use weir_types::ids::JobId;
use weir_types::{Error, Result};

use super::Authorizer;
use super::scope::{stream, tables};

/// The interval at which an unchanged keyring is resent, in case the store was replaced. `RETRY_INTERVAL` applies after
/// a failure.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// How long a request that changed a token waits for the store to receive the change.
const PATIENCE: Duration = Duration::from_secs(5);

/// Tracks keyring changes and their delivery to the store.
#[derive(Default)]
pub(super) struct Telling {
    made: watch::Sender<u64>,
    /// The change count at the last delivery attempt, and whether that attempt succeeded.
    tried: watch::Sender<(u64, bool)>,
}

impl Authorizer {
    /// Schedules a keyring update for the store, because the keyring may have changed.
    pub(crate) fn tell_store(&self) {
        self.0.telling.made.send_modify(|made| *made += 1);
    }

    /// Schedules a keyring update and waits for it, with a timeout. Returns whether the store has received it.
    pub(crate) async fn store_is_told(&self) -> bool {
        self.tell_store();
        let made = *self.0.telling.made.borrow();
        let mut tried = self.0.telling.tried.subscribe();
        let tried = tokio::time::timeout(PATIENCE, tried.wait_for(|(up_to, _)| *up_to >= made)).await;
        tried.is_ok_and(|tried| tried.is_ok_and(|tried| tried.1))
    }

    /// Returns the token with which a job authenticates to the store, or `None` if security is disabled.
    pub(crate) fn token_of(&self, job: &JobId) -> Option<Secret> {
        let token = self.state(|state| state.access.job_key.as_ref().map(|key| tokens::of_job(key, job)));
        token.ok().flatten().filter(|_| self.0.is_secured)
    }

    /// Returns the path roots of a job's namespace.
    pub(crate) fn roots_of(&self, job: &JobId) -> Vec<String> {
        let bounds = self.state(|state| state.jobs.get(job).map(|record| self.0.config.bounds(&record.namespace)));
        bounds.ok().flatten().unwrap_or_default().roots().collect()
    }

    /// Keeps the store's keyring up to date. Never returns, so the caller must cancel it when leadership ends.
    pub(crate) async fn keep_store_told(&self, store: &StoreClient) {
        let mut made = self.0.telling.made.subscribe();
        loop {
            let up_to = *made.borrow_and_update();
            let told = async { store.set_keyring(self.keyring()?).await }.await;
            let is_told =
                told.inspect_err(|error| tracing::debug!(%error, "could not send the keyring to the store")).is_ok();
            self.0.telling.tried.send_replace((up_to, is_told));
            let pause = if is_told { REPEAT_INTERVAL } else { RETRY_INTERVAL };
            let _changed_or_due = tokio::time::timeout(pause, made.changed()).await;
        }
    }

    fn keyring(&self) -> Result<String> {
        let mut keyring = Keyring::clone(&self.0.keys.keyring());
        self.state(|state| {
            keyring.tokens = state.access.tokens.clone();
            for job in state.jobs_with_tokens() {
                let hashes = state.job_keys(job).map(|key| tokens::hash(&tokens::of_job(key, &job.id)));
                keyring.jobs.extend(hashes.map(|hash| (hash, job_token(job))));
            }
        })?;
        serde_json::to_string(&keyring)
            .map_err(|error| Error::internal("could not encode the keyring").with_detail(error.to_string()))
    }
}

fn job_token(job: &JobRecord) -> JobToken {
    let streams = |are_written: bool| {
        let tables = tables(&job.graph).filter(|(_, is_written)| *is_written == are_written);
        tables.filter_map(|(table, _)| stream(table).ok()?).collect()
    };
    let streams = JobStreams { job: job.id.clone(), reads: streams(false), writes: streams(true) };
    JobToken { owner: job.owner.clone(), streams }
}
