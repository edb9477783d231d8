//! Tests which row a table keeps under each form of `ON CONFLICT`.

use weir_sql_tests::job::{Leg, run};
use weir_types::Result;

use super::changelog_functions::{lines, sorted, ways};

/// The numbers from 0 to 199 in their order, and a table with a key.
const TABLES: &str = "
    CREATE TABLE t (n INT) WITH ('connector' = 'datagen', 'splits' = '1',
        'fields.n.kind' = 'sequence', 'fields.n.start' = '0', 'fields.n.end' = '199');
    CREATE TABLE shown (k INT, v BIGINT, PRIMARY KEY (k) NOT ENFORCED) WITH ('connector' = 'print');";

fn final_rows(query: &str, action: &str, legs: &[Leg]) -> Result<Vec<String>> {
    let output = run(&format!("{TABLES} INSERT INTO shown {query} ON CONFLICT DO {action};"), legs)?;
    Ok(sorted(lines(&output.table("shown")?.upserted(&["k"])?)))
}

#[test]
fn the_action_selects_one_of_the_rows_with_a_key() {
    let query = "SELECT n % 3, n FROM t";
    for legs in ways() {
        assert_eq!(final_rows(query, "NOTHING", &legs).unwrap(), ["0 0", "1 1", "2 2"]);
        assert_eq!(final_rows(query, "DEDUPLICATE", &legs).unwrap(), ["0 198", "1 199", "2 197"]);
    }
    let error = final_rows("SELECT n % 150, n FROM t WHERE n <= 150", "ERROR", &[Leg::to_the_end(2)]).unwrap_err();
    assert!(error.to_string().contains("two rows for table shown have the same primary key (0;"), "{error}");
}

#[test]
fn a_row_that_moves_between_subtasks_is_no_conflict() {
    // Each update moves the only row of a key to another group.
    let query =
        "SELECT MAX(k), latest FROM (SELECT n % 3 AS k, MAX(n) AS latest FROM t GROUP BY n % 3) GROUP BY latest";
    for (action, legs) in ["NOTHING", "ERROR"].into_iter().flat_map(|action| ways().map(|legs| (action, legs))) {
        assert_eq!(final_rows(query, action, &legs).unwrap(), ["0 198", "1 199", "2 197"], "{action}");
    }
}

#[test]
fn a_conflict_of_updating_rows_that_lasts_fails_the_job() {
    let query = "SELECT n % 2, COUNT(*) FROM t GROUP BY n % 2, n % 3 = 0 AND n % 2 = 1";
    let error = final_rows(query, "ERROR", &[Leg::to_the_end(2)]).unwrap_err();
    assert!(error.to_string().contains("have the same primary key (1;"), "{error}");
}
