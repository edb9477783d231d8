//! Runs sessions against a seeded model of a database that is written to, and that fails, between any two calls.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, RecordBatch, UInt64Array};
use arrow::datatypes::{Schema, UInt64Type};
use async_trait::async_trait;
use tokio::sync::mpsc;
use weir_connector_kinds::cdc::{CopyProgress, LogPosition, TablePosition};
use weir_connector_kinds::postgres_cdc::KIND;
use weir_dataflow::batch_size::BatchSize;
use weir_dataflow::element::{Batch, RowOp};
use weir_types::{Error, Result};

use super::database::{CapturedTable, Chunk, CopiedRows, Database, Log, LogEvent, RowChange, Snapshot};
use super::feed::{Delivery, Feed};
use super::session;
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

    async fn snapshot(&self, table: usize) -> Result<Arc<dyn Snapshot>> {
        round_trip().await?;
        // The last commits may be in the log but not visible yet.
        let invisible = usize::from(below(3));
        let offset = MODEL.with_borrow(|model| model.log.len()) - invisible;
        Ok(Arc::new(ModelSnapshot { offset, rows: MODEL.with_borrow(|model| model.versions[offset][table].clone()) }))
    }

    async fn open_log(&self, from: &LogPosition) -> Result<Box<dyn Log<Row>>> {
        Ok(Box::new(ModelLog { offset: from.offset as usize, events: VecDeque::new() }))
    }

    async fn log_end(&self) -> Result<u64> {
        Ok(TRANSACTIONS as u64)
    }

    async fn are_copied(&self, _table: usize, through: &[u8], rows: &[&Row]) -> Result<Vec<bool>> {
        round_trip().await?;
        Ok(rows.iter().map(|row| row.0 <= through[0]).collect())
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
            drop(output.send(CopiedRows { rows: batch(rows), last_key: vec![rows.last().unwrap().0] }).await);
        }
        Ok(())
    }
}

/// The state of a job for one table.
#[derive(Clone)]
struct Replica {
    position: TablePosition,
    rows: Rows,
}

impl Replica {
    fn open(&self) -> (Arc<Feed>, mpsc::Receiver<Result<Delivery>>) {
        let spec = Table::new(KIND, &[], Schema::empty()).spec();
        let table = CapturedTable { spec, position: self.position.clone(), batch_size: BatchSize::fixed(4) };
        let (feed, deliveries) = Feed::new(table);
        (Arc::new(feed), deliveries)
    }

    /// Applies changes strictly, and checks the session's invariant.
    fn apply(&mut self, table: usize, delivery: Delivery, seed: u64) {
        if let Some(Batch { rows, ops }) = delivery.batch {
            for row in 0..rows.num_rows() {
                let [key, value] = [0, 1].map(|column| rows.column(column).as_primitive::<UInt64Type>().value(row));
                if ops.as_ref().is_some_and(|ops| [RowOp::UpdateBefore as u8, RowOp::Delete as u8].contains(&ops[row]))
                {
                    assert_eq!(self.rows.remove(&(key as u8)), Some(value), "seed {seed}");
                } else {
                    assert_eq!(self.rows.insert(key as u8, value), None, "seed {seed}");
                }
            }
        }
        self.position = delivery.position;
        if self.position.changes_read == 0 {
            let mut expected =
                MODEL.with_borrow(|model| model.versions[self.position.log.offset as usize][table].clone());
            match &self.position.copy {
                CopyProgress::NotStarted => expected.clear(),
                CopyProgress::Through(last) => expected.retain(|key, _| *key <= last[0]),
                CopyProgress::Complete => {}
            }
            assert_eq!(self.rows, expected, "seed {seed}");
        }
    }

    fn is_final(&self) -> bool {
        self.position.copy == CopyProgress::Complete && self.position.log == at(TRANSACTIONS)
    }
}

#[tokio::test]
async fn no_row_is_lost_repeated_or_reordered_whatever_fails() {
    for seed in 0..150 {
        MODEL.set(Model { random: seed, log: Vec::new(), versions: vec![Default::default()] });
        MODEL.with_borrow_mut(|model| (0..20).for_each(|_| model.commit()));
        let copy = CopyProgress::NotStarted;
        let position = TablePosition {
            log_id: None,
            table_ids: Vec::new(),
            log: at(0),
            changes_read: 0,
            copy,
            audit: Default::default(),
        };
        let mut replicas = vec![Replica { position, rows: Rows::new() }; 2];
        let mut checkpoint = replicas.clone();
        let (mut feeds, mut queues): (Vec<_>, Vec<_>) = replicas.iter().map(Replica::open).unzip();
        while !replicas.iter().all(Replica::is_final) {
            let consume = async {
                for _ in 0..below(40) {
                    tokio::task::yield_now().await;
                    let table = usize::from(below(2));
                    if let Ok(delivery) = queues[table].try_recv() {
                        replicas[table].apply(table, delivery.unwrap(), seed);
                    }
                    if below(8) == 0 {
                        checkpoint.clone_from(&replicas);
                    }
                }
            };
            tokio::select! {
                biased;
                () = consume => {}
                result = session::run::<ModelDatabase>(&feeds) => assert!(result.unwrap_err().code.is_retryable()),
            }
            // Each source may restart on its own.
            for table in (0..2).filter(|_| below(3) == 0) {
                replicas[table] = checkpoint[table].clone();
                (feeds[table], queues[table]) = replicas[table].open();
            }
        }
    }
}
