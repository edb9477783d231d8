//! Compares the updating aggregate with a naive computation over the current rows, for arbitrary changes, batch
//! boundaries, checkpoints and restores.
//!
//! After every batch, applying the emitted changelog must give the expected result.

mod aging;
mod middle;
mod phases;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::array::{
    ArrayRef, BooleanArray, Decimal128Array, Float64Array, Int32Array, Int64Array, RecordBatch, StringArray,
    UInt32Array,
};
use arrow::buffer::ScalarBuffer;
use arrow::compute::take_record_batch;
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use proptest::prelude::*;
use weir_operators::element::{Batch, RowOp};
use weir_operators::group::GroupAggregate;
use weir_operators::local_aggregate::LocalAggregate;
use weir_operators::operator::{Collector, Operator};
use weir_state::key_hash::hash_keys;
use weir_state::memory::uncounted;
use weir_state::{Since, write_tables};
use weir_testkit::size::sized;
use weir_types::graph::{AggregateFunction, AggregateSpec, GroupAggregateSpec, OperatorSpec, Output, Phases};
use weir_types::ids::{Parallelism, SubtaskIndex};
use weir_types::key_range::{KeyRange, subtask_of};
use weir_types::snapshot::OperatorSnapshot;
use weir_types::{Code, Result};

use crate::snapshots::{Snapshots, part, restore};

#[derive(Clone, Debug, PartialEq)]
struct Row {
    name: Option<String>,
    city: i32,
    int: Option<i32>,
    big: i64,
    dec: Option<i128>,
    text: Option<String>,
    float: f64,
    flag: Option<bool>,
}

const NAME: usize = 0;
const CITY: usize = 1;
const INT: usize = 2;
const BIG: usize = 3;
const DEC: usize = 4;
const TEXT: usize = 5;
const FLOAT: usize = 6;
const FLAG: usize = 7;

fn input_schema() -> SchemaRef {
    Arc::new(Schema::new(vec![
        Field::new("name", DataType::Utf8, true),
        Field::new("city", DataType::Int32, false),
        Field::new("int", DataType::Int32, true),
        Field::new("big", DataType::Int64, false),
        Field::new("dec", DataType::Decimal128(10, 2), true),
        Field::new("text", DataType::Utf8, true),
        Field::new("float", DataType::Float64, false),
        Field::new("flag", DataType::Boolean, true),
    ]))
}

fn batch_of(rows: &[&Row]) -> RecordBatch {
    let dec: Decimal128Array = rows.iter().map(|row| row.dec).collect();
    let columns: Vec<ArrayRef> = vec![
        Arc::new(rows.iter().map(|row| row.name.clone()).collect::<StringArray>()),
        Arc::new(rows.iter().map(|row| row.city).collect::<Int32Array>()),
        Arc::new(rows.iter().map(|row| row.int).collect::<Int32Array>()),
        Arc::new(rows.iter().map(|row| row.big).collect::<Int64Array>()),
        Arc::new(dec.with_precision_and_scale(10, 2).unwrap()),
        Arc::new(rows.iter().map(|row| row.text.clone()).collect::<StringArray>()),
        Arc::new(rows.iter().map(|row| row.float).collect::<Float64Array>()),
        Arc::new(rows.iter().map(|row| row.flag).collect::<BooleanArray>()),
    ];
    RecordBatch::try_new(input_schema(), columns).unwrap()
}

