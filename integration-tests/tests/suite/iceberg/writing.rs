//! Tests that sinks commit every row once, in a form that other engines read.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use weir_testkit::iceberg::{ClickHouse, CommitFault};

use super::{CHANGES, Lake};
use crate::support::capture::becomes;
use crate::support::read;

/// The rows that the events so far have left.
#[derive(Default)]
struct Model(BTreeMap<i64, i64>);

impl Model {
    /// Returns the events that change some of 300 keys.
    fn change(&mut self, round: i64) -> Vec<Value> {
        let row = |id: i64, v: Option<i64>| v.map(|v| json!({"id": id, "v": v}));
        let event = |id: i64| {
            let new = ((id + round) % 7 != 0).then_some(id * round % 50);
            let old = match new {
                Some(v) => self.0.insert(id, v),
                None => Some(self.0.remove(&id)?),
            };
            let op = if new.is_none() { "d" } else { ["c", "u"][usize::from(old.is_some())] };
            Some(json!({"op": op, "before": row(id, old), "after": row(id, new)}))
        };
        (0..300).filter(|id| (id * 31 + round * 17) % 5 < 2).filter_map(event).collect()
    }

    fn rows(&self) -> Vec<String> {
        let mut rows = Vec::from_iter(self.0.iter().map(|(id, v)| format!("{id}|{v}")));
        rows.sort();
        rows
    }
}

#[test]
fn every_type_and_transform_is_read_by_other_engines() {
    let Some(lake) = Lake::start() else { return };
    lake.sql(
        "CREATE TABLE lake.db.t (id BIGINT, `a name` STRING, price DECIMAL(9, 2), big DECIMAL(30, 4), ok BOOLEAN, f DOUBLE, d DATE,
             ts TIMESTAMP(3), at TIMESTAMP_LTZ(6), t TIME(3), b BYTES, small SMALLINT, tags ARRAY<STRING>, m MAP<STRING, INT>,
             r ROW<x INT, y ARRAY<INT>>)
         PARTITIONED BY (bucket(4, id), truncate(2, `a name`), price, month(d), day(ts), hour(at))",
    );
    lake.run(
        "INSERT INTO lake.db.t VALUES
         (1, 'äöü', -1.5, 12345678901234567890.5, TRUE, CAST('NaN' AS DOUBLE), DATE '1969-12-31', TIMESTAMP '1969-12-31 23:59:59.999',
             TO_TIMESTAMP_LTZ(1000, 3), TIME '01:02:03', X'00ff', 7, ARRAY['a', CAST(NULL AS STRING)], MAP['k', 1], ROW(1, ARRAY[2]));
         INSERT INTO lake.db.t (id, price, f) VALUES (2, 128, 0.5)",
    );
    let first = "1|äöü|-1.50|12345678901234567890.5000|True|nan|1969-12-31|1969-12-31 23:59:59.999000|1970-01-01 00:00:01+00:00|01:02:03|\
         b'\\x00\\xff'|7|['a', None]|[('k', 1)]|{'x': 1, 'y': [2]}";
    let second = "2|null|128.00|null|null|0.5|null|null|null|null|null|null|null|null|null";
    let found = lake.python(
        "table = catalog.load_table('db.t')\n\
         for where in ['id = 1', \"ts < '1970-01-01T00:00:00'\", \"d = '1969-12-31'\", 'f is nan', 'price > 0.00', 'd is null']: \
         show(table.scan(row_filter=where))",
    );
    assert_eq!(found, [first, first, first, first, second, second]);
    assert_eq!(lake.catalog.rows("db.t&id=2"), [second]);
    assert_eq!(lake.catalog.rows("db.t").len(), 2);
    let own = "SELECT id, `a name`, tags[1], m['k'], r.y[1] FROM lake.db.t WHERE ts < TIMESTAMP '1970-01-01 00:00:00'";
    assert_eq!(lake.sql(own), ["1|äöü|a|1|2"]);

    lake.sql("CREATE TABLE lake.db.ends (id INT) PARTITIONED BY (truncate(10, id))");
    lake.run("INSERT INTO lake.db.ends VALUES (-2147483648), (2147483647), (-1), (0)");
    assert_eq!(lake.sql("SELECT id FROM lake.db.ends WHERE id < 0"), ["-1", "-2147483648"]);
    assert_eq!(lake.catalog.rows("db.ends&id=-1"), ["-1"]);

    lake.sql("CREATE TABLE lake.db.days (d INT, n INT) PARTITIONED BY (d)");
    lake.run("INSERT INTO lake.db.days VALUES (1, 1), (2, 2)");
    lake.run("SET 'execution.runtime-mode' = 'batch'; INSERT OVERWRITE lake.db.days SELECT d, n + 10 FROM lake.db.days WHERE d = 2");
    assert_eq!(lake.catalog.rows("db.days"), ["1|1", "2|12"]);
}

