//! Tests that `faker` rows match their expressions and are deterministic, and that invalid expressions are rejected.

use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::{Int32Type, TimestampMillisecondType};
use arrow_schema::{DataType, Field, Schema, TimeUnit};
use weir_connector_kinds::faker::KIND;
use weir_sql::{PlanContext, plan};
use weir_types::ids::Parallelism;
use weir_types::time::Millis;

use crate::testing::Table;

const SINCE: Millis = Millis(1_767_225_600_000);

fn table() -> Table {
    let fields = vec![
        Field::new("id", DataType::Utf8, false),
        Field::new("status", DataType::Int32, true),
        Field::new("price", DataType::Decimal128(10, 2), false),
        Field::new("at", DataType::Timestamp(TimeUnit::Millisecond, None), false),
    ];
    let options = [
        ("rows-per-second", "1000000"),
        ("number-of-rows", "1000"),
        ("fields.id.expression", "#{Internet.UUID}"),
        ("fields.status.expression", "#{regexify '(200|404){1}'}"),
        ("fields.status.null-rate", "0.5"),
        ("fields.price.expression", "#{Number.randomDouble '2','1','150'}"),
        ("fields.at.expression", "#{date.past '15','5','SECONDS'}"),
    ];
    Table::new(KIND, &options, Schema::new(fields))
}

async fn read(split_count: u32, batch_rows: usize) -> RecordBatch {
    let table = table();
    let splits = KIND.generator().unwrap().splits(&table.connector, Parallelism::new(split_count).unwrap(), SINCE);
    table.read(splits.unwrap(), batch_rows).await.unwrap().rows(&table.schema)
}

#[tokio::test]
async fn rows_match_their_expressions() {
    let rows = read(1, 100).await;
    assert_eq!(rows.num_rows(), 1000);
    let status = rows["status"].as_primitive::<Int32Type>();
    assert!(status.iter().flatten().all(|status| [200, 404].contains(&status)));
    assert!((400..600).contains(&status.iter().flatten().count()), "half of them are NULL");
    assert!(rows["id"].as_string::<i32>().iter().flatten().all(|id| id.len() == 36));
    let due_ms = i64::try_from(SINCE.0).unwrap();
    let times = rows["at"].as_primitive::<TimestampMillisecondType>();
    assert!(times.values().iter().all(|at| (due_ms - 15_000..=due_ms - 4_999).contains(at)));
}

#[tokio::test]
async fn rows_are_the_same_in_any_number_of_splits_and_batches() {
    let lines = |rows: &RecordBatch| {
        let mut writer = arrow::json::LineDelimitedWriter::new(Vec::new());
        writer.write(rows).unwrap();
        writer.finish().unwrap();
        let text = String::from_utf8(writer.into_inner()).unwrap();
        let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
        lines.sort();
        lines
    };
    assert_eq!(lines(&read(1, 1000).await), lines(&read(3, 7).await));
}

#[test]
fn a_script_with_unsuitable_expressions_is_rejected() {
    let refused = |column: &str, options: &str| {
        let script = format!(
            "CREATE TABLE f ({column}) WITH ('connector' = 'faker'{options});
             CREATE TABLE out (x STRING) WITH ('connector' = 'print');
             INSERT INTO out SELECT CAST(a AS STRING) FROM f;"
        );
        let error = plan(&script, &PlanContext::default()).err().unwrap();
        error.to_string().split_once(": ").unwrap().1.to_owned()
    };
    let of = |expression: &str| format!(", 'fields.a.expression' = '{}'", expression.replace('\'', "''"));
    assert_eq!(refused("a INT", ""), "line 1, column 17: column a needs the option 'fields.a.expression'");
    assert_eq!(
        refused("a INT", &of("#{Name.firstName}")).split_once(" ('").unwrap().0,
        "line 1, column 77: option 'fields.a.expression' cannot generate values for column a"
    );
    assert!(refused("a MAP<INT, STRING>", &of("1")).contains("needs the option 'fields.a.key.expression'"));
    assert!(refused("a INT", &(of("1") + ", 'fields.a.length' = '2'")).contains("requires an ARRAY, MAP or MULTISET"));
    assert!(refused("a TIMESTAMP(3)", &of("today")).contains("date.past"));
    assert!(refused("a INT", &(of("1") + ", 'fields.b.null-rate' = '1'")).contains("not a physical column"));
}
