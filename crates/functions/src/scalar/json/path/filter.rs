//! JSON path filters, such as `[?(@.price < 10 && @.kind == 'book')]`. `@` is the value being tested, and `$` is the
//! document.
//!
//! A missing value is unordered and equal to nothing, so only `!=` and `nin` are true for it.

use std::borrow::Cow;
use std::cmp::Ordering;

use super::{Evaluation, Path, PathResult, quoted};
use crate::scalar::json::value::{Json, write_text};
use crate::scalar::regular::matches_whole;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Filter {
    /// `||`
    Any(Vec<Filter>),
    /// `&&`
    All(Vec<Filter>),
    /// `!`
    Not(Box<Filter>),
    /// A bare path, which tests for existence.
    Exists(Operand),
    Compare(Operand, Comparison, Operand),
    /// `=~ /pattern/i`
    Matches(Operand, String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Operand {
    /// A literal, serialized as JSON.
    Constant(String),
    /// `@…`
    Here(Path),
    /// `$…`
    Document(Path),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Comparison {
    Equal,
    Unequal,
    /// The required ordering, and whether equal values also match.
    Order(Ordering, bool),
    In,
    NotIn,
    Contains,
    Size,
    Empty,
}

/// The comparison operators. Each is listed before any operator that is a prefix of it.
const COMPARISONS: [(&str, Comparison); 11] = [
    ("==", Comparison::Equal),
    ("!=", Comparison::Unequal),
    ("<=", Comparison::Order(Ordering::Less, true)),
    ("<", Comparison::Order(Ordering::Less, false)),
    (">=", Comparison::Order(Ordering::Greater, true)),
    (">", Comparison::Order(Ordering::Greater, false)),
    ("in", Comparison::In),
    ("nin", Comparison::NotIn),
    ("contains", Comparison::Contains),
    ("size", Comparison::Size),
    ("empty", Comparison::Empty),
];

impl Filter {
    /// Parses the filter after `[?`. Returns it and the input after the closing `]`.
    pub(super) fn parse(text: &str, depth: u8) -> Result<(Self, &str), String> {
        let mut reader = Reader { rest: text };
        let filter = reader.condition(depth)?;
        reader.expect("]")?;
        Ok((filter, reader.rest))
    }

    pub(super) fn passes(&self, here: &str, evaluation: &Evaluation<'_>) -> bool {
        if !evaluation.visit(0) {
            return false;
        }
        match self {
            Self::Any(filters) => filters.iter().any(|filter| filter.passes(here, evaluation)),
            Self::All(filters) => filters.iter().all(|filter| filter.passes(here, evaluation)),
            Self::Not(filter) => !filter.passes(here, evaluation),
            Self::Exists(operand) => operand.text(here, evaluation).is_some(),
            Self::Compare(left, comparison, right) => {
                let texts = [left, right].map(|operand| operand.text(here, evaluation));
                match texts.each_ref().map(|text| Json::parse(text.as_deref()?)) {
                    [Some(left), Some(right)] => comparison.holds(&left, &right),
                    _ => matches!(comparison, Comparison::Unequal | Comparison::NotIn),
                }
            }
            Self::Matches(operand, pattern) => match operand.text(here, evaluation).as_deref().and_then(Json::parse) {
                Some(Json::Text(text)) => matches_whole(pattern, &text) == Some(true),
                Some(Json::Number(text)) => matches_whole(pattern, text) == Some(true),
                _ => false,
            },
        }
    }
}

impl Operand {
    /// Returns the operand's value as JSON, or `None` if it is missing.
    fn text<'a>(&'a self, here: &'a str, evaluation: &Evaluation<'a>) -> Option<Cow<'a, str>> {
        let found = match self {
            Self::Constant(text) if evaluation.visit(text.len()) => PathResult::One(text),
            Self::Constant(_) => PathResult::LimitExceeded,
            Self::Here(path) => path.find_from(here, evaluation),
            Self::Document(path) => path.find_from(evaluation.document, evaluation),
        };
        match found {
            // The enclosing path reports an exceeded limit.
            PathResult::Error(_) | PathResult::LimitExceeded => None,
            PathResult::One(text) => Some(text.into()),
            PathResult::Many(parts) => (!parts.is_empty()).then(|| format!("[{}]", parts.join(",")).into()),
            PathResult::Made(text) => Some(text.into()),
        }
    }
}

impl Comparison {
    fn holds(self, left: &Json<'_>, right: &Json<'_>) -> bool {
        let has = |list: &Json<'_>, value| matches!(list, Json::List(all) if all.iter().any(|one| equal(one, value)));
        match (self, left, right) {
            (Self::Equal, ..) => equal(left, right),
            (Self::Unequal, ..) => !equal(left, right),
            (Self::Order(wanted, or_equal), ..) => {
                order(left, right).is_some_and(|order| order == wanted || (or_equal && order.is_eq()))
            }
            (Self::In, ..) => has(right, left),
            (Self::NotIn, ..) => !has(right, left),
            (Self::Contains, Json::Text(text), Json::Text(part)) => text.contains(part.as_ref()),
            (Self::Contains, ..) => has(left, right),
            (Self::Size, _, Json::Number(wanted)) => size(left).is_some_and(|size| wanted.parse() == Ok(size)),
            (Self::Empty, _, Json::Bool(wanted)) => size(left).is_some_and(|size| (size == 0) == *wanted),
            (Self::Size | Self::Empty, ..) => false,
        }
    }
}

fn size(value: &Json<'_>) -> Option<usize> {
    match value {
        Json::Text(text) => Some(text.chars().count()),
        Json::List(elements) => Some(elements.len()),
        _ => None,
    }
}

/// Tests equality. As in Flink, a number equals a string that parses to the same number.
fn equal(left: &Json<'_>, right: &Json<'_>) -> bool {
    match (left, right) {
        (Json::Number(number), Json::Text(text)) | (Json::Text(text), Json::Number(number)) => {
            order_of_numbers(number, text) == Some(Ordering::Equal)
        }
        (Json::Number(left), Json::Number(right)) => order_of_numbers(left, right) == Some(Ordering::Equal),
        _ => left == right,
    }
}

fn order(left: &Json<'_>, right: &Json<'_>) -> Option<Ordering> {
    match (left, right) {
        (Json::Number(left), Json::Number(right)) => order_of_numbers(left, right),
        (Json::Text(left), Json::Text(right)) => Some(left.cmp(right)),
        _ => None,
    }
}

/// Compares two numbers. Integers are compared exactly, because ids can exceed the precision of a DOUBLE.
fn order_of_numbers(left: &str, right: &str) -> Option<Ordering> {
    match (left.parse::<i128>(), right.parse::<i128>()) {
        (Ok(left), Ok(right)) => Some(left.cmp(&right)),
        _ => left.parse::<f64>().ok()?.partial_cmp(&right.parse().ok()?),
    }
}

/// A recursive-descent parser for filters.
struct Reader<'a> {
    rest: &'a str,
}

