//! Compares the rows of a table as a multiset.
//!
//! Rows are compared as text. That is exact because one encoder has written both the actual and the expected rows, and
//! the entries of maps are sorted.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use weir_types::{Error, Result};

/// A multiset of rows.
pub(super) struct Rows {
    /// The columns to keep, or none for all of them.
    columns: Vec<String>,
    /// How often each row occurs, by its JSON text.
    counts: BTreeMap<String, i64>,
}

/// The rows by which a table differs from its expected rows.
#[derive(Serialize)]
pub(super) struct Difference {
    pub(super) missing: Vec<Box<RawValue>>,
    pub(super) unexpected: Vec<Box<RawValue>>,
}

impl Difference {
    pub(super) fn is_empty(&self) -> bool {
        self.missing.is_empty() && self.unexpected.is_empty()
    }
}

/// The members of a JSON object in their order, with the text of their values.
struct Members(Vec<(String, Box<RawValue>)>);

impl<'de> Deserialize<'de> for Members {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Members {
    type Value = Self;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}

/// An event in the format `debezium-json`.
#[derive(Deserialize)]
struct Change {
    before: Option<Members>,
    after: Option<Members>,
}

fn parsed<T: for<'de> Deserialize<'de>>(text: &str) -> Result<Vec<T>> {
    let values = serde_json::Deserializer::from_str(text.trim_start_matches('\u{feff}')).into_iter();
    values
        .collect::<Result<_, _>>()
        .map_err(|error| Error::invalid("a row is not valid").with_detail(error.to_string()))
}

/// Returns the names of the members that any of the objects in `text` has.
pub(super) fn member_names(text: &str) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for (name, _) in parsed::<Members>(text)?.into_iter().flat_map(|row| row.0) {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    Ok(names)
}

/// Returns the paths of the members of the rows of an input. Malformed lines are left to the job.
pub(super) fn input_member_paths(text: &str, has_changes: bool) -> Vec<Vec<String>> {
    let paths = text.lines().flat_map(|line| member_paths(line).unwrap_or_default());
    let in_row = |path: Vec<String>| match path.split_first() {
        _ if !has_changes => Some(path),
        Some((image, rest)) if matches!(image.as_str(), "before" | "after") && !rest.is_empty() => Some(rest.to_vec()),
        _ => None,
    };
    paths.filter_map(in_row).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Rejects a member of the `expected` rows that their `copy` lacks, because it is neither a column nor a field of its ROW.
pub(super) fn check_members(expected: &str, copy: &str) -> Result<()> {
    const REMEDY: &str = "Correct the expected rows, or let --update write them again.";
    let columns = member_names(copy)?;
    if let Some(unknown) = member_names(expected)?.iter().find(|name| !columns.contains(name)) {
        return Err(Error::invalid(format!(
            "an expected row has the member {unknown:?}, which is not a written column"
        ))
        .with_detail(format!("the columns are {}", columns.join(", ")))
        .with_hint(REMEDY));
    }
    let known = member_paths(copy)?;
    // An object that is read into a STRING column has no members in the copy.
    let objects: BTreeSet<&[String]> = known.iter().map(|path| &path[..path.len() - 1]).collect();
    let given = member_paths(expected)?;
    match given.difference(&known).find(|path| path.len() > 1 && objects.contains(&path[..path.len() - 1])) {
        Some(path) => {
            Err(Error::invalid(format!("an expected row has the member {:?}, which is not a field", path.join(".")))
                .with_hint(REMEDY))
        }
        None => Ok(()),
    }
}

/// Returns the paths of all members of the rows in `text`, without the indices of arrays.
fn member_paths(text: &str) -> Result<BTreeSet<Vec<String>>> {
    let mut paths = BTreeSet::new();
    let mut pending: Vec<(Vec<String>, Value)> =
        parsed::<Value>(text)?.into_iter().map(|row| (Vec::new(), row)).collect();
    while let Some((path, value)) = pending.pop() {
        match value {
            Value::Array(elements) => pending.extend(elements.into_iter().map(|element| (path.clone(), element))),
            Value::Object(members) => {
                for (name, member) in members {
                    let mut inner = path.clone();
                    inner.push(name);
                    paths.insert(inner.clone());
                    pending.push((inner, member));
                }
            }
            _ => {}
        }
    }
    Ok(paths)
}

/// Returns the text of a value with the members of its objects sorted, because the entries of a map have no order.
fn sorted(value: &RawValue) -> Result<String> {
    let text = value.get();
    let mut parts = Vec::new();
    if text.starts_with('{') {
        for (name, member) in parsed::<Members>(text)?.into_iter().flat_map(|object| object.0) {
            parts.push(format!("{}:{}", Value::from(name), sorted(&member)?));
        }
        parts.sort();
        Ok(format!("{{{}}}", parts.join(",")))
    } else if text.starts_with('[') {
        for element in parsed::<Vec<Box<RawValue>>>(text)?.into_iter().flatten() {
            parts.push(sorted(&element)?);
        }
        Ok(format!("[{}]", parts.join(",")))
    } else {
        Ok(text.to_owned())
    }
}

impl Rows {
    pub(super) fn new(columns: Vec<String>) -> Self {
        Self { columns, counts: BTreeMap::new() }
    }

    /// Adds rows in the format `json`.
    pub(super) fn add_rows(&mut self, text: &str) -> Result<()> {
        parsed::<Members>(text)?.iter().try_for_each(|row| self.add(row, 1))
    }

    /// Applies events in the format `debezium-json`, in any order.
    pub(super) fn add_changes(&mut self, text: &str) -> Result<()> {
        for Change { before, after } in parsed(text)? {
            before.map_or(Ok(()), |row| self.add(&row, -1))?;
            after.map_or(Ok(()), |row| self.add(&row, 1))?;
        }
        Ok(())
    }

    fn add(&mut self, Members(row): &Members, count: i64) -> Result<()> {
        let kept = row.iter().filter(|(name, _)| self.columns.is_empty() || self.columns.contains(name));
        let member =
            |name: &str, value: &RawValue| sorted(value).map(|value| format!("{}: {value}", Value::from(name)));
        let members = kept.map(|(name, value)| member(name, value)).collect::<Result<Vec<_>>>()?;
        *self.counts.entry(format!("{{{}}}", members.join(", "))).or_default() += count;
        Ok(())
    }

    /// Returns the rows, sorted by their text.
    pub(super) fn lines(&self) -> Vec<&str> {
        self.beyond(None)
    }

    pub(super) fn difference(&self, expected: Option<&Self>) -> Difference {
        let raw =
            |rows: Vec<&str>| rows.into_iter().filter_map(|row| RawValue::from_string(row.to_owned()).ok()).collect();
        let missing = expected.map(|expected| expected.beyond(Some(self))).unwrap_or_default();
        Difference { missing: raw(missing), unexpected: raw(self.beyond(expected)) }
    }

    /// Returns the rows that occur more often here than in `other`.
    fn beyond(&self, other: Option<&Self>) -> Vec<&str> {
        let surplus = |row: &String, count: i64| count - other.and_then(|other| other.counts.get(row)).unwrap_or(&0);
        let repeated =
            self.counts.iter().map(|(row, count)| (row.as_str(), usize::try_from(surplus(row, *count)).unwrap_or(0)));
        repeated.flat_map(|(row, count)| std::iter::repeat_n(row, count)).collect()
    }
}
