//! A test harness that runs all subtasks of a join and routes rows to them as the exchanges would.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringArray, TimestampMillisecondArray};
use arrow::buffer::ScalarBuffer;
use arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use datafusion::logical_expr::{Expr, ident};
use weir_operators::element::{Batch, RowOp, Watermark};
use weir_operators::join::Join;
use weir_operators::operator::{Collector, Operator, Progress};
use weir_operators::ttl::StateTtl;
use weir_state::key_hash::hash_keys;
use weir_state::memory::uncounted;
use weir_state::schema::COUNT_SHIFTS;
use weir_state::{LocalDirectory, Since, write_tables};
use weir_types::Result;
use weir_types::graph::{JoinInput, JoinKind, JoinSpec, Output, TimeBounds};
use weir_types::ids::{Parallelism, SubtaskIndex};
use weir_types::key_range::{KeyRange, subtask_of};
use weir_types::snapshot::{OperatorSnapshot, StateFile};

use crate::snapshots::{Snapshots, part_of, restore};

/// A row of either input: `key BIGINT, n BIGINT NOT NULL, text STRING, ts TIMESTAMP(3)`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Row {
    pub(crate) key: Option<i64>,
    pub(crate) n: i64,
    pub(crate) text: Option<String>,
    pub(crate) ts: Option<i64>,
}

pub(crate) fn schema() -> SchemaRef {
    Arc::new(Schema::new(vec![
        Field::new("key", DataType::Int64, true),
        Field::new("n", DataType::Int64, false),
        Field::new("text", DataType::Utf8, true),
        Field::new("ts", DataType::Timestamp(TimeUnit::Millisecond, None), true),
    ]))
}

pub(crate) fn batch_of(rows: &[&Row]) -> RecordBatch {
    let columns: Vec<ArrayRef> = vec![
        Arc::new(rows.iter().map(|row| row.key).collect::<Int64Array>()),
        Arc::new(rows.iter().map(|row| row.n).collect::<Int64Array>()),
        Arc::new(rows.iter().map(|row| row.text.clone()).collect::<StringArray>()),
        Arc::new(rows.iter().map(|row| row.ts).collect::<TimestampMillisecondArray>()),
    ];
    RecordBatch::try_new(schema(), columns).unwrap()
}

/// `left.n < right.n`
pub(crate) fn less() -> Expr {
    ident("left.n").lt(ident("right.n"))
}

/// Returns a join of two inputs of [`Row`] that outputs all columns.
pub(crate) fn spec(
    kind: JoinKind,
    retracting: [bool; 2],
    condition: Option<Expr>,
    bounds: Option<TimeBounds>,
) -> JoinSpec {
    let input = |retracting| JoinInput {
        volatile: Vec::new(),
        keys: vec![0],
        retracting,
        columns: ["key", "n", "text", "ts"].map(str::to_owned).to_vec(),
    };
    JoinSpec {
        kind,
        inputs: retracting.map(input),
        nulls_equal: vec![false],
        condition: condition.map(|condition| weir_functions::encode_expr(&condition, "condition".to_owned()).unwrap()),
        output: (0..if kind.is_filter() { 4 } else { 8 }).collect(),
        bounds,
        matches_at_window_end: false,
    }
}

/// Removes the keys from a join, which must then run in one subtask.
pub(crate) fn keyless(mut spec: JoinSpec) -> JoinSpec {
    spec.inputs.iter_mut().for_each(|input| input.keys.clear());
    JoinSpec { nulls_equal: Vec::new(), ..spec }
}

pub(crate) fn plain(key: i64, n: i64) -> Row {
    Row { key: Some(key), n, text: Some("t".to_owned()), ts: None }
}

pub(crate) fn inserts(rows: impl Iterator<Item = Row>) -> Vec<(RowOp, Row)> {
    rows.map(|row| (RowOp::Insert, row)).collect()
}

pub(crate) fn update(old: Row, new: Row) -> [(RowOp, Row); 2] {
    [(RowOp::UpdateBefore, old), (RowOp::UpdateAfter, new)]
}

/// Computes the expected result with nested loops, as SQL defines it.
pub(crate) fn nested_loops(
    spec: &JoinSpec,
    matches: impl Fn(&Row, &Row) -> bool,
    [left, right]: [&[Row]; 2],
) -> BTreeMap<Vec<String>, usize> {
    let matches =
        |l: &Row, r: &Row| (spec.nulls_equal.is_empty() || (l.key.is_some() && l.key == r.key)) && matches(l, r);
    let kind = spec.kind;
    let mut result = BTreeMap::new();
    let mut add = |l: Option<&Row>, r: Option<&Row>| {
        let pair = [text_of(l), text_of(r)].concat();
        *result.entry(spec.output.iter().map(|column| pair[*column].clone()).collect()).or_default() += 1;
    };
    for l in left {
        let partners: Vec<&Row> = right.iter().filter(|r| matches(l, r)).collect();
        match kind {
            JoinKind::Semi if !partners.is_empty() => add(Some(l), None),
            JoinKind::Anti if partners.is_empty() => add(Some(l), None),
            JoinKind::Semi | JoinKind::Anti => {}
            _ => partners.iter().for_each(|r| add(Some(l), Some(r))),
        }
        if matches!(kind, JoinKind::Left | JoinKind::Full) && partners.is_empty() {
            add(Some(l), None);
        }
    }
    if matches!(kind, JoinKind::Right | JoinKind::Full) {
        right.iter().filter(|r| !left.iter().any(|l| matches(l, r))).for_each(|r| add(None, Some(r)));
    }
    result
}

