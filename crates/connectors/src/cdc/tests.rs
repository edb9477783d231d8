//! Runs sessions against a seeded model of a database that is written to, and that fails, between any two calls.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, RecordBatch, UInt64Array};
use arrow::datatypes::{Schema, UInt64Type};
use async_trait::async_trait;
use futures::FutureExt;
use tokio::sync::mpsc;
use weir_connector_kinds::cdc::{CopyProgress, CopyScope, LogPosition, TablePosition, out_of_sync};
use weir_connector_kinds::postgres_cdc::KIND;
use weir_dataflow::batch_size::BatchSize;
use weir_dataflow::delivery::{CopyRole, Leftovers, OutputNeeds};
use weir_types::ids::BarrierId;
use weir_types::{Error, Result};

use super::database::{CapturedTable, Chunk, CopiedRows, Database, Log, LogEvent, RowChange, Snapshot};
use super::decoding::TableRows;
use super::epochs::{Epochs, FeedReceiver};
use super::feed::{Delivery, Feed};
use super::session;
use crate::deferred_deletes::is_retraction;
use crate::misfits::TextValues;
use crate::testing::Table;

/// A key and a value that no other row version has.
type Row = (u8, u64);
type Rows = BTreeMap<u8, u64>;

const TRANSACTIONS: usize = 120;

/// The offset of a transaction is its index in `log`, and `versions` has the two tables at each offset.
#[derive(Default)]
struct Model {
    random: u64,
    log: Vec<Vec<(usize, RowChange<Row>)>>,
    versions: Vec<[Rows; 2]>,
    /// The offset of a transaction that begins with a change of table 1 that cannot be represented.
    truncation: Option<usize>,
}

thread_local! {
    static MODEL: RefCell<Model> = RefCell::default();
}

impl Model {
    fn below(&mut self, bound: u8) -> u8 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        ((self.random >> 33) % u64::from(bound)) as u8
    }

    fn commit(&mut self) {
        let mut tables = self.versions.last().unwrap().clone();
        let mut changes = Vec::new();
        for _ in 0..self.below(10) {
            let table = usize::from(self.below(2));
            let rows = &mut tables[table];
            let [key, other_key, choice] = [30, 30, 3].map(|bound| self.below(bound));
            let change = match rows.remove_entry(&key) {
                None => RowChange::Insert((key, self.random)),
                Some(old) if choice == 0 => RowChange::Delete(old),
                Some(old) if rows.contains_key(&other_key) => RowChange::Update(old, (key, self.random)),
                Some(old) => RowChange::KeyUpdate(old, (other_key, self.random)),
            };
            if let RowChange::Insert(new) | RowChange::Update(_, new) | RowChange::KeyUpdate(_, new) = change {
                rows.insert(new.0, new.1);
            }
            changes.push((table, change));
        }
        self.log.push(changes);
        self.versions.push(tables);
    }
}

fn below(bound: u8) -> u8 {
    MODEL.with_borrow_mut(|model| model.below(bound))
}

/// Lets other tasks and the database's writers run, and sometimes loses the connection.
async fn round_trip() -> Result<()> {
    tokio::task::yield_now().await;
    MODEL.with_borrow_mut(|model| {
        if model.log.len() < TRANSACTIONS && model.below(3) == 0 {
            model.commit();
        }
    });
    if below(25) == 0 { Err(Error::unavailable("lost")) } else { Ok(()) }
}

fn at(offset: usize) -> LogPosition {
    LogPosition { offset: offset as u64, detail: Vec::new() }
}

fn batch(rows: &[Row]) -> RecordBatch {
    let column = |value: fn(&Row) -> u64| Arc::new(UInt64Array::from_iter_values(rows.iter().map(value))) as ArrayRef;
    RecordBatch::try_from_iter([("key", column(|row| row.0.into())), ("value", column(|row| row.1))]).unwrap()
}

struct ModelDatabase;

#[async_trait]
impl Database for ModelDatabase {
    type Row = Row;

    async fn connect(_tables: Vec<CapturedTable>) -> Result<Self> {
        round_trip().await.map(|()| Self)
    }

    async fn parents(&self, table: usize) -> Result<Vec<usize>> {
        Ok(if table == 0 { vec![1] } else { Vec::new() })
    }

    async fn snapshot(&self, table: usize) -> Result<Arc<dyn Snapshot>> {
        round_trip().await?;
        // The last commits may be in the log but not visible yet.
        let invisible = usize::from(below(3));
        let offset = MODEL.with_borrow(|model| model.log.len()) - invisible;
        Ok(Arc::new(ModelSnapshot { offset, rows: MODEL.with_borrow(|model| model.versions[offset][table].clone()) }))
    }

