//! Matches what no automaton can: look-around, back-references, atomic groups and possessive quantifiers.
//!
//! [`super::java`] writes these as groups with names of their own, so that `regex_syntax` reads all the rest. What it has read is
//! compiled for a machine that tries alternatives one by one, as Java's does. That may take long: a search gives up in the end.

use std::ops::Range;

use datafusion::common::{DataFusionError, exec_datafusion_err};
use regex_syntax::hir::{Class, ClassUnicode, Hir, HirKind, Look, Repetition};

/// How the groups begin that stand for something else: `(?P<_7_ahead>`. Java's names have no underscore.
pub(super) const MARK: &str = "(?P<_";

/// Most steps of a search, most alternatives that it has left open, and most instructions of a program.
const STEPS_MAX: u32 = 20_000_000;
const OPEN_MAX: usize = 1 << 21;
const INSTRUCTIONS_MAX: usize = 100_000;

/// A search has come to one of its bounds.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct GaveUp;

impl From<GaveUp> for DataFusionError {
    fn from(_: GaveUp) -> Self {
        exec_datafusion_err!("a regular expression with look-around or back-references takes too long on this string")
    }
}

enum Instruction {
    Bytes(Box<[u8]>),
    Class(ClassUnicode),
    Look(Look),
    /// Goes on with the first, or else with the second.
    Split(usize, usize),
    Jump(usize),
    /// Notes the place in a slot.
    Save(usize),
    /// Fails at the place that a slot has: a repetition of nothing would never end.
    Moved(usize),
    /// The text of a group once more; whether in any case.
    Again(usize, bool),
    /// Runs what follows by itself, up to its `Match`, and goes on at this instruction.
    Apart(Apart, usize),
    Match,
}

/// What is matched once, with no way back into it.
#[derive(Clone, Copy)]
enum Apart {
    Atomic,
    /// Whether it is to match.
    Ahead(bool),
    /// The same, and how many bytes it has at most.
    Behind(bool, usize),
}

/// A compiled pattern.
pub(super) struct Program {
    instructions: Vec<Instruction>,
    /// For each group, the match first, its name and the first of its two slots.
    groups: Vec<(Option<Box<str>>, usize)>,
    slots: usize,
}

