//! Tests of the index and the join over scripted changes of a table.

mod spilling;

use std::collections::BTreeMap;

use arrow::array::{Array, Int64Array, StringArray};
use arrow::datatypes::Int64Type;
use arrow_schema::{DataType, Field, Schema};
use proptest::prelude::*;
use weir_connector_kinds::filesystem;
use weir_types::graph::{CalcSpec, ConnectorSpec, SourceSpec};

use super::*;
use crate::element::RowOp;
use crate::testing::{Collected, batch};

fn table_schema() -> SchemaRef {
    Arc::new(Schema::new(vec![Field::new("k", DataType::Int64, true), Field::new("v", DataType::Utf8, true)]))
}

fn table(rows: &[(Option<i64>, &str)]) -> RecordBatch {
    let keys: Int64Array = rows.iter().map(|(key, _)| *key).collect();
    let values: StringArray = rows.iter().map(|(_, value)| Some(*value)).collect();
    RecordBatch::try_new(table_schema(), vec![Arc::new(keys), Arc::new(values)]).unwrap()
}

fn spec(outer: bool, primary_key: &[usize]) -> LookupJoinSpec {
    let connector = ConnectorSpec { kind: filesystem::KIND, options: BTreeMap::new() };
    LookupJoinSpec {
        table: SourceSpec {
            table: "t".to_owned(),
            connector,
            scan_schema: table_schema(),
            metadata: BTreeMap::new(),
            split_filter: None,
            calls: Vec::new(),
            pushed_filters: Vec::new(),
            calc: None,
            watermark: None,
        },
        scanned: table_schema(),
        calc: CalcSpec { predicate: None, projection: Vec::new() },
        schema: table_schema(),
        keys: vec![(0, 0)],
        primary_key: primary_key.to_vec(),
        outer,
        input_columns: vec![0, 1],
        table_columns: vec![1],
    }
}

/// Columns `key`, `ts` of the input, and `v` of the table.
fn joined_schema() -> SchemaRef {
    let mut fields = crate::testing::schema().fields().to_vec();
    fields.push(Arc::new(Field::new("v", DataType::Utf8, true)));
    Arc::new(Schema::new(fields))
}

/// Returns the key and `v` of the rows emitted since the last call.
fn take(out: &mut Collected) -> Vec<(i64, Option<String>)> {
    let batches = std::mem::take(&mut out.0);
    let pairs = batches.iter().flat_map(|batch| {
        let keys = batch.rows.column(0).as_primitive::<Int64Type>().values().to_vec();
        let values = batch.rows.column(2).as_string::<i32>();
        keys.into_iter().zip(values.iter().map(|value| value.map(str::to_owned)).collect::<Vec<_>>())
    });
    pairs.collect()
}

fn read(spec: &LookupJoinSpec, space: &Arc<dyn TableSpace>, rows: RecordBatch) -> Change {
    let mut loader = TableLoader::new(spec, space).unwrap();
    loader.append(rows, &|| true).unwrap();
    Change::Read(Box::new(loader.finish(&|| true).unwrap()))
}

async fn join(spec: LookupJoinSpec, rows: RecordBatch) -> (LookupJoin, mpsc::Sender<Result<Change>>) {
    let (sender, changes) = mpsc::channel(8);
    let space = spilling::space(u64::MAX);
    sender.send(Ok(read(&spec, &space, rows))).await.ok().unwrap();
    (LookupJoin::new(spec, joined_schema(), changes, space, 2).await.unwrap(), sender)
}

#[tokio::test]
async fn a_wide_row_among_narrow_ones_is_repeated_some_times_at_once() {
    const ROWS: usize = 2_000;
    let narrow = "x".to_owned();
    let wide = "x".repeat(100_000);
    let rows: Vec<_> =
        (0..5_000).map(|key| (Some(key), if key == 7 { wide.as_str() } else { narrow.as_str() })).collect();
    let (mut join, _sender) = join(spec(false, &[]), table(&rows)).await;
    join.probe.batch_rows = 8192;
    let mut out = Collected::default();
    let mut progress = join.process_input(0, batch(&vec![(7, 0); ROWS]), &mut out).unwrap();
    let mut found = 0;
    while !out.0.is_empty() {
        assert!(out.0.iter().map(Batch::bytes).sum::<usize>() < 8 << 20);
        found += take(&mut out).len();
        if progress == Progress::More {
            progress = join.resume(&mut out).unwrap();
        }
    }
    assert_eq!((found, progress), (ROWS, Progress::Done));
}

