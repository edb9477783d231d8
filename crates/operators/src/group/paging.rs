//! Loads the values of large spilled groups from their [tables](super::paged_table), at the moment when they are read.
//!
//! A row loads its own value, or in a list the first one that equals a retracted value. A result loads the ends that it reads, and
//! `PERCENTILE` reads the values next to its [bands](crate::aggregate::bands). A group that is removed loads nothing.

use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::UInt64Type;
use hashbrown::HashMap;
use weir_state::keys::KeyValue;
use weir_state::spill::{Direction, EagerRows, ITEMIZED_ROWS_MIN, ItemTable, RowLoader, RowOrder};
use weir_state::values::Values;
use weir_types::graph::AggregateFunction;
use weir_types::{Error, Result};

use super::GroupAggregate;
use super::counted::is_extreme;
use super::paged_table::{Contents, END_ROWS, Frontiers, PagedTable};
use super::snapshot::list_name;
use crate::aggregate::accumulator::Accumulator;
use crate::aggregate::bands::Bands;
use crate::aggregate::positions::End;
use crate::aggregate::rows::Rows;
use crate::aggregate::state::restored_keys;
use crate::aggregate::table::Input;
use crate::encoding::{Encoded, encoded_fields};
use crate::paged_rows::{LargeKeys, PagedRows, descriptions};

/// The facts about a group's rows in one table that an eviction passes to a later instance.
struct Description {
    frontiers: Frontiers,
    bands: Option<Bands>,
}

encoded_fields! {
    Description { frontiers, bands }
}

fn list_mut(accumulators: &mut [Accumulator], call: usize) -> Result<&mut Rows> {
    match &mut accumulators[call] {
        Accumulator::Rows(list) => Ok(list),
        _ => Err(Error::internal("a spilled list belongs to a call without lists")),
    }
}

impl GroupAggregate {
    fn list(&self, call: usize) -> Option<&Rows> {
        if let Accumulator::Rows(list) = &self.table.accumulators[call] { Some(list) } else { None }
    }

    /// Returns the contents of the list of a call, unless the call has none or each of its results needs all values.
    fn list_contents(&self, call: usize) -> Option<Contents> {
        let list = self.list(call)?;
        match self.plan.calls[call].fold.function {
            AggregateFunction::FirstValue | AggregateFunction::LastValue => Some(Contents::ListEnd(call)),
            _ if list.summarizer().is_some() => Some(Contents::Samples(call)),
            // A multiset has no row for each occurrence, and is no larger than its result.
            AggregateFunction::Collect => None,
            _ => (!self.emits_changes()).then_some(Contents::WholeList(call)),
        }
    }

    /// Returns the contents of the tables of which large groups can leave rows on disk.
    pub(super) fn paged_contents(&self) -> impl Iterator<Item = Contents> {
        let lists = (0..self.plan.calls.len()).filter_map(|call| self.list_contents(call));
        (0..self.plan.sets.len()).map(Contents::Values).chain(lists)
    }

    fn table_name(&self, contents: Contents) -> String {
        match contents {
            Contents::Values(set) => self.set_name(set),
            Contents::ListEnd(call) | Contents::WholeList(call) | Contents::Samples(call) => list_name(call),
        }
    }

    /// Returns the ends of a table that results read.
    fn ends(&self, contents: Contents) -> Vec<End> {
        let end_of = |call: usize, filter: usize| match self.plan.calls[call].fold.function {
            AggregateFunction::Min | AggregateFunction::FirstValue => End { direction: Direction::Forward, filter },
            _ => End { direction: Direction::Backward, filter },
        };
        match contents {
            Contents::Values(set) if self.plan.retracting => {
                let filters = self.plan.sets[set].calls.iter().enumerate();
                let calls = filters.flat_map(|(filter, calls)| calls.iter().map(move |call| (*call, filter)));
                let extremes = calls.filter(|(call, _)| is_extreme(self.plan.calls[*call].fold.function));
                extremes.map(|(call, filter)| end_of(call, filter)).collect()
            }
            Contents::ListEnd(call) => vec![end_of(call, 0)],
            _ => Vec::new(),
        }
    }

