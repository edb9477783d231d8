//! The faults that scenarios find and that are not fixed yet. Remove an entry together with its fault.
//!
//! Every report lists them. The test suite omits the scenarios that they affect, and counts these. A long run executes
//! those scenarios too, and attributes a failure to an entry if the symptom and the message match.

use crate::model::Scenario;
use crate::system::Symptom;

pub(crate) struct KnownFault {
    pub(crate) description: &'static str,
    pub(crate) symptoms: &'static [Symptom],
    /// A failure has one of these in its detail.
    pub(crate) messages: &'static [&'static str],
    pub(crate) affects: fn(&Scenario) -> bool,
}

pub(crate) const KNOWN_FAULTS: &[KnownFault] = &[];
