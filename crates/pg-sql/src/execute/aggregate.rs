//! Groups rows and evaluates aggregate functions.
//!
//! Groups are kept in a hash table while it fits in memory. The rows of further groups are sorted by their keys, and are
//! aggregated one group at a time after those in the table.

use std::ops::Range;
use std::sync::Arc;

use weir_pg_types::{Accumulator, Body, Context, Datum, Error, Function, Result, Type};

use super::buffer::KeyTable;
use super::compiler::Compiler;
use super::expression::{Expression, Signature, append_values, assign_values};
use super::frame::{Frame, Input, Operator};
use super::resources::Reservation;
use super::sort::{Direction, Row, Sorter};
use crate::plan::{AggregateCall, ColumnId, Expr, Relation};

/// The number of arguments that an aggregate with `DISTINCT` remembers, in order to sort fewer duplicates.
const REMEMBERED_ARGUMENTS_MAX: usize = 1 << 18;

/// An aggregate function with the types of one call.
pub(super) struct AggregateFunction {
    function: Arc<Function>,
    signature: Signature,
}

impl AggregateFunction {
    pub(super) fn new(function: &Arc<Function>, arguments: &[Expr], result_type: &Type) -> Self {
        Self { function: Arc::clone(function), signature: Signature::new(arguments, result_type) }
    }

    pub(super) fn start(&self) -> Result<Box<dyn Accumulator>> {
        match &self.function.body {
            Body::Aggregate(create) | Body::OrderedSet(create) => Ok(create()),
            _ => Err(Error::internal(format!("{} is not an aggregate function", self.function.name))),
        }
    }

    pub(super) fn ignores(&self, arguments: &[Datum]) -> bool {
        self.function.is_strict && arguments.iter().any(Datum::is_null)
    }

    pub(super) fn update(&self, state: &mut dyn Accumulator, arguments: &[Datum], context: &Context) -> Result<()> {
        state.update(&self.signature.call(arguments, context))
    }

    pub(super) fn retract(&self, state: &mut dyn Accumulator, arguments: &[Datum], context: &Context) -> Result<bool> {
        state.retract(&self.signature.call(arguments, context))
    }

    pub(super) fn finish(&self, state: &mut dyn Accumulator, direct: &[Datum], context: &Context) -> Result<Datum> {
        state.finish(&self.signature.call(direct, context))
    }
}

/// Appends whether a row passes `FILTER`, and then the values of `operands`, which are NULL and not evaluated unless it does.
pub(super) fn append_filtered(
    filter: Option<&Expression>,
    operands: &[Expression],
    frame: &mut Frame,
    row: &mut Row,
) -> Result<()> {
    let is_selected = filter.map_or(Ok(true), |filter| filter.holds(frame))?;
    row.push(is_selected.into());
    if is_selected {
        return append_values(operands, frame, row);
    }
    row.resize(row.len() + operands.len(), Datum::Null);
    Ok(())
}

/// One call, with its state for each group in the table.
struct Aggregation {
    column: ColumnId,
    function: AggregateFunction,
    filter: Option<Expression>,
    /// The sort keys, and then the arguments.
    operands: Vec<Expression>,
    sort_key_count: usize,
    direct_arguments: Vec<Expression>,
    is_distinct: bool,
    /// The part of an evaluated row that [`append_filtered`] has written for this call.
    range: Range<usize>,
    states: Vec<Option<Box<dyn Accumulator>>>,
    states_bytes: usize,
    /// Whether a state has grown after its first row, as that of `array_agg` does.
    is_growing: bool,
    /// The group and the operands of the rows that a state receives only when its result is needed: those that must be
    /// sorted, and those for a growing state when memory is full.
    deferred: Sorter,
    remembered: KeyTable,
    /// The memory of `remembered` while rows arrive, and then that of the state that receives deferred rows.
    scratch_memory: Reservation,
    row: Row,
}

struct Aggregate {
    /// The columns for the values of a group's key.
    key_columns: Vec<ColumnId>,
    keys: Vec<Expression>,
    set_index: Option<ColumnId>,
    /// For each grouping set, whether it contains each key.
    sets: Vec<Vec<bool>>,
    calls: Vec<Aggregation>,
    /// The values of the keys of each group, followed by the position of its set if there are several.
    groups: KeyTable,
    next_group: usize,
    memory: Reservation,
    is_full: bool,
    /// The group's key and the evaluated row, for the groups that are not in the table.
    overflow: Sorter,
    input: Input,
}