fn output_schema(spec: &JoinSpec) -> SchemaRef {
    let joined = JoinSpec::joined(&schema(), &schema());
    let field = |column: &usize| joined.field(*column).clone().with_nullable(true);
    Arc::new(Schema::new(spec.output.iter().map(field).collect::<Vec<_>>()))
}

/// Formats a row as strings. `None` becomes all NULLs.
pub(crate) fn text_of(row: Option<&Row>) -> Vec<String> {
    let Some(Row { key, n, text, ts }) = row else { return vec!["NULL".to_owned(); 4] };
    let number = |value: &Option<i64>| value.map_or("NULL".to_owned(), |value| value.to_string());
    vec![number(key), n.to_string(), text.clone().unwrap_or_else(|| "NULL".to_owned()), number(ts)]
}

/// The materialised output of a join: the multiplicity of each row.
#[derive(Debug, Default)]
pub(crate) struct Folded {
    pub(crate) rows: BTreeMap<Vec<String>, usize>,
    pub(crate) retractions: usize,
    /// The number of inserts and retractions.
    pub(crate) changes: usize,
    pub(crate) batches: usize,
    /// Bytes of the largest batch.
    pub(crate) most_bytes: usize,
    /// Allows retractions of rows emitted before this collector was created.
    pub(crate) unfounded: bool,
    /// The earliest value in either timestamp column, if any.
    pub(crate) earliest_ts: Option<i64>,
    /// The watermark of the partition that the next rows come from.
    pub(crate) passed: Option<i64>,
}

impl Collector for Folded {
    fn passed(&self) -> Watermark {
        self.passed.map_or(Watermark::MIN, Watermark)
    }

    fn emit(&mut self, output: Output, batch: Batch) -> Result<()> {
        assert_eq!(output, Output::Main);
        assert!(!batch.is_empty() && batch.len() <= 8192);
        self.batches += 1;
        self.changes += batch.len();
        self.most_bytes = self.most_bytes.max(batch.bytes());
        let options = FormatOptions::default().with_null("NULL");
        // Convert timestamps to numbers.
        let columns: Vec<ArrayRef> = batch
            .rows
            .columns()
            .iter()
            .map(|column| match column.data_type() {
                DataType::Timestamp(..) => arrow::compute::cast(column, &DataType::Int64).unwrap(),
                _ => Arc::clone(column),
            })
            .collect();
        let formatters: Vec<_> =
            columns.iter().map(|column| ArrayFormatter::try_new(column, &options).unwrap()).collect();
        for row in 0..batch.len() {
            let row_text: Vec<String> = formatters.iter().map(|column| column.value(row).to_string()).collect();
            for ts in [3, 7].into_iter().filter_map(|column| row_text.get(column)?.parse().ok()) {
                self.earliest_ts = Some(self.earliest_ts.map_or(ts, |earliest| earliest.min(ts)));
            }
            let op = batch.ops.as_ref().map_or(RowOp::Insert as u8, |ops| ops[row]);
            if op == RowOp::Insert as u8 {
                *self.rows.entry(row_text).or_default() += 1;
                continue;
            }
            assert_eq!(op, RowOp::Delete as u8);
            self.retractions += 1;
            if self.unfounded && !self.rows.contains_key(&row_text) {
                continue;
            }
            let count = self.rows.get_mut(&row_text).unwrap_or_else(|| panic!("{row_text:?} was never there"));
            *count -= 1;
            if *count == 0 {
                self.rows.remove(&row_text);
            }
        }
        Ok(())
    }
}

/// All subtasks of a join.
pub(crate) struct Subtasks {
    spec: JoinSpec,
    ttls: [StateTtl; 2],
    list: Vec<Join>,
    snapshots: Snapshots,
}

fn range(index: usize, p: usize) -> KeyRange {
    KeyRange::of_subtask(SubtaskIndex(index as u32), Parallelism::new(p as u32).unwrap()).unwrap()
}

impl Subtasks {
    pub(crate) fn new(spec: JoinSpec, p: usize) -> Self {
        Self::with_ttl(spec, p, &Default::default())
    }

    /// Creates `p` subtasks with a state TTL for each input.
    pub(crate) fn with_ttl(spec: JoinSpec, p: usize, ttls: &[StateTtl; 2]) -> Self {
        let input = schema();
        let join = |index| {
            let join = Join::new(&spec, [&input, &input], output_schema(&spec), range(index, p)).unwrap();
            join.with_ttl(ttls).unwrap()
        };
        let list = (0..p).map(join).collect();
        let ttls = ttls.clone();
        Self { spec, ttls, list, snapshots: Snapshots::new() }
    }