    async fn open_log(&self, from: &LogPosition, _positions: &[TablePosition]) -> Result<Box<dyn Log<Row>>> {
        Ok(Box::new(ModelLog { offset: from.offset as usize, events: VecDeque::new() }))
    }

    async fn log_end(&self) -> Result<u64> {
        Ok(TRANSACTIONS as u64)
    }

    async fn are_copied(&self, _table: usize, through: &[u8], rows: &[&Row]) -> Result<Vec<bool>> {
        round_trip().await?;
        Ok(rows.iter().map(|row| row.0 <= through[0]).collect())
    }

    fn text_values(&self, _row: &Row) -> TextValues {
        Vec::new()
    }

    fn decode(&self, _table: usize, rows: &[Row], _ops: &[u8]) -> Result<RecordBatch> {
        Ok(batch(rows))
    }
}

struct ModelLog {
    offset: usize,
    events: VecDeque<LogEvent<Row>>,
}

#[async_trait]
impl Log<Row> for ModelLog {
    async fn next(&mut self) -> Result<Vec<LogEvent<Row>>> {
        round_trip().await?;
        if let Some(changes) = MODEL.with_borrow(|model| model.log.get(self.offset).cloned()) {
            if MODEL.with_borrow(|model| model.truncation) == Some(self.offset) {
                self.events.push_back(LogEvent::Failure(1, Box::new(out_of_sync(Error::invalid("truncated")))));
            }
            self.events.extend(changes.into_iter().map(|(table, change)| LogEvent::Change(table, change)));
            self.offset += 1;
        }
        self.events.push_back(LogEvent::Boundary(at(self.offset)));
        let count = self.events.len().min(below(12).into());
        Ok(self.events.drain(..count).collect())
    }
}

struct ModelSnapshot {
    offset: usize,
    rows: Rows,
}

impl ModelSnapshot {
    fn after(&self, key: Option<&[u8]>) -> Vec<Row> {
        self.rows.range(key.map_or(0, |key| key[0] + 1)..).map(|(key, value)| (*key, *value)).collect()
    }
}

#[async_trait]
impl Snapshot for ModelSnapshot {
    fn position(&self) -> LogPosition {
        at(self.offset)
    }

    fn connections(&self) -> usize {
        3
    }

    fn estimated_rows(&self) -> u64 {
        self.rows.len() as u64
    }

    async fn chunk_end(&self, after: Option<&[u8]>) -> Result<Option<Vec<u8>>> {
        Ok(self.after(after).get(2).map(|row| vec![row.0]))
    }

    async fn read_chunk(&self, _connection: usize, chunk: Chunk, output: mpsc::Sender<CopiedRows>) -> Result<()> {
        let mut rows = self.after(chunk.after.as_deref());
        rows.retain(|row| chunk.through.as_ref().is_none_or(|key| row.0 <= key[0]));
        for rows in rows.chunks(2) {
            round_trip().await?;
            drop(output.send(CopiedRows { rows: batch(rows).into(), last_key: vec![rows.last().unwrap().0] }).await);
        }
        Ok(())
    }
}

/// Returns the rows of a delivery, and for each whether it is retracted.
fn changes(delivery: &Delivery) -> Vec<(bool, Row)> {
    let Some(TableRows { batch, .. }) = &delivery.rows else { return Vec::new() };
    let value = |column, row| batch.rows.column(column).as_primitive::<UInt64Type>().value(row);
    (0..batch.len()).map(|row| (is_retraction(batch, row), (value(0, row) as u8, value(1, row)))).collect()
}

/// Runs a session until it fails or `consume` ends.
async fn read_while(feeds: &[Arc<Feed>], consume: impl Future<Output = ()>) {
    tokio::select! {
        biased;
        () = consume => {}
        result = session::run::<ModelDatabase>(feeds) => assert!(result.unwrap_err().code.is_retryable()),
    }
}

/// The state of a job for one table.
#[derive(Clone)]
struct Replica {
    position: TablePosition,
    rows: Rows,
}

impl Replica {
    /// Resets the model, and returns its tables as a new job sees them.
    fn initial(seed: u64) -> Vec<Self> {
        MODEL.set(Model { random: seed, log: Vec::new(), versions: vec![Default::default()], truncation: None });
        MODEL.with_borrow_mut(|model| (0..20).for_each(|_| model.commit()));
        let position = TablePosition {
            log_id: None,
            table_ids: Vec::new(),
            log: at(0),
            changes_read: 0,
            copy: CopyProgress::NotStarted,
            audit: Default::default(),
            schema: Arc::default(),
            scope: CopyScope::default(),
        };
        vec![Self { position, rows: Rows::new() }; 2]
    }

