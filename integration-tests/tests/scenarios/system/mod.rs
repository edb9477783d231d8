//! Runs a scenario on real processes, through the interfaces that a user has.

pub(crate) mod bounded;
mod deployment;
mod encodings;
pub(crate) mod run;
mod script;
pub(crate) mod servers;
mod sinks;
mod sources;

/// The kind of a failure. Shrinking preserves it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Symptom {
    WrongRows,
    JobFailed,
    /// A valid command was rejected or failed.
    CommandFailed,
    NoProgress,
    Leftovers,
    /// A process did not start or end, or the runner itself has a bug.
    Panic,
}

#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) symptom: Symptom,
    pub(crate) detail: String,
}

type Result<T = ()> = std::result::Result<T, Failure>;

impl Symptom {
    fn with(self, detail: impl ToString) -> Failure {
        Failure { symptom: self, detail: detail.to_string() }
    }
}
