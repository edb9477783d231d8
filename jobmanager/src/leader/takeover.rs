//! Initialises a new leader. It ensures that the cluster has an id and uses the current rules, follows moved snapshot
//! roots, and lets the core resume the previous leader's work.

use std::sync::Arc;

use tokio::sync::mpsc;
use weir_access::tokens;
use weir_coordination::leader::{Config as CoreConfig, Core, Event as CoreEvent, Idleness, SlotChecks};
use weir_coordination::metadata::{AccessChange, Command, RULES};
use weir_coordination::scheduler::Config as SchedulerConfig;
use weir_raft_log::Node;
use weir_service::Shutdown;
use weir_state::manifest::ABORT_MARKER_BYTES_MAX;
use weir_store_client::StoreClient;
use weir_types::ids::{ClusterId, Term};
use weir_types::{Error, Result};

use super::Leader;
use super::context::{Context, Services};
use super::store_quotas::StoreQuotas;
use crate::access::Authorizer;
use crate::changelogs::Changelogs;
use crate::cluster::metadata::{Machine, propose};
use crate::config::Config;
use crate::event::Event;
use crate::inputs::InputMonitor;
use crate::inputs::slots::SlotReservations;
use crate::planning::Planner;
use crate::query_server::QueryServer;
use crate::schedule;
use crate::snapshots::{moved, storage};

/// The time without activity after which a job is idle. It is long enough to ignore pauses between bursts of rows.
const IDLE_AFTER_MS: u64 = 60_000;

impl Leader {
    /// Becomes the leader of `term`.
    ///
    /// # Errors
    /// If the log fails.
    pub(crate) async fn take_over(
        config: Config,
        term: Term,
        node: Node<Machine>,
        store: StoreClient,
        events: mpsc::Sender<Event>,
        (planner, authorizer, query_server): (Planner, Authorizer, QueryServer),
        leadership: Shutdown,
    ) -> Result<Self> {
        let (checkpoint_root, savepoint_root) = config.snapshot_roots()?;
        let fresh = ClusterId::new(uuid::Uuid::new_v4().simple().to_string())?;
        propose(&node, &Command::Found { cluster: fresh, defaults: Box::new(config.quota_defaults()) }).await??;
        let cluster = node.read(|machine| machine.0.cluster.clone());
        let cluster = cluster.ok_or_else(|| Error::internal("the cluster has no id"))?;
        if node.read(|machine| machine.0.rules < RULES) {
            propose(&node, &Command::UseRules { rules: RULES }).await??;
        }
        moved::follow(&node, [&checkpoint_root, &savepoint_root]).await?;
        // After this leader's first command, the store rejects commands from earlier leaders.
        let store = store.leading(&cluster, term)?;
        if config.security.is_on() {
            if node.read(|machine| machine.0.access.job_key.is_none()) {
                propose(&node, &Command::Access(Box::new(AccessChange::UseJobKey(tokens::draw()?)))).await??;
            }
            let authorizer = authorizer.clone();
            let store = store.clone();
            let leadership = leadership.clone();
            tokio::spawn(async move {
                tokio::select! {
                    () = leadership.requested() => {}
                    () = authorizer.keep_store_told(&store) => {}
                }
            });
        }
        let core = core_config(&config, checkpoint_root.clone(), savepoint_root.clone());
        let store_quotas = StoreQuotas::new(node.clone(), store.clone());
        let core = Core::new(core, cluster.clone(), term, uuid::Uuid::new_v4().as_u128());
        let inputs = InputMonitor::new(node.clone(), store.clone());
        let input_interval = std::time::Duration::from_millis(config.snapshots.input_check_interval_ms);
        let changelogs = Changelogs::new(node.clone(), store.clone(), query_server);
        let services = Services {
            config,
            checkpoint_root,
            savepoint_root,
            cluster,
            term,
            node,
            store,
            store_quotas: store_quotas.clone(),
            inputs: inputs.clone(),
            changelogs: changelogs.clone(),
            planner: planner.for_leader(SlotReservations::new(events.clone()), changelogs.clone()),
            authorizer,
            events,
            leadership,
            store_is_away: Arc::default(),
            garbage: Arc::default(),
        };
        let mut leader = Self::new(Context::new(services, core));
        leader.cx.work(async move {
            store_quotas.run().await;
            None::<Event>
        });
        leader.cx.work(async move {
            inputs.run(input_interval).await;
            None::<Event>
        });
        leader.cx.work(async move {
            changelogs.run().await;
            None::<Event>
        });
        leader.sessions.remember_hosts(&leader.cx);
        leader.cx.dispatch(CoreEvent::TakeOver);
        leader.run_actions();
        Ok(leader)
    }
}

fn core_config(config: &Config, checkpoint_root: String, savepoint_root: String) -> CoreConfig {
    let heartbeat = config.heartbeat;
    let idle_interval_ms = config.snapshots.idle_interval_ms;
    CoreConfig {
        heartbeat_interval_ms: heartbeat.interval_ms,
        heartbeat_timeout_ms: heartbeat.timeout_ms,
        scheduler: SchedulerConfig {
            cancel_timeout_ms: heartbeat.cancel_timeout_ms,
            // A TaskManager detects the old leader's failure only after the heartbeat timeout, and then needs time to
            // find this one.
            recovery_wait_ms: heartbeat.timeout_ms.saturating_add(2 * heartbeat.interval_ms),
            resource_wait_ms: config.scheduling.resource_wait_ms,
            resource_stabilization_ms: config.scheduling.resource_stabilization_ms,
            rebalance_delay_ms: Some(config.scheduling.rebalance_delay_ms).filter(|delay_ms| *delay_ms > 0),
        },
        writers_timeout_ms: config.snapshots.writers_timeout_ms,
        idleness: Idleness { after_ms: idle_interval_ms.min(IDLE_AFTER_MS), interval_ms: idle_interval_ms },
        checkpoint_root,
        savepoint_root,
        store_address: config.store_address.clone(),
        abort_marker_bytes_max: ABORT_MARKER_BYTES_MAX,
        graph_hash: storage::graph_hash,
        next_scheduled: schedule::next_after,
        discovery_interval: weir_connector_control::discovery_interval,
        slot_checks: Some(SlotChecks {
            interval_ms: config.snapshots.input_check_interval_ms,
            slot_of: weir_connector_control::replication_slot,
        }),
    }
}
