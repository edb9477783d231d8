//! Parses a case file, which contains declarations, and queries with their expected results.

use std::path::Path;

use sqllogictest::{Condition, DefaultColumnType, QueryExpect, Record, StatementExpect, parse_file};
use weir_types::{Error, Result};

use super::values::Exactness;
use super::{Asked, Failure, Input, SKIPPED, Way, difference};

/// The parsed contents of a case file.
#[derive(Debug)]
pub struct Cases {
    /// The declarations, in order. They apply to all queries.
    pub statements: Vec<String>,
    /// The queries, in order.
    pub questions: Vec<Question>,
}

/// A query and its expected result.
#[derive(Debug)]
pub struct Question {
    place: String,
    sql: String,
    expected: Expected,
    columns: usize,
    exactness: Exactness,
    only: Option<String>,
    /// Set by `skipif weir`: Weir's result differs, by design or because support is missing.
    differs: bool,
}

#[derive(Debug)]
enum Expected {
    /// The lines below `----`, including Weir's section if there is one.
    Rows(Vec<String>),
    Refused(sqllogictest::ExpectedError),
}

impl Cases {
    /// Reads a case file.
    ///
    /// # Errors
    /// `INVALID`, with the location of a malformed record.
    pub fn read(path: &Path) -> Result<Self> {
        let invalid = |error: &dyn std::fmt::Display| {
            Error::invalid("a file of cases cannot be read").with_detail(error.to_string())
        };
        let records = parse_file::<DefaultColumnType>(path).map_err(|error| invalid(&error))?;
        let mut cases = Self { statements: Vec::new(), questions: Vec::new() };
        for record in records {
            match record {
                Record::Statement { sql, expected: StatementExpect::Ok, .. } => cases.statements.push(sql),
                Record::Query { loc, conditions, sql, expected, .. } => {
                    let differs = conditions.contains(&Condition::SkipIf { label: "weir".to_owned() });
                    let only = conditions.iter().find_map(|condition| match condition {
                        Condition::OnlyIf { label } => Some(label.clone()),
                        Condition::SkipIf { .. } => None,
                    });
                    let (types, expected) = match expected {
                        QueryExpect::Results { types, results, .. } => (types, Expected::Rows(results)),
                        QueryExpect::Error(error) => (Vec::new(), Expected::Refused(error)),
                    };
                    let columns = types.len();
                    // `R` is a DOUBLE, `?` a FLOAT.
                    let exactness = match () {
                        () if types.contains(&DefaultColumnType::Any) => Exactness::Float,
                        () if types.contains(&DefaultColumnType::FloatingPoint) => Exactness::Double,
                        () => Exactness::Whole,
                    };
                    cases.questions.push(Question {
                        place: loc.to_string(),
                        sql,
                        expected,
                        columns,
                        exactness,
                        only,
                        differs,
                    });
                }
                Record::Statement { loc, .. } | Record::System { loc, .. } | Record::Let { loc, .. } => {
                    return Err(invalid(&format!("{loc}: only `statement ok` and `query` are known")));
                }
                _ => {}
            }
        }
        Ok(cases)
    }
}

impl Question {
    /// Returns whether this query runs in the given mode. `onlyif inserts` marks queries that depend on time or arrival
    /// order.
    pub(super) fn is_for(&self, way: Way) -> bool {
        match self.only.as_deref() {
            _ if self.differs => way == Way::default(),
            Some("inserts") => way.input == Input::Inserts,
            Some("alone") => way.input == Input::Inserts && way.parallelism == 1,
            _ => true,
        }
    }

    /// Returns the query to run.
    pub(super) fn asked(&self) -> Asked<'_> {
        Asked { sql: &self.sql, columns: self.columns }
    }

    /// Compares a result with the expectation, and returns the failure if they differ.
    pub(super) fn judge(&self, answer: Result<Vec<String>>) -> Option<Failure> {
        let why = match (&self.expected, answer) {
            (Expected::Rows(expected), answer) => difference::judge(expected, self.differs, answer, self.exactness),
            (Expected::Refused(_), _) if self.differs => Some(format!("`query error` cannot be marked `{SKIPPED}`")),
            (Expected::Refused(_), Ok(found)) => Some(format!("it should be refused, but gives {} rows", found.len())),
            (Expected::Refused(expected), Err(error)) => {
                let text = whole(&error);
                (!expected.is_match(&text, None)).then(|| format!("it fails with {text}, expected {expected}"))
            }
        }?;
        Some(Failure { place: self.place.clone(), sql: self.sql.clone(), why })
    }
}

fn whole(error: &Error) -> String {
    format!("{error}{}", error.detail.as_deref().map_or_else(String::new, |detail| format!(" ({detail})")))
}
