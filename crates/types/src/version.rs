//! The history of a job's scripts. An update, a rollback, and a resume with another script each start a version.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::time::Millis;

/// The operation that started a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VersionCause {
    /// The job was submitted.
    Submission,
    /// The job was imported from the snapshots of a lost cluster.
    Import,
    /// The job was updated with a script.
    Update,
    /// The job returned to its previous version.
    Rollback,
    /// The job was resumed with another script or other settings.
    Resume,
}

impl VersionCause {
    /// Returns the name that users see.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Submission => "submission",
            Self::Import => "import",
            Self::Update => "update",
            Self::Rollback => "rollback",
            Self::Resume => "resume",
        }
    }
}

/// The position of a version in its job's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionInfo {
    /// Counts the versions from 1.
    pub number: u32,
    /// The operation that started the version.
    pub cause: VersionCause,
    /// The time at which the version started, or `None` if that is when the job was submitted.
    pub since: Option<Millis>,
}

impl Default for VersionInfo {
    fn default() -> Self {
        Self { number: 1, cause: VersionCause::Submission, since: None }
    }
}

/// A version with its script.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScriptVersion {
    /// The version's position in the history.
    pub info: VersionInfo,
    /// The script, with its secrets masked.
    pub sql: String,
    /// See [`crate::graph::JobOptions::overrides`].
    pub overrides: BTreeMap<String, String>,
}

/// The versions of a job, including those of the jobs that it has resumed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionHistory {
    /// The version whose script the job has now.
    pub current: VersionInfo,
    /// The most recent earlier versions, oldest first.
    pub past: Vec<ScriptVersion>,
}
