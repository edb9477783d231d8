//! Jobs that read MySQL's changes and write to OpenSearch, while processes and servers are killed.

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;
use weir_integration_tests::jobs::{job_in_state, job_until};
use weir_integration_tests::proxy::Proxy;
use weir_proto::pb::client::v1::JobState;
use weir_testkit::database::{DatabaseServer, PASSWORD, Product};
use weir_testkit::port::Port;
use weir_testkit::search::SearchServer;

use crate::support::{has_read, runs_after, submit};

/// Returns the documents of the indexes that match a pattern, by `index/id`.
fn documents(search: &SearchServer, pattern: &str) -> Value {
    search.request("POST", "/_refresh", "").expect("a refresh");
    let response = search.request("POST", &format!("/{pattern}/_search?size=100"), "{}").expect("a response");
    let name = |hit: &Value| ["_index", "_id"].map(|key| hit[key].as_str().expect("a name")).join("/");
    response["hits"]["hits"].as_array().expect("hits").iter().map(|hit| (name(hit), hit["_source"].clone())).collect()
}

async fn ids_and_index_names_are_those_of_flink(cluster: &Cluster, search: &SearchServer) {
    let unreachable = Port::reserve().expect("a port");
    let connector = format!("'connector' = 'opensearch', 'hosts' = 'http://{unreachable};{}'", search.url());
    let script = format!(
        "SET 'table.local-time-zone' = 'Asia/Tokyo';
         CREATE TEMPORARY TABLE days (b BOOLEAN, t TIMESTAMP(3), d DECIMAL(4, 2), at TIMESTAMP_LTZ(3), PRIMARY KEY (b, t, d) NOT ENFORCED)
         WITH ({connector}, 'index' = 'day-{{at|yyyy.MM.dd}}', 'document-id.key-delimiter' = '$');
         INSERT INTO days VALUES (TRUE, TIMESTAMP '2024-01-02 03:04:00', 1.5, TO_TIMESTAMP_LTZ(72000000, 3)),
                                 (FALSE, TIMESTAMP '2024-01-02 03:04:00.5', 2.25, TO_TIMESTAMP_LTZ(72000000, 3));"
    );
    job_in_state(cluster, &submit(cluster, &script, &["-p", "1"]), JobState::Finished).await;
    let at = "1970-01-01 20:00:00Z";
    let expected = json!({
        "day-1970.01.02/true$2024-01-02T03:04$1.50": {"b": true, "t": "2024-01-02 03:04:00", "d": 1.5, "at": at},
        "day-1970.01.02/false$2024-01-02T03:04:00.500$2.25": {"b": false, "t": "2024-01-02 03:04:00.5", "d": 2.25, "at": at},
    });
    assert_eq!(documents(search, "day-*"), expected);

    let script = format!(
        "CREATE TEMPORARY TABLE ticks (n INT) WITH ('connector' = 'datagen', 'rows-per-second' = '5', 'number-of-rows' = '3');
         CREATE TEMPORARY TABLE moving (k BOOLEAN PRIMARY KEY NOT ENFORCED, n BIGINT) WITH ({connector}, 'index' = 'count-{{n}}');
         INSERT INTO moving SELECT n IS NULL, COUNT(*) FROM ticks GROUP BY n IS NULL;"
    );
    job_in_state(cluster, &submit(cluster, &script, &["-p", "1"]), JobState::Finished).await;
    assert_eq!(documents(search, "count-*"), json!({"count-3/false": {"k": false, "n": 3}}));

    search.request("PUT", "/log", r#"{"mappings": {"properties": {"n": {"type": "long"}}}}"#).expect("an index");
    let script = format!(
        "CREATE TEMPORARY TABLE log (n STRING) WITH ({connector}, 'index' = 'log', 'failure-handler' = 'ignore');
         INSERT INTO log VALUES ('1'), ('invalid'), ('1');"
    );
    job_in_state(cluster, &submit(cluster, &script, &["-p", "1"]), JobState::Finished).await;
    assert_eq!(Vec::from_iter(documents(search, "log").as_object().expect("a map").values()), [&json!({"n": "1"}); 2]);

    let script = format!(
        "CREATE TEMPORARY TABLE error_log (source_text STRING) WITH ('connector' = 'stream-store', 'stream' = 'test/errors');
         CREATE TEMPORARY TABLE log (n STRING) WITH ({connector}, 'index' = 'log', 'error-handling.mode' = 'log');
         INSERT INTO log VALUES ('invalid'), ('1');"
    );
    job_in_state(cluster, &submit(cluster, &script, &["-p", "1"]), JobState::Finished).await;
    assert_eq!(documents(search, "log").as_object().expect("a map").len(), 3);
    let action = "{\"index\":{\"_index\":\"log\"}}\n{\"n\":\"invalid\"}\n";
    assert_eq!(crate::support::read(cluster, "test/errors"), [json!({"source_text": action})]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_follows_a_join_of_mysql_tables_through_failures() {
    let Some(mysql) = DatabaseServer::start(Product::MySql) else { return };
    let Some(search) = SearchServer::start() else { return };
    let mut cluster = Cluster::start(0, 2);
    cluster.add_task_manager("worker", 2);
    ids_and_index_names_are_those_of_flink(&cluster, &search).await;

    mysql.sql(
        "CREATE TABLE customers (id INT PRIMARY KEY, name TEXT); INSERT INTO customers VALUES (1, 'Ada'), (2, 'Bo');
         CREATE TABLE orders (id INT PRIMARY KEY, customer INT, amount INT);
         INSERT INTO orders VALUES (1, 1, 10), (2, 1, 20), (3, 2, 5)",
    );
    let proxy = Proxy::to(search.url().replace("http://", "")).await;
    let source = format!(
        "'connector' = 'mysql-cdc', 'hostname' = '127.0.0.1', 'port' = '{}', 'username' = 'root', 'password' = '{PASSWORD}',
         'database-name' = 'test', 'server-id' = '5400'",
        mysql.port()
    );
    let script = format!(
        "SET 'execution.checkpointing.interval' = '1 h';
         CREATE TEMPORARY TABLE customers (id INT PRIMARY KEY NOT ENFORCED, name STRING) WITH ({source}, 'table-name' = 'customers');
         CREATE TEMPORARY TABLE orders (id INT PRIMARY KEY NOT ENFORCED, customer INT, amount INT) WITH ({source}, 'table-name' = 'orders');
         CREATE TEMPORARY TABLE totals (name STRING PRIMARY KEY NOT ENFORCED, total INT)
         WITH ('connector' = 'elasticsearch-7', 'hosts' = 'http://{}', 'index' = 'totals', 'sink.bulk-flush.interval' = '100 ms');
         INSERT INTO totals SELECT name, SUM(amount) FROM orders JOIN customers ON customer = customers.id GROUP BY name;",
        proxy.address()
    );
    let job = submit(&cluster, &script, &["-p", "2"]);
    has_read(&cluster, &job, 5).await;
    cluster.weir_json(&["checkpoint", &job]);
    let expected = json!({"totals/Ada": {"name": "Ada", "total": 30}, "totals/Bo": {"name": "Bo", "total": 5}});
    assert_eq!(documents(&search, "totals"), expected);

    proxy.cut();
    mysql.kill();
    mysql.restart();
    mysql.sql("UPDATE customers SET name = 'Cy' WHERE id = 2; DELETE FROM orders WHERE id = 1");
    let detail = job_until(&cluster, &job, "a warning of the sink", |job| {
        let mut warnings = job.chains.iter().flat_map(|chain| &chain.subtasks).flat_map(|subtask| &subtask.warnings);
        warnings.any(|warning| warning.message == "writes to table totals are being retried")
    })
    .await;
    cluster.kill("worker");
    proxy.mend();
    cluster.restart("worker");
    runs_after(&cluster, &job, detail.summary.expect("a summary").attempt).await;
    let expected = json!({"totals/Ada": {"name": "Ada", "total": 20}, "totals/Cy": {"name": "Cy", "total": 5}});
    job_until(&cluster, &job, "the new totals", |_| documents(&search, "totals") == expected).await;
}
