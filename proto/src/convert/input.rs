//! Converts the release of input.

use weir_types::control::ReleaseInput;
use weir_types::ids::{Attempt, JobId, Term};
use weir_types::{Error, Result};

use crate::pb::control::v1 as control;

impl From<&ReleaseInput> for control::ReleaseInput {
    fn from(release: &ReleaseInput) -> Self {
        let ReleaseInput { term, job, attempt, source, offset } = release;
        Self { term: term.0, job: job.to_string(), attempt: attempt.0, source: source.clone(), offset: *offset }
    }
}

impl TryFrom<control::ReleaseInput> for ReleaseInput {
    type Error = Error;

    fn try_from(release: control::ReleaseInput) -> Result<Self> {
        let control::ReleaseInput { term, job, attempt, source, offset } = release;
        Ok(Self { term: Term(term), job: JobId::new(job)?, attempt: Attempt(attempt), source, offset })
    }
}
