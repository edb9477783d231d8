//! Tests the source against a real PostgreSQL server.

use std::io::Write;
use std::process::Stdio;

use weir_connector_kinds::cdc::CopyProgress;
use weir_connector_kinds::unlogged::UNLOGGED_CHANGES;
use weir_testkit::database::{DatabaseServer, Options, PASSWORD, Product};
use weir_types::{Code, Result};

use crate::cdc::fixture::{Capture, declare, wait_for};

const COLUMNS: &str = "id INT, v STRING, PRIMARY KEY (id) NOT ENFORCED";
const LARGE_TEXT: &str = "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 300) n)";
const LATEST: (&str, &str) = ("scan.startup.mode", "latest-offset");
const UPSERT: (&str, &str) = ("changelog-mode", "upsert");
const NO_READER: &str = "SELECT NOT bool_or(active) FROM pg_replication_slots";

fn create(server: &DatabaseServer, table: &str) {
    server.sql(&format!(
        "CREATE TABLE {table} (id int PRIMARY KEY, v text); ALTER TABLE {table} REPLICA IDENTITY FULL;
         INSERT INTO {table} VALUES (1, 'a')"
    ));
}

/// Creates a table with one row, and reads that row.
async fn copied<'a>(server: &'a DatabaseServer, table: &str) -> Capture<'a> {
    create(server, table);
    let mut capture = Capture::submit(server, table, COLUMNS, &[]).await.unwrap();
    assert_eq!(capture.catch_up().await.unwrap(), ["+I 1|a"]);
    capture
}

