//! The snapshot format of a session window aggregate: one table of sessions, and one table per set of distinct values.
//!
//! The tables have these columns, listed by id:
//!
//! - `groups` has `key_hash`, `session` (a number that distinguishes the sessions of a key), `key<i>` for each key,
//!   `start`, `end`, and then the aggregate columns, as in other window aggregates.
//! - `distinct<i>` has `key_hash`, `session`, the keys, `value`, and `seen`, which has one bit per filter. These tables
//!   are always written in full.
//! - `list_chunks` has `key_hash`, `session`, the keys, `chunk` and the lists, as in other window aggregates.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, Field, Schema, TimeUnit};
use weir_state::columns::{Role, state_field};
use weir_state::file::HASH_COLUMN;
use weir_state::frozen::{Gather, RowRef, key_column, removed, word_cells};
use weir_state::keys::FrozenKeys;
use weir_state::memory::Memory;
use weir_state::schema::{GROUPS, LIST_CHUNKS};
use weir_state::values::{Data, Values};
use weir_state::{FrozenTable, RestoredRows, Since};
use weir_types::{Error, Result};

use super::{NONE, Session, SessionAggregate, VACANT};
use crate::aggregate::chunks::chunk_fields;
use crate::aggregate::plan::Plan;
use crate::aggregate::state::{
    Columns, RestoredValues, call_fields, check_rows, distinct_fields, freeze_calls, freeze_distinct, key_columns,
    key_fields, restored_keys,
};
use crate::aggregate::table::Input;
use crate::operator::Frozen;

impl SessionAggregate {
    /// See [`crate::operator::Operator::freeze`].
    pub(super) fn freeze_tables(&mut self, since: Since, memory: &Memory) -> Result<Frozen> {
        let Self { plan, table, sessions, chunks, .. } = self;
        let chunks = chunks.freeze(plan, &mut [&mut *table], memory);
        let keys = Arc::new(vec![table.keys.freeze(since, memory)]);
        let sessions = Arc::new(vec![sessions.freeze(memory)]);
        let [start, end] = border_fields();
        let starts =
            word_cells(start.data_type().clone(), Arc::clone(&sessions), |session: &Session| Some(session.start));
        let ends = word_cells(end.data_type().clone(), sessions, |session: &Session| Some(session.end));
        let columns = leading_columns(plan, &keys, |row| row)?.into_iter().chain([(start, starts), (end, ends)]);
        let columns = columns.chain(freeze_calls(plan, &mut [&mut *table], memory)?);
        let gone = removed(&keys);
        let tombstones = with_columns(FrozenTable::of_keys(GROUPS, &gone), leading_columns(plan, &gone, |row| row)?);
        let mut tables = vec![with_columns(FrozenTable::of_keys(GROUPS, &keys), columns).with_gone(tombstones)];
        for set in 0..plan.sets.len() {
            // A distinct value cannot get a tombstone once its session's key is removed, so all remaining values are
            // written.
            let (table, locate, own) = freeze_distinct(plan, set, &mut [&mut *table], &keys, Since::Start, memory)?;
            tables.push(with_columns(table, leading_columns(plan, &keys, locate)?.into_iter().chain(own)));
        }
        if let Some((table, locate, own)) = chunks {
            tables.push(with_columns(table, leading_columns(plan, &keys, locate)?.into_iter().chain(own)));
        }
        Ok(Frozen::of(tables))
    }

    /// See [`crate::operator::Operator::restore`].
    pub(super) fn restore_rows(&mut self, state: &RestoredRows) -> Result<()> {
        check_rows(state, &self.state_schemas())?;
        match state.table.strip_prefix("distinct").and_then(|set| set.parse().ok()) {
            None if state.table == LIST_CHUNKS => self.restore_chunks(&state.rows),
            None => self.restore_sessions(&state.rows),
            Some(set) => self.restore_distinct(set, &state.rows),
        }
    }

    /// Returns the names and schemas of the state tables, starting with the table of sessions.
    pub(in crate::window) fn state_schemas(&self) -> Vec<(String, Schema)> {
        let hash = Field::new(HASH_COLUMN, DataType::UInt64, false);
        let leading = || [hash.clone(), number_field()].into_iter().chain(key_fields(&self.plan));
        let groups = leading().chain(border_fields()).chain(call_fields(&self.plan)).collect::<Vec<_>>();
        let distincts = self.plan.sets.iter().enumerate().map(|(index, set)| {
            let fields = leading().chain(distinct_fields(set)).collect::<Vec<_>>();
            (format!("distinct{index}"), Schema::new(fields))
        });
        let chunks = chunk_fields(&self.plan)
            .map(|own| (LIST_CHUNKS.to_owned(), Schema::new(leading().chain(own).collect::<Vec<_>>())));
        std::iter::once((GROUPS.to_owned(), Schema::new(groups))).chain(distincts).chain(chunks).collect()
    }

