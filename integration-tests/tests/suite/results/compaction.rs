//! Tests upsert tables in compacted streams.

use serde_json::json;
use weir_integration_tests::cluster::Cluster;

use crate::support::capture::becomes;
use crate::support::jobmanagers::asked;
use crate::support::submit;

const STOCK: &str = "CREATE TEMPORARY TABLE stock (item INT PRIMARY KEY NOT ENFORCED, version INT, padding STRING)
    WITH ('connector' = 'stream-store', 'stream' = 'test/stock', 'changelog.mode' = 'upsert');";

#[test]
fn a_quiet_key_survives_the_compaction_of_an_upsert_stream() {
    let cluster = Cluster::start(1, 2);
    asked(&cluster, &["stream", "create", "test/stock", "--retention-time", "7d"]);
    let append = |versions: std::ops::Range<u32>, items: std::ops::Range<u32>| {
        let rows =
            versions.flat_map(|version| items.clone().map(move |item| json!({"item": item, "version": version})));
        let file = cluster.write("rows.jsonl", &rows.map(|row| format!("{row}\n")).collect::<String>());
        asked(&cluster, &["stream", "append", "test/changes", &file, "--create", "1"]);
    };
    append(0..1, 0..1000);
    let script = format!(
        "{STOCK} CREATE TABLE changes (item INT, version INT) WITH ('connector' = 'stream-store', 'stream' = 'test/changes');
         INSERT INTO stock SELECT item, version, REPEAT(MD5(CAST(item + version AS STRING)), 30) FROM changes"
    );
    let job = submit(&cluster, &script, &[]);
    let warns =
        || asked(&cluster, &["job", "show", &job]).to_string().contains("weir stream alter test/stock --compact");
    becomes(true, warns);

    let altered = asked(&cluster, &["stream", "alter", "test/stock", "--compact", "--no-limits"]);
    assert_eq!(altered["options"]["retention"], json!({"max_bytes": null, "max_age_ms": null, "compact": true}));
    let records = || cluster.weir(&["stream", "read", "test/stock"]).stdout.lines().count();
    let summary = format!(
        "SET 'execution.runtime-mode' = 'batch'; {STOCK} SELECT COUNT(*), MIN(version), MAX(version), SUM(version) FROM stock /*+ OPTIONS('scan.bounded.mode' = 'latest') */"
    );
    for version in 1..=8 {
        append(version..version + 1, 1..1000);
        becomes(Some(format!("1000,0,{version},{}", 999 * version)), || {
            cluster.weir(&["sql", "--format", "csv", "-e", &summary]).stdout.lines().nth(1).map(str::to_owned)
        });
    }
    becomes(true, || records() < 4000);
}
