//! Enumerates the ways in which the rows from a given start row can be assigned to the variables of a pattern.
//!
//! A pattern is a list of variables, each of which matches consecutive rows. An assignment, called a path, is therefore
//! fully described by the position at which each variable ends. All paths are advanced together, one row at a time, and
//! the first path to reach the end of the pattern is the match. If several reach it on the same row, the path that
//! assigns more rows to earlier variables wins.
//!
//! The rules are those of Flink, not those of regular expressions. A greedy variable never yields a row that it could
//! match to a later variable, even if the pattern then fails to match. This applies to the next variable and, if that
//! one is skipped, to the variables after it.

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use weir_types::graph::PatternVariable;
use weir_types::{Code, Error, Result};

use crate::encoding::encoded_fields;

/// The maximum number of concurrent paths from one start row.
const PATHS_MAX: usize = 1 << 16;

/// The multiplier that mixes the bits of a hash.
const MIX: u64 = 0x9e37_79b9_7f4a_7c15;

/// The quantifier of a pattern variable.
#[derive(Clone, Copy, Debug)]
struct Rule {
    rows_min: u32,
    rows_max: u32,
    greedy: bool,
}

/// The quantifiers of a pattern's variables, which determine how paths advance.
#[derive(Debug)]
pub(super) struct Rules {
    rules: Vec<Rule>,
    /// For each variable, whether any condition depends on where its rows end.
    matters: Vec<bool>,
}

/// The active paths from one start row, in order of preference.
#[derive(Clone, Debug, Default)]
pub(super) struct Paths {
    /// The number of rows consumed.
    pub(super) rows: u32,
    /// The current variable of each path.
    variables: Vec<u32>,
    /// For each path, the end offsets of the variables before its current one.
    ends: Vec<u32>,
}

encoded_fields! { Paths { rows, variables, ends } }

/// A view of one path.
#[derive(Clone, Copy, Debug)]
pub(super) struct Path<'a> {
    /// The current variable.
    pub(super) variable: usize,
    /// The end offsets of the preceding variables.
    pub(super) ends: &'a [u32],
    /// The number of rows consumed.
    pub(super) rows: u32,
}

impl Path<'_> {
    /// Returns the end offsets that the first `variables` variables have if `taker` matches the next row.
    pub(super) fn ends_with(&self, taker: usize, variables: usize) -> impl Iterator<Item = u32> + '_ {
        let behind = move |variable| if variable < taker { self.rows } else { self.rows + 1 };
        self.ends.iter().copied().chain((self.variable..variables).map(behind))
    }

    /// Returns the offset of the current variable's first row.
    fn start(&self) -> u32 {
        self.ends.last().copied().unwrap_or(0)
    }
}

impl Paths {
    /// Returns whether there are no paths, because the search has not started or all paths have failed.
    pub(super) fn is_new(&self) -> bool {
        self.variables.is_empty()
    }

    /// Resets the paths for a new start row.
    pub(super) fn clear(&mut self) {
        self.rows = 0;
        self.variables.clear();
        self.ends.clear();
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        (self.variables.capacity() + self.ends.capacity()) * size_of::<u32>()
    }

    /// Returns the offsets at which a variable starts on any path, in ascending order. The first is 0.
    pub(super) fn variable_starts(&self) -> Vec<usize> {
        let mut starts: Vec<usize> = self.ends.iter().map(|end| *end as usize).chain([0]).collect();
        starts.sort_unstable();
        starts.dedup();
        starts
    }

    /// Returns all paths of a pattern that has `width` variables.
    pub(super) fn iter(&self, width: usize) -> impl Iterator<Item = Path<'_>> {
        (0..self.variables.len()).map(move |path| self.get(path, width))
    }

    fn get(&self, path: usize, width: usize) -> Path<'_> {
        let variable = self.variables[path] as usize;
        Path { variable, ends: &self.ends[path * width..][..variable], rows: self.rows }
    }
}

/// A buffer in which the paths that include the next row are built.
#[derive(Debug, Default)]
pub(super) struct Next {
    paths: Paths,
    /// The index of each path with the hash of its `Rules::future`, for discarding equivalent paths.
    known: HashTable<(u64, u32)>,
    key: Vec<u32>,
    other: Vec<u32>,
}

impl Rules {
    pub(super) fn new(variables: &[PatternVariable]) -> Self {
        let rule = |variable: &PatternVariable| Rule {
            rows_min: variable.rows_min,
            rows_max: variable.rows_max.unwrap_or(u32::MAX),
            greedy: variable.greedy,
        };
        let mut matters = vec![false; variables.len()];
        let conditions = variables.iter().filter_map(|variable| variable.condition.as_ref());
        for value in conditions.flat_map(|condition| &condition.values) {
            // The previous variable's end matters too, because this variable's rows start there.
            if let Some(variable) = value.variable {
                matters[variable] = true;
                if variable > 0 {
                    matters[variable - 1] = true;
                }
            }
        }
        Self { rules: variables.iter().map(rule).collect(), matters }
    }

    /// Returns the number of variables.
    pub(super) fn len(&self) -> usize {
        self.rules.len()
    }

