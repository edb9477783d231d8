//! Tests reads of the tables that other engines write.

use super::{FREQUENT_CHECKPOINTS, Lake, fails};
use crate::support::capture::becomes;

#[test]
fn snapshots_are_read_through_changes_of_schema_and_partitioning() {
    let Some(lake) = Lake::start() else { return };
    let printed = lake.python(
        "from pyiceberg.types import *\nfrom pyiceberg.transforms import *\n\
         catalog.create_namespace('db')\n\
         first = pa.Table.from_pylist([{'id': i, 'name': f'n{i}', 'gone': 'x', 'r': {'a': i}} for i in range(4)], pa.schema([\
             ('id', pa.int32()), ('name', pa.string()), ('gone', pa.string()), ('r', pa.struct([('a', pa.int32())]))]))\n\
         table = catalog.create_table('db.t', first.schema, properties={'format-version': '1'})\n\
         table.append(first)\n\
         print(table.current_snapshot().snapshot_id)\nprint(table.current_snapshot().timestamp_ms)\n\
         table.update_schema().rename_column('name', 'title').delete_column('gone').update_column('id', LongType()).commit()\n\
         table.update_schema().add_column('gone', StringType()).rename_column('r.a', 'b').commit()\n\
         table.update_spec().add_field('id', TruncateTransform(10), 'tens').commit()\n\
         table.append(pa.Table.from_pylist([{'id': i, 'title': 't', 'gone': 'y'} for i in (5, 2**40)], table.schema().as_arrow()))\n\
         table.delete('id = 1')\n\
         print(max(task.file.file_path for task in table.scan(row_filter='id > 100').plan_files()))",
    );
    let all = "SELECT id, title, COALESCE(r.b, -1), COALESCE(gone, '-') FROM lake.db.t";
    assert_eq!(lake.sql(all), ["0|n0|0|-", "1099511627776|t|-1|y", "2|n2|2|-", "3|n3|3|-", "5|t|-1|y"]);
    for hint in [format!("'snapshot-id' = '{}'", printed[0]), format!("'as-of-timestamp' = '{}'", printed[1])] {
        assert_eq!(lake.sql(&format!("SELECT COUNT(*), SUM(id) FROM lake.db.t /*+ OPTIONS({hint}) */")), ["4|6"]);
    }
    fails(&lake.cluster, "SELECT * FROM lake.db.t /*+ OPTIONS('tag' = 'none') */", "has no branch or tag none");
    fails(&lake.cluster, "INSERT INTO lake.db.t (id) VALUES (9)", "'format-version' = '2'");
    lake.sql("ALTER TABLE lake.db.t SET ('format-version' = '2')");
    lake.run("INSERT INTO lake.db.t (id) VALUES (9)");
    assert_eq!(lake.catalog.rows("db.t").len(), 6);

    let mut described = lake.python(
        "for it in catalog.load_table('db.t').snapshots(): print(it.snapshot_id, it.timestamp_ms // 1000, it.summary['total-records'], sep='|')",
    );
    described.sort();
    let snapshots = "SELECT snapshot_id, CAST(EXTRACT(EPOCH FROM committed_at) AS BIGINT), summary['total-records'] FROM lake.db.`t$snapshots`";
    assert_eq!(lake.sql(snapshots), described);
    let current = "SELECT r.name, r.type, h.is_current_ancestor FROM `t$refs` r JOIN `t$history` h USING (snapshot_id)";
    assert_eq!(lake.sql(&format!("USE lake.db; {current}")), ["main|BRANCH|true"]);
    assert_eq!(lake.sql("SELECT SUM(record_count) FROM lake.db.`t$files`"), ["6"]);
    assert_eq!(lake.sql("SELECT COUNT(*) > 0 FROM lake.db.`t$manifests`"), ["true"]);
    fails(&lake.cluster, "INSERT INTO lake.db.`t$refs` (name) VALUES ('x')", "cannot be written");

    std::fs::remove_file(printed[2].trim_start_matches("file:")).expect("a data file");
    assert_eq!(lake.sql("SELECT id FROM lake.db.t WHERE id BETWEEN 3 AND 9"), ["3", "5", "9"], "the file is pruned");
    fails(&lake.cluster, "SELECT SUM(id) FROM lake.db.t", ".parquet");
}

