//! Asks the leader how well the jobs keep up with their input. The replicated log cannot tell, because it has no entry for
//! a backlog or for a source that cannot connect.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use weir_types::refresh::{Delay, RefreshStatus};
use weir_types::time::Millis;

use super::{Replica, publish};
use crate::leader::LeaderClient;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Replica {
    /// Keeps the delays and the progress of all tables current, for as long as the process runs.
    pub(crate) async fn follow_refreshes(&self, leader: &LeaderClient) {
        let mut unanswered_since = None;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if self.jobs.lock().values().all(|followed| followed.job.state.is_terminal()) {
                continue;
            }
            let asked_at = Millis(u64::try_from(chrono::Utc::now().timestamp_millis()).unwrap_or(0));
            let statuses = match leader.refreshes().await {
                Ok(statuses) => {
                    unanswered_since = None;
                    statuses
                }
                Err(error) => {
                    if unanswered_since.is_none() {
                        tracing::warn!(%error, "could not ask the leader whether the materialized tables are current");
                    }
                    self.without_leader(*unanswered_since.get_or_insert(asked_at))
                }
            };
            self.set_refreshes(&statuses);
        }
    }

    /// Returns the statuses that apply while no leader answers, because no checkpoint can arrive then.
    fn without_leader(&self, since: Millis) -> Vec<RefreshStatus> {
        let cause = "has no leading JobManager that this server can reach";
        let delay = Delay { since, cause: cause.to_owned(), tables: Vec::new() };
        let status = |job| RefreshStatus { job, delays: vec![delay.clone()], progress: format!("its job {cause}") };
        self.jobs.lock().keys().cloned().map(status).collect()
    }

    fn set_refreshes(&self, statuses: &[RefreshStatus]) {
        let mut jobs = self.jobs.lock();
        let mut namespaces = BTreeSet::new();
        for (id, followed) in jobs.iter_mut() {
            let status = statuses.iter().find(|status| status.job == *id);
            if followed.refresh.as_deref() != status {
                followed.refresh = status.cloned().map(Arc::new);
                namespaces.insert(followed.job.namespace.clone());
            }
        }
        for namespace in namespaces {
            self.published.send_modify(|published| publish(published, &jobs, &namespace));
        }
    }
}