impl Program {
    /// Compiles a translated pattern.
    ///
    /// # Errors
    /// What is wrong with it.
    pub(super) fn compile(hir: &Hir) -> Result<Self, &'static str> {
        let slots = 2 * (hir.properties().explicit_captures_len() + 1);
        let mut program = Self { instructions: vec![Instruction::Save(0)], groups: vec![(None, 0)], slots };
        program.note_groups(hir);
        program.add(hir)?;
        program.instructions.extend([Instruction::Save(1), Instruction::Match]);
        Ok(program)
    }

    fn note_groups(&mut self, hir: &Hir) {
        if let HirKind::Capture(group) = hir.kind()
            && marked(group.name.as_deref()).is_none()
        {
            self.groups.push((group.name.clone(), 2 * group.index as usize));
        }
        hir.kind().subs().iter().for_each(|part| self.note_groups(part));
    }

    fn add(&mut self, hir: &Hir) -> Result<(), &'static str> {
        if self.instructions.len() > INSTRUCTIONS_MAX {
            return Err("it is too large");
        }
        match hir.kind() {
            HirKind::Empty => {}
            HirKind::Literal(literal) => self.instructions.push(Instruction::Bytes(literal.0.clone())),
            HirKind::Class(Class::Unicode(class)) => self.instructions.push(Instruction::Class(class.clone())),
            HirKind::Class(Class::Bytes(class)) => {
                self.instructions.push(Instruction::Class(class.to_unicode_class().ok_or("it matches raw bytes")?));
            }
            HirKind::Look(look) => self.instructions.push(Instruction::Look(*look)),
            HirKind::Concat(parts) => parts.iter().try_for_each(|part| self.add(part))?,
            HirKind::Alternation(parts) => self.add_alternatives(parts)?,
            HirKind::Repetition(repetition) => self.add_repetition(repetition)?,
            HirKind::Capture(group) => match marked(group.name.as_deref()) {
                Some(mark) => self.add_marked(mark, &group.sub)?,
                None => {
                    let slot = 2 * group.index as usize;
                    self.instructions.push(Instruction::Save(slot));
                    self.add(&group.sub)?;
                    self.instructions.push(Instruction::Save(slot + 1));
                }
            },
        }
        Ok(())
    }

    /// Room for an instruction that leads to one which is not there yet.
    fn reserve(&mut self) -> usize {
        self.instructions.push(Instruction::Match);
        self.instructions.len() - 1
    }

    fn add_alternatives(&mut self, parts: &[Hir]) -> Result<(), &'static str> {
        let Some((last, others)) = parts.split_last() else { return Ok(()) };
        let mut jumps = Vec::with_capacity(others.len());
        for part in others {
            let split = self.reserve();
            self.add(part)?;
            jumps.push(self.reserve());
            self.instructions[split] = Instruction::Split(split + 1, self.instructions.len());
        }
        self.add(last)?;
        let end = self.instructions.len();
        jumps.into_iter().for_each(|jump| self.instructions[jump] = Instruction::Jump(end));
        Ok(())
    }

    fn add_repetition(&mut self, Repetition { min, max, greedy, sub }: &Repetition) -> Result<(), &'static str> {
        (0..*min).try_for_each(|_| self.add(sub))?;
        let mut splits = Vec::new();
        if let Some(max) = max {
            for _ in *min..*max {
                splits.push(self.reserve());
                self.add(sub)?;
            }
        } else {
            let split = self.reserve();
            let slot = self.slots;
            self.slots += 1;
            self.instructions.push(Instruction::Save(slot));
            self.add(sub)?;
            self.instructions.extend([Instruction::Moved(slot), Instruction::Jump(split)]);
            splits.push(split);
        }
        let end = self.instructions.len();
        for split in splits {
            let (first, second) = if *greedy { (split + 1, end) } else { (end, split + 1) };
            self.instructions[split] = Instruction::Split(first, second);
        }
        Ok(())
    }

    fn add_marked(&mut self, mark: &str, within: &Hir) -> Result<(), &'static str> {
        if let Some((case, wanted)) = mark.split_once('.') {
            let named = self.groups.iter().find(|(name, _)| name.as_deref() == Some(wanted));
            let group = named.or_else(|| self.groups.get(wanted.parse::<usize>().ok()?));
            let (_, slot) = group.ok_or("it refers to a group that does not exist")?;
            self.instructions.push(Instruction::Again(*slot, case == "alike"));
            return Ok(());
        }
        let apart = match mark {
            "ahead" | "not_ahead" => Apart::Ahead(mark == "ahead"),
            "behind" | "not_behind" => {
                Apart::Behind(mark == "behind", within.properties().maximum_len().unwrap_or(usize::MAX))
            }
            _ => Apart::Atomic,
        };
        let start = self.reserve();
        self.add(within)?;
        self.instructions.push(Instruction::Match);
        self.instructions[start] = Instruction::Apart(apart, self.instructions.len());
        Ok(())
    }

    /// How many groups there are, with the match.
    pub(super) fn groups(&self) -> usize {
        self.groups.len()
    }

    /// The first match from a place on.
    pub(super) fn find_at(&self, text: &str, from: usize, group: usize) -> Result<Option<RegexMatch>, GaveUp> {
        let mut search = Search { program: self, text, slots: vec![None; self.slots], open: Vec::new(), steps: 0 };
        for start in (from..=text.len()).filter(|start| text.is_char_boundary(*start)) {
            if let Some(end) = search.run(0, start, None)? {
                let group = self.groups.get(group).and_then(|(_, slot)| search.range(*slot));
                return Ok(Some(RegexMatch { whole: start..end, group }));
            }
        }
        Ok(None)
    }
}

/// Where a match is, and the group that was asked for, if that took part.
pub(super) struct RegexMatch {
    pub(super) whole: Range<usize>,
    pub(super) group: Option<Range<usize>>,
}

/// What a group stands for, if it is none of the pattern's own.
fn marked(name: Option<&str>) -> Option<&str> {
    Some(name?.strip_prefix('_')?.split_once('_')?.1)
}

/// What is done when an attempt fails.
enum Open {
    /// Try an instruction at a place.
    Try(usize, usize),
    /// A slot has this again.
    Reset(usize, Option<usize>),
}

struct Search<'a> {
    program: &'a Program,
    text: &'a str,
    slots: Vec<Option<usize>>,
    open: Vec<Open>,
    steps: u32,
}

