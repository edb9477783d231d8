//! Tests `TO_CHANGELOG` and `FROM_CHANGELOG` against a model of the table whose changes they describe.

use std::collections::BTreeMap;
use std::path::Path;

use arrow::array::RecordBatch;
use arrow::util::display::array_value_to_string;
use weir_sql::{PlanContext, plan};
use weir_sql_tests::job::{Leg, run};

const EVENTS: i64 = 600;

pub(super) fn ways() -> [Vec<Leg>; 3] {
    [
        vec![Leg::to_the_end(1)],
        vec![Leg::stopped_at(3, 60), Leg::to_the_end(2)],
        vec![Leg::killed_at(1, 130).with_checkpoints(&[40, 90]), Leg::to_the_end(3).with_memory(1_000)],
    ]
}

/// Returns the values of each row, separated by spaces.
pub(super) fn lines(rows: &RecordBatch) -> Vec<String> {
    let line =
        |row| Vec::from_iter(rows.columns().iter().map(|column| array_value_to_string(column, row).unwrap())).join(" ");
    (0..rows.num_rows()).map(line).collect()
}

pub(super) fn sorted(mut lines: Vec<String>) -> Vec<String> {
    lines.sort();
    lines
}

/// Writes the changes of 13 accounts to three files, and returns the final balances. Without `has_old_rows`, an update
/// has no old row, and a delete has only its key.
fn write_changes(directory: &Path, has_old_rows: bool) -> BTreeMap<i64, i64> {
    let mut balances = BTreeMap::new();
    let mut files = [String::new(), String::new(), String::new()];
    for event in 0..EVENTS {
        let id = event * 7 % 13;
        let balance = event * 31 % 100;
        let mut write = |op: &str, balance: Option<i64>| {
            files[(event * 3 / EVENTS) as usize] +=
                &format!("{}\n", serde_json::json!({ "balance": balance, "op": op, "id": id }));
        };
        match balances.insert(id, balance) {
            None => write(if event < 5 { "r" } else { "c" }, Some(balance)),
            Some(old) if event % 5 == 0 => {
                balances.remove(&id);
                write("d", has_old_rows.then_some(old));
            }
            Some(old) => {
                if has_old_rows {
                    write("ub", Some(old));
                }
                write("u", Some(balance));
            }
        }
    }
    for (number, text) in files.iter().enumerate() {
        std::fs::write(directory.join(format!("{number}.json")), text).unwrap();
    }
    balances
}

fn accounts(directory: &Path, has_old_rows: bool) -> String {
    let old_rows = if has_old_rows { "'ub', 'UPDATE_BEFORE'," } else { "" };
    format!(
        "CREATE TABLE events (balance BIGINT, op STRING, id BIGINT)
         WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'json');
         CREATE VIEW accounts AS SELECT * FROM FROM_CHANGELOG(input => TABLE events PARTITION BY id,
             op_mapping => MAP['c, r', 'INSERT', {old_rows} 'u', 'UPDATE_AFTER', 'd', 'DELETE']);",
        directory.display()
    )
}

#[test]
fn rows_that_describe_changes_can_be_aggregated() {
    for (has_old_rows, legs) in [true, false].into_iter().flat_map(|old| ways().map(|legs| (old, legs))) {
        let directory = tempfile::tempdir().unwrap();
        let mut expected = BTreeMap::<i64, (i64, i64)>::new();
        for (id, balance) in write_changes(directory.path(), has_old_rows) {
            let (count, most) = expected.entry(id % 3).or_default();
            *count += 1;
            *most = balance.max(*most);
        }
        let script = format!(
            "{} CREATE TABLE shown (g BIGINT, n BIGINT, most BIGINT) WITH ('connector' = 'print');
             INSERT INTO shown SELECT id % 3, COUNT(*), MAX(balance) FROM accounts GROUP BY id % 3;",
            accounts(directory.path(), has_old_rows)
        );
        let found = run(&script, &legs).unwrap().table("shown").unwrap().folded().unwrap();
        let expected = Vec::from_iter(expected.iter().map(|(group, (count, most))| format!("{group} {count} {most}")));
        assert_eq!(sorted(lines(&found)), expected, "with old rows: {has_old_rows}");
    }
}

