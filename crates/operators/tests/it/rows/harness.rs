//! A test harness that runs all subtasks of an operator and materialises their changelog.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use arrow::array::{
    ArrayRef, BooleanArray, Float64Array, Int32Array, Int64Array, RecordBatch, StringArray, TimestampMillisecondArray,
};
use arrow::buffer::ScalarBuffer;
use arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use proptest::prelude::*;
use weir_operators::element::{Batch, RowOp, Watermark};
use weir_operators::operator::{Collector, Operator, Progress};
use weir_state::key_hash::hash_keys;
use weir_state::memory::uncounted;
use weir_state::{Since, StateReader, write_tables};
use weir_types::Result;
use weir_types::graph::{Output, SortColumn};
use weir_types::ids::{Parallelism, SubtaskIndex};
use weir_types::key_range::{KeyRange, subtask_of};
use weir_types::snapshot::OperatorSnapshot;

use crate::snapshots::{Snapshots, part, part_of, restore};

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Row {
    pub(crate) id: i64,
    pub(crate) key: Option<i32>,
    pub(crate) price: Option<i64>,
    pub(crate) text: Option<String>,
    pub(crate) time: i64,
    pub(crate) float: f64,
    pub(crate) flag: bool,
}

pub(crate) const ID: usize = 0;
pub(crate) const KEY: usize = 1;
pub(crate) const PRICE: usize = 2;
pub(crate) const TEXT: usize = 3;
pub(crate) const TIME: usize = 4;
pub(crate) const FLOAT: usize = 5;
pub(crate) const FLAG: usize = 6;
pub(crate) const WIDTH: usize = 7;

pub(crate) fn input_schema() -> SchemaRef {
    Arc::new(Schema::new(vec![
        Field::new("id", DataType::Int64, false),
        Field::new("key", DataType::Int32, true),
        Field::new("price", DataType::Int64, true),
        Field::new("text", DataType::Utf8, true),
        Field::new("time", DataType::Timestamp(TimeUnit::Millisecond, None), false),
        Field::new("float", DataType::Float64, false),
        Field::new("flag", DataType::Boolean, false),
    ]))
}

/// Returns the input schema followed by the `added` columns.
pub(crate) fn output_schema(added: impl IntoIterator<Item = Field>) -> SchemaRef {
    let input = input_schema();
    let passed = input.fields().iter().map(|field| Field::clone(field));
    Arc::new(Schema::new(passed.chain(added).collect::<Vec<_>>()))
}

pub(crate) fn batch_of(rows: &[&Row]) -> RecordBatch {
    let columns: Vec<ArrayRef> = vec![
        Arc::new(rows.iter().map(|row| Some(row.id)).collect::<Int64Array>()),
        Arc::new(rows.iter().map(|row| row.key).collect::<Int32Array>()),
        Arc::new(rows.iter().map(|row| row.price).collect::<Int64Array>()),
        Arc::new(rows.iter().map(|row| row.text.clone()).collect::<StringArray>()),
        Arc::new(TimestampMillisecondArray::from_iter_values(rows.iter().map(|row| row.time))),
        Arc::new(rows.iter().map(|row| Some(row.float)).collect::<Float64Array>()),
        Arc::new(rows.iter().map(|row| Some(row.flag)).collect::<BooleanArray>()),
    ];
    RecordBatch::try_new(input_schema(), columns).unwrap()
}

/// Formats rows as strings.
pub(crate) fn texts(rows: &RecordBatch) -> Vec<Vec<String>> {
    let options = FormatOptions::default().with_null("NULL");
    let columns: Vec<_> =
        rows.columns().iter().map(|column| ArrayFormatter::try_new(column, &options).unwrap()).collect();
    (0..rows.num_rows()).map(|row| columns.iter().map(|column| column.value(row).to_string()).collect()).collect()
}

pub(crate) fn text_of(row: &Row) -> Vec<String> {
    texts(&batch_of(&[row])).remove(0)
}

/// Generates a row. Its id is assigned when it is inserted.
pub(crate) fn row() -> impl Strategy<Value = Row> {
    let price = prop::option::weighted(0.9, prop_oneof![4 => -5i64..5, 1 => any::<i64>()]);
    let text = prop::option::weighted(0.9, prop_oneof!["[ab]{0,2}", "abcdefgh[xy]{0,2}"]);
    (prop::option::weighted(0.9, 0i32..4), price, text, 0i64..50, -3i32..3, any::<bool>()).prop_map(
        |(key, price, text, time, float, flag)| Row { id: 0, key, price, text, time, float: float.into(), flag },
    )
}

