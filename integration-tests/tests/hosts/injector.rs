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

/// How long a fault lasts once it takes effect, at least and at most, in milliseconds.
const LASTS_MS: (u64, u64) = (100, 3_000);
/// Faults that overlap, at most.
const OVERLAPPING: u64 = 3;

/// Injects faults and keeps count of them.
pub(crate) struct FaultInjector {
    random: Random,
    kinds: Vec<Kind>,
    /// Kinds of the present turn that are still to come: each kind comes once before any comes again.
    left: Vec<Kind>,
    injected: BTreeMap<Kind, u64>,
    rounds: Vec<Round>,
}

/// Some faults at once, and what followed.
struct Round {
    kinds: Vec<Kind>,
    /// From the moment at which all is well again until every job has gone on.
    recovery: Duration,
}

impl FaultInjector {
    /// One that follows a seed.
    pub(crate) fn new(seed: u64, kinds: Vec<Kind>) -> Self {
        let random = Random::new(seed);
        Self { random, kinds, left: Vec::new(), injected: BTreeMap::new(), rounds: Vec::new() }
    }

    /// Rounds of faults for so long, while jobs are fed and clients ask; after each, the cluster must go on. With `once`, it ends
    /// when every kind has come.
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

    /// What comes next; what needs a cluster that is whole to be seen comes first, what leaves nothing over comes alone.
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

    /// How long the cluster took to go on after each round with a fault of this kind, or after all rounds; the shortest first.
    pub(crate) fn recoveries(&self, kind: Option<Kind>) -> Vec<Duration> {
        let rounds = self.rounds.iter().filter(|round| kind.is_none_or(|kind| round.kinds.contains(&kind)));
        let mut took: Vec<Duration> = rounds.map(|round| round.recovery).collect();
        took.sort();
        took
    }
}

/// Undoes all faults, and starts whatever has ended.
async fn heal(hosts: &Hosts, faults: &[Fault]) {
    for fault in faults {
        fault.heal(hosts).await;
    }
    for name in hosts.ended().await {
        hosts.restart(&name).await;
    }
    // The filters of a killed host went with its network.
    hosts.heal_all().await;
}
