//! Tests that the lineage of state changes with the meaning of the stored data, and only with that.

use weir_sql::{PlanContext, plan};
use weir_types::lineage::StateLineage;

/// Returns the lineage of a query's only stateful operator.
fn lineage(query: &str) -> StateLineage {
    let script = format!(
        "CREATE TABLE t (k INT, a STRING, b STRING, p AS PROCTIME()) WITH ('connector' = 'datagen');
         CREATE TABLE u (k INT) WITH ('connector' = 'datagen');
         CREATE TABLE o WITH ('connector' = 'blackhole') AS {query}"
    );
    let mut job = plan(&script, &PlanContext::default()).unwrap().graph.unwrap().options.state_lineage;
    assert_eq!(job.len(), 1, "{query}");
    job.pop_first().unwrap().1
}

#[test]
fn a_stored_column_is_identified_by_its_origin() {
    for query in [
        "SELECT k, v FROM (SELECT *, ROW_NUMBER() OVER (ORDER BY k) n FROM INPUT) WHERE n <= 2",
        "SELECT k, v FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY p DESC) n FROM INPUT) WHERE n = 1",
        "SELECT v, COUNT(*) OVER (PARTITION BY k ORDER BY p ROWS 2 PRECEDING) c FROM INPUT",
    ] {
        let columns = |input: &str| lineage(&query.replace("INPUT", input)).columns;
        let original = columns("(SELECT k, p, UPPER(a) || UPPER(a) v FROM t)");
        assert_eq!(original, columns("(SELECT k, p, x || x v FROM (SELECT k, p, UPPER(a) x FROM t))"), "{query}");
        assert_ne!(original, columns("(SELECT k, p, UPPER(b) || UPPER(b) v FROM t)"), "{query}");
        assert_ne!(original, columns("(SELECT k, p, UPPER(a) || LOWER(a) v FROM t)"), "{query}");
    }
}

#[test]
fn only_conditions_before_an_operator_belong_to_its_lineage() {
    let filters = |query: &str| Vec::from_iter(lineage(query).filters.into_values());
    assert_eq!(filters("SELECT a FROM t JOIN u ON t.k = u.k WHERE a = 'x'"), ["a = 'x'"]);
    assert_eq!(filters("SELECT k FROM t WHERE b = 'y' GROUP BY k HAVING COUNT(*) > 1"), ["b = 'y'"]);
}

/// Snapshots store these fingerprints, so a change would reject their restores.
#[test]
fn fingerprints_are_pinned() {
    let top = lineage("SELECT k, v FROM (SELECT k, UPPER(a) || 'x' v FROM t WHERE b = 'y') ORDER BY k LIMIT 2");
    assert_eq!(
        [top.columns, top.filters.into_keys().collect()].concat().join(" "),
        "4a7e40d1cbadc6d4 6a430716153e022e 52ab06da985435ab"
    );
}