/// An operator's materialised output: by upsert key if it has one, otherwise as a multiset.
#[derive(Debug, Default)]
pub(crate) struct Folded {
    pub(crate) upsert_key: Option<Vec<usize>>,
    pub(crate) update_before: bool,
    pub(crate) rows: BTreeMap<Vec<String>, i64>,
    pub(crate) by_key: BTreeMap<Vec<String>, Vec<String>>,
    /// The changes emitted by the last call.
    pub(crate) emitted: Vec<(u8, Vec<String>)>,
}

impl Folded {
    fn add(&mut self, row: Vec<String>, count: i64) {
        let known = self.rows.entry(row.clone()).or_default();
        *known += count;
        assert!(*known >= 0, "{row:?} is taken back and is not there");
        if *known == 0 {
            self.rows.remove(&row);
        }
    }

    fn fold(&mut self, op: u8, row: Vec<String>) {
        let of = |known: RowOp| op == known as u8;
        let adds = of(RowOp::Insert) || of(RowOp::UpdateAfter);
        if let Some(columns) = &self.upsert_key {
            let key: Vec<String> = columns.iter().map(|&column| row[column].clone()).collect();
            if adds {
                let before = self.by_key.insert(key, row.clone());
                assert_eq!(before.is_some(), of(RowOp::UpdateAfter) && !self.update_before, "{row:?}");
                if let Some(before) = before {
                    self.add(before, -1);
                }
            } else {
                assert_eq!(self.by_key.remove(&key).as_ref(), Some(&row), "what is taken back is what was there");
            }
        }
        assert!(self.update_before || !of(RowOp::UpdateBefore));
        self.add(row, if adds { 1 } else { -1 });
    }
}

impl Collector for Folded {
    fn emit(&mut self, output: Output, batch: Batch) -> Result<()> {
        assert_eq!(output, Output::Main);
        assert!(!batch.is_empty());
        for (index, row) in texts(&batch.rows).into_iter().enumerate() {
            let op = batch.ops.as_ref().map_or(RowOp::Insert as u8, |ops| ops[index]);
            self.emitted.push((op, row.clone()));
            self.fold(op, row);
        }
        Ok(())
    }
}

type Make = Arc<dyn Fn(KeyRange) -> Box<dyn Operator>>;

/// All subtasks of an operator.
pub(crate) struct Subtasks {
    make: Make,
    keys: Vec<usize>,
    list: Vec<Box<dyn Operator>>,
    snapshots: Snapshots,
}

fn range(index: usize, p: usize) -> KeyRange {
    KeyRange::of_subtask(SubtaskIndex(index as u32), Parallelism::new(p as u32).unwrap()).unwrap()
}

impl Subtasks {
    pub(crate) fn new(make: impl Fn(KeyRange) -> Box<dyn Operator> + 'static, keys: &[usize], p: usize) -> Self {
        Self::made_by(Arc::new(make), keys, if keys.is_empty() { 1 } else { p })
    }

    fn made_by(make: Make, keys: &[usize], p: usize) -> Self {
        let list = (0..p).map(|index| make(range(index, p))).collect();
        Self { make, keys: keys.to_vec(), list, snapshots: Snapshots::new() }
    }

    pub(crate) fn process(&mut self, changes: &[(RowOp, Row)], out: &mut Folded) {
        out.emitted.clear();
        let all = batch_of(&changes.iter().map(|(_, row)| row).collect::<Vec<_>>());
        let keys: Vec<ArrayRef> = self.keys.iter().map(|&key| Arc::clone(all.column(key))).collect();
        let mut hashes = Vec::new();
        hash_keys(&keys, &mut hashes).unwrap();
        let p = Parallelism::new(self.list.len() as u32).unwrap();
        for (index, operator) in self.list.iter_mut().enumerate() {
            let mine = |row: &usize| keys.is_empty() || subtask_of(hashes[*row], p).0 as usize == index;
            let mine: Vec<usize> = (0..changes.len()).filter(mine).collect();
            if mine.is_empty() {
                continue;
            }
            let rows = batch_of(&mine.iter().map(|&row| &changes[row].1).collect::<Vec<_>>());
            let ops: Vec<u8> = mine.iter().map(|&row| changes[row].0 as u8).collect();
            let inserts = ops.iter().all(|&op| op == RowOp::Insert as u8);
            let ops = (!inserts).then(|| ScalarBuffer::from(ops));
            operator.process(Batch { rows, ops }, out).unwrap();
        }
    }

    pub(crate) fn advance(&mut self, watermark: i64, out: &mut Folded) {
        self.advance_each(&vec![watermark; self.list.len()], out);
    }

