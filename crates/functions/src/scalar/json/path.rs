//! Parses and evaluates JSON paths, such as `lax $.a.b[0]`, `$.list[*].name`, `$.list[0:2]`, `$['a key']`, `$..name`,
//! `$.list[?(@.n > 1)]` and `$.list.length()`.
//!
//! The document is not parsed into a tree. Each step skips the values that it does not select, and matches are slices
//! of the document. `lax` and `strict` (the default, as in Flink) differ in how they treat a missing value.

mod ending;
mod evaluation;
mod filter;

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::index::IndexedValue;
use super::value::Kind;
use ending::Ending;
use evaluation::Evaluation;
use filter::Filter;

const MISSING: &str = "the path does not exist";

/// A compiled path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Path {
    pub(super) lax: bool,
    steps: Vec<Step>,
    ending: Option<Ending>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    /// `.name`, `['name']`
    Member(String),
    /// `[2]`. A negative index counts from the end.
    Element(i64),
    /// `[0, -1]`: several indexes, each interpreted as in `Element`.
    Elements(Vec<i64>),
    /// `[1:3]`, `[-2:]`: a range of indexes with an exclusive end.
    Slice(Option<i64>, Option<i64>),
    /// `.*`, `[*]`
    All,
    /// `..`: the value, and the lists and objects within it at any depth.
    Descend,
    /// `[?(…)]`: the matching elements of a list, or an object itself if it matches.
    Filter(Filter),
}

impl Step {
    /// Returns whether the step selects at most one value.
    fn is_definite(&self) -> bool {
        matches!(self, Step::Member(_) | Step::Element(_))
    }
}

