//! Tests that the readers of materialized tables recover from the loss of the stream store.

use std::fs;
use std::process::Command;

use weir_integration_tests::cluster::Cluster;

use super::shell_rows;
use crate::support::capture::becomes;
use crate::support::submit;

/// The tables have a key of two columns, no key, and a single row.
const TABLES: &str = "
    CREATE TABLE orders (customer INT, region STRING, amount INT) WITH
      ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'csv', 'source.monitor-interval' = '200 ms');
    CREATE MATERIALIZED TABLE keyed AS
      SELECT SUM(amount) AS total, customer, region FROM orders GROUP BY region, customer HAVING SUM(amount) > 0;
    CREATE MATERIALIZED TABLE counted AS SELECT total FROM keyed;
    CREATE MATERIALIZED TABLE single AS SELECT SUM(total) AS total FROM keyed;";
const READER: &str = "CREATE MATERIALIZED TABLE overall AS SELECT COUNT(*) AS n, SUM(total) AS total FROM
    (SELECT total FROM keyed UNION ALL SELECT total FROM counted UNION ALL SELECT total FROM single)";

fn add_file(cluster: &Cluster, name: &str, text: &str) {
    fs::rename(cluster.write(name, text), cluster.path(&format!("in/{name}"))).expect("a directory");
}

fn start() -> Cluster {
    let cluster = Cluster::start(1, 4);
    fs::create_dir(cluster.path("in")).expect("a directory");
    add_file(&cluster, "1.csv", "1,n,10\n2,s,10\n3,n,10\n");
    submit(&cluster, &TABLES.replace("{path}", &cluster.path("in")), &["--name", "tables"]);
    submit(&cluster, READER, &["-p", "2", "--name", "overall"]);
    becomes(["7,90"], || shell_rows(&cluster, "overall"));
    cluster
}

/// Loses the store, after which one row of the tables is deleted, one changes, one stays and two are new.
fn lose_store() -> (Cluster, String) {
    let mut cluster = start();
    let id = fs::read_to_string(cluster.path("store/id")).expect("an id");
    cluster.kill("store");
    fs::remove_dir_all(cluster.path("store")).expect("a directory");
    add_file(&cluster, "2.csv", "1,n,-10\n2,s,5\n4,n,1\n5,s,4\n");
    add_file(&cluster, "3.csv", "5,s,70\n");
    becomes(["100"], || shell_rows(&cluster, "single"));
    (cluster, id)
}

#[test]
fn a_reader_catches_up_in_a_replaced_store_and_can_be_altered() {
    let (mut cluster, id) = lose_store();
    fs::create_dir(cluster.path("store")).unwrap();
    cluster.write("store/id", &id);
    cluster.restart("store");
    becomes(["9,300"], || shell_rows(&cluster, "overall"));
    let altered = cluster.weir(&["sql", "-e", &(READER.replace("CREATE", "ALTER") + " WHERE total > 1")]);
    assert_eq!(altered.code, 0, "{}", altered.stderr);
    becomes(["7,298"], || shell_rows(&cluster, "overall"));
}

#[test]
fn an_imported_reader_catches_up_in_a_new_store() {
    let (mut cluster, _) = lose_store();
    cluster.kill("jobmanager");
    cluster.kill("tm-1");
    fs::remove_dir_all(cluster.path("jobmanager")).unwrap();
    for name in ["store", "jobmanager", "tm-1"] {
        cluster.restart(name);
    }
    cluster.weir_json(&["job", "import"]);
    cluster.weir_json(&["resume", "overall"]);
    becomes(["9,300"], || shell_rows(&cluster, "overall"));
    cluster.weir_json(&["resume", "tables"]);
    add_file(&cluster, "4.csv", "4,n,-1\n");
    becomes(["7,297"], || shell_rows(&cluster, "overall"));
    let altered = cluster.weir(&["sql", "-e", &(READER.replace("CREATE", "ALTER") + " WHERE total > 10")]);
    assert_eq!(altered.code, 0, "{}", altered.stderr);
    becomes(["5,277"], || shell_rows(&cluster, "overall"));
}

#[test]
fn readers_catch_up_in_a_store_that_was_restored_from_a_backup() {
    let mut cluster = start();
    submit(&cluster, &READER.replace("overall", "paused"), &["--name", "paused"]);
    cluster.kill("store");
    assert!(
        Command::new("cp").args(["-a", &cluster.path("store"), &cluster.path("backup")]).status().unwrap().success()
    );
    cluster.restart("store");
    add_file(&cluster, "2.csv", "4,n,1\n5,s,4\n");
    becomes(["11,105"], || shell_rows(&cluster, "paused"));
    cluster.weir_json(&["suspend", "paused"]);
    cluster.kill("store");
    fs::remove_dir_all(cluster.path("store")).unwrap();
    fs::rename(cluster.path("backup"), cluster.path("store")).unwrap();
    // These changes take more records than the store has lost.
    add_file(&cluster, "3.csv", "1,n,1\n2,s,2\n3,n,3\n4,n,-1\n6,n,20\n7,n,40\n");
    becomes(["100"], || shell_rows(&cluster, "single"));
    cluster.restart("store");
    becomes(["13,300"], || shell_rows(&cluster, "overall"));
    cluster.weir_json(&["resume", "paused"]);
    becomes(["13,300"], || shell_rows(&cluster, "paused"));
}
