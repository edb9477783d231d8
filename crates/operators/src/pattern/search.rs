//! Searches the rows of a key for matches of a pattern.
//!
//! The search tries each start row in turn, and examines the following rows until it finds a match or no match is
//! possible. Only the rows from the current start row onward have to be stored. After a restore, the progress of the
//! search is recomputed from them.
//!
//! A pattern such as `A B*? C` passes the same rows again from each start row while no `C` arrives. The search therefore
//! remembers the latest [run of rows](LoopedRows) that has only prolonged a variable, and skips it the next time.

use std::ops::Range;

use weir_state::values::Form;
use weir_types::graph::{PatternSpec, PatternVariable, SkipTo};
use weir_types::{Code, Error, Result};

use super::Begun;
use super::gaps::{Gaps, GroupId};
use super::paths::{Next, Path, Paths, Rules};
use super::values::{Condition, Taken, TakenRows};
use crate::dead_letters::Tally;
use crate::encoding::encoded_fields;
use crate::over::frames::Calls;
use crate::portion::Room;
use crate::sorted::list::{Entry, List, Spot};
use crate::sorted::{ColumnLocation, EventTime, Sorted};

/// The number of examined or matched rows after which the search yields to the task loop.
const ROWS_MAX: usize = 1 << 18;

/// The initial number of rows for which a condition is evaluated ahead. It doubles with each further evaluation.
const AHEAD_MIN: u32 = 16;
const AHEAD_MAX: u32 = 1024;

/// The maximum number of cached `Line`s of condition results.
const LINES_MAX: usize = 32;

/// The conditions that a row must satisfy to match a pattern variable.
#[derive(Debug)]
struct Taker {
    name: String,
    /// The index of a boolean value column that must be true.
    value: Option<usize>,
    condition: Option<Condition>,
}

/// A compiled pattern with its skip strategy and its time limit.
#[derive(Debug)]
pub(super) struct Search {
    rules: Rules,
    takers: Vec<Taker>,
    skip: SkipTo,
    within_ms: Option<i64>,
    by_event_time: bool,
}

/// Consecutive rows that have prolonged the only path in a variable, and would do so from any start row.
#[derive(Clone, Debug, Default)]
pub(super) struct LoopedRows {
    variable: u32,
    /// The offsets of the rows from the start row.
    rows: Range<u32>,
}

encoded_fields! { LoopedRows { variable, rows } }

impl LoopedRows {
    /// Returns the first row from `row` onward that a path in `variable` has to examine.
    fn skip(&self, variable: usize, row: u32) -> u32 {
        if self.variable as usize == variable && self.rows.contains(&row) { self.rows.end } else { row }
    }

    fn add(&mut self, variable: usize, row: u32) {
        let start = if self.variable as usize == variable && self.rows.end == row { self.rows.start } else { row };
        *self = Self { variable: variable as u32, rows: start..row + 1 };
    }

    /// Adjusts the offsets to a start row that is later by `rows`.
    fn shift(&mut self, rows: u32) {
        self.rows = self.rows.start.saturating_sub(rows)..self.rows.end.saturating_sub(rows);
    }
}

/// The point up to which a search may proceed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limit {
    /// The greatest sort prefix of a due row.
    pub(super) lead: u64,
    /// The earliest time that a future row can have.
    pub(super) next_ms: i64,
}

impl Limit {
    pub(super) fn of_watermark(time: &EventTime, watermark_ms: i64) -> Self {
        Self { lead: time.last_lead(watermark_ms), next_ms: watermark_ms.saturating_add(1) }
    }
}

/// The progress that a search has made for one key.
#[derive(Debug)]
pub(super) struct Reached {
    /// The number of leading rows that are no longer needed.
    pub(super) gone: usize,
    /// Whether all due rows were examined.
    pub(super) done: bool,
    /// The time at which the first remaining row becomes too old to start a match.
    pub(super) expires_ms: Option<i64>,
}

/// Matches that were found.
#[derive(Debug)]
pub(super) struct PatternMatches {
    /// All rows of all matches.
    pub(super) rows: Vec<u32>,
    /// The first row of each match.
    pub(super) first_rows: Vec<u32>,
    /// For each match, the value of [`Begun::examined`] at which it was certain.
    pub(super) times: Vec<i64>,
    pub(super) taken: Taken,
    pub(super) room: Room,
    looked_at: usize,
}

