//! Injects single and overlapping faults on a seeded schedule, and measures the recovery time for each. A fault counts
//! only after its effect has been observed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use weir_integration_tests::client::Client;
use weir_integration_tests::hosts::Hosts;
use weir_integration_tests::random::Random;

use crate::clients::Clients;
use crate::faults::{Fault, Kind};
use crate::work::Work;

/// The minimum and maximum duration of a fault after it takes effect, in milliseconds.
const LASTS_MS: (u64, u64) = (100, 3_000);
/// The maximum number of concurrent faults.
const OVERLAPPING: u64 = 3;

/// Injects faults and keeps count of them.
pub(crate) struct FaultInjector {
    random: Random,
    kinds: Vec<Kind>,
    /// The kinds remaining in the current cycle. Every kind is injected once before any is repeated.
    left: Vec<Kind>,
    injected: BTreeMap<Kind, u64>,
    rounds: Vec<Round>,
}

/// A set of concurrent faults, and the recovery from them.
struct Round {
    kinds: Vec<Kind>,
    /// The time from healing the faults until every job has caught up.
    recovery: Duration,
}

impl FaultInjector {
    /// Creates an injector whose schedule is determined by `seed`.
    pub(crate) fn new(seed: u64, kinds: Vec<Kind>) -> Self {
        let random = Random::new(seed);
        Self { random, kinds, left: Vec::new(), injected: BTreeMap::new(), rounds: Vec::new() }
    }

    /// Injects rounds of faults for the given time while jobs and clients run. The cluster must recover after each
    /// round. With `once`, returns when every kind has been injected.
    pub(crate) async fn run(
        &mut self,
        hosts: &Hosts,
        work: &mut Work,
        clients: &mut Clients,
        length: Duration,
        once: bool,
    ) {
        let begun = Instant::now();
        let mut witness = Client::of(hosts.api(), "witness", 1);
        while begun.elapsed() < length && !(once && self.injected.len() == self.kinds.len()) {
            let mut faults: Vec<Fault> = Vec::new();
            for kind in self.next_kinds() {
                let Some(fault) = Fault::choose(kind, hosts, &faults, &mut self.random).await else { continue };
                println!("{:6.1} s  {fault}", begun.elapsed().as_secs_f64());
                fault.inject(hosts).await;
                fault.takes_effect(hosts, &mut witness).await;
                *self.injected.entry(kind).or_default() += 1;
                faults.push(fault);
            }
            let lasts = LASTS_MS.0 + self.random.below(LASTS_MS.1 - LASTS_MS.0);
            tokio::time::sleep(Duration::from_millis(lasts)).await;
            heal(hosts, &faults).await;
            let recovery = work.goes_on(hosts).await;
            println!("{:6.1} s  all jobs go on after {} ms", begun.elapsed().as_secs_f64(), recovery.as_millis());
            clients.are_content();
            self.rounds.push(Round { kinds: faults.iter().map(|fault| fault.kind).collect(), recovery });
        }
    }

    /// Chooses the kinds for the next round. Faults that need a healthy cluster to be observed come first, and a fault
    /// that affects all hosts runs alone.
    fn next_kinds(&mut self) -> Vec<Kind> {
        let mut kinds = Vec::new();
        for _ in 0..=self.random.below(OVERLAPPING) {
            if self.left.is_empty() {
                self.left.clone_from(&self.kinds);
            }
            let index = self.random.below(self.left.len() as u64) as usize;
            if self.left[index] != Kind::Everything {
                kinds.push(self.left.swap_remove(index));
            } else if kinds.is_empty() {
                return vec![self.left.swap_remove(index)];
            }
        }
        kinds.sort();
        kinds.dedup();
        kinds
    }

    /// Kinds of faults, and how many of each were injected.
    pub(crate) fn injected(&self) -> &BTreeMap<Kind, u64> {
        &self.injected
    }

    /// Returns the recovery times, in ascending order, of the rounds that include `kind`, or of all rounds if it is
    /// `None`.
    pub(crate) fn recoveries(&self, kind: Option<Kind>) -> Vec<Duration> {
        let rounds = self.rounds.iter().filter(|round| kind.is_none_or(|kind| round.kinds.contains(&kind)));
        let mut took: Vec<Duration> = rounds.map(|round| round.recovery).collect();
        took.sort();
        took
    }
}

/// Heals all faults, and restarts the hosts that have exited.
async fn heal(hosts: &Hosts, faults: &[Fault]) {
    for fault in faults {
        fault.heal(hosts).await;
    }
    for name in hosts.ended().await {
        hosts.restart(&name).await;
    }
    // The packet filters of a killed host disappeared with its network namespace.
    hosts.heal_all().await;
}
