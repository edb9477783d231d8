//! Tests jobs that read a materialized table of another job.

use serde_json::{Value, json};
use weir_integration_tests::cluster::Cluster;

use super::{LISTENER, ORDERS, Psql, TOTALS, apart, append, order};
use crate::support::capture::becomes;
use crate::support::jobmanagers::{asked, leader};
use crate::support::{read, submit};

const POSITIVE: &str = "HAVING SUM(amount) > 0";
const OVERALL: &str = "CREATE MATERIALIZED TABLE overall AS SELECT COUNT(*) AS n, SUM(total) AS total FROM totals";
const VISITS: &str = "CREATE TABLE visits (`round` INT, customer INT, seen AS PROCTIME())
    WITH ('connector' = 'stream-store', 'stream' = 'test/visits')";
const GREETINGS: &str = "CREATE TABLE greetings (`round` INT, total INT)
    WITH ('connector' = 'stream-store', 'stream' = 'test/greetings')";
const GREET: &str = "INSERT INTO greetings SELECT v.`round`, t.total FROM visits v
    LEFT JOIN totals FOR SYSTEM_TIME AS OF v.seen t ON v.customer = t.customer AND t.total < 20";

#[test]
fn a_reader_follows_its_table_through_changes_of_the_query() {
    let cluster = Cluster::start_with(1, 4, &[LISTENER]);
    let Some(psql) = Psql::of(&cluster, "jobmanager") else { return };
    let overall = || psql.rows("SELECT * FROM overall");
    order(&cluster, [(1, 10), (2, 5), (1, 7), (3, 1)]);
    psql.rows(ORDERS);
    psql.rows(&apart(&format!("{TOTALS} {POSITIVE}")));
    psql.rows(OVERALL);
    becomes(["3|23"], overall);
    order(&cluster, [(3, -1), (2, 1)]);
    becomes(["2|23"], overall);

    let edited = cluster.write("edited.sql", &format!("{TOTALS} HAVING SUM(amount) > 1"));
    let plan = cluster.weir(&["update", "totals", &edited, "--plan"]).stdout;
    assert!(plan.contains("Table(totals)  migrated  rows that fail SUM(amount) > 1 are removed"), "{plan}");

    let batch = "SET 'execution.runtime-mode' = 'batch';
        SELECT customer, total * factor FROM totals, (VALUES (2)) AS t (factor) ORDER BY customer";
    let ran = cluster.weir(&["sql", "--format", "csv", "-e", batch]);
    assert_eq!(Vec::from_iter(ran.stdout.lines().skip(1)), ["1,34", "2,12"], "{}", ran.stderr);

    psql.rows(&(OVERALL.replace("CREATE", "ALTER") + " WHERE customer > 1"));
    assert_eq!(overall(), ["1|6"]);
    psql.rows(&OVERALL.replace("CREATE", "ALTER"));

    let alter = |select: &str| psql.rows(&format!("ALTER MATERIALIZED TABLE totals AS SELECT {select}"));
    alter("customer, SUM(amount) AS total, COUNT(*) AS n FROM orders GROUP BY customer HAVING SUM(amount) > 10");
    becomes(["1|17"], overall);

    alter("customer, CAST(SUM(amount) AS BIGINT) AS total FROM orders GROUP BY customer");
    becomes(true, || {
        asked(&cluster, &["job", "show", "overall"]).to_string().contains("its columns or its key have changed")
    });
    assert_eq!(overall(), ["1|17"]);
    psql.rows(&OVERALL.replace("CREATE", "ALTER"));
    becomes(["3|23"], overall);

    psql.fails("DROP MATERIALIZED TABLE totals", "overall");
    psql.rows("DROP MATERIALIZED TABLE overall");
    psql.rows("DROP MATERIALIZED TABLE totals");

    psql.rows(&apart(
        "CREATE MATERIALIZED TABLE totals FRESHNESS = INTERVAL '3' SECOND AS
         SELECT customer, CAST(SUM(amount) AS BIGINT) AS total FROM orders WHERE customer = 2 GROUP BY customer",
    ));
    psql.rows(OVERALL);
    becomes(["1|6"], || {
        assert_ne!(overall(), ["3|23"]);
        overall()
    });
}

#[test]
fn a_reader_of_a_table_without_a_key_sees_each_duplicate() {
    let cluster = Cluster::start_with(1, 4, &[LISTENER]);
    let Some(psql) = Psql::of(&cluster, "jobmanager") else { return };
    order(&cluster, [(1, 5), (2, 5), (3, 5), (4, 8)]);
    psql.rows(ORDERS);
    psql.rows(&apart("CREATE MATERIALIZED TABLE sums AS SELECT SUM(amount) AS total FROM orders GROUP BY customer"));
    psql.rows("CREATE MATERIALIZED TABLE counts AS SELECT total, COUNT(*) AS n FROM sums GROUP BY total");
    let counts = || psql.rows("SELECT * FROM counts ORDER BY total");
    becomes(["5|3", "8|1"], counts);
    order(&cluster, [(1, 3), (2, 3)]);
    becomes(["5|1", "8|3"], counts);
    order(&cluster, [(3, 3)]);
    becomes(["8|4"], counts);
}