impl PatternMatches {
    pub(super) fn new(search: &Search) -> Self {
        let rows = Vec::new();
        let first_rows = Vec::new();
        let taken = Taken::new(search.rules.len());
        Self { rows, first_rows, times: Vec::new(), taken, room: Room::default(), looked_at: 0 }
    }

    fn add(&mut self, rows: Rows<'_>, ends: &[u32], time: i64) -> Result<()> {
        self.times.push(time);
        let first = self.rows.len();
        let length = ends.last().copied().unwrap_or(0) as usize;
        self.taken.push(first, ends.iter().copied());
        rows.add_slots(0..1, &mut self.first_rows)?;
        rows.add_slots(0..length, &mut self.rows)?;
        self.room.take(self.rows[first..].iter().map(|row| rows.kept.rows.row_bytes(*row)).sum());
        Ok(())
    }

    /// Returns whether the search must emit its matches and yield to the task loop.
    pub(super) fn is_full(&self) -> bool {
        self.room.is_full() || self.rows.len() >= ROWS_MAX || self.looked_at >= ROWS_MAX
    }
}

/// Buffers that are reused across keys.
#[derive(Debug, Default)]
pub(super) struct Scratch {
    next: Next,
    lines: Vec<Line>,
}

/// The cached results of a condition for consecutive rows. They are valid while the path stays on the same variable.
#[derive(Debug)]
struct Line {
    taker: usize,
    variable: usize,
    ends: Vec<u32>,
    from: u32,
    results: Vec<bool>,
}

impl Line {
    fn is_of(&self, path: Path<'_>, taker: usize) -> bool {
        (self.taker, self.variable) == (taker, path.variable) && self.ends == path.ends
    }
}

/// A view of a key's rows from the current start row onward. Reading a row that is on disk fails.
#[derive(Clone, Copy)]
struct Rows<'a> {
    kept: &'a Sorted,
    list: &'a List,
    gaps: &'a Gaps,
    /// The position of the start row.
    start: usize,
    lead: u64,
}

impl Rows<'_> {
    /// Returns the place in the list of the first of the rows at the offsets `rows`.
    #[inline]
    fn spot(&self, rows: Range<usize>) -> Result<Spot> {
        Ok(self.list.spot(self.gaps.index_of(self.start + rows.start..self.start + rows.end)?))
    }

    /// Returns the row at offset `row` from the start row, if it is due.
    #[inline]
    fn get(&self, row: usize) -> Result<Option<Entry>> {
        Ok(self.list.get(self.spot(row..row + 1)?).filter(|entry| entry.lead <= self.lead))
    }

    /// Appends the slots of the rows at the offsets `rows`, which must exist.
    fn add_slots(&self, rows: Range<usize>, slots: &mut Vec<u32>) -> Result<()> {
        slots.extend(self.list.iter_from(self.spot(rows.clone())?).take(rows.len()).map(|entry| entry.row));
        Ok(())
    }

    /// Counts the due rows from offset `row` onward, up to `most`.
    fn behind(&self, row: u32, most: u32) -> Result<u32> {
        let spot = self.spot(row as usize..row as usize + 1)?;
        Ok(self.list.iter_from(spot).take(most as usize).take_while(|entry| entry.lead <= self.lead).count() as u32)
    }
}

/// The rows that the condition of the variable `taker` reads.
struct ConditionRows<'a> {
    rows: Rows<'a>,
    taker: usize,
}

impl TakenRows for ConditionRows<'_> {
    fn add_slots(&self, rows: Range<usize>, slots: &mut Vec<u32>) -> Result<()> {
        self.rows.add_slots(rows, slots)
    }

    fn totals(&self, group: usize, rows: Range<usize>) -> Option<(usize, &[u8])> {
        let Rows { gaps, start, .. } = self.rows;
        let totals = gaps.totals_within(GroupId { taker: self.taker, group }, start + rows.start..start + rows.end)?;
        Some((totals.positions.end - start, &totals.encoded))
    }
}

impl Search {
    /// Makes a condition that fails count as false, and counts its row in `tally`.
    pub(super) fn count_failures_in(&mut self, tally: Option<&Tally>) {
        for condition in self.takers.iter_mut().filter_map(|taker| taker.condition.as_mut()) {
            condition.tally = tally.cloned();
        }
    }