/// The result of evaluating a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PathResult<'a> {
    /// A failure, for example because the document is invalid JSON or a part of the path is missing.
    Error(&'static str),
    /// The evaluation exceeded a limit. Neither `lax` nor `ON ERROR` suppresses this.
    LimitExceeded,
    /// One value.
    One(&'a str),
    /// The matches of a path that can select multiple values.
    Many(Vec<&'a str>),
    /// A computed value that is not a slice of the document.
    Made(String),
}

impl Path {
    /// Parses a path.
    ///
    /// # Errors
    /// Returns a description of the syntax error.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let trimmed = text.trim();
        let mode = |word: &str| {
            let (start, rest) = trimmed.split_at_checked(word.len())?;
            (start.eq_ignore_ascii_case(word) && rest.starts_with(char::is_whitespace)).then(|| rest.trim_start())
        };
        let (lax, rest) = match (mode("lax"), mode("strict")) {
            (Some(rest), _) => (true, rest),
            (None, Some(rest)) => (false, rest),
            (None, None) => (false, trimmed),
        };
        // `a.b` is short for `$.a.b`.
        let below = format!(".{rest}");
        Ok(Self { lax, ..Self::of_steps(rest.strip_prefix('$').unwrap_or(&below), FILTERS_DEPTH_MAX)? })
    }

    /// Parses the steps after `$` or `@`. Filters may nest up to `depth` levels.
    fn of_steps(mut rest: &str, depth: u8) -> Result<Self, String> {
        let mut path = Self { lax: false, steps: Vec::new(), ending: None };
        while !rest.is_empty() {
            path.ending = Ending::parse(rest)?;
            if path.ending.is_some() {
                break;
            }
            let (step, after) = step(rest, depth)?;
            path.steps.push(step);
            rest = after;
        }
        Ok(path)
    }

    /// Evaluates the path on a JSON document.
    pub(super) fn find<'a>(&self, text: &'a str) -> PathResult<'a> {
        let Ok(document) = serde_json::from_str::<&RawValue>(text) else {
            return PathResult::Error("the input is not valid JSON");
        };
        self.find_from(document.get(), &Evaluation::new(document.get()))
    }

    /// Returns whether the path consists only of names and of indexes from the start.
    pub(super) fn is_simple(&self) -> bool {
        self.ending.is_none() && self.steps.iter().all(|step| matches!(step, Step::Member(_) | Step::Element(0..)))
    }

    /// Evaluates a [simple](Path::is_simple) path on an indexed document.
    pub(super) fn find_indexed<'a>(&self, document: IndexedValue<'_, 'a>) -> PathResult<'a> {
        let found = self.steps.iter().try_fold(document, |value, step| match step {
            Step::Member(name) => value.member(name),
            Step::Element(index) => value.element(usize::try_from(*index).ok()?),
            _ => None,
        });
        found.map_or(PathResult::Error(MISSING), |value| PathResult::One(value.raw()))
    }

    /// Evaluates the path relative to `start`, a value within the document.
    fn find_from<'a>(&self, start: &'a str, evaluation: &Evaluation<'_>) -> PathResult<'a> {
        let mut found = vec![start];
        let mut definite = true;
        let mut descended = false;
        for step in &self.steps {
            let mut next = Vec::new();
            for value in found {
                let indexes = if let Step::Elements(indexes) = step { indexes.len() } else { 0 };
                if !evaluation.visit(value.len() + indexes) {
                    return PathResult::LimitExceeded;
                }
                match (step, Kind::of(value)) {
                    (Step::Descend, _) => descend(value, DEPTH_MAX, evaluation, &mut next),
                    (Step::Filter(_), Kind::Scalar | Kind::Null) if definite => {
                        return PathResult::Error("a filter requires an array or an object");
                    }
                    // After `..`, the elements of a list are already visited individually.
                    (Step::Filter(filter), Kind::List) if !descended => {
                        let elements = Children::of(value, &Step::All).into_iter();
                        next.extend(elements.filter(|element| filter.passes(element, evaluation)));
                    }
                    (Step::Filter(filter), Kind::Object) if filter.passes(value, evaluation) => next.push(value),
                    (Step::Filter(_), _) => {}
                    _ => next.extend(Children::of(value, step)),
                }
                if !evaluation.allows_matches(next.len()) {
                    return PathResult::LimitExceeded;
                }
            }
            definite &= step.is_definite();
            // After a step that can select multiple values, a value without the member is skipped instead.
            if definite && next.is_empty() {
                return PathResult::Error(MISSING);
            }
            (found, descended) = (next, *step == Step::Descend);
        }
        let bytes: usize = found.iter().map(|value| value.len()).sum();
        let passes = if let Some(Ending::Members(names)) = &self.ending { names.len() } else { 1 };
        if !evaluation.allows_length(bytes) || !evaluation.visit(bytes * passes + self.steps.len()) {
            return PathResult::LimitExceeded;
        }
        match (&self.ending, found.as_slice()) {
            (None, [only]) if definite => PathResult::One(only),
            (None, _) => PathResult::Many(found),
            (Some(ending), [only]) if definite => ending.of_one(only),
            (Some(ending), _) => ending.of_many(&found, self.steps.contains(&Step::Descend)),
        }
    }
}

/// Maximum depth to which `..` descends.
const DEPTH_MAX: u8 = 128;

/// Maximum nesting depth of filters and their parentheses.
const FILTERS_DEPTH_MAX: u8 = 16;

/// Appends `value` if it is a list or an object, followed by the lists and objects nested in it.
fn descend<'a>(value: &'a str, depth: u8, evaluation: &Evaluation<'_>, found: &mut Vec<&'a str>) {
    if let (Kind::List | Kind::Object, Some(depth)) = (Kind::of(value), depth.checked_sub(1))
        && evaluation.visit(value.len())
    {
        found.push(value);
        Children::of(value, &Step::All).into_iter().for_each(|child| descend(child, depth, evaluation, found));
    }
}

