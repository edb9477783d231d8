//! A nondeterministic automaton, any fragment of which can be run forwards or backwards in linear time.

use std::ops::Range;
use std::rc::Rc;

use regex_syntax::hir::ClassUnicode;

use super::tree::{Constraint, Node, Preference, Quantifier};
use super::{classes, too_complex};
use crate::strings::case::is_alphanumeric;
use crate::{Result, SqlState, check_size};

const STATES_MAX: usize = 100_000;
/// The limit on the states that are visited for one string. A function cannot be cancelled, so it must end by itself.
const STEPS_MAX: usize = 500_000_000;

/// The first and the last state of a part of a pattern. No edge of the part enters the first or leaves the last.
#[derive(Clone, Copy)]
pub(super) struct Fragment {
    pub(super) entry: usize,
    pub(super) exit: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Forward,
    Backward,
}

/// The condition under which an edge is followed.
#[derive(Clone)]
enum Label {
    Always,
    Class(Rc<ClassUnicode>),
    Constraint(Constraint),
    Lookaround { index: usize, is_negated: bool },
}

#[derive(Default)]
pub(super) struct Automaton {
    /// The edges of each state in each direction.
    states: Vec<[Vec<(Label, usize)>; 2]>,
    /// The operands of lookaround constraints, inner ones first, with the direction in which a run ends where they hold.
    lookarounds: Vec<(Fragment, Direction)>,
}

impl Automaton {
    pub(super) fn add_state(&mut self) -> Result<usize> {
        if self.states.len() == STATES_MAX {
            return Err(too_complex());
        }
        self.states.push(Default::default());
        Ok(self.states.len() - 1)
    }

    pub(super) fn add_fragment(&mut self) -> Result<Fragment> {
        Ok(Fragment { entry: self.add_state()?, exit: self.add_state()? })
    }

    fn add_edge(&mut self, entry: usize, exit: usize, label: Label) {
        self.states[entry][Direction::Forward as usize].push((label.clone(), exit));
        self.states[exit][Direction::Backward as usize].push((label, entry));
    }

    /// Adds an edge that consumes nothing.
    pub(super) fn link(&mut self, entry: usize, exit: usize) {
        self.add_edge(entry, exit, Label::Always);
    }

    /// Adds a new fragment as one of the ways through `outer`.
    pub(super) fn add_branch(&mut self, outer: Fragment) -> Result<Fragment> {
        let inner = self.add_fragment()?;
        self.link(outer.entry, inner.entry);
        self.link(inner.exit, outer.exit);
        Ok(inner)
    }

    /// Divides a fragment into `count` consecutive ones.
    pub(super) fn divide(&mut self, outer: Fragment, count: usize) -> Result<Vec<Fragment>> {
        let mut parts = Vec::with_capacity(count);
        let mut entry = outer.entry;
        for _ in 0..count {
            let exit = self.add_state()?;
            parts.push(Fragment { entry, exit });
            entry = exit;
        }
        self.link(entry, outer.exit);
        Ok(parts)
    }

