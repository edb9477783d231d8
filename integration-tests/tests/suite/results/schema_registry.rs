//! Tests the formats with a schema registry against a real registry, with Confluent's Python serializers as the independent writer
//! and reader.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use serde_json::{Value, json};
use weir_integration_tests::cluster::{Cluster, Ran};
use weir_integration_tests::kafka::Topics;
use weir_testkit::registry::{Registry, confluent_python};

const PEER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/suite/results/schema_registry.py");

const TOPICS: [&str; 11] = [
    "json-in",
    "proto-in",
    "avro-in",
    "json-out",
    "proto-out",
    "json-upserts",
    "proto-upserts",
    "avro-upserts",
    "imports",
    "locked-json",
    "locked-proto",
];

/// The program in `schema_registry.py`. It ends when its input is closed.
struct Peer {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Peer {
    fn start(python: &Path, brokers: &str, registry: &str) -> Self {
        let mut command = Command::new(python);
        command.args([PEER, brokers, registry]).env("no_proxy", "127.0.0.1");
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("Python");
        let output = BufReader::new(child.stdout.take().expect("a pipe"));
        Self { child, output }
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        assert!(self.output.read_line(&mut line).expect("a line") > 0, "Python has failed");
        line.trim().to_owned()
    }

    /// Returns the key, the value and the header names of each record.
    fn consume(&mut self, topic: &str, format: &str) -> Value {
        writeln!(self.child.stdin.as_mut().expect("a pipe"), "{topic} {format}").expect("Python");
        serde_json::from_str(&self.line()).expect("JSON")
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.child.wait().expect("Python");
    }
}

struct Site {
    cluster: Cluster,
    brokers: String,
    /// The proxy in front of the registry.
    url: String,
    peer: Peer,
}

impl Site {
    /// Declares a table with the name of its topic. `#` in `options` stands for the format.
    fn table(&self, topic: &str, columns: &str, format: &str, options: &str) -> String {
        let Self { brokers, url, .. } = self;
        let connector = match columns.contains("PRIMARY KEY") {
            true => format!("'connector' = 'upsert-kafka', 'key.format' = '#', 'key.#.url' = '{url}'"),
            false => "'connector' = 'kafka', 'scan.startup.mode' = 'earliest-offset'".to_owned(),
        };
        let definition = format!(
            "CREATE TEMPORARY TABLE `{topic}` {columns} WITH ({connector}, 'topic' = '{topic}', 'value.format' = '#',
               'properties.bootstrap.servers' = '{brokers}', 'scan.bounded.mode' = 'latest-offset', 'value.#.url' = '{url}' {options});"
        );
        definition.replace('#', format)
    }

    fn run(&self, script: &str) -> Ran {
        let settings =
            "SET 'table.dml-sync' = 'true'; SET 'table.local-time-zone' = 'UTC'; SET 'restart-strategy.type' = 'none';";
        self.cluster.weir(&["--json", "sql", "-f", &self.cluster.write("script.sql", &format!("{settings} {script}"))])
    }

    /// Runs a script, and returns the rows that have the column `id`.
    fn rows(&self, script: &str) -> Value {
        let ran = self.run(script);
        assert_eq!(ran.code, 0, "{}{}", ran.stdout, ran.stderr);
        let rows = serde_json::Deserializer::from_str(&ran.stdout).into_iter::<Value>().flatten();
        rows.filter(|row| row["id"].is_number()).collect()
    }

