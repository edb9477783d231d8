//! The faults of the chaos test: their targets, how they are injected, and how their effect is confirmed.

use std::fmt;
use std::time::{Duration, Instant};

use weir_integration_tests::client::Client;
use weir_integration_tests::hosts::Hosts;
use weir_integration_tests::random::Random;
use weir_store_client::{Producer, ProducerOptions};
use weir_types::Code;
use weir_types::store::StreamOptions;
use weir_types::stream::StreamName;

use crate::feed::PRODUCER;
use crate::work::store;

/// The time limit for a fault to have an observable effect.
const BITE_MAX: Duration = Duration::from_secs(30);
const LOOK_INTERVAL: Duration = Duration::from_millis(50);
/// The throughput of a slow network in kilobytes per second, and of a slow disk in bytes per second.
const SLOW_NETWORK: u32 = 64;
const SLOW_DISK: u64 = 128 << 10;
/// The percentage of packets that a lossy network drops.
const LOSS: u32 = 33;
/// The stream used to probe whether the store accepts writes.
const PROBE: &str = "test/probe";
/// The size of a probe write.
const PROBE_BYTES: usize = 64 << 10;

/// The kinds of faults, in injection order within a round. The first ones are confirmed by querying the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// There is no space left on a disk: the store's, that of the snapshots, or that of a JobManager.
    FullDisk,
    /// A TaskManager freezes until it is declared lost, and then resumes unaware.
    Zombie,
    /// A disk's throughput is throttled.
    SlowDisk,
    /// The leading JobManager is cut off from all other hosts.
    PartitionLeader,
    /// Two TaskManagers do not reach each other.
    PartitionTaskManagers,
    /// A TaskManager does not reach the store.
    PartitionStore,
    /// Packets between a JobManager and a TaskManager are dropped in one direction.
    OneWay,
    /// A third of a host's incoming packets are dropped.
    Loss,
    /// A host's network is slow.
    SlowNetwork,
    /// A host freezes briefly.
    Freeze,
    /// The leading JobManager is killed.
    KillLeader,
    /// A server is killed.
    Kill,
    /// The program that appends the input is killed.
    KillProducer,
    /// All processes are killed.
    Everything,
}

impl Kind {
    /// All kinds of faults.
    pub(crate) const ALL: [Self; 14] = [
        Self::FullDisk,
        Self::Zombie,
        Self::SlowDisk,
        Self::PartitionLeader,
        Self::PartitionTaskManagers,
        Self::PartitionStore,
        Self::OneWay,
        Self::Loss,
        Self::SlowNetwork,
        Self::Freeze,
        Self::KillLeader,
        Self::Kill,
        Self::KillProducer,
        Self::Everything,
    ];

    /// Returns the name used in reports and on the command line.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::FullDisk => "full-disk",
            Self::Zombie => "zombie",
            Self::SlowDisk => "slow-disk",
            Self::PartitionLeader => "partition-leader",
            Self::PartitionTaskManagers => "partition-taskmanagers",
            Self::PartitionStore => "partition-store",
            Self::OneWay => "one-way",
            Self::Loss => "loss",
            Self::SlowNetwork => "slow-network",
            Self::Freeze => "freeze",
            Self::KillLeader => "kill-leader",
            Self::Kill => "kill",
            Self::KillProducer => "kill-producer",
            Self::Everything => "everything",
        }
    }

    /// Returns whether the fault requires hosts with dedicated disks.
    pub(crate) fn needs_disks(self) -> bool {
        matches!(self, Self::FullDisk | Self::SlowDisk)
    }
}

/// A fault and the hosts that it affects.
#[derive(Debug)]
pub(crate) struct Fault {
    pub(crate) kind: Kind,
    /// The target hosts, which no other fault of the round targets. `snapshots` is a disk.
    hosts: Vec<String>,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.kind.name(), self.hosts.join(", "))
    }
}

impl Fault {
    /// Chooses targets among the hosts that no other fault affects. Returns `None` if no suitable host is left.
    pub(crate) async fn choose(kind: Kind, hosts: &Hosts, others: &[Fault], random: &mut Random) -> Option<Self> {
        let is_hit = |name: &String| others.iter().any(|fault| fault.hosts.contains(name));
        let of = |names: &[String]| -> Vec<String> { names.iter().filter(|name| !is_hit(name)).cloned().collect() };
        let all = of(&hosts.names());
        let jobmanagers = of(hosts.jobmanagers());
        let task_managers = of(hosts.task_managers());
        let mut one_of = |names: &[String]| (!names.is_empty()).then(|| random.one_of(names).clone());
        let hit = match kind {
            Kind::FullDisk => {
                let disks = jobmanagers.into_iter().chain(["store".to_owned(), "snapshots".to_owned()]);
                vec![one_of(&disks.collect::<Vec<_>>())?]
            }
            Kind::SlowDisk => {
                let has_space = |name: &String| !is_hit(&disk_of(name).to_owned());
                vec![one_of(&all.into_iter().filter(has_space).collect::<Vec<_>>())?]
            }
            Kind::Zombie => vec![one_of(&task_managers)?],
            Kind::PartitionLeader | Kind::KillLeader => vec![leader(hosts).await.filter(|leader| !is_hit(leader))?],
            Kind::PartitionTaskManagers => {
                let one = one_of(&task_managers)?;
                let rest: Vec<String> = task_managers.into_iter().filter(|name| *name != one).collect();
                vec![one, one_of(&rest)?]
            }
            Kind::PartitionStore => vec![one_of(&task_managers)?, Some("store".to_owned()).filter(|it| !is_hit(it))?],
            Kind::OneWay => {
                let mut pair = vec![one_of(&jobmanagers)?, one_of(&task_managers)?];
                if random.below(2) == 0 {
                    pair.reverse();
                }
                pair
            }
            Kind::Loss | Kind::SlowNetwork | Kind::Freeze | Kind::Kill => vec![one_of(&all)?],
            Kind::KillProducer => vec![PRODUCER.to_owned()],
            Kind::Everything => all.into_iter().chain([PRODUCER.to_owned()]).collect(),
        };
        Some(Self { kind, hosts: hit })
    }

