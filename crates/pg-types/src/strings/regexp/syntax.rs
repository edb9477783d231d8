//! Parses regular expressions.

use std::rc::Rc;

use regex_syntax::hir::ClassUnicode;

use super::tree::{Constraint, Node, Preference, Quantifier};
use super::{classes, invalid, too_complex};
use crate::{Error, Result};

const DEPTH_MAX: usize = 64;
const REPETITIONS_MAX: u32 = 255;
const PATTERN_BYTES_MAX: usize = 100_000;
/// The limit on the ranges of characters in all classes of a pattern. The class `\w` has about 750.
const RANGES_MAX: usize = 300_000;

/// The flags of a regular expression.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Options {
    pub(crate) ignores_case: bool,
    /// Whether `.` and negated lists exclude the newline.
    pub(crate) stops_at_newline: bool,
    /// Whether `^` and `$` match at the ends of each line.
    pub(crate) anchors_at_newline: bool,
    /// Whether white space and comments are ignored.
    pub(crate) is_expanded: bool,
    /// Whether every character stands for itself.
    pub(crate) is_literal: bool,
}

impl Options {
    /// Applies a flag, and returns whether it exists.
    pub(super) fn apply(&mut self, flag: char) -> Result<bool> {
        match flag {
            'c' | 'i' => self.ignores_case = flag == 'i',
            'm' | 'n' | 'p' | 's' | 'w' => {
                self.stops_at_newline = matches!(flag, 'm' | 'n' | 'p');
                self.anchors_at_newline = matches!(flag, 'm' | 'n' | 'w');
            }
            't' | 'x' => self.is_expanded = flag == 'x',
            'q' => self.is_literal = true,
            'b' | 'e' => {
                let error = Error::unsupported(format!("the regular expression option \"{flag}\""));
                return Err(error.with_hint("Write an advanced regular expression, which is the default."));
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}

/// Returns the tree of a pattern, and the number of its groups.
pub(super) fn parse(source: &str, options: Options) -> Result<(Node, usize)> {
    if source.len() > PATTERN_BYTES_MAX {
        return Err(too_complex());
    }
    let mut parser =
        Parser { rest: source, options, group_count: 0, range_count: 0, depth: 0, is_in_lookaround: false };
    parser.prefix()?;
    if parser.options.is_literal {
        let characters = parser.rest.chars().map(|character| parser.literal(character));
        return Ok((Node::Sequence(characters.collect::<Result<_>>()?), 0));
    }
    let root = parser.alternation()?;
    if parser.rest.is_empty() { Ok((root, parser.group_count)) } else { Err(unbalanced_parentheses()) }
}

fn unbalanced_parentheses() -> Error {
    invalid("parentheses () not balanced")
}

fn unbalanced_brackets() -> Error {
    invalid("brackets [] not balanced")
}

fn invalid_escape() -> Error {
    invalid("invalid escape \\ sequence")
}

/// The meaning of an escape, or of a member of a bracket expression.
enum Element {
    Character(char),
    Class(ClassUnicode),
    Constraint(Constraint),
}

struct Parser<'a> {
    rest: &'a str,
    options: Options,
    group_count: usize,
    range_count: usize,
    depth: usize,
    is_in_lookaround: bool,
}

impl Parser<'_> {
    fn accept(&mut self, symbols: &str) -> bool {
        self.rest.strip_prefix(symbols).map(|rest| self.rest = rest).is_some()
    }

    fn next_character(&mut self) -> Option<char> {
        let character = self.rest.chars().next()?;
        self.rest = &self.rest[character.len_utf8()..];
        Some(character)
    }

    /// Reads at most `count` digits, if there are any. A number that is too large saturates.
    fn number(&mut self, radix: u32, count: usize) -> Option<u32> {
        let length = self.rest.chars().take(count).take_while(|digit| digit.is_digit(radix)).count();
        let digits;
        (digits, self.rest) = self.rest.split_at(length);
        (length > 0).then(|| u32::from_str_radix(digits, radix).unwrap_or(u32::MAX))
    }

    fn skip_comments(&mut self) {
        loop {
            if self.options.is_expanded {
                self.rest = self.rest.trim_start();
            }
            let terminator = match self.rest.as_bytes() {
                [b'#', ..] if self.options.is_expanded => '\n',
                [b'(', b'?', b'#', ..] => ')',
                _ => return,
            };
            self.rest = self.rest.split_once(terminator).map_or("", |(_, rest)| rest);
        }
    }

    /// Reads the director and the embedded options with which a pattern may start.
    fn prefix(&mut self) -> Result<()> {
        if self.options.is_literal {
            let Options { stops_at_newline, anchors_at_newline, is_expanded, .. } = self.options;
            let conflicts = stops_at_newline || anchors_at_newline || is_expanded;
            return if conflicts { Err(invalid("invalid argument to regex function")) } else { Ok(()) };
        }
        if self.accept("***=") {
            self.options.is_literal = true;
            return Ok(());
        }
        self.accept("***:");
        let Some(embedded) = self.rest.strip_prefix("(?").filter(|rest| rest.starts_with(char::is_alphabetic)) else {
            return Ok(());
        };
        let invalid_option = || invalid("invalid embedded option");
        let flags;
        (flags, self.rest) = embedded.split_once(')').ok_or_else(invalid_option)?;
        flags.chars().try_for_each(|flag| self.options.apply(flag)?.then_some(()).ok_or_else(invalid_option))
    }

    fn alternation(&mut self) -> Result<Node> {
        let first = self.branch()?;
        if !self.rest.starts_with('|') {
            return Ok(first);
        }
        let mut branches = vec![first];
        while self.accept("|") {
            branches.push(self.branch()?);
        }
        Ok(Node::Alternation(branches))
    }

    fn branch(&mut self) -> Result<Node> {
        let mut parts = Vec::new();
        loop {
            if self.quantifier()?.is_some() {
                return Err(invalid("quantifier operand invalid"));
            }
            if self.rest.starts_with(['|', ')']) {
                break;
            }
            let Some(first) = self.next_character() else { break };
            let atom = self.atom(first)?;
            let is_constraint = matches!(atom, Node::Constraint(_) | Node::Lookaround { .. });
            parts.push(match if is_constraint { None } else { self.quantifier()? } {
                Some(quantifier) => Node::Repetition(Box::new(atom), quantifier),
                None => atom,
            });
        }
        Ok(Node::Sequence(parts))
    }

    fn quantifier(&mut self) -> Result<Option<Quantifier>> {
        self.skip_comments();
        let start = self.rest;
        let bounds = match self.next_character() {
            Some('*') => Some((0, None, false)),
            Some('+') => Some((1, None, false)),
            Some('?') => Some((0, Some(1), false)),
            Some('{') => self.bounds()?,
            _ => None,
        };
        let Some((minimum, maximum, is_fixed)) = bounds else {
            self.rest = start;
            return Ok(None);
        };
        let preference = if self.accept("?") { Preference::Shortest } else { Preference::Longest };
        Ok(Some(Quantifier { minimum, maximum, preference: (!is_fixed).then_some(preference) }))
    }

    /// Reads the numbers after a brace, and returns them with whether there is only one. Other braces stand for themselves.
    fn bounds(&mut self) -> Result<Option<(u32, Option<u32>, bool)>> {
        let Some(minimum) = self.bound() else { return Ok(None) };
        let is_fixed = !self.accept(",");
        let maximum = if is_fixed { Some(minimum) } else { self.bound() };
        if !self.accept("}") || !(minimum..=REPETITIONS_MAX).contains(&maximum.unwrap_or(minimum)) {
            return Err(invalid("invalid repetition count(s)"));
        }
        Ok(Some((minimum, maximum, is_fixed)))
    }

    fn bound(&mut self) -> Option<u32> {
        self.skip_comments();
        let bound = self.number(10, usize::MAX);
        self.skip_comments();
        bound
    }

    fn atom(&mut self, first: char) -> Result<Node> {
        let element = match first {
            '(' => return self.parenthesized(),
            '^' if self.options.anchors_at_newline => Element::Constraint(Constraint::LineStart),
            '$' if self.options.anchors_at_newline => Element::Constraint(Constraint::LineEnd),
            '^' => Element::Constraint(Constraint::TextStart),
            '$' => Element::Constraint(Constraint::TextEnd),
            '[' if self.accept("[:<:]]") => Element::Constraint(Constraint::WordStart),
            '[' if self.accept("[:>:]]") => Element::Constraint(Constraint::WordEnd),
            '[' => Element::Class(self.bracket_expression()?),
            '.' => Element::Class(self.complement(ClassUnicode::empty())),
            '\\' => self.escape()?,
            _ => Element::Character(first),
        };
        match element {
            Element::Character(character) => self.literal(character),
            Element::Class(class) => self.class(class),
            Element::Constraint(constraint) => Ok(Node::Constraint(constraint)),
        }
    }

    fn literal(&mut self, character: char) -> Result<Node> {
        self.class(classes::range(character, character, self.options.ignores_case))
    }

    fn class(&mut self, class: ClassUnicode) -> Result<Node> {
        self.range_count += class.ranges().len();
        if self.range_count > RANGES_MAX { Err(too_complex()) } else { Ok(Node::Class(Rc::new(class))) }
    }

    fn complement(&self, mut class: ClassUnicode) -> ClassUnicode {
        if self.options.stops_at_newline {
            class.union(&classes::range('\n', '\n', false));
        }
        class.negate();
        class
    }

    fn parenthesized(&mut self) -> Result<Node> {
        if self.depth == DEPTH_MAX {
            return Err(too_complex());
        }
        let lookaround = ["?=", "?!", "?<=", "?<!"].into_iter().find(|symbols| self.accept(symbols));
        let captures = lookaround.is_none() && !self.accept("?:") && !self.is_in_lookaround;
        self.group_count += usize::from(captures);
        let number = self.group_count;
        let was_in_lookaround = self.is_in_lookaround;
        self.is_in_lookaround |= lookaround.is_some();
        self.depth += 1;
        let operand = Box::new(self.alternation()?);
        self.depth -= 1;
        self.is_in_lookaround = was_in_lookaround;
        match lookaround {
            _ if !self.accept(")") => Err(unbalanced_parentheses()),
            Some(kind) => {
                Ok(Node::Lookaround { operand, is_behind: kind.contains('<'), is_negated: kind.contains('!') })
            }
            None if captures => Ok(Node::Group(number, operand)),
            None => Ok(*operand),
        }
    }

    fn named_class(&self, name: &str) -> Result<ClassUnicode> {
        classes::named(name, self.options.ignores_case).ok_or_else(|| invalid("invalid character class"))
    }

    /// Reads what follows a backslash.
    fn escape(&mut self) -> Result<Element> {
        const CHARACTERS: [(char, char); 9] = [
            ('a', '\x07'),
            ('b', '\x08'),
            ('B', '\\'),
            ('e', '\x1b'),
            ('f', '\x0c'),
            ('n', '\n'),
            ('r', '\r'),
            ('t', '\t'),
            ('v', '\x0b'),
        ];
        const CLASSES: [(char, &str); 3] = [('d', "digit"), ('s', "space"), ('w', "word")];
        const CONSTRAINTS: [(char, Constraint); 6] = [
            ('A', Constraint::TextStart),
            ('Z', Constraint::TextEnd),
            ('m', Constraint::WordStart),
            ('M', Constraint::WordEnd),
            ('y', Constraint::WordBoundary),
            ('Y', Constraint::NoWordBoundary),
        ];
        if self.rest.starts_with(|first: char| first.is_ascii_digit()) {
            return self.octal_escape().map(Element::Character);
        }
        let letter = self.next_character().ok_or_else(invalid_escape)?;
        if let Some((_, character)) = CHARACTERS.iter().find(|(name, _)| *name == letter) {
            return Ok(Element::Character(*character));
        }
        if let Some((_, constraint)) = CONSTRAINTS.iter().find(|(name, _)| *name == letter) {
            return Ok(Element::Constraint(*constraint));
        }
        if let Some((_, name)) = CLASSES.iter().find(|(name, _)| name.eq_ignore_ascii_case(&letter)) {
            let mut class = self.named_class(name)?;
            if letter.is_ascii_uppercase() {
                class.negate();
            }
            return Ok(Element::Class(class));
        }
        let code = match letter {
            'c' => self.next_character().map(|character| u32::from(character) & 0x1f),
            'x' => self.number(16, usize::MAX),
            'u' | 'U' => {
                let count = if letter == 'u' { 4 } else { 8 };
                let length = self.rest.len();
                self.number(16, count).filter(|_| length - self.rest.len() == count)
            }
            _ => (!letter.is_ascii_alphabetic()).then_some(letter.into()),
        };
        code.and_then(char::from_u32).map(Element::Character).ok_or_else(invalid_escape)
    }

    /// Reads the digits after a backslash, which are octal unless they are a back reference.
    fn octal_escape(&mut self) -> Result<char> {
        let start = self.rest;
        let number = self.number(10, usize::MAX).unwrap_or(0) as usize;
        if !start.starts_with('0') && number <= self.group_count {
            return Err(Error::unsupported("a back reference in a regular expression")
                .with_hint("Compare the groups that regexp_match returns."));
        }
        if !start.starts_with('0') && number < 10 {
            return Err(invalid("invalid backreference number"));
        }
        self.rest = start;
        let count = if start.starts_with(['0', '1', '2', '3']) { 3 } else { 2 };
        self.number(8, count).and_then(char::from_u32).ok_or_else(invalid_escape)
    }

    /// Reads what follows an opening bracket.
    fn bracket_expression(&mut self) -> Result<ClassUnicode> {
        let invalid_range = || invalid("invalid character range");
        let is_negated = self.accept("^");
        let mut class = ClassUnicode::empty();
        loop {
            let first = self.member()?;
            let last = if self.is_at_range() && self.accept("-") { Some(self.member()?) } else { None };
            class.union(&match (first, last) {
                (Element::Class(members), None) => members,
                (Element::Character(only), None) => classes::range(only, only, self.options.ignores_case),
                (Element::Character(first), Some(Element::Character(last))) if first <= last && !self.is_at_range() => {
                    classes::range(first, last, self.options.ignores_case)
                }
                (Element::Constraint(_), _) => return Err(invalid_escape()),
                _ => return Err(invalid_range()),
            });
            if self.accept("]") {
                return Ok(if is_negated { self.complement(class) } else { class });
            }
        }
    }

    fn is_at_range(&self) -> bool {
        self.rest.starts_with('-') && !self.rest.starts_with("-]")
    }

    fn member(&mut self) -> Result<Element> {
        let Some((_, closing)) =
            [("[:", ":]"), ("[.", ".]"), ("[=", "=]")].into_iter().find(|pair| self.accept(pair.0))
        else {
            let character = self.next_character().ok_or_else(unbalanced_brackets)?;
            return if character == '\\' { self.escape() } else { Ok(Element::Character(character)) };
        };
        let name;
        (name, self.rest) = self.rest.split_once(closing).ok_or_else(unbalanced_brackets)?;
        match name.parse() {
            _ if closing == ":]" => self.named_class(name).map(Element::Class),
            Ok(character) => Ok(Element::Character(character)),
            Err(_) => Err(Error::unsupported("a named collating element").with_hint("Write the character itself.")),
        }
    }
}
