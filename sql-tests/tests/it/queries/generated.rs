//! Tests that a `datagen` table produces the same rows regardless of failures and parallelism.

use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::{Int64Type, TimestampMillisecondType};
use weir_sql_tests::job::{Leg, run};
use weir_sql_tests::rows::texts;

const SCRIPT: &str =
    "CREATE TABLE generated (id BIGINT, code STRING, `at` TIMESTAMP(3), price DECIMAL(6, 2), tag VARCHAR(8),
        twice AS id * 2, WATERMARK FOR `at` AS `at`)
    WITH ('connector' = 'datagen', 'rows-per-second' = '100000',
        'fields.id.kind' = 'sequence', 'fields.id.start' = '1', 'fields.id.end' = '6000',
        'fields.code.kind' = 'sequence', 'fields.code.start' = '-5', 'fields.code.end' = '100000',
        'fields.price.null-rate' = '0.1', 'fields.tag.var-len' = 'true');
    CREATE TABLE found (id BIGINT, code STRING, twice BIGINT, `at` TIMESTAMP(3), price DECIMAL(6, 2), tag STRING)
        WITH ('connector' = 'print');
    INSERT INTO found SELECT id, code, twice, `at`, price, tag FROM generated;";

/// All but the random columns, in the order of `id`.
fn sequences(rows: &RecordBatch) -> Vec<(i64, String, i64, i64)> {
    let numbers = |name: &str| rows[name].as_primitive::<Int64Type>().values();
    let ids = numbers("id");
    let twice = numbers("twice");
    let codes = rows["code"].as_string::<i32>();
    let at = rows["at"].as_primitive::<TimestampMillisecondType>().values();
    let mut rows: Vec<_> =
        (0..rows.num_rows()).map(|row| (ids[row], codes.value(row).to_owned(), twice[row], at[row])).collect();
    rows.sort();
    rows
}

#[test]
fn generated_rows_are_deterministic_and_exactly_once_across_restarts() {
    let broken = vec![
        Leg::killed_at(2, 1_500).with_checkpoints(&[500, 1_000]),
        Leg::stopped_at(3, 2_000).with_checkpoints(&[1_500]),
        Leg::to_the_end(1),
    ];
    // The generator emits 100 rows per millisecond, starting at the job's creation time, 2026-01-01.
    let expected: Vec<_> =
        (0..6_000).map(|row| (row + 1, (row - 5).to_string(), 2 * (row + 1), 1_767_225_600_000 + row / 100)).collect();
    let mut first = None;
    for legs in [vec![Leg::to_the_end(1)], vec![Leg::to_the_end(3)], broken] {
        let output = run(SCRIPT, &legs).expect("a job");
        let written = output.table("found").and_then(|written| written.inserts()).expect("rows");
        let mut rows = texts(&written).expect("texts");
        rows.sort();
        assert_eq!(sequences(&written), expected, "{legs:?}");
        assert_eq!(&rows, first.get_or_insert_with(|| rows.clone()), "{legs:?}");
    }
}