impl<'a> Reader<'a> {
    /// Skips whitespace, then consumes `wanted` if it is next, ignoring case. Returns whether it was found.
    fn skip(&mut self, wanted: &str) -> bool {
        self.rest = self.rest.trim_start();
        let next = self.rest.split_at_checked(wanted.len()).filter(|(next, _)| next.eq_ignore_ascii_case(wanted));
        next.map(|(_, rest)| self.rest = rest).is_some()
    }

    fn expect(&mut self, wanted: &str) -> Result<(), String> {
        if self.skip(wanted) { Ok(()) } else { Err(self.expected(wanted)) }
    }

    fn expected(&self, what: &str) -> String {
        format!("expected {what} before {}", if self.rest.is_empty() { "the end" } else { self.rest })
    }

    fn take(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.rest = rest;
        taken
    }

    /// Parses a disjunction of conjunctions, such as `a && b || c`.
    fn either(&mut self, depth: u8) -> Result<Filter, String> {
        let mut any = Vec::new();
        while any.is_empty() || self.skip("||") {
            let mut all = Vec::new();
            while all.is_empty() || self.skip("&&") {
                all.push(self.condition(depth)?);
            }
            any.push(Filter::All(all));
        }
        Ok(Filter::Any(any))
    }

    fn condition(&mut self, depth: u8) -> Result<Filter, String> {
        let depth = depth.checked_sub(1).ok_or("filters are nested too deeply")?;
        if self.skip("!") {
            return Ok(Filter::Not(Box::new(self.condition(depth)?)));
        }
        if self.skip("(") {
            let within = self.either(depth)?;
            self.expect(")")?;
            return Ok(within);
        }
        let left = self.operand(depth)?;
        if self.skip("=~") {
            return Ok(Filter::Matches(left, self.pattern()?));
        }
        match COMPARISONS.into_iter().find(|(written, _)| self.skip(written)) {
            Some((_, comparison)) => Ok(Filter::Compare(left, comparison, self.operand(depth)?)),
            None if matches!(left, Operand::Constant(_)) => Err(self.expected("a comparison")),
            None => Ok(Filter::Exists(left)),
        }
    }

