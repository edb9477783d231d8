//! Tests importing savepoints from other clusters: validation, copying, quota accounting, restore, deletion and aborted
//! imports.

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::job_in_state;
use weir_integration_tests::oracle::{fold, tumble};
use weir_integration_tests::snapshot_storage::{BucketKind, in_bucket};
use weir_proto::pb::client::v1::JobState;

use crate::support::usage;
use crate::support::{append, drain, has_read, on_storage, read, readings, submit, totals_script};

fn text<'v>(value: &'v Value, key: &str) -> &'v str {
    value[key].as_str().expect("a text")
}

/// Runs a job over `rows`, and stops it with a savepoint.
async fn stopped(cluster: &Cluster, rows: &[Value]) -> Value {
    append(cluster, "test/in", rows);
    let job = submit(cluster, &totals_script("1 h"), &[]);
    has_read(cluster, &job, rows.len() as u64).await;
    let savepoint = cluster.weir_json(&["stop", &job]);
    job_in_state(cluster, &job, JobState::Stopped).await;
    savepoint
}

/// Counts the savepoints in the cluster's savepoint directory.
fn savepoints_on_storage(cluster: &Cluster) -> usize {
    on_storage(cluster, "savepoints").len()
}

fn used_bytes(cluster: &Cluster, level: &str) -> u64 {
    cluster.weir_json(&["quota", "show", level])["dimensions"]["bytes"]["used"].as_u64().expect("a number")
}