    /// Returns the current variable if there is only one path, and the variable's quantifier no longer counts its rows.
    pub(super) fn looping_variable(&self, paths: &Paths) -> Option<usize> {
        let path = (paths.variables.len() == 1).then(|| paths.get(0, self.len()))?;
        let rule = self.rules[path.variable];
        (rule.rows_max == u32::MAX && path.rows - path.start() >= rule.rows_min).then_some(path.variable)
    }

    /// Advances all paths by one row. `test` returns whether a variable's condition holds for that row.
    ///
    /// Returns the end offsets of the variables if the row completes a match. Leaves `paths` empty if no match is
    /// possible from the start row.
    pub(super) fn step(
        &self,
        paths: &mut Paths,
        next: &mut Next,
        mut test: impl FnMut(Path<'_>, usize) -> Result<bool>,
    ) -> Result<Option<Vec<u32>>> {
        if paths.is_new() {
            paths.variables.push(0);
            paths.ends.resize(self.len(), 0);
        }
        next.paths.clear();
        next.known.clear();
        for index in 0..paths.variables.len() {
            let path = paths.get(index, self.len());
            if let Some(taker) = self.follow(path, next, &mut test)? {
                return Ok(Some(path.ends_with(taker, self.len()).collect()));
            }
        }
        next.paths.rows = paths.rows + 1;
        std::mem::swap(paths, &mut next.paths);
        Ok(None)
    }

    /// Advances one path. If that completes a match, returns the variable that matches its last row.
    fn follow(
        &self,
        path: Path<'_>,
        next: &mut Next,
        test: &mut impl FnMut(Path<'_>, usize) -> Result<bool>,
    ) -> Result<Option<usize>> {
        let mut variable = path.variable;
        let mut count = path.rows - path.start();
        loop {
            let rule = self.rules[variable];
            let has_room = count < rule.rows_max;
            let could = (has_room || rule.greedy) && test(path, variable)?;
            if could && has_room {
                if self.completes(path, variable, count + 1, test)? {
                    return Ok(Some(variable));
                }
                self.add(path, variable, next)?;
            }
            if count < rule.rows_min || (could && rule.greedy) || variable + 1 == self.len() {
                return Ok(None);
            }
            (variable, count) = (variable + 1, 0);
        }
    }

    /// Returns whether the match is complete once `variable` has matched the row as its `count`th.
    fn completes(
        &self,
        path: Path<'_>,
        mut variable: usize,
        count: u32,
        test: &mut impl FnMut(Path<'_>, usize) -> Result<bool>,
    ) -> Result<bool> {
        if count < self.rules[variable].rows_min {
            return Ok(false);
        }
        let mut could = true;
        while variable + 1 < self.len() {
            let greedy = self.rules[variable].greedy;
            variable += 1;
            if (greedy && could) || self.rules[variable].rows_min > 0 {
                return Ok(false);
            }
            could = self.rules[variable].greedy && test(path, variable)?;
        }
        Ok(true)
    }

    /// Adds the path on which `taker` matches the next row, unless an equivalent, preferred path exists.
    fn add(&self, path: Path<'_>, taker: usize, next: &mut Next) -> Result<()> {
        let Next { paths, known, key, other } = next;
        let first = paths.ends.len();
        paths.ends.extend(path.ends_with(taker, taker));
        paths.ends.resize(first + self.len(), 0);
        paths.variables.push(taker as u32);
        paths.rows = path.rows + 1;
        let number = paths.variables.len() - 1;
        self.future(paths.get(number, self.len()), key);
        let hash = key.iter().fold(0_u64, |hash, word| (hash.rotate_left(5) ^ u64::from(*word)).wrapping_mul(MIX));
        let same = |known: &(u64, u32)| {
            self.future(paths.get(known.1 as usize, self.len()), other);
            other == key
        };
        let is_known = match known.entry(hash, same, |known| known.0) {
            Entry::Occupied(_) => true,
            Entry::Vacant(vacant) => {
                vacant.insert((hash, number as u32));
                false
            }
        };
        if is_known {
            paths.variables.pop();
            paths.ends.truncate(first);
        }
        if paths.variables.len() <= PATHS_MAX {
            return Ok(());
        }
        Err(Error::new(
            Code::ResourceExhausted,
            format!("more than {PATHS_MAX} partial matches of the pattern start at the same row"),
        )
        .with_hint(
            "Make the conditions of adjacent variables mutually exclusive, bound the quantifiers, or add a time \
             limit: PATTERN (…) WITHIN INTERVAL '1' HOUR.",
        ))
    }

    /// Writes the state that determines how a path can continue: its current variable, that variable's row count as far
    /// as the quantifier distinguishes it, and the end offsets that conditions read.
    fn future(&self, path: Path<'_>, into: &mut Vec<u32>) {
        into.clear();
        let rule = self.rules[path.variable];
        let count = path.rows - path.start();
        let counted = if rule.rows_max == u32::MAX { count.min(rule.rows_min) } else { count };
        into.extend([path.variable as u32, counted]);
        into.extend(path.ends.iter().zip(&self.matters).filter(|(_, matters)| **matters).map(|(end, _)| *end));
    }
}