fn step(text: &str, depth: u8) -> Result<(Step, &str), String> {
    if text.starts_with("..") {
        return Ok((Step::Descend, &text[1..]));
    }
    // `$.['a key']` is equivalent to `$['a key']`.
    let rest = text.strip_prefix(".[").map_or(text, |_| &text[1..]);
    if let Some(rest) = rest.strip_prefix('[') {
        if let Some(condition) = rest.trim_start().strip_prefix('?') {
            return Filter::parse(condition, depth).map(|(filter, rest)| (Step::Filter(filter), rest));
        }
        let Some((inside, rest)) = bracketed(rest) else { return Err(format!("[{rest} is unterminated")) };
        let step = match (quoted(inside.trim()), inside.trim()) {
            (Some((name, "")), _) => Step::Member(name),
            (_, "*") => Step::All,
            (_, places) => match elements(places) {
                Some(step) => step,
                None => return Err(format!("[{places}] is not an index, a quoted name or [*]")),
            },
        };
        return Ok((step, rest));
    }
    match rest.strip_prefix('.') {
        Some(rest) if rest.starts_with('*') => Ok((Step::All, &rest[1..])),
        Some(rest) => name(rest).map(|(name, rest)| (Step::Member(name), rest)),
        None => Err(format!("{rest} is neither .name nor [n]")),
    }
}

/// Parses a leading quoted string. Returns its content and the remaining input.
fn quoted(text: &str) -> Option<(String, &str)> {
    let mut characters = text.chars();
    let quote = characters.next().filter(|first| matches!(first, '\'' | '"'))?;
    let mut inside = String::new();
    loop {
        match characters.next()? {
            character if character == quote => return Some((inside, characters.as_str())),
            '\\' => match characters.next()? {
                quote @ ('\'' | '"') => inside.push(quote),
                other => inside.extend(['\\', other]),
            },
            character => inside.push(character),
        }
    }
}

/// Parses the content of brackets as an index, a list of indexes or a slice.
fn elements(text: &str) -> Option<Step> {
    if let Some((from, to)) = text.split_once(':') {
        let end = |text: &str| match text.trim() {
            "" => Some(None),
            place => place.parse().ok().map(Some),
        };
        return Some(Step::Slice(end(from)?, end(to)?));
    }
    let places = text.split(',').map(|place| place.trim().parse().ok()).collect::<Option<Vec<i64>>>()?;
    Some(if let [place] = places.as_slice() { Step::Element(*place) } else { Step::Elements(places) })
}

/// Resolves an index into a list of `length` elements. A negative index counts from the end.
fn place(number: i64, length: usize) -> Option<usize> {
    match usize::try_from(number) {
        Ok(place) => Some(place),
        Err(_) => length.checked_sub(usize::try_from(number.unsigned_abs()).ok()?),
    }
}

fn name(text: &str) -> Result<(String, &str), String> {
    let end = text.find(['.', '[', '(', ')', ' ']).unwrap_or(text.len());
    match text.split_at(end) {
        ("", _) => Err("a name is missing after a dot".to_owned()),
        (_, rest) if rest.starts_with(['(', ')', ' ']) => Err(format!("{rest} cannot follow a name")),
        (name, rest) => Ok((name.to_owned(), rest)),
    }
}

/// Splits `text` at the first closing bracket outside quotes.
fn bracketed(text: &str) -> Option<(&str, &str)> {
    let mut quote = None;
    let mut escaped = false;
    for (at, character) in text.char_indices() {
        match (quote, character) {
            _ if escaped => escaped = false,
            (Some(_), '\\') => escaped = true,
            (Some(open), character) if open == character => quote = None,
            (None, '\'' | '"') => quote = Some(character),
            (None, ']') => return Some((&text[..at], &text[at + 1..])),
            _ => {}
        }
    }
    None
}

/// A visitor that collects the members or elements that a step selects.
struct Children<'s> {
    step: &'s Step,
}

impl<'s> Children<'s> {
    fn of<'a>(value: &'a str, step: &'s Step) -> Vec<&'a str> {
        let mut text = serde_json::Deserializer::from_str(value);
        Children { step }.deserialize(&mut text).unwrap_or_default()
    }
}