fn calls() -> Vec<(AggregateSpec, DataType)> {
    use AggregateFunction::{Avg, Count, Max, Min, StddevSamp, Sum, VarPop};
    let call = |function, argument, distinct, filter| AggregateSpec { function, argument, distinct, filter };
    vec![
        (call(Count, Some(INT), false, None), DataType::Int64),
        (call(Count, None, false, Some(FLAG)), DataType::Int64),
        (call(Sum, Some(INT), false, None), DataType::Int32),
        (call(Sum, Some(BIG), false, Some(FLAG)), DataType::Int64),
        (call(Sum, Some(DEC), false, None), DataType::Decimal128(38, 2)),
        (call(Sum, Some(FLOAT), false, None), DataType::Float64),
        (call(Avg, Some(INT), false, None), DataType::Int32),
        (call(Avg, Some(DEC), false, Some(FLAG)), DataType::Decimal128(38, 6)),
        (call(Min, Some(TEXT), false, None), DataType::Utf8),
        (call(Max, Some(TEXT), false, Some(FLAG)), DataType::Utf8),
        (call(Max, Some(INT), false, None), DataType::Int32),
        (call(Min, Some(DEC), true, None), DataType::Decimal128(10, 2)),
        (call(Max, Some(FLOAT), false, None), DataType::Float64),
        (call(Min, Some(FLOAT), false, Some(FLAG)), DataType::Float64),
        (call(Max, Some(FLAG), false, None), DataType::Boolean),
        (call(Count, Some(TEXT), true, None), DataType::Int64),
        (call(Count, Some(TEXT), true, Some(FLAG)), DataType::Int64),
        (call(Sum, Some(INT), true, None), DataType::Int32),
        (call(VarPop, Some(INT), false, None), DataType::Int32),
        (call(StddevSamp, Some(INT), true, Some(FLAG)), DataType::Int32),
        // Keep `COUNT(*)` last. It makes every row change the result of its group.
        (call(Count, None, false, None), DataType::Int64),
    ]
}

fn spec(keys: &[usize], retracting: bool, update_before: bool) -> GroupAggregateSpec {
    let aggregates = calls().into_iter().map(|(spec, _)| spec).collect();
    GroupAggregateSpec {
        keys: keys.to_vec(),
        aggregates,
        retracting,
        update_before,
        window_end: None,
        emits_early: false,
        combined: false,
    }
}

fn output_schema(spec: &GroupAggregateSpec) -> SchemaRef {
    let input = input_schema();
    let keys = spec.keys.iter().map(|&key| input.field(key).clone());
    let type_of = |call: &AggregateSpec| match call.function {
        AggregateFunction::ArrayAgg => DataType::List(Field::new("element", DataType::Int32, true).into()),
        _ => calls().into_iter().find(|(known, _)| known == call).map_or(DataType::Int32, |(_, data_type)| data_type),
    };
    let results = spec.aggregates.iter().enumerate();
    let results = results.map(|(index, call)| Field::new(format!("a{index}"), type_of(call), true));
    Arc::new(Schema::new(keys.chain(results).collect::<Vec<_>>()))
}

/// A collector that applies a changelog to a table and asserts that the changelog is consistent.
#[derive(Debug)]
struct Folded {
    keys: usize,
    update_before: bool,
    rows: BTreeMap<Vec<String>, Vec<String>>,
    /// The row retracted by a `-U` whose `+U` has not arrived yet.
    taken: Option<(Vec<String>, Vec<String>)>,
    /// The keys emitted for the current batch.
    emitted: BTreeSet<Vec<String>>,
}

impl Folded {
    fn new(spec: &GroupAggregateSpec) -> Self {
        let keys = spec.keys.len();
        let update_before = spec.update_before;
        Self { keys, update_before, rows: BTreeMap::new(), taken: None, emitted: BTreeSet::new() }
    }

    fn fold(&mut self, op: u8, row: Vec<String>) {
        let key = row[..self.keys].to_vec();
        let of = |known: RowOp| op == known as u8;
        if of(RowOp::UpdateAfter) {
            let before =
                if self.update_before { self.taken.take().unwrap() } else { self.rows.remove_entry(&key).unwrap() };
            assert_eq!(before.0, key);
            assert_ne!(before.1, row, "an update changes something");
            assert!(self.rows.insert(key.clone(), row).is_none());
        } else if of(RowOp::Insert) {
            assert!(self.rows.insert(key.clone(), row).is_none(), "inserted twice");
        } else {
            let before = self.rows.remove_entry(&key).unwrap();
            assert_eq!(before.1, row, "what is taken back is what was there");
            if of(RowOp::UpdateBefore) {
                assert!(self.update_before);
                self.taken = Some(before);
                return;
            }
        }
        assert!(self.taken.is_none(), "an old version is followed by the new one");
        assert!(self.emitted.insert(key), "a group emits once per batch");
    }
}

impl Collector for Folded {
    fn emit(&mut self, output: Output, batch: Batch) -> Result<()> {
        assert_eq!(output, Output::Main);
        assert!(!batch.is_empty());
        let options = FormatOptions::default().with_null("NULL");
        let columns: Vec<_> =
            batch.rows.columns().iter().map(|column| ArrayFormatter::try_new(column, &options).unwrap()).collect();
        for row in 0..batch.len() {
            let op = batch.ops.as_ref().map_or(RowOp::Insert as u8, |ops| ops[row]);
            self.fold(op, columns.iter().map(|column| column.value(row).to_string()).collect());
        }
        Ok(())
    }
}

