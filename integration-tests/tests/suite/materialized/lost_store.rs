//! Tests that the readers of materialized tables recover from the loss of the stream store.

use std::fs;

use weir_integration_tests::cluster::Cluster;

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

fn rows(cluster: &Cluster, table: &str) -> Vec<String> {
    let ran = cluster.weir(&["sql", "--format", "csv", "-e", &format!("SELECT * FROM {table}")]);
    ran.stdout.lines().skip(1).chain(ran.stderr.lines().filter(|_| ran.code != 0)).map(str::to_owned).collect()
}

fn add_file(cluster: &Cluster, name: &str, text: &str) {
    fs::rename(cluster.write(name, text), cluster.path(&format!("in/{name}"))).expect("a directory");
}

/// Loses the store, after which one row of the tables is deleted, one changes, one stays and two are new.
fn lose_store() -> (Cluster, String) {
    let mut cluster = Cluster::start(1, 3);
    fs::create_dir(cluster.path("in")).expect("a directory");
    add_file(&cluster, "1.csv", "1,n,10\n2,s,10\n3,n,10\n");
    submit(&cluster, &TABLES.replace("{path}", &cluster.path("in")), &["--name", "tables"]);
    submit(&cluster, READER, &["-p", "2", "--name", "overall"]);
    becomes(["7,90"], || rows(&cluster, "overall"));
    let id = fs::read_to_string(cluster.path("store/id")).expect("an id");
    cluster.kill("store");
    fs::remove_dir_all(cluster.path("store")).expect("a directory");
    add_file(&cluster, "2.csv", "1,n,-10\n2,s,5\n4,n,1\n5,s,4\n");
    add_file(&cluster, "3.csv", "5,s,70\n");
    becomes(["100"], || rows(&cluster, "single"));
    (cluster, id)
}

#[test]
fn a_reader_catches_up_in_a_replaced_store_and_can_be_altered() {
    let (mut cluster, id) = lose_store();
    fs::create_dir(cluster.path("store")).unwrap();
    cluster.write("store/id", &id);
    cluster.restart("store");
    becomes(["9,300"], || rows(&cluster, "overall"));
    let altered = cluster.weir(&["sql", "-e", &(READER.replace("CREATE", "ALTER") + " WHERE total > 1")]);
    assert_eq!(altered.code, 0, "{}", altered.stderr);
    becomes(["7,298"], || rows(&cluster, "overall"));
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
    becomes(["9,300"], || rows(&cluster, "overall"));
    cluster.weir_json(&["resume", "tables"]);
    add_file(&cluster, "4.csv", "4,n,-1\n");
    becomes(["7,297"], || rows(&cluster, "overall"));
    let altered = cluster.weir(&["sql", "-e", &(READER.replace("CREATE", "ALTER") + " WHERE total > 10")]);
    assert_eq!(altered.code, 0, "{}", altered.stderr);
    becomes(["5,277"], || rows(&cluster, "overall"));
}
