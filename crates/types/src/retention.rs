//! Retention policies, which determine the savepoints to keep and the schedule for automatic savepoints.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::snapshot::Annotations;

/// The shortest interval between two scheduled savepoints, in milliseconds.
pub const INTERVAL_MS_MIN: u64 = 1_000;

/// The savepoint policy of a job, or the default for the jobs of a namespace that have no policy of their own.
///
/// A savepoint is kept as long as *any* rule keeps it. A policy without a count or age rule deletes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionPolicy {
    /// The number of most recent completed savepoints to keep per job.
    pub keep_last: Option<u32>,
    /// How long to keep a savepoint after its completion, in milliseconds.
    pub keep_for_ms: Option<u64>,
    /// Savepoints with any of these labels are kept.
    pub keep_labels: BTreeMap<String, String>,
    /// The schedule for automatic savepoints.
    pub schedule: Option<Schedule>,
}

/// A schedule for automatic savepoints.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Schedule {
    /// A fixed interval after the previous savepoint, in milliseconds.
    EveryMs(u64),
    /// A cron expression of five fields (six with seconds first), in UTC.
    Cron(String),
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Schedule::EveryMs(ms) => write!(f, "every {ms} ms"),
            Schedule::Cron(expression) => write!(f, "cron {expression}"),
        }
    }
}

impl RetentionPolicy {
    /// Validates the policy. The syntax of a cron expression is not checked here, but must be checked by the code that
    /// evaluates it.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`, naming the invalid rule.
    pub fn check(&self) -> Result<()> {
        if self.keep_last == Some(0) {
            return Err(Error::invalid("keeping the last 0 savepoints would keep none")
                .with_hint("Keep at least one, or set --keep-for alone."));
        }
        if self.keep_for_ms == Some(0) {
            return Err(Error::invalid("the retention period of savepoints must be greater than zero"));
        }
        if let Some(Schedule::EveryMs(ms)) = self.schedule
            && ms < INTERVAL_MS_MIN
        {
            return Err(Error::invalid(format!(
                "an interval of {ms} ms between savepoints is shorter than {INTERVAL_MS_MIN} ms"
            )));
        }
        let labels = Annotations { labels: self.keep_labels.clone(), ..Annotations::default() };
        labels.check()?;
        if !self.keep_labels.is_empty() && !self.deletes() {
            return Err(Error::invalid(
                "labels exempt savepoints from deletion, but the policy has no rule that deletes any",
            )
            .with_hint("Add --keep-last or --keep-for."));
        }
        if *self == Self::default() {
            return Err(Error::invalid("a policy requires at least one rule")
                .with_hint("Give --keep-last, --keep-for, --every or --cron."));
        }
        Ok(())
    }

    /// Returns whether the policy can delete savepoints.
    pub fn deletes(&self) -> bool {
        self.keep_last.is_some() || self.keep_for_ms.is_some()
    }

    /// Returns whether the policy keeps a savepoint that completed `age_ms` ago. `newer` is the number of more recent
    /// completed savepoints of the same job.
    pub fn keeps(&self, newer: usize, age_ms: u64, annotations: &Annotations) -> bool {
        !self.deletes()
            || annotations.pinned
            || self.keep_last.is_some_and(|last| newer < last as usize)
            || self.keep_for_ms.is_some_and(|ms| age_ms < ms)
            || self.keep_labels.iter().any(|(key, value)| annotations.labels.get(key) == Some(value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn annotations(labels: &[(&str, &str)], pinned: bool) -> Annotations {
        let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        Annotations { labels, pinned, ..Annotations::default() }
    }

    #[test]
    fn any_rule_keeps_and_none_of_them_deletes_by_itself() {
        let policy = RetentionPolicy {
            keep_last: Some(2),
            keep_for_ms: Some(1_000),
            keep_labels: [("release".to_owned(), "yes".to_owned())].into(),
            schedule: None,
        };
        let plain = annotations(&[], false);
        assert!(policy.keeps(1, 5_000, &plain), "it is the last but one");
        assert!(policy.keeps(2, 999, &plain), "it is young");
        assert!(!policy.keeps(2, 1_000, &plain));
        assert!(policy.keeps(9, 9_000, &annotations(&[("release", "yes")], false)));
        assert!(!policy.keeps(9, 9_000, &annotations(&[("release", "no")], false)));
        assert!(policy.keeps(9, 9_000, &annotations(&[], true)), "it is pinned");
        let only_schedule =
            RetentionPolicy { schedule: Some(Schedule::EveryMs(INTERVAL_MS_MIN)), ..RetentionPolicy::default() };
        assert!(only_schedule.keeps(1_000, u64::MAX, &plain));
    }

    #[test]
    fn nonsensical_policies_are_rejected() {
        let labels: BTreeMap<_, _> = [("a".to_owned(), "b".to_owned())].into();
        for policy in [
            RetentionPolicy::default(),
            RetentionPolicy { keep_last: Some(0), ..RetentionPolicy::default() },
            RetentionPolicy { keep_for_ms: Some(0), ..RetentionPolicy::default() },
            RetentionPolicy { keep_labels: labels, ..RetentionPolicy::default() },
            RetentionPolicy { schedule: Some(Schedule::EveryMs(999)), ..RetentionPolicy::default() },
        ] {
            assert_eq!(policy.check().unwrap_err().code, crate::Code::InvalidArgument, "{policy:?}");
        }
    }
}