#[test]
fn upserts_survive_kills_lost_responses_and_other_writers() {
    let Some(mut lake) = Lake::start() else { return };
    let mut model = Model::default();
    lake.append(&model.change(1));
    let script = format!(
        "{CHANGES} USE CATALOG lake; CREATE DATABASE db; USE db;
         CREATE TABLE positions (id BIGINT, v INT, PRIMARY KEY (id) NOT ENFORCED) PARTITIONED BY (truncate(25, v));
         CREATE TABLE vectors (id BIGINT, v INT, PRIMARY KEY (id) NOT ENFORCED) WITH ('format-version' = '3');
         INSERT INTO positions SELECT * FROM default_catalog.default_database.changes;
         INSERT INTO vectors SELECT * FROM default_catalog.default_database.changes"
    );
    let job = &lake.submit(&script, &["-p", "2"]);
    let follows = |lake: &Lake, model: &Model| {
        ["db.positions", "db.vectors"].iter().for_each(|table| becomes(model.rows(), || lake.catalog.rows(table)));
    };
    lake.catalog.set_fault(CommitFault::LostResponses);
    for round in 2..14 {
        lake.append(&model.change(round));
        if let Some(process) =
            [(4, "tm-1"), (8, "jobmanager")].iter().find(|(when, _)| *when == round).map(|(_, name)| *name)
        {
            lake.cluster.kill(process);
            lake.cluster.restart(process);
        }
        follows(&lake, &model);
        if round == 10 {
            lake.catalog.set_fault(CommitFault::None);
            // Another engine rewrites all files.
            lake.python("table = catalog.load_table('db.positions')\nrows = table.scan().to_arrow()\n\
                for attempt in range(9):\n try: table.refresh().overwrite(rows); break\n except Exception as error: print(error)");
        }
    }
    let snapshots = || lake.catalog.metadata("db.vectors")["snapshots"].to_string();
    for round in 14..17 {
        // These files overlap no others, so they accumulate until a compaction.
        for id in (0..3).map(|step| 1000 + 3 * round + step) {
            model.0.insert(id, 1);
            lake.append(&[json!({"op": "c", "after": {"id": id, "v": 1}})]);
            becomes(model.rows(), || lake.catalog.rows("db.vectors"));
        }
    }
    becomes(true, || snapshots().contains("replace"));
    lake.append(&model.change(17));
    follows(&lake, &model);
    for table in ["positions", "vectors"] {
        assert_eq!(lake.python(&format!("show(catalog.load_table('db.{table}').scan())")), model.rows());
    }
    lake.cluster.weir_json(&["cancel", job]);
    becomes([""; 0], || lake.catalog.leftovers("db.positions"));
    let Some(clickhouse) = ClickHouse::find() else { return };
    for table in ["db.positions", "db.vectors"] {
        let metadata = lake.catalog.metadata(table);
        let location = metadata["location"].as_str().expect("a location");
        assert_eq!(clickhouse.rows(location, "SELECT id, v FROM #"), model.rows());
        // ClickHouse counts from the metadata.
        assert_eq!(clickhouse.rows(location, "SELECT count() FROM #"), [model.0.len().to_string()]);
    }
}

#[test]
fn a_catalog_that_rejects_commits_does_not_stall_other_sinks() {
    let Some(lake) = Lake::start() else { return };
    let mut model = Model::default();
    lake.append(&model.change(1));
    lake.cluster.weir_json(&["stream", "create", "test/copy"]);
    let script = format!(
        "{CHANGES} CREATE TABLE lake.db.t LIKE changes (EXCLUDING OPTIONS); INSERT INTO lake.db.t SELECT * FROM changes;
         CREATE TABLE copy WITH ('stream' = 'test/copy', 'sink.delivery-guarantee' = 'exactly-once') LIKE changes;
         INSERT INTO copy SELECT * FROM changes"
    );
    let job = &lake.submit(&script, &[]);
    becomes(model.rows(), || lake.catalog.rows("db.t"));
    let before = model.rows();
    lake.catalog.set_fault(CommitFault::Rejections);
    for id in 1000..1004 {
        model.0.insert(id, 1);
        lake.append(&[json!({"op": "c", "after": {"id": id, "v": 1}})]);
        becomes(true, || read(&lake.cluster, "test/copy").iter().any(|event| event["after"]["id"] == id));
    }
    becomes(true, || lake.show(job).to_string().contains("HTTP 503"));
    assert_eq!(lake.catalog.rows("db.t"), before);
    lake.catalog.set_fault(CommitFault::None);
    becomes(model.rows(), || lake.catalog.rows("db.t"));
}

