//! Computes the values that the conditions and measures of a pattern read from the matched rows.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, RecordBatch, RecordBatchOptions, UInt32Array, new_null_array};
use arrow::compute::take;
use arrow_schema::{ArrowError, FieldRef, SchemaRef};
use weir_types::graph::{PatternCondition, PatternValue, ValueOf};
use weir_types::{Error, Result};

use crate::calc::Expr;
use crate::dead_letters::Tally;
use crate::element::RowOp;
use crate::over::frames::Calls;
use crate::sorted::{Input, Picked, Sorted};

/// A list of complete or partial matches. Each is a range of rows, divided among the pattern's variables.
#[derive(Debug, Default)]
pub(super) struct Taken {
    variables: usize,
    starts: Vec<usize>,
    ends: Vec<usize>,
}

impl Taken {
    pub(super) fn new(variables: usize) -> Self {
        Self { variables, starts: Vec::new(), ends: Vec::new() }
    }

    /// Adds a match that begins at `start`. `ends` has the end of each variable, relative to `start`.
    pub(super) fn push(&mut self, start: usize, ends: impl Iterator<Item = u32>) {
        self.starts.push(start);
        self.ends.extend(ends.map(|end| start + end as usize));
    }

    pub(super) fn len(&self) -> usize {
        self.starts.len()
    }

    /// Returns the rows of `variable` in a match, or all of its rows for `None`.
    fn rows(&self, stretch: usize, variable: Option<usize>) -> Range<usize> {
        let start = self.starts[stretch];
        let ends = &self.ends[stretch * self.variables..][..self.variables];
        match variable {
            None => start..ends.last().copied().unwrap_or(start),
            Some(0) => start..ends[0],
            Some(variable) => ends[variable - 1]..ends[variable],
        }
    }
}

/// The rows that the ranges of a [`Taken`] index.
pub(super) trait TakenRows {
    /// Appends the slots of stored rows to `slots`.
    fn add_slots(&self, rows: Range<usize>, slots: &mut Vec<u32>) -> Result<()>;

    /// Returns the end and the encoded totals of the first of `rows`, if a group of aggregates must use them for rows on disk.
    fn totals(&self, _group: usize, _rows: Range<usize>) -> Option<(usize, &[u8])> {
        None
    }
}

impl TakenRows for Vec<u32> {
    fn add_slots(&self, rows: Range<usize>, slots: &mut Vec<u32>) -> Result<()> {
        slots.extend_from_slice(&self[rows]);
        Ok(())
    }
}

/// A value that is read from a single row of each match, as with `FIRST` and `LAST`.
#[derive(Debug)]
struct Single {
    place: usize,
    variable: Option<usize>,
    from_end: bool,
    offset: usize,
    column: usize,
}

impl Single {
    /// Returns the referenced row, or `None` if there are too few rows.
    fn row(&self, taken: &Taken, stretch: usize) -> Option<usize> {
        let rows = taken.rows(stretch, self.variable);
        if self.offset >= rows.len() {
            return None;
        }
        Some(if self.from_end { rows.end - 1 - self.offset } else { rows.start + self.offset })
    }
}

/// Aggregates of the rows of one variable.
#[derive(Debug)]
struct Group {
    variable: Option<usize>,
    places: Vec<usize>,
    calls: Calls,
}

/// The values to compute from each match, one column per value.
#[derive(Debug)]
pub(super) struct Values {
    singles: Vec<Single>,
    groups: Vec<Group>,
    width: usize,
}

impl Values {
    /// Plans the values. `fields` are their output columns.
    pub(super) fn new(values: &[PatternValue], input: &SchemaRef, fields: &[FieldRef]) -> Result<Self> {
        let mut singles = Vec::new();
        let mut aggregates = Vec::<(Option<usize>, Vec<usize>, Vec<_>)>::new();
        for (place, PatternValue { variable, of }) in values.iter().enumerate() {
            let variable = *variable;
            let mut single = |from_end, offset: u64, column| {
                let offset = usize::try_from(offset).unwrap_or(usize::MAX);
                singles.push(Single { place, variable, from_end, offset, column });
            };
            match of {
                ValueOf::First { offset, column } => single(false, *offset, *column),
                ValueOf::Last { offset, column } => single(true, *offset, *column),
                ValueOf::All(call) => match aggregates.iter_mut().find(|(known, ..)| *known == variable) {
                    Some((_, places, calls)) => {
                        places.push(place);
                        calls.push(call.clone());
                    }
                    None => aggregates.push((variable, vec![place], vec![call.clone()])),
                },
            }
        }
        let group = |(variable, places, calls): (Option<usize>, Vec<usize>, Vec<_>)| {
            let fields: Vec<FieldRef> = places.iter().map(|place| Arc::clone(&fields[*place])).collect();
            Ok(Group { variable, places, calls: Calls::new(&calls, input, &fields)? })
        };
        let groups = aggregates.into_iter().map(group).collect::<Result<_>>()?;
        Ok(Self { singles, groups, width: values.len() })
    }

