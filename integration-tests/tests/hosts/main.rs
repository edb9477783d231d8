//! Chaos tests that partition, freeze and kill the hosts of a cluster and check that it stays correct. Each process
//! runs in its own container.

#![expect(clippy::expect_used, clippy::panic, reason = "helpers of tests fail them by panicking")]

mod checks;
mod clients;
mod faults;
mod feed;
mod full_disk;
mod injector;
mod kafka;
mod memory_limit;
mod report;
mod work;
mod workloads;

use std::time::{Duration, Instant};

use weir_integration_tests::hosts::{Hosts, traces, unavailable};

use clients::Clients;
use faults::Kind;
use injector::FaultInjector;
use report::Outcome;
use work::Work;

/// Settings that detect a lost host quickly.
const SETTINGS: &[&str] =
    &["heartbeat.interval_ms=200", "heartbeat.timeout_ms=2000", "snapshots.writers_timeout_ms=2000"];
/// The slots per TaskManager. Two TaskManagers can run all jobs at their highest parallelism.
const SLOTS: u32 = 15;
/// The memory for keyed state in each TaskManager. In a long run, the job `archive` has several times the cluster's total.
const STATE_MEMORY_BYTES: u64 = 8 << 20;
/// The maximum duration of the chaos test in a regular test run. It ends earlier once every kind of fault has been
/// injected.
const LENGTH: Duration = Duration::from_secs(45);
/// The default seed, which `WEIR_CHAOS_SEED` overrides.
const SEED: u64 = 1;

/// Reads a numeric environment variable.
fn asked(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| value.parse().unwrap_or_else(|_| panic!("{name} is no number: {value}")))
}

/// The kinds of faults that `WEIR_SOAK_FAULTS` names, or all that are possible here.
fn kinds(hosts: &Hosts) -> Vec<Kind> {
    let Ok(names) = std::env::var("WEIR_SOAK_FAULTS") else {
        let (possible, not): (Vec<_>, Vec<_>) =
            Kind::ALL.into_iter().partition(|kind| hosts.have_disks() || !kind.needs_disks());
        if !not.is_empty() {
            println!("without loop devices there is no {:?}", not.into_iter().map(Kind::name).collect::<Vec<_>>());
        }
        return possible;
    };
    let named = |name: &str| {
        let found = Kind::ALL.into_iter().find(|kind| kind.name() == name);
        found.unwrap_or_else(|| panic!("{name} is none of {:?}", Kind::ALL.map(Kind::name)))
    };
    names.split(',').map(named).collect()
}

/// Injects all kinds of faults on a seeded schedule while several jobs and clients run, then verifies the results.
/// `WEIR_SOAK_MINUTES` sets the duration.
#[tokio::test(flavor = "multi_thread")]
async fn chaos_of_hosts_networks_and_disks_causes_no_loss_duplicates_or_leaks() {
    if unavailable().await.is_some() {
        return;
    }
    let seed = asked("WEIR_CHAOS_SEED").unwrap_or(SEED);
    println!("seed {seed}");
    let begun = Instant::now();
    let length = asked("WEIR_SOAK_MINUTES").map(|minutes| Duration::from_secs(60 * minutes));
    let slots = format!("slots={SLOTS}");
    let state_memory = format!("state.memory={STATE_MEMORY_BYTES}");
    let mut hosts = Hosts::start_with(3, 3, SETTINGS, &[&slots, &state_memory]).await;
    faults::prepare(&hosts).await;
    let mut work = Work::start(&mut hosts, length.is_some()).await;
    let jobs = work.jobs.iter().map(|(_, job)| job.clone()).collect();
    let mut clients = Clients::start(&hosts, seed, jobs).await;
    println!("{:.1} s until all jobs ran", begun.elapsed().as_secs_f64());
    let mut injector = FaultInjector::new(seed, kinds(&hosts));
    injector.run(&hosts, &mut work, &mut clients, length.unwrap_or(LENGTH), length.is_none()).await;
    let lasted = begun.elapsed();
    let decisions = clients.end().await;
    let verdict = checks::check(&hosts, &mut work).await;
    let prefix = hosts.prefix();
    drop(hosts);
    assert_eq!(traces(&prefix), Vec::<String>::new(), "something is left of the hosts");
    let report = report::page(&Outcome { seed, lasted, injector, verdict, decisions });
    println!("{report}");
    if let Ok(path) = std::env::var("WEIR_SOAK_REPORT") {
        std::fs::write(path, report).expect("a writable file");
    }
}