#[test]
fn a_reader_that_ignores_old_rows_sees_every_row_leave_a_filter() {
    for legs in ways() {
        let directory = tempfile::tempdir().unwrap();
        let mut expected = write_changes(directory.path(), false);
        expected.retain(|_, balance| *balance >= 50);
        let script = format!(
            "{} CREATE TABLE shown (id BIGINT, kind STRING, balance BIGINT) WITH ('connector' = 'print');
             CREATE VIEW large AS SELECT balance, id FROM accounts WHERE balance >= 50;
             INSERT INTO shown SELECT * FROM TO_CHANGELOG(TABLE large PARTITION BY id, DESCRIPTOR(kind),
                 MAP['INSERT, UPDATE_AFTER', 'put', 'DELETE', 'remove']);",
            accounts(directory.path(), false)
        );
        let mut found = BTreeMap::new();
        for line in lines(&run(&script, &legs).unwrap().table("shown").unwrap().inserts().unwrap()) {
            let [id, kind, balance] = Vec::from_iter(line.split(' '))[..] else { panic!("{line}") };
            let [id, balance] = [id, balance].map(|number| number.parse::<i64>().unwrap());
            match kind {
                "put" => drop(found.insert(id, balance)),
                _ => assert_eq!((kind, found.remove(&id)), ("remove", Some(balance))),
            }
        }
        assert_eq!(found, expected);
    }
}

#[test]
fn a_reader_of_upserts_keeps_a_row_that_has_moved_between_the_subtasks_of_a_join() {
    for legs in ways() {
        let directory = tempfile::tempdir().unwrap();
        let expected = write_changes(directory.path(), true);
        let script = format!(
            "{} CREATE TABLE shown (id BIGINT, kind STRING, balance BIGINT, label STRING) WITH ('connector' = 'print');
             CREATE VIEW labelled AS SELECT id, balance, COALESCE(label, 'none') AS label
             FROM accounts LEFT JOIN (VALUES (CAST(1 AS BIGINT), 'one'), (2, 'two')) AS labels (balance, label) USING (balance);
             INSERT INTO shown SELECT * FROM TO_CHANGELOG(TABLE labelled PARTITION BY id, DESCRIPTOR(kind),
                 MAP['INSERT, UPDATE_AFTER', 'put', 'DELETE', 'remove']);",
            accounts(directory.path(), true)
        );
        let mut found = BTreeMap::new();
        for line in lines(&run(&script, &legs).unwrap().table("shown").unwrap().inserts().unwrap()) {
            let [id, kind, balance, _] = Vec::from_iter(line.split(' '))[..] else { panic!("{line}") };
            let [id, balance] = [id, balance].map(|number| number.parse::<i64>().unwrap());
            match kind {
                "put" => drop(found.insert(id, balance)),
                _ => assert_eq!((kind, found.remove(&id)), ("remove", Some(balance))),
            }
        }
        assert_eq!(found, expected);

        let without_key = plan(&script.replace("labelled PARTITION BY id", "labelled"), &PlanContext::default());
        assert!(without_key.map(drop).unwrap_err().message.contains("these rows need a key"));
    }
}

#[test]
fn a_conversion_to_rows_and_back_changes_no_result() {
    for legs in ways() {
        let directory = tempfile::tempdir().unwrap();
        let balances = write_changes(directory.path(), true);
        let script = format!(
            "{} CREATE TABLE shown (g BIGINT, total BIGINT) WITH ('connector' = 'print');
             CREATE VIEW totals AS SELECT id % 3 AS g, SUM(balance) AS total FROM accounts GROUP BY id % 3
                 UNION ALL SELECT 3, COUNT(*) FROM accounts;
             INSERT INTO shown SELECT * FROM FROM_CHANGELOG((SELECT * FROM TO_CHANGELOG(input => TABLE totals)));",
            accounts(directory.path(), true)
        );
        let total = |group| balances.iter().filter(|(id, _)| *id % 3 == group).map(|(_, balance)| balance).sum::<i64>();
        let expected = (0..3).map(|group| format!("{group} {}", total(group))).chain([format!("3 {}", balances.len())]);
        let found = run(&script, &legs).unwrap().table("shown").unwrap().folded().unwrap();
        assert_eq!(sorted(lines(&found)), Vec::from_iter(expected));
    }
}