    pub(super) fn new(spec: &PatternSpec, kept: &Sorted) -> Result<Self> {
        let taker = |variable: &PatternVariable| {
            let value = match variable.column.map(|column| kept.plan.places[column]) {
                Some(ColumnLocation::Value(value)) if kept.plan.value_forms[value] == Form::Word => Some(value),
                None => None,
                Some(_) => {
                    return Err(Error::invalid(
                        "a pattern's row condition must be a BOOLEAN column that is not part of the key",
                    ));
                }
            };
            let condition =
                variable.condition.as_ref().map(|condition| Condition::new(condition, &kept.plan.input)).transpose()?;
            Ok(Taker { name: variable.name.clone(), value, condition })
        };
        Ok(Self {
            rules: Rules::new(&spec.variables),
            takers: spec.variables.iter().map(taker).collect::<Result<_>>()?,
            skip: spec.skip,
            within_ms: spec.within_ms,
            by_event_time: !spec.order.is_empty(),
        })
    }

    fn conditions(&self) -> impl Iterator<Item = &Condition> {
        self.takers.iter().filter_map(|taker| taker.condition.as_ref())
    }

    /// Returns the greatest distance of a row that a condition reads from the first or the last row of a variable.
    pub(super) fn row_offset_max(&self) -> usize {
        self.conditions().map(Condition::row_offset_max).max().unwrap_or(0)
    }

    /// Returns whether totals can stand for the rows that the conditions aggregate.
    pub(super) fn is_incremental(&self) -> bool {
        self.conditions().all(Condition::is_incremental)
    }

    /// Returns the aggregates that the conditions may compute for the next row, each with the offsets of its rows.
    pub(super) fn aggregated_rows(&self, paths: &Paths) -> Vec<(GroupId, &Calls, Range<usize>)> {
        let mut all = Vec::new();
        for path in paths.iter(self.rules.len()) {
            for (taker, Taker { condition, .. }) in self.takers.iter().enumerate().skip(path.variable) {
                let Some(condition) = condition else { continue };
                let mut taken = Taken::new(self.rules.len());
                taken.push(0, path.ends_with(taker, self.rules.len()));
                let groups = condition.aggregated_rows(taken).enumerate();
                all.extend(groups.map(|(group, (calls, rows))| (GroupId { taker, group }, calls, rows)));
            }
        }
        all
    }