/// All subtasks of an aggregate.
struct Subtasks {
    spec: GroupAggregateSpec,
    /// The local phase, which pre-aggregates rows before they reach the subtasks.
    local: Option<(LocalAggregate, GroupAggregateSpec)>,
    list: Vec<GroupAggregate>,
    snapshots: Snapshots,
}

fn range(index: usize, p: usize) -> KeyRange {
    KeyRange::of_subtask(SubtaskIndex(index as u32), Parallelism::new(p as u32).unwrap()).unwrap()
}

impl Subtasks {
    fn new(spec: GroupAggregateSpec, p: usize) -> Self {
        let operator =
            |index| GroupAggregate::new(&spec, &input_schema(), output_schema(&spec), range(index, p)).unwrap();
        let list = (0..p).map(operator).collect();
        Self { spec, local: None, list, snapshots: Snapshots::new() }
    }

    /// Creates the subtasks of the two-phase form of the aggregate.
    fn in_phases(spec: GroupAggregateSpec, p: usize) -> Self {
        let Phases { local, schema, global } =
            OperatorSpec::GroupAggregate(spec.clone()).in_phases(&input_schema()).unwrap();
        let OperatorSpec::GroupAggregate(global) = global else { unreachable!() };
        let schema = Arc::new(schema);
        let operator = |index| GroupAggregate::new(&global, &schema, output_schema(&spec), range(index, p)).unwrap();
        let list = (0..p).map(operator).collect();
        let local = LocalAggregate::new(&local, &input_schema(), Arc::clone(&schema)).unwrap();
        Self { spec, local: Some((local, global)), list, snapshots: Snapshots::new() }
    }

    fn process(&mut self, changes: &[(u8, Row)], out: &mut Folded) {
        out.emitted.clear();
        let all = Batch {
            rows: batch_of(&changes.iter().map(|(_, row)| row).collect::<Vec<_>>()),
            ops: Some(changes.iter().map(|(op, _)| *op).collect()),
        };
        let (all, keys) = match &mut self.local {
            Some((local, global)) => (passed_through(local, all), &global.keys),
            None => (all, &self.spec.keys),
        };
        let keys: Vec<ArrayRef> = keys.iter().map(|&key| Arc::clone(all.rows.column(key))).collect();
        let mut hashes = Vec::new();
        hash_keys(&keys, &mut hashes).unwrap();
        let p = Parallelism::new(self.list.len() as u32).unwrap();
        for (index, operator) in self.list.iter_mut().enumerate() {
            let mine = |row: &usize| keys.is_empty() || subtask_of(hashes[*row], p).0 as usize == index;
            let mine: Vec<usize> = (0..all.len()).filter(mine).collect();
            if mine.is_empty() {
                continue;
            }
            let indices: UInt32Array = mine.iter().map(|&row| row as u32).collect();
            let rows = take_record_batch(&all.rows, &indices).unwrap();
            let op = |row: usize| all.ops.as_ref().map_or(RowOp::Insert as u8, |ops| ops[row]);
            let ops: Vec<u8> = mine.iter().map(|&row| op(row)).collect();
            let inserts = ops.iter().all(|&op| op == RowOp::Insert as u8);
            let ops = (!inserts).then(|| ScalarBuffer::from(ops));
            operator.process(Batch { rows, ops }, out).unwrap();
        }
    }

    /// Takes an incremental checkpoint, which completes only if `completes` is set.
    fn checkpoint(&mut self, completes: bool) {
        self.snapshots.checkpoint(self.list.iter_mut().map(|operator| operator as &mut dyn Operator), completes);
    }

    /// Restores `p` subtasks from a checkpoint or a savepoint.
    fn rescale(self, p: usize, incremental: bool) -> Self {
        let next = Self::new(self.spec.clone(), p);
        self.into(next, incremental)
    }

