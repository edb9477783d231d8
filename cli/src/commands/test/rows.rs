//! Compares the rows of a table as a multiset.
//!
//! Rows are compared as text. That is exact because one encoder has written both the actual and the expected rows.

use std::collections::BTreeMap;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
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
        if let Some(unknown) = self.columns.iter().find(|column| row.iter().all(|(name, _)| name != *column)) {
            let names: Vec<&str> = row.iter().map(|(name, _)| name.as_str()).collect();
            return Err(Error::invalid(format!(
                "an expected row has the member {unknown:?}, which is not a written column"
            ))
            .with_detail(format!("the columns are {}", names.join(", "))));
        }
        let kept = row.iter().filter(|(name, _)| self.columns.is_empty() || self.columns.contains(name));
        let members: Vec<String> = kept.map(|(name, value)| format!("{}: {value}", serde_json::json!(name))).collect();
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
