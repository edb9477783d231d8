//! Tests of the determinism, value ranges and NULL rates of `datagen`.

use arrow::array::{Array, AsArray, RecordBatch};
use arrow::datatypes::{Decimal128Type, Float64Type, Int8Type, Int32Type, Int64Type, TimestampMillisecondType};
use arrow_schema::{DataType, Field, Fields, Schema, TimeUnit};
use weir_connector_kinds::datagen::KIND;
use weir_types::ids::Parallelism;
use weir_types::snapshot::SplitPosition;
use weir_types::time::Millis;

use crate::testing::Table;

const SINCE: Millis = Millis(1_767_225_600_000);

fn table(columns: &[(&str, DataType)], options: &[(&str, &str)]) -> Table {
    let fields: Fields = columns.iter().map(|(name, of)| Field::new(*name, of.clone(), true)).collect();
    let fast = [("rows-per-second", "100000000")];
    Table::new(KIND, &[&fast, options].concat(), Schema::new(fields))
}

fn splits_of(table: &Table, count: u32) -> Vec<SplitPosition> {
    KIND.generator().unwrap().splits(&table.connector, Parallelism::new(count).unwrap(), SINCE).unwrap()
}

async fn read(table: &Table, split_count: u32, batch_rows: usize) -> RecordBatch {
    table.read(splits_of(table, split_count), batch_rows).await.unwrap().rows(&table.schema)
}

fn lines(rows: &RecordBatch) -> Vec<String> {
    let mut writer = arrow::json::LineDelimitedWriter::new(Vec::new());
    writer.write(rows).unwrap();
    writer.finish().unwrap();
    String::from_utf8(writer.into_inner()).unwrap().lines().map(str::to_owned).collect()
}

const NUMBERED: [(&str, &str); 3] =
    [("fields.id.kind", "sequence"), ("fields.id.start", "-10"), ("fields.id.end", "989")];

/// Returns a table with `id` and one column of every kind.
fn of_all_kinds() -> Table {
    let list = DataType::List(Field::new("element", DataType::Int8, true).into());
    let entries = Fields::from(vec![Field::new("keys", DataType::Utf8, false), Field::new("values", list, true)]);
    let row = vec![Field::new("x", DataType::Boolean, true), Field::new("y", DataType::Date32, true)];
    let columns = [
        ("id", DataType::Int64),
        ("d", DataType::Decimal128(30, 2)),
        ("f", DataType::Float32),
        ("s", DataType::Utf8),
        ("b", DataType::Binary),
        ("t", DataType::Timestamp(TimeUnit::Microsecond, None)),
        ("r", DataType::Struct(row.into())),
        ("m", DataType::Map(Field::new("entries", DataType::Struct(entries), false).into(), false)),
    ];
    let options = [
        ("fields.f.max", "1"),
        ("fields.s.length", "20"),
        ("fields.s.var-len", "true"),
        ("fields.b.length", "3"),
        ("fields.t.max-past", "1 h"),
        ("fields.r.null-rate", "0.5"),
        ("fields.m.length", "2"),
        ("fields.m.key.length", "1"),
        ("fields.m.value.length", "1"),
    ];
    table(&columns, &[NUMBERED.as_slice(), &options].concat())
}

#[tokio::test]
async fn rows_stay_as_they_are() {
    let rows = read(&of_all_kinds(), 1, 100).await;
    let expected = [
        concat!(
            r#"{"id":-10,"d":2000427885302050025693778731.08,"f":0.14715351,"s":"8a12e861","b":"962c0d","#,
            r#""t":"2025-12-31T23:11:44.284","r":{"x":true,"y":"2026-01-01"},"m":{"a":[89],"c":[-124]}}"#
        ),
        concat!(
            r#"{"id":-9,"d":7598519930155560428196446114.02,"f":0.7070217,"s":"5e51caa","b":"809200","#,
            r#""t":"2025-12-31T23:08:28.785","m":{"2":[115],"6":[86]}}"#
        ),
        concat!(
            r#"{"id":-8,"d":1015761121927350617904714767.86,"f":0.17492521,"s":"4274e2dcf","b":"68f906","#,
            r#""t":"2025-12-31T23:35:00.706","m":{"7":[-81],"1":[59]}}"#
        ),
    ];
    assert_eq!(lines(&rows)[..3], expected);
}

#[tokio::test]
async fn any_splits_and_batch_sizes_make_the_same_rows() {
    let table = of_all_kinds();
    let mut whole = lines(&read(&table, 1, 2000).await);
    assert_eq!(whole.len(), 1000);
    whole.sort();
    for (split_count, batch_rows) in [(1, 1), (2, 100), (3, 8192), (7, 99)] {
        let mut rows = lines(&read(&table, split_count, batch_rows).await);
        rows.sort();
        assert_eq!(rows, whole, "{split_count} splits, {batch_rows}");
    }
}

#[tokio::test]
async fn reading_on_from_any_position_gives_the_rest() {
    let table = of_all_kinds();
    let whole = lines(&read(&table, 1, 2000).await);
    for offset in [0, 1, 499, 999, 1000] {
        let position = SplitPosition { offset, ..splits_of(&table, 1).remove(0) };
        let rest = table.read(vec![position], 70).await.unwrap();
        assert_eq!(lines(&rest.rows(&table.schema)), whole[offset as usize..], "from {offset}");
        assert_eq!(rest.finished, [0]);
    }
}

