//! Tests local recovery: surviving TaskManagers restore state from their own disks, and a damaged local copy only slows
//! the recovery.

use std::path::Path;

use serde_json::Value;
use weir_integration_tests::cluster::{Cluster, DEADLINE};
use weir_integration_tests::oracle::{fold, tumble};

use crate::support::usage::LOOK_INTERVAL;
use crate::support::{append, damage, drain, growing_script, has_read, metric, of_sensors, read, runs_after, submit};

const ROWS: u64 = 5_000;
const DAY_MS: i64 = 86_400_000;

fn add_task_manager(cluster: &mut Cluster, name: &str) {
    let copies = format!("local_copies.directory={}", cluster.path("copies"));
    cluster.add_task_manager_with(name, 1, &[&copies]);
}

/// Returns the TaskManager that runs subtask `index` of every chain.
fn home(cluster: &Cluster, job: &str, index: usize) -> String {
    let detail = cluster.weir_json(&["job", "show", job]);
    detail["chains"][0]["subtasks"][index]["task_manager"].as_str().expect("a name").to_owned()
}

/// Waits until a TaskManager's metric is positive, and returns its value.
async fn counted(cluster: &Cluster, on: &str, what: &str) -> f64 {
    let counted = async {
        loop {
            match metric(cluster, on, what).await {
                Some(count) if count > 0.0 => return count,
                _ => tokio::time::sleep(LOOK_INTERVAL).await,
            }
        }
    };
    tokio::time::timeout(DEADLINE, counted).await.unwrap_or_else(|_| panic!("{on} has no {what}"))
}

/// Corrupts every local copy without affecting the snapshot's files, to which the copies may be hard links.
fn damage_copies(directory: &Path) -> usize {
    let mut damaged = 0;
    for entry in std::fs::read_dir(directory).expect("a directory").flatten() {
        let path = entry.path();
        if path.is_dir() {
            damaged += damage_copies(&path);
        } else if path.file_name().is_some_and(|name| name != "lock") {
            let bytes = std::fs::read(&path).expect("a copy");
            std::fs::remove_file(&path).expect("a copy");
            std::fs::write(&path, bytes).expect("a copy");
            damage::flip(&path);
            damaged += 1;
        }
    }
    damaged
}

#[tokio::test(flavor = "multi_thread")]
async fn survivors_read_their_state_from_their_own_disks_and_pass_damaged_copies_over() {
    const LOCAL: &str = "weir_taskmanager_state_read_local_bytes_total";
    const STORE: &str = "weir_taskmanager_state_read_store_bytes_total";
    let mut cluster = Cluster::start(0, 1);
    for name in ["tm-1", "tm-2", "tm-3"] {
        add_task_manager(&mut cluster, name);
    }
    let mut rows: Vec<Value> = of_sensors(0..ROWS);
    append(&cluster, "test/in", &rows);
    let job = submit(&cluster, &growing_script(), &["-p", "2"]);
    has_read(&cluster, &job, ROWS).await;
    cluster.weir_json(&["checkpoint", &job]);

    let lost = home(&cluster, &job, 0);
    let survivor = home(&cluster, &job, 1);
    cluster.kill(&lost);
    assert_eq!(runs_after(&cluster, &job, 1).await, 2);
    assert_eq!(home(&cluster, &job, 1), survivor, "it is where its state is");
    let replacement = home(&cluster, &job, 0);
    counted(&cluster, &survivor, LOCAL).await;
    assert_eq!(metric(&cluster, &survivor, STORE).await, Some(0.0));
    counted(&cluster, &replacement, STORE).await;
    assert_eq!(metric(&cluster, &replacement, LOCAL).await, Some(0.0));

    let more = of_sensors(0..ROWS);
    append(&cluster, "test/in", &more);
    rows.extend(more);
    has_read(&cluster, &job, ROWS).await;
    cluster.weir_json(&["checkpoint", &job]);
    assert!(damage_copies(Path::new(&cluster.path("copies"))) > 0);
    add_task_manager(&mut cluster, "tm-4");
    cluster.kill(&replacement);
    assert_eq!(runs_after(&cluster, &job, 2).await, 3);
    counted(&cluster, &survivor, "weir_taskmanager_local_copies_damaged_total").await;
    counted(&cluster, &survivor, STORE).await;

    drain(&cluster, &job).await;
    assert_eq!(fold(&read(&cluster, "test/out"), "sensor"), tumble(&rows, "sensor", "at", "reading", DAY_MS));
}