    fn open(&self, needs: OutputNeeds, epochs: &Arc<Epochs>) -> (Arc<Feed>, FeedReceiver) {
        let spec = Table::new(KIND, &[], Schema::empty()).spec();
        let table = CapturedTable {
            spec,
            position: self.position.clone(),
            batch_size: BatchSize::fixed(4),
            needs,
            warnings: Default::default(),
        };
        let (feed, deliveries) = Feed::new(table, epochs);
        (Arc::new(feed), deliveries)
    }

    /// Applies changes strictly, and checks the session's invariant.
    fn apply(&mut self, table: usize, delivery: Delivery, seed: u64) {
        for (is_retraction, (key, value)) in changes(&delivery) {
            if is_retraction {
                assert_eq!(self.rows.remove(&key), Some(value), "seed {seed}");
            } else {
                assert_eq!(self.rows.insert(key, value), None, "seed {seed}");
            }
        }
        self.position = delivery.position;
        if self.position.changes_read == 0 {
            assert!(self.is_as_of(table, self.position.log.offset), "seed {seed}");
        }
    }

    /// Returns whether the copied rows are those of the table at an offset.
    fn is_as_of(&self, table: usize, offset: u64) -> bool {
        let mut expected = MODEL.with_borrow(|model| model.versions[offset as usize][table].clone());
        match &self.position.copy {
            CopyProgress::NotStarted => expected.clear(),
            CopyProgress::Through(last) => expected.retain(|key, _| *key <= last[0]),
            CopyProgress::Complete => {}
        }
        self.rows == expected
    }

    fn is_final(&self) -> bool {
        self.position.copy == CopyProgress::Complete && self.position.log == at(TRANSACTIONS)
    }
}

#[tokio::test]
async fn no_row_is_lost_repeated_reordered_or_left_in_a_sink_whatever_fails() {
    for seed in 0..150 {
        let leftovers = [Leftovers::None, Leftovers::Deleted, Leftovers::DeletedOrUpdated][seed as usize % 3];
        let passes_filter = |value: u64| leftovers != Leftovers::DeletedOrUpdated || value > u64::MAX / 2;
        let epochs = Arc::default();
        let mut replicas = Replica::initial(seed);
        let mut checkpoint = replicas.clone();
        // Unlike the replicas, these are not rolled back.
        let mut sinks = [Rows::new(), Rows::new()];
        let (mut feeds, mut queues): (Vec<_>, Vec<_>) =
            replicas.iter().map(|replica| replica.open(OutputNeeds::default(), &epochs)).unzip();
        while !replicas.iter().all(Replica::is_final) {
            let consume = async {
                for _ in 0..below(40) {
                    tokio::task::yield_now().await;
                    let table = usize::from(below(2));
                    if let Some(delivery) = queues[table].next().now_or_never().and_then(Result::unwrap) {
                        for (is_retraction, (key, value)) in
                            changes(&delivery).into_iter().filter(|(_, row)| passes_filter(row.1))
                        {
                            if is_retraction {
                                sinks[table].remove(&key);
                            } else {
                                sinks[table].insert(key, value);
                            }
                        }
                        replicas[table].apply(table, delivery, seed);
                    }
                    if below(8) == 0 {
                        checkpoint.clone_from(&replicas);
                    }
                }
            };
            read_while(&feeds, consume).await;
            // Each source may restart on its own.
            for table in (0..2).filter(|_| below(3) == 0) {
                replicas[table] = checkpoint[table].clone();
                (feeds[table], queues[table]) =
                    replicas[table].open(OutputNeeds { leftovers, ..OutputNeeds::default() }, &epochs);
            }
        }
        if leftovers != Leftovers::None {
            for (sink, mut replica) in sinks.into_iter().zip(replicas) {
                replica.rows.retain(|_, value| passes_filter(*value));
                assert_eq!(sink, replica.rows, "seed {seed}");
            }
        }
    }
}