    /// Adds the edges by which a fragment matches a node.
    pub(super) fn build(&mut self, node: &Node, fragment: Fragment) -> Result<()> {
        let Fragment { entry, exit } = fragment;
        match node {
            Node::Class(class) => self.add_edge(entry, exit, Label::Class(Rc::clone(class))),
            Node::Constraint(constraint) => self.add_edge(entry, exit, Label::Constraint(*constraint)),
            Node::Lookaround { operand, is_behind, is_negated } => {
                let inner = self.add_fragment()?;
                self.build(operand, inner)?;
                let index = self.lookarounds.len();
                self.lookarounds.push((inner, if *is_behind { Direction::Forward } else { Direction::Backward }));
                self.add_edge(entry, exit, Label::Lookaround { index, is_negated: *is_negated });
            }
            Node::Group(_, operand) => self.build(operand, fragment)?,
            Node::Repetition(operand, quantifier) => self.build_repetition(operand, *quantifier, fragment)?,
            Node::Sequence(parts) => self.build_sequence(parts, fragment)?,
            Node::Alternation(branches) => {
                for branch in branches {
                    let inner = self.add_branch(fragment)?;
                    self.build(branch, inner)?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn build_sequence(&mut self, parts: &[Node], fragment: Fragment) -> Result<()> {
        let fragments = self.divide(fragment, parts.len())?;
        parts.iter().zip(fragments).try_for_each(|(part, fragment)| self.build(part, fragment))
    }

    pub(super) fn build_repetition(
        &mut self,
        operand: &Node,
        quantifier: Quantifier,
        fragment: Fragment,
    ) -> Result<()> {
        let count = quantifier.maximum.unwrap_or(quantifier.minimum.max(1));
        for (number, copy) in (1..).zip(self.divide(fragment, count as usize)?) {
            let inner = self.add_branch(copy)?;
            self.build(operand, inner)?;
            if number > quantifier.minimum {
                self.link(copy.entry, copy.exit);
            }
            if number == count && quantifier.maximum.is_none() {
                self.link(inner.exit, inner.entry);
            }
        }
        Ok(())
    }
}

/// Runs the fragments of an automaton over one string. Positions are byte offsets.
pub(super) struct Scanner<'a> {
    automaton: &'a Automaton,
    text: &'a str,
    /// Whether each lookaround constraint's operand matches at each position.
    lookarounds: Vec<Vec<bool>>,
    /// The round in which each state was last visited.
    visits: Vec<usize>,
    round: usize,
    steps: usize,
    pending: Vec<usize>,
    successors: Vec<usize>,
}

impl<'a> Scanner<'a> {
    pub(super) fn new(automaton: &'a Automaton, text: &'a str) -> Result<Self> {
        check_size(automaton.lookarounds.len() * text.len())?;
        let mut scanner = Self {
            automaton,
            text,
            lookarounds: Vec::new(),
            visits: vec![0; automaton.states.len()],
            round: 0,
            steps: 0,
            pending: Vec::new(),
            successors: Vec::new(),
        };
        for (fragment, direction) in &automaton.lookarounds {
            let mut positions = vec![false; text.len() + 1];
            scanner.run(*fragment, *direction, 0..text.len(), false, &mut |position| {
                positions[position] = true;
                true
            })?;
            scanner.lookarounds.push(positions);
        }
        Ok(scanner)
    }

    /// Returns the preferred end among the acceptable ones of the matches that start where `range` does, and lie within it.
    pub(super) fn end(
        &mut self,
        fragment: Fragment,
        range: Range<usize>,
        preference: Option<Preference>,
        is_acceptable: &dyn Fn(usize) -> bool,
    ) -> Result<Option<usize>> {
        let mut end = None;
        self.run(fragment, Direction::Forward, range, true, &mut |position| {
            end = Some(position).filter(|position| is_acceptable(*position)).or(end);
            end.is_none() || preference != Some(Preference::Shortest)
        })?;
        Ok(end)
    }

    /// Returns the ascending starts of the matches that end where `range` does, and lie within it.
    pub(super) fn starts(&mut self, fragment: Fragment, range: Range<usize>) -> Result<Vec<usize>> {
        self.collect_starts(fragment, range, true)
    }

    /// Returns the ascending starts of all matches.
    pub(super) fn all_starts(&mut self, fragment: Fragment) -> Result<Vec<usize>> {
        self.collect_starts(fragment, 0..self.text.len(), false)
    }

    fn collect_starts(&mut self, fragment: Fragment, range: Range<usize>, is_anchored: bool) -> Result<Vec<usize>> {
        check_size(range.len() * size_of::<usize>())?;
        let mut starts = Vec::new();
        self.run(fragment, Direction::Backward, range, is_anchored, &mut |position| {
            starts.push(position);
            true
        })?;
        starts.reverse();
        Ok(starts)
    }

    /// Reports each position at which a run through the fragment is complete, until `report` returns false. Runs begin at every
    /// position of the range, or only at its first one in the direction if they are anchored.
    fn run(
        &mut self,
        fragment: Fragment,
        direction: Direction,
        range: Range<usize>,
        is_anchored: bool,
        report: &mut dyn FnMut(usize) -> bool,
    ) -> Result<()> {
        let is_forward = direction == Direction::Forward;
        let (origin, goal) = if is_forward { (fragment.entry, fragment.exit) } else { (fragment.exit, fragment.entry) };
        let mut position = if is_forward { range.start } else { range.end };
        let mut characters = self.text[range].chars();
        self.pending.clear();
        self.pending.push(origin);
        while !self.pending.is_empty() {
            let character = if is_forward { characters.next() } else { characters.next_back() };
            self.advance(goal, direction, position, character);
            if self.steps > STEPS_MAX {
                return Err(
                    SqlState::PROGRAM_LIMIT_EXCEEDED.error("the regular expression is too slow for this string")
                );
            }
            if self.visits[goal] == self.round && !report(position) {
                break;
            }
            let Some(character) = character else { break };
            position = if is_forward { position + character.len_utf8() } else { position - character.len_utf8() };
            self.pending.extend((!is_anchored).then_some(origin));
        }
        Ok(())
    }

    /// Visits all states that the pending ones reach at a position, and replaces them with the states after `character`.
    fn advance(&mut self, goal: usize, direction: Direction, position: usize, character: Option<char>) {
        self.round += 1;
        while let Some(state) = self.pending.pop() {
            self.steps += 1;
            if std::mem::replace(&mut self.visits[state], self.round) == self.round || state == goal {
                continue;
            }
            for (label, target) in &self.automaton.states[state][direction as usize] {
                let holds = match label {
                    Label::Always => true,
                    Label::Constraint(constraint) => self.holds(*constraint, position),
                    Label::Lookaround { index, is_negated } => self.lookarounds[*index][position] != *is_negated,
                    Label::Class(class) => character.is_some_and(|character| classes::contains(class, character)),
                };
                match label {
                    Label::Class(_) if holds => self.successors.push(*target),
                    _ if holds => self.pending.push(*target),
                    _ => {}
                }
            }
        }
        std::mem::swap(&mut self.pending, &mut self.successors);
    }

    fn holds(&self, constraint: Constraint, position: usize) -> bool {
        let (before, after) = self.text.split_at(position);
        let is_word = |character| character == '_' || is_alphanumeric(character);
        match constraint {
            Constraint::TextStart => before.is_empty(),
            Constraint::TextEnd => after.is_empty(),
            Constraint::LineStart => before.is_empty() || before.ends_with('\n'),
            Constraint::LineEnd => after.is_empty() || after.starts_with('\n'),
            Constraint::WordStart => !before.ends_with(is_word) && after.starts_with(is_word),
            Constraint::WordEnd => before.ends_with(is_word) && !after.starts_with(is_word),
            Constraint::WordBoundary => before.ends_with(is_word) != after.starts_with(is_word),
            Constraint::NoWordBoundary => before.ends_with(is_word) == after.starts_with(is_word),
        }
    }
}