    /// Injects the fault.
    pub(crate) async fn inject(&self, hosts: &Hosts) {
        let first = self.hosts[0].as_str();
        match self.kind {
            Kind::FullDisk => hosts.fill_disk(first),
            Kind::SlowDisk => hosts.throttle_disk(first, disk_of(first), Some(SLOW_DISK)).await,
            Kind::Zombie | Kind::Freeze => hosts.freeze(first).await,
            Kind::PartitionLeader => hosts.isolate(first).await,
            Kind::PartitionTaskManagers | Kind::PartitionStore => hosts.cut(first, &self.hosts[1]).await,
            Kind::OneWay => hosts.cut_one_way(first, &self.hosts[1]).await,
            Kind::Loss => hosts.lose(first, LOSS).await,
            Kind::SlowNetwork => hosts.throttle(first, SLOW_NETWORK).await,
            Kind::KillLeader | Kind::Kill | Kind::KillProducer | Kind::Everything => {
                for name in &self.hosts {
                    hosts.kill(name).await;
                }
            }
        }
    }

    /// Waits until `witness` observes the fault's effect.
    pub(crate) async fn takes_effect(&self, hosts: &Hosts, witness: &mut Client) {
        let deadline = Instant::now() + BITE_MAX;
        while !self.has_bitten(hosts, witness).await {
            assert!(Instant::now() < deadline, "{self} does no harm");
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    }

    async fn has_bitten(&self, hosts: &Hosts, witness: &mut Client) -> bool {
        let first = self.hosts[0].as_str();
        match self.kind {
            Kind::FullDisk => {
                // Fill the disk again, in case a deletion has freed space.
                hosts.fill_disk(first);
                match first {
                    "store" => is_refused_by_the_store(hosts).await,
                    "snapshots" => {
                        let taken = witness.checkpoint("kept").await;
                        taken.is_err_and(|error| error.code == Code::ResourceExhausted)
                    }
                    // A JobManager that cannot persist its log exits rather than lose data.
                    _ => hosts.ended().await.contains(&self.hosts[0]),
                }
            }
            // Without throttling, the latency is negligible.
            Kind::SlowDisk => hosts.disk_latency(first, disk_of(first)).await > Duration::from_millis(300),
            Kind::Zombie => {
                witness.task_managers().await.is_ok_and(|registered| !registered.iter().any(|name| name == first))
            }
            Kind::PartitionLeader => !hosts.reaches(first, "store").await,
            Kind::PartitionTaskManagers | Kind::PartitionStore | Kind::OneWay => {
                !hosts.reaches(first, &self.hosts[1]).await
            }
            Kind::Loss | Kind::SlowNetwork => {
                hosts.load(first).await;
                hosts.lost_packets(first).await > 0
            }
            Kind::Freeze => hosts.is_frozen(first).await,
            Kind::KillLeader | Kind::Kill | Kind::KillProducer | Kind::Everything => {
                let ended = hosts.ended().await;
                self.hosts.iter().all(|name| ended.contains(name))
            }
        }
    }

    /// Undoes the effects that restarting hosts and clearing packet filters do not undo.
    pub(crate) async fn heal(&self, hosts: &Hosts) {
        let first = self.hosts[0].as_str();
        match self.kind {
            Kind::FullDisk => hosts.free_disk(first),
            Kind::SlowDisk if !hosts.ended().await.contains(&self.hosts[0]) => {
                hosts.throttle_disk(first, disk_of(first), None).await;
            }
            Kind::Zombie | Kind::Freeze => hosts.thaw(first).await,
            _ => {}
        }
    }
}

/// The disk that a host writes to most.
fn disk_of(host: &str) -> &str {
    if host.starts_with("tm-") { "snapshots" } else { host }
}

/// Whether the store has no space for a record.
async fn is_refused_by_the_store(hosts: &Hosts) -> bool {
    let (store, stream): (_, StreamName) = (store(hosts).await, PROBE.parse().expect("a name"));
    let options = ProducerOptions { give_up_after: Some(Duration::from_secs(1)), ..ProducerOptions::default() };
    let append = async {
        let mut producer = Producer::open(&store, &stream, options).await?;
        producer.send(None, &vec![b'x'; PROBE_BYTES], None).await?;
        producer.flush().await
    };
    append.await.is_err_and(|error| error.code == Code::ResourceExhausted)
}

/// Creates the stream used to probe whether the store accepts writes.
pub(crate) async fn prepare(hosts: &Hosts) {
    let (store, stream): (_, StreamName) = (store(hosts).await, PROBE.parse().expect("a name"));
    store.create_stream(&stream, &StreamOptions::new(1), true).await.expect("a stream");
}

/// Returns the host of the leading JobManager, or `None` if there is no leader.
pub(crate) async fn leader(hosts: &Hosts) -> Option<String> {
    let ran = hosts.weir(&["--json", "cluster", "members", "list"]).await;
    let members: serde_json::Value = serde_json::from_str(&ran.stdout).ok().filter(|_| ran.code == 0)?;
    let leader = members.as_array()?.iter().find(|member| member["leads"] == true)?;
    Some(format!("jobmanager-{}", leader["id"]))
}
