//! Tests the results of calls in each part of a query. `share` fails for 0 and NULL, which shows an unguarded call.

use weir_integration_tests::cluster::Cluster;
use weir_testkit::functions::build_jar;

use super::{MODULE, python_functions, rows};

fn table(cluster: &Cluster) -> String {
    format!(
        "CREATE TEMPORARY TABLE t (k STRING, n BIGINT, s BIGINT, ts AS TO_TIMESTAMP_LTZ(s, 0), WATERMARK FOR ts AS ts)
         WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'csv');",
        cluster.write("t.csv", "a,0,1\na,1,2\nb,2,3\nb,2,11\na,3,30\n")
    )
}

fn check(cases: &[(&str, &str)]) {
    let cluster = Cluster::start(1, 4);
    let declarations = python_functions(&cluster, MODULE) + table(&cluster).as_str();
    for (query, expected) in cases {
        assert_eq!(rows(&cluster, &format!("{declarations}{query}")), *expected, "{query}");
    }
}

#[test]
fn scalar_functions_run_only_for_the_rows_that_reach_them() {
    check(&[
        (
            "SELECT CASE WHEN n = 0 THEN -1 ELSE share(share(n)) END, n = 0 OR share(12 / n) = 1,
                    COALESCE(NULLIF(n, 3), share(n)), IF(RAND() < 0.5, plus(n, 0), n) FROM t",
            "-1,true,0,0 1,true,1,1 2,false,2,2 2,false,2,2 3,false,4,3",
        ),
        (
            "SELECT share(n), SUM(plus(n, s)) FROM t WHERE plus(n, 0) > 0 AND share(n) < 12 GROUP BY share(n)",
            "4,33 6,18",
        ),
        ("SELECT a.s, b.s FROM t a JOIN t b ON plus(a.n, 1) = b.n AND plus(a.s, b.s) < 10", "1,2 2,3"),
        (
            "SELECT a.s, b.s FROM t a LEFT JOIN t b ON a.k = b.k AND b.n > 0 AND share(b.n) = plus(a.s, 3)",
            "1,30 11, 2, 3,11 3,3 30,",
        ),
        (
            "SELECT * FROM t MATCH_RECOGNIZE (PARTITION BY k ORDER BY ts MEASURES plus(A.s, B.s) AS z
                PATTERN (A B) DEFINE A AS plus(A.n, 1) = 1)",
            "a,3",
        ),
        ("CREATE TEMPORARY TABLE u (m AS plus(n, 10)) LIKE t; SELECT m FROM u WHERE s > 3", "12 13"),
    ]);
}

#[test]
fn table_functions_join_each_row_with_its_results() {
    check(&[
        ("SELECT s, i, x FROM t, LATERAL TABLE(upto(n)) AS u(i, x) WHERE s < 4", "2,1,x 3,1,x 3,2,xx"),
        ("SELECT s, i FROM t LEFT JOIN LATERAL TABLE(upto(n)) AS u(i, x) ON TRUE WHERE s < 3", "1, 2,1"),
        (
            "SELECT k, i FROM (SELECT k, COUNT(*) c FROM t GROUP BY k), LATERAL TABLE(upto(c)) u(i, x)",
            "a,1 a,2 a,3 b,1 b,2",
        ),
    ]);
}

#[test]
fn aggregate_functions_work_in_groups_windows_and_frames() {
    check(&[
        (
            "SELECT k, total(n), COUNT(*), total(s) FILTER (WHERE n > 2), total(DISTINCT n) FROM t GROUP BY k",
            "a,4,3,30,4 b,4,2,0,2",
        ),
        ("SET 'execution.runtime-mode' = 'batch'; SELECT total(n) FROM t WHERE s < 0", "0"),
        (
            "SELECT total(s), MAX(n) FROM t GROUP BY HOP(ts, INTERVAL '10' SECOND, INTERVAL '20' SECOND)",
            "11,2 17,2 30,3 30,3 6,2",
        ),
        ("SELECT total(s), MAX(n) FROM t GROUP BY SESSION(ts, INTERVAL '10' SECOND)", "17,2 30,3"),
        ("SELECT (SELECT total(s) FROM t b WHERE b.k = a.k) FROM t a WHERE s - 3 IN (SELECT total(n) FROM t)", "14"),
        ("SELECT total(s) OVER (PARTITION BY k ORDER BY ts ROWS 1 PRECEDING) FROM t", "1 14 3 3 32"),
    ]);
}

#[test]
fn java_functions_of_each_kind_run_from_a_jar() {
    const SOURCE: &str = "
        import org.apache.flink.table.functions.*;
        public class Examples {
            public static class Twice extends ScalarFunction {
                private static final long serialVersionUID = 1;
                public Long eval(Long n) { return 2 * n; }
            }
            public static class Upto extends TableFunction<Long> {
                private static final long serialVersionUID = 1;
                public void eval(Long n) { for (long i = 1; i <= n; i++) collect(i); }
            }
            public static class Sum { public long value; }
            public static class Total extends AggregateFunction<Long, Sum> {
                private static final long serialVersionUID = 1;
                public Sum createAccumulator() { return new Sum(); }
                public void accumulate(Sum sum, Long n) { sum.value += n; }
                public Long getValue(Sum sum) { return sum.value; }
            }
        }";
    let directory = tempfile::tempdir().unwrap();
    let jar = build_jar(directory.path(), &[("Examples.java", SOURCE)]).unwrap();
    let cluster = Cluster::start(1, 1);
    let script = format!(
        "{} ADD JAR '{}';
         CREATE TEMPORARY FUNCTION twice AS 'Examples$Twice';
         CREATE TEMPORARY FUNCTION upto AS 'Examples$Upto';
         CREATE TEMPORARY FUNCTION total AS 'Examples$Total' LANGUAGE JAVA;
         SELECT k, total(twice(i)) FROM t, LATERAL TABLE(upto(n)) u(i) GROUP BY k",
        table(&cluster),
        jar.display()
    );
    assert_eq!(rows(&cluster, &script), "a,14 b,12");
}