    /// Like `rescale`, but restores into `next`, which may have a different number of phases.
    fn into(mut self, mut next: Self, incremental: bool) -> Self {
        let p = next.list.len();
        let store = self.snapshots.store();
        let parts: Vec<OperatorSnapshot> = if incremental {
            self.checkpoint(true);
            self.snapshots.newest(self.list.iter().map(|operator| operator as &dyn Operator))
        } else {
            let operators = self.list.iter_mut().enumerate();
            operators
                .map(|(index, operator)| {
                    let tables = operator.freeze(Since::Start, &uncounted()).unwrap().tables;
                    part(write_tables(tables, &store, &format!("s{index}")).unwrap(), i64::MIN)
                })
                .collect()
        };
        for (index, operator) in next.list.iter_mut().enumerate() {
            restore(operator, &store, &parts, range(index, p)).unwrap();
        }
        next
    }
}

/// Returns an operator's output for one batch.
fn passed_through(operator: &mut dyn Operator, batch: Batch) -> Batch {
    struct Last(Option<Batch>);
    impl Collector for Last {
        fn emit(&mut self, _: Output, batch: Batch) -> Result<()> {
            assert!(self.0.replace(batch).is_none(), "one batch becomes one");
            Ok(())
        }
    }
    let mut out = Last(None);
    operator.process(batch, &mut out).unwrap();
    out.0.unwrap()
}

/// Computes the reference variance or standard deviation of integers from their pairwise differences.
fn spread(ints: &[i32], sample: bool, root: bool) -> String {
    let count = ints.len() as i128;
    let less = i128::from(sample);
    if count <= less {
        return "NULL".to_owned();
    }
    let pairs = ints.iter().enumerate().flat_map(|(index, a)| ints[..index].iter().map(move |b| (a, b)));
    let distances = pairs.map(|(a, b)| (i128::from(*a) - i128::from(*b)).pow(2)).sum::<i128>();
    let variance = distances / (count * (count - less));
    let deviation = (0..64).rev().fold(0i128, |found, bit| {
        let tried = found | 1 << bit;
        if tried * tried <= variance { tried } else { found }
    });
    (if root { deviation } else { variance } as i32).to_string()
}

/// One aggregate over the rows of a group, as SQL defines it.
fn aggregate(spec: &AggregateSpec, rows: &[&Row]) -> String {
    use AggregateFunction::{Avg, Count, Max, Min, StddevSamp, Sum, VarPop};
    let rows: Vec<&&Row> = rows.iter().filter(|row| spec.filter.is_none() || row.flag == Some(true)).collect();
    let text = |value: Option<String>| value.unwrap_or_else(|| "NULL".to_owned());
    let mut ints: Vec<i32> = rows.iter().filter_map(|row| row.int).collect();
    let mut texts: Vec<String> = rows.iter().filter_map(|row| row.text.clone()).collect();
    if spec.distinct {
        ints = BTreeSet::from_iter(ints).into_iter().collect();
        texts = BTreeSet::from_iter(texts).into_iter().collect();
    }
    let decs: Vec<i128> = rows.iter().filter_map(|row| row.dec).collect();
    let floats: Vec<f64> = rows.iter().map(|row| row.float).collect();
    let some = |any: bool, value: String| if any { value } else { "NULL".to_owned() };
    match (spec.function, spec.argument) {
        (Count, None) => rows.len().to_string(),
        (Count, Some(INT)) => ints.len().to_string(),
        (Count, Some(TEXT)) => texts.len().to_string(),
        (Sum, Some(INT)) => {
            some(!ints.is_empty(), ints.iter().fold(0i32, |sum, int| sum.wrapping_add(*int)).to_string())
        }
        (Avg, Some(INT)) => {
            let sum = ints.iter().map(|&int| i64::from(int)).sum::<i64>();
            some(!ints.is_empty(), sum.checked_div(ints.len() as i64).unwrap_or_default().to_string())
        }
        (Max, Some(INT)) => text(ints.iter().max().map(ToString::to_string)),
        (Sum, Some(BIG)) => {
            some(!rows.is_empty(), rows.iter().fold(0i64, |sum, row| sum.wrapping_add(row.big)).to_string())
        }
        (Sum, Some(DEC)) => some(!decs.is_empty(), decimal_text(decs.iter().sum(), 2)),
        (Avg, Some(DEC)) if decs.is_empty() => "NULL".to_owned(),
        (Avg, Some(DEC)) => {
            let sum = decs.iter().sum::<i128>() * 10_000;
            let count = decs.len() as i128;
            // Halves are rounded away from zero.
            decimal_text((2 * sum + sum.signum() * count) / (2 * count), 6)
        }
        (Min, Some(DEC)) => text(decs.iter().min().map(|&dec| decimal_text(dec, 2))),
        (Min, Some(TEXT)) => text(texts.iter().min().cloned()),
        (Max, Some(TEXT)) => text(texts.iter().max().cloned()),
        (Sum, Some(FLOAT)) => some(!floats.is_empty(), format!("{:?}", floats.iter().sum::<f64>())),
        (Max, Some(FLOAT)) => text(floats.iter().copied().reduce(f64::max).map(|float| format!("{float:?}"))),
        (Min, Some(FLOAT)) => text(floats.iter().copied().reduce(f64::min).map(|float| format!("{float:?}"))),
        (Max, Some(FLAG)) => text(rows.iter().filter_map(|row| row.flag).max().map(|flag| flag.to_string())),
        (VarPop, Some(INT)) => spread(&ints, false, false),
        (StddevSamp, Some(INT)) => spread(&ints, true, true),
        other => panic!("{other:?} is not in the list"),
    }
}

