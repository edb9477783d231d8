//! Problems that a source reports while its job keeps running, for example a broker that cannot be reached.
//!
//! A source raises and clears warnings from any thread. They are written to the log, and heartbeats carry them to `weir job show`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use tracing::{Span, info, warn};
use weir_types::Error;
use weir_types::load::BadRows;

/// A warning that is raised repeatedly is logged at most once in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The number of warnings that one source keeps. A further warning evicts the one that was logged first.
const WARNINGS_MAX: usize = 16;

/// The current warnings of one source subtask, and its counts of bad rows. Clones share them.
#[derive(Clone, Debug)]
pub struct SourceWarnings {
    warnings: Arc<Mutex<BTreeMap<String, Warning>>>,
    bad_rows: Arc<Mutex<BadRows>>,
    /// Assigns the warnings to the log of their job, even if a task that several jobs share raises them.
    span: Span,
}

impl Default for SourceWarnings {
    fn default() -> Self {
        Self { warnings: Arc::default(), bad_rows: Arc::default(), span: Span::current() }
    }
}

#[derive(Clone, Debug)]
struct Warning {
    problem: Error,
    logged_at: Instant,
    /// The number of records that the warning concerns, or 0 if they are not counted.
    records: u64,
}

impl SourceWarnings {
    /// Raises a warning, or replaces the one with the same key.
    ///
    /// A retryable error code means that the source cannot reach its input. Its lag is reported as unknown until the warning is cleared.
    pub fn raise(&self, key: &str, problem: Error) {
        let now = Instant::now();
        let mut warnings = self.lock();
        let logged_at = match warnings.remove(key) {
            Some(earlier) if now < earlier.logged_at + LOG_INTERVAL => earlier.logged_at,
            _ => {
                warn!(parent: &self.span, warning = %problem, "a connector has a problem");
                now
            }
        };
        if warnings.len() >= WARNINGS_MAX
            && let Some(oldest) =
                warnings.iter().min_by_key(|(_, warning)| warning.logged_at).map(|(key, _)| key.clone())
        {
            warnings.remove(&oldest);
        }
        warnings.insert(key.to_owned(), Warning { problem, logged_at, records: 0 });
    }

    /// Raises a warning about further records, and states their total in its detail. The detail of `problem`
    /// describes an example.
    pub fn count(&self, key: &str, records: u64, problem: Error) {
        let total = self.lock().get(key).map_or(0, |earlier| earlier.records).saturating_add(records);
        let example = problem.detail.as_ref().map_or_else(String::new, |example| format!("; for example, {example}"));
        self.raise(key, problem.with_detail(format!("records affected in this subtask: {total}{example}")));
        if let Some(warning) = self.lock().get_mut(key) {
            warning.records = total;
        }
    }

    /// Returns a handle for one operator, which shares the warnings but has its own counts.
    pub fn with_own_counts(&self) -> Self {
        Self { bad_rows: Arc::default(), ..self.clone() }
    }

    /// Counts further bad rows.
    pub fn add_bad_rows(&self, more: BadRows) {
        let mut counts = self.bad_rows.lock().unwrap_or_else(PoisonError::into_inner);
        *counts = counts.plus(more);
    }

    /// Returns the counts of bad rows.
    pub fn bad_rows(&self) -> BadRows {
        *self.bad_rows.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds the warnings of another source, which has logged them already. They outlive that source.
    pub fn copy_from(&self, other: &Self) {
        let copied = other.lock().clone();
        let mut warnings = self.lock();
        for (key, warning) in copied {
            if warnings.len() < WARNINGS_MAX || warnings.contains_key(&key) {
                warnings.insert(key, warning);
            }
        }
    }

    /// Clears the warning with this key, if there is one.
    pub fn clear(&self, key: &str) {
        if let Some(warning) = self.lock().remove(key) {
            info!(parent: &self.span, warning = warning.problem.message, "a connector has recovered");
        }
    }

    /// Returns the current warnings in the order of their keys.
    pub fn current(&self) -> Vec<Error> {
        self.lock().values().map(|warning| warning.problem.clone()).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Warning>> {
        self.warnings.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn messages(warnings: &SourceWarnings) -> Vec<String> {
        warnings.current().into_iter().map(|warning| warning.message).collect()
    }

    #[test]
    fn a_counted_warning_states_the_total() {
        let warnings = SourceWarnings::default();
        warnings.count("a", 2, Error::invalid("skipped"));
        warnings.count("a", 3, Error::invalid("skipped"));
        assert_eq!(warnings.current()[0].detail.as_deref(), Some("records affected in this subtask: 5"));
    }

    #[test]
    fn a_warning_is_replaced_and_cleared_by_its_key() {
        let warnings = SourceWarnings::default();
        warnings.raise("a", Error::unavailable("first"));
        warnings.raise("b", Error::unavailable("other"));
        warnings.clone().raise("a", Error::unavailable("second"));
        assert_eq!(messages(&warnings), ["second", "other"]);
        warnings.clear("a");
        assert_eq!(messages(&warnings), ["other"]);
    }

    #[test]
    fn the_oldest_warnings_are_evicted_beyond_the_limit() {
        let warnings = SourceWarnings::default();
        for number in 10..30 {
            warnings.raise(&number.to_string(), Error::not_found(number.to_string()));
        }
        assert_eq!(messages(&warnings), (14..30).map(|number| number.to_string()).collect::<Vec<_>>());
    }
}
