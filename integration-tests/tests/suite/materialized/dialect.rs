//! Tests what queries of materialized tables have beyond PostgreSQL's dialect, and which of them become jobs.

use weir_integration_tests::cluster::Cluster;

use super::{LISTENER, Psql};
use crate::support::capture::becomes;

const VISITS: &str = "CREATE MATERIALIZED TABLE visits (PRIMARY KEY (id) NOT ENFORCED) AS
    SELECT id, stars, CAST(price AS DECIMAL(8, 2)) AS price, CAST(seen AS TIMESTAMP(3)) AS seenAt,
      CAST(ROW(city, id) AS ROW<city STRING, zip INT>) AS place, MAP['k', id] AS labels
    FROM (VALUES (1, 4, 12.5, '2024-03-10 23:30:00', 'Oslo'), (2, 5, 1.25, '2024-03-11 02:00:00', 'Rome'))
      AS t (id, stars, price, seen, city)";
const JOB_WARNING: &str = "runs as a job";

/// Returns the rows and the messages of `weir sql`. In batch mode, a query ends even if it becomes a job.
fn shell(cluster: &Cluster, query: &str) -> (String, String) {
    let script = format!("SET 'execution.runtime-mode' = 'batch'; SET 'table.local-time-zone' = 'GMT+02:00'; {query}");
    let ran = cluster.weir(&["sql", "--format", "csv", "-e", &script]);
    (ran.stdout.lines().skip(1).collect::<Vec<_>>().join(" "), ran.stderr)
}

fn start() -> Option<(Cluster, Psql)> {
    let cluster = Cluster::start_with(1, 2, &[LISTENER]);
    let psql = Psql::of(&cluster, "jobmanager")?;
    psql.rows(VISITS);
    becomes(["2"], || psql.rows("SELECT count(*) FROM visits"));
    Some((cluster, psql))
}

