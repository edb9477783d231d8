//! The faults that scenarios find and that are not fixed yet. Remove an entry together with its fault.
//!
//! Every report lists them. The test suite omits the scenarios that they affect, and counts these. A long run executes
//! those scenarios too, and attributes a failure to an entry if the symptom and the message match.

use crate::model::Scenario;
use crate::model::job::Edit;
use crate::model::setup::{Aggregates, SinkMode};
use crate::system::Symptom;

pub(crate) struct KnownFault {
    pub(crate) description: &'static str,
    pub(crate) symptoms: &'static [Symptom],
    /// A failure has one of these in its detail.
    pub(crate) messages: &'static [&'static str],
    pub(crate) affects: fn(&Scenario) -> bool,
}

pub(crate) const KNOWN_FAULTS: &[KnownFault] = &[KnownFault {
    description: "An update of the window size is rejected before an append-only table if each window is a group of its own, \
                  as with updating input or user-defined aggregates.",
    symptoms: &[Symptom::CommandFailed],
    messages: &["write their results at different event times"],
    affects: |scenario| {
        let setup = &scenario.setup;
        let has_groups = setup.source.has_updates() || setup.aggregates == Aggregates::Python;
        has_groups && setup.sink_mode == SinkMode::Append && scenario.has_edit(Edit::ResizeWindow)
    },
}];
