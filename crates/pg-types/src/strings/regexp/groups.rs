//! Divides a match among the groups of its pattern.
//!
//! From left to right, each part takes as much or as little as it prefers, provided that the later parts match the rest.

use std::ops::Range;

use super::automaton::{Automaton, Fragment, Scanner};
use super::tree::{Node, Preference, Quantifier, Traits};
use crate::{Error, Result};

/// The structure of a pattern, as far as it contains groups.
pub(super) enum Layout {
    /// A part without groups.
    Plain,
    Group(usize, Box<Layout>),
    Sequence(Vec<Segment>),
    Alternation(Vec<(Fragment, Layout)>),
    /// A repetition with a minimum of zero. Only its last iteration sets groups.
    Iteration {
        operand: Box<Segment>,
        /// What may follow each iteration. The last entry applies to all later iterations.
        remainders: Vec<Fragment>,
    },
}

/// A part whose length is chosen as a whole.
pub(super) struct Segment {
    fragment: Fragment,
    preference: Option<Preference>,
    layout: Layout,
}

impl Layout {
    /// Builds a node into a fragment of the automaton, and returns its layout.
    pub(super) fn build(node: &Node, fragment: Fragment, automaton: &mut Automaton) -> Result<Self> {
        let has_groups = node.traits().has_groups;
        match node {
            Node::Group(number, operand) => Ok(Self::Group(*number, Self::build(operand, fragment, automaton)?.into())),
            Node::Sequence(parts) if has_groups => Self::build_sequence(parts, fragment, automaton),
            Node::Alternation(branches) if has_groups => {
                let build = |branch| {
                    let inner = automaton.add_branch(fragment)?;
                    Ok((inner, Self::build(branch, inner, automaton)?))
                };
                branches.iter().map(build).collect::<Result<_>>().map(Self::Alternation)
            }
            Node::Repetition(operand, quantifier) if has_groups && quantifier.minimum == 0 => {
                Self::build_iteration(operand, *quantifier, fragment, automaton)
            }
            // All iterations but the last form one segment.
            Node::Repetition(operand, quantifier) if has_groups => {
                let halves = automaton.divide(fragment, 2)?;
                let maximum = quantifier.maximum.map(|maximum| maximum - 1);
                let earlier = Quantifier { minimum: quantifier.minimum - 1, maximum, ..*quantifier };
                automaton.build_repetition(operand, earlier, halves[0])?;
                let first = Segment { fragment: halves[0], preference: node.traits().preference, layout: Self::Plain };
                Ok(Self::Sequence(vec![first, Segment::build(operand, halves[1], automaton)?]))
            }
            _ => automaton.build(node, fragment).map(|()| Self::Plain),
        }
    }

    /// Adjacent parts form one segment as long as they have neither groups nor conflicting preferences.
    fn build_sequence(mut parts: &[Node], fragment: Fragment, automaton: &mut Automaton) -> Result<Self> {
        let mut runs = Vec::new();
        while !parts.is_empty() {
            let mut traits = Traits::default();
            let is_plain = |part: &&Node| {
                traits = traits.then(part.traits());
                !traits.has_groups && !traits.is_mixed
            };
            let (plain, rest) = parts.split_at(parts.iter().take_while(is_plain).count());
            let single;
            (single, parts) = rest.split_at(rest.len().min(1));
            runs.extend([plain, single].into_iter().filter(|run| !run.is_empty()));
        }
        let mut segments = Vec::new();
        for (fragment, run) in automaton.divide(fragment, runs.len())?.into_iter().zip(runs) {
            segments.push(if let [part] = run {
                Segment::build(part, fragment, automaton)?
            } else {
                automaton.build_sequence(run, fragment)?;
                Segment {
                    fragment,
                    preference: run.iter().find_map(|part| part.traits().preference),
                    layout: Self::Plain,
                }
            });
        }
        Ok(Self::Sequence(segments))
    }

