//! Tests that a TaskManager under a kernel memory limit fails the job that outgrows its budget, and no other.

use weir_integration_tests::client::Client;
use weir_integration_tests::hosts::{Hosts, unavailable};
use weir_integration_tests::polling::Polling;
use weir_integration_tests::workload::distinct_script;

use crate::clients::runs;

#[tokio::test(flavor = "multi_thread")]
async fn a_growing_job_fails_before_the_kernel_ends_its_neighbours() {
    if unavailable().await.is_some() {
        return;
    }
    let hosts = Hosts::start_with(1, 1, &["heartbeat.timeout_ms=30000"], &["slots=2", "memory_budget=64MiB"]).await;
    // The margin includes the code of an unoptimised program.
    if !hosts.limit_memory("tm-1", 384 << 20).await {
        weir_testkit::skips::report_optional("Docker cannot limit memory. Enable the memory controller of cgroups.");
        return;
    }
    let mut client = Client::of(hosts.api(), "client", 1);
    let small = client.submit("small", &distinct_script(200, 30), "small").await.expect("a job");
    runs(&mut client, &small).await;
    // A sliding frame without a key cannot spill.
    let growing =
        distinct_script(10_000, 2_000).replace(" FROM g", " OVER (ORDER BY PROCTIME() ROWS 10000000 PRECEDING) FROM g");
    let script = format!("SET 'restart-strategy.type' = 'none'; {growing}");
    let large = client.submit("large", &script, "large").await.expect("a job");
    let polling = Polling::start();
    let failure = loop {
        if let Some(failure) = client.job(&large).await.expect("the job").failure {
            break failure;
        }
        assert!(polling.retry_async().await, "the large job is still running");
    };
    assert!(failure.message.contains("exceeds the TaskManager's memory budget"), "{failure:?}");
    hosts.weir_json(&["checkpoint", &small]).await;
    let small = client.job(&small).await.expect("the job");
    assert_eq!((small.attempt, small.failure), (1, None));
}