#[test]
fn a_query_has_weirs_types_and_functions_and_becomes_a_job_only_if_it_must() {
    let Some((cluster, psql)) = start() else { return };
    let first = |columns: &str| format!("SELECT {columns} FROM visits WHERE id = 1");
    let for_postgres_clients = [
        ("place, labels, ROW(id, place.city)", r#"{"city":"Oslo","zip":1}|{"k":1}|(1,Oslo)"#),
        (
            "DATE_FORMAT(seenAt, 'HH:mm'), DATE_FORMAT(seenAt, 'yyyy'), TIMESTAMPADD(DAY, 1, seenAt)",
            "23:30|2024|2024-03-11 23:30:00",
        ),
        ("nvl(price, 0), array_has(ARRAY[1, 2], id), to_char(seenAt, '%Y-%m')", "12.50|t|2024-03"),
    ];
    for (columns, expected) in for_postgres_clients {
        assert_eq!(psql.rows(&first(columns)), [expected], "{columns}");
    }
    assert_eq!(psql.rows("SELECT median(n), approx_distinct(n % 3) FROM generate_series(1, 1001) n"), ["501|3"]);
    let shared_names = "SELECT last_value(value ORDER BY value DESC), percentile_cont(value, 0.5),
        to_timestamp('2024-03-10 10:00:00'), DECODE('hi'::bytea, 'UTF-8') FROM range(1, 4)";
    assert_eq!(psql.rows(shared_names), ["1|2|2024-03-10 10:00:00+00|hi"]);
    psql.fails(&first("DATE_FORMAT(id)"), "42883");

    let for_the_shell = [
        (first("price, price * 2, price / 3, ifnull(price, 0)"), "12.50,25.00,4.1666666666666667,12.50"),
        (first("'NaN'::numeric, 1e40, date 'infinity'"), "NaN,10000000000000000000000000000000000000000,infinity"),
        (first("extract(hour FROM timestamptz '2024-03-10 12:00+00')"), "14"),
        // The HTTP API writes its parameters with these types.
        (first("seenAt::time = CAST('23:30:00' AS TIME(3)), length(CAST(X'00ff' AS BYTES))"), "true,2"),
        (first("seenAt < CAST('2024-03-11T00:00:00Z' AS TIMESTAMP_LTZ(6))"), "true"),
        ("SELECT avg(stars), max(DATE_FORMAT(seenAt, 'dd')) FROM visits".to_owned(), "4.5000000000000000,11"),
    ];
    for (query, expected) in for_the_shell {
        assert_eq!(shell(&cluster, &query), (expected.to_owned(), String::new()), "{query}");
    }
    let failures = [
        (first("(1 / 3.0) * (1 / 7.0)"), "has been rounded"),
        (first("missing"), "column \"missing\" does not exist"),
        (first("id +* 1,"), "syntax error"),
    ];
    for (query, expected) in failures {
        let (_, messages) = shell(&cluster, &query);
        assert!(messages.contains(expected) && !messages.contains(JOB_WARNING), "{query}: {messages}");
    }

    psql.rows("CREATE FUNCTION twice(n INT) RETURNS INT RETURN 2 * n");
    let (rows, messages) = shell(&cluster, &first("twice(stars)"));
    assert!(rows == "8" && messages.contains(JOB_WARNING), "{rows}: {messages}");
}

#[test]
fn a_view_of_materialized_tables_is_read_without_a_job_unless_its_meaning_could_change() {
    let Some((cluster, psql)) = start() else { return };
    let statements = [
        "CREATE VIEW liked (visitId, total) AS SELECT id, price * 2 FROM visits WHERE stars > 4",
        "CREATE VIEW overall AS SELECT SUM(total) AS grandTotal FROM liked",
        "CREATE VIEW rating AS SELECT AVG(stars) AS mean FROM visits",
        "CREATE VIEW constants AS SELECT 1 AS n",
    ];
    shell(&cluster, &statements.join(";"));
    let query = "WITH visits AS (SELECT 0) SELECT public.liked.total, visitId, grandTotal FROM public.liked, overall";
    becomes(["1"], || psql.rows("SELECT count(*) FROM information_schema.views WHERE table_name = 'rating'"));
    assert_eq!(psql.rows(query), ["2.50|2|2.50"]);
    let columns =
        "SELECT table_name, column_name, data_type FROM information_schema.views JOIN information_schema.columns
        USING (table_schema, table_name) WHERE table_schema = 'public' ORDER BY 1, 2";
    let expected = [
        "constants|n|integer",
        "liked|total|numeric",
        "liked|visitId|integer",
        "overall|grandTotal|numeric",
        "rating|mean|numeric",
    ];
    assert_eq!(psql.rows(columns), expected);
    assert_eq!(shell(&cluster, "SELECT * FROM overall"), ("2.50".to_owned(), String::new()));

    let rating = psql.command(&["SELECT round(mean, 1) FROM rating"]).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&rating.stdout), "4.5\n");
    assert!(String::from_utf8_lossy(&rating.stderr).contains("view rating uses avg"));
    let (rows, messages) = shell(&cluster, "SELECT * FROM rating");
    assert!(rows == "4" && messages.contains(JOB_WARNING), "{rows}: {messages}");

    let days = "CREATE VIEW days AS SELECT generate_series(date '2024-02-28', '2024-03-01', '1 day')::date AS day";
    assert_eq!(
        psql.run(&[days, "SELECT count(*), max(day), max(n) FROM days, constants"]).unwrap(),
        ["3|2024-03-01|1"]
    );
    psql.fails("DROP VIEW overall; SELECT * FROM overall", "42P01");
}

#[test]
fn a_view_of_a_postgresql_session_equals_its_select_for_every_reader() {
    let Some((cluster, psql)) = start() else { return };
    let statements = [
        r#"CREATE VIEW rating AS SELECT avg(stars) AS Mean, max("substring"(id::text, 1, 1)) AS "Last" FROM visits"#,
        "CREATE VIEW usual AS SELECT mode() WITHIN GROUP (ORDER BY stars) AS stars, max(mean) FROM visits, rating",
        "CREATE MATERIALIZED VIEW stored AS SELECT * FROM rating",
        "SELECT stars FROM usual",
    ];
    assert_eq!(psql.run(&statements).unwrap(), ["4"]);
    let rating = psql.command(&[r#"SELECT mean, "Last" FROM rating"#]).output().unwrap();
    assert_eq!((&rating.stdout[..], &rating.stderr[..]), (&b"4.5000000000000000|2\n"[..], &b""[..]));
    becomes(["4.5000000000000000|2"], || psql.rows("SELECT * FROM stored"));
    assert_eq!(shell(&cluster, "SELECT round(mean, 1) FROM rating"), ("4.5".to_owned(), String::new()));

    psql.fails("CREATE MATERIALIZED VIEW other AS SELECT * FROM usual", "0A000");
    psql.fails("CREATE VIEW other AS SELECT missing FROM visits", "42703");
    psql.fails("CREATE VIEW other AS SELECT a.id, b.id FROM visits a, visits b", "42701");
}