fn decimal_text(unscaled: i128, scale: usize) -> String {
    let digits = format!("{:0>width$}", unscaled.abs(), width = scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    format!("{}{whole}.{fraction}", if unscaled < 0 { "-" } else { "" })
}

fn expected(spec: &GroupAggregateSpec, rows: &[Row]) -> BTreeMap<Vec<String>, Vec<String>> {
    let mut groups: BTreeMap<Vec<String>, Vec<&Row>> = BTreeMap::new();
    for row in rows {
        let key = |key: &usize| match *key {
            NAME => row.name.clone().unwrap_or_else(|| "NULL".to_owned()),
            CITY => row.city.to_string(),
            BIG => row.big.to_string(),
            other => panic!("{other} is no key"),
        };
        groups.entry(spec.keys.iter().map(key).collect()).or_default().push(row);
    }
    let result = |(key, rows): (Vec<String>, Vec<&Row>)| {
        let results = spec.aggregates.iter().map(|call| aggregate(call, &rows));
        (key.clone(), key.iter().cloned().chain(results).collect())
    };
    groups.into_iter().map(result).collect()
}

#[derive(Clone, Debug)]
enum Event {
    /// Rows to insert, and random numbers that choose the existing rows to retract before or after the inserts.
    Batch {
        rows: Vec<Row>,
        leaving: Vec<u8>,
    },
    Checkpoint(bool),
    Restore(usize, bool),
}

fn row() -> impl Strategy<Value = Row> {
    let numbers = (-3i32..3, any::<i64>(), -4i32..4);
    let rest = (
        prop::option::of(prop_oneof![Just(i32::MAX), Just(i32::MIN), -3..3i32]),
        prop::option::of(-1000i128..1000),
        prop::option::of("[aäz]{0,2}"),
        prop::option::of("[xy]{0,1}"),
        prop::option::of(any::<bool>()),
    );
    (numbers, rest).prop_map(|((city, big, float), (int, dec, text, name, flag))| Row {
        name,
        city,
        int,
        big,
        dec,
        text,
        float: f64::from(float),
        flag,
    })
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let batch = (prop::collection::vec(row(), 0..25), prop::collection::vec(any::<u8>(), 0..25));
    let event = prop_oneof![
        6 => batch.prop_map(|(rows, leaving)| Event::Batch { rows, leaving }),
        1 => (1usize..4, any::<bool>()).prop_map(|(p, incremental)| Event::Restore(p, incremental)),
        2 => any::<bool>().prop_map(Event::Checkpoint),
    ];
    prop::collection::vec(event, 1..25)
}

fn check(spec: GroupAggregateSpec, events: &[Event]) {
    let keys = &spec.keys;
    let retracting = spec.retracting;
    let mut subtasks = Subtasks::new(spec.clone(), 2);
    let mut folded = Folded::new(&spec);
    let mut live: Vec<Row> = Vec::new();
    if keys.is_empty() {
        subtasks = Subtasks::new(spec.clone(), 1);
    }
    for event in events {
        match event {
            Event::Batch { rows, leaving } => {
                let mut changes = Vec::new();
                for (index, dice) in leaving.iter().enumerate().filter(|_| retracting) {
                    if live.is_empty() {
                        break;
                    }
                    let op = if dice % 2 == 0 { RowOp::Delete } else { RowOp::UpdateBefore };
                    changes.push((op as u8, live.swap_remove((usize::from(*dice) + index) % live.len())));
                }
                let come = rows.iter().enumerate().map(|(index, row)| {
                    let op = if retracting && index % 3 == 0 { RowOp::UpdateAfter } else { RowOp::Insert };
                    (op as u8, row.clone())
                });
                changes.extend(come);
                live.extend(rows.iter().cloned());
                // Retract some of the new rows within the same batch.
                for dice in leaving.iter().filter(|dice| retracting && **dice < 32) {
                    if live.is_empty() {
                        break;
                    }
                    let gone = live.swap_remove(live.len() - 1 - usize::from(*dice) % live.len());
                    changes.push((RowOp::Delete as u8, gone));
                }
                if !changes.is_empty() {
                    subtasks.process(&changes, &mut folded);
                }
            }
            Event::Checkpoint(completes) => subtasks.checkpoint(*completes),
            Event::Restore(p, incremental) => {
                subtasks = subtasks.rescale(if keys.is_empty() { 1 } else { *p }, *incremental);
            }
        }
        assert_eq!(folded.rows, expected(&spec, &live));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: sized(12, 48), ..ProptestConfig::default() })]

    #[test]
    fn results_match_the_reference_for_updating_input(events in events(), update_before in any::<bool>()) {
        check(spec(&[NAME, CITY], true, update_before), &events);
    }

    #[test]
    fn results_match_the_reference_for_append_only_input(events in events(), update_before in any::<bool>()) {
        let mut spec = spec(&[CITY], false, update_before);
        check(spec.clone(), &events);
        spec.aggregates.pop();
        check(spec, &events);
    }

    #[test]
    fn an_aggregate_without_keys_follows_all_rows(events in events(), retracting in any::<bool>()) {
        check(spec(&[], retracting, true), &events);
    }

    #[test]
    fn any_split_into_batches_gives_the_same_result(rows in prop::collection::vec(row(), 1..60), cut in 1usize..60) {
        let spec = spec(&[NAME], true, true);
        let mut subtasks = Subtasks::new(spec.clone(), 1);
        let mut folded = Folded::new(&spec);
        let changes: Vec<(u8, Row)> = rows.iter().map(|row| (RowOp::Insert as u8, row.clone())).collect();
        changes.chunks(cut).for_each(|batch| subtasks.process(batch, &mut folded));
        prop_assert_eq!(&folded.rows, &expected(&spec, &rows));
        // Retract all rows, in a different order and with a different batch size.
        let gone: Vec<(u8, Row)> = rows.iter().rev().map(|row| (RowOp::Delete as u8, row.clone())).collect();
        gone.chunks(cut / 2 + 1).for_each(|batch| subtasks.process(batch, &mut folded));
        prop_assert_eq!(&folded.rows, &BTreeMap::new());
        prop_assert!(subtasks.list[0].freeze(Since::Start, &uncounted()).is_ok());
        let rows = write_tables(subtasks.list[0].freeze(Since::Start, &uncounted()).unwrap().tables, &subtasks.snapshots.store(), "x").unwrap();
        prop_assert_eq!(rows.iter().map(|file| file.rows).sum::<u64>(), 0, "no state is left");
    }
}