#[tokio::test]
async fn every_barrier_sees_both_tables_at_one_commit_and_the_parent_copied_first() {
    for seed in 0..60 {
        let needs = OutputNeeds { whole_transactions: true, ..OutputNeeds::default() };
        let epochs = Arc::default();
        let mut replicas = Replica::initial(seed);
        let (feeds, mut queues): (Vec<_>, Vec<_>) = replicas.iter().map(|replica| replica.open(needs, &epochs)).unzip();
        let mut barrier = BarrierId(1);
        let mut has_passed = [false; 2];
        let mut steps = 0;
        while !replicas.iter().all(Replica::is_final) {
            let consume = async {
                for _ in 0..below(80) {
                    tokio::task::yield_now().await;
                    steps += 1;
                    assert!(steps < 100_000, "seed {seed}: barrier {barrier:?} is stuck");
                    let table = usize::from(below(2));
                    // Triggers arrive separately, and the alignment blocks a source that has passed the barrier.
                    has_passed[table] = has_passed[table] || (below(4) == 0 && queues[table].try_pass(barrier));
                    if !has_passed[table]
                        && let Some(delivery) = queues[table].next().now_or_never().and_then(Result::unwrap)
                    {
                        replicas[table].apply(table, delivery, seed);
                    }
                    if has_passed == [true; 2] {
                        let [child, parent] = [&replicas[0], &replicas[1]];
                        let is_common = |offset| child.is_as_of(0, offset) && parent.is_as_of(1, offset);
                        assert!((0..=parent.position.log.offset).rev().any(is_common), "seed {seed}");
                        assert!(child.rows.is_empty() || parent.position.copy == CopyProgress::Complete, "seed {seed}");
                    } else if below(50) == 0 {
                        queues.iter_mut().for_each(|queue| queue.abandon(barrier));
                    } else {
                        continue;
                    }
                    barrier.0 += 1;
                    has_passed = [false; 2];
                }
            };
            read_while(&feeds, consume).await;
        }
    }
}

/// Applies the deliveries that are queued after the reader's next step.
async fn drain(replicas: &mut [Replica], queues: &mut [FeedReceiver], seed: u64) {
    tokio::task::yield_now().await;
    for (table, queue) in queues.iter_mut().enumerate() {
        while let Some(delivery) = queue.next().now_or_never().and_then(Result::unwrap) {
            replicas[table].apply(table, delivery, seed);
        }
    }
}

#[tokio::test]
async fn a_table_advances_during_a_background_copy_and_both_meet_afterwards() {
    let mut has_advanced_alone = false;
    for seed in 0..60 {
        let epochs = Arc::default();
        let mut replicas = Replica::initial(seed);
        let needs = [CopyRole::Background, CopyRole::Strict].map(|role| OutputNeeds {
            whole_transactions: true,
            role,
            ..OutputNeeds::default()
        });
        let (feeds, mut queues): (Vec<_>, Vec<_>) =
            replicas.iter().zip(needs).map(|(replica, needs)| replica.open(needs, &epochs)).unzip();
        while !replicas.iter().all(Replica::is_final) {
            let consume = async {
                for _ in 0..below(80) {
                    let was_ready = feeds[0].position().is_ready();
                    drain(&mut replicas, &mut queues, seed).await;
                    let [copy, other] = [&replicas[0].position, &replicas[1].position];
                    has_advanced_alone |= copy.scope.is_detached && copy.log.offset < other.log.offset;
                    if copy.is_ready() && !was_ready {
                        assert_eq!((&copy.log, copy.changes_read), (&other.log, other.changes_read), "seed {seed}");
                    }
                }
            };
            read_while(&feeds, consume).await;
        }
    }
    assert!(has_advanced_alone);
}

#[tokio::test]
async fn a_table_halts_before_a_truncation_and_the_other_only_if_output_is_committed() {
    const TRUNCATION: usize = TRANSACTIONS - 5;
    for seed in 0..40 {
        let whole_transactions = seed % 2 == 0;
        let epochs = Arc::default();
        let mut replicas = Replica::initial(seed);
        MODEL.with_borrow_mut(|model| model.truncation = Some(TRUNCATION));
        for (table, replica) in replicas.iter_mut().enumerate() {
            replica.rows = MODEL.with_borrow(|model| model.versions[10][table].clone());
            replica.position.log = at(10);
            replica.position.copy = CopyProgress::Complete;
        }
        let needs = OutputNeeds { whole_transactions, role: CopyRole::Coupled, ..OutputNeeds::default() };
        let (feeds, mut queues): (Vec<_>, Vec<_>) = replicas.iter().map(|replica| replica.open(needs, &epochs)).unzip();
        while !(feeds[1].is_halted() && (whole_transactions || replicas[0].is_final())) {
            let consume = async {
                for _ in 0..80 {
                    drain(&mut replicas, &mut queues, seed).await;
                }
            };
            read_while(&feeds, consume).await;
        }
        drain(&mut replicas, &mut queues, seed).await;
        let halted_at = &replicas[1].position;
        assert_eq!(halted_at.changes_read, 0, "seed {seed}");
        assert_eq!(feeds[1].warnings.current(), [out_of_sync(Error::invalid("truncated"))]);
        if whole_transactions {
            assert!(halted_at.log.offset <= TRUNCATION as u64, "seed {seed}");
            assert_eq!(replicas[0].position.log, halted_at.log, "seed {seed}");
            assert!(queues.iter_mut().all(|queue| queue.try_pass(BarrierId(1))), "seed {seed}");
        } else {
            assert_eq!(halted_at.log, at(TRUNCATION), "seed {seed}");
        }
    }
}