fn text(value: &str) -> Option<String> {
    Some(value.to_owned())
}

#[tokio::test]
async fn rows_join_with_the_table_contents_at_arrival() {
    let (mut join, sender) = join(spec(false, &[]), table(&[(Some(1), "a"), (Some(2), "b"), (None, "n")])).await;
    let mut out = Collected::default();
    join.process(batch(&[(2, 0), (3, 0), (1, 0)]), &mut out).unwrap();
    assert_eq!(take(&mut out), [(2, text("b")), (1, text("a"))]);
    sender.send(Ok(Change::Added(table(&[(Some(3), "c"), (Some(1), "a2")])))).await.ok().unwrap();
    join.process(batch(&[(2, 0), (3, 0), (1, 0)]), &mut out).unwrap();
    assert_eq!(take(&mut out), [(2, text("b")), (3, text("c")), (1, text("a")), (1, text("a2"))]);
    sender.send(Ok(read(&spec(false, &[]), &join.space, table(&[(Some(3), "z")])))).await.ok().unwrap();
    join.process(batch(&[(2, 0), (3, 0)]), &mut out).unwrap();
    assert_eq!(take(&mut out), [(3, text("z"))]);
    sender.send(Err(Error::internal("the file is gone"))).await.ok().unwrap();
    assert_eq!(join.process(batch(&[(2, 0)]), &mut out).unwrap_err().message, "the file is gone");
}

#[tokio::test]
async fn matches_of_a_frequent_key_are_emitted_one_batch_at_a_time() {
    let (mut join, _sender) = join(spec(false, &[]), table(&[(Some(1), "a"), (Some(1), "b"), (Some(1), "c")])).await;
    let mut out = Collected::default();
    let mut progress = join.process_input(0, batch(&[(1, 0), (2, 0), (1, 0), (2, 0)]), &mut out).unwrap();
    let mut steps = Vec::new();
    loop {
        steps.push((take(&mut out).into_iter().map(|(_, value)| value.unwrap()).collect::<String>(), progress));
        if progress == Progress::Done {
            break;
        }
        assert!(join.probe.matches.rows.len() <= 4, "no more are listed than a batch and a key need");
        progress = join.resume(&mut out).unwrap();
    }
    let more = |values: &str| (values.to_owned(), Progress::More);
    assert_eq!(steps, [more("ab"), more("ca"), more("bc"), (String::new(), Progress::Done)]);
}

#[tokio::test]
async fn a_left_join_keeps_every_row_with_its_op() {
    let (mut join, _sender) = join(spec(true, &[]), table(&[(Some(1), "a"), (Some(1), "b")])).await;
    let mut out = Collected::default();
    let mut input = batch(&[(5, 0), (1, 0)]);
    input.ops = Some(vec![RowOp::Delete as u8, RowOp::Insert as u8].into());
    join.process(input, &mut out).unwrap();
    let ops: Vec<u8> = out.0.iter().flat_map(|batch| batch.ops.clone().unwrap().to_vec()).collect();
    assert_eq!(ops, [RowOp::Delete as u8, RowOp::Insert as u8, RowOp::Insert as u8]);
    assert_eq!(take(&mut out), [(5, None), (1, text("a")), (1, text("b"))]);
}

#[tokio::test]
async fn a_newer_row_takes_the_place_of_the_one_with_its_primary_key() {
    let rows = table(&[(Some(1), "a"), (Some(2), "b"), (Some(1), "c")]);
    let (mut join, _sender) = join(spec(false, &[0]), rows).await;
    let mut out = Collected::default();
    join.process(batch(&[(1, 0), (2, 0)]), &mut out).unwrap();
    assert_eq!(take(&mut out), [(1, text("c")), (2, text("b"))]);
}

#[test]
fn replaced_versions_of_a_large_row_are_freed() {
    let mut index = Index::new(&spec(false, &[0])).unwrap();
    for version in 0..20 {
        index.append(table(&[(Some(1), &(version % 10).to_string().repeat(1 << 20))])).unwrap();
        assert!(index.len() == 1 && index.bytes() < 5 << 20, "{}", index.bytes());
    }
}