impl Compiler {
    pub(super) fn aggregate(
        &mut self,
        input: &Relation,
        keys: &[(ColumnId, Expr)],
        grouping_sets: &[Vec<usize>],
        set_index: Option<ColumnId>,
        calls: &[(ColumnId, AggregateCall)],
    ) -> Result<Input> {
        let mut aggregations: Vec<Aggregation> = Vec::new();
        for (column, call) in calls {
            let start = aggregations.last().map_or(0, |previous| previous.range.end);
            aggregations.push(self.aggregation(*column, call, start)?);
        }
        let sets = grouping_sets.iter().map(|set| (0..keys.len()).map(|key| set.contains(&key)).collect());
        let key_width = keys.len() + usize::from(grouping_sets.len() > 1);
        Ok(Box::new(Aggregate {
            key_columns: keys.iter().map(|(column, _)| *column).collect(),
            keys: self.expressions(keys.iter().map(|(_, key)| key))?,
            set_index,
            sets: sets.collect(),
            calls: aggregations,
            groups: KeyTable::default(),
            next_group: 0,
            memory: self.reservation(),
            is_full: false,
            overflow: Sorter::new(Direction::ascending(key_width), self.reservation()),
            input: self.relation(input)?,
        }))
    }

    fn aggregation(&mut self, column: ColumnId, aggregate: &AggregateCall, start: usize) -> Result<Aggregation> {
        let AggregateCall { call, is_distinct, filter, order } = aggregate;
        let is_ordered_set = matches!(call.function.body, Body::OrderedSet(_));
        let direct_count = if is_ordered_set { call.arguments.len().saturating_sub(1) } else { 0 };
        let (direct_arguments, arguments) = call.arguments.split_at(direct_count);
        let mut directions = Direction::ascending(1);
        directions.extend(order.iter().map(Direction::of));
        directions.extend(Direction::ascending(if *is_distinct { arguments.len() } else { 0 }));
        Ok(Aggregation {
            column,
            function: AggregateFunction::new(&call.function, arguments, self.column_type(column)),
            filter: self.optional(filter.as_ref())?,
            operands: self.expressions(order.iter().map(|key| &key.value).chain(arguments))?,
            sort_key_count: order.len(),
            direct_arguments: self.expressions(direct_arguments)?,
            is_distinct: *is_distinct,
            range: start..start + 1 + order.len() + arguments.len(),
            states: Vec::new(),
            states_bytes: 0,
            is_growing: false,
            deferred: Sorter::new(directions, self.reservation()),
            remembered: KeyTable::default(),
            scratch_memory: self.reservation(),
            row: Row::new(),
        })
    }
}

impl Aggregation {
    fn clear(&mut self) {
        self.states = Vec::new();
        self.states_bytes = 0;
        self.deferred.clear();
        self.forget_arguments();
    }

    fn forget_arguments(&mut self) {
        self.remembered = KeyTable::default();
        self.scratch_memory.record(0);
    }

    fn size_bytes(&self) -> usize {
        self.states_bytes + size_of_val(&self.states[..])
    }

    fn add(&mut self, group: usize, row: &[Datum], is_full: bool, frame: &Frame) -> Result<()> {
        let [Datum::Bool(true), operands @ ..] = &row[self.range.clone()] else { return Ok(()) };
        let arguments = &operands[self.sort_key_count..];
        if self.function.ignores(arguments) {
            return Ok(());
        }
        if self.is_distinct || self.sort_key_count > 0 || (is_full && self.is_growing) {
            return self.defer(group, operands, frame);
        }
        if self.states.len() <= group {
            self.states.resize_with(group + 1, || None);
        }
        let (previous_bytes, state) = match &mut self.states[group] {
            Some(state) => (state.size_bytes(), state),
            empty => (0, empty.insert(self.function.start()?)),
        };
        self.function.update(&mut **state, arguments, &frame.context)?;
        let bytes = state.size_bytes();
        self.is_growing |= previous_bytes > 0 && bytes > previous_bytes;
        self.states_bytes = (self.states_bytes + bytes).saturating_sub(previous_bytes);
        Ok(())
    }

    fn defer(&mut self, group: usize, operands: &[Datum], frame: &Frame) -> Result<()> {
        self.row.clear();
        self.row.push(Datum::Int(group as i64));
        self.row.extend_from_slice(operands);
        if self.is_distinct {
            if self.remembered.find(&self.row).is_some() {
                return Ok(());
            }
            if self.remembered.key_count() < REMEMBERED_ARGUMENTS_MAX && !self.scratch_memory.exceeds_share() {
                self.remembered.insert(&self.row);
                self.scratch_memory.record(self.remembered.size_bytes());
            }
        }
        self.deferred.push(self.row.clone(), &frame.cancellation)
    }