    /// Sets whether the subtasks match rows at the end of their window after the next restore.
    pub(crate) fn matching_at_window_end(self, matches_at_window_end: bool) -> Self {
        Self { spec: JoinSpec { matches_at_window_end, ..self.spec }, ..self }
    }

    /// Sets the state TTL of each input after the next restore.
    pub(crate) fn restoring_with_ttl(self, ttls: &[StateTtl; 2]) -> Self {
        Self { ttls: ttls.clone(), ..self }
    }

    /// Routes changes by key to one input of the subtasks.
    pub(crate) fn process(&mut self, input: usize, changes: &[(RowOp, Row)], out: &mut Folded) {
        let all = batch_of(&changes.iter().map(|(_, row)| row).collect::<Vec<_>>());
        let mut hashes = Vec::new();
        hash_keys(&[Arc::clone(all.column(0))], &mut hashes).unwrap();
        let p = Parallelism::new(self.list.len() as u32).unwrap();
        for (index, join) in self.list.iter_mut().enumerate() {
            let mine: Vec<usize> =
                (0..changes.len()).filter(|&row| subtask_of(hashes[row], p).0 as usize == index).collect();
            if mine.is_empty() {
                continue;
            }
            let rows = batch_of(&mine.iter().map(|&row| &changes[row].1).collect::<Vec<_>>());
            let ops: Vec<u8> = mine.iter().map(|&row| changes[row].0 as u8).collect();
            let inserts = ops.iter().all(|&op| op == RowOp::Insert as u8);
            let ops = (!inserts).then(|| ScalarBuffer::from(ops));
            let mut progress = join.process_input(input, Batch { rows, ops }, out).unwrap();
            while progress == Progress::More {
                progress = join.resume(out).unwrap();
            }
        }
    }

    pub(crate) fn advance(&mut self, watermark: i64, out: &mut Folded) {
        self.advance_each(&vec![watermark; self.list.len()], out);
    }

    /// Advances each subtask to its own watermark. Watermarks can differ when inputs are idle.
    pub(crate) fn advance_each(&mut self, watermarks: &[i64], out: &mut Folded) {
        for (join, &watermark) in self.list.iter_mut().zip(watermarks) {
            while join.advance(Watermark(watermark), out).unwrap() == Progress::More {}
        }
    }

    pub(crate) fn delay_ms(&self) -> i64 {
        self.list[0].delay_ms()
    }

    pub(crate) fn late_rows(&self) -> u64 {
        self.list.iter().map(Operator::late_rows).sum()
    }

    pub(crate) fn compared_pairs(&self) -> u64 {
        self.list.iter().map(Join::compared_pairs).sum()
    }

    pub(crate) fn state_bytes(&self) -> u64 {
        self.list.iter().map(Operator::state_bytes).sum()
    }

    /// Takes an incremental checkpoint, which fails unless `completes`.
    pub(crate) fn checkpoint(&mut self, completes: bool) {
        self.snapshots.checkpoint(self.list.iter_mut().map(|join| join as &mut dyn Operator), completes);
    }

    fn savepoint(&mut self, store: &LocalDirectory) -> Vec<Vec<StateFile>> {
        let joins = self.list.iter_mut().enumerate();
        let files = joins.map(|(index, join)| {
            let tables = join.freeze(Since::Start, &uncounted()).unwrap().tables;
            write_tables(tables, store, &format!("s{index}")).unwrap()
        });
        files.collect()
    }

    /// Returns the number of rows in state.
    pub(crate) fn rows_kept(&mut self) -> u64 {
        self.rows_in_tables(|table| table != COUNT_SHIFTS)
    }

    pub(crate) fn shifts_kept(&mut self) -> u64 {
        self.rows_in_tables(|table| table == COUNT_SHIFTS)
    }

    fn rows_in_tables(&mut self, is_counted: impl Fn(&str) -> bool) -> u64 {
        let scratch = Snapshots::new();
        let files = self.savepoint(&scratch.store()).into_iter().flatten();
        files.filter(|file| is_counted(&file.table)).map(|file| file.rows).sum()
    }

    /// Restores `p` subtasks from a checkpoint if `incremental`, otherwise from a savepoint.
    pub(crate) fn rescale(mut self, p: usize, incremental: bool) -> Self {
        let parts: Vec<OperatorSnapshot> = if incremental {
            self.checkpoint(true);
            self.snapshots.newest(self.list.iter().map(|join| join as &dyn Operator))
        } else {
            let files = self.savepoint(&self.snapshots.store());
            self.list.iter().zip(files).map(|(join, files)| part_of(join, files)).collect()
        };
        let store = self.snapshots.store();
        let mut next = Self::with_ttl(self.spec.clone(), p, &self.ttls);
        for (index, join) in next.list.iter_mut().enumerate() {
            restore(join, &store, &parts, range(index, p)).unwrap();
        }
        next
    }
}
