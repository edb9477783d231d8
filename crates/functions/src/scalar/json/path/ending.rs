//! The optional last part of a JSON path, which computes a value from the matches: a function such as `.length()`, or a
//! selection of members such as `['a', 'b']`.

use std::collections::HashSet;

use super::{Children, PathResult, Step, place, quoted};
use crate::scalar::cast::write_double;
use crate::scalar::json::value::{Json, Kind, write_text};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// An object with only these members.
    Members(Vec<String>),
    /// The number of elements or members.
    Length,
    /// The names of the members.
    Keys,
    /// The element at this index. A negative index counts from the end.
    Element(i64),
    /// An aggregate of the numeric elements, as a DOUBLE.
    Summary(Summary),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Summary {
    Min,
    Max,
    Sum,
    Avg,
    Stddev,
}

impl Ending {
    /// Parses the rest of a path as an ending. Returns `None` if it is not one.
    pub(super) fn parse(rest: &str) -> Result<Option<Self>, String> {
        if let Some(mut names) = names(rest) {
            let mut seen = HashSet::new();
            names.retain(|name| seen.insert(name.clone()));
            return Ok(Some(Self::Members(names)));
        }
        let call = rest.strip_prefix('.').and_then(|call| call.strip_suffix(')')?.split_once('('));
        let Some((name, argument)) = call.filter(|(name, _)| name.bytes().all(|byte| byte.is_ascii_alphabetic()))
        else {
            return Ok(None);
        };
        Ok(Some(match (name, argument.trim(), argument.trim().parse()) {
            ("length" | "size", "", _) => Self::Length,
            ("keys", "", _) => Self::Keys,
            ("first", "", _) => Self::Element(0),
            ("last", "", _) => Self::Element(-1),
            ("index", _, Ok(place)) => Self::Element(place),
            ("min", "", _) => Self::Summary(Summary::Min),
            ("max", "", _) => Self::Summary(Summary::Max),
            ("sum", "", _) => Self::Summary(Summary::Sum),
            ("avg", "", _) => Self::Summary(Summary::Avg),
            ("stddev", "", _) => Self::Summary(Summary::Stddev),
            _ => return Err(format!("there is no function {name}({argument})")),
        }))
    }

    /// Applies the ending to the single match of a definite path.
    pub(super) fn of_one<'a>(&self, value: &str) -> PathResult<'a> {
        made(self.of(value))
    }

    /// Applies the ending to each match. If the path contains `..`, a function receives all matches as one list
    /// instead.
    pub(super) fn of_many<'a>(&self, values: &[&str], descended: bool) -> PathResult<'a> {
        if descended && !matches!(self, Self::Members(_)) {
            return made(self.of_elements(values));
        }
        let each: Vec<String> = values.iter().filter_map(|value| self.of(value)).collect();
        PathResult::Made(format!("[{}]", each.join(",")))
    }

    fn of(&self, value: &str) -> Option<String> {
        match (self, Kind::of(value)) {
            (Self::Members(names), Kind::Object) => {
                let member = |name: &String| {
                    let value = Children::of(value, &Step::Member(name.clone())).pop()?;
                    Some(format!("{}:{value}", in_quotes(name)))
                };
                Some(format!("{{{}}}", names.iter().filter_map(member).collect::<Vec<_>>().join(",")))
            }
            (Self::Keys, Kind::Object) => {
                let names: Vec<String> = Json::names(value)?.iter().map(|name| in_quotes(name)).collect();
                Some(format!("[{}]", names.join(",")))
            }
            (Self::Length, Kind::Object) | (_, Kind::List) => self.of_elements(&Children::of(value, &Step::All)),
            _ => None,
        }
    }

    fn of_elements(&self, elements: &[&str]) -> Option<String> {
        match self {
            Self::Members(_) | Self::Keys => None,
            Self::Length => Some(elements.len().to_string()),
            Self::Element(number) => elements.get(place(*number, elements.len())?).map(|element| (*element).to_owned()),
            Self::Summary(summary) => {
                let numbers: Vec<f64> = elements.iter().filter_map(|element| element.parse().ok()).collect();
                let mut text = String::new();
                write_double(summary.of(&numbers).filter(|number| number.is_finite())?, &mut text);
                Some(text)
            }
        }
    }
}

impl Summary {
    fn of(self, numbers: &[f64]) -> Option<f64> {
        let all = numbers.iter().copied();
        let count = numbers.len() as f64;
        let sum = all.clone().reduce(|sum, number| sum + number)?;
        match self {
            Self::Min => all.reduce(f64::min),
            Self::Max => all.reduce(f64::max),
            Self::Sum => Some(sum),
            Self::Avg => Some(sum / count),
            Self::Stddev => {
                Some((all.map(|number| number * number).sum::<f64>() / count - sum * sum / count / count).sqrt())
            }
        }
    }
}

fn made<'a>(value: Option<String>) -> PathResult<'a> {
    value
        .map_or(PathResult::Error("the last step of the path cannot be applied to the matched value"), PathResult::Made)
}

fn in_quotes(name: &str) -> String {
    let mut text = String::new();
    write_text(name, &mut text);
    text
}

/// Parses a list of at least two names, such as `['a', 'b']`.
fn names(text: &str) -> Option<Vec<String>> {
    let mut rest = text.strip_prefix('.').unwrap_or(text).strip_prefix('[')?;
    let mut names = Vec::new();
    loop {
        let (name, after) = quoted(rest.trim_start())?;
        names.push(name);
        match after.trim_start().strip_prefix(',') {
            Some(more) => rest = more,
            None => return (after.trim_start() == "]" && names.len() > 1).then_some(names),
        }
    }
}