#[test]
fn a_streaming_read_retracts_the_rows_of_equality_deletes_and_overwrites() {
    let Some(mut lake) = Lake::start() else { return };
    lake.catalog.create("db.t", "id:long,v:int");
    lake.catalog.upsert("db.t", "id", &["+|1|10", "+|2|20", "+|3|30"]);
    lake.catalog.upsert("db.t", "id", &["+|2|21", "-|3|null"]);
    assert_eq!(lake.sql("SELECT * FROM lake.db.t"), ["1|10", "2|21"]);
    let streaming = "'streaming' = 'true', 'monitor-interval' = '100 ms'";
    let script = format!(
        "CREATE TABLE lake.db.total (id INT, n BIGINT, v INT, PRIMARY KEY (id) NOT ENFORCED);
         INSERT INTO lake.db.total SELECT 0, COUNT(*), SUM(v) FROM lake.db.t /*+ OPTIONS({streaming}, 'changelog-mode' = 'all') */"
    );
    let job = &lake.submit(&script, &[]);
    becomes(["0|2|31"], || lake.catalog.rows("db.total"));
    lake.cluster.kill("tm-1");
    lake.catalog.upsert("db.t", "id", &["+|1|11", "+|4|40"]);
    lake.catalog.upsert("db.t", "id", &["-|2|null"]);
    lake.cluster.restart("tm-1");
    becomes(["0|2|51"], || lake.catalog.rows("db.total"));
    let from_start = "'streaming' = 'true', 'starting-strategy' = 'INCREMENTAL_FROM_EARLIEST_SNAPSHOT'";
    fails(&lake.cluster, &format!("SELECT * FROM lake.db.t /*+ OPTIONS({from_start}) */"), "'changelog-mode' = 'all'");

    // A compaction replaces the equality deletes, which PyIceberg cannot read, and changes no row.
    lake.sql("ALTER TABLE lake.db.t SET ('maintenance.enabled' = 'true')");
    lake.run("CREATE TABLE lake.db.t (id BIGINT, v INT, PRIMARY KEY (id) NOT ENFORCED); INSERT INTO lake.db.t VALUES (4, 44)");
    let head = |lake: &Lake| {
        let metadata = lake.catalog.metadata("db.t");
        let snapshots = metadata["snapshots"].as_array().expect("snapshots");
        snapshots.iter().find(|it| it["snapshot-id"] == metadata["current-snapshot-id"]).expect("a head").clone()
    };
    becomes("0", || head(&lake)["summary"]["total-equality-deletes"].clone());
    assert_eq!(
        lake.python("table = catalog.load_table('db.t')\nshow(table.scan())\ntable.delete('id = 1')"),
        ["1|11", "4|44"]
    );
    becomes(["0|1|44"], || lake.catalog.rows("db.total"));

    lake.python(
        "table = catalog.load_table('db.t')\n\
         table.manage_snapshots().rollback_to_snapshot(table.snapshots()[0].snapshot_id).commit()",
    );
    becomes(["0|3|60"], || lake.catalog.rows("db.total"));
    // The new aggregate reads the table again, up to the position after the rollback.
    let changed = format!("{FREQUENT_CHECKPOINTS} {}", script.replace("SUM(v)", "MAX(v)"));
    lake.cluster.weir_json(&["update", job, &lake.cluster.write("changed.sql", &changed)]);
    becomes(["0|3|30"], || lake.catalog.rows("db.total"));
    lake.catalog.upsert("db.t", "id", &["+|5|50"]);
    becomes(["0|4|50"], || lake.catalog.rows("db.total"));
}

#[test]
fn event_time_advances_between_snapshots() {
    let Some(lake) = Lake::start() else { return };
    lake.sql("CREATE TABLE lake.db.events (ts TIMESTAMP(3)) PARTITIONED BY (bucket(4, ts))");
    let insert = |seconds: &[u32]| {
        let rows = Vec::from_iter(seconds.iter().map(|second| format!("(TIMESTAMP '2027-01-01 00:00:{second:02}')")));
        lake.run(&format!("INSERT INTO lake.db.events VALUES {}", rows.join(", ")));
    };
    insert(&[25, 1, 12, 2, 13, 3]);
    lake.submit(
        "CREATE TEMPORARY TABLE e (WATERMARK FOR ts AS ts) WITH ('streaming' = 'true', 'monitor-interval' = '100 ms') LIKE lake.db.events;
         CREATE TABLE lake.db.counts AS SELECT CAST(SECOND(window_start) AS INT) AS s, COUNT(*) AS n
         FROM TABLE(TUMBLE(TABLE e, DESCRIPTOR(ts), INTERVAL '10' SECOND)) GROUP BY window_start, window_end",
        &[],
    );
    becomes(["0|3", "10|2"], || lake.catalog.rows("db.counts"));
    insert(&[45, 26, 31, 27]);
    becomes(["0|3", "10|2", "20|3", "30|1"], || lake.catalog.rows("db.counts"));
}