    fn build_iteration(
        operand: &Node,
        quantifier: Quantifier,
        fragment: Fragment,
        automaton: &mut Automaton,
    ) -> Result<Self> {
        let copies = automaton.divide(fragment, quantifier.maximum.unwrap_or(1) as usize)?;
        let inner = automaton.add_branch(copies[0])?;
        let first = Box::new(Segment::build(operand, inner, automaton)?);
        automaton.link(copies[0].entry, copies[0].exit);
        for copy in &copies[1..] {
            automaton.build_repetition(operand, Quantifier { maximum: Some(1), ..quantifier }, *copy)?;
        }
        if quantifier.maximum.is_none() {
            automaton.link(inner.exit, inner.entry);
            return Ok(Self::Iteration { operand: first, remainders: vec![fragment] });
        }
        let remainders = copies.iter().map(|copy| Fragment { entry: copy.exit, exit: fragment.exit }).collect();
        Ok(Self::Iteration { operand: first, remainders })
    }

    /// Sets the groups within a part that matches exactly `range`.
    pub(super) fn assign(
        &self,
        mut range: Range<usize>,
        scanner: &mut Scanner<'_>,
        groups: &mut [Option<Range<usize>>],
    ) -> Result<()> {
        match self {
            Self::Plain => {}
            Self::Group(number, operand) => {
                groups[*number] = Some(range.clone());
                operand.assign(range, scanner, groups)?;
            }
            Self::Sequence(segments) => {
                let Some((last, earlier)) = segments.split_last() else { return Ok(()) };
                for segment in earlier {
                    let remainder = Fragment { entry: segment.fragment.exit, exit: last.fragment.exit };
                    let ends = scanner.starts(remainder, range.clone())?;
                    let end = segment.choose_end(range.clone(), &ends, scanner)?;
                    segment.layout.assign(range.start..end, scanner, groups)?;
                    range.start = end;
                }
                last.layout.assign(range, scanner, groups)?;
            }
            Self::Alternation(branches) => {
                for (fragment, layout) in branches {
                    if scanner.end(*fragment, range.clone(), None, &|end| end == range.end)?.is_some() {
                        return layout.assign(range, scanner, groups);
                    }
                }
            }
            Self::Iteration { operand, remainders } => {
                if let Some(last) = operand.last_iteration(range, remainders, scanner)? {
                    operand.layout.assign(last, scanner, groups)?;
                }
            }
        }
        Ok(())
    }
}

impl Segment {
    fn build(node: &Node, fragment: Fragment, automaton: &mut Automaton) -> Result<Self> {
        Ok(Self { fragment, preference: node.traits().preference, layout: Layout::build(node, fragment, automaton)? })
    }

    /// Returns the preferred one of the ascending `ends` for a match at the start of `range`.
    fn choose_end(&self, range: Range<usize>, ends: &[usize], scanner: &mut Scanner<'_>) -> Result<usize> {
        let end = scanner.end(self.fragment, range, self.preference, &|end| ends.binary_search(&end).is_ok())?;
        end.ok_or_else(|| Error::internal("a match of a regular expression cannot be divided"))
    }

    /// Returns the last of the iterations that cover `range`. An iteration is empty only if the range is.
    fn last_iteration(
        &self,
        mut range: Range<usize>,
        remainders: &[Fragment],
        scanner: &mut Scanner<'_>,
    ) -> Result<Option<Range<usize>>> {
        if range.is_empty() {
            let end =
                scanner.end(self.fragment, range.clone(), None, &|_| self.preference != Some(Preference::Shortest))?;
            return Ok(end.map(|_| range));
        }
        let mut remainders = remainders.iter();
        let mut ends = Vec::new();
        loop {
            if let Some(remainder) = remainders.next() {
                ends = scanner.starts(*remainder, range.clone())?;
            }
            let later_ends = &ends[ends.partition_point(|end| *end <= range.start)..];
            match self.choose_end(range.clone(), later_ends, scanner)? {
                end if end == range.end => return Ok(Some(range)),
                end => range.start = end,
            }
        }
    }
}
