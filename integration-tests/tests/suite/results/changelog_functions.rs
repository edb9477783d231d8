//! Tests `FROM_CHANGELOG` with a table that has rows before the job begins.

use weir_integration_tests::cluster::Cluster;

#[test]
fn only_a_table_with_the_same_key_receives_the_deletes_of_unseen_keys() {
    let cluster = Cluster::start(1, 4);
    let script = "
        CREATE TABLE items (name STRING NOT NULL, id BIGINT PRIMARY KEY NOT ENFORCED)
        WITH ('connector' = 'stream-store', 'stream' = 'test/items', 'changelog.mode' = 'upsert', 'scan.bounded.mode' = 'latest');
        CREATE VIEW edits (op, id, name) AS VALUES ('d', 1, NULL), ('c', 3, 'c'), ('u', 3, 'd'), ('u', 2, 'e'), ('c', 4, 'f'),
            ('d', 4, NULL), ('d', 4, NULL), ('d', 5, NULL), ('c', 5, 'g');
        CREATE VIEW changes AS SELECT * FROM FROM_CHANGELOG(TABLE edits PARTITION BY id,
            op_mapping => MAP['c', 'INSERT', 'u', 'UPDATE_AFTER', 'd', 'DELETE']);
        SET 'table.dml-sync' = 'true';
        SET 'parallelism.default' = '2';
        INSERT INTO items VALUES ('a', 1), ('b', 2), ('h', 6);
        INSERT INTO items SELECT LOWER(name), id FROM changes WHERE name <> 'x';
        CREATE MATERIALIZED TABLE copied AS SELECT * FROM items;";
    let ran = cluster.weir(&["sql", "-e", script]);
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    let read = |query| cluster.weir(&["sql", "--format", "csv", "-e", query]).stdout;
    assert_eq!(read("SELECT id, name FROM copied ORDER BY id"), "id,name\n2,e\n3,d\n5,g\n6,h\n");
    assert_eq!(read("SELECT COUNT(*) AS n FROM changes"), "n\n3\n");
}
