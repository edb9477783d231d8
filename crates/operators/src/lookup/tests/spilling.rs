//! Tests that a join has the same results whether its table is in memory, is on disk, or moves there while it is used.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use arrow::array::{Float64Array, Int64Builder, ListBuilder, MapBuilder, StringBuilder};
use arrow::compute::concat_batches;
use weir_state::spill::SpillDisk;

use super::*;

/// A space that runs all work at once, and spills a table of more than `limit` bytes.
#[derive(Clone, Debug)]
struct TestSpace {
    limit: Arc<AtomicU64>,
    disk: Arc<SpillDisk>,
    _directory: Arc<tempfile::TempDir>,
}

impl TestSpace {
    fn new(limit: u64) -> Self {
        let directory = Arc::new(tempfile::tempdir().unwrap());
        Self { limit: Arc::new(limit.into()), disk: SpillDisk::new(directory.path(), u64::MAX), _directory: directory }
    }
}

pub(super) fn space(limit: u64) -> Arc<dyn TableSpace> {
    Arc::new(TestSpace::new(limit))
}

impl TableSpace for TestSpace {
    fn account(&self) -> Box<dyn TableAccount> {
        Box::new(self.clone())
    }

    fn budget_bytes(&self) -> u64 {
        8 << 20
    }

    fn start(&self, _kind: DiskWork, work: Box<dyn FnOnce() + Send>) {
        work();
    }
}

impl TableAccount for TestSpace {
    fn overflow(&self, bytes: u64) -> Option<Arc<SpillDisk>> {
        (bytes > self.limit.load(Relaxed)).then(|| Arc::clone(&self.disk))
    }

    fn set(&mut self, _bytes: u64) -> Result<()> {
        Ok(())
    }
}

/// The lookup key and the primary key of a row, and whether it is so wide that a few such rows fill a buffer.
type Row = (Option<i64>, Option<i64>, bool);

/// Returns rows with the columns `k`, `text`, `id`, and values that another encoding could change.
fn varied_table(rows: &[Row], first: usize) -> RecordBatch {
    let numbers = first..first + rows.len();
    let text =
        |((.., is_wide), number): (&Row, usize)| format!("{number:03}").repeat(if *is_wide { 30_000 } else { 1 });
    let floats = numbers.clone().map(|number| [Some(-0.0), Some(f64::NAN), None, Some(0.0)][number % 4]);
    let mut lists = ListBuilder::new(Int64Builder::new());
    let mut maps = MapBuilder::new(None, StringBuilder::new(), Int64Builder::new());
    for number in numbers.clone() {
        lists.append_option((number % 3 > 0).then(|| vec![None; number % 4]));
        for key in ["b", "a"].into_iter().take(number % 3) {
            maps.keys().append_value(key);
            maps.values().append_value(number as i64);
        }
        maps.append(number % 6 > 0).unwrap();
    }
    let columns: [(&str, ArrayRef); 6] = [
        ("k", Arc::new(Int64Array::from_iter(rows.iter().map(|row| row.0)))),
        ("text", Arc::new(StringArray::from_iter_values(rows.iter().zip(numbers).map(text)))),
        ("id", Arc::new(Int64Array::from_iter(rows.iter().map(|row| row.1)))),
        ("float", Arc::new(Float64Array::from_iter(floats))),
        ("list", Arc::new(lists.finish())),
        ("map", Arc::new(maps.finish())),
    ];
    RecordBatch::try_from_iter_with_nullable(columns.map(|(name, column)| (name, column, true))).unwrap()
}

/// Returns the results of `input` after each change of a table that must move to disk before the change `spilled_from`.
fn results(spec: &LookupJoinSpec, changes: &[Vec<Row>], input: &[Row], spilled_from: usize) -> Vec<RecordBatch> {
    let test_space = TestSpace::new(if spilled_from == 0 { 0 } else { u64::MAX });
    let space: Arc<dyn TableSpace> = Arc::new(test_space.clone());
    let (sender, receiver) = mpsc::channel(8);
    sender.try_send(Ok(read(spec, &space, varied_table(&changes[0], 0)))).ok().unwrap();
    let fields = spec.input_columns.iter().chain(&spec.table_columns).map(|column| spec.schema.field(*column).clone());
    let schema = Arc::new(Schema::new(Vec::from_iter(fields)));
    let created = LookupJoin::new(spec.clone(), Arc::clone(&schema), receiver, space, 5);
    let mut join = futures::executor::block_on(created).unwrap();
    let mut all = Vec::new();
    for (step, rows) in changes.iter().enumerate() {
        if step >= spilled_from {
            test_space.limit.store(0, Relaxed);
        }
        if step > 0 {
            sender.try_send(Ok(Change::Added(varied_table(rows, 20 * step)))).ok().unwrap();
        }
        let mut out = Collected::default();
        // This call starts the write, and the next one adopts its result.
        join.on_clock(0, &mut out).unwrap();
        join.process(Batch::inserts(varied_table(input, 0)), &mut out).unwrap();
        assert_eq!(join.spilled.is_some(), step >= spilled_from);
        assert_eq!(join.spill_progress().disk_bytes, test_space.disk.used());
        all.push(concat_batches(&schema, out.0.iter().map(|batch| &batch.rows)).unwrap());
    }
    all
}

fn rows(wide_share: f64) -> impl Strategy<Value = Vec<Row>> {
    let key = prop::option::weighted(0.9, 0_i64..4);
    let id = prop::option::weighted(0.9, 0_i64..20);
    prop::collection::vec((key, id, prop::bool::weighted(wide_share)), 1..12)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(weir_testkit::size::sized(48, 1000)))]

    #[test]
    fn a_table_on_disk_gives_the_same_results_in_the_same_order(
        changes in prop::collection::vec(rows(0.4), 1..6),
        input in rows(0.0),
        keys in prop::sample::select(vec![vec![(0, 0)], vec![(0, 0), (2, 2)], vec![(3, 3)]]),
        primary_key in prop::sample::select(vec![vec![], vec![0], vec![2], vec![0, 2]]),
        outer in any::<bool>(),
        spilled_from in 0_usize..3,
    ) {
        let schema = varied_table(&[], 0).schema();
        let spec = LookupJoinSpec { schema, keys, table_columns: (0..6).collect(), ..spec(outer, &primary_key) };
        prop_assert!(results(&spec, &changes, &input, spilled_from) == results(&spec, &changes, &input, usize::MAX));
    }
}

#[tokio::test]
async fn the_matches_of_a_frequent_key_are_read_from_disk_in_parts() {
    let values = Vec::from_iter((0..400).map(|number| format!("{number:04}").repeat(1000)));
    let rows = table(&Vec::from_iter(values.iter().map(|value| (Some(1), value.as_str()))));
    let spec = spec(true, &[]);
    let space = space(0);
    let (sender, changes) = mpsc::channel(1);
    sender.send(Ok(read(&spec, &space, rows))).await.ok().unwrap();
    let mut join = LookupJoin::new(spec, joined_schema(), changes, space, 10).await.unwrap();
    let mut out = Collected::default();
    let mut progress = join.process_input(0, batch(&[(2, 0), (1, 0), (3, 0)]), &mut out).unwrap();
    while progress == Progress::More {
        assert!(join.probe.index.len() < 70, "a part has more rows than fit in 256 KiB");
        progress = join.resume(&mut out).unwrap();
    }
    let matches = values.into_iter().map(|value| (1, Some(value)));
    assert!(take(&mut out) == Vec::from_iter([(2, None)].into_iter().chain(matches).chain([(3, None)])));
}
