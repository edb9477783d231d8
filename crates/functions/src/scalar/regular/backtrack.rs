//! A backtracking matcher for the regex features that the `regex` crate lacks: look-around, back-references, atomic
//! groups and possessive quantifiers.
//!
//! [`super::java`] encodes these features as marker groups with reserved names, so that `regex_syntax` can parse the
//! pattern. The parsed pattern is compiled for a virtual machine that tries alternatives in order, like Java's matcher.
//! Backtracking can be very slow, so a search is aborted when it exceeds its limits.
//!
//! With the feature `compare-fancy-regex`, the tests show why `fancy-regex` cannot replace this matcher.

use std::ops::Range;

use datafusion::common::{DataFusionError, exec_datafusion_err};
use regex_syntax::hir::{Class, ClassUnicode, Hir, HirKind, Look, Repetition};

use crate::budget;

/// The prefix of a marker group, such as `(?P<_7_ahead>`. Java's group names cannot contain an underscore.
pub(super) const MARK: &str = "(?P<_";

/// Limits on the steps of a search, the size of its backtracking stack, and the instructions of a program.
const STEPS_MAX: u32 = 20_000_000;
const OPEN_MAX: usize = 1 << 21;
const INSTRUCTIONS_MAX: usize = 100_000;
/// The maximum total size of the literals and character classes of a program.
const OPERAND_BYTES_MAX: usize = 16 << 20;

/// The error returned when a search exceeds one of its limits.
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
    /// Continues at the first instruction, and backtracks to the second on failure.
    Split(usize, usize),
    Jump(usize),
    /// Saves the current position in a slot.
    Save(usize),
    /// Fails if the position equals the one in the slot, which stops a loop that matches the empty string.
    Moved(usize),
    /// A back-reference: the group's first slot, and whether to ignore case.
    Again(usize, bool),
    /// Runs the following instructions up to their `Match` as an independent subpattern, then continues at the given
    /// instruction.
    Apart(Apart, usize),
    Match,
}

/// A subpattern that is matched once and never re-entered by backtracking.
#[derive(Clone, Copy)]
enum Apart {
    Atomic,
    /// A look-ahead, which is positive if the flag is true.
    Ahead(bool),
    /// A look-behind: whether it is positive, and its maximum length in bytes.
    Behind(bool, usize),
}

/// A compiled pattern.
pub(super) struct Program {
    instructions: Vec<Instruction>,
    /// The name of each group and the first of its two slots. Group 0 is the whole match.
    groups: Vec<(Option<Box<str>>, usize)>,
    slots: usize,
    operand_bytes: usize,
}

impl Program {
    /// Compiles a translated pattern.
    ///
    /// # Errors
    /// Returns the reason if the pattern cannot be compiled.
    pub(super) fn compile(hir: &Hir) -> Result<Self, &'static str> {
        let slots = 2 * (hir.properties().explicit_captures_len() + 1);
        let mut program =
            Self { instructions: vec![Instruction::Save(0)], groups: vec![(None, 0)], slots, operand_bytes: 0 };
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
        let bytes = match hir.kind() {
            HirKind::Literal(literal) => literal.0.len(),
            HirKind::Class(Class::Unicode(class)) => size_of_val(class.ranges()),
            _ => 0,
        };
        budget::charge(size_of::<Instruction>() + bytes);
        self.operand_bytes += bytes;
        if self.instructions.len() > INSTRUCTIONS_MAX || self.operand_bytes > OPERAND_BYTES_MAX {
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

    /// Adds a placeholder for an instruction whose jump target is not yet known, and returns its index.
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

    /// Returns the number of groups, including the whole match.
    pub(super) fn groups(&self) -> usize {
        self.groups.len()
    }

    /// Returns the first match at or after byte offset `from`.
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

/// The byte ranges of a match and of the requested group, if that group participated.
pub(super) struct RegexMatch {
    pub(super) whole: Range<usize>,
    pub(super) group: Option<Range<usize>>,
}

/// Returns the feature that a marker group encodes, or `None` for an ordinary group.
fn marked(name: Option<&str>) -> Option<&str> {
    Some(name?.strip_prefix('_')?.split_once('_')?.1)
}

/// An entry on the backtracking stack.
enum Open {
    /// Resume at this instruction and position.
    Try(usize, usize),
    /// Restore a slot to its previous value.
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

    /// Runs the program from instruction `first` at position `from` and returns the end of the match. If `until` is
    /// set, the match must end there.
    ///
    /// On success, the untried alternatives are discarded, but the slots are still restored if the caller backtracks.
    /// On failure, the slots are unchanged.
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

    /// Executes one instruction. Returns the next instruction and position, or `None` if it fails.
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

    /// Matches an atomic group or a look-around and returns the position at which to continue.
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

/// Returns whether the assertion `look` holds between two characters.
fn holds(look: Look, before: Option<char>, next: Option<char>) -> bool {
    let is_word = |side: Option<char>| side.is_some_and(|side| side.is_ascii_alphanumeric() || side == '_');
    match look {
        Look::Start => before.is_none(),
        Look::End => next.is_none(),
        Look::StartLF | Look::StartCRLF => before.is_none_or(|before| before == '\n'),
        Look::EndLF | Look::EndCRLF => next.is_none_or(|next| next == '\n'),
        Look::WordAsciiNegate | Look::WordUnicodeNegate => is_word(before) == is_word(next),
        // The only other assertion in Java is the word boundary.
        _ => is_word(before) != is_word(next),
    }
}

#[cfg(test)]
mod tests {
    use super::super::java::translate;
    use super::*;

    fn find(java: &str, text: &str) -> Result<Option<RegexMatch>, GaveUp> {
        let hir = regex_syntax::parse(&translate(java).unwrap()).unwrap();
        Program::compile(&hir).unwrap().find_at(text, 0, 1)
    }

    /// Patterns and strings, with group 1 in Java 17, which tries the shortest look-behind first.
    const LOOK_BEHINDS: [(&str, &str, &str); 2] = [(r"(?<=(\d{1,3}))px", "120px", "0"), ("(?<=(a?b))c", "abc", "b")];
    /// In a string of `a`s, the look-ahead reads the rest of the string at every position.
    const QUADRATIC: &str = "(?=.*@)a";

    #[test]
    fn groups_in_a_look_behind_capture_as_in_java() {
        for (pattern, text, expected) in LOOK_BEHINDS {
            assert_eq!(&text[find(pattern, text).unwrap().unwrap().group.unwrap()], expected);
        }
    }

    #[test]
    fn the_limit_covers_the_work_inside_a_look_ahead() {
        assert!(matches!(find(QUADRATIC, &"a".repeat(5_000)), Err(GaveUp)));
    }

    #[cfg(feature = "compare-fancy-regex")]
    #[test]
    fn fancy_regex_captures_the_longest_look_behind_unlike_java() {
        let groups = LOOK_BEHINDS.map(|(pattern, text, _)| {
            fancy_regex::Regex::new(pattern).unwrap().captures(text).unwrap().unwrap().get(1).unwrap().as_str()
        });
        assert_eq!(groups, ["120", "ab"]);
    }

    /// The library counts the positions but not the work at each, so a limit that admits ordinary searches in long
    /// strings does not stop a quadratic search.
    #[cfg(feature = "compare-fancy-regex")]
    #[test]
    fn fancy_regex_does_not_limit_the_work_inside_a_look_ahead() {
        let text = "a".repeat(5_000);
        let regex = fancy_regex::RegexBuilder::new(QUADRATIC).backtrack_limit(2 * text.len()).build().unwrap();
        assert!(!regex.is_match(text.as_str()).unwrap());
    }
}