#[track_caller]
fn assert_fails<T>(result: Result<T>, code: Code, text: &str) {
    let error = result.map(drop).unwrap_err();
    assert!(error.code == code && error.message.contains(text), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_snapshot_resumes_with_collated_keys_without_a_key_and_across_tables() {
    let Some(server) = DatabaseServer::start(Product::Postgres) else { return };
    server.sql(
        r#"CREATE TABLE shard1 (name text COLLATE "und-x-icu", n int, v int, PRIMARY KEY (name, n));
        INSERT INTO shard1 SELECT (ARRAY['a', 'B', 'ä''\', 'Z', ''])[n % 5 + 1], n, 0 FROM generate_series(1, 150) n;
        CREATE TABLE shard2 AS SELECT nullif(name, '') AS name, n % 7 AS n, v FROM shard1;
        ALTER TABLE shard1 REPLICA IDENTITY FULL; ALTER TABLE shard2 REPLICA IDENTITY FULL"#,
    );
    let columns = "name STRING, n INT, v INT, table_name STRING METADATA VIRTUAL";
    let mut capture = Capture::submit(&server, "shard[0-9]", columns, &[("slot.name", "s")]).await.unwrap();
    for round in 0..6 {
        for _ in 0..3 {
            let before = capture.position().copy;
            capture.read_until(|capture| capture.position().copy != before).await.unwrap();
        }
        assert!(matches!(capture.position().copy, CopyProgress::Through(_)));
        capture.stop();
        for table in ["shard1", "shard2"] {
            server.sql(&format!(
                "UPDATE {table} SET v = v + 1 WHERE n % 6 = {round}; DELETE FROM {table} WHERE n % 50 = {round} + 6;
                 UPDATE {table} SET name = translate(name, 'aZ', 'Za') WHERE n % 7 = {round};
                 INSERT INTO {table} SELECT chr(65 + n * 3), 1000 + {round} * 20 + n, 0 FROM generate_series(0, 19) n"
            ));
        }
    }
    assert!(capture.changes.last().unwrap().ends_with("shard2"));
    capture.catch_up().await.unwrap();
    capture.assert_equals("SELECT *, 'shard1' FROM shard1 UNION ALL SELECT *, 'shard2' FROM shard2");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_gives_way_to_a_statement_that_waits_for_its_lock() {
    let Some(server) = DatabaseServer::start(Product::Postgres) else { return };
    create(&server, "t");
    server.sql("INSERT INTO t SELECT n, 'b' FROM generate_series(2, 3000) n");
    let mut capture = Capture::submit(&server, "t", COLUMNS, &[]).await.unwrap();
    capture.read_until(|capture| !capture.changes.is_empty()).await.unwrap();
    // Nothing reads the source meanwhile, so the copy cannot finish.
    server.sql("SET lock_timeout = '60s'; ALTER TABLE t ADD unused int; UPDATE t SET v = 'c' WHERE id % 1000 = 1");
    capture.catch_up().await.unwrap();
    capture.assert_equals("SELECT id, v FROM t");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_is_logged_but_not_visible_is_read_once() {
    let options = Options { settings: &["synchronous_standby_names=absent", "synchronous_commit=local"], tls: false };
    let Some(server) = DatabaseServer::start_with(Product::Postgres, options) else { return };
    create(&server, "t");
    let mut capture = Capture::submit(&server, "t", COLUMNS, &[]).await.unwrap();
    let mut writer = server.client().stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    writeln!(writer.stdin.take().unwrap(), "SET synchronous_commit = on; INSERT INTO t VALUES (2, 'b');").unwrap();
    wait_for(&server, "SELECT true FROM pg_stat_activity WHERE wait_event = 'SyncRep'").await;
    let is_snapshot_waiting = "SELECT true FROM pg_stat_activity WHERE wait_event = 'transactionid'";
    capture
        .read_until(|capture| !capture.changes.is_empty() || server.sql(is_snapshot_waiting) == ["t"])
        .await
        .unwrap();
    server.sql("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'");
    writer.wait().unwrap();
    capture.catch_up().await.unwrap();
    assert_eq!(capture.changes, ["+I 1|a", "+I 2|b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_resumes_in_the_middle_and_status_is_sent_under_backpressure() {
    let Some(server) = DatabaseServer::start(Product::Postgres) else { return };
    let mut capture = copied(&server, "t").await;
    // The rows that COPY writes to one page share an LSN.
    let rows: String = (2..=3000).map(|id| format!("{id}\tx\n")).collect();
    let mut writer = server.client().stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    writeln!(writer.stdin.take().unwrap(), "COPY t FROM STDIN;\n{rows}\\.").unwrap();
    assert!(writer.wait().unwrap().success());
    capture.read_until(|capture| capture.position().changes_read > 100).await.unwrap();
    capture.stop();
    capture.read_until(|capture| capture.position().changes_read > 500).await.unwrap();
    let offset = capture.split.offset;
    capture.release_before(offset);
    wait_for(&server, &format!("SELECT confirmed_flush_lsn - '0/0' = {offset} FROM pg_replication_slots")).await;
    server.kill();
    server.restart();
    capture.after("UPDATE t SET v = 'y' WHERE id < 50").await.unwrap();
    capture.assert_equals("SELECT * FROM t");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_snapshot_and_the_log_give_the_same_value_for_every_type() {
    let settings = &["timezone=Asia/Tokyo", "datestyle=German", "bytea_output=escape", "extra_float_digits=-3"];
    let Some(server) = DatabaseServer::start_with(Product::Postgres, Options { settings, tls: true }) else { return };
    let cases = [
        ("bool", "true", "BOOLEAN", "true"),
        ("int2", "-7", "SMALLINT", "-7"),
        ("int8", "9223372036854775807", "BIGINT", "9223372036854775807"),
        ("float4", "1.2345678", "FLOAT", "1.2345678"),
        ("float8", "0.30000000000000004", "DOUBLE", "0.30000000000000004"),
        ("numeric", "-12.5", "DECIMAL(10, 2)", "-12.50"),
        ("numeric", "NaN", "DECIMAL(10, 2)", "NULL"),
        ("text", "ä\t\\N", "STRING", "ä\t\\N"),
        ("char(3)", "a", "STRING", "a  "),
        ("bytea", "\\x00ff", "BYTES", "00ff"),
        ("date", "-infinity", "DATE", "0001-01-01"),
        ("time", "01:02:03", "TIME", "01:02:03"),
        ("timestamp", "2026-01-02 03:04:05.678901", "TIMESTAMP(6)", "2026-01-02T03:04:05.678901"),
        ("timestamptz", "2026-01-02 03:04:05+01", "TIMESTAMP_LTZ(3)", "2026-01-02T02:04:05Z"),
        ("uuid", "00000000-0000-0000-0000-00000000000A", "STRING", "00000000-0000-0000-0000-00000000000a"),
        ("jsonb", "{\"a\":1}", "STRING", "{\"a\": 1}"),
        ("int[]", "{1,NULL}", "ARRAY<INT>", "[1, NULL]"),
        ("\"Mood\"[]", "{\"so so\"}", "ARRAY<STRING>", "[so so]"),
    ];
    let numbered = || cases.iter().enumerate();
    let values: Vec<_> = numbered().map(|(n, (own, text, ..))| format!("'{text}'::{own} AS \"C {n}\"")).collect();
    let columns: Vec<_> = numbered().map(|(n, (_, _, declared, _))| format!("`C {n}` {declared}")).collect();
    let expected = cases.map(|(.., shown)| shown).join("|");
    server.sql(&format!(
        r#"CREATE TYPE "Mood" AS ENUM ('so so'); CREATE TABLE "All Types" AS SELECT {};
        ALTER TABLE "All Types" REPLICA IDENTITY FULL"#,
        values.join(", ")
    ));
    let options = [("slot.name", "s"), ("debezium.database.sslmode", "require")];
    let mut capture = Capture::submit(&server, "All Types", &columns.join(", "), &options).await.unwrap();
    // Resuming after the row makes the server hash each logged value too.
    capture.read_until(|capture| !capture.changes.is_empty()).await.unwrap();
    capture.stop();
    capture.after(r#"UPDATE "All Types" SET "C 0" = true"#).await.unwrap();
    assert_eq!(capture.changes, ["+I", "-U", "+U"].map(|kind| format!("{kind} {expected}")));
    assert!(capture.warnings().contains("NaN, infinite numbers or zero dates were read as NULL"));
}

#[tokio::test(flavor = "multi_thread")]
async fn unchanged_toast_values_and_key_updates_follow_the_replica_identity() {
    let Some(server) = DatabaseServer::start(Product::Postgres) else { return };
    let mut capture = copied(&server, "t").await;
    assert_eq!(capture.after("UPDATE t SET id = 2").await.unwrap(), ["-D 1|a", "+I 2|a"]);
    capture.after(&format!("UPDATE t SET v = {LARGE_TEXT}; UPDATE t SET id = id")).await.unwrap();
    capture.assert_equals("SELECT * FROM t");
    let weakened = capture.after("ALTER TABLE t REPLICA IDENTITY DEFAULT; DELETE FROM t").await;
    assert_fails(weakened, Code::Unsupported, "replica identity of table public.t");

    assert_fails(Capture::submit(&server, "t", COLUMNS, &[]).await, Code::FailedPrecondition, "replica identity");
    let mut capture = Capture::submit(&server, "t", COLUMNS, &[UPSERT, LATEST, ("slot.name", "u")]).await.unwrap();
    let changes = capture.after("INSERT INTO t VALUES (1, 'a'); UPDATE t SET v = 'b'; UPDATE t SET id = 2").await;
    assert_eq!(changes.unwrap(), ["+I 1|a|NULL", "+I 1|b|NULL", "+I 1|NULL|true", "+I 2|b|NULL"]);
    let unchanged = format!("UPDATE t SET v = {LARGE_TEXT}; UPDATE t SET id = id");
    let changes = capture.after(&unchanged).await.unwrap();
    let large = server.sql("SELECT v FROM t").concat();
    assert_eq!(changes, vec![format!("+I 2|{large}|NULL"); 2]);
    // The first two updates find no row any more.
    let moves = "BEGIN; UPDATE t SET id = id; UPDATE t SET id = 3; UPDATE t SET id = 4; COMMIT";
    let moved = capture.after(moves).await.unwrap();
    assert_eq!(moved, ["+I 2|NULL|true", "+I 3||NULL", "+I 3|NULL|true", &format!("+I 4|{large}|NULL")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_are_read_through_their_root_and_each_needs_a_replica_identity() {
    let Some(server) = DatabaseServer::start(Product::Postgres) else { return };
    server.sql(
        "CREATE TABLE t (id int PRIMARY KEY, v text) PARTITION BY LIST (id); ALTER TABLE t REPLICA IDENTITY FULL;
         CREATE TABLE t1 PARTITION OF t FOR VALUES IN (1); ALTER TABLE t1 REPLICA IDENTITY FULL;
         CREATE TABLE t2 (v text, id int NOT NULL); ALTER TABLE t ATTACH PARTITION t2 FOR VALUES IN (2);
         INSERT INTO t VALUES (1, 'a')",
    );
    assert_fails(Capture::submit(&server, "t", COLUMNS, &[]).await, Code::FailedPrecondition, "t2");
    server.sql("ALTER TABLE t2 REPLICA IDENTITY FULL");
    let mut capture = Capture::submit(&server, "t.*", COLUMNS, &[("slot.name", "s")]).await.unwrap();
    assert_eq!(capture.catch_up().await.unwrap(), ["+I 1|a"]);
    let changes = capture.after("UPDATE t SET id = 2; UPDATE t SET v = 'b'").await.unwrap();
    assert_eq!(changes, ["-D 1|a", "+I 2|a", "-U 2|a", "+U 2|b"]);
    let added = "CREATE TABLE t3 PARTITION OF t FOR VALUES IN (3); INSERT INTO t VALUES (3, 'c'); DELETE FROM t3";
    assert_fails(capture.after(added).await, Code::Unsupported, "replica identity of table public.t3");
}

#[tokio::test(flavor = "multi_thread")]
async fn schema_changes_give_the_right_rows_or_an_error() {
    let Some(server) = DatabaseServer::start(Product::Postgres) else { return };
    let mut capture = copied(&server, "t").await;
    let unread = "ALTER TABLE t ADD x int DEFAULT 1; INSERT INTO t VALUES (2, 'b'); ALTER TABLE t DROP x";
    assert_eq!(capture.after(unread).await.unwrap(), ["+I 2|b"]);
    assert_fails(capture.after("TRUNCATE t").await, Code::Unsupported, "was truncated");
    capture.stop();
    capture.spec = declare(&server, "t", "id INT, w INT", &[("debezium.skipped.operations", "t")]).1;
    let added = "INSERT INTO t VALUES (3); ALTER TABLE t ADD w int; INSERT INTO t VALUES (4, 'd', 9)";
    assert_eq!(capture.after(added).await.unwrap(), ["+I 3|NULL", "+I 4|9"]);
    assert_fails(capture.after("ALTER TABLE t DROP w; DELETE FROM t").await, Code::Unsupported, "was dropped");

    let mut capture = copied(&server, "s").await;
    assert_eq!(server.sql("SELECT failover FROM pg_replication_slots WHERE slot_name = 's'"), ["t"]);
    capture.stop();
    assert_eq!(capture.after("ALTER TABLE s RENAME TO old; DELETE FROM old").await.unwrap(), ["-D 1|a"]);
    capture.stop();
    assert_fails(capture.after("CREATE TABLE s (LIKE old)").await, Code::Unsupported, "has taken its name");

    let mut capture = copied(&server, "u").await;
    let retyped = capture.after("ALTER TABLE u ALTER v TYPE int USING 0; DELETE FROM u").await;
    assert_fails(retyped, Code::Unsupported, "has changed its type");
    capture.stop();
    assert_fails(capture.after("ALTER PUBLICATION weir_u DROP TABLE u").await, Code::InvalidArgument, "not include");
    capture.stop();
    assert_fails(capture.after("DROP TABLE u; CREATE TABLE u (id int, v text)").await, Code::NotFound, "dropped");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_fails_instead_of_skipping_changes() {
    let Some(server) = DatabaseServer::start(Product::Postgres) else { return };
    let mut capture = copied(&server, "t").await;
    // The position advances although only another table changes.
    assert!(capture.after("CREATE TABLE other AS SELECT 1").await.unwrap().is_empty());
    let valid = capture.position();
    let mut foreign = [valid.clone(), valid.clone(), valid.clone()];
    foreign[0].log_id = Some("1".to_owned());
    foreign[1].log.offset += 1 << 40;
    foreign[2].log.detail = vec![0, 0, 0, 2];
    for position in foreign {
        capture.stop();
        capture.split = position.to_split().unwrap();
        assert_fails(capture.read_until(|_| false).await, Code::OffsetTruncated, "the server's");
    }
    capture.split = valid.to_split().unwrap();
    for (statements, reason) in [
        ("DELETE FROM t; SELECT pg_replication_slot_advance('t', pg_current_wal_lsn())", "has advanced to"),
        ("SELECT pg_drop_replication_slot('t')", "does not exist"),
    ] {
        capture.stop();
        wait_for(&server, NO_READER).await;
        assert_fails(capture.after(statements).await, Code::OffsetTruncated, reason);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_follows_a_standby_through_its_promotion() {
    let Some(server) = DatabaseServer::start(Product::Postgres) else { return };
    let mut capture = copied(&server, "t").await;
    capture.stop();
    server.sql("INSERT INTO t VALUES (2, 'b'); CHECKPOINT");
    std::fs::write(format!("{}/standby.signal", server.sql("SHOW data_directory")[0]), "").unwrap();
    server.kill();
    server.restart();
    capture.read_until(|capture| capture.changes.len() == 2).await.unwrap();
    server.sql("SELECT pg_promote()");
    capture.after("INSERT INTO t VALUES (3, 'c')").await.unwrap();
    capture.stop();
    capture.after("INSERT INTO t VALUES (4, 'd')").await.unwrap();
    capture.assert_equals("SELECT * FROM t");
}

#[tokio::test(flavor = "multi_thread")]
async fn startup_modes_and_metadata_columns_are_those_of_flink_cdc() {
    let Some(server) = DatabaseServer::start(Product::Postgres) else { return };
    create(&server, "t");
    let columns = "op_ts TIMESTAMP_LTZ(3) METADATA, id INT, schema_name STRING METADATA, database_name STRING METADATA";
    let mut capture =
        Capture::submit(&server, "T", columns, &[("scan.startup.mode", "snapshot"), ("slot.name", "t")]).await.unwrap();
    capture.read_until(|capture| capture.split.finished).await.unwrap();
    assert_eq!(capture.changes, ["+I 1970-01-01T00:00:00Z|1|public|postgres"]);

    let committed = [("scan.startup.mode", "committed-offset"), ("scan.read-changelog-as-append-only.enabled", "true")];
    assert_fails(Capture::submit(&server, "t", COLUMNS, &committed).await, Code::NotFound, "slot t does not exist");
    server.sql("CREATE PUBLICATION dbz_publication FOR ALL TABLES");
    server.sql("SELECT pg_create_logical_replication_slot('t', 'pgoutput')");
    server.sql("UPDATE t SET v = 'b'");
    let mut capture = Capture::submit(&server, "t", "v STRING, row_kind STRING METADATA", &committed).await.unwrap();
    assert_eq!(capture.catch_up().await.unwrap(), ["+I a|-U", "+I b|+U"]);
    capture.stop();
    wait_for(&server, NO_READER).await;
    let mut capture = Capture::submit(&server, "t", COLUMNS, &[LATEST]).await.unwrap();
    assert_eq!(capture.after("DELETE FROM t").await.unwrap(), ["-D 1|b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_whose_snapshot_and_log_would_differ_are_rejected() {
    let Some(server) = DatabaseServer::start(Product::Postgres) else { return };
    create(&server, "t");
    server.sql(&format!(
        "CREATE TABLE keyless (id int, v text); ALTER TABLE t ADD twice int GENERATED ALWAYS AS (id * 2) STORED;
         CREATE ROLE reader LOGIN REPLICATION PASSWORD '{PASSWORD}'; GRANT SELECT ON t TO reader;
         ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE PUBLICATION filtered FOR TABLE t WHERE (id > 1)"
    ));
    assert_fails(Capture::submit(&server, "absent", COLUMNS, &[]).await, Code::NotFound, "no table public.absent");
    assert_fails(Capture::submit(&server, "keyless", COLUMNS, &[UPSERT]).await, Code::FailedPrecondition, "identity");
    assert_fails(Capture::submit(&server, "t", "twice INT", &[]).await, Code::Unsupported, "is generated");
    let filtered = [("debezium.publication.name", "filtered")];
    assert_fails(Capture::submit(&server, "t", COLUMNS, &filtered).await, Code::InvalidArgument, "row filter");
    assert_eq!(
        server.sql("SELECT pubname FROM pg_publication UNION SELECT slot_name FROM pg_replication_slots"),
        ["filtered"]
    );
    server.sql("DROP PUBLICATION filtered");
    // Publishing a table must not make its owner's updates fail.
    let mut capture = Capture::submit(&server, "t", COLUMNS, &[LATEST]).await.unwrap();
    assert_eq!(capture.after("UPDATE t SET v = 'b'").await.unwrap(), ["-U 1|a", "+U 1|b"]);
    let reader = [("username", "reader"), ("slot.name", "r"), ("debezium.publication.name", "weir_t")];
    let mut capture = Capture::submit(&server, "t", COLUMNS, &reader).await.unwrap();
    assert_fails(capture.catch_up().await, Code::PermissionDenied, "row-level security");
    server.sql("ALTER TABLE keyless REPLICA IDENTITY FULL, ADD twice int GENERATED ALWAYS AS (id * 2) VIRTUAL");
    assert_fails(
        Capture::submit(&server, "keyless", COLUMNS, &[]).await,
        Code::FailedPrecondition,
        "would reject updates",
    );
    server.sql("DELETE FROM keyless");
}

/// Statements, the response, and a part of its message.
const UNLOGGED: &str = "CREATE TABLE t2 PARTITION OF t FOR VALUES IN (2); INSERT INTO t VALUES (2) => none => -
CREATE TABLE t3 (LIKE t); ALTER TABLE t ATTACH PARTITION t3 FOR VALUES IN (3) => none => -
ALTER TYPE mood ADD VALUE 'b' BEFORE 'a'; ALTER TABLE t ALTER v TYPE numeric(9, 3), ADD x int => none => -
CREATE TABLE t4 (LIKE t); INSERT INTO t4 VALUES (4); ALTER TABLE t ATTACH PARTITION t4 DEFAULT => warning => attached
TRUNCATE t2 => warning => truncated
ALTER TABLE t ALTER v TYPE numeric(9, 3) USING v + 1 => warning => replaced the values
ALTER PUBLICATION weir_t SET (publish = 'insert, update, delete, truncate') => warning => publication was altered
ALTER TABLE t DETACH PARTITION t4 => error => detached or dropped
ALTER TABLE t ALTER v TYPE numeric(9, 1) => error => rounded
ALTER TABLE t DROP v, ADD v numeric(9, 1) => error => was dropped
ALTER TYPE mood RENAME VALUE 'a' TO 'z' => error => was renamed
ALTER PUBLICATION weir_t DROP TABLE t; ALTER PUBLICATION weir_t ADD TABLE t => error => removed from the publication
ALTER TABLE t3 SET UNLOGGED => error => unlogged or foreign";

#[tokio::test(flavor = "multi_thread")]
async fn unlogged_changes_are_reported_after_every_restore_until_they_are_accepted() {
    let Some(server) = DatabaseServer::start(Product::Postgres) else { return };
    server.sql(
        "CREATE TYPE mood AS ENUM ('a'); CREATE TABLE t (id int, v numeric(8, 3), m mood[]) PARTITION BY LIST (id);
         ALTER TABLE t REPLICA IDENTITY FULL",
    );
    let columns = "id INT, v STRING, m ARRAY<STRING>";
    let mut capture = Capture::submit(&server, "t", columns, &[]).await.unwrap();
    capture.catch_up().await.unwrap();
    for case in UNLOGGED.lines() {
        let [statements, response, text]: [&str; 3] = Vec::from_iter(case.split(" => ")).try_into().unwrap();
        capture.stop();
        server.sql(statements);
        for mode in ["fail", "auto", "auto", "ignore"] {
            capture.stop();
            capture.spec.connector.options.insert(UNLOGGED_CHANGES.to_owned(), mode.to_owned());
            let warnings = capture.catch_up().await.map(|_| capture.warnings());
            match (mode, response) {
                ("ignore", _) | (_, "none") => assert_eq!(warnings.unwrap(), "", "{case}"),
                ("auto", "warning") => assert!(warnings.unwrap().contains(text), "{case}"),
                _ => assert_fails(warnings, Code::Unsupported, text),
            }
        }
    }
}