    fn restore_sessions(&mut self, batch: &RecordBatch) -> Result<()> {
        let first = 2 + self.plan.keys.len();
        let input = restored_keys(&self.plan, batch, 2)?;
        let rows: Vec<u32> = (0..batch.num_rows() as u32).collect();
        let values = batch.columns()[first..].iter().map(Values::new).collect::<Result<Vec<_>>>()?;
        let ([starts, ends], calls) = values.split_at(2) else { return Err(no_borders()) };
        let (Data::Words(starts), Data::Words(ends)) = (&starts.data, &ends.data) else { return Err(no_borders()) };
        let mut keys = Vec::new();
        self.keys.lookup_or_insert(&input.hashes, &input.keys, &rows, &mut keys)?;
        self.latest.resize(self.keys.slots(), NONE);
        let (input, next_number) = numbered(input, Values::new(batch.column(1))?)?;
        self.next_number = self.next_number.max(next_number);
        let mut slots = Vec::new();
        self.table.restore(&self.plan, &input, calls, &rows, &mut slots)?;
        self.sessions.grow(self.table.keys.slots(), &VACANT);
        for ((&slot, &key), (&start, &end)) in slots.iter().zip(&keys).zip(starts.iter().zip(ends.iter())) {
            *self.sessions.get_mut(slot) = Session { start, end, timer: end, key };
            self.open(slot);
        }
        Ok(())
    }

    fn restore_chunks(&mut self, batch: &RecordBatch) -> Result<()> {
        let (input, _) = numbered(restored_keys(&self.plan, batch, 2)?, Values::new(batch.column(1))?)?;
        let rows: Vec<u32> = (0..batch.num_rows() as u32).collect();
        let slots = self.table.find_all(&input, &rows)?;
        self.chunks.restore(&self.plan, &batch.columns()[2 + self.plan.keys.len()..], &rows, (0, &slots))
    }

    fn restore_distinct(&mut self, set: usize, batch: &RecordBatch) -> Result<()> {
        let restored = RestoredValues::new(&batch.columns()[2 + self.plan.keys.len()..])?;
        let (input, _) = numbered(restored_keys(&self.plan, batch, 2)?, Values::new(batch.column(1))?)?;
        let rows: Vec<u32> = (0..batch.num_rows() as u32).collect();
        self.table.restore_distinct(set, &input, &restored, &rows)
    }
}

/// Appends the session numbers to the keys, as the group table expects. Also returns a number greater than all of them.
fn numbered(mut input: Input, numbers: Values) -> Result<(Input, i64)> {
    let Data::Words(all) = &numbers.data else { return Err(no_borders()) };
    let next = all.iter().max().map_or(0, |number| number.saturating_add(1));
    input.keys.push(numbers);
    Ok((input, next))
}

fn no_borders() -> Error {
    Error::internal("session state has no number, start and end columns")
}

fn number_field() -> Field {
    state_field("session", Role::MapKey, "session", DataType::Int64, false)
}

fn border_fields() -> [Field; 2] {
    let instant = DataType::Timestamp(TimeUnit::Millisecond, None);
    [("start", "window_start"), ("end", "window_end")]
        .map(|(id, name)| state_field(id, Role::Value, name, instant.clone(), false))
}

/// Returns the columns that follow the key hash in every table. `locate` maps a row to its session.
fn leading_columns(
    plan: &Plan,
    sessions: &Arc<Vec<FrozenKeys>>,
    locate: impl Fn(RowRef) -> RowRef + Clone + Send + 'static,
) -> Result<Columns> {
    let numbers = key_column(&DataType::Int64, Arc::clone(sessions), plan.keys.len(), locate.clone())?;
    Ok(std::iter::once((number_field(), numbers)).chain(key_columns(plan, sessions, locate)?).collect())
}

fn with_columns(table: FrozenTable, columns: impl IntoIterator<Item = (Field, Gather)>) -> FrozenTable {
    columns.into_iter().fold(table, |table, (field, gather)| table.with_column(field, gather))
}
