//! Tests an automatic rescale with real processes.

use std::time::{Duration, Instant};

use weir_integration_tests::cluster::{Cluster, DEADLINE};
use weir_integration_tests::jobs::job_in_state;
use weir_proto::pb::client::v1::JobState;

use crate::support::exactly_once::{each_once, exact_script, expected};
use crate::support::{append, covering, drain, metric, read, readings, submit};

/// The readings of one second, so that each batch closes a window.
const BATCH: u64 = 100;
/// The utilization of a trickle of input is far below these bounds, even on a busy machine.
const AUTOSCALER: &str = "SET 'job.autoscaler.enabled' = 'true';
    SET 'job.autoscaler.stabilization.interval' = '0 s';
    SET 'job.autoscaler.metrics.window' = '1 s';
    SET 'job.autoscaler.scale-down.interval' = '0 s';
    SET 'job.autoscaler.utilization.target' = '1';";

#[tokio::test(flavor = "multi_thread")]
async fn an_underused_job_scales_down_and_writes_each_window_once() {
    let cluster = Cluster::start(2, 1);
    let mut rows = readings(0, 10 * BATCH);
    append(&cluster, "test/in", &rows);
    let job = submit(&cluster, &(AUTOSCALER.to_owned() + &exact_script("200 ms")), &["-p", "2"]);
    job_in_state(&cluster, &job, JobState::Running).await;
    let deadline = Instant::now() + DEADLINE;
    let mut written = 0;
    let mut written_at = Instant::now();
    let mut pauses = Vec::new();
    let mut pauses_at_rescale = None;
    // The second output after the rescale certainly comes from the new attempt.
    while pauses_at_rescale.is_none_or(|count| pauses.len() < count + 2) {
        assert!(Instant::now() < deadline, "{:#}", cluster.weir_json(&["job", "show", &job]));
        let batch = readings(rows.len() as u64, BATCH);
        append(&cluster, "test/in", &batch);
        rows.extend(batch);
        let count = read(&cluster, "test/out").len();
        if count > written {
            pauses.push(written_at.elapsed());
            written = count;
            written_at = Instant::now();
        }
        if pauses_at_rescale.is_none() && cluster.weir_json(&["job", "show", &job])["job"]["parallelism"] == 1 {
            pauses_at_rescale = Some(pauses.len());
        }
    }
    let pause = pauses.iter().rev().take(3).max().copied().unwrap_or(Duration::ZERO);
    pauses.sort();
    println!("the output paused for {pause:?} at the rescale; its median interval is {:?}", pauses[pauses.len() / 2]);

    let detail = cluster.weir_json(&["job", "show", &job]);
    assert_eq!((detail["job"]["attempt"].as_u64(), detail["failures_total"].as_u64()), (Some(2), Some(0)));
    assert_eq!(detail["recommendation"]["automatic"], true);
    assert!(cluster.weir(&["job", "show", &job]).stdout.contains("Recommended parallelism: 1, applied automatically."));
    while metric(&cluster, "jobmanager", "weir_taskmanagers_wanted").await != Some(1.0) {
        assert!(Instant::now() < deadline, "the second TaskManager is still wanted");
        tokio::task::yield_now().await;
    }
    covering(&cluster, &job, rows.len()).await;
    drain(&cluster, &job).await;
    assert_eq!(each_once(&read(&cluster, "test/out")), expected(&rows));
}