#[test]
fn lookups_work_when_strings_exceed_the_capacity_of_one_array() {
    let mut index = Index::new(&spec(false, &[])).unwrap();
    index.offset_max = 4;
    for (key, value) in [(1, "abc"), (2, "d"), (3, "efg"), (4, "hijkl"), (5, ""), (6, "m")] {
        index.append(table(&[(Some(key), value)])).unwrap();
    }
    let mut matches = Matches::default();
    let keys: ArrayRef = Arc::new(Int64Array::from(vec![6, 4, 1, 5, 3, 2]));
    index.find(&[keys], false, &mut matches).unwrap();
    let values = index.gather(1, &matches.rows).unwrap();
    let values: Vec<&str> = values.as_string::<i32>().iter().flatten().collect();
    assert_eq!(values, ["m", "hijkl", "abc", "", "efg", "d"]);
}

/// Generates sparse keys, which are looked up by hash, if `far` is set, and dense keys otherwise.
fn keys(far: bool) -> impl Strategy<Value = Vec<Option<i64>>> {
    let key = (0_i64..12).prop_map(move |key| if far { key * (i64::MAX / 16) } else { key });
    prop::collection::vec(prop::option::weighted(0.9, key), 0..40)
}

proptest! {
    #[test]
    fn an_index_finds_what_a_scan_of_all_rows_finds(
        appended in any::<bool>().prop_flat_map(|far| prop::collection::vec(keys(far), 1..6)),
        asked in any::<bool>().prop_flat_map(keys),
        settled in any::<bool>(),
        primary in any::<bool>(),
        texts in any::<bool>(),
        outer in any::<bool>(),
        offset_max in prop::sample::select(vec![60, i32::MAX as usize]),
    ) {
        let mut spec = spec(outer, if primary { &[1] } else { &[] });
        let mut model: Vec<(Option<i64>, String)> = Vec::new();
        // String keys take a different code path.
        let column = |keys: Vec<Option<i64>>| -> ArrayRef {
            match texts {
                true => Arc::new(keys.into_iter().map(|key| key.map(|key| key.to_string())).collect::<StringArray>()),
                false => Arc::new(Int64Array::from(keys)),
            }
        };
        let key_type = if texts { DataType::Utf8 } else { DataType::Int64 };
        spec.schema = Arc::new(Schema::new(vec![Field::new("k", key_type, true), Field::new("v", DataType::Utf8, true)]));
        let mut index = Index::new(&spec).unwrap();
        index.offset_max = offset_max;
        for keys in appended {
            // Use few distinct values, so that rows replace each other if the value is the primary key.
            let values: Vec<String> = (0..keys.len()).map(|row| format!("v{}", (row * 7 + keys.len()) % 10)).collect();
            let columns: Vec<ArrayRef> = vec![column(keys.clone()), Arc::new(StringArray::from(values.clone()))];
            index.append(RecordBatch::try_new(Arc::clone(&spec.schema), columns).unwrap()).unwrap();
            for row in keys.into_iter().zip(values) {
                if primary {
                    model.retain(|(_, value)| *value != row.1);
                }
                model.push(row);
            }
            if settled {
                index.build_index();
            }
        }
        prop_assert_eq!(index.len(), model.len());
        let mut matches = Matches::default();
        index.find(&[column(asked.clone())], outer, &mut matches).unwrap();
        let mut found: Vec<(Option<i64>, Option<String>)> = Vec::new();
        while !matches.is_done() {
            index.list(outer, 3, &mut matches);
            let values = index.gather(1, &matches.rows).unwrap();
            let values = values.as_string::<i32>();
            let some = matches.emitted..matches.rows.len().min(matches.emitted + 3);
            matches.emitted = some.end;
            found.extend(some.map(|pair| {
                let row = if matches.aligned { pair } else { matches.asked[pair] as usize };
                (asked[row], values.is_valid(pair).then(|| values.value(pair).to_owned()))
            }));
        }
        let mut expected = Vec::new();
        for key in asked {
            let start = expected.len();
            let same = model.iter().filter(|(other, _)| key.is_some() && *other == key);
            expected.extend(same.map(|(_, value)| (key, Some(value.clone()))));
            if outer && expected.len() == start {
                expected.push((key, None));
            }
        }
        prop_assert_eq!(found, expected);
    }
}
