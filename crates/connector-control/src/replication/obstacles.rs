//! Collects the reasons why tables cannot be replicated, so that users see all of them at once. This file does no I/O.

use std::collections::BTreeMap;

use weir_connector_kinds::replication::ReplicatedTable;
use weir_types::{Code, Error, Result};

use super::discovery::NAMES_SHOWN;

/// The reason why each of some tables cannot be replicated, by its qualified name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Obstacles(pub BTreeMap<String, Error>);

impl Obstacles {
    /// Records the first error of a table.
    ///
    /// # Errors
    /// The same error, if it is one of the server or the login, which all tables would have.
    pub fn add(&mut self, table: String, error: Error) -> Result<()> {
        if matches!(error.code, Code::Unavailable | Code::NotLeader | Code::Unauthenticated) {
            return Err(error);
        }
        self.0.entry(table).or_insert(error);
        Ok(())
    }

    /// Returns whether a table has an obstacle.
    pub fn has(&self, table: &ReplicatedTable) -> bool {
        !self.0.is_empty() && self.0.contains_key(&table.qualified_name())
    }

    /// Rejects the tables.
    ///
    /// # Errors
    /// One error with all causes.
    pub fn check(&self) -> Result<()> {
        let named = |(table, cause): (&String, &Error)| Error {
            message: format!("table {table}: {}", cause.message),
            ..cause.clone()
        };
        all_problems(self.0.iter().map(named)).map_or(Ok(()), Err)
    }

    /// Describes the tables as parked, for users who may not see their rows.
    pub fn report(&self) -> Option<Error> {
        let parked = |(table, cause): (&String, &Error)| {
            let has_hidden_part = cause.clone().without_record_data() != *cause || cause.code == Code::OutputLost;
            let hint =
                if has_hidden_part { Some("`weir job log JOB` has the details.") } else { cause.hint.as_deref() };
            let error = Error::new(Code::FailedPrecondition, format!("table {table} is parked: {}", cause.message));
            Error { hint: hint.map(str::to_owned), ..error }
        };
        let report = all_problems(self.0.iter().map(parked))?;
        let hint = format!(
            "{} Once the cause is removed, Weir copies a parked table again. `weir resync JOB TABLE` does so at once.",
            report.hint.as_deref().unwrap_or_default()
        );
        Some(report.with_hint(hint.trim_start()))
    }
}

/// Combines errors into one, with the code of the first that a retry would not resolve.
pub fn all_problems(errors: impl IntoIterator<Item = Error>) -> Option<Error> {
    let errors: Vec<Error> = errors.into_iter().collect();
    let [first, _, ..] = errors.as_slice() else { return errors.into_iter().next() };
    let code = errors.iter().find(|error| !error.code.is_retryable()).unwrap_or(first).code;
    let shown = &errors[..errors.len().min(NAMES_SHOWN)];
    let mut message = shown.iter().map(|error| error.message.as_str()).collect::<Vec<_>>().join("; ");
    if errors.len() > shown.len() {
        message += &format!("; and {} more", errors.len() - shown.len());
    }
    let mut details = Vec::new();
    let mut hints = Vec::new();
    for error in shown {
        // The code decides who may see a detail.
        let error = if error.code == code { error.clone() } else { error.clone().without_record_data() };
        details.extend(error.detail.filter(|detail| !details.contains(detail)));
        hints.extend(error.hint.filter(|hint| !hints.contains(hint)));
    }
    let joined = |parts: Vec<String>, separator: &str| (!parts.is_empty()).then(|| parts.join(separator));
    Some(Error { detail: joined(details, "; "), hint: joined(hints, " "), ..Error::new(code, message) })
}