#[test]
fn an_unknown_code_fails_the_job_unless_it_is_skipped() {
    let script = |code: &str, mode: &str| {
        format!(
            "CREATE TABLE shown (id INT) WITH ('connector' = 'print');
             CREATE VIEW t (id, op) AS VALUES (1, 'INSERT'), (2, {code});
             INSERT INTO shown SELECT * FROM FROM_CHANGELOG(input => TABLE t, error_handling => '{mode}');"
        )
    };
    for (code, shown) in [("'upsert'", "upsert"), ("NULL", "NULL")] {
        let error = run(&script(code, "FAIL"), &[Leg::to_the_end(1)]).map(drop).unwrap_err();
        assert!(error.to_string().contains(&format!("has no op_mapping for a code ({shown};")), "{error}");
        let found = run(&script(code, "SKIP"), &[Leg::to_the_end(1)]).unwrap();
        assert_eq!(lines(&found.table("shown").unwrap().inserts().unwrap()), ["1"]);
    }
}

#[test]
fn the_mapping_that_is_suggested_for_a_key_accepts_events_with_and_without_old_rows() {
    let script = |mapping: &str| {
        format!(
            "CREATE TABLE shown (id INT, name STRING) WITH ('connector' = 'print');
             CREATE VIEW t (id, name, op) AS VALUES (1, 'a', 'UPDATE_AFTER'), (1, NULL, 'DELETE'), (2, 'b', 'UPDATE_AFTER'),
               (2, 'c', 'UPDATE_AFTER'), (3, 'd', 'INSERT'), (3, 'd', 'UPDATE_BEFORE'), (3, 'e', 'UPDATE_AFTER');
             INSERT INTO shown SELECT * FROM FROM_CHANGELOG(TABLE t PARTITION BY id{mapping});"
        )
    };
    let hint = plan(&script(""), &PlanContext::default()).map(drop).unwrap_err().hint.unwrap();
    let mapping = &hint[hint.find("op_mapping").unwrap()..=hint.find(']').unwrap()];
    let found = run(&script(&format!(", {mapping}")), &[Leg::to_the_end(1)]).unwrap();
    assert_eq!(sorted(lines(&found.table("shown").unwrap().folded().unwrap())), ["2 c", "3 e"]);
}

#[test]
fn a_call_that_would_lose_changes_is_rejected() {
    for (call, expected) in [
        ("FROM_CHANGELOG(TABLE t, op_mapping => MAP['u', 'UPDATE_AFTER'])", "so the rows need a key"),
        ("FROM_CHANGELOG(TABLE t, op_mapping => MAP['u', 'UPDATE_BEFORE'])", "UPDATE_BEFORE without UPDATE_AFTER"),
        ("FROM_CHANGELOG(TABLE t, op_mapping => MAP['c, d', 'INSERT', 'd', 'DELETE'])", "has 'd' twice"),
        ("FROM_CHANGELOG(TABLE t, op_mapping => MAP['INSERT', 'c'])", "has 'c' where it needs one of INSERT"),
        ("FROM_CHANGELOG(TABLE t PARTITION BY id)", "needs an op_mapping"),
        ("FROM_CHANGELOG(TABLE t, DESCRIPTOR(id))", "column id is not a STRING"),
        (
            "FROM_CHANGELOG(TABLE t, op_col => DESCRIPTOR(op))",
            "takes the arguments input, op, op_mapping, error_handling",
        ),
        ("FROM_CHANGELOG((SELECT op, COUNT(*) AS n FROM t GROUP BY op))", "has updates or deletes of its own"),
        ("TO_CHANGELOG(TABLE t)", "already has a column op"),
        ("TO_CHANGELOG(TABLE t, DESCRIPTOR(c), MAP['INSERT', 'a', 'DELETE, INSERT', 'b'])", "has 'INSERT' twice"),
    ] {
        let script =
            format!("CREATE TABLE t (id INT, op STRING) WITH ('connector' = 'datagen'); SELECT * FROM {call};");
        let error = plan(&script, &PlanContext::default()).map(drop).expect_err(call);
        assert!(error.message.contains(expected), "{call}: {error}");
    }
}