impl Search<'_> {
    fn range(&self, slot: usize) -> Option<Range<usize>> {
        Some(self.slots[slot]?..self.slots[slot + 1]?)
    }

    /// Where the instructions from one on match to from a place, which may have to be `until`. Its alternatives are closed
    /// afterwards; slots are as before unless it has matched, and are reset when what follows fails.
    fn run(&mut self, first: usize, from: usize, until: Option<usize>) -> Result<Option<usize>, GaveUp> {
        let base = self.open.len();
        let mut next = Some((first, from));
        loop {
            let (instruction, place) = match next {
                Some(next) => next,
                None if self.open.len() == base => return Ok(None),
                None => match self.open.pop() {
                    Some(Open::Try(instruction, place)) => (instruction, place),
                    Some(Open::Reset(slot, before)) => {
                        self.slots[slot] = before;
                        continue;
                    }
                    None => return Ok(None),
                },
            };
            self.steps += 1;
            if self.steps > STEPS_MAX || self.open.len() > OPEN_MAX {
                return Err(GaveUp);
            }
            if matches!(self.program.instructions[instruction], Instruction::Match)
                && until.is_none_or(|end| end == place)
            {
                let own = self.open.split_off(base);
                self.open.extend(own.into_iter().filter(|open| matches!(open, Open::Reset(..))));
                return Ok(Some(place));
            }
            next = self.step(instruction, place)?;
        }
    }

    /// The instruction and the place to go on with; none if this one fails.
    fn step(&mut self, instruction: usize, place: usize) -> Result<Option<(usize, usize)>, GaveUp> {
        let text = self.text;
        let program = self.program;
        let (before, rest) = text.split_at(place);
        let passed = match &program.instructions[instruction] {
            Instruction::Bytes(bytes) => rest.as_bytes().starts_with(bytes).then_some(bytes.len()),
            Instruction::Class(class) => rest.chars().next().filter(|next| has(class, *next)).map(char::len_utf8),
            Instruction::Look(look) => holds(*look, before.chars().next_back(), rest.chars().next()).then_some(0),
            Instruction::Split(first, second) => {
                self.open.push(Open::Try(*second, place));
                return Ok(Some((*first, place)));
            }
            Instruction::Jump(to) => return Ok(Some((*to, place))),
            Instruction::Save(slot) => {
                self.open.push(Open::Reset(*slot, self.slots[*slot].replace(place)));
                Some(0)
            }
            Instruction::Moved(slot) => (self.slots[*slot] != Some(place)).then_some(0),
            Instruction::Again(slot, in_any_case) => self.range(*slot).and_then(|range| {
                let earlier = text.get(range)?;
                let next = rest.get(..earlier.len())?;
                (next == earlier || (*in_any_case && next.eq_ignore_ascii_case(earlier))).then_some(next.len())
            }),
            Instruction::Apart(apart, to) => {
                return Ok(self.apart(*apart, instruction + 1, place)?.map(|place| (*to, place)));
            }
            Instruction::Match => None,
        };
        Ok(passed.map(|bytes| (instruction + 1, place + bytes)))
    }

    /// The place behind what is matched by itself.
    fn apart(&mut self, apart: Apart, first: usize, place: usize) -> Result<Option<usize>, GaveUp> {
        match apart {
            Apart::Atomic => self.run(first, place, None),
            Apart::Ahead(wanted) => Ok((self.run(first, place, None)?.is_some() == wanted).then_some(place)),
            Apart::Behind(wanted, bytes) => {
                for start in (place.saturating_sub(bytes)..=place).rev() {
                    if self.text.is_char_boundary(start) && self.run(first, start, Some(place))?.is_some() {
                        return Ok(wanted.then_some(place));
                    }
                }
                Ok((!wanted).then_some(place))
            }
        }
    }
}

fn has(class: &ClassUnicode, character: char) -> bool {
    let ranges = class.ranges();
    ranges.get(ranges.partition_point(|range| range.end() < character)).is_some_and(|range| range.start() <= character)
}

/// Whether a border lies between two characters.
fn holds(look: Look, before: Option<char>, next: Option<char>) -> bool {
    let is_word = |side: Option<char>| side.is_some_and(|side| side.is_ascii_alphanumeric() || side == '_');
    match look {
        Look::Start => before.is_none(),
        Look::End => next.is_none(),
        Look::StartLF | Look::StartCRLF => before.is_none_or(|before| before == '\n'),
        Look::EndLF | Look::EndCRLF => next.is_none_or(|next| next == '\n'),
        Look::WordAsciiNegate | Look::WordUnicodeNegate => is_word(before) == is_word(next),
        // Java has no other borders than those of words.
        _ => is_word(before) != is_word(next),
    }
}