fn plain(name: &str, int: i32) -> Row {
    let name = Some(name.to_owned());
    Row { name, city: 0, int: Some(int), big: 1, dec: None, text: None, float: 0.0, flag: None }
}

/// `SELECT DISTINCT name`.
fn distinct_names(retracting: bool) -> GroupAggregateSpec {
    GroupAggregateSpec {
        keys: vec![NAME],
        aggregates: Vec::new(),
        retracting,
        update_before: true,
        window_end: None,
        emits_early: false,
        combined: false,
    }
}

#[test]
fn distinct_emits_a_key_on_its_first_insert_and_last_retraction() {
    let spec = distinct_names(true);
    let mut subtasks = Subtasks::new(spec.clone(), 1);
    let mut folded = Folded::new(&spec);
    let insert = |row| (RowOp::Insert as u8, row);
    subtasks.process(&[insert(plain("a", 1)), insert(plain("a", 2)), insert(plain("b", 1))], &mut folded);
    assert_eq!(folded.rows.len(), 2);
    subtasks.process(&[(RowOp::Delete as u8, plain("a", 1))], &mut folded);
    assert_eq!((folded.rows.len(), folded.emitted.len()), (2, 0));
    subtasks.process(&[(RowOp::Delete as u8, plain("a", 2))], &mut folded);
    assert_eq!(folded.rows.keys().cloned().collect::<Vec<_>>(), [vec!["b".to_owned()]]);
}

