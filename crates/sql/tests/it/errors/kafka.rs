//! Tests of `kafka` and `upsert-kafka` tables: Flink scripts work unchanged, and invalid options fail at planning time.

use weir_sql::{PlanContext, plan};
use weir_types::graph::Exchange;

use super::refusals;

const COLUMNS: &str = "k INT, v STRING";

fn table(columns: &str, options: &str) -> String {
    format!(
        "CREATE TABLE k ({columns}) WITH ('properties.bootstrap.servers' = 'b:9092', {options});\nINSERT INTO out SELECT k, v FROM k;"
    )
}

#[test]
fn invalid_options_are_rejected_with_a_hint() {
    let kafka = "'connector' = 'kafka', 'topic' = 't', 'format' = 'json'";
    for (columns, options, says) in [
        (COLUMNS, format!("{kafka}, 'scan.startup.mod' = 'x'"), "Did you mean 'scan.startup.mode'?"),
        (COLUMNS, format!("{kafka}, 'scan.startup.mode' = 'earliest'"), "It takes one of 'earliest-offset'"),
        (COLUMNS, format!("{kafka}, 'topic-pattern' = 't.*'"), "'topic-pattern' are mutually exclusive"),
        (COLUMNS, format!("{kafka}, 'scan.startup.mode' = 'timestamp'"), "needs the option 'scan.startup.timestamp-millis'"),
        (COLUMNS, format!("{kafka}, 'json.ignore-parse-errors' = 'true', 'value.json.ignore-parse-errors' = 'false'"), "are synonyms"),
        (COLUMNS, format!("{kafka}, 'csv.field-delimiter' = ';'"), "cannot be used with 'format' = 'json'"),
        (COLUMNS, format!("{kafka}, 'key.fields' = 'k'"), "'key.fields' requires 'key.format'"),
        (COLUMNS, format!("{kafka}, 'key.format' = 'json', 'key.fields' = 'x'"), "names 'x', which is not a physical column"),
        (COLUMNS, format!("{kafka}, 'key.format' = 'debezium-json', 'key.fields' = 'k'"), "cannot be used for keys"),
        (COLUMNS, format!("{kafka}, 'key.format' = 'json', 'key.fields' = 'k', 'key.fields-prefix' = 'k'"), "EXCEPT_KEY"),
        (COLUMNS, format!("{kafka}, 'sink.partitioner' = 'org.mine.Partitioner'"), "Use 'default', 'fixed' or 'round-robin'"),
        (COLUMNS, format!("{kafka}, 'sink.parallelism' = '0'"), "the sink parallelism must be at least 1"),
        (COLUMNS, "'connector' = 'kafka', 'topic' = 't'".to_owned(), "needs the option 'value.format'"),
        (COLUMNS, "'connector' = 'kafka', 'topic' = 't', 'format' = 'xml'".to_owned(), "unknown format 'xml'"),
        (COLUMNS, "'connector' = 'kafka', 'format' = 'json'".to_owned(), "needs the option 'topic'"),
        (COLUMNS, "'connector' = 'upsert-kafka', 'topic' = 't', 'key.format' = 'json', 'value.format' = 'json'".to_owned(), "needs a PRIMARY KEY"),
        ("k INT, v STRING, PRIMARY KEY (k) NOT ENFORCED", "'connector' = 'upsert-kafka', 'topic' = 't', 'value.format' = 'json'".to_owned(), "needs the option 'key.format'"),
        ("k INT, v STRING, PRIMARY KEY (k) NOT ENFORCED", "'connector' = 'upsert-kafka', 'topic' = 't', 'key.format' = 'json', 'value.format' = 'json', 'sink.buffer-flush.max-rows' = '9'".to_owned(), "must be set together"),
        ("k INT, v STRING, PRIMARY KEY (k) NOT ENFORCED", "'connector' = 'upsert-kafka', 'topic' = 't', 'key.format' = 'json', 'value.format' = 'debezium-json'".to_owned(), "does not support changelog format 'debezium-json'"),
    ] {
        let said = refusals(&[&table(columns, &options)]);
        assert!(said.contains(says), "{options}: {said}");
    }
}