/// Exit code and the first line of the error.
fn refusal(cluster: &Cluster, arguments: &[&str]) -> (i32, String) {
    let ran = cluster.weir(arguments);
    (ran.code, ran.stderr.lines().next().unwrap_or_default().to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_savepoint_of_another_cluster_is_imported_restored_and_deleted() {
    let rows = readings(0, 4_000);
    let far = Cluster::start(1, 1);
    let savepoint = stopped(&far, &rows[..2_000]).await;
    let mut written = read(&far, "test/out");
    let here = Cluster::start(1, 1);
    let carried = here.storage.location("carried");
    let original = far.storage.read_all(text(&savepoint, "directory"));
    for (name, bytes) in &original {
        here.storage.write(&format!("{carried}/{name}"), bytes);
    }
    drop(far);

    let options = ["--name", "arrived", "--label", "from=far", "--owner", "ann", "--namespace", "web"];
    let import: Vec<&str> = ["snapshots", "import", &carried].iter().chain(&options).copied().collect();
    let ran = here.weir(&import);
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    let listed = here.weir_json(&["snapshots", "list"]);
    let imported = &listed[0];
    let id = text(imported, "id");
    let directory = text(imported, "directory");
    let (first, second) = ran.stdout.split_once('\n').expect("two lines");
    let far_id = text(&savepoint, "id");
    assert!(first.starts_with(&format!("savepoint {id} imported, ")), "{first}");
    assert!(first.contains(&format!("; it was {far_id} of cluster ")), "{first}");
    assert_eq!(second, format!("{directory}\n"));
    assert!(directory.starts_with(&here.storage.location("savepoints/savepoint-")), "{directory}");
    assert_eq!(here.storage.read_all(directory), original, "it is a copy, byte for byte");
    for (key, expected) in [
        ("kind", json!("savepoint")),
        ("state", json!("COMPLETED")),
        ("trigger", json!("import")),
        ("name", json!("arrived")),
        ("labels", json!({"from": "far"})),
        ("owner", json!("ann")),
        ("namespace", json!("web")),
        ("job_name", savepoint["job_name"].clone()),
        ("job", savepoint["job"].clone()),
        ("bytes", savepoint["bytes"].clone()),
        ("rows", savepoint["rows"].clone()),
    ] {
        assert_eq!(imported[key], expected, "{key}");
    }
    let origin = &imported["origin"];
    assert_eq!(
        (text(origin, "snapshot"), &origin["job"], text(origin, "directory")),
        (far_id, &savepoint["job"], &*carried)
    );
    assert_eq!(imported["verified"]["damage"], Value::Null);
    let bytes = savepoint["bytes"].as_u64().expect("bytes");
    assert_eq!((used_bytes(&here, "owner:ann"), used_bytes(&here, "namespace:web")), (bytes, bytes));
    let shown = here.weir(&["snapshots", "show", "arrived"]).stdout;
    assert!(
        shown.contains(&format!("\nImported from {carried}: {far_id} of cluster {}", text(origin, "cluster"))),
        "{shown}"
    );

    for command in ["explain", "verify", "inspect"] {
        let ran = here.weir(&["snapshots", command, id]);
        assert_eq!(ran.code, 0, "{command}: {}", ran.stderr);
    }

    // The savepoint's cut is validated against the streams of the importing cluster.
    let file = here.write("job.sql", &totals_script("1 h"));
    let plan = ["run", "-s", id, "--plan", &file];
    assert_eq!(refusal(&here, &plan).0, 6, "there is no such stream");
    append(&here, "test/in", &rows[..100]);
    assert_eq!(
        refusal(&here, &plan),
        (8, "error[FAILED_PRECONDITION]: stream test/in ends before the snapshot's offset".to_owned())
    );
    append(&here, "test/in", &rows[100..]);
    let planned = here.weir(&plan);
    assert_eq!(planned.code, 0, "{}", planned.stderr);
    assert!(planned.stdout.lines().any(|line| line.starts_with("Catalogue:") && line.ends_with(&format!(" as {id}"))));

    let job = submit(&here, &totals_script("1 h"), &["-s", id]);
    assert_eq!(refusal(&here, &["snapshots", "delete", "--force", id]).0, 8, "the restore holds it");
    has_read(&here, &job, 2_000).await;
    drain(&here, &job).await;
    written.extend(read(&here, "test/out"));
    assert_eq!(fold(&written, "sensor"), tumble(&rows, "sensor", "at", "reading", 1000));

    assert_eq!(
        refusal(&here, &["snapshots", "delete", id]).0,
        8,
        "the last verified snapshot of its job takes --force"
    );
    let deleted = here.weir_json(&["snapshots", "delete", "--force", id]);
    assert_eq!(deleted[0]["bytes_freed"], savepoint["bytes"]);
    assert!(!here.storage.exists(directory));
    assert_eq!(here.storage.read_all(&carried), original, "what was imported is still its owner's");
    assert_eq!(used_bytes(&here, "owner:ann"), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn importing_an_incomplete_savepoint_fails_without_leftovers() {
    let cluster = Cluster::start(1, 1);
    let savepoint = stopped(&cluster, &readings(0, 1_000)).await;
    let directory = text(&savepoint, "directory");
    let import = |path: &str| refusal(&cluster, &["snapshots", "import", path]);
    let manifest = String::from_utf8(cluster.storage.read(&format!("{directory}/manifest.json"))).expect("a manifest");
    let state = cluster
        .storage
        .read_all(directory)
        .into_iter()
        .find(|(name, _)| name.ends_with(".state.arrow"))
        .expect("state");
    let spoilt = |name: &str, spoil: &dyn Fn(&str)| {
        let path = cluster.storage.location(name);
        cluster.storage.copy(directory, &path);
        spoil(&path);
        path
    };
    let flipped = spoilt("flipped", &|path| {
        let mut bytes = state.1.clone();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        cluster.storage.write(&format!("{path}/{}", state.0), bytes);
    });
    assert_eq!(import(&flipped).0, 19);
    let missing = spoilt("missing", &|path| cluster.storage.delete(&format!("{path}/{}", state.0)));
    assert_eq!(import(&missing), (6, format!("error[NOT_FOUND]: file {missing}/{} does not exist", state.0)));
    let newer = spoilt("newer", &|path| {
        let newer = manifest.replace("\"weir_snapshot\": 1", "\"weir_snapshot\": 99");
        cluster.storage.write(&format!("{path}/manifest.json"), newer);
    });
    assert_eq!(import(&newer), (4, format!("error[UNSUPPORTED]: {newer}/manifest.json has format version 99")));
    let edited = spoilt("edited", &|path| {
        let edited = manifest.replace("\"job_name\": \"job\"", "\"job_name\": \"jab\"");
        cluster.storage.write(&format!("{path}/manifest.json"), edited);
    });
    assert_eq!(import(&edited), (19, format!("error[CORRUPT]: manifest {edited}/manifest.json is damaged")));
    let nothing = cluster.storage.location("log");
    assert_eq!(import(&nothing), (6, format!("error[NOT_FOUND]: there is no savepoint in {nothing}")));
    let dots = format!("{nothing}/../flipped");
    if cluster.storage.is_local() {
        assert_eq!(import(&dots), import(&flipped), "a path means the directory that it leads to");
    } else {
        assert_eq!(import(&dots).0, 2);
    }
    assert_eq!(refusal(&cluster, &["snapshots", "import", directory, "--owner", "../x"]).0, 2);
    assert_eq!(refusal(&cluster, &["snapshots", "import", directory, "--name", "a b"]).0, 2);
    let id = text(&savepoint, "id");
    let cluster_id = serde_json::from_str::<Value>(&manifest).expect("JSON");
    let cluster_id = text(&cluster_id["content"]["manifest"], "cluster").to_owned();
    let line = format!("error[ALREADY_EXISTS]: savepoint {id} of cluster {cluster_id} is already in the catalogue");
    assert_eq!(import(directory), (7, line));
    let snapshots = cluster.weir_json(&["snapshots", "list"]);
    assert_eq!(snapshots.as_array().map(Vec::len), Some(1), "{snapshots:#}");

    // A copy remains usable after the original is deleted, but importing it is subject to quotas.
    let kept = spoilt("kept", &|_| {});
    cluster.weir_json(&["snapshots", "delete", "--force", id]);
    assert_eq!(cluster.weir(&["quota", "set", "owner:ann", "--savepoints", "0"]).code, 0);
    let refused = refusal(&cluster, &["snapshots", "import", &kept, "--owner", "ann"]);
    assert_eq!(refused, (12, "error[QUOTA_EXCEEDED]: owner:ann has reached its limit of savepoints".to_owned()));
    assert_eq!(savepoints_on_storage(&cluster), 0);
    let once = ["snapshots", "import", &kept, "--request-id", "once"];
    let first = cluster.weir_json(&once);
    let again = cluster.weir_json(&once);
    assert_eq!((&first["id"], &first["state"]), (&again["id"], &json!("COMPLETED")));
    assert_eq!(savepoints_on_storage(&cluster), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_is_atomic_across_a_jobmanager_crash_at_any_step() {
    let mut cluster = Cluster::start(1, 1);
    let savepoint = stopped(&cluster, &readings(0, 1_000)).await;
    let kept = cluster.storage.location("kept");
    cluster.storage.copy(text(&savepoint, "directory"), &kept);
    cluster.weir_json(&["snapshots", "delete", "--force", text(&savepoint, "id")]);
    for (step, whole) in
        [("import.reserved", false), ("import.files", false), ("import.manifest", true), ("import.complete", true)]
    {
        let reached = cluster.path(step);
        cluster.terminate("jobmanager");
        cluster.restart_with("jobmanager", &[("WEIR_FAIL_POINT", format!("{step}={reached}"))]);
        let import = ["snapshots", "import", &kept, "--request-id", step];
        let mut asked = cluster.weir_in_background(&import);
        cluster.ended("jobmanager");
        // Kill the client, or it would retry with the next leader.
        let _ended = asked.kill();
        asked.wait().expect("a child");
        assert_eq!(std::fs::read_to_string(&reached).expect(step), step, "it was reached");
        cluster.restart("jobmanager");
        let again = cluster.weir(&import);
        if whole {
            assert_eq!(again.code, 0, "{step}: {}", again.stderr);
        } else {
            assert_eq!(again.code, 17, "{step}: {}", again.stderr);
            // The aborted import is permanently removed and does not block a new import.
            assert_eq!(cluster.weir(&["snapshots", "import", &kept]).code, 0, "{step}");
        }
        let complete = cluster.weir_json(&["snapshots", "list", "--state", "completed"]);
        assert_eq!(complete.as_array().map(Vec::len), Some(1), "{step}: {complete:#}");
        assert_eq!(
            cluster.storage.read_all(text(&complete[0], "directory")),
            cluster.storage.read_all(&kept),
            "{step}"
        );
        cluster.weir_json(&["snapshots", "delete", "--force", text(&complete[0], "id")]);
        let swept = async {
            while used_bytes(&cluster, "cluster") > 0 {
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            }
        };
        let swept = tokio::time::timeout(weir_integration_tests::cluster::DEADLINE, swept).await;
        swept.expect("everything is given back");
        assert_eq!(savepoints_on_storage(&cluster), 0, "{step}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_that_waits_ends_at_its_deadline_or_when_it_is_cancelled() {
    let cluster = usage::cluster(1, 1);
    let savepoint = stopped(&cluster, &readings(0, 1_000)).await;
    let kept = cluster.storage.location("kept");
    cluster.storage.copy(text(&savepoint, "directory"), &kept);
    cluster.weir_json(&["snapshots", "delete", "--force", text(&savepoint, "id")]);
    let job = submit(&cluster, &totals_script("1 h"), &[]);
    has_read(&cluster, &job, 1_000).await;
    assert_eq!(cluster.weir(&["quota", "set", "cluster", "--in-flight", "1"]).code, 0);
    cluster.freeze("tm-1");
    let mut asked = cluster.weir_in_background(&["savepoint", &job]);
    let in_flight = usage::listed_as(&cluster, "IN_PROGRESS").await;

    // Even in a busy cluster, the import is in the catalogue and waiting well before this timeout.
    let late = cluster.weir(&["snapshots", "import", &kept, "--timeout", "8s"]);
    let line = format!("error[TIMEOUT]: the import of {kept} took too long");
    assert_eq!((late.code, late.stderr.lines().next()), (16, Some(&*line)));
    let failed = usage::listed_as(&cluster, "FAILED").await;
    assert_eq!((&failed["trigger"], &failed["failure"]["code"]), (&json!("import"), &json!("TIMEOUT")));

    let mut waiting = cluster.weir_in_background(&["snapshots", "import", &kept]);
    let queued = usage::listed_as(&cluster, "QUEUED").await;
    let cancelled = cluster.weir(&["snapshots", "cancel", text(&queued, "id")]);
    assert_eq!(cancelled.code, 0, "{}", cancelled.stderr);
    assert_eq!(waiting.wait().expect("a child").code(), Some(18), "the code of CANCELLED");
    let listed = cluster.weir_json(&["snapshots", "show", text(&queued, "id")]);
    assert_eq!((&listed["state"], &listed["failure"]["code"]), (&json!("FAILED"), &json!("CANCELLED")));

    assert_eq!(cluster.weir(&["snapshots", "cancel", text(&in_flight, "id")]).code, 0);
    assert_eq!(asked.wait().expect("a child").code(), Some(18));
    cluster.thaw("tm-1");
    assert_eq!(usage::stable_usage(&cluster).await, 0);
    assert_eq!(cluster.weir(&["snapshots", "import", &kept]).code, 0, "there is room now");
    usage::stable_usage(&cluster).await;
}

#[test]
fn a_savepoint_in_a_bucket_is_imported_restored_and_deleted() {
    in_bucket(BucketKind::S3, a_savepoint_of_another_cluster_is_imported_restored_and_deleted);
}