impl<'a> DeserializeSeed<'a> for Children<'_> {
    type Value = Vec<&'a str>;

    fn deserialize<D: Deserializer<'a>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'a> Visitor<'a> for Children<'_> {
    type Value = Vec<&'a str>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut found = Vec::new();
        let name = if let Step::Member(name) = self.step { Some(name.as_str()) } else { None };
        while let Some(is_named) = map.next_key_seed(IsName(name))? {
            if is_named {
                // If a key repeats, the last occurrence wins.
                found.clear();
            }
            if is_named || matches!(self.step, Step::All) {
                found.push(map.next_value::<&RawValue>()?.get());
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(found)
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut found = Vec::new();
        let mut at = 0;
        while let Some(value) = list.next_element::<&RawValue>()? {
            match self.step {
                Step::All | Step::Elements(_) | Step::Slice(..) => found.push(value.get()),
                // A negative index can only be resolved once the length is known.
                Step::Element(index) if *index == at || *index < 0 => found.push(value.get()),
                Step::Element(_) | Step::Member(_) | Step::Descend | Step::Filter(_) => {}
            }
            at += 1;
        }
        let one = |number: &i64| found.get(place(*number, found.len())?).copied();
        Ok(match self.step {
            Step::Element(index @ ..=-1) => one(index).into_iter().collect(),
            Step::Elements(numbers) => numbers.iter().filter_map(one).collect(),
            Step::Slice(from, to) => {
                let end = |number: i64| place(number, found.len()).unwrap_or(0).min(found.len());
                let places = from.map_or(0, end)..to.map_or(found.len(), end);
                found.get(places).unwrap_or_default().to_vec()
            }
            _ => found,
        })
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self::Value, E> {
        Ok(Vec::new())
    }

    fn visit_i64<E>(self, _: i64) -> Result<Self::Value, E> {
        Ok(Vec::new())
    }

    fn visit_u64<E>(self, _: u64) -> Result<Self::Value, E> {
        Ok(Vec::new())
    }

    fn visit_f64<E>(self, _: f64) -> Result<Self::Value, E> {
        Ok(Vec::new())
    }

    fn visit_str<E>(self, _: &str) -> Result<Self::Value, E> {
        Ok(Vec::new())
    }

    fn visit_unit<E>(self) -> Result<Self::Value, E> {
        Ok(Vec::new())
    }
}

/// A visitor that tests whether a key equals the given name. `None` matches no key.
struct IsName<'s>(Option<&'s str>);

impl<'a> DeserializeSeed<'a> for IsName<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'a>>(self, deserializer: D) -> Result<bool, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for IsName<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }

    fn visit_str<E>(self, key: &str) -> Result<bool, E> {
        Ok(self.0.is_some_and(|name| name == key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str =
        r#"{"a": {"b": [1, {"c": "x"}, {"c": "y"}, {}]}, "a b": 2, "a.b": [0.5], "c": "z", "d": 1, "d": 2}"#;

    fn find(path: &str) -> PathResult<'static> {
        Path::parse(path).unwrap().find(TEXT)
    }

    #[test]
    fn paths_lead_to_parts_of_the_text() {
        assert_eq!(find("$.a.b[1].c"), PathResult::One("\"x\""));
        assert_eq!(find("$.a.b[-1]"), PathResult::One("{}"));
        assert_eq!(find("$['a b']"), PathResult::One("2"));
        assert_eq!(find("$.[\"a.b\"][0]"), PathResult::One("0.5"));
        assert_eq!(find("strict $.d"), PathResult::One("2"));
        assert_eq!(find("lax $.a.b[*].c"), PathResult::Many(vec!["\"x\"", "\"y\""]));
        assert_eq!(find("$.a.b[0, 3, 9]"), PathResult::Many(vec!["1", "{}"]));
        assert_eq!(find("$.a.b[-1, 0]"), PathResult::Many(vec!["{}", "1"]));
        assert_eq!(find("$.a.b[:1]"), PathResult::Many(vec!["1"]));
        assert_eq!(find("$.a.b[-2:].c"), PathResult::Many(vec!["\"y\""]));
        assert_eq!(find("$.a.b[3:1]"), PathResult::Many(vec![]));
        assert_eq!(find("a.b[0]"), PathResult::One("1"));
        assert_eq!(find("$..c"), PathResult::Many(vec!["\"z\"", "\"x\"", "\"y\""]));
        assert_eq!(
            find("$.*"),
            PathResult::Many(vec![r#"{"b": [1, {"c": "x"}, {"c": "y"}, {}]}"#, "2", "[0.5]", "\"z\"", "1", "2"])
        );
        assert_eq!(find("$.a.b[9]"), PathResult::Error("the path does not exist"));
        assert_eq!(find("$.c.b"), PathResult::Error("the path does not exist"));
        assert_eq!(Path::parse("$").unwrap().find("{\"a\": 1"), PathResult::Error("the input is not valid JSON"));
    }

    /// Flink accepts these paths, but lacks the library to evaluate them.
    #[test]
    fn filters_ask_for_members_and_for_elements_of_lists() {
        assert_eq!(find("$.a.b[?(@.c)].c"), PathResult::Many(vec!["\"x\"", "\"y\""]));
        assert_eq!(find("$.a.b[?(!@.c)]"), PathResult::Many(vec!["1", "{}"]));
        assert_eq!(find("$.a.b[?(@.c in ['y', 1])].c"), PathResult::Many(vec!["\"y\""]));
        assert_eq!(find("$.a.b[?(@.c && @.c nin ['y'])].c"), PathResult::Many(vec!["\"x\""]));
        assert_eq!(find("$[?(@['a.b'] contains 0.5)].c"), PathResult::Many(vec!["\"z\""]));
    }

    #[test]
    fn invalid_paths_are_rejected_with_a_reason() {
        for (path, reason) in [
            ("$.", "a name is missing after a dot"),
            ("$[a]", "[a] is not an index, a quoted name or [*]"),
            ("$['a'", "['a' is unterminated"),
            ("$.a b", " b cannot follow a name"),
            ("$.a.width()", "there is no function width()"),
            ("$[?(@.a > )]", "expected a value or a path before )]"),
            ("$[?(@.a > 1]", "expected ) before ]"),
            ("$[?(@.a =~ /(/)]", "/(/ is not a valid regular expression"),
            (&format!("$[?{}", "(".repeat(100_000)), "filters are nested too deeply"),
            (&format!("${}", "[?(@".repeat(1000) + &")]".repeat(1000)), "filters are nested too deeply"),
        ] {
            assert_eq!(Path::parse(path).unwrap_err(), reason, "{path}");
        }
    }

    #[test]
    fn repeated_matches_are_limited_in_paths_and_in_filters() {
        let copies = format!("[{}0]", "0,".repeat(2_000));
        let long = format!("[[\"{}\"]]", "x".repeat(40_000));
        for (path, text) in [
            (format!("lax ${copies}{copies}"), "[[1]]"),
            (format!("${copies}"), long.as_str()),
            (format!("$[?(!@{copies})]"), long.as_str()),
        ] {
            assert_eq!(Path::parse(&path).unwrap().find(text), PathResult::LimitExceeded);
        }
        assert_eq!(find("$['c', 'c']"), PathResult::Made(r#"{"c":"z"}"#.to_owned()));
    }

    #[test]
    fn filters_and_descents_share_the_work_limit() {
        for path in ["$..*..*..*", "$[?($..*..*..*)]"] {
            let evaluation = Evaluation::new("[[[[[[1]]]]]]");
            assert!(evaluation.visit(1 << 30));
            assert_eq!(
                Path::parse(path).unwrap().find_from(evaluation.document, &evaluation),
                PathResult::LimitExceeded
            );
        }
    }
}