#[test]
fn upserts_are_versions_of_their_keys() {
    let remarks = |time: &str| {
        let script = format!(
            "CREATE TABLE orders (id INT, k INT, at TIMESTAMP(3), WATERMARK FOR at AS at)
                WITH ('connector' = 'kafka', 'topic' = 'o', 'properties.bootstrap.servers' = 'b:9092', 'format' = 'json');
             CREATE TABLE rates (k INT, rate INT, since {time}, PRIMARY KEY (k) NOT ENFORCED, WATERMARK FOR since AS since)
                WITH ('connector' = 'upsert-kafka', 'topic' = 'r', 'properties.bootstrap.servers' = 'b:9092',
                'key.format' = 'json', 'value.format' = 'json');
             CREATE TABLE out (id INT, rate INT) WITH ('connector' = 'print');
             INSERT INTO out SELECT o.id, r.rate FROM orders AS o
                LEFT JOIN rates FOR SYSTEM_TIME AS OF o.at AS r ON o.k = r.k;"
        );
        plan(&script, &PlanContext::default()).expect("a plan").warnings.join("; ")
    };
    assert!(!remarks("TIMESTAMP(3) METADATA FROM 'timestamp'").contains("last version"));
    assert!(remarks("TIMESTAMP(3)").contains("deleted from table rates keep their last version"));
}

#[test]
fn tables_of_flinks_documentation_are_taken_and_their_secrets_are_not_shown() {
    let login = "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"u\" password=\"geheim\";";
    let clicks = format!(
        "CREATE TABLE k (
          `event_time` TIMESTAMP_LTZ(3) METADATA FROM 'timestamp', `partition` BIGINT METADATA VIRTUAL, `offset` BIGINT METADATA VIRTUAL,
          `headers` MAP<STRING, BYTES> METADATA, k INT, v STRING, WATERMARK FOR event_time AS event_time
        ) WITH (
          'connector' = 'kafka', 'topic' = 'user_behavior;other', 'properties.bootstrap.servers' = 'localhost:9092',
          'properties.group.id' = 'testGroup', 'scan.startup.mode' = 'earliest-offset', 'key.format' = 'json',
          'key.json.ignore-parse-errors' = 'true', 'key.fields' = 'k', 'value.format' = 'json',
          'value.json.fail-on-missing-field' = 'false', 'value.fields-include' = 'ALL', 'properties.security.protocol' = 'SASL_PLAINTEXT',
          'properties.sasl.mechanism' = 'PLAIN', 'properties.sasl.jaas.config' = '{login}');"
    );
    let totals = "CREATE TABLE u (k INT, n BIGINT, PRIMARY KEY (k) NOT ENFORCED) WITH ('connector' = 'upsert-kafka', 'topic' = 'u',
        'properties.bootstrap.servers' = 'localhost:9092', 'key.format' = 'json', 'value.format' = 'json');";
    let query = "INSERT INTO u SELECT k, COUNT(*) FROM k GROUP BY k;";
    let planned = plan(&format!("{clicks}{totals}{query}"), &PlanContext::default()).expect("a plan");
    let shown = format!("{}{:?}", planned.explain, planned.graph);
    assert!(shown.contains("upsert-kafka") && shown.contains("******") && !shown.contains("geheim"), "{shown}");
}

#[test]
fn sink_parallelism_limits_the_sink_alone_and_keeps_keys_in_order() {
    let planned = |options: &str, query: &str| {
        let kafka = "'connector' = 'kafka', 'properties.bootstrap.servers' = 'b:9092'";
        let script = format!(
            "SET 'parallelism.default' = '4';
             CREATE TABLE a (k INT, v BIGINT) WITH ({kafka}, 'topic' = 'a', 'format' = 'json');
             CREATE TABLE b (k INT, v BIGINT) WITH ({kafka}, 'topic' = 'b', {options});
             INSERT INTO b {query};"
        );
        let graph = plan(&script, &PlanContext::default()).unwrap().graph.unwrap();
        let into_sink = graph.edges.last().unwrap().exchange.clone();
        (graph.chains().iter().map(|chain| chain.parallelism.get()).collect::<Vec<_>>(), into_sink)
    };
    let all = "SELECT * FROM a";
    let counts = "SELECT k, COUNT(*) FROM a GROUP BY k";
    let two = "'format' = 'json', 'sink.parallelism' = '2'";
    assert_eq!(planned("'format' = 'json'", all), (vec![4], Exchange::Chained));
    assert_eq!(planned(two, all), (vec![4, 2], Exchange::Rebalance));
    assert_eq!(planned("'format' = 'json', 'sink.parallelism' = '9'", all), (vec![4, 4], Exchange::Rebalance));
    let keyed = format!("{two}, 'key.format' = 'json', 'key.fields' = 'k'");
    assert_eq!(planned(&keyed, all), (vec![4, 2], Exchange::Hash { keys: vec![0] }));
    let changes = "'format' = 'debezium-json', 'sink.parallelism' = '2'";
    assert_eq!(planned(changes, counts), (vec![4, 4, 2], Exchange::Hash { keys: Vec::new() }));
}