#[test]
fn a_lookup_join_sees_updated_and_deleted_rows() {
    let cluster = Cluster::start_with(1, 4, &[LISTENER]);
    let Some(psql) = Psql::of(&cluster, "jobmanager") else { return };
    order(&cluster, [(1, 10), (2, 5), (3, 1)]);
    psql.rows(ORDERS);
    psql.rows(&format!("{TOTALS} {POSITIVE}"));
    becomes(["3"], || psql.rows("SELECT count(*) FROM totals"));
    let visit = |round: u64| {
        append(&cluster, "test/visits", (1..=3).map(|customer| json!({"round": round, "customer": customer})));
        let mut totals = Vec::new();
        becomes(3, || {
            let rows = read(&cluster, "test/greetings").into_iter().filter(|row| row["round"] == round);
            totals = rows.map(|row| row["total"].clone()).collect();
            totals.len()
        });
        Value::Array(totals)
    };
    asked(&cluster, &["stream", "create", "test/visits"]);
    asked(&cluster, &["stream", "create", "test/greetings"]);
    submit(&cluster, &format!("{VISITS}; {GREETINGS}; {GREET}"), &["--name", "greeter"]);
    assert_eq!(visit(0), json!([10, 5, 1]));
    // The table changes more often than the join can queue, while the join has no input.
    let records = || {
        let streams = asked(&cluster, &["stream", "list"]).to_string();
        let name = streams.split('"').find(|text| text.contains("/materialized-")).unwrap().to_owned();
        asked(&cluster, &["stream", "describe", &name])["partitions"][0]["end"].as_u64().unwrap()
    };
    let changes = [[(1, 10), (3, -1)].as_slice(), &[(2, 1)], &[(4, 1); 15]].concat();
    for change in changes {
        let before = records();
        order(&cluster, [change]);
        becomes(true, || records() > before);
    }
    assert_eq!(visit(1), json!([null, 6, null]));

    let widen = "ALTER MATERIALIZED TABLE totals AS
        SELECT customer, CAST(SUM(amount) AS BIGINT) AS total FROM orders GROUP BY customer";
    psql.fails(widen, "looks up rows in table totals");
    asked(&cluster, &["suspend", "greeter"]);
    psql.rows(widen);
    let script = format!("{VISITS}; {}; {GREET}", GREETINGS.replace("total INT", "total BIGINT"));
    asked(&cluster, &["resume", "greeter", &cluster.write("wider.sql", &script), "--from-now"]);
    assert_eq!(visit(2), json!([null, 6, 0]));
}

#[test]
fn a_reader_that_has_failed_on_a_row_resumes_once_the_row_is_corrected() {
    let cluster = Cluster::start_with(1, 4, &[LISTENER]);
    let Some(psql) = Psql::of(&cluster, "jobmanager") else { return };
    order(&cluster, [(1, 10), (2, 5)]);
    psql.rows(ORDERS);
    psql.rows(&apart(TOTALS));
    submit(&cluster, "CREATE MATERIALIZED TABLE shares AS SELECT customer, 100 / total FROM totals", &[]);
    let shares = || psql.rows("SELECT * FROM shares ORDER BY 1");
    becomes(["1|10", "2|20"], shares);
    order(&cluster, [(2, -5)]);
    becomes(true, || psql.rows("SHOW MATERIALIZED TABLES").concat().contains("FAILED"));
    order(&cluster, [(2, 4)]);
    psql.rows("CREATE MATERIALIZED TABLE copied AS SELECT * FROM totals");
    becomes(["4"], || psql.rows("SELECT total FROM copied WHERE customer = 2"));
    psql.rows("ALTER MATERIALIZED TABLE shares RESUME");
    becomes(["1|10", "2|25"], shares);
}