    fn operand(&mut self, depth: u8) -> Result<Operand, String> {
        if self.skip("@") {
            return Path::of_steps(self.word(), depth).map(Operand::Here);
        }
        if self.skip("$") {
            return Path::of_steps(self.word(), depth).map(Operand::Document);
        }
        if !self.skip("[") {
            return self.scalar().map(Operand::Constant);
        }
        let mut elements = Vec::new();
        while !self.skip("]") {
            if !elements.is_empty() {
                self.expect(",")?;
            }
            elements.push(self.scalar()?);
        }
        Ok(Operand::Constant(format!("[{}]", elements.join(","))))
    }

    /// Parses a string, a number, `true`, `false` or `null`, and returns it as JSON.
    fn scalar(&mut self) -> Result<String, String> {
        self.rest = self.rest.trim_start();
        let mut json = String::new();
        if let Some((text, rest)) = quoted(self.rest) {
            self.rest = rest;
            write_text(&text, &mut json);
            return Ok(json);
        }
        let malformed = self.expected("a value or a path");
        Json::parse(self.word()).ok_or(malformed)?.write(&mut json);
        Ok(json)
    }

    /// Consumes the input up to the next space, delimiter or operator outside nested brackets, parentheses and quotes.
    fn word(&mut self) -> &'a str {
        let mut rest = self.rest;
        let mut open = 0_usize;
        while let Some(next) = rest.chars().next() {
            match next {
                '[' | '(' => open += 1,
                ']' | ')' if open > 0 => open -= 1,
                ']' | ')' | ' ' | ',' | '=' | '!' | '<' | '>' | '&' | '|' if open == 0 => break,
                _ => {}
            }
            rest = quoted(rest).map_or(&rest[next.len_utf8()..], |(_, after)| after);
        }
        self.take(self.rest.len() - rest.len())
    }

    /// Parses `/pattern/flags`.
    fn pattern(&mut self) -> Result<String, String> {
        self.expect("/")?;
        let mut escaped = false;
        let is_end = |byte: u8| {
            let is_end = byte == b'/' && !escaped;
            escaped = byte == b'\\' && !escaped;
            is_end
        };
        let end = self.rest.bytes().position(is_end).ok_or("unterminated regular expression")?;
        let written = self.take(end);
        self.expect("/")?;
        let flags = self.take(self.rest.bytes().take_while(u8::is_ascii_alphabetic).count());
        let pattern = format!("(?{flags}:{written})");
        matches_whole(&pattern, "").ok_or_else(|| format!("/{written}/{flags} is not a valid regular expression"))?;
        Ok(pattern)
    }
}