    /// Advances each subtask to its own watermark. Watermarks can differ when inputs are idle.
    fn advance_each(&mut self, watermarks: &[i64], out: &mut Folded) {
        out.emitted.clear();
        for (operator, &watermark) in self.list.iter_mut().zip(watermarks) {
            while operator.advance(Watermark(watermark), out).unwrap() == Progress::More {}
        }
    }

    pub(crate) fn late_rows(&self) -> u64 {
        self.list.iter().map(|operator| operator.late_rows()).sum()
    }

    /// Takes an incremental checkpoint, which fails unless `completes`.
    pub(crate) fn checkpoint(&mut self, completes: bool) {
        self.snapshots
            .checkpoint(self.list.iter_mut().map(|operator| operator.as_mut() as &mut dyn Operator), completes);
    }

    /// Returns the written schemas of the non-empty state tables.
    pub(crate) fn schemas(&mut self) -> BTreeMap<String, SchemaRef> {
        let store = self.snapshots.store();
        let files = self.list.iter_mut().enumerate().flat_map(|(index, operator)| {
            let tables = operator.freeze(Since::Start, &uncounted()).unwrap().tables;
            write_tables(tables, &store, &format!("t{index}")).unwrap()
        });
        let parts = [part(files.collect(), 0)];
        let state = StateReader::open(&store, &parts, KeyRange::FULL, &uncounted()).unwrap().map(Result::unwrap);
        state.map(|state| (state.table, state.rows.schema())).collect()
    }

    /// Takes a savepoint and returns its row count.
    pub(crate) fn rows_kept(&mut self) -> u64 {
        // Start a new chain of incremental checkpoints.
        self.snapshots = Snapshots::new();
        let store = self.snapshots.store();
        let tables =
            self.list.iter_mut().flat_map(|operator| operator.freeze(Since::Start, &uncounted()).unwrap().tables);
        let tables: Vec<_> = tables.collect();
        let files = tables.into_iter().enumerate();
        let files = files.flat_map(|(index, table)| write_tables(vec![table], &store, &format!("k{index}")).unwrap());
        files.map(|file| file.rows).sum()
    }

    /// Restores `p` subtasks from a checkpoint if `incremental`, otherwise from a savepoint.
    pub(crate) fn rescale(mut self, p: usize, incremental: bool) -> Self {
        let store = self.snapshots.store();
        let parts: Vec<OperatorSnapshot> = if incremental {
            self.checkpoint(true);
            self.snapshots.newest(self.list.iter().map(|operator| operator.as_ref()))
        } else {
            let operators = self.list.iter_mut().enumerate();
            operators
                .map(|(index, operator)| {
                    let tables = operator.freeze(Since::Start, &uncounted()).unwrap().tables;
                    part_of(operator.as_ref(), write_tables(tables, &store, &format!("s{index}")).unwrap())
                })
                .collect()
        };
        let p = if self.keys.is_empty() { 1 } else { p };
        let mut next = Self::made_by(Arc::clone(&self.make), &self.keys, p);
        for (index, operator) in next.list.iter_mut().enumerate() {
            restore(operator.as_mut(), &store, &parts, range(index, p)).unwrap();
        }
        next
    }
}

/// Checks that a restore does not change the results of two subtasks whose watermarks differ, as with idle inputs.
pub(crate) fn check_idle(subtasks: impl Fn() -> Subtasks) {
    let row = |id: i64| {
        let key = Some(id as i32 % 12);
        let price = Some(id);
        Row { id, key, price, text: None, time: id * 29 % 48, float: 0.0, flag: true }
    };
    let inserts = |ids: Range<i64>| ids.map(|id| (RowOp::Insert, row(id))).collect::<Vec<_>>();
    let run = |restores: bool| {
        let mut subtasks = subtasks();
        let mut folded = Folded::default();
        subtasks.process(&inserts(0..24), &mut folded);
        subtasks.advance_each(&[30, 15], &mut folded);
        if restores {
            // The second snapshot is taken while keys still have different watermarks.
            subtasks = subtasks.rescale(3, true).rescale(1, false);
        }
        subtasks.process(&inserts(24..48), &mut folded);
        subtasks.advance(20, &mut folded);
        subtasks.advance(1000, &mut folded);
        (folded.rows, subtasks.late_rows())
    };
    assert_eq!(run(true), run(false));
}

#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// New rows, and random numbers that select existing rows to delete or to update to the first new row.
    Batch(Vec<Row>, Vec<u8>),
    Watermark(i64),
    Checkpoint(bool),
    Restore(usize, bool),
}