    /// Writes the result of a group to the frame. Groups are finished in the order of their numbers.
    fn finish(&mut self, group: usize, frame: &mut Frame) -> Result<()> {
        let state = self.states.get_mut(group).and_then(Option::take);
        self.states_bytes = self.states_bytes.saturating_sub(state.as_ref().map_or(0, |state| state.size_bytes()));
        let mut state = state.map_or_else(|| self.function.start(), Ok)?;
        let mut previous = Row::new();
        while let Some(row) = self.deferred.pop_with_prefix(&[Datum::Int(group as i64)], &frame.cancellation)? {
            if !self.is_distinct || row != previous {
                self.function.update(&mut *state, &row[1 + self.sort_key_count..], &frame.context)?;
                self.scratch_memory.require(state.size_bytes())?;
                previous = row;
            }
        }
        assign_values(&self.direct_arguments, frame, &mut self.row)?;
        frame[self.column] = self.function.finish(&mut *state, &self.row, &frame.context)?;
        Ok(())
    }
}

impl Aggregate {
    fn clear_groups(&mut self) {
        self.groups = KeyTable::default();
        self.next_group = 0;
        self.calls.iter_mut().for_each(Aggregation::clear);
        self.memory.record(0);
    }

    fn size_bytes(&self) -> usize {
        self.groups.size_bytes() + self.calls.iter().map(Aggregation::size_bytes).sum::<usize>()
    }

    /// Replaces `key` with that of the group of a set to which a row with these `values` of the keys belongs.
    fn assign_key(&self, set: usize, values: &[Datum], key: &mut Row) {
        key.clear();
        let parts = values.iter().zip(&self.sets[set]);
        key.extend(parts.map(|(value, is_in_set)| if *is_in_set { value.clone() } else { Datum::Null }));
        key.extend((self.sets.len() > 1).then_some(Datum::Int(set as i64)));
    }

    fn add(&mut self, key: &[Datum], row: &[Datum], frame: &Frame) -> Result<()> {
        let group = match key {
            [] => Some(0),
            _ if self.is_full => self.groups.find(key),
            _ => Some(self.groups.insert(key).0),
        };
        let Some(group) = group else { return self.overflow.push([key, row].concat(), &frame.cancellation) };
        self.calls.iter_mut().try_for_each(|call| call.add(group, row, self.is_full, frame))?;
        self.memory.record(self.size_bytes());
        self.is_full |= self.memory.exceeds_share();
        Ok(())
    }

    fn finish_input(&mut self) -> Result<()> {
        self.calls.iter_mut().try_for_each(|call| {
            call.forget_arguments();
            call.deferred.finish()
        })
    }

    /// Replaces the table with the next group that did not fit in it, or returns false at the end.
    fn load_overflow(&mut self, frame: &Frame) -> Result<bool> {
        self.clear_groups();
        let Some(first_row) = self.overflow.peek() else { return Ok(false) };
        let key = first_row[..self.keys.len() + usize::from(self.sets.len() > 1)].to_vec();
        self.groups.insert(&key);
        while let Some(row) = self.overflow.pop_with_prefix(&key, &frame.cancellation)? {
            self.calls.iter_mut().try_for_each(|call| call.add(0, &row[key.len()..], false, frame))?;
            self.memory.require(self.size_bytes())?;
        }
        self.finish_input()?;
        Ok(true)
    }
}

impl Operator for Aggregate {
    fn open(&mut self, frame: &mut Frame) -> Result<()> {
        self.clear_groups();
        self.overflow.clear();
        self.is_full = false;
        let mut values = vec![Datum::Null; self.keys.len()];
        let mut key = Row::new();
        let mut row = Row::new();
        for set in 0..self.sets.len() {
            if !self.sets[set].contains(&true) {
                self.assign_key(set, &values, &mut key);
                self.groups.insert(&key);
            }
        }
        let is_plain = matches!(&self.sets[..], [set] if !set.contains(&false));
        self.input.open(frame)?;
        while self.input.next(frame)? {
            assign_values(&self.keys, frame, &mut values)?;
            row.clear();
            for call in &self.calls {
                append_filtered(call.filter.as_ref(), &call.operands, frame, &mut row)?;
            }
            if is_plain {
                self.add(&values, &row, frame)?;
                continue;
            }
            for set in 0..self.sets.len() {
                self.assign_key(set, &values, &mut key);
                self.add(&key, &row, frame)?;
            }
        }
        self.finish_input()?;
        self.overflow.finish()
    }

    fn next(&mut self, frame: &mut Frame) -> Result<bool> {
        frame.cancellation.check()?;
        if self.next_group == self.groups.key_count() && !self.load_overflow(frame)? {
            return Ok(false);
        }
        let key = self.groups.key(self.next_group);
        frame.write(&self.key_columns, key.iter().cloned());
        frame.write(self.set_index.as_slice(), [key.get(self.keys.len()).cloned().unwrap_or(Datum::Int(0))]);
        self.calls.iter_mut().try_for_each(|call| call.finish(self.next_group, frame))?;
        self.next_group += 1;
        self.memory.record(self.size_bytes());
        Ok(true)
    }
}