    /// Resumes the search in the rows of a key, whose start row has the position `start`.
    pub(super) fn resume(
        &self,
        (kept, time): (&Sorted, Option<&EventTime>),
        (key, start): (u32, usize),
        Begun { paths, examined, looped, gaps, .. }: &mut Begun,
        limit: Limit,
        scratch: &mut Scratch,
        found: &mut PatternMatches,
    ) -> Result<Reached> {
        let gaps = gaps.as_deref().unwrap_or(Gaps::NONE);
        let mut rows = Rows { kept, list: &kept.lists[key as usize], gaps, start, lead: limit.lead };
        let time_of = |entry: Entry| time.map_or(0, |time| time.of(kept.rows.get(entry.row)));
        scratch.lines.clear();
        let again =
            |rows: &mut Rows<'_>, (paths, looped): (&mut Paths, &mut LoopedRows), lines: &mut Vec<Line>, by: usize| {
                looped.shift(by as u32);
                rows.start += by;
                paths.clear();
                lines.clear();
            };
        while let Some(first) = rows.get(0)? {
            if found.is_full() {
                return Ok(Reached { gone: rows.start, done: false, expires_ms: None });
            }
            let looping = self.looping_variable(paths);
            if let Some(variable) = looping {
                paths.rows = looped.skip(variable, paths.rows);
            }
            let next = rows.get(paths.rows as usize)?;
            let expires_ms = self.within_ms.map(|within_ms| time_of(first).saturating_add(within_ms));
            let next_ms = next.map_or(limit.next_ms, time_of);
            if paths.rows > 0 && expires_ms.is_some_and(|expires_ms| next_ms >= expires_ms) {
                *examined = (*examined).max(expires_ms.filter(|_| self.by_event_time));
                again(&mut rows, (paths, looped), &mut scratch.lines, 1);
                continue;
            }
            let Some(next) = next else { return Ok(Reached { gone: rows.start, done: true, expires_ms }) };
            found.looked_at += 1;
            let row_time = if self.by_event_time { next_ms } else { kept.rows.number(next.row) };
            let latest = *examined.insert(examined.map_or(row_time, |latest| latest.max(row_time)));
            let lines = &mut scratch.lines;
            let test = |path: Path<'_>, taker| self.takes(rows, next, path, taker, lines);
            if let Some(ends) = self.rules.step(paths, &mut scratch.next, test)? {
                found.add(rows, &ends, latest)?;
                let by = self.skipped(&ends)?;
                again(&mut rows, (paths, looped), &mut scratch.lines, by);
            } else if paths.is_new() {
                again(&mut rows, (paths, looped), &mut scratch.lines, 1);
            } else if let Some(variable) = looping.filter(|_| self.looping_variable(paths) == looping) {
                looped.add(variable, paths.rows - 1);
            }
        }
        Ok(Reached { gone: rows.start, done: true, expires_ms: None })
    }

    /// Returns the variable in which the only path loops, if its future depends on no earlier row.
    fn looping_variable(&self, paths: &Paths) -> Option<usize> {
        let reads_only_own_row =
            |variable: &usize| self.takers[*variable..].iter().all(|taker| taker.condition.is_none());
        self.rules.looping_variable(paths).filter(reads_only_own_row)
    }

    /// Returns whether the next row satisfies the conditions of the variable `taker`.
    fn takes(&self, rows: Rows<'_>, next: Entry, path: Path<'_>, taker: usize, lines: &mut Vec<Line>) -> Result<bool> {
        let Taker { value, condition, .. } = &self.takers[taker];
        if value.is_some_and(|value| rows.kept.rows.get(next.row).word(value) != Some(1)) {
            return Ok(false);
        }
        let Some(condition) = condition else { return Ok(true) };
        let known = lines.iter().position(|line| line.is_of(path, taker));
        let before = known.map(|known| lines.remove(known));
        if let Some(line) = before.as_ref()
            && let Some(result) = path.rows.checked_sub(line.from).and_then(|row| line.results.get(row as usize))
        {
            let result = *result;
            lines.extend(before);
            return Ok(result);
        }
        let ahead = before.map_or(AHEAD_MIN, |line| (line.results.len() as u32 * 2).clamp(AHEAD_MIN, AHEAD_MAX));
        let compute = |count: u32| {
            let mut taken = Taken::new(self.rules.len());
            for rows in path.rows..path.rows + count {
                taken.push(0, Path { rows, ..path }.ends_with(taker, self.rules.len()));
            }
            condition.holds(rows.kept, &ConditionRows { rows, taker }, &taken)
        };
        let count = rows.behind(path.rows, ahead)?;
        // Evaluating ahead can fail for a row that would never reach this condition, so retry with only the current
        // row.
        let results = if count > 1 { compute(count).or_else(|_| compute(1))? } else { compute(1)? };
        let result = results.first() == Some(&true);
        if lines.len() >= LINES_MAX {
            lines.remove(0);
        }
        lines.push(Line { taker, variable: path.variable, ends: path.ends.to_vec(), from: path.rows, results });
        Ok(result)
    }

    /// Returns the offset from a match's first row at which the search resumes (`AFTER MATCH SKIP`).
    fn skipped(&self, ends: &[u32]) -> Result<usize> {
        let (variable, last) = match self.skip {
            SkipTo::PastLastRow => return Ok(ends.last().copied().unwrap_or(1) as usize),
            SkipTo::NextRow => return Ok(1),
            SkipTo::First(variable) => (variable, false),
            SkipTo::Last(variable) => (variable, true),
        };
        let start = if variable == 0 { 0 } else { ends[variable - 1] };
        let end = ends[variable];
        let name = &self.takers[variable].name;
        let refused = |message: String| {
            Err(Error::new(Code::InvalidArgument, message)
                .with_hint("Write AFTER MATCH SKIP TO NEXT ROW, or SKIP PAST LAST ROW."))
        };
        if start == end {
            return refused(format!("AFTER MATCH cannot SKIP to a row of {name}: the match has none"));
        }
        let row = if last { end - 1 } else { start };
        if row == 0 {
            return refused(format!(
                "AFTER MATCH cannot SKIP to {name}: the match begins there, which would cause an infinite loop"
            ));
        }
        Ok(row as usize)
    }
}