#[tokio::test]
async fn a_column_does_not_depend_on_what_else_is_read() {
    let all = of_all_kinds();
    let (place, text) = all.schema.column_with_name("s").unwrap();
    let alone = Table { schema: Schema::new(vec![text.clone()]).into(), ..all.clone() };
    assert_eq!(read(&alone, 1, 50).await.column(0), read(&all, 1, 2000).await.column(place));
}

#[tokio::test]
async fn numbers_take_their_whole_range() {
    let columns = [
        ("tiny", DataType::Int8),
        ("int", DataType::Int32),
        ("price", DataType::Decimal128(4, 2)),
        ("ratio", DataType::Float64),
    ];
    let options = [
        ("number-of-rows", "5000"),
        ("fields.int.min", "-2"),
        ("fields.int.max", "3"),
        ("fields.price.min", "-0.05"),
        ("fields.price.max", "0.05"),
        ("fields.ratio.min", "-1.5"),
        ("fields.ratio.max", "1.5"),
    ];
    let rows = read(&table(&columns, &options), 2, 1000).await;
    assert_eq!(rows.num_rows(), 5000);
    let tiny = rows["tiny"].as_primitive::<Int8Type>().values();
    assert_eq!((tiny.iter().min(), tiny.iter().max()), (Some(&i8::MIN), Some(&i8::MAX)));
    let int = rows["int"].as_primitive::<Int32Type>().values();
    for value in -2..=3 {
        let share = int.iter().filter(|int| **int == value).count();
        assert!((700..970).contains(&share), "{value}: {share}");
    }
    assert!(int.iter().all(|int| (-2..=3).contains(int)));
    let price = rows["price"].as_primitive::<Decimal128Type>().values();
    assert_eq!((price.iter().min(), price.iter().max()), (Some(&-5), Some(&5)));
    let ratio = rows["ratio"].as_primitive::<Float64Type>().values();
    assert!(ratio.iter().all(|ratio| (-1.5..=1.5).contains(ratio)));
    assert!((-0.05..0.05).contains(&(ratio.iter().sum::<f64>() / 5000.0)));
}

#[tokio::test]
async fn a_share_of_the_values_is_null() {
    let columns = [("a", DataType::Int64), ("b", DataType::Int64), ("c", DataType::Utf8)];
    let options = [("number-of-rows", "10000"), ("fields.b.null-rate", "0.25"), ("fields.c.null-rate", "1")];
    let rows = read(&table(&columns, &options), 1, 1000).await;
    let nulls = |name: &str| rows[name].null_count();
    assert_eq!((nulls("a"), nulls("c")), (0, 10_000));
    assert!((2350..2650).contains(&nulls("b")), "{}", nulls("b"));
}

#[tokio::test]
async fn timestamps_follow_the_scheduled_time_of_each_row() {
    let time = DataType::Timestamp(TimeUnit::Millisecond, None);
    let columns = [("now", time.clone()), ("past", time)];
    let options = [("number-of-rows", "1000"), ("fields.past.max-past", "5 s")];
    let mut table = table(&columns, &options);
    table.connector.options.insert("rows-per-second".to_owned(), "4000".to_owned());
    let rows = read(&table, 1, 1000).await;
    let times = |name: &str| rows[name].as_primitive::<TimestampMillisecondType>().values().to_vec();
    let due: Vec<i64> = (0..1000).map(|row| SINCE.0 as i64 + row / 4).collect();
    assert_eq!(times("now"), due);
    let past: Vec<i64> = times("past").iter().zip(&due).map(|(past, due)| due - past).collect();
    assert!(past.iter().all(|ms| (0..=5000).contains(ms)));
    assert!(past.iter().any(|ms| *ms < 100) && past.iter().any(|ms| *ms > 4900));
}

#[tokio::test]
async fn a_map_has_each_key_once() {
    let entries = vec![Field::new("keys", DataType::Int32, false), Field::new("values", DataType::Int64, true)];
    let map = DataType::Map(Field::new("entries", DataType::Struct(entries.into()), false).into(), false);
    let options = [("number-of-rows", "500"), ("fields.m.key.min", "1"), ("fields.m.key.max", "3")];
    let rows = read(&table(&[("m", map)], &options), 1, 100).await;
    let maps = rows["m"].as_map();
    let mut lengths = [0; 4];
    for row in 0..maps.len() {
        let entries = maps.value(row);
        let mut keys = entries.column(0).as_primitive::<Int32Type>().values().to_vec();
        lengths[keys.len()] += 1;
        keys.sort_unstable();
        keys.dedup();
        assert_eq!(keys.len(), entries.len());
        assert_eq!(entries.column(1).as_primitive::<Int64Type>().len(), entries.len());
    }
    assert!(lengths[0] == 0 && lengths[1..].iter().all(|count| *count > 0), "{lengths:?}");
}

#[tokio::test]
async fn wide_rows_come_in_small_batches() {
    let options = [("number-of-rows", "10"), ("fields.s.length", "2000000")];
    let table = table(&[("s", DataType::Utf8)], &options);
    let read = table.read(splits_of(&table, 1), 8192).await.unwrap();
    assert!(read.batches.iter().all(|(_, rows, _)| rows.num_rows() <= 2));
    assert_eq!(read.rows(&table.schema)["s"].as_string::<i32>().value_data().len(), 20_000_000);
}