    fn item_table(&self, contents: Contents) -> ItemTable {
        let is_list = !matches!(contents, Contents::Values(_));
        ItemTable {
            name: self.table_name(contents),
            // The value follows the keys, and in a list also the sequence number.
            lookup_columns: vec![self.plan.keys.len() + usize::from(is_list)],
            do_rows_expire: false,
            has_equal_rows: is_list,
            is_read_whole: matches!(contents, Contents::WholeList(_)),
            is_ordered: is_list || !self.ends(contents).is_empty(),
            visited_rows: if matches!(contents, Contents::ListEnd(_)) { END_ROWS } else { 0 },
        }
    }

    /// Returns the place of the row in memory that is nearest to an end.
    fn end_place(&self, contents: Contents, slot: u32, end: End) -> Option<Vec<u8>> {
        match contents {
            Contents::Values(set) => self.counted[set].end_place(slot, end),
            Contents::ListEnd(call) => self.list(call)?.end_place(slot, end.direction),
            Contents::WholeList(_) | Contents::Samples(_) => None,
        }
    }

    /// Makes the groups of the table [`weir_state::spill::OUTLINED_KEYS`] partial in the table `name`.
    pub(super) fn restore_partial_groups(&mut self, name: &str, batch: &RecordBatch) -> Result<()> {
        let table = self.paged.iter().position(|table| self.table_name(table.contents) == name);
        let table = &mut self.paged[table.ok_or_else(|| Error::internal("spilled values belong to no table"))?];
        let input = restored_keys(&self.plan, batch, 1)?;
        let slots = self.table.find_all(&input, &Vec::from_iter(0..batch.num_rows() as u32))?;
        for ((hash, slot), Description { frontiers, bands }) in
            input.hashes.into_iter().zip(slots).zip(descriptions(batch)?)
        {
            match (table.contents, bands) {
                (Contents::Values(set), _) => {
                    let places =
                        table.ends.iter().zip(&frontiers).filter_map(|(end, place)| Some((*end, place.as_ref()?)));
                    places.for_each(|(end, place)| self.counted[set].restore_end(slot, end, place));
                }
                (Contents::Samples(call), Some(bands)) => {
                    list_mut(&mut self.table.accumulators, call)?.restore_bands(slot, bands);
                }
                _ => {}
            }
            table.add_group(hash, slot, frontiers);
        }
        Ok(())
    }

    /// Adds the rows that have been loaded from a table to the state, and returns them.
    fn add_loaded(&mut self, table: usize) -> Result<Vec<RecordBatch>> {
        let batches = self.paged[table].loader.take_rows()?;
        match self.paged[table].contents {
            Contents::Values(set) => batches.iter().try_for_each(|batch| self.restore_set(set, batch))?,
            Contents::ListEnd(call) | Contents::WholeList(call) | Contents::Samples(call) => {
                batches.iter().try_for_each(|batch| self.restore_list(call, batch))?;
                list_mut(&mut self.table.accumulators, call)?.put_in_order();
            }
        }
        Ok(batches)
    }

    /// Loads the values that `rows` change in partial groups. `retracted` is indexed by row of the batch.
    pub(super) fn load_changed_values(
        &mut self,
        input: &Input,
        rows: &[u32],
        retracted: Option<&[bool]>,
    ) -> Result<()> {
        for index in 0..self.paged.len() {
            let table = &self.paged[index];
            let rows = rows.iter().map(|row| *row as usize).take_while(|_| table.has_partial_groups());
            let rows = rows.filter(|row| table.has_hash(input.hashes[*row]));
            let (values, rows): (_, Vec<usize>) = match table.contents {
                Contents::Values(set) => {
                    (&input.sets[set].0, rows.filter(|row| !input.sets[set].0.is_null(*row)).collect())
                }
                Contents::ListEnd(call) | Contents::WholeList(call) | Contents::Samples(call) => {
                    let Some((argument, retracted)) = self.plan.calls[call].argument.zip(retracted) else { continue };
                    (&input.arguments[argument], rows.filter(|row| retracted[*row]).collect())
                }
            };
            self.load_values(index, rows.into_iter().map(|row| (input.hashes[row], values.key_value(row))).collect())?;
        }
        Ok(())
    }

