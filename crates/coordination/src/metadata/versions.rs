//! Maintains the history of a job's scripts, and the plan to which a rollback returns.
//!
//! Invariant: the history changes in the log entry that changes the job's script. A version that an update abandons
//! leaves no trace in it.

use std::sync::Arc;

use weir_types::graph::JobGraph;
use weir_types::time::Millis;
use weir_types::update::ShadowRole;
use weir_types::version::{ScriptVersion, VersionCause, VersionHistory, VersionInfo};
use weir_types::{Code, Error, Result};

use super::JobRecord;

/// The number of earlier versions whose scripts are kept.
const PAST_VERSIONS_MAX: usize = 9;
/// The total size of those scripts. The previous version is kept whatever its size.
const PAST_BYTES_MAX: usize = 256 << 10;

/// The earlier versions of a job.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Versions {
    /// The scripts, for display.
    pub history: VersionHistory,
    /// The plan of the previous version. Its script could not be planned again, because it lacks the secrets.
    pub previous: Option<Arc<PreviousPlan>>,
}

/// The plan of the version that preceded the current one.
#[derive(Clone, Debug, PartialEq)]
pub struct PreviousPlan {
    /// The job graph.
    pub graph: JobGraph,
    /// The plan as `EXPLAIN` shows it.
    pub explain: String,
}

impl Versions {
    /// Starts the version that follows `current`.
    pub(super) fn begin(&mut self, current: ScriptVersion, cause: VersionCause, since: Millis) {
        self.history.current = VersionInfo { number: current.info.number.saturating_add(1), cause, since: Some(since) };
        self.history.past.push(current);
    }

    /// Undoes [`Versions::begin`].
    pub(super) fn abandon(&mut self) {
        if let Some(previous) = self.history.past.pop() {
            self.history.current = previous.info;
        }
    }

    /// Makes the version that has begun permanent.
    pub(super) fn confirm(&mut self, previous: Option<PreviousPlan>) {
        self.previous = previous.map(Arc::new);
        let past = &mut self.history.past;
        let bytes = |past: &[ScriptVersion]| past.iter().map(|version| version.sql.len()).sum::<usize>();
        while past.len() > PAST_VERSIONS_MAX || (past.len() > 1 && bytes(past) > PAST_BYTES_MAX) {
            past.remove(0);
        }
    }
}

impl JobRecord {
    /// Returns the version whose script the job has now.
    pub fn current_version(&self) -> ScriptVersion {
        let info = self.versions.history.current;
        ScriptVersion {
            info: VersionInfo { since: info.since.or(Some(self.submitted_at)), ..info },
            sql: self.sql.clone(),
            overrides: self.graph.options.overrides.clone(),
        }
    }

    /// Returns the version to which a rollback returns.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if there is none.
    pub fn previous_version(&self) -> Result<(&ScriptVersion, &PreviousPlan)> {
        self.versions.history.past.last().zip(self.versions.previous.as_deref()).ok_or_else(|| {
            Error::new(Code::FailedPrecondition, format!("job {} has no previous version to return to", self.id))
                .with_hint("`weir job history` lists its versions, and `weir update JOB SCRIPT` deploys any script.")
        })
    }

    /// Returns whether the job's graph is the combined graph of an update.
    pub fn has_shadows(&self) -> bool {
        let mut uids = self.graph.operators.iter().filter_map(|operator| operator.uid.as_deref());
        self.update.is_some() && uids.any(|uid| ShadowRole::parse(uid).is_some())
    }

    /// Returns the versions of `successor`, which continues this job.
    pub(super) fn versions_after_resume(&self, successor: &JobRecord) -> Versions {
        let current = self.current_version();
        let mut versions = self.versions.clone();
        versions.history.current = current.info;
        if successor.sql != current.sql || successor.graph.options.overrides != current.overrides {
            versions.begin(current, VersionCause::Resume, successor.submitted_at);
            let is_runnable = self.import.is_none() && !self.has_shadows();
            versions
                .confirm(is_runnable.then(|| PreviousPlan { graph: self.graph.clone(), explain: self.plan.clone() }));
        }
        versions
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn begin(versions: &mut Versions, bytes: usize) {
        let current =
            ScriptVersion { info: versions.history.current, sql: "-".repeat(bytes), overrides: Default::default() };
        versions.begin(current, VersionCause::Update, Millis(1));
    }

    fn numbers(versions: &Versions) -> Vec<u32> {
        versions.history.past.iter().map(|version| version.info.number).collect()
    }

    #[test]
    fn the_history_is_bounded_and_an_abandoned_version_leaves_no_trace() {
        let mut versions = Versions::default();
        for _ in 0..12 {
            begin(&mut versions, 10);
            versions.confirm(None);
        }
        assert_eq!(numbers(&versions), Vec::from_iter(4..=12));
        let before = versions.clone();
        begin(&mut versions, 10);
        versions.abandon();
        assert_eq!(versions, before);
        begin(&mut versions, PAST_BYTES_MAX + 1);
        versions.confirm(None);
        assert_eq!((numbers(&versions), versions.history.current.number), (vec![13], 14));
    }
}