    fn fails_with(&self, script: &str, expected: &str) {
        let Ran { code, stdout, stderr } = self.run(script);
        assert!(code != 0 && format!("{stdout}{stderr}").contains(expected), "{stdout}{stderr}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_exchanged_with_the_serializers_of_confluent() {
    let Some(python) = confluent_python() else { return };
    let Some(registry) = Registry::start() else { return };
    let Some(topics) = Topics::start(&TOPICS.map(|topic| (topic, 1))).await else { return };
    let mut peer = Peer::start(&python, &topics.brokers, &registry.url());
    let cluster = Cluster::start(1, 4);
    let mut site = Site { cluster, brokers: topics.brokers.clone(), url: peer.line(), peer };
    reads_every_version_with_the_columns_of_the_subject(&site);
    writes_every_type_with_a_derived_schema(&mut site);
    writes_keys_and_tombstones_with_ids_in_headers(&mut site);
    registers_imports_and_uses_the_latest_schema_of_a_locked_subject(&mut site);
}

fn reads_every_version_with_the_columns_of_the_subject(site: &Site) {
    let customers = site.rows(&(site.table("json-in", "", "json-registry", "") + "SELECT * FROM `json-in`;"));
    let expected = json!([
        {"id": 1, "address": {"city": "Zürich"}, "seen": null},
        {"id": 2, "address": null, "seen": "2026-01-02T03:04:05.500Z"},
        {"id": 3, "address": {"city": null}, "seen": null},
    ]);
    assert_eq!(customers, expected);

    let table = site.table("proto-in", "", "proto-registry", ", 'value.#.message-class-name' = 'shop.Order'");
    let expected = json!([
        {"id": 1, "remark": "old", "items": null, "placed": null},
        {"id": 2, "remark": "new", "items": [{"sku": "a"}], "placed": "1970-01-02T00:00:00.000001Z"},
        {"id": 0, "remark": "", "items": [], "placed": null},
    ]);
    assert_eq!(site.rows(&(table + "SELECT * FROM `proto-in`;")), expected);

    let table = site.table("avro-in", "(PRIMARY KEY (id) NOT ENFORCED)", "avro-confluent", "");
    let users = site.rows(&(table + "SET 'execution.runtime-mode' = 'batch'; SELECT * FROM `avro-in` ORDER BY id;"));
    assert_eq!(users, json!([{"id": 2, "name": "bob"}, {"id": 3, "name": "cy"}]));

    let plain =
        site.table("json-in", "(id INT)", "json", "").replace(&format!(", 'value.json.url' = '{}'", site.url), "");
    site.fails_with(&(plain + "SELECT * FROM `json-in`;"), "Set 'format' = 'json-registry'");
    let secret = ", 'value.#.bearer-auth.token' = 'secret:env:UNSET_REGISTRY_TOKEN'";
    site.fails_with(&site.table("json-in", "", "json-registry", secret), "could not read the secret");
}

fn writes_every_type_with_a_derived_schema(site: &mut Site) {
    let columns = "(id INT NOT NULL, name STRING, price DECIMAL(8, 2), due DATE, opens TIME(3), seen TIMESTAMP_LTZ(3), data BYTES,
        tags ARRAY<STRING>, counts MAP<STRING, BIGINT>, place ROW<x DOUBLE, ok BOOLEAN>)";
    let rows =
        "SELECT 1, 'é', -12.50, DATE '2026-02-03', TIME '04:05:06', TO_TIMESTAMP_LTZ(1500, 3), x'00ff', ARRAY['a'],
        MAP['k', 7], ROW(0.5, false)";
    let mut script = String::new();
    for format in ["json", "proto"] {
        script += &site.table(&format!("{format}-out"), columns, &format!("{format}-registry"), "");
    }
    site.rows(&format!(
        "{script} EXECUTE STATEMENT SET BEGIN INSERT INTO `json-out` {rows}; INSERT INTO `proto-out` {rows}; END;
         EXECUTE STATEMENT SET BEGIN INSERT INTO `json-out` (id) VALUES (2); INSERT INTO `proto-out` (id) VALUES (2); END;"
    ));
    let full = json!({
        "id": 1, "name": "é", "price": -12.5, "due": "2026-02-03", "opens": "04:05:06", "seen": "1970-01-01T00:00:01.5Z",
        "data": "AP8=", "tags": ["a"], "counts": {"k": 7}, "place": {"x": 0.5, "ok": false},
    });
    let nulls = json!({
        "id": 2, "name": null, "price": null, "due": null, "opens": null, "seen": null, "data": null, "tags": null,
        "counts": null, "place": null,
    });
    assert_eq!(site.peer.consume("json-out", "json"), json!([[null, full, []], [null, nulls, []]]));
    let full = json!({
        "id": 1, "name": "é", "price": {"value": "+x4=", "precision": 8, "scale": 2}, "due": {"year": 2026, "month": 2, "day": 3},
        "opens": {"hours": 4, "minutes": 5, "seconds": 6}, "seen": "1970-01-01T00:00:01.500Z", "data": "AP8=", "tags": ["a"],
        "counts": {"k": "7"}, "place": {"x": 0.5, "ok": false},
    });
    assert_eq!(site.peer.consume("proto-out", "proto"), json!([[null, full, []], [null, {"id": 2}, []]]));

    // The columns of a subject that Weir has registered have the original types, here in the stream store.
    let expected =
        site.rows(&(site.table("json-out", columns, "json-registry", "") + "SELECT * FROM `json-out` WHERE id = 1;"));
    assert_eq!(expected.as_array().map(Vec::len), Some(1));
    for name in ["json", "proto"] {
        let format = format!("{name}-registry");
        let script = format!(
            "{} CREATE TEMPORARY TABLE copy WITH ('connector' = 'stream-store', 'stream' = 'copies/{name}', 'format' = '{format}',
               'scan.bounded.mode' = 'latest', '{format}.url' = '{}', '{format}.subject-names' = '{name}-out-value');
             INSERT INTO copy SELECT * FROM `{name}-out` WHERE id = 1; SELECT * FROM copy;",
            site.table(&format!("{name}-out"), "", &format, ""),
            site.url
        );
        assert_eq!(site.rows(&script), expected, "{format}");
    }
}