pub(crate) fn events() -> impl Strategy<Value = Vec<Event>> {
    let batch = (prop::collection::vec(row(), 0..25), prop::collection::vec(any::<u8>(), 0..12));
    let event = prop_oneof![
        8 => batch.prop_map(|(rows, leaving)| Event::Batch(rows, leaving)),
        3 => (0i64..15).prop_map(Event::Watermark),
        1 => (1usize..4, any::<bool>()).prop_map(|(p, incremental)| Event::Restore(p, incremental)),
        2 => any::<bool>().prop_map(Event::Checkpoint),
    ];
    prop::collection::vec(event, 1..30)
}

/// The current input rows, from which changes are generated.
#[derive(Debug, Default)]
pub(crate) struct Live {
    pub(crate) rows: Vec<Row>,
    pub(crate) next: i64,
}

impl Live {
    /// Applies a batch and returns its changes: only inserts unless `changing`, and no `UpdateBefore` unless `before`.
    pub(crate) fn apply(&mut self, rows: &[Row], dice: &[u8], changing: bool, before: bool) -> Vec<(RowOp, Row)> {
        let mut changes = Vec::new();
        for (index, dice) in dice.iter().enumerate().filter(|_| changing) {
            if self.rows.is_empty() {
                break;
            }
            let at = (usize::from(*dice) + index) % self.rows.len();
            match rows.get(index) {
                Some(new) if dice % 2 == 0 => {
                    let old = self.rows[at].clone();
                    let new = Row { id: old.id, key: old.key, ..new.clone() };
                    if before {
                        changes.push((RowOp::UpdateBefore, old));
                    }
                    changes.push((RowOp::UpdateAfter, new.clone()));
                    // An updated row is the newest.
                    self.rows.remove(at);
                    self.rows.push(new);
                }
                _ => changes.push((RowOp::Delete, self.rows.remove(at))),
            }
        }
        for row in rows {
            self.next += 1;
            let row = Row { id: self.next, ..row.clone() };
            changes.push((RowOp::Insert, row.clone()));
            self.rows.push(row);
        }
        changes
    }

    /// Groups the rows by key, oldest first.
    pub(crate) fn by_key(&self) -> BTreeMap<Option<i32>, Vec<&Row>> {
        let mut keys: BTreeMap<Option<i32>, Vec<&Row>> = BTreeMap::new();
        self.rows.iter().for_each(|row| keys.entry(row.key).or_default().push(row));
        keys
    }
}

/// Compares two rows as ORDER BY does.
pub(crate) fn compare(order: &[SortColumn], a: &Row, b: &Row) -> std::cmp::Ordering {
    use std::cmp::Ordering;
    fn nullable<T: Ord>(a: Option<&T>, b: Option<&T>, sort: &SortColumn) -> Ordering {
        match (a, b) {
            (Some(a), Some(b)) if sort.descending => b.cmp(a),
            (Some(a), Some(b)) => a.cmp(b),
            (None, None) => Ordering::Equal,
            (None, Some(_)) => {
                if sort.nulls_first {
                    Ordering::Less
                } else {
                    Ordering::Greater
                }
            }
            (Some(_), None) => {
                if sort.nulls_first {
                    Ordering::Greater
                } else {
                    Ordering::Less
                }
            }
        }
    }
    let by = |sort: &SortColumn| match sort.column {
        ID => nullable(Some(&a.id), Some(&b.id), sort),
        PRICE => nullable(a.price.as_ref(), b.price.as_ref(), sort),
        TEXT => nullable(a.text.as_ref(), b.text.as_ref(), sort),
        TIME => nullable(Some(&a.time), Some(&b.time), sort),
        FLOAT => nullable(Some(&(a.float as i64)), Some(&(b.float as i64)), sort),
        other => panic!("rows are not sorted by column {other}"),
    };
    order.iter().map(by).find(|ordering| ordering.is_ne()).unwrap_or(Ordering::Equal)
}

pub(crate) fn sort(column: usize, descending: bool) -> SortColumn {
    SortColumn { column, descending, nulls_first: !descending }
}

pub(crate) fn orders() -> impl Strategy<Value = Vec<SortColumn>> {
    let nulls_last = |column| SortColumn { column, descending: false, nulls_first: false };
    prop_oneof![
        Just(vec![sort(PRICE, true)]),
        Just(vec![sort(PRICE, false), sort(TIME, true)]),
        Just(vec![nulls_last(TEXT)]),
        Just(vec![sort(TEXT, true), nulls_last(PRICE)]),
        Just(vec![sort(FLOAT, true)]),
        Just(vec![sort(TIME, false)]),
    ]
}
