//! Tests that a materialized view has the rows of its SELECT, and that a definition keeps its dialect.

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;

use super::{LISTENER, ORDERS, Psql, append, order, shell_rows};
use crate::support::capture::becomes;
use crate::support::jobmanagers::asked;
use crate::support::submit;

const TIME_ZONE: &str = "SET TIME ZONE 'Europe/Berlin'";
const SOURCES: [&str; 2] = [
    "CREATE TABLE review_changes (id INT, shop INT, stars INT, votes BIGINT, price DECIMAL(8, 2), weight DOUBLE,
        body STRING, details STRING, written TIMESTAMP_LTZ(3), answered TIMESTAMP_LTZ(3))
        WITH ('connector' = 'stream-store', 'stream' = 'test/reviews', 'format' = 'debezium-json')",
    "CREATE TABLE new_shops (id INT, shopName STRING, city STRING)
        WITH ('connector' = 'stream-store', 'stream' = 'test/shops')",
];

/// Returns a review. The clocks in Berlin change between the first ones and their answers.
fn review(id: usize, stars: Option<i64>, price: Option<f64>) -> Value {
    let bodies = ["good food", "Bad mood", "100%", "so so"];
    let details = [r#"{"colour": "red", "tags": ["a", "b"], "size": {"width": 2.5}}"#, r#"{"tags": []}"#, "{}"];
    let year = if id == 6 { 2200 } else { 2024 };
    json!({
        "id": id, "shop": id % 2 + 1, "stars": stars, "votes": (1_i64 << 62) + id as i64, "price": price,
        "weight": id as f64 / 2.0, "body": bodies[id % 4], "details": details[id % 3],
        "written": format!("{year}-03-30 {}:30:07.25Z", 17 + id), "answered": format!("{year}-04-0{} 08:00:00Z", id + 1),
    })
}

/// Rounds a fraction and removes its trailing zeros, because floats are added in any order, and a decimal column has one
/// scale for all values.
fn by_value(cell: &str) -> String {
    let Some((whole, fraction)) = cell.split_once('.').filter(|_| cell.parse::<f64>().is_ok()) else {
        return cell.to_owned();
    };
    let fraction = format!("{:.12}", format!("0.{fraction}").parse::<f64>().expect(cell));
    format!("{whole}{}", fraction.trim_matches('0').trim_end_matches('.'))
}

fn by_values(rows: &[String]) -> Vec<String> {
    let mut rows: Vec<_> = rows.iter().map(|row| row.split('|').map(by_value).collect::<Vec<_>>().join("|")).collect();
    rows[1..].sort();
    rows
}

/// Returns the header and the sorted rows of each statement.
fn results(psql: &Psql, statements: &[String]) -> Vec<Vec<String>> {
    let session = [TIME_ZONE, "BEGIN ISOLATION LEVEL REPEATABLE READ", "\\t off"];
    let commands: Vec<&str> = session.into_iter().chain(statements.iter().map(String::as_str)).collect();
    let lines = psql.run(&commands).unwrap_or_else(|error| panic!("{error}"));
    let is_footer = |line: &String| line.starts_with('(') && (line.ends_with(" row)") || line.ends_with(" rows)"));
    let result = |lines: &[String]| {
        let mut rows = lines.to_vec();
        rows[1..].sort();
        rows
    };
    lines.split(is_footer).take(statements.len()).map(result).collect()
}

#[test]
fn a_view_has_the_rows_of_its_select_after_inserts_updates_and_deletes() {
    let cluster = Cluster::start_with(1, 1, &[LISTENER]);
    let Some(psql) = Psql::of(&cluster, "jobmanager") else { return };
    let queries_of = |file: &'static str| file.lines().filter(|line| !line.starts_with("--"));
    let exact: Vec<&str> = queries_of(include_str!("exact-views.sql")).collect();
    let queries: Vec<&str> = queries_of(include_str!("views.sql")).chain(exact.iter().copied()).collect();
    let stars = [Some(4), Some(5), None, Some(1), Some(4), Some(2), Some(5)];
    let prices = [Some(2.75), Some(1.6), Some(12.5), None, Some(0.99), Some(100.0), Some(7.5)];
    let rows: Vec<Value> = (0..stars.len()).map(|id| review(id, stars[id], prices[id])).collect();
    append(&cluster, "test/reviews", rows.iter().map(|row| json!({"op": "c", "after": row})));
    append(&cluster, "test/shops", (1..4).map(|id| json!({"id": id, "shopName": format!("shop {id}"), "city": "Ulm"})));

    let tables =
        ["reviews AS SELECT * FROM review_changes", "shops (PRIMARY KEY (id) NOT ENFORCED) AS SELECT * FROM new_shops"];
    let tables = tables.into_iter().map(|table| format!("CREATE MATERIALIZED TABLE {table};"));
    let views = (0..).zip(&queries).map(|(number, query)| format!("CREATE MATERIALIZED VIEW v{number} AS {query};"));
    let set = format!("BEGIN STATEMENT SET; {} END", tables.chain(views).collect::<String>());
    let created = psql.command(&[SOURCES[0], SOURCES[1], TIME_ZONE, &set]).output().unwrap();
    let messages = String::from_utf8_lossy(&created.stderr);
    assert!(
        created.status.success() && !messages.contains("Flink's rules") && !messages.contains("arrives"),
        "{messages}"
    );

    let pairs = (0..).zip(&queries).flat_map(|(number, query)| [format!("TABLE v{number}"), (*query).to_owned()]);
    let pairs: Vec<String> = pairs.collect();
    let compare_at = |totals: &str| {
        becomes([totals], || psql.rows("SELECT count(*), sum(stars), (SELECT count(*) FROM shops) FROM reviews"));
        let results = results(&psql, &pairs);
        assert_eq!(results.len(), pairs.len());
        let different = queries.iter().zip(results.chunks(2)).filter(|(query, pair)| {
            if exact.contains(query) { pair[0] != pair[1] } else { by_values(&pair[0]) != by_values(&pair[1]) }
        });
        let different: Vec<_> =
            different.map(|(query, pair)| format!("{query}\n{:?}\n{:?}", pair[0], pair[1])).collect();
        assert!(different.is_empty(), "{}", different.join("\n\n"));
    };
    compare_at("7|21|3");
    let changes = [
        json!({"op": "u", "before": rows[0], "after": review(0, None, Some(3.1))}),
        json!({"op": "u", "before": rows[3], "after": review(3, Some(3), Some(4.0))}),
        json!({"op": "d", "before": rows[1]}),
        json!({"op": "d", "before": rows[2]}),
    ];
    append(&cluster, "test/reviews", changes);
    compare_at("5|14|3");
}

#[test]
fn a_view_that_was_created_with_flinks_rules_keeps_them() {
    let cluster = Cluster::start_with(1, 2, &[LISTENER]);
    let execute = |statement: &str| {
        let ran = cluster.weir(&["sql", "-e", statement]);
        assert_eq!(ran.code, 0, "{}", ran.stderr);
    };
    let script = |old: &str| {
        format!(
            "CREATE MATERIALIZED {old} released AS SELECT AVG(amount) AS mean FROM orders;
            CREATE MATERIALIZED VIEW recent AS SELECT AVG(amount) AS mean FROM orders;
            CREATE MATERIALIZED VIEW sibling AS SELECT COUNT(*) AS n FROM orders;"
        )
    };
    let means = || {
        ["released", "recent"]
            .map(|view| shell_rows(&cluster, &format!("(SELECT mean::float8::text FROM {view}) t")).concat())
    };
    order(&cluster, [(1, 4), (2, 5)]);
    execute(ORDERS);
    // This leaves the job as a release stored it: the script has a view, and the plan has a table with Flink's rules.
    submit(&cluster, &script("TABLE"), &["--name", "means"]);
    becomes(["4", "4.5"], means);
    let stored = cluster.write("means.sql", &script("VIEW"));
    asked(&cluster, &["update", "means", &stored]);

    execute("DROP MATERIALIZED VIEW sibling");
    execute("ALTER MATERIALIZED VIEW released AS SELECT AVG(amount) AS mean FROM orders");
    execute("ALTER MATERIALIZED VIEW recent SET FRESHNESS = INTERVAL '0.5' SECOND");
    order(&cluster, [(3, 6), (4, 7)]);
    becomes(["5", "5.5"], means);

    asked(&cluster, &["savepoint", "means", "--name", "last"]);
    asked(&cluster, &["cancel", "means"]);
    order(&cluster, [(5, 12)]);
    let restored = script("VIEW").lines().take(2).collect::<String>();
    submit(&cluster, &restored, &["-s", "last"]);
    becomes(["6", "6.8"], means);
}