#[test]
fn a_savepoint_tags_its_output_and_its_input_until_it_is_deleted() {
    let Some(lake) = Lake::start() else { return };
    let mut model = Model::default();
    lake.append(&model.change(1));
    let columns = "(id BIGINT, v INT, PRIMARY KEY (id) NOT ENFORCED)";
    let expiry = "'history.expire.max-snapshot-age-ms' = '1', 'history.expire.min-snapshots-to-keep' = '5'";
    lake.submit(&format!("{CHANGES} CREATE TABLE lake.db.raw {columns} WITH ({expiry}); INSERT INTO lake.db.raw SELECT * FROM changes"), &[]);
    let script = format!(
        "CREATE TABLE lake.db.copy {columns}; CREATE TABLE lake.db.untagged {columns} WITH ('savepoint-tags.enabled' = 'false');
         CREATE VIEW rows_ AS SELECT * FROM lake.db.raw /*+ OPTIONS('streaming' = 'true', 'monitor-interval' = '100 ms') */;
         INSERT INTO lake.db.copy SELECT * FROM rows_; INSERT INTO lake.db.untagged SELECT * FROM rows_"
    );
    let job = &lake.submit(&script, &[]);
    becomes(model.rows(), || lake.catalog.rows("db.copy"));
    let saved = model.rows();
    let stopped = lake.cluster.weir_json(&["stop", job]);
    let savepoint = stopped["id"].as_str().expect("a savepoint");
    becomes(true, || {
        lake.catalog.leftovers("db.raw").iter().any(|tag| tag.starts_with(&format!("weir-read-{savepoint}")))
    });
    for round in 2..10 {
        lake.append(&model.change(round));
        becomes(model.rows(), || lake.catalog.rows("db.raw"));
    }
    let job = &lake.submit(&script, &["-s", savepoint]);
    becomes(model.rows(), || lake.catalog.rows("db.copy"));
    let tagged = format!(
        "table = catalog.load_table('db.copy')\nshow(table.scan(snapshot_id=table.refs()['weir-{savepoint}'].snapshot_id))"
    );
    assert_eq!(lake.python(&tagged), saved);
    assert_eq!(lake.sql(&format!("SELECT * FROM lake.db.copy /*+ OPTIONS('tag' = 'weir-{savepoint}') */")), saved);
    assert_eq!(lake.catalog.metadata("db.untagged")["refs"].as_object().map(|refs| refs.len()), Some(1));

    lake.cluster.weir_json(&["cancel", job]);
    lake.cluster.weir_json(&["savepoint", "-d", savepoint, "--force"]);
    becomes([""; 0], || lake.catalog.leftovers("db.copy"));
    becomes(json!(["main"]), || {
        json!(Vec::from_iter(lake.catalog.metadata("db.raw")["refs"].as_object().expect("refs").keys()))
    });
}

#[test]
fn a_job_keeps_its_columns_after_another_engine_has_renamed_them() {
    let Some(mut lake) = Lake::start() else { return };
    let insert = |lake: &Lake, id: i32| lake.append(&[json!({"op": "c", "after": {"id": id, "v": id * 10}})]);
    insert(&lake, 1);
    lake.sql("CREATE TABLE lake.db.t (id BIGINT, v INT, PRIMARY KEY (id) NOT ENFORCED)");
    let writer = format!("{CHANGES} INSERT INTO lake.db.t SELECT * FROM changes");
    let job = &lake.submit(&writer, &[]);
    lake.submit(
        "CREATE TABLE lake.db.copy (id BIGINT, v INT, PRIMARY KEY (id) NOT ENFORCED);
         INSERT INTO lake.db.copy SELECT * FROM lake.db.t
         /*+ OPTIONS('streaming' = 'true', 'monitor-interval' = '100 ms', 'split-size' = '1', 'cache-enabled' = 'false') */",
        &[],
    );
    becomes(["1|10"], || lake.catalog.rows("db.copy"));
    lake.python(
        "from pyiceberg.types import *\n\
         def alter(change):\n for attempt in range(9):\n  try: return change(catalog.load_table('db.t').update_schema()).commit()\n  \
         except Exception as error: print(error)\n\
         alter(lambda it: it.rename_column('id', 'key').rename_column('v', 'v_old'))\n\
         alter(lambda it: it.add_column('v', IntegerType()).update_column('v_old', LongType()))",
    );
    lake.cluster.kill("tm-1");
    lake.cluster.restart("tm-1");
    insert(&lake, 2);
    becomes(["1|10", "2|20"], || lake.catalog.rows("db.copy"));
    lake.cluster.weir_json(&["suspend", job]);
    lake.cluster.weir_json(&["resume", job]);
    insert(&lake, 3);
    becomes(["1|10|null", "2|20|null", "3|30|null"], || lake.catalog.rows("db.t"));
}