#[test]
fn a_reader_shows_whole_versions_through_kills_and_a_lost_position() {
    let mut cluster = Cluster::start_group_with(3, 1, 4, &[LISTENER, "materialized_tables.history=0s"]);
    let first_leader = leader(&cluster);
    let follower = (1..=3).map(|number| format!("jobmanager-{number}")).find(|name| *name != first_leader).unwrap();
    let Some(psql) = Psql::of(&cluster, &follower) else { return };
    order(&cluster, [(0, 1000)]);
    psql.rows(ORDERS);
    // A customer moves between the rows of the table, so the sum of every version is the number of customers.
    psql.rows(&apart(
        "CREATE MATERIALIZED TABLE totals FRESHNESS = INTERVAL '0.2' SECOND AS
         SELECT MOD(total, 10) AS digit, COUNT(*) AS total
         FROM (SELECT SUM(amount) AS total FROM orders GROUP BY customer) GROUP BY MOD(total, 10)",
    ));
    order(&cluster, (1..100).map(|customer| (customer, customer)));
    becomes(["100"], || psql.rows("SELECT coalesce(sum(total), 0) FROM totals"));
    psql.rows(OVERALL);
    let await_digits = |digits: u32| {
        becomes(vec![digits.to_string()], || {
            let rows = psql.rows("SELECT n, total FROM overall WHERE n > 0");
            let digits = rows.iter().map(|row| row.strip_suffix("|100").unwrap_or_else(|| panic!("{row}")).to_owned());
            digits.collect::<Vec<_>>()
        });
    };
    let remove_digit = |cluster: &Cluster, digit: i64| {
        order(cluster, (0..10).map(|tens| (10 * tens + digit, -digit)));
    };
    await_digits(10);

    remove_digit(&cluster, 9);
    cluster.kill("tm-1");
    cluster.restart("tm-1");
    await_digits(9);

    asked(&cluster, &["suspend", "overall"]);
    cluster.kill(&first_leader);
    for digit in [8, 7] {
        remove_digit(&cluster, digit);
        becomes([digit.to_string()], || psql.rows("SELECT count(*) FROM totals"));
    }
    asked(&cluster, &["resume", "overall"]);
    await_digits(7);
}

#[test]
fn a_reader_receives_rows_that_exceed_the_size_of_a_record() {
    let cluster = Cluster::start_with(1, 8, &[LISTENER]);
    let Some(psql) = Psql::of(&cluster, "jobmanager") else { return };
    order(&cluster, [(1, 9), (2, 0)]);
    psql.rows(ORDERS);
    let body = "REPEAT('abcd', SUM(amount) * 250000) AS body FROM orders GROUP BY customer HAVING SUM(amount) >= 0";
    psql.rows(&apart(&format!("CREATE MATERIALIZED TABLE keyed AS SELECT customer, {body}")));
    psql.rows(&apart(&format!("CREATE MATERIALIZED TABLE unkeyed AS SELECT {body}")));
    psql.rows(&apart(&format!("CREATE MATERIALIZED TABLE by_body AS SELECT DISTINCT {body}")));
    psql.rows(
        "CREATE MATERIALIZED TABLE sizes AS SELECT COUNT(*) AS n, SUM(CHAR_LENGTH(body)) AS size
         FROM (SELECT body FROM keyed UNION ALL SELECT body FROM unkeyed UNION ALL SELECT body FROM by_body)
         WHERE body = REPEAT('abcd', CHAR_LENGTH(body) / 4)",
    );
    let sizes = || psql.rows("SELECT * FROM sizes");
    becomes(["6|27000000"], sizes);
    order(&cluster, [(1, -7), (2, 3)]);
    becomes(["6|15000000"], sizes);
    order(&cluster, [(1, -3)]);
    becomes(["3|9000000"], sizes);
}

#[test]
fn a_reader_has_the_declared_types_of_a_table() {
    let cluster = Cluster::start_with(1, 4, &[LISTENER]);
    let Some(psql) = Psql::of(&cluster, "jobmanager") else { return };
    order(&cluster, [(1, 5), (1, 5)]);
    psql.rows(ORDERS);
    psql.rows(&apart(
        "CREATE MATERIALIZED TABLE typed AS SELECT customer, COLLECT(amount) AS amounts,
         CAST(TIMESTAMP '2024-01-02 03:04:05.12' AS TIMESTAMP(2)) AS seen FROM orders GROUP BY customer",
    ));
    psql.rows("CREATE MATERIALIZED TABLE shown AS SELECT CAST(seen AS STRING) AS seen, a FROM typed, UNNEST(amounts) AS t (a)");
    becomes(["2024-01-02 03:04:05.12|5"; 2], || psql.rows("SELECT * FROM shown"));
    psql.rows("CREATE MATERIALIZED TABLE coarse (seen TIMESTAMP(0)) AS SELECT seen FROM typed");
    becomes(["2024-01-02 03:04:05"], || psql.rows("SELECT * FROM coarse"));
    psql.rows(
        "CREATE MATERIALIZED TABLE looked_up AS SELECT a FROM (SELECT *, PROCTIME() AS now FROM orders) AS o
         JOIN typed FOR SYSTEM_TIME AS OF o.now AS d ON o.customer = d.customer CROSS JOIN UNNEST(d.amounts) AS t (a)",
    );
    becomes(["5"; 4], || psql.rows("SELECT * FROM looked_up"));
}