fn writes_keys_and_tombstones_with_ids_in_headers(site: &mut Site) {
    let formats = ["json", "proto", "avro"];
    // Confluent's Avro deserializer rejects payloads of less than 6 bytes, even if their id is in a header.
    let changes = [("c", 1, "Annie"), ("c", 2, "Bobby"), ("d", 1, "Annie"), ("c", 3, "Cyril")].map(|(op, id, name)| {
        let image = if op == "d" { "before" } else { "after" };
        format!("{}\n", json!({"op": op, image: {"id": format!("user-{id}"), "name": name}}))
    });
    let mut script = format!(
        "CREATE TEMPORARY TABLE users (id STRING, name STRING, PRIMARY KEY (id) NOT ENFORCED)
         WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'debezium-json');",
        site.cluster.write("users.json", &changes.concat())
    );
    let mut inserts = String::new();
    for format in formats {
        let columns = "(id STRING, name STRING, PRIMARY KEY (id) NOT ENFORCED)";
        let options =
            ", 'key.#.id-encoding' = 'header', 'value.#.id-encoding' = 'header', 'value.fields-include' = 'EXCEPT_KEY'";
        script += &site.table(&format!("{format}-upserts"), columns, &format!("{format}-registry"), options);
        inserts += &format!("INSERT INTO `{format}-upserts` SELECT * FROM users;");
    }
    site.rows(&format!("{script} EXECUTE STATEMENT SET BEGIN {inserts} END;"));
    let both = ["__key_schema_id", "__value_schema_id"];
    let expected = json!([
        [{"id": "user-1"}, {"name": "Annie"}, both],
        [{"id": "user-2"}, {"name": "Bobby"}, both],
        [{"id": "user-1"}, null, ["__key_schema_id"]],
        [{"id": "user-3"}, {"name": "Cyril"}, both],
    ]);
    for format in formats {
        assert_eq!(site.peer.consume(&format!("{format}-upserts"), format), expected, "{format}");
    }
}

fn registers_imports_and_uses_the_latest_schema_of_a_locked_subject(site: &mut Site) {
    site.cluster.write("part.proto", "syntax = 'proto3'; package plant; message Part { sint32 size = 1; }");
    let file = site.cluster.write(
        "machine.proto",
        "syntax = 'proto3'; package plant; import 'part.proto'; message Other {} message Machine { Part part = 3; }",
    );
    let options = format!(", 'value.#.schema-file' = '{file}', 'value.#.message-class-name' = 'plant.Machine'");
    let customers = site.table("locked-json", "(seen TIMESTAMP(3), id INT)", "json-registry", "");
    let script = [
        site.table("imports", "(part ROW<size INT>)", "proto-registry", &options),
        site.table(
            "locked-proto",
            "(remark STRING, id INT)",
            "proto-registry",
            ", 'value.#.message-class-name' = 'shop.Order'",
        ),
        customers.clone(),
    ];
    site.rows(&format!(
        "{} EXECUTE STATEMENT SET BEGIN
           INSERT INTO imports SELECT ROW(-3);
           INSERT INTO `locked-proto` VALUES ('late', 9);
           INSERT INTO `locked-json` VALUES (TIMESTAMP '2026-01-01 10:00:00', 4), (CAST(NULL AS TIMESTAMP(3)), 5);
         END;",
        script.concat()
    ));
    site.fails_with(&(customers + "INSERT INTO `locked-json` (id) VALUES (0);"), "column id: the value violates");
    let tolerant = site.table("locked-json", "(id INT)", "json-registry", ", 'error-handling.mode' = 'log'");
    let letters = site.rows(&format!(
        "CREATE TEMPORARY TABLE error_log (source_text STRING)
         WITH ('connector' = 'stream-store', 'stream' = 'errors/json', 'scan.bounded.mode' = 'latest');
         {tolerant} INSERT INTO `locked-json` VALUES (-1), (6), (0), (7), (-2);
         SELECT CAST(JSON_VALUE(source_text, '$.id') AS INT) AS id FROM error_log;"
    ));
    assert_eq!(letters, json!([{"id": -1}, {"id": 0}, {"id": -2}]));
    assert_eq!(site.peer.consume("imports", "proto"), json!([[null, {"part": {"size": -3}}, []]]));
    assert_eq!(site.peer.consume("locked-proto", "proto"), json!([[null, {"id": "9", "remark": "late"}, []]]));
    let expected =
        [json!({"id": 4, "seen": "2026-01-01T10:00:00Z"}), json!({"id": 5}), json!({"id": 6}), json!({"id": 7})];
    let expected = Value::from_iter(expected.map(|row| json!([null, row, []])));
    assert_eq!(site.peer.consume("locked-json", "json"), expected);
}