    /// Loads one further row of a table for each of `values`, if there is one. Each value follows the hash of its group.
    fn load_values(&mut self, table: usize, mut values: Vec<(u64, KeyValue<'_>)>) -> Result<()> {
        while !values.is_empty() {
            self.paged[table].look_up(&values)?;
            let batches = self.add_loaded(table)?;
            self.paged[table].retain_divided(&mut values);
            // The loaded rows of a divided item may have another value with the same hash.
            let column = |batch: &RecordBatch| Values::new(batch.column(self.plan.keys.len() + 2));
            let columns = batches.iter().take_while(|_| !values.is_empty()).map(column).collect::<Result<Vec<_>>>()?;
            let mut loaded: HashMap<(u64, KeyValue<'_>), i64> = HashMap::new();
            for (batch, column) in batches.iter().zip(&columns) {
                for (row, hash) in batch.column(0).as_primitive::<UInt64Type>().values().iter().enumerate() {
                    *loaded.entry((*hash, column.key_value(row))).or_default() += 1;
                }
            }
            values.retain(|value| *loaded.entry(*value).and_modify(|rows| *rows -= 1).or_insert(-1) < 0);
        }
        Ok(())
    }

    /// Returns those of `slots` whose groups are partial in any table.
    pub(super) fn partial_groups(&self, slots: &[u32]) -> Vec<u32> {
        if !self.paged.iter().any(PagedTable::has_partial_groups) {
            return Vec::new();
        }
        let is_partial =
            |slot: &u32| self.paged.iter().any(|table| table.is_partial(self.table.keys.hash(*slot), *slot));
        slots.iter().copied().filter(is_partial).collect()
    }

    /// Loads the rows at the ends of a table for those of `slots` that are partial in it, and returns the groups that needed any.
    fn load_ends(&mut self, table: usize, slots: &[u32]) -> Result<Vec<u32>> {
        let mut read = Vec::new();
        for &slot in slots {
            let hash = self.table.keys.hash(slot);
            for index in 0..self.paged[table].ends.len() {
                let known = self.end_place(self.paged[table].contents, slot, self.paged[table].ends[index]);
                if self.paged[table].is_partial(hash, slot)
                    && self.paged[table].load_end(hash, index, known.as_deref())?
                {
                    read.push(slot);
                }
            }
        }
        self.add_loaded(table).map(|_| read)
    }

    /// Corrects `MIN` and `MAX` of the `partial` groups whose extreme values have been retracted.
    pub(super) fn load_extremes(&mut self, partial: &[u32]) -> Result<()> {
        for set in (0..self.counted.len()).take_while(|_| !partial.is_empty()) {
            let changed = self.load_ends(set, partial)?;
            self.counted[set].write_extremes(&self.plan, set, &changed, &mut self.table.accumulators)?;
        }
        Ok(())
    }

    /// Loads the values of lists that the current results of the `partial` groups read.
    pub(super) fn load_list_results(&mut self, partial: &[u32]) -> Result<()> {
        for index in (0..self.paged.len()).take_while(|_| !partial.is_empty()) {
            match self.paged[index].contents {
                Contents::Values(_) => {}
                Contents::ListEnd(_) => drop(self.load_ends(index, partial)?),
                Contents::WholeList(_) => self.load_all(index, partial)?,
                Contents::Samples(call) => {
                    let table = &self.paged[index];
                    let list = list_mut(&mut self.table.accumulators, call)?;
                    let groups = partial.iter().map(|slot| (self.table.keys.hash(*slot), *slot));
                    for (hash, slot) in groups.filter(|(hash, slot)| table.is_partial(*hash, *slot)) {
                        list.renew_partial_summary(slot, &|value, direction, show| {
                            table.scan_samples(hash, value, direction, show)
                        })?;
                    }
                }
            }
        }
        Ok(())
    }

    fn load_all(&mut self, table: usize, slots: &[u32]) -> Result<()> {
        for &slot in slots {
            let hash = self.table.keys.hash(slot);
            if self.paged[table].is_partial(hash, slot) {
                self.paged[table].load_all(hash)?;
            }
        }
        self.add_loaded(table).map(drop)
    }

    /// Removes all values of a group from its sets, and those of its lists from disk. The group must still have its key.
    pub(super) fn drop_values(&mut self, slot: u32) -> Result<()> {
        self.paged.iter_mut().for_each(|table| table.discard(self.table.keys.hash(slot), slot));
        self.counted.iter_mut().try_for_each(|counted| counted.drop_group(slot, &self.table.keys))
    }

    fn large_groups(&self, table: &PagedTable) -> LargeKeys {
        let keys = &self.table.keys;
        let distinct = if let Contents::Values(set) = table.contents { self.table.distincts.get(set) } else { None };
        let sizes = distinct.map(|distinct| distinct.group_sizes(keys.slots()));
        let has_many_rows = |slot: u32| match (table.contents, &sizes, &self.rows) {
            (_, Some(sizes), _) => sizes[slot as usize] as usize > ITEMIZED_ROWS_MIN,
            // The number of rows is cheaper to read than the values.
            (_, _, Some(rows)) if *rows.get(slot) <= ITEMIZED_ROWS_MIN as i64 => false,
            (Contents::Values(set), ..) => self.counted[set].has_more_values(slot, ITEMIZED_ROWS_MIN),
            (Contents::ListEnd(call) | Contents::WholeList(call) | Contents::Samples(call), ..) => {
                self.list(call).is_some_and(|list| list.is_long(slot))
            }
        };
        LargeKeys::new(keys, |slot| has_many_rows(slot) || table.is_partial(keys.hash(slot), slot))
    }

    fn evict_table(&mut self, table: &PagedTable) -> Result<EagerRows> {
        let ItemTable { name, is_ordered, .. } = table.loader.spec();
        let mut rows = EagerRows { table: name, ..EagerRows::default() };
        let slots = self.large_groups(table).described;
        for &slot in &slots {
            let hash = self.table.keys.hash(slot);
            let frontiers = table.evicted_frontiers(hash, |end| self.end_place(table.contents, slot, end));
            let bands = match table.contents {
                Contents::Samples(call) => list_mut(&mut self.table.accumulators, call)?.take_bands(slot),
                _ => None,
            };
            rows.bounds.insert(hash, vec![Some(Description { frontiers, bands }.to_bytes())]);
        }
        let write_position = match table.contents {
            _ if !is_ordered => return Ok(rows),
            Contents::Values(set) => self.counted[set].take_positions(),
            Contents::ListEnd(call) | Contents::WholeList(call) | Contents::Samples(call) => {
                list_mut(&mut self.table.accumulators, call)?.take_positions(&slots)?
            }
        };
        Ok(EagerRows { order: Some(RowOrder { write_position, has_lookups: self.plan.retracting }), ..rows })
    }
}

impl PagedRows for &mut GroupAggregate {
    fn tables(&self) -> Vec<ItemTable> {
        self.paged_contents().map(|contents| self.item_table(contents)).collect()
    }

    fn start(&mut self, loaders: &[RowLoader]) {
        let table =
            |(contents, loader): (_, &RowLoader)| PagedTable::new(contents, self.ends(contents), loader.clone());
        self.paged = self.paged_contents().zip(loaders).map(table).collect();
    }

    fn prepare_eviction(&mut self, has_incomplete_keys: bool) -> Result<()> {
        self.aging.iter_mut().for_each(|aging| aging.is_paused = has_incomplete_keys);
        for index in 0..self.paged.len() {
            let table = &self.paged[index];
            let partial = LargeKeys::new(&self.table.keys, |slot| table.is_partial(self.table.keys.hash(slot), slot));
            self.load_all(index, &partial.colliding)?;
        }
        Ok(())
    }

    fn evict(&mut self) -> Result<Vec<EagerRows>> {
        std::mem::take(&mut self.paged).iter().map(|table| self.evict_table(table)).collect()
    }
}