#[test]
fn first_value_last_value_and_array_agg_exclude_retracted_rows() {
    let call = |function| AggregateSpec { function, argument: Some(INT), distinct: false, filter: None };
    let functions = [AggregateFunction::FirstValue, AggregateFunction::LastValue, AggregateFunction::ArrayAgg];
    let aggregates = functions.map(call).to_vec();
    let spec = GroupAggregateSpec {
        keys: vec![NAME],
        aggregates,
        retracting: true,
        update_before: true,
        window_end: None,
        emits_early: false,
        combined: false,
    };
    let mut subtasks = Subtasks::new(spec.clone(), 1);
    let mut folded = Folded::new(&spec);
    let rows = |op: RowOp, ints: &[Option<i32>]| -> Vec<(u8, Row)> {
        ints.iter().map(|int| (op as u8, Row { int: *int, ..plain("a", 0) })).collect()
    };
    let steps = [
        (RowOp::Insert, vec![None, Some(3), Some(1), Some(2), Some(1)], ["3", "1", "[NULL, 3, 1, 2, 1]"]),
        (RowOp::Delete, vec![Some(1), Some(3)], ["2", "1", "[NULL, 2, 1]"]),
        (RowOp::Delete, vec![None, Some(1)], ["2", "2", "[2]"]),
        (RowOp::Insert, vec![Some(5), None], ["2", "5", "[2, 5, NULL]"]),
        (RowOp::Delete, vec![Some(2), Some(5)], ["NULL", "NULL", "[NULL]"]),
    ];
    for (step, (op, ints, expected)) in steps.into_iter().enumerate() {
        subtasks.process(&rows(op, &ints), &mut folded);
        let expected = ["a"].into_iter().chain(expected).map(str::to_owned).collect::<Vec<_>>();
        assert_eq!(folded.rows.values().collect::<Vec<_>>(), [&expected], "step {step}");
        subtasks = subtasks.rescale(1 + step % 2, step % 2 == 0);
    }
}

#[test]
fn a_retraction_for_an_unknown_group_is_ignored() {
    let spec = spec(&[NAME], true, true);
    let mut subtasks = Subtasks::new(spec.clone(), 1);
    let mut folded = Folded::new(&spec);
    subtasks.process(&[(RowOp::Delete as u8, plain("a", 1)), (RowOp::Insert as u8, plain("b", 2))], &mut folded);
    assert_eq!(folded.rows, expected(&spec, &[plain("b", 2)]));
}

#[test]
fn an_aggregate_planned_as_append_only_rejects_updates() {
    let spec = distinct_names(false);
    let mut operator = GroupAggregate::new(&spec, &input_schema(), output_schema(&spec), KeyRange::FULL).unwrap();
    let batch = Batch { rows: batch_of(&[&plain("a", 1)]), ops: Some(ScalarBuffer::from(vec![RowOp::Delete as u8])) };
    let error = operator.process(batch, &mut Folded::new(&spec)).unwrap_err();
    assert_eq!(error.code, Code::Internal);
}

#[test]
fn state_of_another_query_is_refused() {
    let mut subtasks = Subtasks::new(spec(&[NAME], true, true), 1);
    let mut folded = Folded::new(&subtasks.spec);
    subtasks.process(&[(RowOp::Insert as u8, plain("a", 1))], &mut folded);
    let store = subtasks.snapshots.store();
    let files = write_tables(subtasks.list[0].freeze(Since::Start, &uncounted()).unwrap().tables, &store, "s").unwrap();
    let parts = [part(files, 0)];
    for other in [spec(&[CITY], true, true), spec(&[NAME], false, true), distinct_names(true)] {
        let mut operator = GroupAggregate::new(&other, &input_schema(), output_schema(&other), KeyRange::FULL).unwrap();
        let error = restore(&mut operator, &store, &parts, KeyRange::FULL).unwrap_err();
        assert_eq!(error.code, Code::FailedPrecondition, "{error}");
    }
}