    /// Computes the values for all matches in `taken`.
    pub(super) fn columns(&self, kept: &Sorted, source: &impl TakenRows, taken: &Taken) -> Result<Vec<ArrayRef>> {
        let mut columns: Vec<Option<ArrayRef>> = vec![None; self.width];
        for single in &self.singles {
            let rows: Vec<Option<usize>> = (0..taken.len()).map(|stretch| single.row(taken, stretch)).collect();
            let mut present = Vec::with_capacity(rows.len());
            rows.iter().flatten().try_for_each(|row| source.add_slots(*row..row + 1, &mut present))?;
            columns[single.place] = Some(if present.len() == rows.len() {
                column(kept, &present, single.column)?
            } else if present.is_empty() {
                new_null_array(kept.plan.input.field(single.column).data_type(), rows.len())
            } else {
                let mut next = 0_u32..;
                let places: UInt32Array = rows.iter().map(|row| row.and_then(|_| next.next())).collect();
                take(&column(kept, &present, single.column)?, &places, None).map_err(failed)?
            });
        }
        for (group, Group { variable, places, calls }) in self.groups.iter().enumerate() {
            let mut frames: Vec<Range<usize>> = (0..taken.len()).map(|index| taken.rows(index, *variable)).collect();
            let shared = frames
                .first()
                .filter(|first| frames.iter().all(|frame| frame.start == first.start && frame.end >= first.end));
            let totals = shared.and_then(|shared| source.totals(group, shared.clone()));
            let first =
                totals.map_or_else(|| frames.iter().map(|frame| frame.start).min().unwrap_or(0), |(end, _)| end);
            let last = frames.iter().map(|frame| frame.end).max().unwrap_or(first);
            frames.iter_mut().for_each(|frame| *frame = frame.start.saturating_sub(first)..frame.end - first);
            let mut rows = Vec::new();
            source.add_slots(first..last, &mut rows)?;
            let read = calls.columns.iter().map(|read| column(kept, &rows, *read)).collect::<Result<Vec<_>>>()?;
            let results = match totals {
                Some((_, totals)) => calls.over_after(totals, (&read, rows.len()), &frames)?,
                None => calls.over(&read, rows.len(), &frames)?,
            };
            for (place, results) in places.iter().zip(results) {
                columns[*place] = Some(results);
            }
        }
        let missing = || Error::internal("a value of a pattern was not computed");
        columns.into_iter().map(|column| column.ok_or_else(missing)).collect()
    }
}

/// Builds one column of the given stored rows.
pub(super) fn column(kept: &Sorted, rows: &[u32], column: usize) -> Result<ArrayRef> {
    let input = Input::default();
    let picked = Picked { plan: &kept.plan, input: &input, kept: (&kept.keys, &kept.rows), rows };
    Ok(picked.some_columns([column])?.remove(0))
}

fn failed(error: ArrowError) -> Error {
    Error::internal("values of a pattern do not fit its schema").with_detail(error.to_string())
}

/// The condition of a pattern variable that can refer to previously matched rows.
#[derive(Debug)]
pub(super) struct Condition {
    values: Values,
    schema: SchemaRef,
    expr: Expr,
    /// Counts the rows on which the condition fails, unless they fail the job.
    pub(super) tally: Option<Tally>,
}

impl Condition {
    pub(super) fn new(condition: &PatternCondition, input: &SchemaRef) -> Result<Self> {
        let PatternCondition { expr, schema, values } = condition;
        Ok(Self {
            values: Values::new(values, input, schema.fields())?,
            schema: Arc::clone(schema),
            expr: Expr::decode(expr, schema)?,
            tally: None,
        })
    }

    /// Returns the greatest offset of a `FIRST` or a `LAST`.
    pub(super) fn row_offset_max(&self) -> usize {
        self.values.singles.iter().map(|single| single.offset).max().unwrap_or(0)
    }

    /// Returns whether totals can stand for the rows that the condition aggregates.
    pub(super) fn is_incremental(&self) -> bool {
        self.values.groups.iter().all(|group| group.calls.are_incremental())
    }

    /// Returns the calls of each group of aggregates, and its rows in the first partial match of `taken`.
    pub(super) fn aggregated_rows(&self, taken: Taken) -> impl Iterator<Item = (&Calls, Range<usize>)> {
        self.values.groups.iter().map(move |group| (&group.calls, taken.rows(0, group.variable)))
    }

    /// Evaluates the condition for the last row of each partial match in `taken`.
    pub(super) fn holds(&self, kept: &Sorted, source: &impl TakenRows, taken: &Taken) -> Result<Vec<bool>> {
        let columns = self.values.columns(kept, source, taken)?;
        let options = RecordBatchOptions::new().with_row_count(Some(taken.len()));
        let rows = RecordBatch::try_new_with_options(Arc::clone(&self.schema), columns, &options).map_err(failed)?;
        if let Some(tally) = &self.tally {
            return Ok(tally.test(&self.expr, &rows, &|_| RowOp::Insert)?.iter().collect());
        }
        let results = self.expr.evaluate_array(&rows)?;
        let results = results.as_boolean_opt().ok_or_else(|| Error::internal("a condition is not BOOLEAN"))?;
        Ok(results.iter().map(|holds| holds == Some(true)).collect())
    }
}
